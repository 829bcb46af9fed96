/** Which queue gets the starts of a shared limit, with the real `apply` and scheduler. */

import type { SpecRequest } from '../../../../src/cluster/commands/tasks/spec.ts';
import type { Command } from '../../../../src/model/command.ts';
import type { QueuePatch } from '../../../../src/model/queue.ts';
import { InFlight } from '../../../../src/scheduler/in-flight/in-flight.ts';
import { Scheduler } from '../../../../src/scheduler/scheduler.ts';
import { bare, item, register, submit } from '../../../support/cluster/replicas.ts';
import { Story, setQueue } from '../../../support/cluster/story.ts';
import t from '../../../support/exact-tap.ts';
import { checkNamedQueues } from '../../../support/invariants/queues.ts';
import { plan } from '../../../support/scheduler/plan.ts';

const STEP_MS = 50;
const perSecond = (max: number, burst: number | null = null) => ({ max, per: 1000, burst });
const SHARER = { limitedBy: 'ses' };

/** One node, whose tasks take the time in `durations` for their queue, or else one step. */
class Load {
  readonly #cluster = bare();
  readonly state = this.#cluster.state;
  readonly #scheduler = new Scheduler(this.state).attach();
  readonly durations: Record<string, number> = {};
  /** Tasks that never finish. */
  hogs: ReadonlySet<string> = new Set();
  #nowMs = 1_000_000;
  #submitted = 0;

  constructor(slots: number, queues: Record<string, QueuePatch>) {
    const capabilities = { programs: false, handlers: ['work'] };
    this.apply(register('n', { capacity: { slots }, capabilities }));
    this.apply(...Object.entries(queues).map(([name, settings]) => setQueue(name, settings)));
  }

  apply(...commands: Command[]): void {
    this.#cluster.applyAt(this.#nowMs, ...commands);
  }

  submit(queue: string, count: number, request: Partial<SpecRequest> = {}): this {
    for (let n = 0; n < count; n++)
      this.apply(submit(`${queue}-${this.#submitted++}`, { queue, ...request }));
    return this;
  }

  /** Returns how many tasks each queue has started in that time. */
  run(ms: number, onStep = (_step: number) => {}): Record<string, number> {
    const starts: Record<string, number> = {};
    for (let step = 0; step < ms / STEP_MS; step++) {
      this.#nowMs += STEP_MS;
      onStep(step);
      this.#finishDue();

      const pairs = this.#scheduler.plan(1000);
      this.apply({ type: 'assign', pairs });
      for (const { taskId } of pairs) {
        const task = this.state.tasks.get(taskId);
        if (task?.status.state !== 'assigned') throw new Error(`${taskId} was refused`);
        starts[task.options.queue] = (starts[task.options.queue] ?? 0) + 1;
      }
    }
    checkNamedQueues(this.state);
    return starts;
  }

  #finishDue(): void {
    for (const { id, session, assigned } of this.state.nodes.values()) {
      const items = [...assigned.values()]
        .filter(({ id, options, status }) => {
          const ranMs = this.#nowMs - (status.attempts.at(-1)?.assignedAt ?? 0);
          return !this.hogs.has(id) && ranMs >= (this.durations[options.queue] ?? 0);
        })
        .map((task) => item(task.id, task.status.epoch, 'succeeded'));
      this.apply({ type: 'report', nodeId: id, session, items });
    }
  }
}

t.test('while the rate binds, long tasks get as many starts as short tasks', async (t) => {
  const load = new Load(200, { ses: { rateLimit: perSecond(2) }, long: SHARER, short: SHARER });
  load.durations['long'] = 60_000;
  t.same(load.submit('long', 200).submit('short', 200).run(60_000), { long: 60, short: 60 });
});

t.test('weights divide the starts, also between urgent tasks', async (t) => {
  const load = new Load(50, {
    ses: { rateLimit: perSecond(10) },
    a: { ...SHARER, weight: 3 },
    b: SHARER,
    urgent: { ...SHARER, defaults: { priority: 10 } },
  });
  t.same(load.submit('a', 300).submit('b', 300).run(20_000), { a: 150, b: 50 });

  const submitUrgent = (step: number) => void (step % 4 === 0 && load.submit('urgent', 1));
  t.same(load.run(16_000, submitUrgent), { urgent: 80, a: 60, b: 20 });
});

t.test('a queue saves up nothing while it is idle or has no workers', async (t) => {
  const load = new Load(50, { ses: { rateLimit: perSecond(10) }, a: SHARER, b: SHARER, c: SHARER });
  load
    .submit('a', 300)
    .submit('b', 1)
    .submit('c', 100, { run: { type: 'handler', name: 'rare' } });
  t.same(load.run(10_000), { a: 99, b: 1 });

  load.submit('b', 100);
  load.apply(register('m', { capabilities: { programs: false, handlers: ['rare'] } }));
  t.same(load.run(3000), { a: 10, b: 10, c: 10 });
});

t.test('if the slots or the concurrency bind, the queues share the slots', async (t) => {
  const cases: [slots: number, ses: QueuePatch][] = [
    [8, { rateLimit: perSecond(1000) }],
    [99, { rateLimit: perSecond(1000), concurrency: 8 }],
  ];
  for (const [slots, ses] of cases) {
    const load = new Load(slots, { ses, long: SHARER, short: SHARER });
    load.durations['long'] = 60_000;
    t.same(load.submit('long', 50).submit('short', 200).run(2000), { long: 4, short: 160 });
  }
});

t.test("the limiter's own tasks and a sharer's own limit count too", async (t) => {
  const load = new Load(50, {
    ses: { rateLimit: perSecond(10) },
    slow: { ...SHARER, rateLimit: perSecond(1) },
  });
  load.submit('ses', 200).submit('slow', 200).submit('free', 7);
  t.same(load.run(10_000), { ses: 90, slow: 10, free: 7 });
});

t.test('sharers continue when the limiter is resumed or raised, or a rival leaves', async (t) => {
  const load = new Load(50, { ses: { concurrency: 2 }, a: SHARER, b: SHARER });
  load.durations['a'] = load.durations['b'] = 60_000;
  load.apply({ type: 'pause', queue: 'ses' });
  t.same(load.submit('a', 2).run(200), {});

  load.apply({ type: 'resume', queue: 'ses' });
  t.same(load.run(200), { a: 2 });
  t.same(load.submit('b', 9).run(200), {});

  load.apply(setQueue('ses', { concurrency: 3 }));
  t.same(load.run(200), { b: 1 });
  load.apply(setQueue('a', { limitedBy: null }));
  t.same(load.run(200), { b: 2 });
});

t.test('a large task gets its node although other queues keep closing the rate', async (t) => {
  const load = new Load(4, { ses: { rateLimit: perSecond(5) }, small: SHARER, large: SHARER });
  // The small tasks use the rate on another node, while unrelated tasks want each slot of `n`.
  load.apply(register('m', { capabilities: { programs: false, handlers: ['rare'] } }));
  load.submit('small', 200, { run: { type: 'handler', name: 'rare' } });
  load.durations['other'] = 500;
  load.run(1000, (step) => void (step % 2 === 0 && load.submit('other', 1)));
  load.submit('other', 100);

  t.equal(load.submit('large', 1, { resources: { slots: 4 } }).run(2000)['large'], 1);
});

t.test('a large task that waits for its node does not hold up the other queues', async (t) => {
  const load = new Load(4, { ses: { rateLimit: perSecond(5) }, small: SHARER, large: SHARER });
  load.durations['hog'] = 60_000;
  load.submit('hog', 1).run(STEP_MS);
  load.apply(register('m', { capacity: { slots: 2 } }));

  load.submit('large', 1, { resources: { slots: 4 } }).submit('small', 50);
  t.same(load.run(2000), { small: 10 });
});

t.test('a start that is kept for a large task does not hold up its other groups', async (t) => {
  const video = { ...SHARER, perGroup: { concurrency: 1 } };
  const load = new Load(4, { ses: { concurrency: 10 }, video, mail: SHARER });
  load.durations['hog'] = 60_000;
  load.submit('hog', 1).run(STEP_MS);

  // The mail is the first task behind the large one, so its turn is what closes the group `a`.
  load.submit('video', 1, { group: 'a', priority: 2, resources: { slots: 4 } });
  load.submit('mail', 1, { priority: 2 });
  load.submit('video', 1, { group: 'a', priority: 1, resources: { cpuMillis: 1 } });
  load.submit('video', 1, { group: 'b', resources: { cpuMillis: 2 } });
  load.apply(register('m', { capacity: { slots: 2 } }));

  t.same(load.run(STEP_MS), { mail: 1, video: 1 });
});

t.test('the starts in flight count towards the limit and the shares', async (t) => {
  const ses = { rateLimit: perSecond(1, 8) };
  const { state } = new Load(50, { ses, a: { ...SHARER, weight: 3 }, b: SHARER })
    .submit('a', 20)
    .submit('b', 20);
  const pairs = plan(state, 100);
  t.equal(
    pairs
      .map(({ taskId }) => taskId[0])
      .sort()
      .join(''),
    'aaaaaabb',
  );

  for (let count = 1; count <= pairs.length; count++) {
    const inFlight = new InFlight();
    inFlight.add(state, [{ type: 'assign', pairs: pairs.slice(0, count) }]);
    t.same(plan(state, 100, inFlight), pairs.slice(count));
  }
});

t.test('apply refuses a start beyond the shared limit, also after a restart', async (t) => {
  for (const ses of [{ concurrency: 1 }, { rateLimit: perSecond(1) }]) {
    const cluster = new Story().accepts(
      setQueue('ses', ses),
      setQueue('a', SHARER),
      setQueue('z', SHARER),
    );
    cluster.start('first', { queue: 'a' });

    for (const queue of ['z', 'ses']) {
      cluster.submit(queue, { queue });
      const pairs = [{ taskId: queue, nodeId: 'n' }] as never;
      t.same(cluster.one({ type: 'assign', pairs }, 'assigned').epochs, [0]);
    }
  }
});

const ACME = { group: 'acme' };

t.test('the sharers divide the starts of a group by weight, whatever else they run', async (t) => {
  for (const perGroup of [{ concurrency: 1 }, { rateLimit: perSecond(20, 1) }]) {
    const load = new Load(50, { ses: { perGroup }, busy: { ...SHARER, weight: 3 }, calm: SHARER });
    // `busy` uses more than its share of the slots, so it would never be first.
    load.submit('busy', 9).run(STEP_MS);
    load.hogs = new Set(Array.from(load.state.tasks.values(), ({ id }) => id));

    load.submit('busy', 50, ACME).submit('calm', 50, ACME);
    t.same(load.run(40 * STEP_MS), { busy: 30, calm: 10 });
  }
});

t.test(
  "a sharer without workers, or with a lower priority, leaves a group's starts to others",
  async (t) => {
    const ses = { perGroup: { concurrency: 1 } };
    const load = new Load(50, { ses, a: SHARER, lacking: SHARER, low: SHARER });
    load.submit('lacking', 9, { ...ACME, run: { type: 'handler', name: 'rare' } });
    load.submit('low', 9, { ...ACME, priority: -1 }).submit('a', 20, ACME);
    t.same(load.run(10 * STEP_MS), { a: 10 });
  },
);

t.test('groups that wait for slots leave the sharers their fair shares of slots', async (t) => {
  const load = new Load(8, { ses: { perGroup: { concurrency: 1 } }, long: SHARER, short: SHARER });
  load.durations['long'] = 60_000;
  for (let n = 0; n < 30; n++)
    load.submit('long', 2, { group: `g${n}` }).submit('short', 9, { group: `g${n}` });
  t.same(load.run(2000), { long: 4, short: 160 });
});

t.test('a group that closes in another queue does not hide the tasks behind it', async (t) => {
  const load = new Load(50, { ses: { perGroup: { concurrency: 1 } }, a: SHARER, b: SHARER });
  load.submit('a', 1, { ...ACME, priority: 2 }).submit('b', 1, { ...ACME, priority: 1 });
  load.submit('b', 1, { group: 'other', resources: { cpuMillis: 1 } });
  t.same(load.run(STEP_MS), { a: 1, b: 1 });
});

t.test("a large task keeps its group's start from the other sharers", async (t) => {
  const load = new Load(4, { ses: { perGroup: { concurrency: 1 } }, small: SHARER, large: SHARER });
  load.durations['hog'] = 500;
  load.submit('hog', 1).run(STEP_MS);
  load.apply(register('m', { capacity: { slots: 2 } }));

  load.submit('large', 1, { ...ACME, priority: 1, resources: { slots: 4 } });
  t.same(load.submit('small', 50, ACME).run(500), { large: 1 });
});
