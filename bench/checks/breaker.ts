/**
 * Scores the treatment of failing nodes in random situations, against no breaker and another build.
 * Time is virtual, so equal seeds give equal results on any machine. Exits with 1 unless the breaker
 * prevents at least a third of the needless failures.
 *
 *   node bench/checks/breaker.ts [--base CLONE] [--first-seed 0] [--situations 400] [--worst 3]
 */
import { resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../../test/support/package-root.ts';
import { printTable } from '../../test/support/report.ts';
import { loadBuild } from '../../test/support/scheduler/cluster.ts';
import { mean } from '../../test/support/scheduler/replay.ts';
import {
  drawSituation,
  FAMILIES,
  playSituation,
  type Score,
} from '../../test/support/scheduler/situations.ts';
import { requireAtMost } from '../support/verdict.ts';

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    'first-seed': { type: 'string', default: '0' },
    situations: { type: 'string', default: '400' },
    worst: { type: 'string', default: '3' },
  },
});

const build = await loadBuild(packageRoot());
const base = values.base === undefined ? null : await loadBuild(resolve(values.base));
const results = Array.from({ length: Number(values.situations) }, (_, index) => {
  const situation = drawSituation(Number(values['first-seed']) + index);
  return {
    situation,
    none: playSituation(build, situation, false),
    base: base && playSituation(base, situation),
    ours: playSituation(build, situation),
  };
});

type Measure = (score: Score, none: Score) => number;
/** What a policy costs beyond no breaker. Above 1, it counts as much worse. */
const REGRETS: Record<string, Measure> = {
  failures: (score, none) =>
    (score.needlessFailures - none.needlessFailures) / (15 + 0.1 * none.needlessFailures),
  waiting: (score) => score.needlessWaitMs / (60_000 + 0.1 * score.elapsedMs),
};

const sum = (all: number[]): number => all.reduce((a, b) => a + b, 0);
const COLUMNS: [title: string, Measure, (all: number[]) => number][] = [
  ['needless failures, mean', (score) => score.needlessFailures, mean],
  ['needless wait in s, mean', (score) => score.needlessWaitMs / 1000, mean],
  ['longest', (score) => score.needlessWaitMs / 1000, (all) => Math.max(...all)],
  ['much worse', (...both) => Number(Object.values(REGRETS).some((of) => of(...both) > 1)), sum],
  ['false alarms', (score) => Number(score.hasFalseAlarm), sum],
];
const sides = base === null ? (['none', 'ours'] as const) : (['none', 'base', 'ours'] as const);

printTable(
  `${results.length} situations: ${sides.join(' / ')}`,
  ['family', ...COLUMNS.map(([title]) => title)],
  FAMILIES.map((family) => {
    const own = results.filter(({ situation }) => situation.family === family);
    const cells = COLUMNS.map(([, measure, combine]) =>
      sides.map((side) => combine(own.map((each) => measure(each[side] as Score, each.none)))),
    );
    return [family, ...cells.map((cell) => cell.map(Math.round).join(' / '))];
  }),
);

const rounded = (_: string, value: unknown) =>
  typeof value === 'number' && value > 1 ? Math.round(value) : value;
for (const [name, regret] of Object.entries(REGRETS)) {
  process.stdout.write(`\nThe worst situations of this build, by ${name}:\n`);
  results.sort((a, b) => regret(b.ours, b.none) - regret(a.ours, a.none));
  for (const result of results.slice(0, Number(values.worst)))
    process.stdout.write(`${JSON.stringify(result, rounded).replaceAll('"', '')}\n`);
}

const sumFailures = (side: 'none' | 'ours'): number =>
  sum(results.map((each) => each[side].needlessFailures));
// A breaker that saves less than a third of the failures would not be worth its rules.
const share = sumFailures('ours') / sumFailures('none');
requireAtMost('the share of needless failures that remains', share, 2 / 3);
