/**
 * Engines miss some kills for lack of memory, and a container's control group is removed with its
 * counters when it exits. The kernel's log still names the group of each victim.
 */
import { closeSync, constants, openSync, readSync } from 'node:fs';
import { tryReadFile } from '../../../../shared/try-read.ts';

const MAX_RECORD_BYTES = 8192;
/**
 * Captures two control groups from a record like `...;oom-kill:...,oom_memcg=A,task_memcg=B,...`:
 * A ran out of memory, and B had the victim. If the whole machine ran out, the record has
 * `global_oom` in the place of `oom_memcg=A`.
 */
const KILL = /^[^;]*;oom-kill:.*?(?:oom_memcg=([^,]*)|global_oom),task_memcg=([^,]*)/;

/** Whose memory was exhausted. */
export type OomCause = 'task' | 'node';

/**
 * Counts the out-of-memory kills since this machine booted. Returns 0 if the count is unavailable.
 */
export const countMachineOomKills = (): number =>
  Number(/^oom_kill (\d+)/m.exec(tryReadFile('/proc/vmstat') ?? '')?.[1] ?? 0);

/** Returns null if the log has no kill in this container, or the worker may not read it. */
export function findOomKill(containerId: string): OomCause | null {
  for (const record of readKernelLog()) {
    const [, exhausted, victim] = KILL.exec(record) ?? [];
    if (victim?.includes(containerId)) return exhausted?.includes(containerId) ? 'task' : 'node';
  }
  return null;
}

/** Each read returns one record from memory (Linux, Documentation/ABI/testing/dev-kmsg). */
function* readKernelLog(): Generator<string> {
  const record = Buffer.alloc(MAX_RECORD_BYTES);
  let fd: number | undefined;
  try {
    fd = openSync('/dev/kmsg', constants.O_RDONLY | constants.O_NONBLOCK);
    for (;;) {
      try {
        const length = readSync(fd, record);
        if (length === 0) return;
        yield record.toString('latin1', 0, length);
      } catch (error) {
        // After EPIPE, reading continues with the oldest record that was not overwritten.
        if ((error as NodeJS.ErrnoException).code !== 'EPIPE') throw error;
      }
    }
  } catch {
    // The log ends with EAGAIN. After any other error, only the engine's report counts.
  } finally {
    if (fd !== undefined) closeSync(fd);
  }
}
