/**
 * What a crowded server costs, including its container engine: the CPU time of a deploy, of a time
 * at rest and of a restart of the worker. This build, the build in `--base` and Nomad (if it is
 * installed) each get a server of their own, and all are measured in the same seconds.
 * `node dist/bench/density.js --base CLONE [--containers 30] [--lines 20000] [--rounds 3]`
 *
 * `--growth 10,30,60` measures only the cost at rest instead, while the servers grow to these
 * numbers of containers, and then that of up to 1,000 services in virtual time.
 * This needs root, Docker, iptables and BusyBox.
 */
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { importServiceCluster } from '../test/support/import-built.js';
import { packageRoot } from '../test/support/package-root.js';
import {
  number,
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.js';
import {
  type Cost,
  type CrowdedServer,
  NomadServer,
  QuorateServer,
  startEngine,
} from './support/crowded-server.js';
import { installed } from './support/etcd.js';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    containers: { type: 'string', default: '30' },
    lines: { type: 'string', default: '20000' },
    rounds: { type: 'string', default: '3' },
    warm: { type: 'string', default: '20' },
    seconds: { type: 'string', default: '30' },
    growth: { type: 'string' },
  },
});
if (values.base === undefined) throw new Error('give --base, or run make bench NAME=density');
const [warm, seconds] = [Number(values.warm), Number(values.seconds)];

const BUILDS = [
  { name: 'this build', build: packageRoot() },
  { name: 'base', build: resolve(values.base) },
];
const BASE = 1;
const hasNomad = installed('nomad');
if (!hasNomad) process.stderr.write('nomad is not installed: no row for it\n');
const SIDES = [...BUILDS, ...(hasNomad ? [{ name: 'Nomad', build: null }] : [])];

const total = (groups: Cost['cpuMs']): number => Object.values(groups).reduce((a, b) => a + b);

/** Gives `use` one server for each side. */
async function withServers<Value>(use: (servers: CrowdedServer[]) => Promise<Value>) {
  const servers: CrowdedServer[] = [];
  try {
    for (const { build } of SIDES) {
      const engine = await startEngine();
      servers.push(build === null ? new NomadServer(engine) : new QuorateServer(engine, build));
    }
    await Promise.all(servers.map((server) => server.boot()));
    return await use(servers);
  } finally {
    await Promise.all(servers.map((server) => server.close()));
  }
}

async function measureRest(servers: readonly CrowdedServer[]): Promise<Cost[]> {
  await sleep(warm * 1000);
  return Promise.all(servers.map((server) => server.measure(() => sleep(seconds * 1000))));
}

async function measureRound(servers: CrowdedServer[], containers: number, lines: number) {
  const deploys = await Promise.all(
    servers.map((server) => server.measure(() => server.growTo(containers, lines))),
  );
  const rests = await measureRest(servers);
  const restarts = await Promise.all(
    servers.map((server) => (server instanceof QuorateServer ? server.restartWorker() : null)),
  );
  const [ours] = servers;
  if (ours instanceof QuorateServer && (await ours.countExactLogs()) !== containers)
    throw new Error('the restart of the worker has lost or repeated lines of a log');
  return servers.map((_, at) => ({ deploy: deploys[at], rest: rests[at], restart: restarts[at] }));
}

async function compare(): Promise<void> {
  const [containers, lines] = [Number(values.containers), Number(values.lines)];
  const rounds: Awaited<ReturnType<typeof measureRound>>[] = [];
  while (rounds.length < Number(values.rounds)) {
    progress(`round ${rounds.length + 1}`);
    rounds.push(await withServers((servers) => measureRound(servers, containers, lines)));
  }

  const toFigure = (
    side: number,
    step: 'deploy' | 'rest' | 'restart',
    read: (cost: Cost) => number,
  ) => {
    const samplesOf = (at: number) => rounds.flatMap((round) => round[at]?.[step] ?? []).map(read);
    const samples = samplesOf(side);
    return samples.length === 0
      ? null
      : { own: series(samples), overBase: ratios(samples, samplesOf(BASE)) };
  };
  const toCpuSeconds = ({ cpuMs }: Cost): number => total(cpuMs) / 1000;
  const rows = SIDES.map(({ name }, side) => ({
    name,
    restCpuMsPerSecond: toFigure(side, 'rest', (cost) => total(cost.cpuMs) / cost.seconds),
    restMemoryMiB: toFigure(side, 'rest', (cost) => total(cost.memoryMiB)),
    restartCpuSeconds: toFigure(side, 'restart', toCpuSeconds),
    deployCpuSeconds: toFigure(side, 'deploy', toCpuSeconds),
  }));

  printTable(
    `${containers} containers with HTTP checks and ${lines} lines of log each, and the ratio to base`,
    ['', 'at rest, CPU ms/s', 'at rest, MiB', 'restart, CPU s', 'deploy, CPU s'],
    rows.map(({ name, ...figures }) => [
      name,
      ...Object.values(figures).map((each) =>
        each === null ? '-' : `${spread(each.own)}\n${spread(each.overBase)}`,
      ),
    ]),
  );
  writeResult('density', { containers, lines, warm, seconds, rows, rounds });
}

/** The CPU time of each virtual second at rest. It includes the harness, which plays the workers. */
async function measureVirtual(build: string, services: number): Promise<number> {
  const helpers = await importServiceCluster(build);
  const cluster = await helpers.ServiceCluster.open(['a', 'b', 'c'], services);
  for (let at = 0; at < services; at++) await cluster.apply(`s${at}`, {});
  await cluster.until(`s${services - 1}`, ({ state }) => state === 'ready');
  await cluster.elapse(warm * 1000);
  const before = process.cpuUsage();
  await cluster.elapse(seconds * 1000);
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000 / seconds;
}

async function grow(sizes: readonly number[]): Promise<void> {
  const real = await withServers(async (servers) => {
    const rows = [];
    for (const containers of sizes) {
      progress(`${containers} containers`);
      await Promise.all(servers.map((server) => server.growTo(containers, 0)));
      const costs = await measureRest(servers);
      const cpuMsPerSecond = costs.map((cost) => total(cost.cpuMs) / cost.seconds);
      rows.push({ containers, cpuMsPerSecond, costs });
    }
    return rows;
  });

  const virtual = [];
  for (const services of [100, 300, 1000]) {
    progress(`${services} services in virtual time`);
    const cpuMsPerSecond = [];
    for (const { build } of BUILDS) cpuMsPerSecond.push(await measureVirtual(build, services));
    virtual.push({ services, cpuMsPerSecond });
  }

  const sides = SIDES.map(({ name }) => name);
  printTable(
    'At rest, in ms of CPU a second',
    ['', ...sides],
    [
      ...real.map((row) => [`${row.containers} containers`, ...row.cpuMsPerSecond.map(number)]),
      ...virtual.map((row) => [
        `${row.services} virtual services`,
        ...row.cpuMsPerSecond.map(number),
      ]),
    ],
  );
  writeResult('density-growth', { warm, seconds, sides, real, virtual });
}

await (values.growth === undefined ? compare() : grow(values.growth.split(',').map(Number)));
