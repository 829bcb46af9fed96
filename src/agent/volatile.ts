/*
 * An application that is deployed in a container without a volume would get an empty data directory
 * at each deploy. Its agent would create a new cluster each time, and nobody would notice that the
 * waiting tasks are gone. So the very first start in production fails instead.
 */
import { existsSync, realpathSync, statfsSync } from 'node:fs';
import { dirname } from 'node:path';
import { isLinux } from '../../system/platform.ts';
import { ConfigError } from '../manager/shared/config.ts';
import { findMountedDirectory, isMountPoint } from './mounts.ts';

/** The types of file systems, from statfs(2). */
const TMPFS = 0x01021994;
const RAMFS = 0x858458f6;
const OVERLAYFS = 0x794c7630;

/** Docker and Podman give an anonymous volume a name of 64 hexadecimal digits. */
const ANONYMOUS_VOLUME = /\/[0-9a-f]{64}\/_data$/;
const EMPTY_DIR = /\/kubernetes\.io~empty-dir\//;

/**
 * Throws ConfigError if a production cluster in this directory would not outlive a deploy or a
 * reboot. `env` is a parameter, because a bundler replaces `process.env.NODE_ENV` with a constant.
 */
export function requireDurable(directory: string, env: NodeJS.ProcessEnv = process.env): void {
  const mustLast = env['NODE_ENV'] === 'production' && env['QUORATE_VOLATILE'] !== '1';
  if (!mustLast || !isLinux) return;

  const danger = describeDanger(realpathSync(directory));
  if (danger !== null)
    throw new ConfigError(
      `${directory} is ${danger}, so no cluster was created there. Put the data directory on a named volume, a persistent volume or a disk. If the tasks may be lost, set QUORATE_VOLATILE=1`,
    );
}

function describeDanger(path: string): string | null {
  const { type } = statfsSync(path);
  if (type === TMPFS || type === RAMFS)
    return 'in memory (tmpfs), where a restart loses every task';

  const mountPoint = findMountPoint(path);
  if (mountPoint === '/' && isInContainer())
    return "on the container's own layer, where the next deploy loses every task";

  const mounted = findMountedDirectory(mountPoint) ?? '';
  if (ANONYMOUS_VOLUME.test(mounted))
    return 'on an anonymous volume, where a new container loses every task';
  if (EMPTY_DIR.test(mounted)) return 'on an emptyDir, where a new pod loses every task';
  return null;
}

const findMountPoint = (path: string): string =>
  path === '/' || isMountPoint(path) ? path : findMountPoint(dirname(path));

/**
 * Docker, Podman and Kubernetes mount /etc/hosts into a container, whichever storage driver they
 * use. The file /.dockerenv proves nothing, because machines that were built from an image have it.
 */
const isInContainer = (): boolean =>
  statfsSync('/').type === OVERLAYFS || (existsSync('/etc/hosts') && isMountPoint('/etc/hosts'));
