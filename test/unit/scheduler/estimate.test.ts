/**
 * Start time estimates over a simulated day, with the real scheduler and state machine on virtual
 * time.
 */
import t from 'tap';
import { waitsSinceMs } from '../../../src/cluster/state/queue.js';
import { Heap } from '../../../src/cluster/state/heap.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import type { Resources } from '../../../src/model/model.js';
import type { TaskEntry } from '../../../src/cluster/state/state.js';
import {
  MIN_STARTS,
  type Estimate,
  estimateStart,
  similarityKey,
  type RunSample,
  formatEstimate,
} from '../../../src/scheduler/estimate.js';
import { plan } from '../../../src/scheduler/plan.js';
import { bareAt, item, register, submit } from '../cluster/helpers.js';

const MINUTE = 60_000;
const HOUR = 60 * MINUTE;
const DAY = 24 * HOUR;

interface KindOfTask {
  readonly name: string;
  readonly resources: Partial<Resources>;
  readonly meanMs: number;
  /** Tasks per minute on an ordinary day. */
  readonly rate: number;
  readonly priority: number;
}
const KINDS: readonly KindOfTask[] = [
  {
    name: 'thumbnail',
    resources: { cpuMillis: 500, memoryMiB: 100 },
    meanMs: 25_000,
    rate: 14,
    priority: 0,
  },
  {
    name: 'report',
    resources: { cpuMillis: 1000, memoryMiB: 500 },
    meanMs: 3 * MINUTE,
    rate: 2.4,
    priority: 0,
  },
  {
    name: 'video',
    resources: { cpuMillis: 2000, memoryMiB: 1000 },
    meanMs: 9 * MINUTE,
    rate: 0.45,
    priority: 0,
  },
];

/** The load is higher by day than at night, with a burst at nine. */
function rateAt(ms: number): number {
  const hour = (ms % DAY) / HOUR;
  if (hour >= 9 && hour < 9.4) return 5;
  return 0.35 + 0.75 * Math.max(0, Math.sin(((hour - 6) / 14) * Math.PI));
}

/** mulberry32 */
function chance(seed: number): () => number {
  let state = seed;
  return () => {
    state = (state + 0x6d2b79f5) | 0;
    let word = Math.imul(state ^ (state >>> 15), 1 | state);
    word = (word + Math.imul(word ^ (word >>> 7), 61 | word)) ^ word;
    return ((word ^ (word >>> 14)) >>> 0) / 4_294_967_296;
  };
}

/** The cluster time when a simulation begins. */
const BEGAN = 1_000_000;

interface Said extends Estimate {
  readonly at: number;
}

/**
 * A cluster on virtual time that records the estimates for waiting tasks, and their actual starts.
 */
class Cluster {
  readonly random: () => number;
  readonly judged: (Said & { readonly startedMs: number })[] = [];
  silent = 0;
  made = 0;
  nowMs = BEGAN;
  readonly #bare = bareAt();
  readonly #runs = new Map<string, RunSample[]>();
  readonly #meanMs = new Map<string, number>();
  readonly #events = new Heap<{ readonly at: number; readonly act: () => void }>(
    (a, b) => a.at < b.at,
  );
  readonly #asked = new Map<string, Said[]>();

  constructor(
    seed: number,
    nodes: number,
    capacity: Partial<Resources & { readonly slots: number }>,
  ) {
    this.random = chance(seed);
    for (let at = 0; at < nodes; at++)
      this.#bare.apply(this.nowMs, register(`n${at}`, { capacity }));
  }

  get pending(): number {
    return this.#bare.state.counts.pending;
  }

  later(ms: number, act: () => void): void {
    this.#events.push({ at: this.nowMs + ms, act });
  }

  runUntil(untilMs: number): void {
    while (this.#events.first !== undefined && this.nowMs < BEGAN + untilMs) {
      const event = this.#events.remove() as { readonly at: number; act(): void };
      this.nowMs = event.at;
      event.act();
    }
  }

  submit({ name, resources, priority, meanMs }: KindOfTask): void {
    this.#meanMs.set(name, meanMs);
    this.#bare.apply(
      this.nowMs,
      submit(`t${++this.made}`, {
        run: { type: 'handler', name, input: null },
        resources,
        priority,
      }),
    );
    this.#place();
  }

  loseNode(name: string): void {
    const lost = this.#bare.state.nodes.get(nodeId(name));
    this.#bare.apply(this.nowMs, {
      type: 'loseNode',
      nodeId: nodeId(name),
      session: lost?.session as never,
      reason: 'silent',
    });
    this.#place();
  }

  /** Records the estimate for the task with this number. */
  ask(number: number): void {
    const { state } = this.#bare;
    const id = taskId(`t${number}`);
    const standing = state.tasks.getPosition(id, 1);
    const task = state.tasks.get(id) as TaskEntry | undefined;
    if (standing === undefined || task?.state !== 'pending') return;
    const estimate = estimateStart(state, task, standing.schedulingClass, this.#runs, this.nowMs);
    if (estimate === null) this.silent++;
    else this.#asked.set(id, [...(this.#asked.get(id) ?? []), { ...estimate, at: this.nowMs }]);
  }

  #place(): void {
    const { state, apply } = this.#bare;
    const pairs = plan(state, 1000);
    if (pairs.length === 0) return;
    const waited = pairs.map(({ taskId: id }) => waitsSinceMs(state.tasks.get(id) as TaskEntry));
    apply(this.nowMs, { type: 'assign', pairs });
    for (const [at, { taskId: id, nodeId: on }] of pairs.entries()) {
      const task = state.tasks.get(id) as TaskEntry;
      for (const each of this.#asked.get(id) ?? [])
        this.judged.push({ ...each, startedMs: this.nowMs });
      this.#asked.delete(id);
      const meanMs = this.#meanMs.get((task.spec.run as { name: string }).name) as number;
      const { epoch } = task;
      const like = similarityKey(task.schedulingClass);
      const run = {
        waitedFromMs: waited[at] as number,
        startedMs: this.nowMs,
        endedMs: null as number | null,
      };
      this.#runs.set(like, [run, ...(this.#runs.get(like) ?? []).slice(0, 199)]);
      apply(this.nowMs, {
        type: 'report',
        nodeId: on,
        session: state.nodes.get(on)?.session as never,
        items: [item(id, epoch, 'running')],
      });
      this.later(meanMs * Math.exp(0.4 * this.#normal() - 0.08), () => {
        run.endedMs = this.nowMs;
        const node = state.nodes.get(on);
        const now = state.tasks.get(id) as TaskEntry | undefined;
        if (node === undefined || now === undefined || now.epoch !== epoch || now.nodeId !== on)
          return;
        apply(this.nowMs, {
          type: 'report',
          nodeId: on,
          session: node.session,
          items: [item(id, epoch, 'succeeded')],
        });
        this.#place();
      });
    }
  }

  #normal(): number {
    return Math.sqrt(-2 * Math.log(1 - this.random())) * Math.cos(2 * Math.PI * this.random());
  }
}

const isRight = ({ at, fromMs, toMs, startedMs }: Said & { readonly startedMs: number }): boolean =>
  startedMs >= at + fromMs && startedMs <= at + toMs;

function simulateDay(seed: number): Cluster {
  const cluster = new Cluster(seed, 12, { cpuMillis: 4000, memoryMiB: 8000, slots: 16 });
  const { random } = cluster;
  for (const kind of KINDS) {
    const next = (): void => {
      const most = 5;
      cluster.later((-Math.log(1 - random()) * MINUTE) / (kind.rate * most), () => {
        if (random() * most < rateAt(cluster.nowMs - BEGAN)) cluster.submit(kind);
        next();
      });
    };
    next();
  }
  // In the middle of the backlog.
  cluster.later(9.6 * HOUR, () => cluster.loseNode('n3'));
  const ask = (): void => {
    for (let tries = 0; tries < 8; tries++)
      cluster.ask(Math.max(1, cluster.made - Math.floor(random() * Math.max(20, cluster.pending))));
    cluster.later(20_000, ask);
  };
  ask();
  cluster.runUntil(DAY);
  return cluster;
}

t.test(
  'four of five starts fall in the estimated range, on a day with varying load, three kinds of task, a backlog and a lost node',
  async (t) => {
    for (const seed of [1, 2, 3]) {
      const { judged: text } = simulateDay(seed);
      t.ok(text.length > 300, `${text.length} estimates`);
      const right = text.filter(isRight);
      t.ok(
        right.length / text.length >= 0.8,
        `seed ${seed}: ${right.length} of ${text.length} lie in the range`,
      );
      t.ok(
        text.every(({ fromMs, toMs }) => fromMs > 0 && toMs / fromMs <= 4),
        'no range is wider than a factor of four',
      );
    }
  },
);

t.test('idle time before a burst does not lower the estimated speed of the queue', async (t) => {
  for (const meanMs of [5000, 20_000, 60_000]) {
    const cluster = new Cluster(7, 2, { cpuMillis: 4000, memoryMiB: 8000, slots: 4 });
    const kind = {
      name: 'nap',
      resources: { cpuMillis: 100, memoryMiB: 10 },
      meanMs,
      rate: 0,
      priority: 0,
    };
    const burst = (tasks: number) => (): void => {
      for (let at = 0; at < tasks; at++) cluster.submit(kind);
    };
    burst(60)();
    const againMs = 60 * meanMs;
    cluster.later(againMs, burst(500));
    for (const ms of [1000, meanMs, 5 * meanMs, 20 * meanMs])
      for (const number of [350, 450, 550]) cluster.later(againMs + ms, () => cluster.ask(number));
    cluster.runUntil(DAY);
    t.equal(cluster.judged.length, 12);
    t.same(
      cluster.judged.filter((text) => !isRight(text)),
      [],
    );
  }
});

t.test(
  'there is no estimate with fewer than 20 similar starts, and the range is given in words',
  async (t) => {
    const { state, apply } = bareAt();
    apply(1, register('n', { capacity: { slots: 0 } }));
    for (const id of ['a', 'b', 'c']) apply(40_000, submit(id));
    const task = state.tasks.get(taskId('c')) as TaskEntry;
    const runs = (many: number) =>
      new Map([
        [
          similarityKey(task.schedulingClass),
          Array.from({ length: many }, (_, at) => ({
            waitedFromMs: 0,
            startedMs: 39_000 - 1000 * at,
            endedMs: 40_000 - 1000 * at,
          })),
        ],
      ]);
    t.equal(estimateStart(state, task, task.schedulingClass, runs(MIN_STARTS - 1), 40_000), null);
    // 20 starts in 20 s, and two tasks ahead of this one.
    t.same(estimateStart(state, task, task.schedulingClass, runs(MIN_STARTS), 40_000), {
      fromMs: 1500,
      toMs: 6000,
    });
    const words = (from: number, to: number): string =>
      formatEstimate({ fromMs: from * 1000, toMs: to * 1000 });
    t.same(
      [words(2, 8), words(20, 80), words(40, 160), words(240, 540), words(3000, 12_000)],
      [
        'in a few seconds',
        'in 20 to 80 seconds',
        'in 0.5 to 3 minutes',
        'in 4 to 9 minutes',
        'in 1 to 3 hours',
      ],
    );
  },
);
