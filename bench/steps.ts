/**
 * Durable steps a second, beside DBOS on one PostgreSQL. Both sync each step to disk before the next
 * begins. One manager has the durability of that database; three also survive a machine. The sides
 * take turns. Before that, it counts the bytes that a manager writes, beside the build in `--base`.
 * `node bench/steps.ts [--rounds 5] [--warm 1] [--seconds 4] [--tasks 64] [--steps 10]
 * [--warm-seconds 40] [--base CLONE] [--only-bytes] [--sleep-ms 100]`
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { startPostgres } from '../test/support/postgres.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { LOADS, type Load } from '../test/support/step-loads.ts';
import { takeTurns, WARM_UP_OPTION, warmUp } from '../test/support/turns.ts';
import { peer } from './support/peers.ts';
import { startLoad } from './support/programs.ts';
import { QuorateProcesses } from './support/quorate.ts';
import { measureStepBytes, type Written } from './support/step-bytes.ts';
import type { StepLoad, StepTiming } from './support/step-load.ts';
import { readVersions } from './support/versions.ts';

const { values } = parseArgs({
  options: {
    ...WARM_UP_OPTION,
    rounds: { type: 'string', default: '5' },
    warm: { type: 'string', default: '1' },
    seconds: { type: 'string', default: '4' },
    tasks: { type: 'string', default: '64' },
    steps: { type: 'string', default: '10' },
    'sleep-ms': { type: 'string', default: '100' },
    base: { type: 'string' },
    'only-bytes': { type: 'boolean', default: false },
  },
});
const warmSeconds = Number(values['warm-seconds']);
const GOAL = 2;
const load: StepLoad = {
  tasks: Number(values.tasks),
  steps: Number(values.steps),
  seconds: Number(values.seconds),
};

/** Late steps may write this many times the bytes of early ones, which allows for noise. */
const MAX_GROWTH = 1.2;
/** This build may write this many times the bytes of the build in `--base`, which allows for noise. */
const MAX_SHARE_OF_BASE = 1.1;

async function compareBytes(): Promise<void> {
  const sleepMs = Number(values['sleep-ms']);
  const [own, base] = await Promise.all([
    measureStepBytes(packageRoot(), sleepMs),
    values.base === undefined ? null : measureStepBytes(resolve(values.base), sleepMs),
  ]);

  const judge = (actual: Written, other: Written, max: number, of: string): string => {
    const verdicts = [actual.disk / other.disk, actual.calls / other.calls].map(
      (ratio) => `${ratio.toFixed(2)} ${ratio <= max ? 'met' : 'MISSED'}`,
    );
    return `${max} of ${of}: ${verdicts.join(', ')}`;
  };
  const goals: Partial<Record<Load, string>> = {
    late: judge(own.late, own.early, MAX_GROWTH, 'the first 100'),
  };
  for (const name of ['rounds', 'smallRounds'] as const)
    if (base) goals[name] = judge(own[name], base[name], MAX_SHARE_OF_BASE, 'base');

  const rows = (Object.keys(LOADS) as Load[]).map((name) => ({
    name,
    quorate: own[name],
    base: base?.[name] ?? null,
  }));
  printTable(
    'Kilobytes that one manager writes',
    ['load', 'to disk', 'base', 'to files and sockets', 'base', 'goal'],
    rows.map(({ name, quorate, base }) => [
      LOADS[name],
      ...[quorate.disk, base?.disk, quorate.calls, base?.calls].map((bytes) =>
        bytes === undefined ? '' : String(Math.round(bytes / 1000)),
      ),
      goals[name] ?? '',
    ]),
  );
}

await compareBytes();
if (values['only-bytes']) process.exit(0);

const startSide = async (managers: number) => ({
  managers,
  cluster: await QuorateProcesses.start({ managers }),
  remote: startLoad<object, StepTiming>('step-load.ts'),
  timings: [] as StepTiming[],
});
const sides = [await startSide(1), await startSide(3)];
const postgres = await startPostgres();
const dbos = postgres && peer<object, StepTiming>('dbos.mjs');
if (dbos === null) process.stderr.write("PostgreSQL or the peers' packages are missing: no DBOS\n");

const toRate = ({ steps, seconds }: StepTiming): number => steps / seconds;

try {
  const ofDbos: StepTiming[] = [];
  const turns = sides.map(({ cluster, remote, timings }) => ({
    run: () => remote.ask({ ...load, managers: cluster.addresses }),
    timings,
  }));
  if (dbos !== null)
    turns.push({ run: () => dbos.ask({ ...load, port: postgres?.port }), timings: ofDbos });

  await warmUp(turns, warmSeconds, ({ run }) => run());
  for (const { side, round } of takeTurns(turns, Number(values.rounds), Number(values.warm))) {
    progress(`round ${round}/${values.rounds}`);
    const timing = await side.run();
    if (round > 0) side.timings.push(timing);
  }

  progress('');
  const theirs = dbos === null ? [Number.NaN] : ofDbos.map(toRate);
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
  writeResult('steps', {
    versions: readVersions('DBOS', 'PostgreSQL'),
    ...values,
    warmSeconds,
    base: undefined,
    rows,
  });
} finally {
  await Promise.all([...sides.map(({ remote }) => remote.end()), dbos?.end()]);
  await Promise.all([...sides.map(({ cluster }) => cluster.stop()), postgres?.stop()]);
}
