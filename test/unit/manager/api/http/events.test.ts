/** A manager's event stream, as HTTP clients see it. */
import { get, type IncomingMessage } from 'node:http';
import { QuorateClient } from '../../../../../src/client/index.ts';
import type { Problem } from '../../../../../src/protocol/errors.ts';
import type { EventLine, EventView } from '../../../../../src/protocol/events.ts';
import t from '../../../../support/exact-tap.ts';
import { sendRequest, serve } from '../../../../support/manager/http-helpers.ts';
import { InProcessCluster, tasks } from '../../../../support/manager/in-process-cluster.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';
import { containing } from '../../../../support/pattern.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

const parseLines = (text: string): EventLine[] =>
  text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => JSON.parse(line) as EventLine);

/** Turns lines of the form `name: value` into an object. */
function parseServerSentEvent(message: string): Record<string, string> {
  const fields = message.split('\n').map((line) => line.split(/: (.*)/s).slice(0, 2));
  return Object.fromEntries(fields);
}

t.test(
  'events are streamed as lines or as server-sent events, from a cursor, and filtered',
  async (t) => {
    // On a cluster with one manager, submit a-0 to a-2 and cancel a-1.
    const cluster = await InProcessCluster.open(t, 1);
    const base = cluster.at(1).apiAddress;
    await cluster.submit(1, tasks('a', 3));
    const client = new QuorateClient({ managers: [base] });
    t.teardown(() => client.close());
    await client.cancel('a-1');

    const all = parseLines((await sendRequest(base, 'GET', '/v1/events?since=0&follow=no')).text);
    t.match(all, [
      { type: 'heartbeat' },
      { type: 'version.changed' },
      {
        type: 'task.pending',
        id: 'a-0',
        action: 'submit',
        actor: 'anybody',
        before: null,
        after: 'pending',
        handler: 'noop',
        node: null,
      },
      { type: 'task.pending', id: 'a-1' },
      { type: 'task.pending', id: 'a-2' },
      {
        type: 'task.cancelled',
        id: 'a-1',
        action: 'cancel',
        before: 'pending',
        after: 'cancelled',
      },
      { type: 'end', reason: 'upToDate' },
    ]);

    const path = (query: Record<string, string>): string =>
      `/v1/events?${new URLSearchParams({ follow: 'no', ...query })}`;
    const read = async (query: Record<string, string>): Promise<string[]> =>
      parseLines((await sendRequest(base, 'GET', path(query))).text).flatMap((line) =>
        'id' in line ? [`${line.id} ${line.type}`] : [],
      );

    // The cursor of each line resumes right after that line.
    for (const [index, line] of all.entries()) {
      const rest = all
        .slice(index + 1)
        .flatMap((later) => ('id' in later ? [`${later.id} ${later.type}`] : []));
      t.strictSame(await read({ after: line.cursor }), rest, `after line ${index}`);
    }

    t.strictSame(await read({ since: '0', type: 'task.cancelled,node' }), ['a-1 task.cancelled']);
    t.strictSame(await read({ since: '0', task: 'a-2' }), ['a-2 task.pending']);
    t.strictSame(await read({ since: '0', handler: 'other' }), []);
    t.strictSame(await read({}), [], 'without a cursor, only new events are sent');

    // As server-sent events, the messages are a heartbeat, the two events of a-1, and the end.
    const sse = await sendRequest(base, 'GET', path({ since: '0', task: 'a-1' }), undefined, {
      accept: 'text/event-stream',
    });
    t.match(sse.headers['content-type'], containing('text/event-stream'));
    const messages = sse.text.split('\n\n').map(parseServerSentEvent);
    t.match(JSON.parse(messages[1]?.['data'] as string), { id: 'a-1', type: 'task.pending' });
    t.match(messages[3], { event: 'end' });

    const resumed = await sendRequest(base, 'GET', path({ since: '0', task: 'a-1' }), undefined, {
      accept: 'text/event-stream',
      'last-event-id': messages[1]?.['id'] as string,
    });
    t.match(resumed.text, /cancelled/);
    t.notMatch(
      resumed.text,
      /"type":"task.pending"/,
      'a browser that reconnects resumes where it was',
    );

    // Invalid cursors and filters are rejected.
    t.match(JSON.parse((await sendRequest(base, 'GET', path({ after: 'nonsense' }))).text), {
      code: 'invalidRequest',
    });

    const getErrorDetail = async (route: string): Promise<string> =>
      (JSON.parse((await sendRequest(base, 'GET', route)).text) as Problem).detail;
    t.match(
      await getErrorDetail(path({ type: 'node,task.sucseeded' })),
      /"task.sucseeded" is unknown. Did you mean task.succeeded\?/,
    );
    t.match(
      await getErrorDetail('/v1/audit?action=sumbit'),
      /"sumbit" is unknown. Did you mean submit\?/,
    );
    t.match(await getErrorDetail('/v1/audit?action=xyz'), /There are submit, cancel/);

    // A cursor from the previous timeline, as a client would have after a restore.
    const [timeline] = (all[0] as EventLine).cursor.split(':') as [string];
    const [number, nonce] = timeline.split('.') as [string, string];
    const old = JSON.parse(
      (await sendRequest(base, 'GET', path({ after: `${Number(number) - 1}.${nonce}:1.0` }))).text,
    ) as Problem;
    t.match(old, { code: 'compacted', status: 410 });
    t.strictSame(
      (await read({ after: old.cursor as string })).length,
      // These are the change of version, three submits and the cancel.
      5,
      'it gives a cursor to resume from',
    );

    // The SDK follows new events, and leaves no reader behind when its loop ends.
    const seen: EventView[] = [];
    const stop = new AbortController();
    const reading = (async () => {
      for await (const event of client.events({ signal: stop.signal, types: ['task'] })) {
        seen.push(event);
        if (seen.length === 5) break;
      }
    })();

    await waitUntil('the reader', () => cluster.at(1).replica.waiters.events.size > 0);
    await cluster.submit(1, tasks('b', 5));
    await reading;

    t.strictSame(
      seen.map(({ id }) => id),
      ['b-0', 'b-1', 'b-2', 'b-3', 'b-4'],
    );
    await waitUntil('the reader to be gone', () => cluster.at(1).replica.waiters.events.size === 0);
  },
);

t.test('a stalled reader is disconnected with a reason, and memory does not grow', async (t) => {
  const clock = new ManualClock();
  let producedLines = 0;
  let ended = false;
  const line = { revision: 1, index: 0, cursor: '', text: 'x'.repeat(100_000) };
  const { server, base } = await serve(
    {
      watchEvents: async () =>
        (async function* () {
          try {
            for (;;)
              yield [{ ...line, cursor: `1.a:${++producedLines}.0` } as unknown as EventLine];
          } finally {
            ended = true;
          }
        })(),
    },
    { clock },
  );

  /**
   * The kernel buffers a few megabytes. After that nothing is produced for this reader, and it is
   * disconnected after ten seconds.
   */
  const openStalledStream = async (): Promise<IncomingMessage> => {
    ended = false;
    producedLines = 0;
    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      get(`${base}/v1/events`, { agent: false }, resolve).on('error', reject),
    );

    for (let seconds = 0; !ended && seconds < 1000; seconds++) await clock.advance(1000);
    t.ok(ended, 'the stream ended');
    t.ok(producedLines < 500, `${producedLines} lines of 100 kB were produced`);
    await waitUntil('its place to be free', () => server.stats.readers === 0);
    return response;
  };

  // This reader never reads.
  const dead = await openStalledStream();
  dead.on('error', () => {});
  t.equal(server.stats.connections(), 1);
  await clock.advance(10_000);
  await waitUntil(
    'the connection of the dead reader to be closed',
    () => server.stats.connections() === 0,
  );

  // This reader wakes up in time to learn why its stream has ended.
  const response = await openStalledStream();
  let text = '';
  response.setEncoding('utf8').on('data', (chunk: string) => {
    text += chunk;
  });
  await new Promise((resolve) => response.once('end', resolve));
  const lastLine = text.slice(-300).split('\n').slice(-2).join('\n');
  t.match(parseLines(lastLine), [
    { type: 'end', reason: 'slow', cursor: `1.a:${producedLines}.0` },
  ]);

  const closing = server.close();
  await clock.advance(10_000);
  await closing;
});
