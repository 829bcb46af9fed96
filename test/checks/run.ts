/** Runs parts one after the other, and records what each part has shown. */
import { spawn } from 'node:child_process';
import { appendFileSync } from 'node:fs';
import { LEFT_OUT, SKIPPED_HEADING } from '../reporter.js';
import { lacksRequiredTool } from '../required-tools.js';
import { packageRoot } from '../support/package-root.js';
import { CANNOT_RUN, type Part } from './part.js';
import { type CheckRecord, describeRuns, findPass, type Run } from './record.js';
import { drawSeeds, keepFailedSeeds } from './seeds.js';
import { hasTool } from './tools.js';

/** A part with random seeds explores something new in each run, so its pass lasts only one night. */
const RANDOM_PASS_MS = 20 * 3_600_000;
/** The summary of the tests and the list of failed seeds are within this end of a part's output. */
const TAIL_CHARACTERS = 100_000;
const MAX_PRINTED_SEEDS = 20;

export interface RunOptions {
  readonly write: (text: string) => void;
  readonly record: CheckRecord;
  readonly getHash: (part: Part) => string;
  /** Whether a part that has already passed on this code is left out. */
  readonly trustsRecord: boolean;
  /** The tier that the user has named, which decides the size of the parts. */
  readonly tier?: string | undefined;
  /** The file to which a random seed is added when it fails. */
  readonly foundSeedsFile: string;
  /** A file to which a line with the outcome and duration of each part is added, for .ci/run. */
  readonly reportFile?: string | undefined;
}

type Verdict = Pick<Run, 'outcome' | 'why' | 'seeds' | 'skippedTests'>;

/** A failed part does not stop the others, so one run shows all failures. Returns true if none failed. */
export async function runParts(parts: readonly Part[], options: RunOptions): Promise<boolean> {
  const { write, record, reportFile } = options;
  const tier = options.tier === undefined ? '' : ` TIER=${options.tier}`;
  const lines: string[] = [];
  const counts = { passed: 0, skipped: 0, failed: 0 };
  for (const [at, part] of parts.entries()) {
    const hash = options.getHash(part);
    const earlier = record.listRuns(part.name, hash);
    if (options.trustsRecord && isSettled(part, earlier)) {
      counts.passed += 1;
      lines.push(`earlier  ${part.name}: ${describeRuns(earlier)} on this code`);
      continue;
    }
    write(`\n=== ${at + 1}/${parts.length} ${part.name}: ${part.what}\n`);
    const startedAt = new Date().toISOString();
    const startedMs = performance.now();
    const verdict = await runPart(part, options);
    const seconds = Math.round((performance.now() - startedMs) / 1000);
    record.add({ part: part.name, hash, startedAt, seconds, ...verdict });
    const { outcome, why, skippedTests } = verdict;
    counts[outcome] += 1;
    const remark = why ?? (skippedTests && `${skippedTests.length} of its tests were SKIPPED`);
    lines.push(`${outcome.padEnd(7)}  ${part.name}, ${seconds} s${remark ? `: ${remark}` : ''}`);
    if (reportFile !== undefined) appendFileSync(reportFile, `${lines.at(-1)}\n`);
    if (outcome === 'skipped') write(`=== SKIPPED ${part.name}: ${why}\n`);
    if (outcome === 'failed')
      write(
        `=== FAILED ${part.name}: ${why}. To run it again: make check ONLY=${part.name}${tier}\n`,
      );
  }
  write(`\n${lines.join('\n')}\n`);
  if (lines.some((line) => line.startsWith('earlier')))
    write('The parts marked as earlier did not run now. To run them anyway, add AGAIN=1.\n');
  // CI parses this line, so it must contain nothing else.
  write(`${counts.passed} passed, ${counts.failed} failed, ${counts.skipped} skipped\n`);
  return counts.failed === 0;
}

function isSettled(part: Part, runs: readonly Run[]): boolean {
  const pass = findPass(runs);
  if (pass === null) return false;
  return !part.seeds?.random || Date.now() - Date.parse(pass.startedAt) < RANDOM_PASS_MS;
}

/** A skip counts as a failure if its reason names a tool that CI has installed. */
const skip = (why: string): Verdict => ({
  outcome: lacksRequiredTool(why) ? 'failed' : 'skipped',
  why,
});

const listMissing = (tools: readonly string[] = []): string =>
  tools.filter((tool) => !hasTool(tool)).join(', ');

async function runPart(part: Part, { write, foundSeedsFile }: RunOptions): Promise<Verdict> {
  const missing = listMissing(part.tools);
  if (missing !== '') return skip(`this machine lacks ${missing}`);

  const given = part.seeds && drawSeeds(part.seeds);
  if (given !== undefined) write(`SEEDS=${given}\n`);
  const ending = await execute(part, given, write);
  const seeds = given ?? [...ending.printedSeeds].join(',');
  const verdict = judge(part, ending);
  if (verdict.outcome === 'failed') {
    const kept = keepFailedSeeds(foundSeedsFile, part, readFailedSeeds(ending.stdout));
    if (kept.length > 0)
      write(`=== These seeds are now in found-seeds.json, which you should commit: ${kept}\n`);
  }
  return seeds === '' ? verdict : { ...verdict, seeds };
}

interface Ending {
  /** The exit code, or a sentence if the program was killed or could not start. */
  exit: number | string;
  stdout: string;
  stderr: string;
  readonly printedSeeds: Set<string>;
}

function execute(part: Part, seeds: string | undefined, write: RunOptions['write']) {
  const [program, ...args] = part.command;
  const ending: Ending = { exit: 0, stdout: '', stderr: '', printedSeeds: new Set() };
  const child = spawn(program === 'node' ? process.execPath : program, args, {
    cwd: packageRoot(),
    env: { ...process.env, ...part.env, SEEDS: seeds },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  for (const stream of ['stdout', 'stderr'] as const)
    child[stream].setEncoding('utf8').on('data', (text: string) => {
      write(text);
      ending[stream] = (ending[stream] + text).slice(-TAIL_CHARACTERS);
      for (const [seed] of text.matchAll(/(?<=\bseed[= ])\d+/gi))
        if (ending.printedSeeds.size < MAX_PRINTED_SEEDS) ending.printedSeeds.add(seed);
    });
  return new Promise<Ending>((resolve) => {
    child.once('error', (error) => resolve({ ...ending, exit: error.message }));
    child.once('close', (code, signal) =>
      resolve({ ...ending, exit: code ?? `ended by ${signal}` }),
    );
  });
}

function judge(part: Part, { exit, stdout, stderr }: Ending): Verdict {
  if (exit === CANNOT_RUN) return skip(stderr.trimEnd().split('\n').at(-1) ?? '');
  if (exit !== 0)
    return { outcome: 'failed', why: typeof exit === 'number' ? `exit code ${exit}` : exit };
  const missing = listMissing(part.toolsOfSomeTests);
  if (missing !== '') return skip(`only some tests ran, because this machine lacks ${missing}`);
  const skippedTests = readSkippedTests(stdout);
  if (skippedTests.length === 0) return { outcome: 'passed' };
  return /^0 passed, 0 failed/m.test(stdout)
    ? skip(skippedTests.join('; '))
    : { outcome: 'passed', skippedTests };
}

/** Reads the list of test/reporter.ts, without the tests that other parts run. */
function readSkippedTests(stdout: string): string[] {
  const lists = stdout.split(SKIPPED_HEADING).slice(1);
  return lists
    .flatMap((list) => (list.split('\n\n')[0] ?? '').split('\n'))
    .map((line) => line.trim())
    .filter(
      (line) => line !== '' && !Object.values(LEFT_OUT).some((each) => line.startsWith(each)),
    );
}

/** Reads the line of test/sim/main.ts, such as `failed seeds: 17 (retries), 40 (deadlines)`. */
function readFailedSeeds(stdout: string): number[] {
  const line = /^failed seeds: (.*)$/m.exec(stdout)?.[1] ?? '';
  return Array.from(line.matchAll(/(\d+) \(/g), ([, seed]) => Number(seed));
}
