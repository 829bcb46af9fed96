/**
 * Three managers under a crowd of callers or workers, beside another build. `make bench NAME=crowd`
 * builds that other build. support/crowd/loads.ts describes the loads.
 *
 *   node bench/crowd.ts [--base CLONE] [--only flood,callers,fleet] [--rounds 3] [--seconds 15]
 *     [--callers 1000] [--workers 5000] [--warm-tasks 15000] [--manager-cpu 0.25]
 *
 * The builds take turns, and each trial has a new cluster. The managers run on one core and the
 * load on another, so the benchmark needs Linux, root and `taskset`.
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { Remote } from '../test/support/processes.ts';
import { number, printTable, progress, ratios, series, spread } from '../test/support/report.ts';
import { takeTurns } from '../test/support/turns.ts';
import type { Figures, Trial } from './support/crowd/loads.ts';
import { findProgram } from './support/programs.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    only: { type: 'string', default: 'flood,follower,callers,fleet' },
    rounds: { type: 'string', default: '3' },
    seconds: { type: 'string', default: '15' },
    callers: { type: 'string', default: '1000' },
    workers: { type: 'string', default: '5000' },
    'warm-tasks': { type: 'string', default: '15000' },
    'manager-cpu': { type: 'string', default: '0.25' },
  },
});
const rounds = Number(values.rounds);
const settings = {
  windowMs: Number(values.seconds) * 1000,
  callers: Number(values.callers),
  workers: Number(values.workers),
  warmTasks: Number(values['warm-tasks']),
  managerCpu: Number(values['manager-cpu']),
};

async function runTrial(load: string, root: string): Promise<Figures> {
  const trial = new Remote<Trial, Figures>(process.execPath, [findProgram('crowd/loads.ts')]);
  try {
    return await trial.ask({ load, root, ...settings });
  } finally {
    // The trial's process then exits, which ends its cluster and its workers.
    const { child, exited } = trial.started;
    if (child.connected) child.disconnect();
    await exited;
  }
}

function toRow(figure: string, ours: readonly Figures[], theirs: readonly Figures[]): string[] {
  const own = ours.map((figures) => figures[figure] ?? Number.NaN);
  const base = theirs.map((figures) => figures[figure] ?? Number.NaN);
  if (base.length === 0) return [figure, spread(series(own)), '-', '-'];

  const ratio = base.includes(0) ? '-' : spread(ratios(own, base));
  return [figure, spread(series(own)), spread(series(base)), ratio];
}

for (const load of values.only.split(',')) {
  const ours: Figures[] = [];
  const theirs: Figures[] = [];
  const sides = [{ name: 'this build', root: packageRoot(), results: ours }];
  if (values.base !== undefined)
    sides.push({ name: 'base', root: resolve(values.base), results: theirs });

  for (const { side, round } of takeTurns(sides, rounds)) {
    const { name, root, results } = side;
    const figures = await runTrial(load, root);
    results.push(figures);
    const texts = Object.values(figures).map((value) => number(value ?? Number.NaN));
    progress(`${load}, ${name}, round ${round}: ${texts.join('  ')}`);
  }

  const rows = Object.keys(ours[0] ?? {}).map((figure) => toRow(figure, ours, theirs));
  printTable(load, ['', 'this build', 'base', 'ratio'], rows);
}
