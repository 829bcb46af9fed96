import { readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { join } from 'node:path';

const DOCKER_HUB = 'https://index.docker.io/v1/';

export interface RegistryLogin {
  readonly username: string;
  readonly password: string;
  readonly serveraddress: string;
}

/**
 * Returns the login that `docker login` has stored for the registry of this image, or null if there
 * is none. Does not read credential helpers.
 * https://docs.docker.com/reference/cli/docker/login/#default-behavior
 */
export function findRegistryLogin(
  image: string,
  environment: NodeJS.ProcessEnv = process.env,
): RegistryLogin | null {
  const [first = ''] = image.split('/');
  const registry =
    image.includes('/') && /[.:]|^localhost$/.test(first) && !/^(index\.)?docker\.io$/.test(first)
      ? first
      : DOCKER_HUB;
  try {
    const file = join(environment['DOCKER_CONFIG'] ?? join(homedir(), '.docker'), 'config.json');
    const { auths = {} } = JSON.parse(readFileSync(file, 'utf8')) as {
      readonly auths?: { readonly [registry: string]: { readonly auth?: string } };
    };
    const login = Buffer.from(auths[registry]?.auth ?? '', 'base64').toString();
    const colon = login.indexOf(':');
    if (colon < 0) return null;
    return {
      username: login.slice(0, colon),
      password: login.slice(colon + 1),
      serveraddress: registry,
    };
  } catch {
    return null;
  }
}
