import { copyFileSync, existsSync, mkdirSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import type { Client } from '../../client/client.ts';
import { getSocketPath } from '../../client/transport/unix-socket.ts';
import { shell } from '../../model/text/shell.ts';
import { packageRoot } from '../../shared/package.ts';
import { randomString, systemRandom } from '../../shared/random.ts';
import { updateContextManagers } from '../../terminal/contexts.ts';
import { UsageError } from '../../terminal/exit.ts';
import { printResult } from '../../terminal/output.ts';
import { createTokenFile } from '../../terminal/token-file.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  resolveTarget,
  withClient,
} from '../lib/command.ts';

const CONFIGURATION = 'prometheus.yml';
const TUNNEL_CONFIGURATION = 'prometheus-ssh.yml';
/** Where the user's `ssh -D` listens, through which Prometheus reaches private addresses. */
const SOCKS_ADDRESS = '127.0.0.1:7180';
const TOKEN = 'quorate-token';
const CA_FILE = 'quorate.pem';
const RULES = 'quorate.rules.yml';

export const command = () =>
  createClusterCommand(
    'prometheus',
    'The command writes the files with which Prometheus finds this cluster and reads its metrics: the configuration, the alert rules, a token and the certificate of the CA.',
  )
    .argument(
      '<directory>',
      'the directory for the files. Run this again after a change of the managers or of the CA',
    )
    .action(async (directory: string, flags: ClusterFlags) => {
      const folder = resolve(directory);
      // A login that goes through SSH lists the machines that it can use. Any of them will do.
      const [machine] = Object.values(resolveTarget(flags).tunnel ?? {});
      const hasTunnel = machine !== undefined;
      const written = await withClient(flags, (client) => write(client, folder, hasTunnel));

      const start = (file: string): string => shell`prometheus --config.file=${join(folder, file)}`;
      const text = hasTunnel
        ? [
            `${written.join(', ')} written.`,
            `The cluster's addresses are private. Copy the folder to a machine in that network, and start Prometheus there with ${CONFIGURATION}.`,
            'To run Prometheus on this computer instead, keep these two commands running:',
            shell`  ssh -N -D ${SOCKS_ADDRESS} ${machine}`,
            `  ${start(TUNNEL_CONFIGURATION)}`,
          ].join('\n')
        : `${written.join(', ')} written. Start it: ${start(CONFIGURATION)}`;
      printResult(flags, { directory: folder, files: written }, text);
    });

async function write(client: Client, folder: string, hasTunnel: boolean): Promise<string[]> {
  const managers = await client.managers.list();
  if (managers.some(({ api }) => getSocketPath(api) !== null))
    throw new UsageError('this agent opens no port that Prometheus could scrape: give it `listen`');
  // Refresh the stored login, so that later commands know the current managers.
  updateContextManagers(managers.map(({ api }) => api));

  const { role } = await client.tokens.whoAmI();
  const needsToken = role !== null;
  const addresses = managers.map(({ api }) => new URL(api).origin);
  const hasTls = addresses.some((address) => address.startsWith('https:'));
  const { certificates } = hasTls ? await client.ca.get() : { certificates: [] };

  mkdirSync(folder, { recursive: true });
  const path = (name: string): string => join(folder, name);
  // An existing token is kept, because a running Prometheus may use it.
  if (needsToken && !existsSync(path(TOKEN))) await writeToken(client, path(TOKEN));

  // Write all trusted CAs, so that Prometheus keeps working after a CA rotation.
  if (hasTls) writeFileSync(path(CA_FILE), certificates.map((pem) => `${pem.trim()}\n`).join(''));
  copyFileSync(join(packageRoot(), 'deploy/prometheus', RULES), path(RULES));
  const access = { token: needsToken, tls: hasTls };
  writeFileSync(path(CONFIGURATION), configuration(addresses, access));
  if (hasTunnel)
    writeFileSync(
      path(TUNNEL_CONFIGURATION),
      configuration(addresses, access, `socks5://${SOCKS_ADDRESS}`),
    );

  return [
    CONFIGURATION,
    ...(hasTunnel ? [TUNNEL_CONFIGURATION] : []),
    RULES,
    ...(needsToken ? [TOKEN] : []),
    ...(hasTls ? [CA_FILE] : []),
  ];
}

async function writeToken(client: Client, path: string): Promise<void> {
  const file = createTokenFile(path);
  try {
    const name = `prometheus-${randomString(systemRandom, 4)}`;
    const { token } = await client.tokens.create({ name, role: 'metrics', expiresAt: null });
    file.write(token);
  } catch (error) {
    file.drop();
    throw error;
  }
}

const indent = (lines: readonly string[]): string[] => lines.map((line) => `  ${line}`);

/**
 * Prometheus finds the other files next to its configuration. Workers serve metrics over plain HTTP
 * without a token, so the token must not be sent to them.
 */
export function configuration(
  managers: readonly string[],
  { token, tls }: { readonly token: boolean; readonly tls: boolean },
  proxy?: string,
): string {
  const proxyConfig = proxy === undefined ? [] : [`proxy_url: ${proxy}`];
  const authConfig = [
    ...proxyConfig,
    ...(token ? [`authorization: { type: Bearer, credentials_file: ${TOKEN} }`] : []),
    ...(tls ? [`tls_config: { ca_file: ${CA_FILE} }`] : []),
  ];

  // Prometheus asks each manager for the list of all managers and workers.
  const discovery = managers.flatMap((address) => {
    const url = JSON.stringify(`${address}/v1/prometheus/targets`);
    return [`- url: ${url}`, ...indent(['refresh_interval: 15s', ...authConfig])];
  });
  const job = (name: string, component: string, settings: readonly string[]): string[] => [
    `- job_name: ${name}`,
    ...indent([
      ...settings,
      'http_sd_configs:',
      ...indent(discovery),
      'relabel_configs:',
      `  - { source_labels: [component], regex: ${component}, action: keep }`,
    ]),
  ];

  const lines = [
    '# Written by quorate prometheus.',
    'global: { scrape_interval: 15s, evaluation_interval: 15s }',
    `rule_files: [${RULES}]`,
    'scrape_configs:',
    ...indent(job('quorate', 'manager', authConfig)),
    ...indent(job('quorate-workers', 'worker', proxyConfig)),
  ];
  return `${lines.join('\n')}\n`;
}
