/**
 * Runs deploy/traefik/traefik.yaml on a NetworkNode. Pebble, the test server of Let's Encrypt, issues
 * the certificates. It resolves every name to that node, and fetches each challenge from its port 80.
 */

import { execFile, execFileSync, spawn, spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { request as httpRequest, type IncomingMessage } from 'node:http';
import { request as httpsRequest, type RequestOptions } from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { TLSSocket } from 'node:tls';
import { promisify } from 'node:util';
import { freePort } from '../../../src/cli/lib/processes/children.ts';
import type { NetworkNode } from '../containers/network-node.ts';
import { PrivateEngine } from '../containers/private-engine.ts';
import type { Test } from '../exact-tap.ts';
import type { LocalCluster } from '../local-cluster.ts';
import { linkPackage } from '../own-package.ts';
import { packageRoot } from '../package-root.ts';
import { WAIT_MS, waitFor } from '../wait.ts';
import { temporary } from './cluster.ts';
import { BLOCKS, Terminal } from './pages.ts';
import { NO_TRAEFIK, TRAEFIK_FILE } from './traefik.ts';

const GUIDE = 'docs/guides/networks.md';

const lacks = (program: string): string | false =>
  spawnSync(program, ['--help']).error !== undefined &&
  `NOT CHECKED: Debian's package ${program} is not installed`;

/** The option `skip` for a test that calls startHttps. */
export const NO_HTTPS =
  NO_TRAEFIK || lacks('pebble') || lacks('busybox') || (PrivateEngine.missing() ?? false);

/** The flags that the guide gives to the worker of Traefik's node. */
export const TRAEFIK_WORKER_ARGS =
  /`(--allow container [^`]+)`/
    .exec(readFileSync(join(packageRoot(), GUIDE), 'utf8'))?.[1]
    ?.split(' ') ?? [];

/** The guide's commands that start Traefik. */
export const TRAEFIK_SCRIPT =
  BLOCKS.find(({ page, language }) => page === GUIDE && language === 'sh')?.text ?? '';

export interface Reply {
  readonly status: number;
  readonly headers: IncomingMessage['headers'];
  readonly body: string;
  /** The serial number of the server's certificate, or null without TLS. */
  readonly serial: string | null;
}

type SendOptions = RequestOptions & { readonly body?: string };

/** Sends a request to `address` on a new connection, whatever the host of the URL. */
async function send(address: string, url: string, options: SendOptions): Promise<Reply> {
  const { protocol, host } = new URL(url);
  const request = protocol === 'https:' ? httpsRequest : httpRequest;
  const all = {
    signal: AbortSignal.timeout(WAIT_MS),
    ...options,
    hostname: address,
    agent: false,
    headers: { host, ...options.headers },
  };

  const response = await new Promise<IncomingMessage>((resolve, reject) =>
    request(url, all, resolve).on('error', reject).end(options.body),
  );
  const serial = (response.socket as Partial<TLSSocket>).getPeerCertificate?.().serialNumber;
  const { statusCode = 0, headers } = response;
  return { status: statusCode, headers, serial: serial ?? null, body: await text(response) };
}

export interface Pebble {
  /** The value for ACME_SERVER. */
  readonly url: string;
  /** The number of certificates that were asked for. */
  countOrders(): number;
  /** Sends a request to Traefik's node. Rejects unless its certificate is from this Pebble. */
  request(url: string, options?: SendOptions): Promise<Reply>;
  /** Lets a name resolve to another address than the node's. */
  setAddress(host: string, address: string | null): Promise<void>;
}

/** Writes the key and the certificate of Pebble's API, which will listen on `host`. */
export function writeApiCertificate(folder: string, host = '127.0.0.1'): void {
  const request =
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=pebble ' +
    `-addext subjectAltName=IP:${host} -keyout api.key -out api.pem`;
  execFileSync('openssl', request.split(' '), { cwd: folder, stdio: 'ignore' });
}

/** `folder` has the key and the certificate of its API. Each Pebble has a root of its own. */
export async function startPebble(
  t: Pick<Test, 'teardown'>,
  node: Pick<NetworkNode, 'address'>,
  folder: string,
  host = '127.0.0.1',
): Promise<Pebble> {
  const taken = new Set<number>();
  const take = async (): Promise<string> => `${host}:${await freePort(taken, null)}`;
  const [api, management, dns, records] = [await take(), await take(), await take(), await take()];

  let log = '';
  const start = (program: string, ...args: string[]): void => {
    // By default, Pebble delays its validations and rejects some nonces, both at random.
    const env = { ...process.env, PEBBLE_VA_NOSLEEP: '1', PEBBLE_WFE_NONCEREJECT: '0' };
    const child = spawn(program, args, { cwd: folder, env });
    for (const stream of [child.stdout, child.stderr])
      stream.on('data', (chunk) => {
        log += chunk;
      });
    t.teardown(() => void child.kill('SIGKILL'));
  };

  const config = join(folder, `${api}.json`);
  const pebble = {
    listenAddress: api,
    managementListenAddress: management,
    certificate: 'api.pem',
    privateKey: 'api.key',
    httpPort: 80,
    tlsPort: 443,
  };
  writeFileSync(config, JSON.stringify({ pebble }));
  start('pebble', `-config=${config}`, `-dnsserver=${dns}`);
  start(
    'pebble-challtestsrv',
    ...[`-dns01=${dns}`, `-management=${records}`, `-defaultIPv4=${node.address}`],
    ...['-defaultIPv6=', '-http01=', '-https01=', '-tlsalpn01='],
  );

  const trust = { ca: readFileSync(join(folder, 'api.pem')) };
  const root = await waitFor(
    'Pebble',
    () => send(host, `https://${management}/roots/0`, trust).catch(() => null),
    () => log,
  );

  return {
    url: `https://${api}/dir`,
    countOrders: () => log.match(/Added order/g)?.length ?? 0,
    request: (url, options) => send(node.address, url, { ca: root.body, ...options }),
    setAddress: async (host, address) => {
      const body = JSON.stringify({ host, addresses: [address] });
      await fetch(`http://${records}/${address ? 'add' : 'clear'}-a`, { method: 'POST', body });
    },
  };
}

const IMAGE = /traefik:v[\d.]+/.exec(readFileSync(TRAEFIK_FILE, 'utf8'))?.[0];

/** Puts Traefik into the stand-in. An import would take many seconds to hash and unpack these 250 MB. */
export const ADD_TRAEFIK_SCRIPT = `
    layer=$(docker image inspect --format '{{.GraphDriver.Data.UpperDir}}' ${IMAGE})
    ln -L "$(command -v traefik)" "$layer/usr/local/bin" || cp "$(command -v traefik)" "$layer/usr/local/bin"`;

/**
 * Builds a stand-in for the official image, under the name that the file has. Like that, it has
 * BusyBox, Traefik in /usr/local/bin, an entry point that starts Traefik, and the user root. It trusts
 * Pebble's API where the original trusts that of Let's Encrypt, so it needs the file api.pem.
 */
export const BUILD_IMAGE_SCRIPT = `
    cd "$(mktemp -d -p .)"
    mkdir -p image/bin image/usr/local/bin image/etc/ssl/certs image/tmp
    cp ../api.pem image/etc/ssl/certs/ca-certificates.crt
    cd image
    cp "$(command -v busybox)" bin/
    for program in $(busybox --list | grep -vx busybox); do ln -s busybox "bin/$program"; done
    cp --parents $(ldd bin/busybox | grep -o '/[^ ]*') .
    echo root:x:0:0::/root:/bin/sh > etc/passwd
    printf '#!/bin/sh\\nexec "$@"\\n' > entrypoint.sh
    chmod +x entrypoint.sh
    tar -c . | docker import --change 'ENTRYPOINT ["/entrypoint.sh"]' --change 'CMD ["traefik"]' - ${IMAGE}
    ${ADD_TRAEFIK_SCRIPT}`;

export async function addImage(engineEnv: NodeJS.ProcessEnv, folder: string): Promise<void> {
  await promisify(execFile)('sh', ['-ec', BUILD_IMAGE_SCRIPT], { cwd: folder, env: engineEnv });
}

/** Starts Pebble, and gives the node the image. The terminal is that of an admin who has the package. */
export async function prepareHttps(
  t: Test,
  { addresses, credentials }: Pick<LocalCluster, 'addresses' | 'credentials'>,
  node: NetworkNode,
) {
  const folder = temporary(t);
  writeApiCertificate(folder);
  const [pebble] = await Promise.all([
    startPebble(t, node, folder),
    addImage(node.engine.env, folder),
  ]);

  linkPackage(join(folder, 'lib'));
  const terminal = new Terminal(t, {
    npm_config_prefix: folder,
    QUORATE_MANAGERS: addresses.map((address) => new URL(address).host).join(),
    QUORATE_TOKEN: credentials.token,
    ACME_SERVER: pebble.url,
  });

  const [variables = '', ...commands] = TRAEFIK_SCRIPT.trim().split('\n');
  /** Runs lines of a shell after the guide's `export`. Rejects with the output if one fails. */
  const run = (...lines: string[]): Promise<string> => {
    const script = [variables, ...lines].join('\n').replaceAll("'", "'\\''");
    return terminal.run(`bash -e -o pipefail -c '${script}'`);
  };
  return {
    pebble,
    commands,
    run,
    startPebble: () => startPebble(t, node, folder),
    addImage: (other: NetworkNode) => addImage(other.engine.env, folder),
  };
}

/**
 * Runs the commands of the guide on a cluster with TLS. The node's worker must run, with
 * TRAEFIK_WORKER_ARGS. Reach the sites with `request` of the result.
 */
export async function startHttps(...args: Parameters<typeof prepareHttps>): Promise<Pebble> {
  const { pebble, commands, run } = await prepareHttps(...args);
  await run(...commands);
  return pebble;
}
