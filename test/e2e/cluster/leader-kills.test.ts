/**
 * Kills the leader again and again while clients submit and workers work. Then the state of every
 * manager and the journals of the workers are compared with what was acknowledged.
 */
import { createHash } from 'node:crypto';
import { QuorateClient } from '../../../src/client/index.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import { getRecord } from '../../support/demo/evidence.ts';
import { type Acknowledgement, longestGap, type TaskRecord } from '../../support/demo/verdict.ts';
import { faults, TestCluster } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

/** `make check ONLY=failover MEMBER=leader-kills` kills 6 leaders, or 20 with `FULL=1`. */
const KILLS = Number(process.env['KILLS'] ?? '2');
const BATCH = 20;
const MAX_UNFINISHED = 300;
/**
 * New completions that must be seen between a restart and the next kill: every kill hits a cluster
 * at work.
 */
const WORK_BETWEEN = 100;

const getDigest = (text: string): string => createHash('sha256').update(text).digest('hex');

/**
 * Submits continuously, in batches and singly. The cluster must complete every acknowledged task.
 */
class Load {
  /** When each single submit was sent and answered. */
  readonly probes: Acknowledgement[] = [];
  readonly #cluster: TestCluster;
  readonly #client: QuorateClient;
  readonly #probe: QuorateClient;
  #isStopped = false;
  #running: Promise<unknown> = Promise.resolve();
  completed = 0;

  constructor(cluster: TestCluster) {
    this.#cluster = cluster;
    this.#client = new QuorateClient({
      managers: cluster.local.addresses,
      ...cluster.local.credentials,
      requestTimeout: 90_000,
    });
    this.#probe = new QuorateClient({
      managers: cluster.local.addresses,
      ...cluster.local.credentials,
      requestTimeout: 90_000,
    });
  }

  start(): Promise<never> {
    const all = Promise.all([
      this.#submitBatches(),
      this.#submitProbes(),
      this.#countCompletions(),
    ]);
    this.#running = all;
    // Rejects with the first error of any part; otherwise it never ends.
    return all.then(() => new Promise<never>(() => {}));
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#running;
    await this.#client.close();
    await this.#probe.close();
  }

  /** Returns a new task, and tells the cluster's verdict which digest to expect from it. */
  #task(id: string) {
    this.#cluster.expected.set(id, getDigest(id));
    // One input in ten is large enough to be stored apart, and one in a hundred is far larger.
    const count = this.#cluster.expected.size;
    let repeats = 0;
    if (count % 100 === 0) repeats = 10_000;
    else if (count % 10 === 0) repeats = 500;
    const padding = id.repeat(repeats);

    return {
      id,
      run: { type: 'handler' as const, name: 'digest', input: { text: id, padding } },
      maxAttempts: 1000,
      backoff: { delay: 10 },
    };
  }

  async #submitBatches(): Promise<void> {
    for (let next = 1; !this.#isStopped;) {
      if (this.#cluster.acknowledged.size - this.completed > MAX_UNFINISHED) {
        await sleep(systemClock, 10);
        continue;
      }
      const portion = Array.from({ length: BATCH }, () => this.#task(`task-${next++}`));
      for (const result of await this.#client.submitMany(portion)) {
        if (result.error !== null)
          throw new Error(
            `${result.id} was refused: [${result.error.code}] ${result.error.detail}`,
          );
        this.#cluster.acknowledged.add(result.id);
      }
      await sleep(systemClock, 20);
    }
  }

  /** Submits single tasks and times them, to measure how long each failover stops a client. */
  async #submitProbes(): Promise<void> {
    for (let next = 1; !this.#isStopped; next += 1) {
      const sentMs = systemClock.nowMs();
      const result = await this.#probe.submit(this.#task(`probe-${next}`));
      this.probes.push({ sentMs, answeredMs: systemClock.nowMs() });
      this.#cluster.acknowledged.add(result.id);
      await sleep(systemClock, 5);
    }
  }

  async #countCompletions(): Promise<void> {
    while (!this.#isStopped) {
      const view = await this.#cluster.local.view();
      if (view !== null) this.completed = view.tasks.succeeded;
      await sleep(systemClock, 50);
    }
  }
}

/** Returns the length of each failover, and the tasks that were seen finished before a kill. */
async function killLeaders(
  t: Test,
  cluster: TestCluster,
  load: Load,
): Promise<{ pauses: number[]; before: TaskRecord[] }> {
  const pauses: number[] = [];
  const seen = new Map<string, TaskRecord>();
  const terms: number[] = [];
  for (let kill = 1; kill <= KILLS; kill += 1) {
    const enough = load.completed + WORK_BETWEEN;
    await waitFor(
      `${WORK_BETWEEN} more completions before kill ${kill}`,
      () => load.completed >= enough,
      () => `${load.completed} of ${enough}`,
    );

    // Tasks reported as finished before this kill must be unchanged at the end.
    for (const task of await cluster.client.listTasks({ state: 'succeeded', limit: 200 }))
      if (!seen.has(task.id)) seen.set(task.id, getRecord(task));

    const { serverId, killedMs } = await cluster.killLeader();
    await waitFor(
      'an acknowledged submit after the kill',
      () => (load.probes.at(-1)?.sentMs ?? 0) > killedMs,
    );
    pauses.push(longestGap(load.probes, killedMs, 10_000) ?? Number.POSITIVE_INFINITY);

    const view = await waitFor('a leader', () => cluster.local.view());
    t.ok(
      terms.every((term) => term < view.term),
      `kill ${kill}: term ${view.term} after ${terms.at(-1) ?? 'none'}`,
    );
    terms.push(view.term);
    await cluster.restart(serverId);
  }
  return { pauses, before: [...seen.values()] };
}

t.test(
  `${KILLS} leaders are killed under load: every acknowledged task completes once, and epochs only grow`,
  { timeout: 0 },
  async (t) => {
    const cluster = await TestCluster.start(t);
    const load = new Load(cluster);
    const loadFailure = load.start();
    loadFailure.catch(() => {});
    const { pauses, before } = await Promise.race([killLeaders(t, cluster, load), loadFailure]);
    await load.stop();
    await cluster.settle();

    // `faults` lists the broken guarantees, such as a lost task. An epoch is the number that fences
    // an attempt, so each later attempt must have a larger epoch.
    const verdict = await cluster.verdict(before);
    t.strictSame(faults(verdict), {});
    t.equal(verdict.completedOnce, verdict.acknowledged);
    t.ok(
      verdict.acknowledged > KILLS * WORK_BETWEEN,
      `${verdict.acknowledged} tasks were acknowledged`,
    );

    const sorted = [...pauses].sort((a, b) => a - b);
    t.comment(
      `${verdict.acknowledged} acknowledged, all completed once; ${verdict.attemptedAgain} needed more than one attempt, ${verdict.endedAgain} ran to their end more than once; ` +
        `failover as a client saw it over ${KILLS} kills: median ${Math.round(sorted[sorted.length >> 1] as number)} ms, worst ${Math.round(sorted.at(-1) as number)} ms`,
    );
    // Only a hung cluster exceeds this bound, so a slow machine cannot fail the test.
    t.ok((sorted.at(-1) as number) < 30_000, 'every failover ended');

    t.strictSame(await cluster.stop(), [], 'every process ended cleanly');
    t.strictSame(cluster.leftBehind(), [], 'no process is left');
  },
);
