import { execFileSync } from 'node:child_process';
import { setImmediate } from 'node:timers/promises';
import t from '../../exact-tap.js';
import { systemClock } from '../../../src/clock.js';
import { type NdjsonSubmitOptions, submitLines } from '../../../src/manager/api/http/ndjson.js';
import { ParseBudget } from '../../../src/manager/api/http/parse-budget.js';
import { computeHeapCapacity } from '../../../src/manager/shared/heap-capacity.js';
import { taken } from './http-helpers.js';

const MEBI = 1 << 20;

t.test('heaps hold what docs/sizing.md says, whatever the young generation takes', async (t) => {
  const url = new URL('../../../src/manager/shared/heap-size.js', import.meta.url);
  const script = `import("${url}").then((heap) => console.log(String(heap.getOldSpaceBytes())))`;
  const getCapacityMiB = (NODE_OPTIONS: string, ...flags: string[]): number =>
    computeHeapCapacity(
      Number(execFileSync(process.execPath, [...flags, '-e', script], { env: { NODE_OPTIONS } })),
    ) / MEBI;
  t.equal(getCapacityMiB('--max-old-space-size=256'), 64);
  t.equal(getCapacityMiB('--max-old-space-size=1376 --max-semi-space-size=64'), 512);
  t.equal(getCapacityMiB('--max-old-space-size=256', '--max_old_space_size=2656'), 1024);
  t.equal(getCapacityMiB('', '--max-heap-size=448', '--max-semi-space-size=64'), 64);
});

/** Takes about 300 kB of the budget. */
const LINE = Buffer.from(`"${'x'.repeat(100_000)}"\n`);

function openStream(budget: ParseBudget, options: Partial<NdjsonSubmitOptions>, breaks = false) {
  async function* read() {
    yield* [LINE, LINE, LINE];
    if (breaks) throw new Error('reset');
  }
  return submitLines(read(), {
    budget,
    maxLineBytes: MEBI,
    clock: systemClock,
    validate: () => null,
    submit: (tasks) => setImmediate(tasks.map(() => taken('t'))),
    explain: () => ({ code: 'internal', detail: '' }),
    ...options,
  });
}

t.test('NDJSON streams wait for the budget, and leave some for other requests', async (t) => {
  const budget = new ParseBudget(MEBI);
  let parsed = 0;
  let maxParsed = 0;
  let results = '';
  const options: Partial<NdjsonSubmitOptions> = {
    validate: () => {
      maxParsed = Math.max(maxParsed, ++parsed);
      return null;
    },
    submit: async (tasks) => {
      await setImmediate();
      parsed -= tasks.length;
      return tasks.map(() => taken('t'));
    },
  };
  await Promise.all(
    Array.from({ length: 20 }, async () => {
      for await (const text of openStream(budget, options)) results += text;
    }),
  );
  t.equal(maxParsed, 2);
  t.equal(results.match(/pending/g)?.length, 60);
});

t.test('a stream that is rejected, breaks or is not read releases its budget', async (t) => {
  const budget = new ParseBudget(3 * MEBI);
  const submit = () => setImmediate().then(() => Promise.reject(new Error('no leader')));
  await t.rejects(openStream(budget, { submit }).next(), /no leader/);
  await t.rejects(openStream(budget, {}, true).next(), /reset/);
  await openStream(budget, {}).next();
  await setImmediate();
  t.equal(budget.reserve(Buffer.alloc(MEBI, ' ')), 3 * MEBI);
});
