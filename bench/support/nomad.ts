/** A Nomad cluster on loopback, with default timing. Null where `nomad` is not installed. */
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { end, freePorts, remove, start, temporary, waitFor } from '../../test/support/processes.ts';
import { installed } from './etcd.ts';
import { getJson } from './quorate.ts';

/** They would call the metadata services of clouds. */
const CLOUD_FINGERPRINTS = 'env_aws,env_gce,env_azure,env_digitalocean';

/** The CPU that takes one slot of a client, in MHz. */
export const SLOT_MHZ = 100;

/** As root, a client mounts two file systems for each task, which stay after its end. */
function unmountBelow(directory: string): void {
  const words = readFileSync('/proc/mounts', 'utf8').split(' ');
  const mounts = words.filter((word) => word.startsWith(`${directory}/`));
  if (mounts.length > 0) execFileSync('umount', ['--lazy', ...mounts]);
}

export interface Nomad {
  /** The HTTP API of the first server. */
  readonly address: string;
  readonly pids: readonly number[];
  stop(): Promise<void>;
}

/** Each client runs up to `slots` tasks of SLOT_MHZ at once, with the driver `raw_exec`. */
export async function startNomad(
  servers: number,
  clients: number,
  slots = 10,
): Promise<Nomad | null> {
  if (!installed('nomad')) return null;
  const directory = temporary('nomad');
  // This runs before the directories are removed, also if the bench is interrupted.
  process.prependListener('exit', () => unmountBelow(directory));

  const free = await freePorts(3 * (servers + clients));
  const ports = Array.from({ length: servers + clients }, (_, at) => {
    const [http, rpc, serf] = free.slice(3 * at);
    return { http, rpc, serf };
  });
  const addresses = (kind: 'rpc' | 'serf'): string[] =>
    ports.slice(0, servers).map((each) => `127.0.0.1:${each[kind]}`);

  const server = {
    enabled: true,
    bootstrap_expect: servers,
    server_join: { retry_join: addresses('serf'), retry_interval: '1s' },
  };
  const client = {
    enabled: true,
    servers: addresses('rpc'),
    options: { 'fingerprint.denylist': CLOUD_FINGERPRINTS },
    cpu_total_compute: slots * SLOT_MHZ,
    // Beyond the default of 50, a client deletes an old allocation for each new one.
    gc_max_allocs: 100_000,
  };

  const agents = ports.map((own, at) => {
    const file = join(directory, `${at}.json`);
    const config = {
      name: `agent-${at}`,
      data_dir: join(directory, String(at)),
      bind_addr: '127.0.0.1',
      advertise: { http: '127.0.0.1', rpc: '127.0.0.1', serf: '127.0.0.1' },
      ports: own,
      disable_update_check: true,
      consul: { auto_advertise: false, server_auto_join: false, client_auto_join: false },
      ...(at < servers
        ? { server }
        : { client, plugin: [{ raw_exec: { config: { enabled: true } } }] }),
    };
    writeFileSync(file, JSON.stringify(config));
    return start('nomad', ['agent', '-config', file]);
  });

  const address = `http://127.0.0.1:${ports[0]?.http}`;
  const hasAllClients = async (): Promise<true | null> => {
    const nodes = (await getJson(`${address}/v1/nodes`)) as { Status: string }[];
    return nodes.filter(({ Status }) => Status === 'ready').length === clients || null;
  };
  await waitFor('Nomad', hasAllClients, 60_000, () => agents.at(-1)?.said() ?? '');

  return {
    address,
    pids: agents.map(({ child }) => child.pid as number),
    async stop() {
      await Promise.all(agents.map((agent) => end(agent, 'SIGKILL')));
      unmountBelow(directory);
      remove(directory);
    },
  };
}
