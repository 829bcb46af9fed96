/**
 * A worker that is root runs the programs of tasks as another user, so that they cannot read the
 * worker's token and secrets. This file finds that user.
 */
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { shell } from '../../../model/text/shell.ts';
import type { Logger } from '../../../shared/logger.ts';
import { tryReadOwner } from '../../../shared/try-read.ts';

/** The user that programs run as, if that is not the worker's own. */
export interface ExecUser {
  readonly name: string;
  readonly uid: number;
  readonly gid: number;
  /** All group ids, including `gid`. */
  readonly groups: readonly number[];
  /** Null unless the user owns a home directory. */
  readonly home: string | null;
}

/** The requested user does not exist, or the worker cannot switch to it. */
export class ExecUserError extends Error {
  readonly code = 'invalidConfig';
}

/** Created by deploy/systemd/quorate.conf and by the Dockerfile. */
const DEFAULT_USER = 'quorate-task';
const NOBODY = '65534';

/**
 * Chooses the user for programs. Returns null for the worker's own user. Throws ExecUserError if
 * `requested` cannot be used. `development` means that the cluster is on this machine and requires
 * no token.
 */
export function chooseExecUser(
  requested: string | undefined,
  development: boolean,
): ExecUser | null {
  const ownUid = process.getuid?.();
  const isRoot = ownUid === 0;
  if (requested === undefined) {
    if (!isRoot) return null;
    let user = findUser(DEFAULT_USER);
    if (user === null && !development) user = findUser(NOBODY);
    return user !== null && canSwitchTo(user) ? user : null;
  }

  if (requested === String(ownUid)) return null;
  const user = findUser(requested);
  if (user === null)
    throw new ExecUserError(
      `there is no user "${requested}" on this machine: create it, or give a numeric user id`,
    );

  if (user.uid === ownUid) return null;
  // Root is required: otherwise programs would inherit the worker's capability to switch users.
  if (!isRoot || !canSwitchTo(user))
    throw new ExecUserError(
      `this worker cannot run programs as ${user.name}: start it as root, with CAP_SETUID and CAP_SETGID`,
    );
  return user;
}

/** Logs a warning if programs can read the token file or the secrets directory at `path`. */
export function warnIfReadable(user: ExecUser, path: string, logger: Logger): void {
  if (succeedsAs(user, '[ -r "$0" ] || [ -x "$0" ]', path))
    logger.log(
      'warn',
      `programs run as ${user.name} and can read ${path}: give it to root, and run ${shell`chmod go= ${path}`}`,
    );
}

function succeedsAs({ uid, gid }: ExecUser, script: string, ...args: string[]): boolean {
  const probe = spawnSync('/bin/sh', ['-c', script, ...args], {
    uid,
    gid,
    env: {},
    stdio: 'ignore',
  });
  return probe.status === 0;
}

const canSwitchTo = (user: ExecUser): boolean => succeedsAs(user, 'true');

/** Looks up a name or a user id. An id needs no account: its group then has the same number. */
function findUser(nameOrId: string): ExecUser | null {
  const entry = passwdEntries(nameOrId)
    .split('\n')
    .map((line) => line.split(':'))
    .find(([name, , uid]) => uid !== undefined && (name === nameOrId || uid === nameOrId));
  if (entry === undefined) {
    const id = Number(nameOrId);
    return /^\d{1,9}$/.test(nameOrId)
      ? { name: nameOrId, uid: id, gid: id, groups: [id], home: null }
      : null;
  }

  const [name = '', , uid, gid, , home = ''] = entry;
  const { stdout } = spawnSync('id', ['-G', '--', name], { encoding: 'utf8' });
  const groups = stdout?.match(/\d+/g) ?? [gid];
  return {
    name,
    uid: Number(uid),
    gid: Number(gid),
    groups: groups.map(Number),
    home: tryReadOwner(home) === Number(uid) ? home : null,
  };
}

/** Lines in passwd(5) format. getent covers directory services, but may be missing. */
function passwdEntries(nameOrId: string): string {
  try {
    return (
      spawnSync('getent', ['passwd', nameOrId], { encoding: 'utf8' }).stdout ??
      readFileSync('/etc/passwd', 'utf8')
    );
  } catch {
    return '';
  }
}
