import { spawn, spawnSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parse } from 'yaml';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import type { Test } from '../exact-tap.ts';
import type { LocalCluster } from '../local-cluster.ts';
import { packageRoot } from '../package-root.ts';

export const NO_TRAEFIK =
  spawnSync('traefik', ['version']).error !== undefined &&
  "NOT CHECKED: conda-forge's package traefik is not installed";

export const TRAEFIK_FILE = join(packageRoot(), 'deploy/traefik/traefik.yaml');

/** The command lines of all processes, which every user of a machine can read. */
export function readCommandLines(): string {
  const read = (pid: string): string => {
    try {
      return readFileSync(`/proc/${pid}/cmdline`, 'utf8');
    } catch {
      return '';
    }
  };
  return readdirSync('/proc').map(read).join('\n');
}

/** The text of a file that the shipped application gives to Traefik. */
function readShipped(name: string): string {
  const files: { target: string; content: string }[] = parse(readFileSync(TRAEFIK_FILE, 'utf8'))
    .services.proxy.files;
  return files.find(({ target }) => target === `/etc/traefik/${name}`)?.content ?? '';
}

/**
 * Starts a Traefik for plain HTTP, as "Your own Traefik" in docs/guides/networks.md#load-balancing says, and
 * returns the address of its entry point. `folder` has the files of `quorate prometheus`.
 */
export async function startTraefik(
  t: Test,
  cluster: LocalCluster,
  folder: string,
): Promise<string> {
  const taken = new Set<number>();
  const [web, own] = [await freePort(taken, null), await freePort(taken, null)];
  const read = (name: string): string => readFileSync(join(folder, name), 'utf8').trim();

  const { global, api, providers, entryPoints } = parse(
    readShipped('static.yml')
      .replaceAll('127.0.0.2:7100', `127.0.0.1:${own}`)
      .replace('/etc/traefik', folder)
      .replace(/\$\{secrets\.TOKEN\}/, read('quorate-token')),
  );
  const config = {
    global,
    api,
    providers,
    entryPoints: {
      web: { address: `127.0.0.1:${web}`, asDefault: true },
      local: entryPoints.local,
    },
  };
  writeFileSync(join(folder, 'static.yml'), JSON.stringify(config));
  writeFileSync(join(folder, 'dynamic.yml'), readShipped('dynamic.yml'));

  const traefik = spawn('traefik', ['--configFile=static.yml'], {
    cwd: folder,
    stdio: 'ignore',
    env: { ...process.env, MANAGERS: cluster.addresses.join(), CLUSTER_CA: read('quorate.pem') },
  });
  t.teardown(() => void traefik.kill('SIGKILL'));
  return `http://127.0.0.1:${web}`;
}
