/**
 * The pause at a deploy of an application with an embedded agent, which keeps a week of finished
 * tasks. With `--base`, that build fills the directory, each build gets a copy, and then the builds take
 * turns to start. `--tasks steps` has the loads with steps, and needs 8 GB of disk. `--tasks plain`
 * has the loads without steps. `--keep` keeps the filled directories for the next run.
 * `node bench/restart.ts [--base BUILD] [--tasks steps] [--rounds 3] [--scale 1] [--keep FOLDER]`
 */
import { execFileSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { packageRoot } from '../test/support/package-root.ts';
import { end, Remote, temporary } from '../test/support/processes.ts';
import {
  printTable,
  progress,
  ratios,
  series,
  spread,
  writeResult,
} from '../test/support/report.ts';
import { shuffled } from '../test/support/turns.ts';
import { compileProgram } from './support/programs.ts';
import type { Figures, Load, Request } from './support/restart-application.ts';

/** A start follows `close()`, or `close()` and the loss of the page cache, or a SIGKILL. */
type Start = 'deploy' | 'cold' | 'crash';

interface Case {
  readonly load: Load;
  readonly tasks: number;
  readonly starts: readonly Start[];
}

interface Side {
  readonly build: string;
  readonly directory: string;
}

const SUITES: Readonly<Record<string, readonly Case[]>> = {
  steps: [
    { load: 'orders', tasks: 300_000, starts: ['deploy', 'crash'] },
    { load: 'documents', tasks: 60_000, starts: ['deploy', 'crash', 'cold'] },
  ],
  plain: [
    { load: 'small', tasks: 600_000, starts: ['deploy'] },
    { load: 'empty', tasks: 1, starts: ['deploy'] },
  ],
};

const TITLES: Readonly<Record<keyof Figures, string>> = {
  firstResultMs: 'until the first result, ms',
  readMiB: 'MiB read until then',
  callMs: 'a call in the next 3 s, ms',
  restCpuMs: 'CPU ms until at rest',
  restMiB: 'MiB of memory at rest',
};
const SHOWN_FIGURES: Readonly<Record<Start, readonly (keyof Figures)[]>> = {
  deploy: ['firstResultMs', 'callMs', 'restCpuMs', 'restMiB'],
  cold: ['firstResultMs', 'readMiB'],
  crash: ['firstResultMs'],
};

const { values } = parseArgs({
  options: {
    base: { type: 'string' },
    tasks: { type: 'string', default: 'steps' },
    rounds: { type: 'string', default: '3' },
    scale: { type: 'string', default: '1' },
    keep: { type: 'string' },
  },
});
const suite = SUITES[values.tasks];
if (suite === undefined) throw new Error('--tasks must be steps or plain');
const base = values.base === undefined ? null : resolve(values.base);
const folder = values.keep === undefined ? temporary('restart') : resolve(values.keep);
mkdirSync(folder, { recursive: true });
const program = compileProgram('restart-application.ts');

/** Runs the application once, and ends it in the way that the `next` start needs. */
async function run(request: Request, next: Start): Promise<Figures> {
  const application = new Remote<Request | 'close', Figures>(process.execPath, [program]);
  const figures = await application.ask(request);
  if (next !== 'crash') await application.ask('close');
  await end(application.started, 'SIGKILL');

  const database = join(request.directory, 'db');
  const files = readdirSync(database).map((name) => join(database, name));
  if (next === 'cold') dropFromPageCache(files);
  else loadIntoPageCache(files);
  return figures;
}

function loadIntoPageCache(files: readonly string[]): void {
  execFileSync('cat', files, { stdio: 'ignore' });
}

/** Only pages that have been written to the disk can be dropped. This needs GNU's `dd`. */
function dropFromPageCache(files: readonly string[]): void {
  execFileSync('sync', files);
  for (const file of files)
    execFileSync('dd', [`if=${file}`, 'iflag=nocache', 'count=0', 'status=none']);
}

/** Returns this build and the base, each with its own copy of a filled directory. */
async function prepareSides(load: Load, tasks: number): Promise<Side[]> {
  const filled = join(folder, `${load}-${tasks}`);
  if (!existsSync(filled)) {
    progress(`${load}: filling`);
    const directory = `${filled}.new`;
    rmSync(directory, { recursive: true, force: true });
    await run({ build: base ?? packageRoot(), directory, load, tasks, mode: 'fill' }, 'deploy');
    renameSync(directory, filled);
  }

  const sides = [
    { build: packageRoot(), directory: `${filled}-new` },
    ...(base === null ? [] : [{ build: base, directory: `${filled}-base` }]),
  ];
  // Unlike `cp`, Node.js refuses to copy the socket of the agent's lock.
  for (const { directory } of sides) {
    if (!existsSync(directory)) execFileSync('cp', ['-a', filled, directory]);
  }
  return sides;
}

async function measure({ load, tasks: fullTasks, starts }: Case) {
  const tasks = Math.ceil(fullTasks * Number(values.scale));
  const sides = await prepareSides(load, tasks);
  const schedule = Array.from({ length: Number(values.rounds) }, () => starts).flat();

  // A start that is not counted fills the agent's cache of compiled code.
  for (const side of sides) await run({ ...side, load, tasks, mode: 'warm' }, 'deploy');

  const samples: { side: Side; start: Start; figures: Figures }[] = [];
  for (const [turn, start] of schedule.entries()) {
    progress(`${load}: start ${turn + 1}/${schedule.length}`);
    for (const side of shuffled(sides)) {
      const next = schedule[turn + 1] ?? 'deploy';
      const mode = start === 'deploy' ? 'measure' : 'brief';
      const figures = await run({ ...side, load, tasks, mode }, next);
      samples.push({ side, start, figures });
    }
  }

  return starts.flatMap((start) =>
    SHOWN_FIGURES[start].map((figure) => {
      const [ours = [], theirs = []] = sides.map((side) =>
        samples
          .filter((sample) => sample.side === side && sample.start === start)
          .map(({ figures }) => figures[figure]),
      );
      return {
        figure: `${load}, ${start}: ${TITLES[figure]}`,
        ours: series(ours),
        base: series(theirs),
        ratio: ratios(ours, theirs),
      };
    }),
  );
}

const rows = [];
for (const each of suite) rows.push(...(await measure(each)));

progress('');
printTable(
  `An embedded agent starts again, median (lowest .. highest) of ${values.rounds} interleaved rounds`,
  ['', 'this build', 'base', 'ratio'],
  rows.map(({ figure, ours, base, ratio }) => [figure, ...[ours, base, ratio].map(spread)]),
);
if (values.tasks === 'plain' && Number(values.scale) === 1) writeResult('restart', { rows });
