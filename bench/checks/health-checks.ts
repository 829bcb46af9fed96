/**
 * The CPU time of a worker whose containers do nothing but pass a `run` check with the default
 * settings, beside the build in `--base`. The sides take turns. This needs Docker and root.
 * Exits with 1 if an instance is not healthy, or if the checks take too much CPU time.
 * `node bench/checks/health-checks.ts [--base CLONE] [--instances 20] [--seconds 15] [--rounds 3]`
 */
import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { IMAGE, PrivateEngine } from '../../test/support/containers/private-engine.ts';
import { cpuMs } from '../../test/support/cpu-time.ts';
import { LocalCluster } from '../../test/support/local-cluster.ts';
import { packageRoot } from '../../test/support/package-root.ts';
import { temporary, waitFor } from '../../test/support/processes.ts';
import { printTable, ratios, series, spread } from '../../test/support/report.ts';
import { takeTurns } from '../../test/support/turns.ts';
import { findCommand } from '../support/package.ts';
import { requireAtLeast, requireAtMost } from '../support/verdict.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    instances: { type: 'string', default: '20' },
    seconds: { type: 'string', default: '15' },
    rounds: { type: 'string', default: '3' },
  },
});
const instances = Number(values.instances);
const seconds = Number(values.seconds);
const rounds = Number(values.rounds);

async function measure(build: string, engine: PrivateEngine) {
  const cluster = await LocalCluster.start({
    managers: 1,
    workers: ['w'],
    directory: temporary('health-checks'),
    mainOf: () => findCommand(build),
    workerArgs: ['--docker-host', engine.socket, '--slots', String(instances)],
  });
  try {
    const { services } = cluster.client;
    await services.upsert('idle', {
      image: IMAGE,
      network: 'none',
      command: ['sleep', '9999'],
      replicas: instances,
      healthCheck: { command: ['sh', '-c', 'true'] },
      shutdownDelay: 0,
    });
    const countHealthy = async () => (await services.get('idle')).counts.healthy;
    const areHealthy = async () => (await countHealthy()) === instances || null;
    // A build that cannot get all instances healthy is measured too, and the table shows that.
    await waitFor('healthy instances', areHealthy, 45_000).catch(() => {});
    const pid = cluster.workers.get('w')?.pid as number;
    const before = cpuMs(pid);
    await sleep(seconds * 1000);
    return { cpuMsPerSecond: (cpuMs(pid) - before) / seconds, healthy: await countHealthy() };
  } finally {
    await cluster.close();
  }
}

const createSide = (name: string, build: string) => ({
  name,
  build,
  cpu: [] as number[],
  healthy: [] as number[],
});
const own = createSide('this build', packageRoot());
const base = values.base === undefined ? own : createSide('base', resolve(values.base));
const sides = [...new Set([own, base])];

for (const { side } of takeTurns(sides, rounds)) {
  const engine = await PrivateEngine.start();
  const result = await measure(side.build, engine).finally(() => engine.close());
  side.cpu.push(result.cpuMsPerSecond);
  side.healthy.push(result.healthy);
}

const rows = sides.map(({ name, cpu, healthy }) => ({
  name,
  healthy: series(healthy),
  cpuMsPerSecond: series(cpu),
  overBase: ratios(cpu, base.cpu),
}));
printTable(
  `A worker with ${instances} containers that have a run check`,
  ['', 'healthy instances', 'CPU ms/s', 'over base'],
  rows.map(({ name, ...figures }) => [name, ...Object.values(figures).map(spread)]),
);

requireAtLeast('healthy instances', Math.min(...own.healthy), instances);
// dockerode formats its HTTP agent, with all its sockets, at every call. If those sockets are
// visible to it, each call gets slower with each open connection, and the checks time out.
requireAtMost('CPU ms a second for a container', series(own.cpu).median / instances, 8);
