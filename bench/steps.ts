/**
 * Durable steps a second, beside DBOS on one PostgreSQL. Both sync each step to disk before the next
 * begins. One manager has the durability of that database; three also survive a machine. The sides
 * alternate.
 * `node dist/bench/steps.js [--rounds 5] [--warm 1] [--seconds 4] [--tasks 64] [--steps 10]`
 */
import { parseArgs } from 'node:util';
import { peer } from './support/peers.js';
import { startPostgres } from './support/postgres.js';
import { Remote } from './support/processes.js';
import { QuorateProcesses } from './support/quorate.js';
import { printTable, progress, ratios, series, spread, writeResult } from './support/report.js';
import type { StepLoad, StepTiming } from './support/step-load.js';

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '4' },
    tasks: { type: 'string', default: '64' },
    steps: { type: 'string', default: '10' },
  },
});
const GOAL = 2;
const load: StepLoad = {
  tasks: Number(values.tasks),
  steps: Number(values.steps),
  seconds: Number(values.seconds),
};

const startSide = async (managers: number) => ({
  managers,
  cluster: await QuorateProcesses.start({ managers }),
  remote: new Remote<object, StepTiming>(process.execPath, [
    `${import.meta.dirname}/support/step-load.js`,
  ]),
  timings: [] as StepTiming[],
});
const sides = [await startSide(1), await startSide(3)];
const postgres = await startPostgres();
const dbos = postgres && peer<object, StepTiming>('dbos.mjs');
if (dbos === null) process.stderr.write("PostgreSQL or the peers' packages are missing: no DBOS\n");

const toRate = ({ steps, seconds }: StepTiming): number => steps / seconds;

try {
  const theirs: number[] = [];
  for (let round = 1 - Number(values.warm); round <= Number(values.rounds); round++) {
    progress(`round ${round}/${values.rounds}`);
    for (const { cluster, remote, timings } of sides) {
      const timing = await remote.ask({ ...load, managers: cluster.addresses });
      if (round > 0) timings.push(timing);
    }
    const other = await dbos?.ask({ ...load, port: postgres?.port });
    if (round > 0) theirs.push(other === undefined ? Number.NaN : toRate(other));
  }
  progress('');
  const rows = sides.map(({ managers, timings }) => ({
    managers,
    quorate: series(timings.map(toRate)),
    dbos: series(theirs),
    ratio: ratios(timings.map(toRate), theirs),
    stepsPerCommit: series(timings.map(({ steps, commits = Number.NaN }) => steps / commits)),
  }));
  printTable(
    `Steps per second with ${load.tasks} tasks of ${load.steps} steps at once, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
    ['managers', 'Quorate', 'DBOS', 'ratio', 'steps per commit', 'goal'],
    rows.map((row) => [
      String(row.managers),
      ...[row.quorate, row.dbos, row.ratio, row.stepsPerCommit].map(spread),
      `ratio ${GOAL}: ${row.ratio.median >= GOAL ? 'met' : 'MISSED'}`,
    ]),
  );
  writeResult('steps', { ...values, rows });
} finally {
  await Promise.all([...sides.map(({ remote }) => remote.end()), dbos?.end()]);
  await Promise.all([...sides.map(({ cluster }) => cluster.stop()), postgres?.stop()]);
}
