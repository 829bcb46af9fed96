import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { TaskRequest } from '../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../src/protocol/schemas/tasks.ts';
import { LocalCluster } from '../support/local-cluster.ts';
import { SimRandom } from '../support/simulated/random.ts';
import { createWait } from '../support/wait.ts';

/**
 * Runs random process trees on a real worker and ends them in random ways. Checks that no process
 * or zombie is left, that no final output line is lost, and that the reported outcome is correct.
 * Usage: node test/chaos/programs.ts [programs] [seed]
 */

const WAIT_MS = 120_000;
const until = createWait({ withinMs: WAIT_MS, everyMs: 50 });
/** A leftover process that ignores SIGTERM makes a stopping worker wait this long. */
const GRACE_MS = 10_000;
const AT_ONCE = 25;
const NODE = 'programs';

/**
 * Background processes that a program leaves running. `SLEEP` stands for a sleep that is identified
 * by its duration.
 */
const LEFTOVERS = [
  '(SLEEP &)',
  '(setsid SLEEP < /dev/null > /dev/null 2>&1 &)',
  'setsid -f SLEEP',
  '(exec <&- >&- 2>&-; setsid setsid -f SLEEP)',
  '(trap "" TERM HUP INT; SLEEP &)',
  '(setsid bash -c \'trap "" TERM; SLEEP; SLEEP; SLEEP\' &)',
  "(bash -c 'kill -STOP $$; SLEEP' &)",
  'SLEEP | cat &',
  'cat < <(SLEEP) &',
] as const;

/** The possible positions of the working process in the process tree. */
const PROCESS_POSITIONS = [
  'eval "$WORK"',
  'bash -c "$WORK"; true',
  'bash -c "$WORK" | cat',
  '(bash -c "$WORK") & wait',
  'setsid -w bash -c "$WORK"; true',
  'timeout 1h bash -c "$WORK"; true',
] as const;

/** `itself` means that the program exits. In the other cases it is terminated. */
type End = 'itself' | 'timeout' | 'cancel' | 'workerStops' | 'workerIsKilled';

interface Plan {
  readonly id: string;
  readonly outcome: End;
  readonly request: TaskRequest & { readonly id: string };
  /** Ignores SIGTERM: only SIGKILL ends it, and it writes no last line. */
  readonly ignoresSigterm: boolean;
  readonly code: number;
  readonly signal: number;
  readonly lines: number;
  /** A part of the command line of each process that it starts. */
  readonly mark: string;
  readonly description: string;
}

export interface ProgramsReport {
  readonly programs: number;
  readonly ends: Readonly<Record<End, number>>;
}

/** Throws at the first violation. The error includes the program's script. */
export async function runPrograms(
  programs: number,
  seed: number,
  note: (line: string) => void,
): Promise<ProgramsReport> {
  const random = new SimRandom(seed, 'programs');
  const directory = mkdtempSync(join(tmpdir(), 'quorate-programs-'));
  const cluster = await LocalCluster.start({
    managers: 1,
    workers: [],
    directory,
    workerArgs: ['--slots', String(AT_ONCE), '--drain-timeout', '0s'],
  });
  cluster.restartOnExit = true;

  const ends: Record<End, number> = {
    itself: 0,
    timeout: 0,
    cancel: 0,
    workerStops: 0,
    workerIsKilled: 0,
  };
  try {
    for (let first = 0; first < programs; first += AT_ONCE) {
      const workerEnd: End = random.fraction() < 0.5 ? 'workerStops' : 'workerIsKilled';
      const plans = Array.from({ length: Math.min(AT_ONCE, programs - first) }, (_, at) =>
        draw(random, `p${seed}-${first + at}`, first + at, workerEnd, directory),
      );
      for (const { outcome } of plans) ends[outcome] += 1;
      await round(cluster, plans, workerEnd, directory);
      note(
        `${first + plans.length} of ${programs} programs; the worker ${workerEnd === 'workerStops' ? 'was stopped' : 'was killed'}`,
      );
    }

    cluster.assertNobodyDied();
    return { programs, ends };
  } finally {
    await cluster.close();
    // After a failure, kill the processes of all programs of this run.
    for (const pid of processes(`9${process.pid}.0`)) kill(pid);
    rmSync(directory, { recursive: true, force: true, maxRetries: 3 });
  }
}

function pick<T>(random: SimRandom, from: readonly T[]): T {
  return from[Math.floor(random.fraction() * from.length)] as T;
}

function draw(random: SimRandom, id: string, at: number, workerEnd: End, directory: string): Plan {
  const outcome = pick(random, [
    'itself',
    'itself',
    'itself',
    'timeout',
    'cancel',
    workerEnd,
  ] as const);
  const ignoresSigterm = outcome !== 'itself' && random.fraction() < 0.25;
  const code = random.fraction() < 0.5 ? 0 : 1 + Math.floor(random.fraction() * 255);
  const signal =
    outcome === 'itself' && random.fraction() < 0.3
      ? pick(random, [1, 6, 9, 11, 15, 34, 50, 64])
      : 0;
  const lines = random.fraction() < 0.3 ? Math.floor(random.fraction() * 50_000) : 0;
  const mark = `9${process.pid}.${String(at + 1).padStart(6, '0')}`;
  const leftovers = Array.from({ length: Math.floor(random.fraction() * 3) }, () =>
    pick(random, LEFTOVERS),
  );

  const file = join(directory, id);
  const last = `seq ${lines}; echo "last ${id}"`;
  const work = ignoresSigterm
    ? `trap "" TERM; touch ${file}.up; while :; do sleep ${mark}; done`
    : `trap '${last} 2> /dev/null; echo > ${file}.saved; exit' TERM; touch ${file}.up; sleep ${mark} & wait`;
  const body =
    outcome === 'itself'
      ? `${last}${random.fraction() < 0.5 ? ' >&2' : ''}; ${signal === 0 ? `exit ${code}` : `kill -${signal} $$; sleep ${mark}`}`
      : pick(random, PROCESS_POSITIONS);
  const script = [`: ${mark}`, ...leftovers, body]
    .map((part) => part.replaceAll('SLEEP', `sleep ${mark}`))
    .join('\n');

  return {
    id,
    outcome,
    ignoresSigterm,
    code,
    signal,
    lines,
    mark,
    description: `${id}, ended by ${outcome}:\n${script}\nWORK=${work}`,
    request: {
      id,
      run: { type: 'exec', argv: ['bash', '-c', script], env: { WORK: work } },
      maxAttempts: 1,
      stopTimeout: ignoresSigterm ? 300 : GRACE_MS,
      resources: { cpuMillis: 0, memoryMiB: 0 },
      ...(outcome === 'timeout' ? { timeout: 2000 } : {}),
    },
  };
}

async function round(
  cluster: LocalCluster,
  plans: readonly Plan[],
  workerEnd: End,
  directory: string,
): Promise<void> {
  const { client } = cluster;
  const worker = cluster.startWorker(NODE);
  await worker.ready;
  await client.submitMany(plans.map(({ request }) => request));

  const up = (plan: Plan): boolean => existsSync(join(directory, `${plan.id}.up`));
  const staying = plans.filter(({ outcome }) => outcome === workerEnd);
  await Promise.all(
    plans.map(async (plan) => {
      if (plan.outcome === workerEnd) {
        await until(`${plan.description}\nto run`, () => up(plan));
        return;
      }
      if (plan.outcome === 'cancel') {
        await until(`${plan.description}\nto run`, () => up(plan));
        await client.cancel(plan.id);
      }
      const task = await client.waitFor(plan.id, { timeout: WAIT_MS });
      // A timeout may come before the program was ready for it.
      judge(plan, task, plan.outcome !== 'timeout' || up(plan));
      const left = processes(plan.mark);
      if (left.length > 0)
        throw broken(plan, `has ended, but left the processes ${left.join(', ')} running`);
    }),
  );

  const zombies = zombiesBelow(worker.pid);
  if (zombies.length > 0) throw new Error(`the worker has zombies: ${zombies.join(', ')}`);

  if (workerEnd === 'workerStops') await cluster.stopOne(worker, WAIT_MS);
  else await cluster.kill(worker);
  await until(`the programs of a worker that ${workerEnd}`, () =>
    staying.every(({ mark }) => processes(mark).length === 0),
  );

  for (const plan of staying) {
    if (!plan.ignoresSigterm && !existsSync(join(directory, `${plan.id}.saved`)))
      throw broken(plan, 'was not given time to save its work');
    if (workerEnd !== 'workerStops') continue;
    const task = await client.getTask(plan.id);
    if (task.state !== 'failed' || task.attempts.at(-1)?.outcome !== 'lost')
      throw broken(plan, `did not fail with its only attempt: ${JSON.stringify(task)}`);
  }
}

function getExpectedEnd({ outcome, signal, code }: Plan): { state: string; outcome: string } {
  if (outcome === 'timeout') return { state: 'failed', outcome: 'timedOut' };
  if (outcome === 'cancel') return { state: 'cancelled', outcome: 'cancelled' };
  if (signal > 0 || code > 0) return { state: 'failed', outcome: 'failed' };
  return { state: 'succeeded', outcome: 'succeeded' };
}

/** Checks that the cluster reports the actual outcome. */
function judge(plan: Plan, task: TaskView, lastLine: boolean): void {
  const { outcome, ignoresSigterm, code, signal, lines, id } = plan;
  const reported = {
    state: task.state,
    outcome: task.attempts.at(-1)?.outcome,
    exitCode: task.result?.exitCode,
    signal: task.result?.signal,
  };
  const wanted = getExpectedEnd(plan);
  if (reported.state !== wanted.state || reported.outcome !== wanted.outcome)
    throw broken(plan, `was wrongly reported as ${JSON.stringify(reported)}`);

  if (outcome === 'itself') {
    const number = reported.signal == null ? 0 : SIGNAL_NUMBERS[reported.signal];
    const hasExitCode = reported.exitCode === code && reported.signal === null;
    // Real-time signals, from 34 on, are reported as an exit code.
    const hasSignal = signal >= 34 ? reported.exitCode === 128 + signal : number === signal;
    const fits = signal === 0 ? hasExitCode : hasSignal;
    if (!fits) throw broken(plan, `was wrongly reported as ${JSON.stringify(reported)}`);
  }

  const output = task.result?.output ?? '';
  if (
    !ignoresSigterm &&
    lastLine &&
    !output.includes(`${lines > 0 ? `${lines}\n` : ''}last ${id}\n`)
  )
    throw broken(plan, `lost its last line: ${JSON.stringify(output.slice(-200))}`);
}

const SIGNAL_NUMBERS: Record<string, number> = {
  SIGHUP: 1,
  SIGABRT: 6,
  SIGKILL: 9,
  SIGSEGV: 11,
  SIGTERM: 15,
};

const broken = (plan: Plan, how: string): Error =>
  new Error(`a program ${how}\n${plan.description}`);

interface Process {
  readonly pid: number;
  readonly parent: number;
  readonly state: string;
}

function listProcesses(): Process[] {
  return readdirSync('/proc').flatMap((name) => {
    if (!/^\d+$/.test(name)) return [];
    const [, state, parent] = /.*\) (\S) (\d+)/s.exec(readText(`/proc/${name}/stat`)) ?? [];
    return state === undefined ? [] : [{ pid: Number(name), parent: Number(parent), state }];
  });
}

/** A process may exit while it is being inspected. */
function readText(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}

const processes = (mark: string): number[] =>
  listProcesses().flatMap(({ pid, state }) =>
    state !== 'Z' && readText(`/proc/${pid}/cmdline`).includes(mark) ? [pid] : [],
  );

function kill(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // It has ended.
  }
}

function zombiesBelow(root: number): number[] {
  const known = listProcesses();
  const below = new Set([root]);
  for (let size = 0; size !== below.size;) {
    size = below.size;
    for (const { pid, parent } of known) if (below.has(parent)) below.add(pid);
  }
  return known.filter(({ pid, state }) => state === 'Z' && below.has(pid)).map(({ pid }) => pid);
}

if (process.argv[1] === import.meta.filename) {
  const programs = Number(process.argv[2] ?? process.env['PROGRAMS'] ?? 500);
  const seed = Number(process.argv[3] ?? process.env['SEEDS'] ?? Date.now() % 1_000_000);
  process.stdout.write(`seed ${seed}\n`);
  const { ends } = await runPrograms(programs, seed, (line) => process.stdout.write(`${line}\n`));
  process.stdout.write(
    `${programs} programs kept every promise: ${Object.entries(ends)
      .map(([end, count]) => `${count} ${end}`)
      .join(', ')}\n`,
  );
}
