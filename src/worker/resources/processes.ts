/*
 * Reads facts about processes from /proc. A *supervisor* is the small parent process under which
 * the worker runs a task's program, and which can outlive the worker.
 */

import { readFileLimits } from '../../../system/file-limits.ts';
import { tryReadDirectory, tryReadFile } from '../../shared/try-read.ts';

/**
 * Identifies this process in the names of its supervisors and cgroups. The key consists of the pid
 * and the start time, because pids are reused. It is empty on a system without /proc.
 */
export const OWN_PROCESS_KEY = readProcessKey(process.pid);

/** Returns `PID.START_TIME`, or '' if the process has ended or /proc cannot be read. */
export function readProcessKey(pid: number | string): string {
  const stat = tryReadFile(`/proc/${pid}/stat`);
  if (stat === null) return '';
  // proc_pid_stat(5): the state is field 3, the start time field 22. Field 2 is in brackets and
  // can hold any character.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  const state = fields[0];
  const startTime = fields[19];
  // A zombie has ended, and its parent has not read its status yet.
  const hasEnded = state === 'Z' || state === 'X';
  return hasEnded ? '' : `${pid}.${startTime}`;
}

export const isAlive = (processKey: string): boolean =>
  readProcessKey(processKey.split('.')[0] as string) === processKey;

/**
 * The first word of a supervisor's process name. It is followed by the worker's process key, and by
 * the variables that name the program's devices and volumes.
 */
export const SUPERVISOR = 'quorate-supervisor';

/**
 * Finds the programs that a killed worker has left running, and returns the variables that name
 * their devices and volumes, such as `QUORATE_DEVICE_GPU=0,1`.
 */
export function findOrphanedVariables(): string[] {
  const pids = tryReadDirectory('/proc').filter((name) => /^\d+$/.test(name));
  return pids.flatMap((pid) => {
    const [title = ''] = (tryReadFile(`/proc/${pid}/cmdline`) ?? '').split('\0');
    const [name, workerKey = '', ...variables] = title.trim().split(' ');
    if (name !== SUPERVISOR || variables.length === 0) return [];
    return isAlive(workerKey) ? [] : variables;
  });
}

/**
 * Returns the soft limit on open files that this process was started with, or null if it has not
 * changed. Node.js raises the soft limit to the hard one before any of our code runs. That breaks
 * programs that use select(2), and slows down those that close every possible descriptor. The old
 * limit can only be read from the parent process, and only if the parent has the same hard limit
 * (`ulimit -n 4096; exec quorate worker` changes both).
 */
export function getInitialFileLimit(): number | null {
  const own = readFileLimits('self');
  const parents = readFileLimits(process.ppid);
  if (own === null || parents === null) return null;

  const wasRaised = parents.hard === own.hard && parents.soft < own.soft;
  return wasRaised ? parents.soft : null;
}
