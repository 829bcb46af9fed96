/**
 * Loaded into a manager with `--import`: appends each long pass of its event loop to the file
 * LONG_PASSES.PID. CPU time is recorded apart from elapsed time, which includes waiting for a core
 * or a disk.
 */
import { appendFileSync, readFileSync } from 'node:fs';
import { isMainThread } from 'node:worker_threads';

export interface LongPass {
  /** When it was over, in milliseconds since 1970. */
  readonly at: number;
  readonly ms: number;
  /** The CPU time of the main thread during the pass. */
  readonly cpuMs: number;
}

const LOOK_MS = 10;
const LONG_MS = 50;

/** Linux, Documentation/scheduler/sched-stats.rst: nanoseconds on a CPU come first. */
const cpuMs = (): number =>
  Number.parseInt(readFileSync('/proc/thread-self/schedstat', 'utf8'), 10) / 1e6;

const file = process.env['LONG_PASSES'];
if (file !== undefined && isMainThread) {
  let lookedMs = performance.now();
  let usedMs = cpuMs();
  setInterval(() => {
    const nowMs = performance.now();
    const ms = nowMs - lookedMs;
    const used = cpuMs();
    if (ms > LONG_MS)
      appendFileSync(
        `${file}.${process.pid}`,
        `${JSON.stringify({ at: Date.now(), ms, cpuMs: used - usedMs } satisfies LongPass)}\n`,
      );
    lookedMs = nowMs;
    usedMs = used;
  }, LOOK_MS).unref();
}

/** The passes that the process has recorded so far. */
export function longPasses(prefix: string, pid: number): LongPass[] {
  try {
    return readFileSync(`${prefix}.${pid}`, 'utf8')
      .trimEnd()
      .split('\n')
      .map((line) => JSON.parse(line) as LongPass);
  } catch {
    return [];
  }
}
