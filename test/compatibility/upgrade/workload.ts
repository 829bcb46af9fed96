/** The tasks that run through an upgrade, on a cluster or on an embedded agent. */
import { randomBytes } from 'node:crypto';
import type { QuorateClient } from '../../../src/client/index.ts';
import { sleep, systemClock } from '../../../src/shared/clock.ts';
import type { Test } from '../../support/exact-tap.ts';
import { createWait } from '../../support/wait.ts';
import { Ledger } from './ledger.ts';
import type { Release } from './machine.ts';
import { SAGA_QUEUE } from './saga-workload.ts';

/** By queue. Periods above a minute are quotas. */
const RATE_LIMITS = {
  backlog: { max: 5, per: 1000 },
  quota: { max: 20, per: 65_000 },
  daily: { max: 1, per: 86_400_000 },
};
/** With this limit, inputs leave memory once a backlog has 1 MiB of them. */
const MAX_STATE_BYTES = 64 << 20;
const BACKLOG_PER_STAGE = 1500;
const EASED_PAUSE_MS = 5000;
/** What the handler `order` of handlers.ts returns and records. */
const EXPECTED_ORDER = {
  value: [1250, new Date(0).toJSON(), 'no stock', '9223372036854775809', 7, 402, 'word', 'child'],
  effects: ['first', 'try 1', 'try 2', 'second', 'third'],
};

/** Like `waitFor`, for conditions that are costly to check or take minutes. */
export const poll = createWait({ withinMs: 300_000, everyMs: 250, pausesFirst: true });

/** Calls `action` again and again. The returned function stops that, and resolves to the errors. */
export function repeat(t: Test, pauseMs: number, action: () => Promise<unknown>) {
  const errors: string[] = [];
  let count = 0;
  let isRunning = true;
  const done = (async () => {
    for (; isRunning; count++) {
      await action().catch((error) => errors.push(`at ${process.uptime().toFixed()} s: ${error}`));
      await sleep(systemClock, pauseMs);
    }
  })();

  const stop = async () => {
    isRunning = false;
    await done;
    return { count, errors };
  };
  t.teardown(async () => void (await stop()));
  return stop;
}

/** A stage is a time in which all workers run one release. */
interface Stage {
  readonly release: Release;
  /** The ids of the tasks that began in this stage, by their handlers. */
  readonly order: string;
  readonly timesOut: string;
  readonly backsOff: string;
}

export class Workload {
  readonly ledger: Ledger;
  client: QuorateClient;
  readonly #stages: Stage[] = [];
  #verification: Promise<unknown> | null = null;
  #count = 0;
  #endlessCount = 0;

  constructor(folder: string, client: QuorateClient) {
    this.ledger = new Ledger(folder);
    this.client = client;
  }

  /** What an application does at each start. */
  async configure(): Promise<void> {
    await this.client.cluster.updateSettings({ maxStateBytes: MAX_STATE_BYTES });
    for (const [queue, rateLimit] of Object.entries(RATE_LIMITS))
      await this.client.queues.upsert(queue, { rateLimit });
    const task = { run: { type: 'handler', name: 'echo' } } as const;
    await this.client.schedules.upsert('tick', { every: '5s', task });
  }

  /** Submits a few short tasks, and one that sleeps for some seconds. */
  async addLoad(): Promise<void> {
    const [id] = await Promise.all([this.#submitOrder('5s'), this.#submitEchoes('echo', 5)]);
    await this.client.signal(id, 'go', 'word');
    if (this.#verification !== null)
      await Promise.race([this.#verification, sleep(systemClock, EASED_PAUSE_MS)]);
  }

  /**
   * Slows `addLoad` down until a `quorate verify` has ended. That command hashes every task. At full
   * load, the tasks that arrived during one verification would make all later verifications longer,
   * so the duration of the test would grow exponentially with its number of steps.
   */
  easeDuring<T>(verification: Promise<T>): Promise<T> {
    this.#verification = verification;
    return verification.finally(() => {
      this.#verification = null;
    });
  }

  async #submitEchoes(queue: string, length: number): Promise<string[]> {
    const tasks = Array.from({ length }, () => {
      const id = `${queue}-${++this.#count}`;
      const run = {
        type: 'handler',
        name: 'echo',
        input: randomBytes(450).toString('hex'),
      } as const;
      return { id, queue, run, labels: { id }, headers: { trace: id } };
    });

    await this.client.submitMany(tasks);
    for (const { id, run, labels } of tasks)
      this.ledger.expected.set(id, { value: [run.input, labels, id], effects: ['run'] });
    return tasks.map(({ id }) => id);
  }

  async #submitOrder(nap: string): Promise<string> {
    const { id } = await this.client.submit('order', nap, { id: `order-${++this.#count}` });
    this.ledger.expected.set(id, EXPECTED_ORDER);
    return id;
  }

  /** Starts a task that the next change of release must interrupt, on `node` if one is given. */
  async startEndless(release: Release, node?: string): Promise<void> {
    const constraints = node ? [{ label: 'node.id', operator: 'in' as const, values: [node] }] : [];
    const { id } = await this.client.submit('endless', release, { constraints });
    const value = release === 'old' ? 'new' : 'old';
    this.ledger.expected.set(id, { value, effects: ['before', 'run'] });
    this.#endlessCount += 1;
    await this.#untilEffect(id, 'run');
  }

  #untilEffect(id: string, name: string) {
    return poll(`the effect '${name}' of ${id}`, async () => {
      const { state, result } = await this.client.getTask(id);
      if (state === 'failed') throw new Error(`${id} has failed: ${result?.error}`);
      const effects = this.ledger.read().get(id);
      return effects?.find((effect) => effect.name === name);
    });
  }

  #untilAsleep(id: string) {
    return poll(`${id} to sleep`, async () =>
      (await this.client.listCheckpoints(id)).some(({ name }) => name === 'nap'),
    );
  }

  /** Adds to the backlogs, begins handlers with steps, and continues those of earlier stages. */
  async enterStage(t: Test, release: Release): Promise<void> {
    await this.configure();
    await this.#submitEchoes('backlog', BACKLOG_PER_STAGE);
    await this.#submitEchoes('quota', 100);
    await this.#submitEchoes('daily', 2);
    await this.#continueHandlers(t, release, this.#stages.length);

    const order = await this.#submitOrder('1d');
    const options = { timeout: '3s', maxAttempts: 10 };
    const { id: timesOut } = await this.client.submit('timesOut', null, options);
    const { id: backsOff } = await this.client.submit('backsOff', null);
    for (const id of [timesOut, backsOff])
      this.ledger.expected.set(id, { value: null, effects: ['first', 'second'] });

    for (const id of [order, timesOut, backsOff]) {
      t.match(await this.#untilEffect(id, 'first'), { release });
      if (id !== backsOff) await this.#untilAsleep(id);
      await poll(
        `${id} to be suspended`,
        async () => (await this.client.getTask(id)).state === 'pending',
      );
    }
    this.#stages.push({ release, order, timesOut, backsOff });
  }

  /** A handler is woken one stage after it began, and gets its signal in the stage after that. */
  async #continueHandlers(t: Test, release: Release, index: number): Promise<void> {
    const [waiting, sleeping] = [this.#stages[index - 2], this.#stages[index - 1]];
    for (const id of sleeping ? [sleeping.order, sleeping.timesOut, sleeping.backsOff] : []) {
      await (id === sleeping?.backsOff ? this.client.retry(id) : this.client.wake(id, 'nap'));
      const message = `begun on the ${sleeping?.release} release, and resumed on the ${release}`;
      t.match(await this.#untilEffect(id, 'second'), { release }, message);
    }

    if (waiting === undefined) return;
    await this.client.signal(waiting.order, 'go', 'word');
    t.match(await this.#untilEffect(waiting.order, 'third'), { release });
  }

  /** Resolves when more than a whole period's quota has started from now on. */
  async outlastQuota(): Promise<void> {
    const count = async () => (await this.client.queues.get('quota')).counts.succeeded;
    const goal = (await count()) + RATE_LIMITS.quota.max + 5;
    await poll('the quota to be renewed', async () => (await count()) >= goal);
  }

  /** Lifts the rate limits, lets every task end, and judges the whole run. */
  async drainAndJudge(t: Test): Promise<void> {
    const { client, ledger } = this;
    for (const later of [0, 1]) await this.#continueHandlers(t, 'new', this.#stages.length + later);
    await client.schedules.pause('tick');

    for (const [queue, { max, per }] of Object.entries(RATE_LIMITS)) {
      const starts = ledger.listStarts(await client.listTasks({ queue, state: 'succeeded' }));
      const countFrom = (from: number) =>
        starts.filter((at) => from <= at && at < from + per).length;
      const most = Math.max(0, ...starts.map(countFrom));
      t.ok(most > 0 && most <= max, `${queue}: at most ${most} of ${max} starts in one period`);
      await client.queues.reset(queue);
    }

    await poll('every job to end', async () =>
      (await client.queues.list()).every(
        ({ counts }) => counts.pending + counts.assigned + counts.running === 0,
      ),
    );

    // Sagas fail on purpose, and have a judge of their own.
    const tasks = (await client.listTasks()).filter(({ queue }) => queue !== SAGA_QUEUE);
    const { faults, repeats } = ledger.judge(tasks);
    t.same(faults.slice(0, 10), [], `${tasks.length} tasks, with ${faults.length} faults`);
    t.ok(
      repeats >= this.#endlessCount,
      `${repeats} effects repeat, ${this.#endlessCount} by design`,
    );
  }
}
