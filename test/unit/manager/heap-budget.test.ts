import { execFileSync } from 'node:child_process';
import t from '../../exact-tap.js';
import { computeHeapCapacity } from '../../../src/manager/shared/heap-capacity.js';

const MEBI = 1 << 20;

t.test(
  'heaps hold what docs/operations/sizing.md says, whatever the young generation takes',
  async (t) => {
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
  },
);
