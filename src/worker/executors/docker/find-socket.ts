import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { findContextHost } from './docker-config.js';

/**
 * Finds the engine's socket. If DOCKER_HOST is set, it decides, and the result is null unless it
 * names a Unix socket. Otherwise the function tries Docker's current context, and then the usual
 * paths of Docker and Podman. If none of them exists, it returns Docker's default path.
 */
export function findDockerSocket(environment: NodeJS.ProcessEnv = process.env): string | null {
  const { DOCKER_HOST: dockerHost = '', XDG_RUNTIME_DIR: runtimeDir = '' } = environment;
  if (dockerHost !== '')
    return dockerHost.startsWith('unix://') ? dockerHost.slice('unix://'.length) : null;

  const contextHost = findContextHost(environment);
  if (contextHost.startsWith('unix://')) return contextHost.slice('unix://'.length);

  const userSockets =
    runtimeDir === ''
      ? []
      : [join(runtimeDir, 'docker.sock'), join(runtimeDir, 'podman', 'podman.sock')];
  const candidates = ['/var/run/docker.sock', ...userSockets, '/run/podman/podman.sock'];
  return candidates.find((path) => existsSync(path)) ?? (candidates[0] as string);
}
