/** How large a state fits a heap, measured in child processes with different flags for V8. */
import { execFileSync } from 'node:child_process';
import { adviseHeap, computeHeapCapacity } from '../../../src/manager/shared/heap-capacity.ts';
import t from '../../support/exact-tap.ts';

const MEBI = 1 << 20;

t.test(
  'heaps hold what docs/operations/sizing.md says, whatever the young generation takes',
  async (t) => {
    const url = new URL('../../../src/shared/heap-size.ts', import.meta.url);
    const script = `import("${url}").then((heap) => console.log(String(heap.getOldSpaceBytes())))`;
    const getCapacityMiB = (NODE_OPTIONS: string, ...flags: string[]): number =>
      computeHeapCapacity(
        Number(execFileSync(process.execPath, [...flags, '-e', script], { env: { NODE_OPTIONS } })),
      ) / MEBI;

    // The capacity is (old space - 96 MiB) / 2.5.
    t.equal(getCapacityMiB('--max-old-space-size=256'), 64);
    t.equal(getCapacityMiB('--max-old-space-size=1376 --max-semi-space-size=64'), 512);
    // The command line overrides NODE_OPTIONS.
    t.equal(getCapacityMiB('--max-old-space-size=256', '--max_old_space_size=2656'), 1024);
    // The young generation takes three semi-spaces, which leaves 448 - 3 * 64 = 256 MiB.
    t.equal(getCapacityMiB('', '--max-heap-size=448', '--max-semi-space-size=64'), 64);
  },
);

t.test('the old space is what V8 really has, whichever flag decides', async (t) => {
  const url = new URL('../../../src/shared/heap-size.ts', import.meta.url);
  const script = `import("${url}").then((heap) =>
    console.log(String(v8.getHeapStatistics().heap_size_limit - heap.getOldSpaceBytes())))`;
  const getYoungMiB = (NODE_OPTIONS: string, ...flags: string[]): number =>
    Number(execFileSync(process.execPath, [...flags, '-e', script], { env: { NODE_OPTIONS } })) /
    MEBI;

  const youngMiB = getYoungMiB('--max-old-space-size=256');
  t.equal(getYoungMiB('--max-old-space-size-percentage 12.5', '--max-old-space-size=64'), youngMiB);
  t.equal(getYoungMiB('', '--max-semi-space-size=20'), 96);
  t.ok(getYoungMiB('') <= 96);
});

t.test("a manager's thread holds as large a backlog as its process would", async (t) => {
  const url = new URL('../../../src/shared/heap-size.ts', import.meta.url);
  // The script prints the old space of its process, and then of a thread with a manager's limits.
  const print = 'console.log(String(heap.getOldSpaceBytes()))';
  const script = `import("${url}").then((heap) => {
    ${print};
    const options = { eval: true, execArgv: [], resourceLimits: heap.prepareThreadHeap() };
    new worker_threads.Worker('import("${url}").then((heap) => ${print})', options);
  })`;
  const measure = (...flags: string[]): number[] =>
    execFileSync(process.execPath, [...flags, '-e', script], { env: {}, encoding: 'utf8' })
      .split('\n', 2)
      .map((bytes) => Number(bytes) / MEBI);

  // The defaults make the comparison fail if a line is missing.
  const [ofProcess = 1, ofThread = 0] = measure();
  t.ok(ofThread >= ofProcess, `${ofThread} MiB against ${ofProcess}`);
  t.same(measure('--max-old-space-size=256', '--max-semi-space-size=64'), [256, 256]);
});

t.test('the advised heap holds the limit, and takes half of the memory', async (t) => {
  t.match(adviseHeap(1024 * MEBI), /--max-old-space-size=2656, and twice that much memory/);
});
