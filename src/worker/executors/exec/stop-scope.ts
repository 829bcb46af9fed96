/** Decides which processes get a stop signal when a program runs without supervisor.pl. */
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { promisify } from 'node:util';
import { tryReadFile } from '../../../shared/try-read.ts';

/**
 * A process with this name (proc_pid_comm(5)) stops its own children. supervisor.pl checks for the
 * same name.
 */
const WORKER_NAME = 'quorate-worker';

/**
 * Declares that this process stops its own descendants. If the process runs as an instance of a
 * service, the instance's stop signal is then not sent to those descendants.
 */
export function claimDescendants(): void {
  try {
    writeFileSync('/proc/self/comm', WORKER_NAME);
  } catch {
    // This is not Linux.
  }
}

export const hasClaimedDescendants = (pid: number): boolean =>
  tryReadFile(`/proc/${pid}/comm`)?.trim() === WORKER_NAME;

/** The processes of a group whose parent is not in it. Rejects without `ps`. */
export async function listGroupRoots(group: number): Promise<number[]> {
  const args = ['-A', '-o', 'pid=', '-o', 'ppid=', '-o', 'pgid='];
  const { stdout } = await promisify(execFile)('ps', args, { maxBuffer: 1 << 26 });
  const rows = stdout.split('\n').map((line) => line.trim().split(/\s+/).map(Number));
  const members = rows.filter(([, , pgid]) => pgid === group);
  const pids = new Set(members.map(([pid]) => pid));
  return members.filter(([, parent]) => !pids.has(parent)).map(([pid]) => pid as number);
}
