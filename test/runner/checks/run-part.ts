/** Runs the commands of one part, and decides what the part has shown. */
import { spawn, spawnSync } from 'node:child_process';
import { delimiter } from 'node:path';
import { packageRoot } from '../../support/package-root.ts';
import { SKIPPED_HEADING } from '../reporter.ts';
import { lacksRequiredTool } from '../required-tools.ts';
import { CANNOT_RUN, getFullName, type Member, type Part } from './part.ts';
import type { Run } from './record.ts';
import { keepFailedSeeds, planRounds } from './seeds.ts';
import { hasTool } from './tools.ts';

/** The summary of the tests and the list of failed seeds are within this end of a part's output. */
const TAIL_CHARACTERS = 100_000;
const MAX_PRINTED_SEEDS = 20;
const WORST_FIRST = ['failed', 'skipped', 'passed'] as const;

export interface PartOptions {
  readonly write: (text: string) => void;
  /** A monotonic clock in milliseconds. */
  readonly now: () => number;
  /** The file to which a new seed is added when it fails. */
  readonly foundSeedsFile: string;
  /** Aborts when the runner is interrupted. The reason is the name of the signal, such as SIGINT. */
  readonly interruption: AbortSignal;
  /** The folder of the `node` that the part and all its programs will use. */
  readonly nodeFolder: string;
}

export type Verdict = Pick<Run, 'outcome' | 'why' | 'seeds' | 'skippedTests'>;
type MemberVerdict = Verdict & { readonly name: string };

/** A skip counts as a failure if its reason names a tool that CI has installed. */
const skip = (why: string): Verdict => ({
  outcome: lacksRequiredTool(why) ? 'failed' : 'skipped',
  why,
});

const listMissing = (tools: readonly string[] = []): string =>
  tools.filter((tool) => !hasTool(tool)).join(', ');

/**
 * Runs all members of a part, even after one of them has failed. Returns null after an interruption,
 * because an exit code then says nothing.
 */
export async function runPart(part: Part, options: PartOptions): Promise<Verdict | null> {
  if (!('members' in part)) return runMember(part, part.name, options);

  const verdicts: MemberVerdict[] = [];
  for (const member of part.members) {
    const fullName = getFullName(part, member);
    options.write(`\n--- ${fullName}: ${member.what}\n`);
    const verdict = await runMember(member, fullName, options);
    if (verdict === null) return null;

    options.write(`--- ${fullName}: ${verdict.outcome}\n`);
    verdicts.push({ ...verdict, name: member.name });
  }
  return combine(verdicts);
}

/** A part has the worst outcome of its members, so it has passed only if all of them have passed. */
function combine(verdicts: readonly MemberVerdict[]): Verdict {
  const outcomes = verdicts.map(({ outcome }) => outcome);
  const outcome = WORST_FIRST.find((each) => outcomes.includes(each)) ?? 'skipped';

  const joinByMember = (field: 'why' | 'seeds'): string =>
    verdicts.flatMap((each) => (each[field] ? `${each.name}: ${each[field]}` : [])).join('; ');
  const why = joinByMember('why');
  const seeds = joinByMember('seeds');
  const skippedTests = verdicts.flatMap((each) => each.skippedTests ?? []);

  return {
    outcome,
    ...(why !== '' && { why }),
    ...(seeds !== '' && { seeds }),
    ...(skippedTests.length > 0 && { skippedTests }),
  };
}

async function runMember(
  member: Member,
  fullName: string,
  options: PartOptions,
): Promise<Verdict | null> {
  const { write, now, foundSeedsFile, interruption } = options;
  const missing = listMissing(member.tools);
  if (missing !== '') return skip(`this machine lacks ${missing}`);

  let verdict = skip('the fuzzer has neither seeds nor minutes');
  const usedSeeds: string[] = [];
  for (const { seeds, hasNewSeeds } of planRounds(member, now)) {
    if (seeds !== undefined) write(`SEEDS=${seeds}\n`);
    const ending = await execute(member, seeds, options);
    if (interruption.aborted) return null;

    usedSeeds.push(...(seeds === undefined ? ending.printedSeeds : [seeds]));
    verdict = judge(member, ending);
    if (verdict.outcome === 'failed' && hasNewSeeds && seeds !== undefined) {
      const kept = keepFailedSeeds(foundSeedsFile, fullName, seeds, ending.stdout);
      write(`=== These seeds are now in found-seeds.json, which you should commit: ${kept}\n`);
    }
    if (verdict.outcome !== 'passed') break;
  }

  return usedSeeds.length === 0 ? verdict : { ...verdict, seeds: usedSeeds.join(',') };
}

interface Ending {
  /** The exit code, or a sentence if the program was killed or could not start. */
  exit: number | string;
  stdout: string;
  stderr: string;
  readonly printedSeeds: Set<string>;
}

function execute(member: Member, seeds: string | undefined, options: PartOptions): Promise<Ending> {
  const { write, nodeFolder, interruption } = options;
  const [program, ...args] = member.command;
  const PATH = `${nodeFolder}${delimiter}${process.env['PATH']}`;
  const child = spawn(program, args, {
    cwd: packageRoot(),
    env: { ...process.env, TEST_PACKAGE: '1', ...member.env, PATH, SEEDS: seeds },
    stdio: ['ignore', 'pipe', 'pipe'],
  });

  // A terminal sends the SIGINT of Ctrl-C to the part too, but `kill` reaches only the runner.
  const passSignalOn = (): void => {
    if (interruption.reason === 'SIGTERM' && child.pid !== undefined) terminateTree(child.pid);
  };
  interruption.addEventListener('abort', passSignalOn);

  const ending: Ending = { exit: 0, stdout: '', stderr: '', printedSeeds: new Set() };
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
  }).finally(() => interruption.removeEventListener('abort', passSignalOn));
}

/** Sends SIGTERM to a process and to its descendants, because a shell does not pass signals on. */
function terminateTree(pid: number): void {
  const { stdout } = spawnSync('pgrep', ['-P', String(pid)], { encoding: 'utf8' });
  try {
    process.kill(pid, 'SIGTERM');
  } catch {
    // The process has already ended.
  }
  for (const child of stdout?.match(/\d+/g) ?? []) terminateTree(Number(child));
}

function judge(member: Member, { exit, stdout, stderr }: Ending): Verdict {
  if (exit === CANNOT_RUN) return skip(stderr.trimEnd().split('\n').at(-1) ?? '');
  if (exit !== 0)
    return { outcome: 'failed', why: typeof exit === 'number' ? `exit code ${exit}` : exit };

  const missing = listMissing(member.toolsOfSomeTests);
  if (missing !== '') return skip(`only some tests ran, because this machine lacks ${missing}`);

  const skippedTests = readSkippedTests(stdout);
  if (skippedTests.length === 0) return { outcome: 'passed' };
  return /^0 passed, 0 failed/m.test(stdout)
    ? skip(skippedTests.join('; '))
    : { outcome: 'passed', skippedTests };
}

/** Reads the list of skipped tests that test/runner/reporter.ts prints. */
function readSkippedTests(stdout: string): string[] {
  const lists = stdout.split(SKIPPED_HEADING).slice(1);
  return lists
    .flatMap((list) => (list.split('\n\n')[0] ?? '').split('\n'))
    .map((line) => line.trim())
    .filter((line) => line !== '');
}
