/** Runs the selected parts, and records what each part has shown. */
import { appendFileSync } from 'node:fs';
import { changeMembers, listMembers, type Part } from './part.ts';
import { type CheckRecord, isPassOf, type Run, type Setup } from './record.ts';
import { type PartOptions, runPart } from './run-part.ts';
import { formatRerun } from './status.ts';

/** A part, and how the part is going to be run. */
export interface Job {
  readonly part: Part;
  readonly setup: Setup;
  readonly nodeFolder: string;
}

export interface RunOptions extends Omit<PartOptions, 'nodeFolder'> {
  readonly record: CheckRecord;
  /** The commit under which the runs are recorded. */
  readonly commit: string;
  /** A part that has already passed on one of these commits is left out. */
  readonly trustedCommits: readonly string[];
  /** A file to which a line with the outcome and duration of each part is added, for .ci/run. */
  readonly reportFile?: string | undefined;
}

/**
 * Runs the parts that have not passed yet. A failed part does not stop the others, so one run shows
 * all failures. Returns true if no part has failed, and the run was not interrupted.
 */
export async function runParts(jobs: readonly Job[], options: RunOptions): Promise<boolean> {
  const due = jobs.filter((job) => !hasPassed(job, options));
  const earlier = jobs.filter((job) => !due.includes(job));
  const isInBackground = (job: Job) => due.some(({ part }) => part.name === job.part.runsBeside);

  const runs: Run[] = [];
  for (const job of due.filter((each) => !isInBackground(each))) {
    const beside = due.filter(({ part }) => part.runsBeside === job.part.name);
    const ended = await Promise.all([runJob(job, options), runInBackground(beside, options)]);
    runs.push(...ended.flat().filter((run) => run !== null));
  }

  return summarize(runs, earlier, options);
}

/**
 * Runs the parts in their order, and passes over each part whose last duration does not fit into
 * the remaining minutes. The first part that this machine can run is exempt, because a part that is
 * longer than the whole budget would otherwise never get its turn.
 */
export async function runRotation(
  jobs: readonly Job[],
  minutes: number,
  options: RunOptions,
): Promise<boolean> {
  const { record, now, write } = options;
  const endsAt = now() + minutes * 60_000;

  const runs: Run[] = [];
  for (const job of jobs) {
    const passes = record.listRuns(job.part.name).filter((run) => isPassOf(run, {}));
    const expectedMs = (passes.at(-1)?.seconds ?? 0) * 1000;
    const isFirst = runs.every(({ outcome }) => outcome === 'skipped');
    if (!isFirst && now() + expectedMs >= endsAt) continue;

    const run = await runJob(job, options);
    if (run !== null) runs.push(run);
  }

  write(`\n${jobs.length - runs.length} of ${jobs.length} parts wait for the next rotation.\n`);
  return summarize(runs, [], options);
}

function hasPassed({ part, setup }: Job, { record, trustedCommits }: RunOptions): boolean {
  if (setup.narrowedBy !== undefined || record.findOpenFailure(part.name) !== undefined)
    return false;
  return record
    .listRuns(part.name)
    .some((run) => trustedCommits.includes(run.commit ?? '') && isPassOf(run, setup));
}

/** Each part's output is written in one piece, so that it does not mix with the other output. */
async function runInBackground(jobs: readonly Job[], options: RunOptions): Promise<(Run | null)[]> {
  const runs: (Run | null)[] = [];
  for (const job of jobs) {
    const output: string[] = [];
    const part = changeMembers(job.part, (member) => ({
      ...member,
      command: ['nice', '-n', '19', ...member.command],
    }));
    runs.push(await runJob({ ...job, part }, { ...options, write: (text) => output.push(text) }));
    options.write(output.join(''));
  }
  return runs;
}

/** Runs and records one part. After an interruption, nothing is recorded, and the result is null. */
async function runJob({ part, setup, nodeFolder }: Job, options: RunOptions): Promise<Run | null> {
  const { write, now, record, commit, reportFile, interruption } = options;
  if (interruption.aborted) return null;

  write(`\n=== ${part.name}, on Node.js ${setup.node}: ${part.what}\n`);
  const startedAt = new Date().toISOString();
  const startedMs = now();
  const verdict = await runPart(part, { ...options, nodeFolder });
  if (verdict === null) return null;

  const seconds = Math.round((now() - startedMs) / 1000);
  const run = {
    part: part.name,
    release: record.release,
    commit,
    ...setup,
    startedAt,
    seconds,
    ...verdict,
  };
  record.add(run);

  if (reportFile !== undefined) appendFileSync(reportFile, formatOutcome(run));
  if (run.outcome === 'skipped') write(`=== SKIPPED ${part.name}: ${run.why}\n`);
  if (run.outcome === 'failed')
    write(`=== FAILED ${part.name}: ${run.why}. To run it again: ${formatRerun(run)}\n`);
  if (run.outcome === 'failed' && listMembers(part).length > 1)
    write('=== To run only one of its members, add MEMBER= and the name of that member.\n');
  return run;
}

function formatOutcome({ part, outcome, seconds, why, skippedTests }: Run): string {
  const remark = why ?? (skippedTests && `${skippedTests.length} of its tests were SKIPPED`);
  return `${outcome.padEnd(7)}  ${part}, ${seconds} s${remark ? `: ${remark}` : ''}\n`;
}

function summarize(runs: readonly Run[], earlier: readonly Job[], options: RunOptions): boolean {
  const { write, interruption } = options;
  const count = (outcome: Run['outcome']) => runs.filter((run) => run.outcome === outcome).length;

  write(`\n${runs.map(formatOutcome).join('')}`);
  for (const { part } of earlier) write(`earlier  ${part.name}\n`);
  if (earlier.length > 0)
    write('The parts marked as earlier had already passed. To run them anyway, add AGAIN=1.\n');

  if (interruption.aborted) {
    write('The run was INTERRUPTED. To continue, type the same command again.\n');
    return false;
  }

  // CI parses this line, so it must contain nothing else.
  write(
    `${count('passed') + earlier.length} passed, ${count('failed')} failed, ${count('skipped')} skipped\n`,
  );
  return count('failed') === 0;
}
