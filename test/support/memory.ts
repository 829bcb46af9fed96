import { readFileSync } from 'node:fs';

/** The resident memory of a process without its mapped files, such as LevelDB's tables (proc(5)). */
export function getAnonymousMiB(pid: number): number {
  try {
    const status = readFileSync(`/proc/${pid}/status`, 'utf8');
    return Number(/RssAnon:\s+(\d+) kB/.exec(status)?.[1] ?? 0) / 1024;
  } catch {
    // The manager is down.
    return 0;
  }
}

/** The most resident memory that a running process has had so far. */
export function getPeakMiB(pid: number): number {
  const status = readFileSync(`/proc/${pid}/status`, 'utf8');
  return Number(/VmHWM:\s+(\d+) kB/.exec(status)?.[1]) / 1024;
}
