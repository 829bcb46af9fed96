/**
 * What it costs to wake a long handler, in this build and in another. A worker keeps suspended runs
 * to save their replays, so the last rows show what that does to the worker's peak memory.
 * Each row has new processes, and the builds take turns.
 * `node bench/wakes.ts --base BUILD [--rounds 3] [--only PATTERN]`
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../src/model/util/invariant.ts';
import { getPeakMiB } from '../test/support/memory.ts';
import { packageRoot } from '../test/support/package-root.ts';
import { Remote } from '../test/support/processes.ts';
import { printTable, progress, ratios, series, spread } from '../test/support/report.ts';
import { takeTurns } from '../test/support/turns.ts';
import type { DurableRequest } from './support/durable-application.ts';
import type { DurableLoad } from './support/durable-loads.ts';
import { compileProgram } from './support/programs.ts';
import { QuorateProcesses } from './support/quorate.ts';

interface Row {
  readonly load: DurableLoad;
  readonly figure: 'time' | 'lateness' | 'cpu' | 'memory';
  /** The default is 3. */
  readonly managers?: number;
  readonly workers?: number;
}

const POLLS = { handler: 'polls', callers: 20, count: 15, sleepMs: 200, pastSteps: 1000 } as const;

const ROWS: Readonly<Record<string, Row>> = {
  'a step and a sleep after 1,000 steps, ms': {
    load: { handler: 'sleeps', count: 50, pastSteps: 1000 },
    figure: 'time',
  },
  'a step and a sleep after 5,000 steps, ms': {
    load: { handler: 'sleeps', count: 20, pastSteps: 5000 },
    figure: 'time',
  },
  'a step and a sleep of 20 ms, ms beyond the sleep': {
    load: { handler: 'sleeps', count: 20, sleepMs: 20 },
    figure: 'lateness',
  },
  'a signal after 1,000 steps, ms': {
    load: { handler: 'signals', count: 10, pastSteps: 1000 },
    figure: 'time',
  },
  '20 runs poll on four workers, ms of CPU for a round': {
    load: POLLS,
    figure: 'cpu',
    managers: 1,
    workers: 4,
  },
  '20 runs poll, peak MiB': { load: POLLS, figure: 'memory', managers: 1 },
  '1,000 runs sleep with 10,000 rows in a variable, peak MiB': {
    load: { handler: 'holds', callers: 1000, count: 1, sleepMs: 5000, pastSteps: 100 },
    figure: 'memory',
    managers: 1,
  },
};

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    rounds: { type: 'string', default: '3' },
    only: { type: 'string', default: '' },
  },
});
if (values.base === undefined)
  throw new Error('--base must name another build, as `make bench NAME=wakes` does');
const roots = [packageRoot(), resolve(values.base)];
const program = compileProgram('durable-application.ts');

interface Side {
  measure(): Promise<number>;
  stop(): Promise<void>;
}

async function startSide(root: string, row: Row): Promise<Side> {
  const { load, figure, managers = 3, workers = 1 } = row;
  const quorate = await QuorateProcesses.start({ root, managers });
  const application = new Remote<DurableRequest, number>(process.execPath, [program, root]);

  const pid = must(application.started.child.pid, 'the application has started');
  const cpuOf = [pid, ...quorate.addresses.map((_, at) => quorate.pid(at + 1))];
  const request = { managers: quorate.addresses, load, workers };

  return {
    async measure() {
      const ms = await application.ask(figure === 'cpu' ? { ...request, cpuOf } : request);
      if (figure === 'memory') return getPeakMiB(pid);
      return figure === 'lateness' ? ms - (load.sleepMs ?? 0) : ms;
    },
    async stop() {
      await application.end();
      await quorate.stop();
    },
  };
}

/** Returns the samples of each build. */
async function measureRounds(row: Row, rounds: number): Promise<number[][]> {
  const sides = await Promise.all(roots.map((root) => startSide(root, row)));
  const turns = sides.map((side) => ({ side, samples: [] as number[] }));
  try {
    for (const { side: turn } of takeTurns(turns, rounds))
      turn.samples.push(await turn.side.measure());
    return turns.map(({ samples }) => samples);
  } finally {
    await Promise.all(sides.map((side) => side.stop()));
  }
}

async function measureRow(row: Row): Promise<number[][]> {
  const rounds = Number(values.rounds);
  // The first round only warms the processes up.
  if (row.figure !== 'memory')
    return (await measureRounds(row, rounds + 1)).map((samples) => samples.slice(1));

  // A peak never falls, so each round needs new processes.
  const runs: number[][][] = [];
  while (runs.length < rounds) runs.push(await measureRounds(row, 1));
  return roots.map((_, at) => runs.flatMap((run) => run[at] ?? []));
}

const lines: string[][] = [];
for (const [name, row] of Object.entries(ROWS)) {
  if (!name.match(values.only)) continue;

  progress(name);
  const [own = [], base = []] = await measureRow(row);
  lines.push([name, ...[series(own), series(base), ratios(own, base)].map(spread)]);
}
progress('');
printTable(
  `Median (lowest .. highest) of ${values.rounds} interleaved rounds. Lower is better.`,
  ['', 'this build', 'base', 'ratio'],
  lines,
);
