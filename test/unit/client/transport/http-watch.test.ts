/** How the HTTP transport reads a stream of JSON lines, from real servers on loopback. */

import { RUN_OPTIONS } from '../../../../src/model/task.ts';
import { problem } from '../../../../src/protocol/errors.ts';
import { LineSplitter } from '../../../../src/protocol/ndjson.ts';
import type { AssignmentUpdate } from '../../../../src/protocol/schemas/workers.ts';
import t from '../../../support/exact-tap.ts';
import { freePort } from '../../../support/manager/process-helpers.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { waitUntil } from '../../../support/wait.ts';
import { listen, openTransport, PATIENCE_MS, sendJson } from '../http-helpers.ts';

t.setTimeout(300_000);

t.test(
  'watch: yields whole lines in order, however they are chunked, until the stream ends',
  async (t) => {
    const lines: AssignmentUpdate[] = [
      { type: 'set', term: 1, revision: 5, assignments: [], stop: [] },
      {
        type: 'change',
        term: 1,
        revision: 6,
        start: [
          {
            taskId: 'grüße-漢字-🎉',
            epoch: 1,
            attempt: 1,
            run: { type: 'handler', name: 'h', input: 'x'.repeat(100_000) },
            ...RUN_OPTIONS,
            stopTimeout: 0,
          },
        ],
        stop: [],
      },
      { type: 'heartbeat', term: 1, revision: 7 },
      { type: 'end', reason: 'shuttingDown', leader: null },
    ];

    const { address } = await listen(t, (request, response) => {
      t.equal(request.url, '/v1/nodes/n/assignments?session=9');
      const bytes = Buffer.from(`${lines.map((line) => JSON.stringify(line)).join('\n')}\n`);
      let offset = 0;
      const next = (): void => {
        if (offset >= bytes.length) {
          response.end();
          return;
        }
        // Single bytes at first, which cut the multi-byte characters apart, and then large chunks.
        const size = offset < 400 ? 1 : 9973;
        response.write(bytes.subarray(offset, offset + size));
        offset += size;
        setImmediate(next);
      };
      next();
    });

    const transport = openTransport(t);
    const opened = await transport.watch(
      address,
      { params: { id: 'n' }, query: { session: 9 }, body: null },
      { silenceMs: PATIENCE_MS, signal: new AbortController().signal },
    );
    const seen: AssignmentUpdate[] = [];
    if (opened.kind === 'ok') for await (const line of opened.lines) seen.push(line);

    t.same(seen, lines);
  },
);

/** The session number selects the server's behaviour. The last three send one valid line first. */
const SESSION = { refused: 1, unanswered: 2, silent: 3, invalidJson: 4, overlong: 5 };

t.test(
  'watch: handles refusal, an unreachable server, silence, abort, early exit and invalid data',
  async (t) => {
    const arrivedSessions: number[] = [];
    const { address, sockets } = await listen(t, (request, response) => {
      const session = Number(
        new URL(request.url as string, 'http://x').searchParams.get('session'),
      );
      arrivedSessions.push(session);
      if (session === SESSION.refused)
        sendJson(
          response,
          409,
          problem('sessionSuperseded', 'another'),
          'application/problem+json',
        );
      else if (session === SESSION.unanswered) return;
      else {
        response.writeHead(200);
        response.write('{"type":"heartbeat","term":1,"revision":1}\n');
        if (session === SESSION.invalidJson) response.write('this is no JSON\n');
        if (session === SESSION.overlong) response.write(`"${'x'.repeat(5000)}`);
      }
    });
    const clock = new ManualClock();
    const transport = openTransport(t, { maxLineBytes: 4096, clock });
    const watch = (session: number, signal = new AbortController().signal, target = address) =>
      transport.watch(
        target,
        { params: { id: 'n' }, query: { session }, body: null },
        { silenceMs: 300, signal },
      );

    t.same(await watch(SESSION.refused), {
      kind: 'rejected',
      problem: problem('sessionSuperseded', 'another'),
    });

    const unanswered = watch(SESSION.unanswered);
    await waitUntil('the request arrives', () => arrivedSessions.includes(SESSION.unanswered));
    await clock.advance(300);
    t.match(await unanswered, {
      kind: 'unreachable',
      sent: true,
      reason: /no response within 300 ms/,
    });

    // Nothing listens at this address.
    t.match(await watch(SESSION.silent, undefined, `http://127.0.0.1:${await freePort()}`), {
      kind: 'unreachable',
      sent: false,
    });

    let count = 0;
    const countLines = async (opened: Awaited<ReturnType<typeof watch>>): Promise<number> => {
      count = 0;
      if (opened.kind === 'ok') for await (const _ of opened.lines) count++;
      return count;
    };
    const silent = countLines(await watch(SESSION.silent));
    await waitUntil('a line is read', () => count === 1);
    await clock.advance(300);
    t.equal(await silent, 1, 'silence ends it');

    t.equal(await countLines(await watch(SESSION.invalidJson)), 1, 'invalid JSON ends it');
    t.equal(await countLines(await watch(SESSION.overlong)), 1, 'an overlong line ends it');

    const aborter = new AbortController();
    const opened = await watch(SESSION.silent, aborter.signal);
    aborter.abort();
    t.equal(await countLines(opened), 1, 'what came before the abort can still be read');

    // A reader that leaves its loop closes the connection.
    const left = await watch(SESSION.silent);
    if (left.kind === 'ok') for await (const _ of left.lines) break;
    await waitUntil('no connection is left open', () => sockets.size === 0);

    // Closing the transport ends an open stream.
    const last = await watch(SESSION.silent);
    await transport.close();
    t.equal(await countLines(last), 1);
  },
);

t.test('watch: a stalled reader causes back pressure instead of buffering', async (t) => {
  let written = 0;
  const { address } = await listen(t, (_request, response) => {
    response.writeHead(200);
    const line = `${JSON.stringify({ type: 'heartbeat', term: 1, revision: 1, filler: 'x'.repeat(8000) })}\n`;
    const write = (): void => {
      while (written < 64 << 20) {
        written += line.length;
        if (!response.write(line)) {
          response.once('drain', write);
          return;
        }
      }
      response.end();
    };
    write();
  });

  const clock = new ManualClock();
  const transport = openTransport(t, { clock });
  const opened = await transport.watch(
    address,
    { params: { id: 'n' }, query: { session: 1 }, body: null },
    { silenceMs: 1500, signal: new AbortController().signal },
  );
  if (opened.kind !== 'ok') throw new Error('not opened');

  let before = -1;
  let unchangedChecks = 0;
  await waitUntil('the sender is blocked', () => {
    unchangedChecks = written === before && written > 0 ? unchangedChecks + 1 : 0;
    before = written;
    return unchangedChecks === 50;
  });

  // Longer than the silence timeout.
  await clock.advance(2000);
  t.ok(written < 32 << 20, `${written} bytes were accepted while the reader stalled`);

  let count = 0;
  for await (const _ of opened.lines) count++;
  // 64 MiB in lines of about 8 kB.
  t.ok(count > 8000, `a slow reader does not trigger the silence timeout: ${count} lines in total`);
});

t.test(
  'the line splitter joins chunks, skips empty lines and limits the line length',
  async (t) => {
    const bytes = Buffer.from(
      `\ufeff1\n\n \r\n"漢🎉"\n${'x'.repeat(17)}\n${'y'.repeat(16)}\n${'z'.repeat(40)}\nlast`,
    );
    for (let size = 1; size <= bytes.length; size++) {
      // A line above 16 bytes keeps its number, but its text is null.
      const splitter = new LineSplitter(16);
      const lines = [];
      for (let at = 0; at < bytes.length; at += size)
        lines.push(...splitter.push(bytes.subarray(at, at + size)));
      t.same(
        [...lines, ...splitter.end()].map(({ number, text }) => `${number} ${text}`),
        ['1 1', '4 "漢🎉"', '5 null', `6 ${'y'.repeat(16)}`, '7 null', '8 last'],
      );
    }
  },
);
