/**
 * Durable steps, children, signals and sleeps, beside Restate and the build in `--base`. Each side
 * has three servers, and one process for its callers and its handlers. The sides take turns.
 * `--server` is the program in the npm package `@restatedev/restate-server-linux-x64`.
 * `node bench/restate.ts [--server PATH] [--base CLONE] [--rounds 3] [--warm-seconds 40]
 * [--only PATTERN]`
 */
import { execFileSync } from 'node:child_process';
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { cpuMs } from '../test/support/cpu-time.ts';
import { packageRoot } from '../test/support/package-root.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import type { DurableLoad } from './support/durable-loads.ts';
import { peer } from './support/peers.ts';
import { startLoad } from './support/programs.ts';
import { QuorateProcesses } from './support/quorate.ts';
import { startRestate } from './support/restate.ts';

/** `warm` is the number of rounds that are not counted. The default is 1. */
const LOADS: Readonly<Record<string, DurableLoad & { readonly warm?: number }>> = {
  'a step, in runs of 10': { handler: 'steps', count: 10, runs: 30 },
  'a step, in a run of 1,000': { handler: 'steps', count: 1000 },
  'a step, in 64 runs at once': { handler: 'steps', count: 10, runs: 6, callers: 64 },
  'a step with `undo`, in runs of 10': { handler: 'undoableSteps', count: 10, runs: 30 },
  'a child, with 1,000 at once': { handler: 'fanOut', count: 1000, runs: 2 },
  'a child, one after another': { handler: 'children', count: 100 },
  'the same in 64 runs at once': { handler: 'children', count: 10, callers: 64 },
  'from a signal to the next step': { handler: 'signals', count: 10 },
  'a signal after 1,000 steps': { handler: 'signals', count: 10, pastSteps: 1000 },
  'a step and a sleep of 1 ms': { handler: 'sleeps', count: 100 },
  'a step and a sleep after 1,000 steps': { handler: 'sleeps', count: 50, pastSteps: 1000 },
  'a step and a sleep after 5,000 steps': {
    handler: 'sleeps',
    count: 20,
    pastSteps: 5000,
    warm: 0,
  },
};

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    server: { type: 'string' },
    base: { type: 'string' },
    rounds: { type: 'string', default: '3' },
    only: { type: 'string', default: '' },
  },
});
const warmSeconds = Number(values['warm-seconds']);
if (values.server === undefined && values.base === undefined)
  throw new Error(
    "--server must name Restate's server, as bench/README.md describes, or --base another build",
  );

interface Side {
  readonly name: 'quorate' | 'base' | 'restate';
  /** Returns the milliseconds for one step, child, signal or sleep. */
  run(load: DurableLoad): Promise<number>;
  /** The CPU time of all processes so far, which is NaN for Restate. */
  cpuMs(): number;
  stop(): Promise<void>;
}

async function startBuild(name: Side['name'], root: string): Promise<Side> {
  const cluster = await QuorateProcesses.start({ root, managers: 3 });
  const application = startLoad<object, number>('durable-application.ts', root);
  const pids = [application.started.child.pid as number, ...[1, 2, 3].map((id) => cluster.pid(id))];

  return {
    name,
    run: (load) => application.ask({ load, managers: cluster.addresses }),
    cpuMs: () => pids.reduce((sum, pid) => sum + cpuMs(pid), 0),
    stop: () => application.end().then(() => cluster.stop()),
  };
}

async function startPeer(server: string): Promise<Side> {
  const application = peer<object, number>('restate.mjs');
  if (application === null) throw new Error("the peers' packages are missing: use `make bench`");
  const restate = await startRestate(server);

  return {
    name: 'restate',
    run: (load) => application.ask({ load, ports: restate.ports }),
    cpuMs: () => Number.NaN,
    stop: () => application.end().then(() => restate.stop()),
  };
}

const readVersion = (server: string): string | undefined =>
  execFileSync(server, ['--version'], { encoding: 'utf8' }).match(/[\d.]+/)?.[0];

const version = values.server && readVersion(values.server);
const sides = [await startBuild('quorate', packageRoot())];
if (values.base !== undefined) sides.push(await startBuild('base', resolve(values.base)));
if (values.server !== undefined) sides.push(await startPeer(values.server));

async function compare(name: string, { warm = 1, ...load }: (typeof LOADS)[string]) {
  const ms: Record<Side['name'], number[]> = { quorate: [], base: [], restate: [] };
  const cpu = structuredClone(ms);
  for (const { side, round } of takeTurns(sides, Number(values.rounds), warm)) {
    progress(`${name}: round ${round}/${values.rounds}`);
    const cpuBefore = side.cpuMs();
    const tookMs = await side.run(load);
    if (round <= 0) continue;
    ms[side.name].push(tookMs);
    cpu[side.name].push(side.cpuMs() - cpuBefore);
  }

  return {
    name,
    quorate: series(ms.quorate),
    restate: series(version === undefined ? [Number.NaN] : ms.restate),
    ratio: ratios(ms.quorate, ms.restate),
    overBase: ratios(ms.quorate, ms.base),
    cpuOverBase: ratios(cpu.quorate, cpu.base),
  };
}

try {
  await warmUp(sides, warmSeconds, async (side) => {
    for (const handler of ['steps', 'children', 'sleeps'] as const)
      await side.run({ handler, count: 10, runs: 3, callers: 8 });
  });

  const rows = [];
  for (const [name, load] of Object.entries(LOADS)) {
    if (name.match(values.only)) rows.push(await compare(name, load));
  }

  progress('');
  printTable(
    `Milliseconds on three nodes, median (lowest .. highest) of ${values.rounds} shuffled rounds`,
    ['', 'Quorate', `Restate ${version ?? ''}`, 'ratio', 'over the base', 'CPU over the base'],
    rows.map(({ name, ...figures }) => [name, ...Object.values(figures).map(spread)]),
  );
  if (version !== undefined && values.only === '')
    writeResult('restate', { versions: { Restate: version }, warmSeconds, rows });
} finally {
  await Promise.all(sides.map((side) => side.stop()));
}
