import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { getRegistry } from '../../../../protocol/image-name.ts';
import {
  type DockerConfig,
  parseConfig,
  type RegistryLogin,
  readDockerConfig,
} from '../docker-config.ts';

/** The key under which `docker login` stores Docker Hub's login. */
const DOCKER_HUB = 'https://index.docker.io/v1/';
/** A helper can wait for a passphrase that nobody will type. */
const HELPER_TIMEOUT_MS = 60_000;

export const toServerAddress = (registry: string): string =>
  registry === 'docker.io' ? DOCKER_HUB : registry;

/**
 * Returns the login that `docker pull` would send for this image, or null. Rejects if the
 * configuration is unreadable or a credential helper fails.
 * https://docs.docker.com/reference/cli/docker/login/#credential-stores
 */
export async function findRegistryLogin(
  image: string,
  signal: AbortSignal,
  environment: NodeJS.ProcessEnv = process.env,
): Promise<RegistryLogin | null> {
  const registry = toServerAddress(getRegistry(image));
  const variable = parseConfig(environment['DOCKER_AUTH_CONFIG'] ?? '', 'DOCKER_AUTH_CONFIG');
  const override = findStoredLogin(variable, registry);
  if (override !== null) return override;

  const config = readDockerConfig(environment);
  // A helper is a program that stores logins. The name '' means that the file itself has them.
  const helper =
    findEntry(config.credHelpers, registry) ??
    (config.credsStore || findDefaultHelper(config, environment));
  return helper === ''
    ? findStoredLogin(config, registry)
    : callHelper(`docker-credential-${helper}`, registry, signal, environment);
}

/** Keys can be URLs, and Docker Hub has several names. */
const toHost = (key: string): string =>
  key
    .toLowerCase()
    .replace(/^https?:\/\//, '')
    .replace(/\/.*/, '')
    .replace(/^(index|registry-1)\.docker\.io$/, 'docker.io');

function findEntry<Value>(
  table: { readonly [key: string]: Value } | undefined,
  registry: string,
): Value | undefined {
  const entries = Object.entries(table ?? {}).filter(([key]) => toHost(key) === toHost(registry));
  const exactMatch = entries.find(([key]) => key === registry);
  const [, value] = exactMatch ?? entries[0] ?? [];
  return value;
}

function findStoredLogin({ auths }: DockerConfig, serveraddress: string): RegistryLogin | null {
  const entry = findEntry(auths, serveraddress);
  if (entry == null) return null;
  const { auth, identitytoken, registrytoken } = entry;

  // `auth` is USER:PASSWORD in base64, and takes precedence over the separate fields. NUL bytes
  // after the password are dropped.
  const decoded = Buffer.from(auth ?? '', 'base64').toString();
  const match = /^([^:]*):(.*?)\0*$/s.exec(decoded);
  const username = match?.[1] ?? entry.username;
  const password = match?.[2] ?? entry.password;
  return { username, password, identitytoken, registrytoken, serveraddress };
}

/** Without any login in its configuration, Docker tries the platform's helper. '' for none. */
function findDefaultHelper(
  { auths, credHelpers }: DockerConfig,
  { PATH = '' }: NodeJS.ProcessEnv,
): string {
  if (Object.keys({ ...auths, ...credHelpers }).length > 0) return '';
  const isInstalled = (program: string): boolean =>
    PATH.split(delimiter).some((directory) => existsSync(join(directory, program)));
  const linuxHelper = isInstalled('pass') ? 'pass' : 'secretservice';
  const helper = process.platform === 'darwin' ? 'osxkeychain' : linuxHelper;
  return isInstalled(`docker-credential-${helper}`) ? helper : '';
}

async function callHelper(
  program: string,
  serveraddress: string,
  signal: AbortSignal,
  env: NodeJS.ProcessEnv,
): Promise<RegistryLogin | null> {
  const response = await new Promise<string>((resolve, reject) => {
    const options = { env, signal, timeout: HELPER_TIMEOUT_MS, killSignal: 'SIGKILL' } as const;
    const { stdin } = execFile(program, ['get'], options, (error, stdout) => {
      if (error === null) resolve(stdout);
      else if (stdout.includes('credentials not found')) resolve('');
      else if (error.code === 'ENOENT') reject(new Error(`${program} is not in the worker's PATH`));
      // Omit the helper's output. It may hold credentials, and anyone who may read the task sees
      // this message.
      else reject(new Error(`'${program} get' failed (${error.code ?? error.signal})`));
    });
    stdin?.on('error', () => {}).end(serveraddress);
  });

  const { Username, Secret }: { readonly Username?: string; readonly Secret?: string } =
    parseConfig(response, `the output of ${program}`);
  if (!Secret) return null;
  return Username === '<token>'
    ? { identitytoken: Secret, serveraddress }
    : { username: Username, password: Secret, serveraddress };
}
