/** The loads of bench/crowd.ts. Each trial runs in a process of its own. */
import { setTimeout as sleep } from 'node:timers/promises';
import { Pool } from 'undici';
import { routes } from '../../../src/protocol/routes.ts';
import { serve } from '../../../test/support/processes.ts';
import { series } from '../../../test/support/report.ts';
import { MAX_STALL_MS } from '../fleet.ts';
import { findProgram } from '../programs.ts';
import { type CrowdCluster, POLL_MS, startCluster } from './cluster.ts';

export interface Trial {
  readonly load: string;
  /** The folder of the build that is measured. */
  readonly root: string;
  readonly windowMs: number;
  readonly callers: number;
  readonly workers: number;
  readonly warmTasks: number;
  /** Each manager's share of a core. The load `fleet` has no such limit. */
  readonly managerCpu: number;
}

/** A figure that is not a number arrives in the parent process as null. */
export type Figures = Record<string, number | null>;

const TASK = { run: { type: 'handler', name: 'noop', input: null } } as const;
const SUBMIT = {
  method: 'POST',
  path: routes.submitTasks.path,
  headers: { 'content-type': 'application/json' },
  body: JSON.stringify([TASK]),
} as const;
/** This many callers keep the cluster busy without overloading it. */
const FEW_CALLERS = 64;
const FLOOD_FACTOR = 5;
/** The time for the queues to fill before a measurement. */
const SETTLE_MS = 4000;
/** Longer than the callers' timeout, so that every submit from the time of the kill has ended. */
const AFTER_KILL_MS = 10_000;
const MAX_RETURN_MS = 90_000;

/** Counts the calls that end, and keeps the durations of those that succeed. */
class Outcomes {
  #durationsMs: number[] = [];
  #failures = 0;

  async record(call: Promise<unknown>): Promise<void> {
    const startedAt = performance.now();
    try {
      await call;
      this.#durationsMs.push(performance.now() - startedAt);
    } catch {
      this.#failures += 1;
    }
  }

  /** Returns the figures since the previous call. */
  take(): { medianMs: number; failedPercent: number } {
    const medianMs = series(this.#durationsMs).median;
    const failedPercent = (100 * this.#failures) / (this.#failures + this.#durationsMs.length);
    this.#durationsMs = [];
    this.#failures = 0;
    return { medianMs, failedPercent };
  }
}

/** Repeats `call` in `loops` loops, until the returned function is called. */
function repeat(loops: number, call: () => Promise<unknown>): () => Promise<unknown> {
  let isStopped = false;
  const running = Array.from({ length: loops }, async () => {
    while (!isStopped) await call();
  });
  return () => {
    isStopped = true;
    return Promise.all(running);
  };
}

const startSmallCluster = (root: string): Promise<CrowdCluster> =>
  startCluster(root, { script: findProgram('fleet-load.ts'), workers: 10, slots: 50 });

/** Submits over plain HTTP, and resolves with the status. */
async function post(pool: Pool, signal: AbortSignal | null = null): Promise<number> {
  const { statusCode, body } = await pool.request({ ...SUBMIT, signal });
  await body.dump();
  return statusCode;
}

/** Starts calls by the clock, but skips those that are due while `maxOpen` calls are open. */
function offer(perSecond: number, maxOpen: number, call: () => Promise<void>): NodeJS.Timeout {
  const startedAt = performance.now();
  let offered = 0;
  let open = 0;
  return setInterval(() => {
    for (; offered < ((performance.now() - startedAt) * perSecond) / 1000; offered += 1) {
      if (open >= maxOpen) continue;
      open += 1;
      void call().then(() => open--);
    }
  }, 5);
}

/**
 * Single submits over plain HTTP arrive at five times the capacity, and ignore Retry-After. Beside
 * that flood, a few polite callers with a timeout of 1.5 s pause for a second after each call.
 */
async function flood(
  trial: Trial,
  target: 'leaderAddress' | 'followerAddress' = 'leaderAddress',
): Promise<Figures> {
  const cluster = await startSmallCluster(trial.root);
  const pool = new Pool(cluster[target], { connections: trial.callers });
  const submit = async (): Promise<void> => {
    if ((await post(pool)) !== 200) throw new Error('the submit was rejected');
  };
  const [flooding, polite] = [new Outcomes(), new Outcomes()];

  const stop = repeat(FEW_CALLERS, () => flooding.record(submit()));
  await cluster.warmUp(trial.warmTasks);
  // A follower that is as slow as the leader would hold the flood back in its own work queue.
  if (target === 'followerAddress') cluster.limitLeaderCpu(trial.managerCpu);
  else cluster.limitCpu(trial.managerCpu);
  const capacity = await cluster.measureRate(trial.windowMs / 2);
  await stop();

  const floodTimer = offer(FLOOD_FACTOR * capacity, trial.callers, () => flooding.record(submit()));
  for (let caller = 0; caller < 10; caller += 1) {
    const own = new Pool(cluster[target], { connections: 1 });
    repeat(1, () => polite.record(post(own, AbortSignal.timeout(1500))).then(() => sleep(1000)));
  }
  await sleep(SETTLE_MS);

  flooding.take();
  const atOnset = polite.take();
  const rate = await cluster.measureRate(trial.windowMs);
  clearInterval(floodTimer);

  return {
    'capacity, tasks a second': capacity,
    'in the flood, tasks a second': rate,
    'share of the capacity': rate / capacity,
    'an accepted submit, median ms': flooding.take().medianMs,
    'polite calls without a response in 1.5 s, %': polite.take().failedPercent,
    'the same in the first 4 s of the flood, %': atOnset.failedPercent,
    'nodes lost': (await cluster.read()).lost,
  };
}

/**
 * Each caller has its own client, with one submit at a time and a timeout of 8 s, like a serverless
 * function. At the end, the leader is killed.
 */
async function callers(trial: Trial): Promise<Figures> {
  const cluster = await startSmallCluster(trial.root);
  const outcomes = new Outcomes();
  const addCallers = async (count: number): Promise<void> => {
    for (let caller = 0; caller < count; caller += 1) {
      const client = cluster.createClient('8s');
      repeat(1, () => outcomes.record(client.submit(TASK)));
      if (caller % 20 === 0) await sleep(50);
    }
  };

  await addCallers(FEW_CALLERS);
  await cluster.warmUp(trial.warmTasks);
  cluster.limitCpu(trial.managerCpu);
  await addCallers(trial.callers - FEW_CALLERS);
  await sleep(1.5 * SETTLE_MS);

  outcomes.take();
  const rate = await cluster.measureRate(trial.windowMs);
  const { failedPercent, medianMs } = outcomes.take();

  const before = await cluster.killLeader();
  outcomes.take();
  await sleep(AFTER_KILL_MS);
  const afterKill = outcomes.take();
  const after = await cluster.read();

  const rateAfterKill = (1000 * (after.completed - before.completed)) / (after.at - before.at);
  return {
    'tasks a second': rate,
    'failed submits, %': failedPercent,
    'a successful submit, median ms': medianMs,
    "in the 10 s after the leader's death, tasks a second": rateAfterKill,
    "in the 10 s after the leader's death, failed submits, %": afterKill.failedPercent,
    'nodes lost': before.lost + after.lost,
  };
}

/** Thousands of stand-ins for workers complete a steady load, during which the leader is killed. */
async function fleet({ root, workers, warmTasks, windowMs }: Trial): Promise<Figures> {
  const standIns = findProgram('crowd/stand-ins.ts');
  const cluster = await startCluster(root, { script: standIns, workers, slots: 10 });
  const client = cluster.createClient('120s');

  repeat(4, () => client.submitMany(Array(100).fill(TASK)));
  await cluster.warmUp(warmTasks);
  const rate = await cluster.measureRate(windowMs);

  const before = await cluster.killLeader();
  let after = await cluster.read();
  while (after.connected < workers && after.at - before.at < MAX_RETURN_MS) {
    await sleep(POLL_MS);
    after = await cluster.read();
  }

  const stallMs = cluster.longestStallMs();
  const lost = before.lost + after.lost;
  if (lost > 0 && stallMs > MAX_STALL_MS)
    throw new Error(
      `the workers' process stalled for ${Math.round(stallMs)} ms, so this run says nothing about the managers`,
    );

  const seconds = (after.at - before.at) / 1000;
  return {
    'tasks a second': rate,
    "seconds until all are back after the leader's death (at most 90)": seconds,
    'tasks a second meanwhile': (after.completed - before.completed) / seconds,
    'nodes lost': lost,
    "the longest stall of the workers' process, ms": stallMs,
  };
}

const LOADS: Record<string, (trial: Trial) => Promise<Figures>> = {
  flood,
  follower: (trial) => flood(trial, 'followerAddress'),
  callers,
  fleet,
};

serve<Trial, Figures>(async (trial) => {
  const load = LOADS[trial.load];
  if (load === undefined)
    throw new Error(`--only: ${trial.load} is none of ${Object.keys(LOADS).join(', ')}`);
  return load(trial);
});
