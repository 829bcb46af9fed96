/** Large tasks do not starve, and cost the others as little as possible. */

import type { Command } from '../../../src/model/command.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import type { Task } from '../../../src/model/model.js';
import type { QueuePatch } from '../../../src/model/queue.js';
import { explain } from '../../../src/scheduler/explain/explain.js';
import type { Scheduler } from '../../../src/scheduler/scheduler.js';
import t from '../../exact-tap.js';
import { containing } from '../../pattern.js';
import { plan } from '../../plan.js';
import { packageRoot } from '../../support/package-root.js';
import { loadBuild, ReplayCluster, type Request } from '../../support/scheduler/cluster.js';
import { submit } from '../cluster/helpers.js';

const build = await loadBuild(packageRoot());
const LARGE = { resources: { slots: 4 } };
const on = (host: string): Request => ({
  constraints: [{ label: 'host', operator: 'in', values: [host] }],
});

/** Nodes with four slots and cores. Node `n` runs the tasks `n0` to `n3`. */
function busy(nodes = ['n'], request: Request = {}) {
  const c = new ReplayCluster(build);
  for (const host of nodes) {
    c.register(host, { labels: { host }, capacity: { cpuMillis: 4000, memoryMiB: 0, slots: 4 } });
    for (let i = 0; i < 4; i++) c.submit(`${host}${i}`, { ...on(host), ...request });
  }
  /** Finishes these tasks, and returns those that start. */
  const after = (...ids: string[]): string[] => {
    for (const id of ids) c.finish(id);
    return c.place().map(({ taskId }) => taskId);
  };
  const reserved = () =>
    c.scheduler?.reservations.all.map(({ spec, indexed }) => `${spec.id}:${indexed.node.id}`);
  after();
  return { c, after, reserved };
}

t.test('a large task starts next, before later small ones', async (t) => {
  for (const priority of [1000, 0]) {
    const { c, after } = busy();
    c.submit('large', { ...LARGE, priority });
    for (let i = 0; i < 160; i++) c.submit(`s${i}`, { priority: -priority });
    t.same([after(), after('n0'), after('n1'), after('n2')].flat(), []);
    t.same(plan(c.state, 10), [], 'a new leader reserves the node again');
    t.same(after('n3'), ['large']);
    t.same(after('large'), ['s0', 's1', 's2', 's3']);
  }
});

t.test('a large task reserves before its submit is committed', async (t) => {
  const { c, after } = busy();
  const scheduler = c.scheduler as Scheduler;
  after('n0');
  for (const commands of [[submit('large', LARGE)], [submit('small')]]) {
    scheduler.inFlight.add(c.state, commands);
    t.same(scheduler.plan(10, c.nowMs), []);
  }
});

t.test('a large task does not overtake older ones', async (t) => {
  const { c, after, reserved } = busy();
  c.submit('small');
  after();
  c.submit('large', LARGE);
  t.same([after(), reserved()], [[], []]);
  t.same([after('n0'), reserved()], [['small'], ['large:n']]);
});

t.test('a reservation survives the turns of queues, but not a higher priority', async (t) => {
  const { c, after, reserved } = busy();
  c.submit('large', LARGE);
  after();
  c.submit('mail', { queue: 'idle' });
  c.submit('rival', { ...LARGE, queue: 'other' });
  t.same([after('n0'), reserved()], [[], ['large:n']]);
  c.submit('urgent', { priority: 1 });
  t.same(after(), ['urgent']);
  t.same(after('n1', 'n2', 'n3', 'urgent'), ['large']);

  const other = busy();
  other.c.submit('large', LARGE);
  other.after();
  other.c.submit('urgent', { ...LARGE, priority: 1 });
  t.same([other.after(), other.reserved()], [[], ['urgent:n']]);
});

t.test('a task backfills only if its timeout ends before the holder can start', async (t) => {
  const { c, after } = busy(['n'], { timeout: 60_000 });
  c.submit('large', LARGE);
  c.nowMs += 10_000;
  c.submit('endless');
  c.submit('long', { timeout: 50_001 });
  c.submit('slowToStop', { timeout: 50_000, stopTimeout: 6000 });
  c.submit('short', { timeout: 50_000 });
  t.same(after('n0', 'n1'), ['short']);
  c.submit('late', { timeout: 1 });
  t.same(after('n2', 'n3', 'short'), ['large']);

  const unknown = busy();
  unknown.c.submit('large', LARGE);
  unknown.c.submit('short', { timeout: 1 });
  t.same(unknown.after('n0'), [], 'the running tasks have no timeouts to compare with');
});

t.test('a task does not backfill if that would end the reservation of an equal task', async (t) => {
  const { c, after, reserved } = busy(['a', 'b'], { timeout: 60_000 });
  c.submit('large', { ...LARGE, ...on('a') });
  c.submit('endless', { resources: { slots: 2 } });
  c.submit('short', { resources: { slots: 2 }, timeout: 1000 });
  after();
  t.same([after('a0', 'a1'), reserved()], [[], ['large:a', 'endless:b']]);
  t.same(after('b0', 'b1'), ['endless', 'short']);
});

t.test('others may use what the holder does not need', async (t) => {
  const { c, after } = busy(['n'], { resources: { cpuMillis: 1000 } });
  c.submit('large', { resources: { cpuMillis: 4000 } });
  c.submit('cpu', { resources: { cpuMillis: 1000 } });
  c.submit('slot');
  t.same(after('n0'), ['slot']);
});

t.test('tasks of one size reserve nothing, so another queue gets the next slot', async (t) => {
  for (const request of [{}, { resources: { cpuMillis: 1000 } }]) {
    const { c, after, reserved } = busy(['n'], request);
    for (let i = 0; i < 250; i++) c.submit(`transcode${i}`, request);
    t.same([after('n0'), reserved()], [['transcode0'], []]);
    c.submit('mail', { queue: 'mail' });
    t.same(after('n1'), ['mail']);
  }
});

t.test(
  'a task that only lacks one slot waits for its turn, whatever else it asks for',
  async (t) => {
    const { c, after } = busy(['n'], { resources: { cpuMillis: 100 } });
    c.submit('transcode', { resources: { cpuMillis: 200 } });
    after();
    c.submit('mail', { queue: 'mail' });
    t.same([after('n0'), after('mail')], [['mail'], ['transcode']]);
  },
);

t.test('tasks that compete for the same nodes have one reservation', async (t) => {
  const { c, after, reserved } = busy(['a', 'b', 'c']);
  c.submit('pinned', { ...LARGE, ...on('a') });
  for (let i = 0; i < 5; i++) c.submit(`large${i}`, { resources: { slots: 4, cpuMillis: i } });
  t.same([after(), reserved()], [[], ['pinned:a', 'large0:b']]);
  c.submit('small');
  t.same([after('c0'), reserved()], [[], ['pinned:a', 'large0:c']], 'on the node that lacks least');
  t.same(after('b0'), ['small']);
});

t.test('a task that cannot start anyway reserves nothing, and hides no other', async (t) => {
  const { c, after, reserved } = busy();
  c.apply({ type: 'pause', queue: 'paused' });
  c.submit('huge', { resources: { slots: 4, cpuMillis: 9000 } });
  c.submit('elsewhere', { ...LARGE, ...on('moon') });
  c.submit('paused', { ...LARGE, queue: 'paused' });
  c.submit('later', { ...LARGE, delay: 1000 });
  c.submit('small');
  t.same([after('n0'), reserved()], [['small'], []]);
  c.submit('large', LARGE);
  t.same([after(), reserved()], [[], ['large:n']]);
});

t.test('later tasks do not use up the limit under which the holder must start', async (t) => {
  const rateLimit = { max: 1, per: 3000, burst: 2 };
  const cases: [QueuePatch, groups: string[]][] = [
    [{ concurrency: 1 }, ['']],
    [{ concurrency: 2 }, ['']],
    [{ rateLimit }, ['']],
    [{ concurrency: 2 }, ['g', 'h', 'i', 'j', '']],
    [{ perGroup: { concurrency: 1 } }, ['g']],
    [{ perGroup: { concurrency: 2 } }, ['g', 'h']],
    [{ perGroup: { rateLimit } }, ['g']],
  ];
  for (const [settings, groups] of cases) {
    const { c, after } = busy(['a', 'b']);
    c.apply({ type: 'upsertQueue', name: 'limited', settings, merge: false });
    for (const group of groups) {
      c.submit(`large${group}`, { ...LARGE, ...on('a'), queue: 'limited', group });
      for (let i = 0; i < 40; i++) c.submit(`small${group}${i}`, { queue: 'limited', group });
    }
    for (let i = 0; i < 99; i++) c.submit(`other${i}`);
    const running = ['b0', 'a0', 'b1', 'a1', 'b2', 'a2', 'b3', 'a3', ...after()];
    const hasStarted = () => running.some((id) => id.startsWith('large'));
    for (let i = 0; i < 8; i++) {
      c.nowMs += 1000;
      running.push(...after(running.shift() as string));
    }
    t.ok(hasStarted(), JSON.stringify([settings, groups]));
  }
});

t.test('the holder keeps only one start, and not from a higher priority', async (t) => {
  const { c, after } = busy(['a']);
  const queue = 'limited';
  const why = (id: string) =>
    explain(c.state, c.state.tasks.get(taskId(id)) as Task, { scheduler: c.scheduler ?? null });
  c.register('free', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 3 } });
  c.apply({ type: 'upsertQueue', name: queue, settings: { concurrency: 2 }, merge: false });
  c.submit('large', { ...LARGE, queue });
  for (const id of ['s0', 's1', 's2', 's3']) c.submit(id, { queue });
  t.same([after(), after('s0')], [['s0'], ['s1']]);
  t.match(why('s2').summary, containing('kept for task large'));
  t.notMatch(why('s2').unblock.join(), containing('Nothing is needed'));
  c.submit('urgent', { queue, priority: 1 });
  t.same([after(), after('urgent')], [['urgent'], []]);
  c.cancel('large');
  t.same(after(), ['s2']);
});

t.test('a reservation ends when it serves nobody', async (t) => {
  const commands: Command[] = [
    { type: 'cancel', taskId: 'large' as never, reason: '' },
    { type: 'pause', queue: 'large' },
  ];
  for (const command of commands) {
    const { c, after, reserved } = busy();
    c.submit('large', { ...LARGE, queue: 'large' });
    c.submit('small');
    t.same(after('n0'), []);
    c.apply(command);
    t.same([after(), reserved()], [['small'], []], command.type);
  }
  const { c, after, reserved } = busy(['a', 'b']);
  c.submit('large', LARGE);
  after();
  c.apply({ type: 'setDraining', nodeId: nodeId('a'), draining: true });
  t.same([after(), reserved()], [[], ['large:b']], 'a drain moves it');
});

t.test('a reservation leaves a node whose last task never ends', async (t) => {
  const { c, after, reserved } = busy(['a', 'b']);
  c.submit('large', LARGE);
  for (let i = 0; i < 500; i++) c.submit(`s${i}`);
  t.same([after('a1', 'a2', 'a3'), reserved()], [[], ['large:a']]);
  const running = ['b0', 'b1', 'b2', 'b3'];
  for (let i = 0; i < 100 && !running.includes('large'); i++) {
    c.nowMs += 1000;
    running.push(...after(running.shift() as string));
  }
  t.ok(running.includes('large'));
});

t.test(
  'a reservation takes the node that timeouts free first, and moves to a better one',
  async (t) => {
    const c = new ReplayCluster(build);
    const hosts = Array.from({ length: 40 }, (_, i) => `n${i}`);
    for (const host of hosts) {
      c.register(host, { labels: { host }, capacity: { cpuMillis: 0, memoryMiB: 0, slots: 4 } });
      // The fullest nodes have the shortest timeouts, apart from one task on n38.
      const hours = host === 'n39' ? [2, 2, 2] : host === 'n38' ? [9, 1, 1] : [5];
      for (const [i, count] of hours.entries())
        c.submit(`${host}-${i}`, { ...on(host), timeout: count * 3_600_000 });
    }
    c.place();
    const reservedAfter = (...ids: string[]) => {
      for (const id of ids) c.finish(id);
      c.place();
      return c.scheduler?.reservations.all.map(({ indexed }) => indexed.node.id);
    };
    c.submit('large', LARGE);
    t.same(reservedAfter(), ['n39']);
    t.same(reservedAfter('n38-1'), ['n39'], 'although another node lacks less');
    t.same(reservedAfter('n38-0'), ['n38']);
  },
);
