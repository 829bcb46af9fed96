import { existsSync, realpathSync } from 'node:fs';
import { resolve, sep } from 'node:path';
import type { ContainerRun } from '../../../model/model.js';

/** What the containers of tasks may use on this machine. They never get privileges. */
export interface ContainerRules {
  /** The folders from which containers may mount files and folders, or null for any. */
  readonly mounts: readonly string[] | null;
  /**
   * The users that containers may run as, or null for any. The first is the default. With an empty
   * list each container runs as the user of its image.
   */
  readonly users: readonly string[] | null;
  /**
   * The networks that containers may join, or null for any. `none` and `bridge` are always allowed.
   */
  readonly networks: readonly string[] | null;
}
export const ANYTHING: ContainerRules = { mounts: null, users: null, networks: null };

export class NotAllowed extends Error {
  readonly code: 'mountNotAllowed' | 'mountMissing' | 'userNotAllowed' | 'networkNotAllowed';
  constructor(code: NotAllowed['code'], message: string) {
    super(message);
    this.code = code;
  }
}

/** Checks a run against the rules, and fills in the default user. Throws NotAllowed. */
export function permitted(run: ContainerRun, rules: ContainerRules): ContainerRun {
  const { mounts = [], user = null, network = null } = run;
  if (
    network !== null &&
    network !== 'none' &&
    network !== 'bridge' &&
    rules.networks?.includes(network) === false
  )
    throw new NotAllowed(
      'networkNotAllowed',
      `network ${network} is not allowed on this node: its worker needs --allow-network ${network}`,
    );
  if (user !== null && rules.users?.includes(user) === false)
    throw new NotAllowed(
      'userNotAllowed',
      `user ${user} is not allowed on this node: ${listed(rules.users, `its worker needs --allow-user ${user}`)}`,
    );
  return {
    ...run,
    mounts: mounts.map((mount) => ({ ...mount, source: sourceOf(mount.source, rules.mounts) })),
    user: user ?? rules.users?.[0] ?? null,
  };
}

const listed = (allowed: readonly string[], otherwise: string): string =>
  allowed.length === 0 ? otherwise : `allowed are ${allowed.join(', ')}`;

/** Resolves symbolic links, so that none leads out of the allowed folders. */
function sourceOf(source: string, folders: readonly string[] | null): string {
  const missing = (): NotAllowed =>
    new NotAllowed('mountMissing', `${source} cannot be mounted: it does not exist on this node`);
  if (folders === null) {
    // Podman would create an empty folder.
    if (!existsSync(source)) throw missing();
    return source;
  }
  const refusal = `${source} may not be mounted on this node: ${listed(folders, 'its worker needs --allow-mount DIRECTORY')}`;
  // Checked before the disk is read, so that a task cannot find out which files exist outside of
  // the allowed folders.
  if (!folders.some((folder) => isBelow(resolve(source), resolve(folder))))
    throw new NotAllowed('mountNotAllowed', refusal);
  const real = realOf(source);
  if (real === null) throw missing();
  if (!folders.some((folder) => isBelow(real, realOf(folder) ?? resolve(folder))))
    throw new NotAllowed('mountNotAllowed', refusal);
  return real;
}

const isBelow = (path: string, folder: string): boolean =>
  path === folder || path.startsWith(folder.endsWith(sep) ? folder : `${folder}${sep}`);

function realOf(path: string): string | null {
  try {
    return realpathSync(path);
  } catch {
    return null;
  }
}
