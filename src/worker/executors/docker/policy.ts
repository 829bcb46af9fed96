/**
 * A container with the right mount or option can take over its machine. So the operator of each
 * worker decides what containers may have, with flags such as `--allow-mount`. This file enforces
 * those flags.
 */
import { access, readlink, realpath } from 'node:fs/promises';
import { join, relative, resolve, sep } from 'node:path';
import {
  findMissingGrantFlags,
  listDeviceSources,
  listGrants,
} from '../../../model/options/engine.ts';
import { formatUserFlags, IMAGE_USER } from '../../../model/options/run.ts';
import { findMissingUlimitFlag } from '../../../model/options/ulimits.ts';
import type { ContainerRun } from '../../../model/task.ts';

/**
 * What the containers of tasks may use on this machine.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface ContainerPolicy {
  /** The directories from which containers may mount files and directories, or null for any. */
  readonly mounts: readonly string[] | null;
  /**
   * The users that a task may name, or null for any. A task that names none runs as the first, or
   * as its image's user if the list is empty or has the word `image`.
   */
  readonly users: readonly string[] | null;
  /** The allowed networks, or null for any. `none` and `bridge` are always allowed. */
  readonly networks: readonly string[] | null;
  /** The highest value of each of `ulimits` (-1: unlimited), or null for any. Default: none. */
  readonly ulimits?: { readonly [name: string]: number } | null;
  /** What else they may have, as for `--grant`: `cap=NET_ADMIN`, `privileged`. Default: nothing. */
  readonly grants?: readonly string[];
}
/** Allows any mount, user, network and ulimit. Grants must always be given explicitly. */
export const ALLOW_ALL: ContainerPolicy = {
  mounts: null,
  users: null,
  networks: null,
  ulimits: null,
};

export class PolicyError extends Error {
  readonly code:
    | 'grantMissing'
    | 'imageVolumeNotKept'
    | 'mountNotAllowed'
    | 'mountMissing'
    | 'userNotAllowed'
    | 'networkNotAllowed'
    | 'networkMissing'
    | 'ulimitNotAllowed';
  constructor(code: PolicyError['code'], message: string) {
    super(message);
    this.code = code;
  }
}

/**
 * Checks a run against the policy, and returns it with the default user and resolved mount sources.
 * `hasFiles` means that the worker will copy files into the container. Rejects with PolicyError.
 */
export async function applyPolicy(
  run: ContainerRun,
  policy: ContainerPolicy,
  hasFiles = false,
): Promise<ContainerRun> {
  const { mounts = [], user = null } = run;
  checkOptionsAllowed(run, policy);

  // The engine would notice a missing device only at the start, which a preflight leaves out.
  for (const path of listDeviceSources(run)) await resolveMountSource(path, ALLOW_ALL.mounts);

  const defaultUser = policy.users?.includes(IMAGE_USER) ? null : (policy.users?.[0] ?? null);
  // The engine writes files as root, and follows the links of the image into a mount.
  const couldWriteAsRoot = hasFiles && mounts.some(({ readOnly }) => !readOnly);
  if (couldWriteAsRoot && defaultUser !== null)
    throw new PolicyError(
      'mountNotAllowed',
      'a worker with --allow-user gives no files to a container with a writable mount: use a volume, or mount the files',
    );

  const resolved = [];
  for (const mount of mounts)
    resolved.push({ ...mount, source: await resolveMountSource(mount.source, policy.mounts) });
  return { ...run, mounts: resolved, user: user ?? defaultUser };
}

/** Throws PolicyError if the run's network, user, ulimits or grants are not allowed. */
function checkOptionsAllowed(run: ContainerRun, policy: ContainerPolicy): void {
  const { user = null, network = null } = run;
  const isAlwaysAllowed = network === null || network === 'none' || network === 'bridge';
  if (!isAlwaysAllowed && policy.networks?.includes(network) === false)
    throw new PolicyError(
      'networkNotAllowed',
      `network ${network} is not allowed on this node: its worker needs --allow-network ${network}`,
    );

  if (user !== null && policy.users?.includes(user) === false) {
    const advice = formatAllowed(policy.users, `its worker needs ${formatUserFlags(user, [])}`);
    throw new PolicyError('userNotAllowed', `user ${user} is not allowed on this node: ${advice}`);
  }

  const { ulimits = {} } = policy;
  const flag = ulimits === null ? null : findMissingUlimitFlag(run.ulimits, ulimits);
  if (flag !== null)
    throw new PolicyError(
      'ulimitNotAllowed',
      `its ulimits are not allowed on this node: its worker needs ${flag}`,
    );

  const grantFlags = findMissingGrantFlags(listGrants(run), policy.grants);
  if (grantFlags !== null)
    throw new PolicyError(
      'grantMissing',
      `its options are not allowed on this node: its worker needs ${grantFlags}`,
    );
}

const formatAllowed = (allowed: readonly string[], otherwise: string): string =>
  allowed.length === 0 ? otherwise : `allowed are ${allowed.join(', ')}`;

/** The limit of Linux for one path, see path_resolution(7). */
const MAX_LINKS = 40;

/**
 * Resolves symbolic links one at a time, and looks at no path outside of the allowed directories.
 * So no link leads out of them, and a task cannot find out which files exist elsewhere.
 */
async function resolveMountSource(
  source: string,
  directories: readonly string[] | null,
): Promise<string> {
  const throwMissing = (): never => {
    throw new PolicyError(
      'mountMissing',
      `${source} cannot be mounted: it does not exist on this node`,
    );
  };

  // Check that the source exists, because Podman would otherwise create an empty directory.
  if (directories === null) return access(source).then(() => source, throwMissing);

  let path = resolve(source);
  for (let links = 0; links <= MAX_LINKS; links++) {
    const start = await findAllowedStart(path, directories);
    if (start === null)
      throw new PolicyError(
        'mountNotAllowed',
        `${source} may not be mounted on this node: ${formatAllowed(directories, 'its worker needs --allow-mount DIRECTORY')}`,
      );

    const followed = await followFirstLink(start.directory, start.rest.split(sep)).catch(
      throwMissing,
    );
    if (!followed.hadLink) return followed.path;
    path = followed.path;
  }
  return throwMissing();
}

/** Splits a path into the real path of an allowed directory and the rest. Null if it is in none. */
async function findAllowedStart(
  path: string,
  directories: readonly string[],
): Promise<{ readonly directory: string; readonly rest: string } | null> {
  // Try the longest path first, because an allowed directory can be a symbolic link inside another
  // allowed directory.
  const absolute = directories.map((directory) => resolve(directory));
  for (const given of absolute.sort((a, b) => b.length - a.length)) {
    const directory = await realpath(given).catch(() => given);
    const prefix = [given, directory].find((candidate) => isBelow(path, candidate));
    if (prefix !== undefined) return { directory, rest: relative(prefix, path) };
  }
  return null;
}

/**
 * Walks down from `directory`, and replaces the first link by its target. Rejects like readlink.
 */
async function followFirstLink(
  directory: string,
  names: readonly string[],
): Promise<{ readonly path: string; readonly hadLink: boolean }> {
  let path = directory;
  for (const [index, name] of names.entries()) {
    const target = await readlink(join(path, name)).catch((error: NodeJS.ErrnoException) => {
      // EINVAL: it exists, and is not a link.
      if (error.code !== 'EINVAL') throw error;
    });
    if (target !== undefined)
      return { path: resolve(path, target, ...names.slice(index + 1)), hadLink: true };
    path = join(path, name);
  }
  return { path, hadLink: false };
}

const isBelow = (path: string, directory: string): boolean =>
  path === directory || path.startsWith(directory.endsWith(sep) ? directory : `${directory}${sep}`);
