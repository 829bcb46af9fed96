/** A Restate cluster of three nodes on loopback. A write counts once two nodes have synced it. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { end, freePorts, remove, start, temporary } from '../../test/support/processes.ts';

interface NodePorts {
  readonly peer: number;
  readonly admin: number;
  readonly ingress: number;
}

export interface Restate {
  /** The ports of the first node. They may not be open yet. */
  readonly ports: NodePorts;
  readonly stop: () => Promise<void>;
}

const NODES = 3;

/** `program` is the path of Restate's server. */
export async function startRestate(program: string): Promise<Restate> {
  const home = temporary('restate');
  const free = await freePorts(3 * NODES);
  const nodes = Array.from({ length: NODES }, (): NodePorts => {
    const [peer, admin, ingress] = free.splice(0, 3) as [number, number, number];
    return { peer, admin, ingress };
  });

  const servers = nodes.map(({ peer, admin, ingress }, index) => {
    const settings = [
      'disable-telemetry = true',
      'listen-mode = "tcp"',
      'log-filter = "error"',
      `node-name = "node-${index}"`,
      `base-dir = ${JSON.stringify(home)}`,
      `auto-provision = ${index === 0}`,
      // On two cores, Restate is slower with its default of 24 partitions.
      'default-num-partitions = 1',
      'default-replication = 2',
      `bind-address = "127.0.0.1:${peer}"`,
      `advertised-address = "http://127.0.0.1:${peer}"`,
      `admin.bind-address = "127.0.0.1:${admin}"`,
      `ingress.bind-address = "127.0.0.1:${ingress}"`,
      `metadata-client.addresses = ${JSON.stringify(nodes.map((node) => `http://127.0.0.1:${node.peer}`))}`,
    ];
    const file = join(home, `${index}.toml`);
    writeFileSync(file, `${settings.join('\n')}\n`);
    return start(program, ['--config-file', file]);
  });

  return {
    ports: nodes[0] as NodePorts,
    async stop() {
      await Promise.all(servers.map((server) => end(server, 'SIGKILL')));
      remove(home);
    },
  };
}
