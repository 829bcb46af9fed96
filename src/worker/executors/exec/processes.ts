import { readdirSync, readFileSync } from 'node:fs';

/**
 * Marks supervisors and control groups as those of this worker: its process id and start time,
 * because the system uses process ids again. Empty without /proc.
 */
export const OWN_PROCESS_KEY = readProcessKey(process.pid);

function readProcessKey(pid: number | string): string {
  try {
    // proc_pid_stat(5): the state is field 3, the start time field 22. Field 2 is in brackets and
    // can hold any character.
    const stat = readFileSync(`/proc/${pid}/stat`, 'latin1');
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    // A zombie has ended, and its parent has not read its status yet.
    return fields[0] === 'Z' || fields[0] === 'X' ? '' : `${pid}.${fields[19]}`;
  } catch {
    return '';
  }
}

export const isAlive = (processKey: string): boolean => readProcessKey(processKey.split('.')[0] as string) === processKey;

/**
 * The process name of a supervisor. Its worker's process key follows, then the devices of its
 * program as in the environment: `QUORATE_DEVICE_GPU=0,1`.
 */
export const SUPERVISOR = 'quorate-supervisor';

/** Returns the devices, in that format, that the programs of a killed worker still use. */
export function findOrphanedDevices(): string[] {
  let pids: string[];
  try {
    pids = readdirSync('/proc').filter((name) => /^\d+$/.test(name));
  } catch {
    return [];
  }
  return pids.flatMap((pid) => {
    try {
      const [name, processKey = '', ...devices] = readFileSync(`/proc/${pid}/cmdline`, 'latin1')
        .replace(/\0.*$/s, '')
        .trim()
        .split(' ');
      return name === SUPERVISOR && devices.length > 0 && !isAlive(processKey) ? devices : [];
    } catch {
      return [];
    }
  });
}
