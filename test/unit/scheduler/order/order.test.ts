/**
 * The order in which tasks start. Random workloads with queues and groups are compared with a naive
 * implementation of the documented order.
 *
 * `plan(state, max, inFlight)` returns up to `max` pairs of a task and a node, and changes nothing.
 * A command is "in flight" if the leader has proposed it, but not yet applied it.
 */
import assert from 'node:assert/strict';
import type { TaskEntry } from '../../../../src/cluster/state/entries.ts';
import { findStartBlocker } from '../../../../src/cluster/state/queues/start-blockers.ts';
import type { ClusterState } from '../../../../src/cluster/state/state.ts';
import type { Command } from '../../../../src/model/command.ts';
import { nodeId, session, taskId } from '../../../../src/model/ids.ts';
import { InFlight } from '../../../../src/scheduler/in-flight/in-flight.ts';
import { drawQueueSettings } from '../../../simulation/queues/settings.ts';
import { bare, item, Replica, register, submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { plan } from '../../../support/scheduler/plan.ts';
import { SimRandom } from '../../../support/simulated/random.ts';
import { slow } from '../../../support/slow.ts';

const NODE = nodeId('n');
const SLOTS = 6;
const assigned = (state: ClusterState) => [...(state.nodes.get(NODE)?.assigned.values() ?? [])];
const assign = (id: string): Command => ({
  type: 'assign',
  pairs: [{ taskId: taskId(id), nodeId: NODE }],
});
const report = (task: TaskEntry, state: 'succeeded' | 'failed'): Command => ({
  type: 'report',
  nodeId: NODE,
  session: session(1),
  items: [item(task.id, task.status.epoch, state)],
});

function drawCommand(random: SimRandom, state: ClusterState, id: string): Command {
  const queue = random.pick(['a', 'b']);
  const tasks = [...state.tasks.values()].sort((a, b) => a.queuedSeq - b.queuedSeq);
  const type = random.weighted({
    submit: 12,
    report: 14,
    cancel: 2,
    upsertQueue: 1,
    resetQueue: 0.2,
    pause: 0.3,
    resume: 1,
    pauseGroup: 1,
    resumeGroup: 2,
  });

  if (type === 'pause' || type === 'resume') return { type, queue };
  if (type === 'pauseGroup' || type === 'resumeGroup')
    return { type, queue, group: random.pick(['x', 'y']) };
  if (type === 'resetQueue') return { type, name: queue };
  if (type === 'upsertQueue')
    return {
      type,
      name: queue,
      merge: false,
      settings: {
        ...drawQueueSettings(random),
        maxPending: 12,
        defaults: { priority: random.between(0, 1) },
      },
    };
  if (type === 'report' && assigned(state).length > 0)
    return report(random.pick(assigned(state)), random.chance(0.2) ? 'failed' : 'succeeded');
  if (type === 'cancel' && tasks.length > 0)
    return { type, taskId: random.pick(tasks).id, reason: '' };

  return submit(id, {
    queue,
    group: random.pick(['', 'x', 'y', 'z']),
    resources: { memoryMiB: random.between(0, 2) },
    backoff: { delay: random.pick([0, 200]) },
    delay: random.pick([0, 0, 0, 300]),
    ...(random.chance(0.2) && { priority: random.between(-1, 1) }),
  });
}

/**
 * The task that the documented order starts next, by a scan of all tasks. Priority always comes
 * first. Within a queue, the groups take turns. Among queues, the queue that uses the fewest slots
 * for its weight wins, and equal queues take turns. The lowest `turn` is next in a round robin.
 */
function findNext(state: ClusterState): string | undefined {
  if (assigned(state).length === SLOTS) return undefined;

  const queueOf = (task: TaskEntry) => task.schedulingClass.queueEntry;
  /** The task with the highest priority, then the lowest keys, then the earliest submit, if any. */
  const best = (tasks: TaskEntry[], ...keys: ((task: TaskEntry) => number)[]) => {
    const compare = (a: TaskEntry, b: TaskEntry): number => {
      if (a.options.priority !== b.options.priority) return b.options.priority - a.options.priority;
      const deciding = keys.find((key) => key(a) !== key(b));
      return deciding === undefined ? a.queuedSeq - b.queuedSeq : deciding(a) - deciding(b);
    };
    return tasks.sort(compare).slice(0, 1);
  };

  const startable = ([...state.tasks.values()] as TaskEntry[]).filter(
    (task) =>
      task.status.state === 'pending' &&
      task.lane?.group.pausedAt == null &&
      findStartBlocker(state, task, state.nowMs) === null,
  );
  const heads = [...state.queues.byName.values()].flatMap((queue) =>
    best(
      startable.filter((task) => queueOf(task) === queue),
      (task) => (task.lane?.group ?? queue.ungrouped).turn,
    ),
  );
  return best(
    heads,
    (task) => queueOf(task).slots / queueOf(task).settings.weight,
    (task) => queueOf(task).turn,
  )[0]?.id;
}

slow.test('a plan equals the naive order, whatever is batched, purged or restarted', async (t) => {
  let starts = 0;
  for (let seed = 1; seed <= Number(process.env.SEEDS ?? 8); seed++) {
    const random = new SimRandom(seed, 'queues');

    // All four get the same commands: in batches, one by one, with purges, and with restarts.
    const [bulk, single, purged, restarted] = [
      new Replica(),
      new Replica(),
      new Replica(),
      new Replica(),
    ];
    let at = 1_000_000;
    const apply = (replica: Replica, ...commands: Command[]) =>
      replica.apply({ at, commands }, replica.state.revision + 1).outcomes.map(({ code }) => code);
    for (const replica of [bulk, single, purged, restarted])
      apply(replica, register('n', { capacity: { slots: SLOTS } }));

    for (let iteration = 0; iteration < 50; iteration++) {
      const where = `seed ${seed}, iteration ${iteration}`;
      at += random.pick([0, 10, 150]);
      const commands = Array.from({ length: random.between(1, 8) }, (_, n) =>
        drawCommand(random, bulk.state, `t${iteration}-${n}`),
      );

      const codes = apply(bulk, ...commands);
      assert.deepEqual(
        commands.flatMap((command) => apply(single, command)),
        codes,
        where,
      );
      apply(restarted, ...commands);
      apply(purged, ...commands, { type: 'purge', upTo: 1e9 });
      if (random.chance(0.3)) restarted.restart();

      const pairs = plan(bulk.state, 100);
      assert.deepEqual(plan(purged.state, 100), pairs, where);

      const inFlight = new InFlight();
      // With its first two pairs in flight, the rest of the plan stays the same.
      inFlight.add(bulk.state, [{ type: 'assign', pairs: pairs.slice(0, 2) }]);
      assert.deepEqual(plan(bulk.state, 100, inFlight), pairs.slice(2), `in flight: ${where}`);

      // Starting the tasks one by one in the naive order gives the same sequence.
      for (const { taskId: id } of pairs) {
        assert.equal(id, findNext(single.state), where);
        apply(single, assign(id));
        starts++;
      }
      assert.equal(findNext(single.state), undefined, `no slot idles: ${where}`);
      for (const replica of [bulk, purged, restarted]) apply(replica, { type: 'assign', pairs });
    }
    assert.equal(restarted.dump(), bulk.dump());
  }
  // Guards against a workload in which hardly anything starts.
  t.ok(starts > 300, `${starts} starts`);
});

t.test('a report in flight passes its place under a limit to the next task', async (t) => {
  for (const settings of [{ concurrency: 1 }, { perGroup: { concurrency: 1 } }, { ordered: true }])
    for (const outcome of ['succeeded', 'failed'] as const) {
      const { state, applyAt: apply } = bare();
      apply(
        1,
        register('n', {}),
        { type: 'upsertQueue', name: 'work', settings, merge: false },
        ...['a', 'b', 'c'].map((id) => submit(id, { group: 'g' })),
        assign('a'),
      );

      const inFlight = new InFlight();
      inFlight.add(
        state,
        assigned(state).map((task) => report(task, outcome)),
      );

      t.same(
        plan(state, 9, inFlight).map((pair) => pair.taskId),
        // The scheduler looks ahead only for a success.
        outcome === 'failed' ? [] : ['b'],
      );
    }
});

t.test('under a limit, a new task does not overtake one whose submit is in flight', async (t) => {
  for (const earlier of [[], [submit('b')]]) {
    const { state, applyAt: apply } = bare();
    apply(
      1,
      register('n', {}),
      { type: 'upsertQueue', name: 'work', settings: { concurrency: 1 }, merge: false },
      submit('a'),
      assign('a'),
    );

    const inFlight = new InFlight();
    const commands = [...assigned(state).map((task) => report(task, 'succeeded')), submit('c')];
    for (const batch of [earlier, commands]) inFlight.add(state, batch);

    t.same(
      plan(state, 9, inFlight).map((pair) => pair.taskId),
      // `c` gets the place of `a`, unless `b` was submitted in an earlier batch.
      earlier.length > 0 ? [] : ['c'],
    );
  }
});
