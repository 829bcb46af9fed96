/** CPU time of processes, from /proc (Linux, proc_pid_stat(5)). */
import { readdirSync, readFileSync } from 'node:fs';

/** Milliseconds of CPU so far, all threads, user and system; in steps of 10. */
export const cpuMs = (pid: number): number => readTimes(pid, 11);

/** The same for those children of a process that have ended. */
export const endedChildrenCpuMs = (pid: number): number => readTimes(pid, 13);

/** Adds the user time in the field with this index, and the system time that follows it. */
function readTimes(pid: number, index: number): number {
  const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
  // Skip the process name, which may contain anything. utime and stime are in ticks of 10 ms.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  return (Number(fields[index]) + Number(fields[index + 1])) * 10;
}

/** Like `cpuMs`, for a process and its descendants, including those that have ended. */
export function treeCpuMs(root: number): number {
  const processes: { pid: number; parent: number; ticks: number }[] = [];
  for (const name of readdirSync('/proc').filter(Number))
    try {
      const stat = readFileSync(`/proc/${name}/stat`, 'utf8');
      const fields = stat
        .slice(stat.lastIndexOf(')') + 2)
        .split(' ')
        .map(Number);
      const ticks = fields.slice(11, 15).reduce((sum, each) => sum + each);
      processes.push({ pid: Number(name), parent: fields[1] as number, ticks });
    } catch {
      // It has just ended.
    }

  const tree = processes.filter(({ pid }) => pid === root);
  for (const { pid } of tree) tree.push(...processes.filter(({ parent }) => parent === pid));
  return tree.reduce((sum, { ticks }) => sum + ticks, 0) * 10;
}

/** How often the threads of a process have gone to sleep so far. */
export function countWakeUps(pid: number): number {
  let count = 0;
  for (const thread of readdirSync(`/proc/${pid}/task`)) {
    const status = readFileSync(`/proc/${pid}/task/${thread}/status`, 'utf8');
    count += Number(/^voluntary_ctxt_switches:\s+(\d+)/m.exec(status)?.[1]);
  }
  return count;
}
