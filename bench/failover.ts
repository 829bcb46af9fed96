/**
 * SIGKILL the leader: how long until a client that knows every address gets its next write
 * acknowledged. Against etcd (gateway) under the same probe pattern.
 * `node bench/failover.ts [--kills 20] [--base CLONE]`, where CLONE holds another build.
 */
import { parseArgs } from 'node:util';
import { request } from 'undici';
import { packageRoot } from '../test/support/package-root.ts';
import { waitFor } from '../test/support/processes.ts';
import {
  printTable,
  progress,
  ratios,
  type Series,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { takeTurns } from '../test/support/turns.ts';
import { EtcdProcesses } from './support/etcd.ts';
import { importPackage } from './support/package.ts';
import { QuorateProcesses } from './support/quorate.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: { kills: { type: 'string', default: '20' }, base: { type: 'string' } },
});
const kills = Number(values.kills);
const pause = (ms: number): Promise<void> => new Promise((resolve) => setTimeout(resolve, ms));

/**
 * The gap as a writer sees it: from the kill to the first acknowledgement of a write that began
 * after it.
 */
async function gap(kill: () => Promise<unknown>, write: () => Promise<void>): Promise<number> {
  const at = performance.now();
  const killed = kill();
  await write();
  const took = performance.now() - at;
  await killed;
  return took;
}

/** Starts managers and a client of the build in `root`. */
async function startBuild(root: string) {
  const { QuorateClient } = await importPackage(root, 'client');
  const cluster = await QuorateProcesses.start({ root, managers: 3 });
  const client = new QuorateClient({ managers: [...cluster.addresses], requestTimeout: 30_000 });
  const submit = async (): Promise<void> => {
    await client.submit({ run: { type: 'handler', name: 'nobody', input: null } });
  };

  return {
    async measure(): Promise<number> {
      const { id, address } = await cluster.leader();
      for (let warm = 0; warm < 20; warm += 1) await submit();
      const ms = await gap(() => cluster.kill(id), submit);
      cluster.startManager(id);
      await waitFor(
        'the restart',
        async () => (await fetch(`${address}/readyz`).catch(() => null))?.ok || null,
        60_000,
      );
      await pause(1000);
      return ms;
    },
    stop: () => Promise.all([client.close(), cluster.stop()]),
  };
}

const ours: number[] = [];
const before: number[] = [];
const theirs: number[] = [];

const quorate = await startBuild(packageRoot());
const base = values.base === undefined ? null : await startBuild(values.base);
const etcd = await EtcdProcesses.start();

let turn = 0;
const put = async (): Promise<void> => {
  const deadline = performance.now() + 30_000;
  const body = JSON.stringify({
    key: Buffer.from(`failover-${turn}`).toString('base64'),
    value: Buffer.from('x').toString('base64'),
  });
  for (;;) {
    const address = etcd?.addresses[turn % etcd.addresses.length] as string;
    const response = await request(`${address}/v3/kv/put`, {
      method: 'POST',
      body,
      headersTimeout: 1000,
    }).catch(() => null);
    if (response !== null) {
      await response.body.dump();
      if (response.statusCode === 200) return;
    }
    turn += 1;
    if (performance.now() > deadline) throw new Error('etcd accepted no write for 30 s');
    await pause(5);
  }
};

async function measureEtcd(cluster: EtcdProcesses): Promise<number> {
  const first = await cluster.leader();
  for (let warm = 0; warm < 20; warm += 1) await put();
  const ms = await gap(() => cluster.kill(first.at), put);

  cluster.restart(first.at);
  await cluster.leader();
  await pause(1000);
  return ms;
}

const sides = [{ name: 'Quorate', measure: quorate.measure, samples: ours }];
if (base !== null) sides.push({ name: 'base', measure: base.measure, samples: before });
if (etcd !== null) sides.push({ name: 'etcd', measure: () => measureEtcd(etcd), samples: theirs });

try {
  for (const { side, round } of takeTurns(sides, kills)) {
    progress(`failover ${round}/${kills}: ${side.name}`);
    side.samples.push(await side.measure());
  }
} finally {
  progress('');
  await Promise.all([quorate.stop(), base?.stop(), etcd?.stop()]);
}

const of: Series = series(ours);
const peers: Series | null = theirs.length === 0 ? null : series(theirs);
printTable(
  `SIGKILL of the leader to the next acknowledged write, milliseconds, median (lowest .. highest) of ${kills}`,
  ['Quorate', 'etcd', 'Quorate / etcd'],
  [
    [
      spread(of),
      peers === null ? 'not installed' : spread(peers),
      peers === null ? '' : spread(ratios(ours, theirs)),
    ],
  ],
);
if (base !== null)
  printTable(
    'The same for the other build',
    ['base', 'Quorate / base'],
    [[spread(series(before)), spread(ratios(ours, before))]],
  );

writeResult('failover', {
  versions: readVersions('etcd'),
  kills,
  quorate: of,
  base: base === null ? null : series(before),
  etcd: peers,
  ratio: peers === null ? null : ratios(ours, theirs),
});
