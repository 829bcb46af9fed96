/** What `logs` with `last` reports as `skipped`. */
import { Followers } from '../../../../src/client/tasks/log-polls.ts';
import { type FetchLogPage, type LogOptions, readLog } from '../../../../src/client/tasks/logs.ts';
import type { LogPage } from '../../../../src/protocol/schemas/logs.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import t from '../../../support/exact-tap.ts';

/** The bytes between two offsets. By default the log continues after them. */
const page = (from: number, to: number, more: Partial<LogPage> = {}): LogPage => ({
  state: 'running',
  attempt: 1,
  epoch: 1,
  nodeId: 'w1',
  from,
  output: 'x'.repeat(to - from),
  outputSegments: [],
  outputBase64: null,
  missing: null,
  next: { epoch: 1, from: to },
  ...more,
});
const END = { next: null };

/** Lists each request as `ask` or `wait`, and each chunk as its `skipped` or its `missing`. */
async function read(options: LogOptions, ...pages: LogPage[]): Promise<(string | number)[]> {
  const seen: (string | number)[] = [];
  const fetchPage: FetchLogPage = async ({ wait }) => {
    seen.push(wait === undefined ? 'ask' : 'wait');
    const next = pages.shift();
    if (next === undefined) throw new Error(`one request too many: ${seen.join(' ')}`);
    return next;
  };

  const chunks = readLog(fetchPage, options, systemClock, new Followers(systemClock));
  for await (const { skipped, missing } of chunks) seen.push(missing ?? skipped);
  return seen;
}

t.test('a tail reports the wanted bytes that have been dropped', async (t) => {
  t.same(await read({ last: 500 }, page(900, 1000, END)), ['ask', 400]);
  t.same(await read({ last: 5000 }, page(900, 1000, END)), ['ask', 900], 'more than was written');
  t.same(await read({ last: 500 }, page(800, 900), page(900, 1000, END)), ['ask', 'ask', 300, 0]);
});

t.test('a whole tail has no gap, and is passed on as soon as that is certain', async (t) => {
  t.same(await read({ last: 100 }, page(900, 1000), page(1000, 1000)), ['ask', 0, 'ask']);
  t.same(await read({ last: 500 }, page(0, 50), page(50, 100, END)), ['ask', 0, 'ask', 0]);
  t.same(await read({ last: 103 }, page(900, 1000, END)), ['ask', 0], 'a split character');
  t.same(await read({ last: 104 }, page(900, 1000, END)), ['ask', 4]);
});

t.test('lines that are older than `since` are no gap', async (t) => {
  const recent = page(900, 1000, { ...END, sinceOffset: 900 });
  t.same(await read({ last: 500, since: 1 }, recent), ['ask', 0]);
});

t.test("a tail can span a handler's runs, and reports each lost byte once", async (t) => {
  const first = page(90, 100, { next: { epoch: 2, from: 0 } });
  const second = { ...END, epoch: 2 };
  t.same(await read({ last: 40 }, first, page(0, 30, second)), ['ask', 'ask', 0, 0]);
  t.same(await read({ last: 40 }, first, page(20, 30, second)), ['ask', 'ask', 0, 20]);
});

t.test('a follower gets the gap and the output without waiting for more', async (t) => {
  const pages = [page(900, 1000), page(1000, 1000), page(1000, 1010, END)];
  t.same(await read({ last: 500, follow: true }, ...pages), ['wait', 'ask', 400, 'wait', 0]);
});

t.test('bytes that a silent node still has do not count as dropped', async (t) => {
  const silent = page(600, 600, { missing: 'silent' });
  t.same(await read({ last: 500 }, page(500, 600), silent), ['ask', 'ask', 0, 'silent']);
});
