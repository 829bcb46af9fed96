import { existsSync, realpathSync } from 'node:fs';
import { resolve, sep } from 'node:path';
import type { ContainerRun } from '../../../model/model.js';

/** What the containers of tasks may use on this machine. They never get privileges. */
export interface ContainerPolicy {
  /** The directories from which containers may mount files and directories, or null for any. */
  readonly mounts: readonly string[] | null;
  /** The allowed users, the default first. null allows any; empty allows only the image's own. */
  readonly users: readonly string[] | null;
  /** The allowed networks, or null for any. `none` and `bridge` are always allowed. */
  readonly networks: readonly string[] | null;
}
export const ALLOW_ALL: ContainerPolicy = { mounts: null, users: null, networks: null };

export class PolicyError extends Error {
  readonly code: 'mountNotAllowed' | 'mountMissing' | 'userNotAllowed' | 'networkNotAllowed';
  constructor(code: PolicyError['code'], message: string) {
    super(message);
    this.code = code;
  }
}

/** Checks a run against the rules, and fills in the default user. Throws PolicyError. */
export function applyPolicy(run: ContainerRun, policy: ContainerPolicy): ContainerRun {
  const { mounts = [], user = null, network = null } = run;
  if (
    network !== null &&
    network !== 'none' &&
    network !== 'bridge' &&
    policy.networks?.includes(network) === false
  )
    throw new PolicyError(
      'networkNotAllowed',
      `network ${network} is not allowed on this node: its worker needs --allow-network ${network}`,
    );
  if (user !== null && policy.users?.includes(user) === false)
    throw new PolicyError(
      'userNotAllowed',
      `user ${user} is not allowed on this node: ${formatAllowed(policy.users, `its worker needs --allow-user ${user}`)}`,
    );
  return {
    ...run,
    mounts: mounts.map((mount) => ({
      ...mount,
      source: resolveMountSource(mount.source, policy.mounts),
    })),
    user: user ?? policy.users?.[0] ?? null,
  };
}

const formatAllowed = (allowed: readonly string[], otherwise: string): string =>
  allowed.length === 0 ? otherwise : `allowed are ${allowed.join(', ')}`;

/** Resolves symbolic links, so that none leads out of the allowed directories. */
function resolveMountSource(source: string, directories: readonly string[] | null): string {
  const missing = (): PolicyError =>
    new PolicyError('mountMissing', `${source} cannot be mounted: it does not exist on this node`);
  if (directories === null) {
    // Podman would create an empty directory.
    if (!existsSync(source)) throw missing();
    return source;
  }
  const message = `${source} may not be mounted on this node: ${formatAllowed(directories, 'its worker needs --allow-mount DIRECTORY')}`;
  // Checked before the disk is read, so that a task cannot find out which files exist outside of
  // the allowed directories.
  if (!directories.some((directory) => isBelow(resolve(source), resolve(directory))))
    throw new PolicyError('mountNotAllowed', message);
  const real = tryRealpath(source);
  if (real === null) throw missing();
  if (!directories.some((directory) => isBelow(real, tryRealpath(directory) ?? resolve(directory))))
    throw new PolicyError('mountNotAllowed', message);
  return real;
}

const isBelow = (path: string, directory: string): boolean =>
  path === directory || path.startsWith(directory.endsWith(sep) ? directory : `${directory}${sep}`);

function tryRealpath(path: string): string | null {
  try {
    return realpathSync(path);
  } catch {
    return null;
  }
}
