/**
 * Measures whether the CPUs are idle, and the time stolen by a hypervisor, which is the likeliest
 * reason for varying results.
 */
import { readFileSync } from 'node:fs';

/** Since boot, all CPUs together, in ticks of the kernel. */
export interface CpuTimes {
  readonly total: number;
  readonly stolen: number;
  /** Idle or waiting for I/O. */
  readonly idle: number;
}

/**
 * Reads /proc/stat (Linux, proc_stat(5)). Returns null if the system does not provide these
 * counters.
 */
export function cpuTimes(
  read: () => string = () => readFileSync('/proc/stat', 'latin1'),
): CpuTimes | null {
  let text: string;
  try {
    text = read();
  } catch {
    return null;
  }

  // The fields are user nice system idle iowait irq softirq steal. The guest times that follow are
  // included in user.
  const ticks = /^cpu +(\d+(?: \d+){7})/m.exec(text)?.[1]?.split(' ').map(Number);
  if (ticks === undefined) return null;
  const [, , , idle = 0, wait = 0, , , stolen = 0] = ticks;
  return { total: ticks.reduce((sum, some) => sum + some, 0), stolen, idle: idle + wait };
}

/**
 * The machine is idle below this share of CPU time. On two cores, one compaction thread exceeds it
 * and seven idle servers do not.
 */
const REST = 0.2;
const LOOK_MS = 250;
const PATIENCE_MS = 5000;

/**
 * Waits until the machine is idle. A system may keep working for seconds after its window (LevelDB
 * compacts, Redis rewrites its log), which would slow down the next window. Resolves with false on
 * timeout, or if CPU times are unavailable.
 */
export async function atRest(
  read: () => CpuTimes | null = cpuTimes,
  patienceMs = PATIENCE_MS,
): Promise<boolean> {
  const until = performance.now() + patienceMs;
  for (let before = read(); performance.now() < until;) {
    await new Promise((resolve) => setTimeout(resolve, LOOK_MS));
    const after = read();
    if (before === null || after === null) return false;
    if (
      after.total > before.total &&
      1 - (after.idle - before.idle) / (after.total - before.total) < REST
    )
      return true;
    before = after;
  }
  return false;
}

/** The share of CPU time stolen between two samples, from 0 to 1, or null if unknown. */
export function stolenShare(before: CpuTimes | null, after: CpuTimes | null): number | null {
  if (before === null || after === null || after.total <= before.total) return null;
  return (after.stolen - before.stolen) / (after.total - before.total);
}
