import { mkdirSync, writeFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import { join } from 'node:path';
import { createMeter } from '../../../../src/worker/resources/meter.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { folder } from '../../../support/worker/programs.ts';

const MIB = 2 ** 20;
/** The files of a group with 256 MiB and half a core, in each version. */
const FILES = {
  1: (busyMs: number) => ({
    'memory.limit_in_bytes': 256 * MIB,
    'memory.usage_in_bytes': 130 * MIB,
    'memory.stat': `inactive_file 0\ntotal_inactive_file ${30 * MIB}`,
    'cpu.cfs_quota_us': 50_000,
    'cpu.cfs_period_us': 100_000,
    'cpuacct.usage': busyMs * 1e6,
  }),
  2: (busyMs: number) => ({
    'memory.max': 256 * MIB,
    'memory.current': 130 * MIB,
    'memory.stat': `anon 1\ninactive_file ${30 * MIB}`,
    'cpu.max': '50000 100000',
    'cpu.stat': `usage_usec ${busyMs * 1e3}\nuser_usec 1`,
  }),
};

for (const version of [1, 2] as const)
  t.test(
    `a worker reports the use of the group that limits it, in version ${version}`,
    async (t) => {
      const mount = folder(t);
      const directory = join(mount, 'pod/worker');
      mkdirSync(directory, { recursive: true });
      const clock = new ManualClock();
      const create = () =>
        createMeter(
          () => ({ volumes: null, images: null }),
          () => ({ version, mount, directory }),
          clock,
        );
      const write = (busyMs: number): void => {
        for (const [name, text] of Object.entries(FILES[version](busyMs)))
          writeFileSync(join(mount, 'pod', name), `${text}\n`);
      };
      t.equal(create()().totalMemoryMiB, Math.floor(totalmem() / MIB), 'without a limit');

      write(7000);
      const measure = create();
      await clock.advance(5000);
      write(8000);

      // One second of CPU in five is 200 millicores. Inactive file pages do not count as used.
      const { worker: _, ...group } = measure();
      t.same(group, {
        cpuMillis: 200,
        totalCpuMillis: 500,
        memoryMiB: 100,
        totalMemoryMiB: 256,
        disks: {},
      });
    },
  );

t.test('a worker reports the memory of its own process, so that a leak shows', async (t) => {
  const measure = createMeter(() => ({ volumes: null, images: null }), null, new ManualClock());
  const leaked = new Array(8 * MIB).fill(0.5);
  const { memoryMiB = 0, heapMiB = 0, heapLimitMiB = 0 } = measure().worker ?? {};

  const leakedMiB = (leaked.length * Float64Array.BYTES_PER_ELEMENT) / MIB;
  t.ok(heapMiB >= leakedMiB && heapMiB < heapLimitMiB, `${heapMiB} of ${heapLimitMiB} MiB`);
  t.ok(memoryMiB >= leakedMiB, `${memoryMiB} MiB`);
});
