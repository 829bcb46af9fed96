/** The counts, the headline, a task's reason and its explanation agree on why a backlog waits. */

import { countDemands } from '../../../../../src/cluster/queries/queues/demand.ts';
import { queueView } from '../../../../../src/cluster/queries/queues/queues.ts';
import { holdGroup } from '../../../../../src/cluster/state/queues/groups.ts';
import { findBottleneck } from '../../../../../src/manager/leadership/queues/bottleneck.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { QueuePatch } from '../../../../../src/model/queue.ts';
import { must } from '../../../../../src/model/util/invariant.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import { createCauseContext } from '../../../../../src/scheduler/explain/pending-reason.ts';
import { Scheduler } from '../../../../../src/scheduler/scheduler.ts';
import { Cluster, submit } from '../../../../support/cluster/replicas.ts';
import { type Options, setQueue, times } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';

const perSecond = (max: number, burst: number | null = null) => ({ max, per: 1000, burst });

class Backlog extends Cluster {
  constructor(slots: number, queues: Record<string, QueuePatch>, concurrency?: number) {
    super();
    const limits = concurrency !== undefined && { concurrency: { work: concurrency } };
    const capabilities = { programs: false, handlers: ['work'], ...limits };
    this.register('n', { capacity: { slots }, capabilities });
    this.apply(...Object.entries(queues).map(([name, settings]) => setQueue(name, settings)));
  }

  /** Submits the tasks `PREFIX0`, `PREFIX1` and so on, and starts what can start. */
  add(prefix: string, count: number, options: Options = {}): this {
    this.apply(...times(count, (n) => submit(`${prefix}${n}`, options)));
    this.place();
    return this;
  }

  /** Lets the rate limits open, without giving the scheduler a turn. */
  elapse(ms: number): this {
    this.wait(ms).apply({ type: 'tick' });
    return this;
  }

  /** What is said about this task and its queue. */
  describe(id: string, scheduler = this.scheduler) {
    const task = must(this.state.tasks.get(taskId(id)), 'the task is unfinished');
    const context = createCauseContext(this.state, scheduler, this.at);
    const view = queueView(context, task.schedulingClass.queue);
    const { pendingReason, summary } = explain(this.state, task, { scheduler });
    const counts = Object.entries(view.pendingReasons).filter(([, count]) => count > 0);
    return {
      verdict: [pendingReason, counts.join(' '), findBottleneck(context, view)?.detail],
      summary,
    };
  }
}

t.test('an open rate limit is the reason while the nodes have as much room', async (t) => {
  const work = { rateLimit: perSecond(14) };
  for (const slots of [8, 2]) {
    const { verdict, summary } = new Backlog(slots, { work })
      .add('t', 9)
      .elapse(100)
      .describe('t8');
    t.same(verdict, ['limit', 'limit,8', 'rate limit: 14 a second']);
    t.match(summary, /The limit rateLimit of queue work holds it back/);
  }

  const full = new Backlog(1, { work }).add('t', 9).elapse(100);
  t.same(full.describe('t8').verdict, ['capacity', 'capacity,8', 'no node has room']);
});

t.test('a loose limit is not blamed for room that the tasks cannot use', async (t) => {
  const work = { concurrency: 3 };
  const lacksRoom = ['capacity', 'capacity,5', 'no node has room'];

  const reserved = new Backlog(8, { work }).add('hog', 1, { queue: 'hog' });
  reserved.add('large', 1, { queue: 'large', priority: 9, resources: { slots: 8 } }).add('t', 5);
  t.same(reserved.describe('t4').verdict, lacksRoom, 'the only node is reserved');

  const lacksMemory = new Backlog(8, { work }).add('t', 6, { resources: { memoryMiB: 5000 } });
  t.same(lacksMemory.describe('t4').verdict, lacksRoom, 'slots are free, but no memory');

  const cutOff = new Backlog(8, { work });
  cutOff.apply(...times(5, (n) => submit(`t${n}`)));
  const scheduler = new Scheduler(cutOff.state, { isConnected: () => false });
  scheduler.plan(9);
  t.same(cutOff.describe('t4', scheduler).verdict, lacksRoom, 'the worker is not connected');
});

t.test('a limit that allows the whole backlog is not blamed', async (t) => {
  const cluster = new Backlog(8, { work: { concurrency: 5 } });
  cluster.submit('t');
  t.equal(cluster.describe('t').verdict[0], 'capacity');
});

t.test("a group's own limit and its postponement are not blamed on perGroup", async (t) => {
  const work = { perGroup: { concurrency: 5 }, groupLimits: { acme: { concurrency: 1 } } };
  const own = new Backlog(16, { work }).add('t', 4, { group: 'acme' });
  t.same(own.describe('t3').verdict, ['limit', 'limit,3', 'limit of group "acme": 1 at a time']);

  own.add('u', 12, { group: 'other' });
  t.equal(own.describe('u11').verdict[2], 'limit for each group: 5 at a time');

  const postponed = new Backlog(16, { work });
  postponed.submit('t', { group: 'other' });
  for (const { state } of [postponed.leader, postponed.follower, postponed.restarted]) {
    const group = must(state.queues.byName.get('work')?.groups.get('other'), 'it has a task');
    holdGroup(state.queues, group, postponed.at + 60_000);
  }
  t.match(postponed.elapse(0).describe('t').verdict[2], /^group "other" is postponed by a handler/);
});

t.test('the open rate limits of groups are the reason only if all groups have room', async (t) => {
  const work = { perGroup: { rateLimit: perSecond(1) } };
  const describe = (slots: number) =>
    new Backlog(slots, { work })
      .add('a', 4, { group: 'a' })
      .add('b', 4, { group: 'b' })
      .elapse(1000)
      .describe('b3').verdict;

  t.same(describe(4), ['limit', 'limit,6', 'limit for each group: 1 a second']);
  t.same(describe(3), ['capacity', 'capacity,6', 'no node has room']);
});

t.test("a handler's concurrency is a limit, unless the slots run out first", async (t) => {
  for (const slots of [8, 2]) {
    const { verdict, summary } = new Backlog(slots, {}, 2).add('t', 5).describe('t4');
    t.same(verdict, ['limit', 'limit,3', 'concurrency limit of the handler work on each worker']);
    t.match(summary, /The concurrency of the handler work on each worker holds it back/);
  }
  const full = new Backlog(1, {}, 2).add('t', 5);
  t.same(full.describe('t4').verdict, ['capacity', 'capacity,4', 'no node has room']);
});

t.test('of several limits, the one that allows the fewest starts is named', async (t) => {
  const describe = (ses: QueuePatch, own: QueuePatch) =>
    new Backlog(16, { ses, work: { limitedBy: 'ses', ...own } })
      .add('t', 12)
      .elapse(1000)
      .describe('t11').verdict[2];

  const [tight, loose] = [{ rateLimit: perSecond(1) }, { concurrency: 5 }];
  t.equal(describe(tight, loose), 'shared rate limit of ses: 1 a second');
  t.equal(describe(loose, tight), 'rate limit: 1 a second');
});

t.test('a closed shared limit does not hide that a queue has no workers', async (t) => {
  const sharer = { limitedBy: 'ses' };
  const cluster = new Backlog(16, { ses: { concurrency: 1 }, work: sharer, rare: sharer });
  cluster.add('t', 2).add('r', 2, { run: { type: 'handler', name: 'rare' } });

  t.same(cluster.describe('r1').verdict, [
    'noSuchNode',
    'noSuchNode,2',
    'no node can run its tasks',
  ]);
  t.equal(cluster.describe('t1').verdict[2], 'shared concurrency limit of ses: 1 at a time');
});

t.test('the demands of sharers add up to the shared limit', async (t) => {
  const sharer = { limitedBy: 'ses' };
  const queues = { ses: { concurrency: 22 }, a: { ...sharer, weight: 3 }, b: sharer, c: sharer };
  const cluster = new Backlog(1, queues).add('a', 40, { queue: 'a' }).add('b', 40, { queue: 'b' });
  const demands = () => Object.fromEntries(countDemands(cluster.state, cluster.at));

  cluster.add('c', 1, { queue: 'c' });
  t.same(demands(), { ses: 0, a: 15, b: 6, c: 1 });

  cluster.add('urgent', 30, { queue: 'c', priority: 5 });
  t.same(demands(), { ses: 0, a: 1, b: 1, c: 20 });

  cluster.apply({ type: 'pause', queue: 'ses' });
  t.same(demands(), { ses: 0, a: 1, b: 0, c: 0 });
});
