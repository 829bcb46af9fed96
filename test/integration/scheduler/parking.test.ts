/**
 * A task that fits on no node is parked: the scheduler ignores it until a suitable node changes.
 * Parked tasks must cost nothing, and must start as soon as they can.
 *
 * `cluster.pass()` makes and applies one plan, which may do only a limited amount of work.
 * `cluster.place()` repeats that until all that can start has started. The bounds on visits are not
 * exact: they only lie far below the cost of a scan.
 */
import assert from 'node:assert/strict';
import type { Command } from '../../../src/model/command.ts';
import { nodeId, taskId } from '../../../src/model/ids.ts';
import type { Constraint } from '../../../src/model/task.ts';
import { InFlight } from '../../../src/scheduler/in-flight/in-flight.ts';
import { TaskOrder } from '../../../src/scheduler/order/order.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { checkNothingCanStart } from '../../simulation/checkers/placement.ts';
import { bare, item, register, submit } from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { gpuNode, loadBuild, ReplayCluster } from '../../support/scheduler/cluster.ts';
import { createBacklog, runUnrelated } from '../../support/scheduler/cost.ts';
import { seededRandom } from '../../support/seeded-random.ts';
import { slow } from '../../support/slow.ts';

const build = await loadBuild(packageRoot());
const labelIn = (label: string, ...values: string[]): Constraint[] => [
  { label, operator: 'in', values },
];

/** How many nodes and subtrees the scheduler looks at. */
function countVisits(cluster: ReplayCluster, run: () => void): number {
  const { nodes } = cluster.scheduler as Scheduler;
  const before = nodes.visits;
  run();
  return nodes.visits - before;
}

t.test('the cost of a pass grows with neither the parked tasks nor the nodes', async (t) => {
  const cluster = new ReplayCluster(build);
  // Each of 2,000 nodes `n<i>` has one GPU, which the task `busy<i>` uses. 5,000 tasks `p<i>` wait
  // for a GPU.
  createBacklog(cluster, 2000, 5000);

  cluster.submit('urgent', { priority: 1 });
  t.same([cluster.pass(), cluster.scheduler?.hasMore], [[], true], 'a pass has a budget');
  t.match(cluster.place(), [{ taskId: 'urgent' }], 'and later ones continue');

  runUnrelated(cluster);
  const unrelated = countVisits(cluster, () => runUnrelated(cluster));
  t.ok(unrelated < 40, `an unrelated task takes ${unrelated} visits`);

  cluster.finish('busy1234');
  const freed = countVisits(cluster, () =>
    t.same(cluster.place(), [{ taskId: 'p0', nodeId: 'n1234' }]),
  );
  t.ok(freed < 1000, `a freed GPU takes ${freed} visits`);
});

t.test('a freed slot wakes only the tasks that could use its node', async (t) => {
  const cluster = new ReplayCluster(build);
  const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
  for (let i = 0; i < 500; i++) {
    cluster.register(`n${i}`, { capacity, labels: { host: `h${i}` } });
    for (const id of ['a', 'b'])
      cluster.submit(`${id}${i}`, { constraints: labelIn('host', `h${i}`) });
    cluster.submit(`never${i}`, { secrets: [`S${i}`] });
  }
  t.equal(cluster.place().length, 500);
  cluster.place();

  cluster.finish('a7');
  const visits = countVisits(cluster, () =>
    t.same(cluster.place(), [{ taskId: 'b7', nodeId: 'n7' }]),
  );
  t.ok(visits < 10);

  cluster.register('new', { capacity, secrets: ['S9'] });
  t.same(cluster.place(), [{ taskId: 'never9', nodeId: 'new' }]);
});

t.test('requests that lack either CPU or memory are ruled out without a scan', async (t) => {
  const cluster = new ReplayCluster(build);
  cluster.register('n', { capacity: { cpuMillis: 4000, memoryMiB: 4000, slots: 9 } });
  for (const [id, amount] of [['long', 2100] as const, ['short', 100] as const])
    cluster.submit(id, { resources: { cpuMillis: amount, memoryMiB: amount } });
  for (let i = 1; i < 4000; i++)
    cluster.submit(`p${i}`, { resources: { cpuMillis: i, memoryMiB: 4000 - i } });
  cluster.place();

  // This leaves 1,900 of each resource, but every waiting task needs 4,000 of both together.
  cluster.finish('short');
  const visits = countVisits(cluster, () => t.same(cluster.place(), []));
  t.ok(visits < 200, `${visits} visits`);
});

function randomWorkload(seed: number) {
  const random = seededRandom(seed);
  const below = (n: number): number => random.uint32() % n;
  const pick = <Item>(...items: Item[]): Item => items[below(items.length)] as Item;
  const anyTask = (id: string, constraints: Constraint[] = []): Command =>
    submit(id, {
      queue: pick('a', 'a', 'b'),
      group: pick('', '', 'x', 'y'),
      priority: pick(0, 0, 0, 1, -1),
      timeout: pick(0, 5, 50, 500, 500),
      stopTimeout: 0,
      backoff: { delay: pick(0, 5) },
      resources: { cpuMillis: below(6) * 900, memoryMiB: below(4) * 2000, slots: pick(1, 1, 0, 3) },
      devices: pick({}, {}, {}, { gpu: 1 }, { gpu: 2 }),
      placement: pick('auto', 'auto', 'auto', 'spread'),
      constraints,
    });
  return { below, pick, anyTask };
}

// A scheduling class holds the waiting tasks that have the same requirements.
t.test('classes that are read lazily give the same order as all classes at once', async (t) => {
  for (let seed = 1; seed <= 5; seed++) {
    const { state, apply } = bare();
    const { anyTask } = randomWorkload(seed);
    const scheduler = new Scheduler(state).attach();
    apply(register('n', gpuNode(500, 5000, 5000)));
    apply(...Array.from({ length: 100 }, (_, i) => anyTask(`t${i}`)));

    while (state.counts.pending > 0) {
      const order = new TaskOrder(state, new InFlight(), state.nowMs);
      for (const schedulingClass of state.queues.active) order.add(schedulingClass);
      const pairs = scheduler.plan(20);
      assert.equal(pairs.length, 20);
      for (const pair of pairs) {
        assert.equal(pair.taskId, order.peek()?.task.id);
        order.take();
      }
      apply({ type: 'assign', pairs });
    }
    t.equal(state.counts.assigned, 100);
  }
});

slow.test('after any changes, no task stays parked that a full scan would start', async (t) => {
  let placed = 0;
  let reserved = 0;
  for (let seed = 1; seed <= Number(process.env['PARKING_SEEDS'] ?? 12); seed++) {
    const { state, apply } = bare();
    const { below, pick, anyTask } = randomWorkload(seed);
    const offline = new Set<string>();
    const isConnected = (id: string): boolean => !offline.has(id);
    const scheduler = new Scheduler(state, { isConnected, budget: pick(1, 1000) }).attach();
    const { inFlight } = scheduler;

    const nodeCount = pick(2, 5, 5, 40);
    const anyNode = (id: string): Command =>
      register(id, {
        labels: { host: id, ...pick({}, { zone: 'a' }, { zone: 'b' }) },
        capacity: { cpuMillis: pick(2000, 4000, 9000) },
        devices: pick({}, { gpu: ['0', '1'] }),
        incarnation: below(10) === 0 ? 'other' : 'first',
      });

    let count = 0;
    const anyCommand = (): Command => {
      const id = nodeId(`n${below(nodeCount)}`);
      const node = state.nodes.get(id);
      const task = pick(...(node?.assigned.values() ?? []));
      // A percentage, whose ranges below set how frequent each command is.
      const draw = below(100);

      if (node === undefined || draw < 2) return anyNode(id);
      if (draw < 3) return { type: 'removeNode', nodeId: id };
      if (draw < 7) return { type: 'setDraining', nodeId: id, draining: draw === 3 };
      if (draw < 11) return { type: draw === 7 ? 'pause' : 'resume', queue: pick('a', 'a', null) };
      if (draw < 13) {
        const limits = {
          concurrency: pick(null, 2),
          rateLimit: pick(null, { max: 1, per: 9, burst: 1 }),
        };
        return {
          type: 'upsertQueue',
          name: 'b',
          settings: pick<object>(limits, { perGroup: limits }, { ordered: true }),
          merge: false,
        };
      }
      if (draw < 20) return { type: 'cancel', taskId: taskId(`t${below(count + 1)}`), reason: '' };
      if (draw < 60 && task !== undefined) {
        const items = [item(task.id, task.status.epoch, pick('succeeded', 'succeeded', 'failed'))];
        return { type: 'report', nodeId: id, session: node.session, items };
      }

      const operator = pick('in', 'notIn', 'exists', 'notExists') as Constraint['operator'];
      const constraint = { label: pick('zone', 'host'), operator, values: ['a', id] };
      return anyTask(`t${count++}`, below(4) === 0 ? [constraint] : []);
    };

    for (let round = 0; round < 80; round++) {
      // A node may reconnect or disconnect.
      const node = state.nodes.get(nodeId(`n${below(nodeCount)}`));
      if (node !== undefined && offline.delete(node.id)) scheduler.reopen(node);
      else if (node !== undefined && below(10) === 0) offline.add(node.id);

      // Like a leader, plan up to three batches before any of them is applied.
      const batches = Array.from({ length: 1 + below(3) }, () => {
        const commands = Array.from({ length: 1 + below(3) }, anyCommand);
        inFlight.add(state, commands);
        const pairs = scheduler.plan(pick(1, 100), state.nowMs);
        inFlight.addAssignments(state, pairs);
        commands.push({ type: 'assign', pairs });
        return commands;
      });

      // One batch in 20 never reaches the log.
      for (const commands of batches) {
        if (below(20) > 0) apply(...commands);
        inFlight.remove(commands);
      }

      // Start whatever the scheduler still finds. A full scan must then find nothing more.
      for (let passes = 0; ; passes++) {
        assert.ok(passes < 500, `seed ${seed}: the passes come to an end`);
        const pairs = scheduler.plan(100);
        if (pairs.length > 0) apply({ type: 'assign', pairs });
        else if (!scheduler.hasMore) break;
      }

      assert.doesNotThrow(() => checkNothingCanStart(scheduler), `seed ${seed}, round ${round}`);
      reserved += scheduler.reservations.all.length;
    }
    // The epoch grows by one with each start.
    placed += state.epoch;
  }

  t.ok(placed > 300 && reserved > 100, `${placed} starts, ${reserved} reservations`);
});
