/**
 * Large inputs while the kernel limits the bandwidth between real managers. All their connections
 * share one queue, which drops packets when it is full. It needs root, for a network namespace.
 * Exits with 1 if a slow link causes an election, or a submit fails.
 * `node bench/checks/slow-links.ts [--base FOLDER] [--mbits 10,5,2]`
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { printTable } from '../../test/support/report.ts';
import { shuffled } from '../../test/support/turns.ts';
import { findCommand, importPackage } from '../support/package.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    mbits: { type: 'string', default: '10,5,2' },
    inside: { type: 'boolean' },
  },
});
if (values.inside !== true) {
  const { status } = spawnSync('unshare', ['--net', ...process.argv, '--inside'], {
    stdio: 'inherit',
  });
  process.exit(status ?? 1);
}

const tc = (command: string) => execFileSync('/sbin/tc', command.split(' '));

function limitPorts(ports: readonly number[], mbits: string): void {
  tc('qdisc add dev lo root handle 1: htb');
  tc(`class add dev lo parent 1: classid 1:1 htb rate ${mbits}mbit quantum 1514`);
  tc(`qdisc add dev lo parent 1:1 tbf rate ${mbits}mbit burst 16k latency 200ms`);
  for (const port of ports)
    tc(`filter add dev lo parent 1: protocol ip u32 match ip dport ${port} 0xffff flowid 1:1`);
}

async function measure(build: string, mbits: string) {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-links-'));
  const mainOf = () => findCommand(build);
  const cluster = await LocalCluster.start({ managers: 3, workers: [], directory, mainOf });

  const sdk = await importPackage(build, 'client');
  const client = new sdk.QuorateClient({
    managers: [...cluster.addresses],
    ...cluster.credentials,
    requestTimeout: cluster.client.timeoutMs,
  });
  const getTerm = async () =>
    (await cluster.client.cluster.getAt(cluster.addressOf(await cluster.leader()))).term;

  try {
    const term = await getTerm();
    limitPorts(
      cluster.places.map(({ peerPort }) => peerPort),
      mbits,
    );
    const startedAt = performance.now();
    const submits = await Promise.allSettled(
      Array.from({ length: 3 }, () => {
        const input = randomBytes(675_000).toString('base64');
        return client.submit({ run: { type: 'handler', name: 'nobody', input } });
      }),
    );
    const seconds = (performance.now() - startedAt) / 1000;
    tc('qdisc del dev lo root');
    const failed = submits.filter(({ status }) => status === 'rejected').length;
    return { seconds, failed, terms: (await getTerm()) - term };
  } finally {
    await client.close();
    await cluster.close();
    rmSync(directory, { recursive: true, force: true });
  }
}

execFileSync('ip', ['link', 'set', 'lo', 'up', 'mtu', '1500', 'gso_max_segs', '1']);
const rows: string[][] = [];
for (const mbits of values.mbits.split(','))
  for (const [name, build] of shuffled(Object.entries({ this: '.', base: values.base }))) {
    if (build === undefined) continue;
    const { seconds, failed, terms } = await measure(build, mbits);
    if (name === 'this' && terms + failed > 0) process.exitCode = 1;
    rows.push([mbits, name, seconds.toFixed(1), String(failed), String(terms)]);
  }
printTable('Three inputs of 900 kB', ['Mbit/s', 'build', 'seconds', 'failed', 'new terms'], rows);
