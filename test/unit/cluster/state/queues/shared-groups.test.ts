/** The links between the groups of a shared limit, under random commands, restarts and an upgrade. */

import assert from 'node:assert/strict';
import { raiseVersion } from '../../../../../src/cluster/commands/cluster-version.ts';
import { findStartBlocker } from '../../../../../src/cluster/state/queues/start-blockers.ts';
import type { ClusterState, TaskEntry } from '../../../../../src/cluster/state/state.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, session } from '../../../../../src/model/ids.ts';
import { getGroupLimits } from '../../../../../src/model/queue.ts';
import { VERSIONS } from '../../../../../src/model/versions.ts';
import { InFlight } from '../../../../../src/scheduler/in-flight/in-flight.ts';
import { drawQueueSettings } from '../../../../simulation/queues/settings.ts';
import {
  bare,
  Cluster,
  item,
  register,
  submit,
  VERSION_11,
} from '../../../../support/cluster/replicas.ts';
import { setQueue } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import { checkNamedQueues } from '../../../../support/invariants/queues.ts';
import { plan } from '../../../../support/scheduler/plan.ts';
import { SimRandom } from '../../../../support/simulated/random.ts';
import { isQuick } from '../../../../support/slow.ts';

const QUEUES = ['shop', 'orders', 'stock'];
const GROUPS = ['x', 'y'];

const listTasks = ({ tasks }: ClusterState) => [...tasks.values()] as TaskEntry[];
const listActive = (state: ClusterState) =>
  listTasks(state).filter(({ status }) => status.state !== 'pending');

function drawCommand(random: SimRandom, state: ClusterState, id: string): Command {
  const type = random.weighted({
    submit: 10,
    report: 10,
    set: 2,
    reset: 0.2,
    pauseGroup: 1,
    resumeGroup: 4,
  });
  const queue = random.pick(QUEUES);
  if (type === 'pauseGroup' || type === 'resumeGroup')
    return { type, queue, group: random.pick(GROUPS) };
  if (type === 'reset') return { type: 'resetQueue', name: queue };
  if (type === 'set') {
    const limitedBy = queue === 'shop' || random.chance(0.2) ? null : 'shop';
    return setQueue(queue, {
      ...drawQueueSettings(random),
      concurrency: null,
      rateLimit: null,
      limitedBy,
    });
  }

  const active = listActive(state);
  if (type === 'submit' || active.length === 0)
    return submit(id, {
      queue,
      group: random.pick(['', ...GROUPS, ...GROUPS]),
      resources: { memoryMiB: random.between(0, 1) },
    });

  const { id: taskId, status } = random.pick(active);
  const items = [item(taskId, status.epoch, 'succeeded')];
  return { type: 'report', nodeId: nodeId('n'), session: session(1), items };
}

/** Checks a task that has just started against a scan. Returns whether it fills a shared group. */
function checkStart(state: ClusterState, { schedulingClass, own }: TaskEntry): boolean {
  const { limiter } = schedulingClass.queueEntry;
  if (limiter === null || state.version.number < 12) return false;

  assert.equal(limiter.groups.get(own.group)?.pausedAt ?? null, null);
  const { concurrency } = getGroupLimits(limiter.settings, own.group);
  const { length } = listActive(state).filter((other) => {
    const queue = other.schedulingClass.queueEntry;
    return other.own.group === own.group && (queue.limiter ?? queue) === limiter;
  });
  assert.ok(length <= (concurrency ?? length));
  return length === concurrency;
}

t.test('replicas agree, limits hold and nothing idles, whatever changes or restarts', async (t) => {
  let filled = 0;
  for (let seed = 1; seed <= Number(process.env.SEEDS ?? (isQuick ? 1 : 3)); seed++) {
    const random = new SimRandom(seed, 'shared groups');
    const cluster = new Cluster();
    const replicas = [cluster.leader, cluster.follower, cluster.restarted];
    for (const { state } of replicas) state.version = VERSION_11;
    cluster.register('n', { capacity: { slots: 99 } });
    cluster.apply(
      setQueue('shop', { perGroup: { concurrency: 1 } }),
      ...['orders', 'stock'].map((name) => setQueue(name, { limitedBy: 'shop' })),
    );

    const { state } = cluster;
    for (let step = 0; step < 40; step++) {
      const commands = Array.from({ length: random.between(1, 6) }, (_, n) =>
        drawCommand(random, state, `t${step}-${n}`),
      );
      if (step === 8) commands.push(raiseVersion(12, VERSIONS));
      cluster.wait(random.pick([0, 10, 400])).apply(...commands);
      for (const replica of replicas) checkNamedQueues(replica.state);

      for (const id of Object.keys(cluster.place()))
        if (checkStart(state, cluster.task(id) as TaskEntry)) filled++;
      const idle = listTasks(state).filter(
        (task) => task.status.state === 'pending' && !findStartBlocker(state, task, state.nowMs),
      );
      assert.deepEqual(
        idle.map(({ id }) => id),
        [],
        `seed ${seed}, step ${step}`,
      );
    }
  }
  t.ok(filled > 2, `${filled} starts have filled a shared group`);
});

t.test('only the groups with a shared limit or pause get an entry', async (t) => {
  const { state, apply } = bare();
  const listShared = () => [...(state.queues.byName.get('shop')?.groups.keys() ?? [])];
  apply(
    setQueue('shop', { groupLimits: { x: { concurrency: 1 } } }),
    setQueue('orders', { limitedBy: 'shop' }),
  );
  apply(...GROUPS.map((group) => submit(group, { queue: 'orders', group })));
  t.same(listShared(), ['x']);

  apply({ type: 'pauseGroup', queue: 'shop', group: 'y' });
  t.same(listShared(), ['x', 'y']);
  apply(
    { type: 'resumeGroup', queue: 'shop', group: 'y' },
    setQueue('orders', { limitedBy: null }),
  );
  t.same(listShared(), []);
});

t.test("the starts and ends in flight count towards a group's shared limit", async (t) => {
  const { state, apply } = bare();
  apply(
    register('n', { capacity: { slots: 9 } }),
    setQueue('shop', { perGroup: { concurrency: 1 } }),
  );
  for (const queue of ['orders', 'stock'])
    apply(
      setQueue(queue, { limitedBy: 'shop' }),
      ...[1, 2].map((n) => submit(`${queue}-${n}`, { queue, group: 'x' })),
    );
  const planAfter = (command: Command) => {
    const inFlight = new InFlight();
    inFlight.add(state, [command]);
    return plan(state, 100, inFlight).map(({ taskId }) => taskId);
  };

  const assign = { type: 'assign', pairs: plan(state, 100) } as const;
  t.match(assign.pairs, [{ taskId: 'orders-1' }]);
  t.same(planAfter(assign), []);

  apply(assign);
  const items = listActive(state).map(({ id, status }) => item(id, status.epoch, 'succeeded'));
  t.same(planAfter({ type: 'report', nodeId: nodeId('n'), session: session(1), items }), [
    'stock-1',
  ]);
});
