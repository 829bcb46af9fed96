import { readdirSync } from 'node:fs';
import { tryReadFile } from './cgroups.js';

/** Tags this worker's supervisors and cgroups: pid and start time, as pids recur. Needs /proc. */
export const OWN_PROCESS_KEY = readProcessKey(process.pid);

export function readProcessKey(pid: number | string): string {
  const stat = tryReadFile(`/proc/${pid}/stat`);
  if (stat === null) return '';
  // proc_pid_stat(5): the state is field 3, the start time field 22. Field 2 is in brackets and
  // can hold any character.
  const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
  // A zombie has ended, and its parent has not read its status yet.
  return fields[0] === 'Z' || fields[0] === 'X' ? '' : `${pid}.${fields[19]}`;
}

export const isAlive = (processKey: string): boolean =>
  readProcessKey(processKey.split('.')[0] as string) === processKey;

/** A supervisor's process name. Its key and the variables of devices and volumes follow. */
export const SUPERVISOR = 'quorate-supervisor';

/** Returns those variables (`QUORATE_DEVICE_GPU=0,1`) of the programs of a killed worker. */
export function findOrphanedVariables(): string[] {
  let pids: string[];
  try {
    pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name));
  } catch {
    return [];
  }
  return pids.flatMap((pid) => {
    const [name, processKey = '', ...devices] = (tryReadFile(`/proc/${pid}/cmdline`) ?? '')
      .replace(/\0.*$/s, '')
      .trim()
      .split(' ');
    return name === SUPERVISOR && devices.length > 0 && !isAlive(processKey) ? devices : [];
  });
}

/**
 * Returns the soft limit on open files that this process was started with, or null if it has not
 * changed. Node.js raises the soft limit to the hard one before any of our code runs. That breaks
 * programs that use select(2), and slows down those that close every possible descriptor. The old
 * limit can only be read from the parent process, and only if the parent has the same hard limit
 * (`ulimit -n 4096; exec quorate worker` changes both).
 */
export function getInitialFileLimit(parent: number = process.ppid): number | null {
  const own = readFileLimits('self');
  const parents = readFileLimits(String(parent));
  return own !== null && parents !== null && parents.hard === own.hard && parents.soft < own.soft
    ? parents.soft
    : null;
}

function readFileLimits(pid: string): { readonly soft: number; readonly hard: number } | null {
  // It cannot be read without /proc, or for another user's process.
  const found = /^Max open files\s+(\S+)\s+(\S+)/m.exec(tryReadFile(`/proc/${pid}/limits`) ?? '');
  return found === null ? null : { soft: parseLimit(found[1]), hard: parseLimit(found[2]) };
}

const parseLimit = (text: string | undefined): number =>
  text === 'unlimited' ? Number.POSITIVE_INFINITY : Number(text);
