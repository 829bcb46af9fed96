import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { NotTextError, readTextFile } from '../../../shared/text-file.ts';
import { findHome } from '../../../shared/user-directories.ts';

/** The fields of the engine's X-Registry-Auth header. */
export interface RegistryLogin {
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  readonly identitytoken?: string | undefined;
  readonly registrytoken?: string | undefined;
  readonly serveraddress?: string;
}

/** https://docs.docker.com/reference/cli/docker/#configuration-files */
export interface DockerConfig {
  readonly auths?: { readonly [registry: string]: RegistryLogin & { readonly auth?: string } };
  readonly credHelpers?: { readonly [registry: string]: string };
  readonly credsStore?: string;
  readonly currentContext?: string;
}

/** Reads the `docker` command's config.json. Throws if it exists but cannot be used. */
export const readDockerConfig = (environment: NodeJS.ProcessEnv): DockerConfig =>
  readConfigFile(environment, 'config.json');

/** The engine's address in the context chosen by `docker context use`, or '' without one. */
function findContextHost(environment: NodeJS.ProcessEnv): string {
  try {
    const name = environment['DOCKER_CONTEXT'] || readDockerConfig(environment).currentContext;
    if (!name) return '';
    const digest = createHash('sha256').update(name).digest('hex');
    const context: { readonly Endpoints?: { readonly docker?: { readonly Host?: string } } } =
      readConfigFile(environment, `contexts/meta/${digest}/meta.json`);
    return context.Endpoints?.docker?.Host ?? '';
  } catch {
    return '';
  }
}

function readConfigFile(environment: NodeJS.ProcessEnv, name: string): object {
  const home = findHome();
  const directory = environment['DOCKER_CONFIG'] || (home && join(home, '.docker'));
  if (!directory) return {};

  const path = join(directory, name);
  try {
    return parseConfig(readTextFile(path), path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return {};
    throw error instanceof NotTextError ? new Error(`${path}: ${error.message}`) : error;
  }
}

/** Throws an error that only names `source`, because JSON.parse's error could quote credentials. */
export function parseConfig(text: string, source: string): object {
  try {
    return JSON.parse(text.trim() || '{}') ?? {};
  } catch {
    throw new Error(`${source} is not valid JSON`);
  }
}

const fromUnixUrl = (url: string): string | null =>
  url.startsWith('unix://') ? url.slice('unix://'.length) : null;

/** Takes a path, or a URL as in DOCKER_HOST. Throws `invalidConfig` unless it names a Unix socket. */
export function parseDockerHost(host: string): string {
  // A colon before the first slash marks an address, even a mistyped one such as `unix:/PATH`.
  const path = /^[^/]*:/.test(host) ? fromUnixUrl(host) : host;
  if (path) return path;
  const message = `dockerHost (--docker-host): the worker reaches its engine only through a local socket, so write a path or unix:///PATH, and not ${JSON.stringify(host)}`;
  throw Object.assign(new Error(message), { code: 'invalidConfig' });
}

/**
 * Finds the engine's socket. If DOCKER_HOST is set, it decides, and the result is null unless it
 * names a Unix socket. Otherwise the function tries Docker's current context, and then the usual
 * paths of Docker and Podman. If none of them exists, it returns Docker's default path.
 */
export function findDockerSocket(environment: NodeJS.ProcessEnv = process.env): string | null {
  const { DOCKER_HOST: dockerHost = '', XDG_RUNTIME_DIR: runtimeDir = '' } = environment;
  if (dockerHost !== '') return fromUnixUrl(dockerHost);

  const contextSocket = fromUnixUrl(findContextHost(environment));
  if (contextSocket !== null) return contextSocket;

  const userSockets =
    runtimeDir === ''
      ? []
      : [join(runtimeDir, 'docker.sock'), join(runtimeDir, 'podman', 'podman.sock')];
  const candidates = ['/var/run/docker.sock', ...userSockets, '/run/podman/podman.sock'];
  return candidates.find((path) => existsSync(path)) ?? (candidates[0] as string);
}
