/** How the demo reads its evidence from a manager that is not always able to respond. */
import type { Transport } from '../../../src/client/index.ts';
import t from '../exact-tap.ts';
import { ManualClock } from '../manual-clock.ts';
import { READ_DEADLINE_MS, readManager } from './evidence.ts';

const rejected = (code: string) => ({ kind: 'rejected', problem: { code, detail: code } });
const page = (id: string, cursor: string | null) => ({
  kind: 'ok',
  response: { tasks: [{ id, result: null, attempts: [] }], cursor },
});

/** Reads from a manager that gives these responses in turn, and then repeats the last response. */
async function read(...responses: object[]) {
  const clock = new ManualClock();
  const startedMs = clock.nowMs();
  const requests: string[] = [];
  const call = async (_: string, route: string, { query }: { query: { cursor?: string } }) => {
    requests.push(query.cursor ?? route);
    return responses[requests.length - 1] ?? responses.at(-1);
  };

  const place = { serverId: 2, address: 'http://m2' };
  const reading = readManager({ call } as unknown as Transport, place, clock).then(
    ({ tasks, succeeded }) => ({ ids: tasks.map(({ id }) => id), succeeded }),
    (error: Error) => error.message,
  );
  while (await clock.step()) {
    // Each step ends one pause between two requests.
  }
  return { outcome: await reading, requests, tookMs: clock.nowMs() - startedMs };
}

t.test('a retryable failure repeats the same request, and no task is listed twice', async (t) => {
  const { outcome, requests } = await read(
    page('a', 'next'),
    rejected('noLeader'),
    { kind: 'unreachable', reason: 'timed out' },
    page('b', null),
    rejected('overloaded'),
    { kind: 'ok', response: { tasks: { succeeded: 2 } } },
  );

  t.same(outcome, { ids: ['a', 'b'], succeeded: 2 });
  t.same(requests, ['listTasks', 'next', 'next', 'next', 'getCluster', 'getCluster']);
});

t.test('a manager that never responds fails the demo at the deadline', async (t) => {
  t.match(await read(rejected('noLeader')), {
    outcome: /manager 2 .*noLeader/,
    tookMs: READ_DEADLINE_MS,
  });
});

t.test('any other error fails the demo at once', async (t) => {
  t.match(await read(rejected('internal')), { outcome: /manager 2 .*internal/, tookMs: 0 });
});
