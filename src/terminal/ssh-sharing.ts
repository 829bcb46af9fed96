/**
 * Lets successive commands share one SSH connection to each machine: ControlMaster in
 * ssh_config(5).
 *
 * Firewalls often limit new connections. For example, `ufw limit` refuses the sixth connection
 * within 30 seconds, which a user reaches by typing a few commands. So the first command leaves its
 * connection open in the background, until no command has used that connection for a minute.
 */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { lstatSync, mkdirSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';

const IDLE_SECONDS = 60;
/**
 * A socket's path has at most 103 bytes on macOS. We add 17 to the folder, and `ssh` adds 17 more.
 */
const USABLE_FOLDER = /^\/[\w./-]{1,68}$/;

export interface Sharing {
  /** The path of the connection's control socket. */
  readonly socket: string;
  /** Whether the user has opened the connection, for example with a second factor. */
  readonly isUsers: boolean;
  /** The arguments with which `ssh` uses the connection. */
  readonly args: readonly string[];
}

/** Resolves with what `ssh` has printed, or with null if `ssh` has failed. */
const askSsh = (...args: string[]): Promise<string | null> =>
  promisify(execFile)('ssh', args, { timeout: 5000 }).then(
    ({ stdout }) => stdout,
    () => null,
  );

/** Resolves with null if connections cannot be shared on this computer. */
export async function findSharing(destination: string): Promise<Sharing | null> {
  // Only Windows has no user ids, and OpenSSH for Windows cannot share a connection.
  if (process.getuid === undefined) return null;
  // `ssh -G` prints the effective configuration without connecting.
  const configuration = await askSsh('-G', '--', destination);
  if (configuration === null) return null;

  // Prefer a shared connection of the user's own, if `-O check` finds that it is open.
  const usersSocket = /^controlpath (.+)$/m.exec(configuration)?.[1];
  if (usersSocket !== undefined && (await askSsh('-O', 'check', '--', destination)) !== null)
    return { socket: usersSocket, isUsers: true, args: ['-o', 'ControlMaster=no'] };

  const folder = findPrivateFolder([process.env['XDG_RUNTIME_DIR'] ?? '', tmpdir(), '/tmp']);
  if (folder === null) return null;

  // The whole configuration counts, because two jump hosts may lead to the same private address.
  const name = createHash('sha256').update(configuration).digest('hex').slice(0, 16);
  const socket = join(folder, name);
  const args = ['-S', socket, '-o', 'ControlMaster=auto', '-o', `ControlPersist=${IDLE_SECONDS}`];
  return { socket, isUsers: false, args };
}

/**
 * Returns a folder that only this user can enter, in the first of `parents` that allows one.
 * Whoever can reach a socket can run commands on its machine, and another user may have created a
 * folder of our name in /tmp.
 */
export function findPrivateFolder(parents: readonly string[]): string | null {
  const uid = process.getuid?.();
  for (const parent of parents) {
    const folder = join(parent, `quorate-ssh-${uid}`);
    if (!USABLE_FOLDER.test(folder)) continue;
    try {
      mkdirSync(folder, 0o700);
    } catch {
      // The folder usually exists already. If the parent is unusable, the check below will fail.
    }
    if (isPrivate(folder, uid)) return folder;
  }
  return null;
}

function isPrivate(folder: string, uid: number | undefined): boolean {
  try {
    const stats = lstatSync(folder);
    return stats.isDirectory() && stats.uid === uid && (stats.mode & 0o777) === 0o700;
  } catch {
    return false;
  }
}
