/**
 * Thousands of workers at three managers: idle ones, ones that work through a million no-op tasks
 * while the leader is killed, and how long all are away after a leader's death. `node
 * bench/fleet.ts [--idle 10000] [--workers 5000] [--slots 10] [--tasks 1000000] [--only
 * idle,deaths,silence,tasks,tls,machines] [--manager-cpu 0.25]`. `--manager-cpu` holds each
 * manager to that share of a core. The run fails on an unwanted election, a lost node or a failed task.
 * If nodes were lost after the workers' own process had stalled, the run reports that stall instead.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { QuorateClient } from '../src/client/index.ts';
import { waitFor } from '../test/support/processes.ts';
import { number, printTable, progress, series, spread } from '../test/support/report.ts';
import { limitCpu } from './support/cpu-limit.ts';
import { Fleet, type FleetCluster, MAX_STALL_MS, WATCHED } from './support/fleet.ts';
import type { LongPass } from './support/long-passes.ts';
import { QuorateProcesses } from './support/quorate.ts';

const { values } = parseArgs({
  options: {
    idle: { type: 'string', default: '10000' },
    workers: { type: 'string', default: '5000' },
    slots: { type: 'string', default: '10' },
    tasks: { type: 'string', default: '1000000' },
    rest: { type: 'string', default: '20' },
    deaths: { type: 'string', default: '3' },
    'manager-cpu': { type: 'string' },
    only: { type: 'string', default: 'idle,deaths,silence,tasks,tls,machines' },
  },
});

const idle = Number(values.idle);
const workers = Number(values.workers);
const slots = Number(values.slots);
const tasks = Number(values.tasks);
const deaths = Number(values.deaths);
const managerCpu = values['manager-cpu'] === undefined ? null : Number(values['manager-cpu']);

const ARRAY = 100;
const CALLERS = 4;
const TASKS_WITHIN_MS = 1_800_000;
const POLL_MS = 250;
const PROGRESS_MS = 5000;
/** How long after a worker the leader dies: shortly before the node's lease can expire. */
const LEADER_DIES_MS = 4000;

const rows: [what: string, measured: string, goal: string][] = [];
const note = (what: string, measured: string, goal = ''): void => {
  rows.push([what, measured, goal]);
  progress(`${what}: ${measured}`);
};

function createFleet(cluster: FleetCluster): Fleet {
  if (managerCpu !== null) for (const id of [1, 2, 3]) limitCpu(cluster.pid(id), managerCpu);
  return new Fleet(cluster);
}

function noteZero(what: string, count: number): void {
  note(what, String(count), '0');
  if (count !== 0) process.exitCode = 1;
}

const started = async (): Promise<Fleet> =>
  createFleet(await QuorateProcesses.start({ managers: 3, nodeFlags: WATCHED }));

/** Notes lost nodes and elections that the bench did not cause. */
async function noteHarm(fleet: Fleet, name: string, killed: number): Promise<void> {
  const { lost, leaderships } = await fleet.count();
  const stallMs = fleet.longestStallMs();
  note(`${name}: the longest stall of the workers' process`, `${number(stallMs)} ms`);

  const what = `${name}: healthy nodes that were declared lost`;
  const isGeneratorAtFault = lost > 0 && stallMs > MAX_STALL_MS;
  if (isGeneratorAtFault)
    note(what, `NOT JUDGED: ${lost} were lost, but the workers' process stalled past their leases`);
  else noteZero(what, lost);
  noteZero(`${name}: leaderships lost without a kill`, leaderships - 1 - killed);
}

/** Ranks passes by CPU time, because their elapsed time includes waiting for a core. */
function notePasses(name: string, passes: readonly LongPass[]): void {
  const longest = passes.reduce<LongPass | null>(
    (most, pass) => (most === null || pass.cpuMs > most.cpuMs ? pass : most),
    null,
  );
  const computed = passes.filter(({ cpuMs }) => cpuMs > 50).length;
  note(
    `${name}: the longest pass of the leader's event loop`,
    longest === null
      ? 'under 50 ms'
      : `${number(longest.cpuMs)} ms of CPU in ${number(longest.ms)} ms; ${computed} over 50 ms`,
    '50 ms',
  );
}

async function idleWorkers(): Promise<void> {
  const fleet = await started();
  const name = `${idle} idle workers`;
  try {
    const startedMs = Date.now();
    note(
      `${name}: seconds until all are registered`,
      number(await fleet.start('idle', idle, slots)),
      '60',
    );
    notePasses(`${name}, coming up`, await fleet.passes(startedMs));

    const [leader = Number.NaN, ...followers] = await fleet.atRest(Number(values.rest));
    note(`${name}: the leader at rest, of a core`, number(leader), '0.5');
    note(`${name}: the followers at rest, of a core`, followers.map(number).join(' and '));
    await noteHarm(fleet, name, 0);

    const killedMs = Date.now();
    note(
      `${name}: seconds until all work again after the leader's death`,
      number(await fleet.killLeader()),
      '5',
    );
    notePasses(`${name}, after its election`, await fleet.passes(killedMs));
    await noteHarm(fleet, name, 1);
  } finally {
    await fleet.stop();
  }
}

async function leadersDie(
  cluster: () => Promise<Fleet>,
  name: string,
  times: number,
  signal?: 'SIGSTOP',
): Promise<void> {
  const took: number[] = [];
  for (let death = 0; death < times; death += 1) {
    const fleet = await cluster();
    try {
      progress(`${name}, death ${death + 1}/${times}`);
      const upSeconds = await fleet.start('worker', workers, slots);
      if (death === 0) note(`${name}: seconds until all are registered`, number(upSeconds));
      took.push(await fleet.killLeader(signal));
      if (death === times - 1) await noteHarm(fleet, name, 1);
    } finally {
      await fleet.stop();
    }
  }
  note(`${name}: seconds until all work again after the leader's death`, spread(series(took)), '5');
}

async function manyTasks(): Promise<void> {
  const fleet = await started();
  const name = `${number(tasks)} tasks, ${workers} workers`;
  const client = new QuorateClient({
    managers: [...fleet.cluster.addresses],
    requestTimeout: 120_000,
  });

  try {
    note(
      `${name}: seconds until all are registered`,
      number(await fleet.start('worker', workers, slots)),
    );

    const startedMs = Date.now();
    let printedMs = startedMs;
    let next = 0;
    const submitting = Array.from({ length: CALLERS }, async () => {
      while (next < tasks) {
        const first = next;
        next += ARRAY;
        await client.submitMany(
          Array.from({ length: Math.min(ARRAY, tasks - first) }, (_, at) => ({
            id: `task-${first + at}`,
            run: { type: 'handler' as const, name: 'noop', input: null },
          })),
        );
      }
    });

    let seen = { succeeded: 0, failed: 0 };
    const completed = (count: number): Promise<true> =>
      waitFor(
        `${count} tasks completed`,
        async () => {
          await sleep(POLL_MS);
          const cluster = await client.cluster.get();
          seen = cluster.tasks;
          if (Date.now() - printedMs >= PROGRESS_MS) {
            printedMs = Date.now();
            progress(
              `${Math.round((printedMs - startedMs) / 1000)} s: term ${cluster.term}, ${cluster.nodes.lost} nodes lost, ${Math.min(next, tasks)} submitted, ${seen.succeeded} succeeded`,
            );
          }
          return seen.succeeded + seen.failed >= count ? true : null;
        },
        TASKS_WITHIN_MS,
        () => `${seen.succeeded} succeeded, ${seen.failed} failed`,
      );

    await completed(tasks / 2);
    const first = await fleet.passes(startedMs);
    const killedMs = Date.now();
    const backSeconds = await fleet.killLeader();
    await Promise.all(submitting);
    await completed(tasks);

    note(
      `${name}, leader killed halfway: seconds`,
      number((Date.now() - startedMs) / 1000),
      tasks === 1_000_000 && managerCpu === null ? '100' : '',
    );
    noteZero(`${name}: failed`, seen.failed);
    note(
      `${name}: seconds until all work again after the leader's death`,
      number(backSeconds),
      '5',
    );
    notePasses(`${name}, first half`, first);
    notePasses(`${name}, second half`, await fleet.passes(killedMs));
    await noteHarm(fleet, name, 1);
  } finally {
    await client.close();
    await fleet.stop();
  }
}

/**
 * Two workers of the fleet hold one task each, and are killed one after the other. The second death
 * is followed by that of the leader.
 */
async function machinesDie(size: number, goal: string): Promise<void> {
  const fleet = await started();
  const client = new QuorateClient({ managers: [...fleet.cluster.addresses] });
  const runs = (id: string, attempt: number): Promise<true> =>
    waitFor(
      `attempt ${attempt} of task ${id}`,
      async () => {
        const task = await client.getTask(id);
        return task.state === 'running' && task.attempt === attempt ? true : null;
      },
      TASKS_WITHIN_MS,
    );

  try {
    for (const id of ['first', 'second']) {
      await fleet.start(id, 1, 1);
      await client.submit({ id, run: { type: 'handler', name: 'hold', input: null } });
      await runs(id, 1);
    }
    await fleet.start('worker', size - 2, slots);
    for (const [id, election] of [
      ['first', false],
      ['second', true],
    ] as const) {
      const killedMs = performance.now();
      await fleet.killFirstWorker();
      if (election)
        await sleep(LEADER_DIES_MS).then(async () => fleet.cluster.kill(await fleet.leaderId()));
      await runs(id, 2);
      note(
        `${size} workers: seconds until a dead worker's task runs again${election ? ', with an election' : ''}`,
        number((performance.now() - killedMs) / 1000),
        goal,
      );
    }
  } finally {
    await client.close();
    await fleet.stop();
  }
}

const parts: { readonly [name: string]: () => Promise<void> } = {
  idle: idleWorkers,
  deaths: () => leadersDie(started, `${workers} workers`, deaths),
  silence: () =>
    leadersDie(started, `${workers} workers, connections stay open`, deaths, 'SIGSTOP'),
  tasks: manyTasks,
  tls: () =>
    leadersDie(
      async () =>
        createFleet(await QuorateProcesses.start({ managers: 3, tls: true, nodeFlags: WATCHED })),
      `${workers} workers with TLS`,
      1,
    ),
  machines: async () => {
    await machinesDie(Math.min(1000, idle), '12');
    await machinesDie(idle, '30');
  },
};

for (const name of values.only.split(',')) {
  const run = parts[name];
  if (run === undefined)
    throw new Error(`--only: ${name} is none of ${Object.keys(parts).join(', ')}`);
  await run();
}

progress('');
printTable('A large fleet at three managers', ['what', 'measured', 'goal'], rows);
