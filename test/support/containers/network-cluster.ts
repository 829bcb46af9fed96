import { writeFileSync } from 'node:fs';
import { devNull } from 'node:os';
import { join } from 'node:path';
import { CLI } from '../command.ts';
import { TestCluster, temporary } from '../e2e/cluster.ts';
import type { Test } from '../exact-tap.ts';
import { NetworkNode } from './network-node.ts';

/** Starts one manager, and `count` nodes whose engines have their firewalls on. */
export async function startNetworkCluster(
  t: Test,
  count: number,
  workerArgs: string[] | ((node: NetworkNode) => string[]) = [],
) {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { local } = cluster;
  const folder = temporary(t);

  const startWorker = (node: NetworkNode, onLog?: (line: string) => void): Promise<void> =>
    node.startWorker(
      [
        ...[CLI, 'worker', '--managers', local.addresses.join(), ...local.tlsArgs('worker')],
        ...[
          '--config',
          devNull,
          '--data-dir',
          join(folder, node.name),
          '--log-level',
          onLog ? 'warn' : 'error',
        ],
        ...['--slots', '20', '--exec-user', 'nobody'],
        ...(Array.isArray(workerArgs) ? workerArgs : workerArgs(node)),
      ],
      onLog,
    );

  const startNode = async (): Promise<NetworkNode> => {
    const node = await NetworkNode.start({ hasFirewall: true });
    t.teardown(() => node.kill());
    await startWorker(node);
    return node;
  };
  const nodes = await Promise.all(Array.from({ length: count }, startNode));

  let files = 0;
  /** Applies the text of a file, and waits for its rollouts. Rejects if one fails. */
  const apply = async (text: string): Promise<void> => {
    const path = join(folder, `${++files}.yaml`);
    writeFileSync(path, text);
    const { code, stdout, stderr } = await cluster.cli('apply', path, '--timeout', '3m');
    if (code !== 0) throw new Error(`apply has exited with ${code}: ${stdout}${stderr}`);
  };
  return { cluster, nodes, startWorker, apply };
}
