/**
 * The command that plants each known bug, and fails if no checker detects the bug.
 *
 * A mutant refers to a test by the beginning of its title. Only that test runs, and only its own
 * failure counts. A check that never ends also counts as a catch, and is reported as `hung`.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { printTable, progress } from '../support/report.ts';
import { type Campaign, campaign } from './campaign.ts';
import { MUTANTS } from './mutants.ts';

const USAGE = `usage: node test/mutation/main.ts [--only ID,ID] [--every] [--jobs 2] [--no-control] [--list]
  --only        mutants whose id contains one of these
  --every       run all checkers of a mutant, even after one has detected it
  --no-control  do not run the checkers on unmodified code first`;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      only: { type: 'string' },
      every: { type: 'boolean', default: false },
      jobs: { type: 'string', default: '2' },
      'no-control': { type: 'boolean', default: false },
      list: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    process.stdout.write(`${USAGE}\n`);
    return 0;
  }

  const wanted = values.only?.split(',');
  const mutants = MUTANTS.filter(
    (mutant) => wanted === undefined || wanted.some((part) => mutant.id.includes(part)),
  );
  if (mutants.length === 0) throw new Error(`no mutant's id contains ${values.only}`);
  if (values.list) {
    for (const mutant of mutants) process.stdout.write(`${mutant.id}: ${mutant.why}\n`);
    return 0;
  }

  const jobs = Number(values.jobs);
  if (!Number.isInteger(jobs) || jobs < 1)
    throw new Error(`--jobs must be a whole number, got ${values.jobs}`);

  const directory = mkdtempSync(join(tmpdir(), 'quorate-mutants-'));
  try {
    const done = await campaign(mutants, {
      directory,
      jobs,
      every: values.every,
      control: !values['no-control'],
      log: progress,
    });
    report(done);
    return done.survivors.length === 0 ? 0 : 1;
  } finally {
    rmSync(directory, { recursive: true, force: true });
  }
}

function report({ control, results, survivors, ms }: Campaign): void {
  printTable(
    'mutants',
    ['mutant', 'killed by', 's', 'message'],
    results.map(({ mutant, killedBy, asked, ms: took }) => {
      const killer = asked.find((verdict) => verdict.checker === killedBy);
      return [
        mutant.id,
        killedBy?.slice(0, 60) ?? 'NOBODY',
        (took / 1000).toFixed(1),
        (killer?.text ?? '').slice(0, 70),
      ];
    }),
  );

  const controlMs = control.reduce((sum, verdict) => sum + verdict.ms, 0);
  process.stdout.write(
    `${results.length - survivors.length} of ${results.length} mutants killed; control: ${control.length} checkers passed in ${(controlMs / 1000).toFixed(0)} s; ` +
      `${(ms / 1000).toFixed(0)} s in all${survivors.length === 0 ? '' : `; SURVIVED: ${survivors.join(', ')}`}\n`,
  );
}

main().then(
  (code) => {
    process.exitCode = code;
  },
  (error: unknown) => {
    process.stderr.write(`${error instanceof Error ? error.message : String(error)}\n${USAGE}\n`);
    process.exitCode = 2;
  },
);
