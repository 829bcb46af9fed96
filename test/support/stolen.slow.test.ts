/** How the benchmarks find out that other work is using the machine. */

import t from './exact-tap.ts';
import { atRest, type CpuTimes, cpuTimes, stolenShare } from './stolen.ts';

/**
 * A fake /proc/stat. Its columns are user, nice, system, idle, iowait, irq, softirq, steal, guest
 * and guest_nice.
 */
const stat = (line: string) => () => `${line}\ncpu0 1 2 3 4 5 6 7 8 9 10\nintr 5\n`;

t.test('the share of CPU time stolen by a hypervisor is computed from two samples', (t) => {
  const before = cpuTimes(stat('cpu  100 0 50 800 10 0 0 40 20 0'));
  t.same(
    before,
    { total: 1000, stolen: 40, idle: 810 },
    'guest time is already included in user time',
  );

  const after = cpuTimes(stat('cpu  200 0 100 850 10 0 0 90 70 0'));
  // Steal has grown from 40 to 90, and the total from 1,000 to 1,250.
  t.equal(stolenShare(before, after), 50 / 250);
  t.equal(stolenShare(after, after), null, 'no time has passed');
  t.end();
});

t.test('the stolen share is unknown on other systems, and on kernels that do not count it', (t) => {
  const missing = cpuTimes(() => {
    throw new Error('ENOENT');
  });
  t.equal(missing, null);
  t.equal(cpuTimes(stat('cpu  1 2 3 4')), null);
  t.equal(stolenShare(missing, cpuTimes(stat('cpu  1 2 3 4 5 6 7 8 9 10'))), null);
  t.end();
});

t.test('a machine is at rest when it used almost no CPU between two samples', async (t) => {
  /** Each sample is as busy as the next percentage, and fully busy once they run out. */
  const createSampler = (...busyPercents: number[]): (() => CpuTimes) => {
    let total = 0;
    let idle = 0;
    return () => {
      total += 100;
      idle += 100 - (busyPercents.shift() ?? 100);
      return { total, idle, stolen: 0 };
    };
  };

  let samples = 0;
  const counted = (read: () => CpuTimes) => () => {
    samples += 1;
    return read();
  };

  t.equal(await atRest(counted(createSampler(100, 60, 30, 3, 90)), 90_000), true);
  t.equal(samples, 4, 'it samples until the machine is at rest');
  t.equal(await atRest(createSampler(), 600), false, 'a machine that stays busy is never at rest');
  t.equal(await atRest(() => null), false, 'no samples are available');
});
