/**
 * A leader with batches in flight places ahead. A twin applies each batch at once, and only then
 * makes a plan. Both must start the same tasks in the same order.
 *
 * A batch of commands is in flight from its proposal until it is applied. To place ahead is to
 * foresee its effects, and to add the assignments to that same batch, which saves a commit. A pair
 * is a task and its node. An `assign` gives each pair an epoch, or 0 if it rejects the pair.
 */
import assert from 'node:assert/strict';
import { specFromRequest } from '../../../src/cluster/commands/tasks/spec.ts';
import { toTemplate } from '../../../src/cluster/commands/workflows/check-submit.ts';
import { toWorkflowTask, withLinks } from '../../../src/manager/tasks/dependencies.ts';
import type { AssignedPair, Command } from '../../../src/model/command.ts';
import { taskId } from '../../../src/model/ids.ts';
import type { FullSpec } from '../../../src/model/task.ts';
import { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { bare, handler, item, register } from '../../support/cluster/replicas.ts';
import t from '../../support/exact-tap.ts';
import { plan } from '../../support/scheduler/plan.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import { drawQueueSettings } from '../queues/settings.ts';

/** Only commands that can be foreseen, so that many arrivals and starts are in flight at once. */
function drawGroupedTask(random: SimRandom, id: string, queue: string): FullSpec {
  const group = random.pick(['', 'x', 'x', 'y', 'y', 'z', id]);
  const priority = random.pick([0, 0, 0, 0, 1]);
  const keyed = random.chance(0.3) && { unique: { key: id } };
  return specFromRequest({ run: handler, queue, group, priority, ...keyed }, taskId(id));
}

function drawTask(random: SimRandom, id: string, earlier: readonly string[]): FullSpec {
  const onConflict = random.pick(['ignore', 'replace', 'coalesce', 'reject'] as const);
  const spec = specFromRequest(
    {
      run: handler,
      queue: random.pick(['a', 'a', 'b', 'c']),
      group: random.pick(['', '', '', 'x', 'y']),
      priority: random.pick([-1, 0, 0, 0, 1]),
      maxAttempts: random.between(1, 2),
      backoff: { delay: random.pick([0, 50]) },
      ...(random.chance(0.05) && { delay: 40 }),
      ...(random.chance(0.08) && { unique: { key: 'key', onConflict } }),
    },
    taskId(id),
  );

  const dependsOn = earlier
    .filter(() => random.chance(0.6))
    .map((id) =>
      random.chance(0.85) ? id : { id, on: random.pick(['failed', 'finished'] as const) },
    );
  const array = { from: 1, to: 3, ...(random.chance(0.5) && { maxParallel: 1 }) };
  const isArray = spec.own.unique === null && random.chance(0.08);
  return withLinks(
    spec,
    { run: handler, ...(dependsOn.length > 0 && { dependsOn }), ...(isArray && { array }) },
    null,
  );
}

function drawWorkflow(random: SimRandom, id: string): FullSpec {
  const names = [':a', ':b', ':c', ':d'];
  const members = names.map((name, i) => drawTask(random, name, names.slice(0, i)));
  const own = { id: taskId(id), labels: {}, unique: null, submittedBy: '', tokenId: '' };
  const spec = { digest: '', members: members.map(toTemplate) };
  return toWorkflowTask(own, members, { dependsOn: [] }, spec);
}

/**
 * Returns how many tasks were placed ahead, how many of them were still blocked, and how many were
 * left to a later pass. With `groupedQueue`, all tasks are plain ones of that queue.
 */
function simulate(seed: number, groupedQueue?: string) {
  const random = new SimRandom(seed, 'placing ahead');
  // Two empty state machines, without Raft.
  const [leader, twin] = [bare(), bare()];
  const scheduler = new Scheduler(leader.state).attach();
  const { inFlight } = scheduler;
  /** The batches that the twin has applied and the leader has not, oldest first. */
  const batches: { at: number; commands: Command[]; hasRejectedPair: boolean }[] = [];
  const reportedEpochs = new Set<number>();
  const ids: string[] = [];
  const counts = { ahead: 0, released: 0, late: 0 };
  let at = 1_000_000;

  /** Mostly ends an attempt. Otherwise submits or cancels a task, unless the backlog is long. */
  const drawCommand = (): Command => {
    const node = random.pick([...leader.state.nodes.values()]);
    const task = [...node.assigned.values()].find(
      ({ status }) => !reportedEpochs.has(status.epoch),
    );
    if (task !== undefined && random.chance(0.75)) {
      reportedEpochs.add(task.status.epoch);
      const fails = groupedQueue === undefined && random.chance(0.1);
      const items = [item(task.id, task.status.epoch, fails ? 'failed' : 'succeeded')];
      if (groupedQueue === undefined && random.chance(0.1)) {
        const postpone = { delay: random.pick([0, 60]), queue: false, group: random.chance(0.5) };
        items[0] = Object.assign(item(task.id, task.status.epoch, 'released'), { postpone });
      }
      return { type: 'report', nodeId: node.id, session: node.session, items };
    }

    if (leader.state.counts.pending > 15) return { type: 'tick' };
    if (groupedQueue !== undefined) {
      const id = `t${ids.length + 1}`;
      ids.push(id);
      return { type: 'submit', task: drawGroupedTask(random, id, groupedQueue) };
    }
    if (ids.length > 0 && random.chance(0.04))
      return { type: 'cancel', taskId: taskId(random.pick(ids.slice(-8))), reason: '' };

    const id = `t${ids.length}`;
    const earlier = random.chance(0.25) ? ids.slice(-2) : [];
    ids.push(id);
    const spec = random.chance(0.12) ? drawWorkflow(random, id) : drawTask(random, id, earlier);
    return { type: 'submit', task: spec };
  };

  /** The twin has applied all batches, so it must accept exactly what it would have planned. */
  const compare = (pairs: readonly AssignedPair[]): void => {
    const expected = plan(twin.state, 100).map((pair) => pair.taskId);
    const [outcome] = twin.applyAt(at, { type: 'assign', pairs }).outcomes;
    const started = pairs.filter((_, i) => outcome?.code === 'assigned' && outcome.epochs[i]);
    const actual = started.map((pair) => pair.taskId);
    (batches.at(-1) as { hasRejectedPair: boolean }).hasRejectedPair ||=
      started.length < pairs.length;

    // A rejected pair leaves its slot to a later pass.
    const isExact =
      !batches.some(({ hasRejectedPair }) => hasRejectedPair) && twin.state.health.rates === 0;
    assert.deepEqual(actual, isExact ? expected : expected.slice(0, actual.length), `seed ${seed}`);
  };

  /** Puts a batch in flight, and places ahead if its effects can be foreseen. */
  const propose = (commands: Command[]): void => {
    const [first] = twin.applyAt(at, ...commands).outcomes;
    const hasRejectedPair = first?.code === 'assigned' && first.epochs.some((epoch) => epoch === 0);
    batches.push({ at, commands, hasRejectedPair });
    if (!inFlight.add(leader.state, commands, at)) return;

    const pairs = scheduler.plan(100, at);
    compare(pairs);
    inFlight.addAssignments(leader.state, pairs);
    commands.push({ type: 'assign', pairs });
    counts.ahead += pairs.length;
    counts.released += pairs.filter(
      (pair) => leader.state.tasks.get(pair.taskId)?.queued === 'blocked',
    ).length;
  };

  const rateLimit = { max: 100, per: 1000, burst: 100 };
  const settings = { ...drawQueueSettings(random), maxPending: null };
  for (const { applyAt } of [leader, twin])
    applyAt(
      at,
      register('m', { capacity: { slots: 1 } }),
      register('n', { capacity: { slots: 3 } }),
      { type: 'upsertQueue', name: 'c', settings, merge: false },
      { type: 'upsertQueue', name: 'ordered', settings: { ordered: true }, merge: true },
      { type: 'upsertQueue', name: 'rated', settings: { perGroup: { rateLimit } }, merge: true },
    );

  for (let iteration = 0; iteration < 150; iteration++) {
    at += random.pick([0, 5, 20]);
    propose(Array.from({ length: random.between(1, 3) }, drawCommand));

    // The leader catches up, except for up to two batches. What it places only now is late.
    const keptInFlight = random.between(0, seed % 3);
    while (batches.length > keptInFlight) {
      const batch = batches.shift() as (typeof batches)[number];
      leader.applyAt(batch.at, ...batch.commands);
      inFlight.remove(batch.commands);
      const pairs = scheduler.plan(100, at);
      counts.late += pairs.length;
      if (pairs.length > 0) propose([{ type: 'assign', pairs }]);
    }
  }
  return counts;
}

t.test('placing ahead starts the same tasks in the same order', async (t) => {
  const first = Array.from({ length: Number(process.env.SEEDS ?? 30) }, (_, i) => i + 1);
  // 37, 127, 241: a rate limit opens again while the start that closed it is in flight.
  // 119, 542, 872: a batch releases a task that has to wait, and starts another of its queue.
  const results = [...first, 37, 127, 241, 119, 542, 872].map((seed) => simulate(seed));
  const sum = (field: 'ahead' | 'released') =>
    results.reduce((total, result) => total + result[field], 0);
  // `simulate` has asserted the order. These totals show that it had enough to compare.
  t.ok(sum('ahead') > 300 && sum('released') > 30, `${sum('ahead')}, ${sum('released')} released`);
});

t.test('a steady stream of grouped tasks costs one commit each, in the same order', async (t) => {
  for (const queue of ['a', 'ordered', 'rated'])
    for (let seed = 1; seed <= Number(process.env.SEEDS ?? 6); seed++) {
      const { ahead, late } = simulate(seed, queue);
      t.ok(ahead > 50 && late < ahead / 20, `${queue}, seed ${seed}: ${ahead} ahead, ${late} late`);
    }
});
