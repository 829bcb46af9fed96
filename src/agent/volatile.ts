/*
 * An application that is deployed in a container without a volume would get an empty data directory
 * at each deploy. Its agent would create a new cluster each time, and nobody would notice that the
 * waiting tasks are gone. So the very first start in production fails instead.
 */
import { existsSync, realpathSync, statfsSync } from 'node:fs';
import { dirname } from 'node:path';
import { isLinux } from '../../system/platform.js';
import { ConfigError } from '../manager/shared/config.js';
import { isMountPoint } from './volumes-dir.js';

/** The types of file systems, from statfs(2). */
const TMPFS = 0x01021994;
const RAMFS = 0x858458f6;
const OVERLAYFS = 0x794c7630;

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
      `${directory} is ${danger}, so no cluster was created there. Put the data directory on a volume or a disk. If the tasks may be lost, set QUORATE_VOLATILE=1`,
    );
}

function describeDanger(path: string): string | null {
  const { type } = statfsSync(path);
  if (type === TMPFS || type === RAMFS)
    return 'in memory (tmpfs), where a restart loses every task';
  if (isOnRootMount(path) && isInContainer())
    return "on the container's own layer, where the next deploy loses every task";
  return null;
}

const isOnRootMount = (path: string): boolean =>
  path === '/' || (!isMountPoint(path) && isOnRootMount(dirname(path)));

/**
 * Docker, Podman and Kubernetes mount /etc/hosts into a container, whichever storage driver they
 * use. The file /.dockerenv proves nothing, because machines that were built from an image have it.
 */
const isInContainer = (): boolean =>
  statfsSync('/').type === OVERLAYFS || (existsSync('/etc/hosts') && isMountPoint('/etc/hosts'));
