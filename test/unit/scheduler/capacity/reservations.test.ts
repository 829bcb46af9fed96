/**
 * A large task that fits on no node reserves a node, so that small tasks cannot starve it. That
 * task is the "holder". Others may still backfill the node if they do not delay the holder.
 */

import type { Command } from '../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../src/model/ids.ts';
import type { QueuePatch } from '../../../../src/model/queue.ts';
import type { Task } from '../../../../src/model/task.ts';
import { explain } from '../../../../src/scheduler/explain/explain.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { packageRoot } from '../../../support/package-root.ts';
import { containing } from '../../../support/pattern.ts';
import { loadBuild, ReplayCluster, type Request } from '../../../support/scheduler/cluster.ts';
import { plan } from '../../../support/scheduler/plan.ts';

const build = await loadBuild(packageRoot());
const LARGE = { resources: { slots: 4 } };
const onHost = (host: string): Request => ({
  constraints: [{ label: 'host', operator: 'in', values: [host] }],
});

/** Nodes with four slots and cores. Node `n` runs the tasks `n0` to `n3`. */
function createBusyCluster(nodes = ['n'], request: Request = {}) {
  const cluster = new ReplayCluster(build);
  for (const host of nodes) {
    cluster.register(host, {
      labels: { host },
      capacity: { cpuMillis: 4000, memoryMiB: 0, slots: 4 },
    });
    for (let i = 0; i < 4; i++) cluster.submit(`${host}${i}`, { ...onHost(host), ...request });
  }

  /** Finishes these tasks, if any, runs the scheduler, and returns the tasks that start. */
  const startsAfter = (...ids: string[]): string[] => {
    for (const id of ids) cluster.finish(id);
    return cluster.place().map(({ taskId }) => taskId);
  };

  /** The reservations, as "task:node". */
  const reserved = () =>
    cluster.scheduler.reservations.all.map(({ spec, indexed }) => `${spec.id}:${indexed.node.id}`);

  startsAfter();
  return { cluster, startsAfter, reserved };
}

t.test('a large task starts next, before later small ones', async (t) => {
  for (const priority of [1000, 0]) {
    const { cluster, startsAfter } = createBusyCluster();
    cluster.submit('large', { ...LARGE, priority });
    for (let i = 0; i < 160; i++) cluster.submit(`s${i}`, { priority: -priority });

    t.same([startsAfter(), startsAfter('n0'), startsAfter('n1'), startsAfter('n2')].flat(), []);
    t.same(plan(cluster.state, 10), [], 'a new leader reserves the node again');
    t.same(startsAfter('n3'), ['large']);
    t.same(startsAfter('large'), ['s0', 's1', 's2', 's3']);
  }
});

t.test('a large task reserves before its submit is committed', async (t) => {
  const { cluster, startsAfter } = createBusyCluster();
  const { scheduler } = cluster;
  startsAfter('n0');

  for (const commands of [[submit('large', LARGE)], [submit('small')]]) {
    scheduler.inFlight.add(cluster.state, commands);
    t.same(scheduler.plan(10, cluster.nowMs), []);
  }
});

t.test('a large task does not overtake older ones', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster();
  cluster.submit('small');
  startsAfter();

  cluster.submit('large', LARGE);
  t.same([startsAfter(), reserved()], [[], []]);
  t.same([startsAfter('n0'), reserved()], [['small'], ['large:n']]);
});

t.test('a reservation survives the turns of queues, but not a higher priority', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster();
  cluster.submit('large', LARGE);
  startsAfter();

  cluster.submit('mail', { queue: 'idle' });
  cluster.submit('rival', { ...LARGE, queue: 'other' });
  t.same([startsAfter('n0'), reserved()], [[], ['large:n']]);

  cluster.submit('urgent', { priority: 1 });
  t.same(startsAfter(), ['urgent']);
  t.same(startsAfter('n1', 'n2', 'n3', 'urgent'), ['large']);
});

t.test('a large task with a higher priority takes over the reservation', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster();
  cluster.submit('large', LARGE);
  startsAfter();

  cluster.submit('urgent', { ...LARGE, priority: 1 });
  t.same([startsAfter(), reserved()], [[], ['urgent:n']]);
});

t.test('a task backfills only if its timeout ends before the holder can start', async (t) => {
  const { cluster, startsAfter } = createBusyCluster(['n'], { timeout: 60_000 });
  cluster.submit('large', LARGE);

  // The running tasks now have 50 s left, plus the default stop timeout.
  cluster.nowMs += 10_000;
  cluster.submit('endless');
  cluster.submit('long', { timeout: 50_001 });
  cluster.submit('slowToStop', { timeout: 50_000, stopTimeout: 6000 });
  cluster.submit('short', { timeout: 50_000 });
  t.same(startsAfter('n0', 'n1'), ['short']);

  cluster.submit('late', { timeout: 1 });
  t.same(startsAfter('n2', 'n3', 'short'), ['large']);
});

t.test('no task backfills if the running tasks have no timeouts to compare with', async (t) => {
  const { cluster, startsAfter } = createBusyCluster();
  cluster.submit('large', LARGE);
  cluster.submit('short', { timeout: 1 });
  t.same(startsAfter('n0'), []);
});

t.test('a task does not backfill if that would end the reservation of an equal task', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster(['a', 'b'], { timeout: 60_000 });
  cluster.submit('large', { ...LARGE, ...onHost('a') });
  cluster.submit('endless', { resources: { slots: 2 } });
  cluster.submit('short', { resources: { slots: 2 }, timeout: 1000 });
  startsAfter();

  t.same([startsAfter('a0', 'a1'), reserved()], [[], ['large:a', 'endless:b']]);
  t.same(startsAfter('b0', 'b1'), ['endless', 'short']);
});

t.test('others may use what the holder does not need', async (t) => {
  const { cluster, startsAfter } = createBusyCluster(['n'], { resources: { cpuMillis: 1000 } });
  cluster.submit('large', { resources: { cpuMillis: 4000 } });
  cluster.submit('cpu', { resources: { cpuMillis: 1000 } });
  cluster.submit('slot');

  t.same(startsAfter('n0'), ['slot']);
});

t.test('tasks of one size reserve nothing, so another queue gets the next slot', async (t) => {
  for (const request of [{}, { resources: { cpuMillis: 1000 } }]) {
    const { cluster, startsAfter, reserved } = createBusyCluster(['n'], request);
    for (let i = 0; i < 250; i++) cluster.submit(`transcode${i}`, request);
    t.same([startsAfter('n0'), reserved()], [['transcode0'], []]);

    cluster.submit('mail', { queue: 'mail' });
    t.same(startsAfter('n1'), ['mail']);
  }
});

t.test(
  'a task that only lacks one slot waits for its turn, whatever else it asks for',
  async (t) => {
    const { cluster, startsAfter } = createBusyCluster(['n'], { resources: { cpuMillis: 100 } });
    cluster.submit('transcode', { resources: { cpuMillis: 200 } });
    startsAfter();

    cluster.submit('mail', { queue: 'mail' });
    t.same([startsAfter('n0'), startsAfter('mail')], [['mail'], ['transcode']]);
  },
);

t.test('tasks that compete for the same nodes have one reservation', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster(['a', 'b', 'c']);
  cluster.submit('pinned', { ...LARGE, ...onHost('a') });
  for (let i = 0; i < 5; i++)
    cluster.submit(`large${i}`, { resources: { slots: 4, cpuMillis: i } });
  t.same([startsAfter(), reserved()], [[], ['pinned:a', 'large0:b']]);

  cluster.submit('small');
  t.same(
    [startsAfter('c0'), reserved()],
    [[], ['pinned:a', 'large0:c']],
    'on the node that lacks least',
  );
  t.same(startsAfter('b0'), ['small']);
});

t.test('a task that cannot start anyway reserves nothing, and hides no other', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster();
  cluster.apply({ type: 'pause', queue: 'paused' });
  cluster.submit('huge', { resources: { slots: 4, cpuMillis: 9000 } });
  cluster.submit('elsewhere', { ...LARGE, ...onHost('moon') });
  cluster.submit('paused', { ...LARGE, queue: 'paused' });
  cluster.submit('later', { ...LARGE, delay: 1000 });
  cluster.submit('small');
  t.same([startsAfter('n0'), reserved()], [['small'], []]);

  cluster.submit('large', LARGE);
  t.same([startsAfter(), reserved()], [[], ['large:n']]);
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
    const { cluster, startsAfter } = createBusyCluster(['a', 'b']);
    cluster.apply({ type: 'upsertQueue', name: 'limited', settings, merge: false });
    for (const group of groups) {
      cluster.submit(`large${group}`, { ...LARGE, ...onHost('a'), queue: 'limited', group });
      for (let i = 0; i < 40; i++) cluster.submit(`small${group}${i}`, { queue: 'limited', group });
    }
    for (let i = 0; i < 99; i++) cluster.submit(`other${i}`);

    // One task ends each second, oldest first. After eight, a large task must have got node a.
    const running = ['b0', 'a0', 'b1', 'a1', 'b2', 'a2', 'b3', 'a3', ...startsAfter()];
    const hasStarted = () => running.some((id) => id.startsWith('large'));
    for (let i = 0; i < 8; i++) {
      cluster.nowMs += 1000;
      running.push(...startsAfter(running.shift() as string));
    }
    t.ok(hasStarted(), JSON.stringify([settings, groups]));
  }
});

t.test(
  "a reservation keeps one start under its queue's limit, unless a higher priority needs it",
  async (t) => {
    const { cluster, startsAfter } = createBusyCluster(['a']);
    const queue = 'limited';
    const explainTask = (id: string) =>
      explain(cluster.state, cluster.state.tasks.get(taskId(id)) as Task, {
        scheduler: cluster.scheduler,
      });
    cluster.register('free', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 3 } });
    cluster.apply({ type: 'upsertQueue', name: queue, settings: { concurrency: 2 }, merge: false });

    cluster.submit('large', { ...LARGE, queue });
    for (const id of ['s0', 's1', 's2', 's3']) cluster.submit(id, { queue });
    t.same([startsAfter(), startsAfter('s0')], [['s0'], ['s1']]);
    t.match(explainTask('s2').summary, containing('The limit concurrency of queue limited'));
    t.notMatch(explainTask('s2').unblock.join(), containing('Nothing is needed'));

    cluster.submit('urgent', { queue, priority: 1 });
    t.same([startsAfter(), startsAfter('urgent')], [['urgent'], []]);

    cluster.cancel('large');
    t.same(startsAfter(), ['s2']);
  },
);

t.test('a reservation ends when it serves nobody', async (t) => {
  const commands: Command[] = [
    { type: 'cancel', taskId: 'large' as never, reason: '' },
    { type: 'pause', queue: 'large' },
  ];
  for (const command of commands) {
    const { cluster, startsAfter, reserved } = createBusyCluster();
    cluster.submit('large', { ...LARGE, queue: 'large' });
    cluster.submit('small');
    t.same(startsAfter('n0'), []);

    cluster.apply(command);
    t.same([startsAfter(), reserved()], [['small'], []], command.type);
  }
});

t.test('a reservation leaves a draining node', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster(['a', 'b']);
  cluster.submit('large', LARGE);
  startsAfter();
  cluster.apply({ type: 'setDraining', nodeId: nodeId('a'), draining: true });
  t.same([startsAfter(), reserved()], [[], ['large:b']], 'a drain moves it');
});

t.test('a reservation leaves a node whose last task never ends', async (t) => {
  const { cluster, startsAfter, reserved } = createBusyCluster(['a', 'b']);
  cluster.submit('large', LARGE);
  for (let i = 0; i < 500; i++) cluster.submit(`s${i}`);
  t.same([startsAfter('a1', 'a2', 'a3'), reserved()], [[], ['large:a']]);

  // Task a0 never ends, while one of the other tasks ends each second.
  const running = ['b0', 'b1', 'b2', 'b3'];
  for (let i = 0; i < 100 && !running.includes('large'); i++) {
    cluster.nowMs += 1000;
    running.push(...startsAfter(running.shift() as string));
  }
  t.ok(running.includes('large'));
});

t.test(
  'a reservation takes the node that timeouts free first, and moves to a better one',
  async (t) => {
    const cluster = new ReplayCluster(build);
    const hosts = Array.from({ length: 40 }, (_, i) => `n${i}`);
    // The fullest nodes have the shortest timeouts, apart from one task on n38.
    const timeoutHours: Record<string, number[]> = { n38: [9, 1, 1], n39: [2, 2, 2] };
    for (const host of hosts) {
      cluster.register(host, {
        labels: { host },
        capacity: { cpuMillis: 0, memoryMiB: 0, slots: 4 },
      });
      const hours = timeoutHours[host] ?? [5];
      for (const [i, count] of hours.entries())
        cluster.submit(`${host}-${i}`, { ...onHost(host), timeout: count * 3_600_000 });
    }
    cluster.place();

    const reservedAfter = (...ids: string[]) => {
      for (const id of ids) cluster.finish(id);
      cluster.place();
      return cluster.scheduler.reservations.all.map(({ indexed }) => indexed.node.id);
    };

    cluster.submit('large', LARGE);
    t.same(reservedAfter(), ['n39']);
    t.same(reservedAfter('n38-1'), ['n39'], 'although another node lacks less');
    t.same(reservedAfter('n38-0'), ['n38']);
  },
);
