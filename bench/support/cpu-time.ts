/** CPU time of processes, from /proc (Linux, proc_pid_stat(5)). */
import { readFileSync } from 'node:fs';

/** Milliseconds of CPU so far, all threads, user and system; in steps of 10. */
export function cpuMs(pid: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  // Skip the process name, which may contain anything. utime and stime are in ticks of 10 ms.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[11]) + Number(fields[12])) * 10;
}
