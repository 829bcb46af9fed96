/**
 * What finished tasks cost an embedded agent: memory, its start, and the search for error groups.
 * Each build fills a directory once, and then the builds take turns to start on theirs.
 * Exits with 1 if the agent takes too much memory after its start.
 *
 * With `--load lists`, the tasks are small, and are listed by text, group and node.
 * `node bench/aged.ts [--base BUILD] [--load lists] [--tasks 1000000] [--rounds 5]`
 */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { printTable, progress, ratios, series, spread } from '../test/support/report.ts';
import { shuffled } from '../test/support/turns.ts';
import { compileProgram } from './support/programs.ts';
import { requireAtMost } from './support/verdict.ts';

/** A million finished tasks exceed this bound if the agent keeps more of them than their index. */
const MAX_START_MIB = 220;

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    load: { type: 'string', default: 'aged' },
    tasks: { type: 'string', default: '1000000' },
    rounds: { type: 'string', default: '5' },
  },
});
const APPLICATIONS = new Map([
  ['aged', 'aged-application.ts'],
  ['lists', 'lists-application.ts'],
]);
const script = APPLICATIONS.get(values.load);
if (script === undefined) throw new Error('--load must be aged or lists');
const application = compileProgram(script);
const builds = [packageRoot(), ...(values.base === undefined ? [] : [resolve(values.base)])];
const folder = mkdtempSync(join(tmpdir(), 'quorate-aged-'));
/** For each figure, the samples of each build. */
const samples = new Map<string, number[][]>();

type Mode = 'fill' | 'use';
type Figures = Record<string, number>;

function run(mode: Mode, build: string, directory: string): Figures {
  progress(`${mode}: ${build}`);
  const args = [application, mode, build, join(folder, directory), values.tasks];
  return JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' }));
}

function runEach(mode: Mode): void {
  for (const [side, build] of shuffled(builds.entries())) {
    for (const [figure, value] of Object.entries(run(mode, build, String(side)))) {
      const sides = samples.get(figure) ?? [[], []];
      sides[side]?.push(value);
      samples.set(figure, sides);
    }
  }
}

// The signal also ends the application, whose failure then removes the folder.
process.on('SIGINT', () => {});
try {
  runEach('fill');
  for (let round = 0; round < Number(values.rounds); round++) runEach('use');
} finally {
  rmSync(folder, { recursive: true, force: true });
}

const rows = Array.from(samples, ([figure, [ours = [], base = []]]) => ({
  figure,
  ours: series(ours),
  base: base.length === 0 ? null : series(base),
  ratio: base.length === 0 ? null : ratios(ours, base),
}));
printTable(
  `An embedded agent with ${values.tasks} finished tasks`,
  ['', 'this build', 'base', 'ratio'],
  rows.map(({ figure, ours, base, ratio }) => [
    figure,
    ...[ours, base, ratio].map((cell) => (cell === null ? '-' : spread(cell))),
  ]),
);
const startMiB = rows.find(({ figure }) => figure === 'after the start, MiB')?.ours.median;
requireAtMost('MiB after the start', startMiB, MAX_START_MIB);
