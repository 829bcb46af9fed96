/**
 * Dependencies, arrays and workflows: their expansion, cancellation, retry and purge.
 *
 * `Cluster` applies commands to three replicas that must agree. `one(command, code)` asserts the
 * outcome, `place` runs the scheduler and returns the node of each task that it assigns, and `wait`
 * advances `at`, the time of the next batch. A `purge` deletes the tasks that finished first, up to
 * the number `upTo`.
 */

import { randomBytes } from 'node:crypto';
import { specFromRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { toTemplate } from '../../../../../src/cluster/commands/workflows/check-submit.ts';
import { MAX_WORK_PER_BATCH } from '../../../../../src/cluster/commands/workflows/end-tasks.ts';
import { EventTail } from '../../../../../src/cluster/queries/events.ts';
import { taskView } from '../../../../../src/cluster/queries/views.ts';
import { listResults } from '../../../../../src/cluster/queries/workflows/workflows.ts';
import { payloadStorageBytes, stateBytes } from '../../../../../src/cluster/state/usage.ts';
import { toWorkflowTask, withLinks } from '../../../../../src/manager/tasks/dependencies.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import type { FullSpec } from '../../../../../src/model/task.ts';
import type { EncodedPayload } from '../../../../../src/model/tasks/payload.ts';
import { countTasks } from '../../../../../src/model/workflow.ts';
import type { TaskRequest } from '../../../../../src/protocol/schemas/task-requests.ts';
import { encodeValue } from '../../../../../src/shared/payload.ts';
import { WorkflowChecker } from '../../../../simulation/checkers/workflows.ts';
import {
  Cluster,
  handler,
  item,
  Replica,
  register,
  submit,
} from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { SimRandom } from '../../../../support/simulated/random.ts';
import { slow } from '../../../../support/slow.ts';

type Links = Pick<TaskRequest, 'dependsOn' | 'array'> & { readonly input?: Uint8Array };
const toSpec = (id: string, { input, ...links }: Links): FullSpec =>
  withLinks(
    specFromRequest(
      {
        run: { ...handler, ...(input && { payload: encodeValue(input) as EncodedPayload }) },
        maxAttempts: 1,
      },
      taskId(id),
    ),
    { run: handler, ...links },
    null,
  );
const submitLinked = (id: string, links: Links): Command => ({
  type: 'submit',
  task: toSpec(id, links),
});

/** Names and dependencies within the workflow begin with a colon. */
function workflow(id: string, tasks: readonly (readonly [string, Links])[]): Command {
  const members = tasks.map(([name, links]) => toSpec(name, links));
  const own = { id: taskId(id), labels: {}, unique: null, submittedBy: '', tokenId: '' };
  const spec = { digest: '', members: members.map(toTemplate) };
  return { type: 'submit', task: toWorkflowTask(own, members, { dependsOn: [] }, spec) };
}

const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });
const retry = (id: string): Command => ({ type: 'retry', taskId: taskId(id) });

t.test('the work of a submit is weighed by all the tasks that it creates', async (t) => {
  const array = { from: 1, to: 50 };
  const graph = workflow('w', [
    [':a', {}],
    [':b', { array }],
  ]);

  t.equal(countTasks(toSpec('plain', {})), 1);
  // An array and a workflow each count as a task themselves.
  t.equal(countTasks(toSpec('array', { array })), 51);
  t.equal(graph.type === 'submit' && countTasks(graph.task), 53);
});

slow.test(
  'expansions, cascades and retries take bounded slices, and a restart changes none',
  async (t) => {
    const size = 1.2 * MAX_WORK_PER_BATCH;
    const replicas = [new Replica(), new Replica()] as const;
    const [live, restarted] = replicas;
    let index = 0;

    /** Applies a batch to both replicas. Its `work` is how many tasks it has queued or finished. */
    const apply = (...commands: Command[]) => {
      const batch = { at: 1e6 + ++index, commands };
      const before = live.state.queuedSeq + live.state.finishedSeq;
      const [outcomes] = replicas.map((replica) => replica.apply(batch, index).outcomes);
      restarted.restart();
      const { queuedSeq, finishedSeq } = restarted.state;
      t.same([queuedSeq, finishedSeq], [live.state.queuedSeq, live.state.finishedSeq]);
      return { outcomes, work: queuedSeq + finishedSeq - before };
    };

    /** Applies batches until the graph has no work left, and checks that none did too much. */
    const finish = (...commands: Command[]): void => {
      const work = [apply(...commands).work];
      while (live.state.graph.dueAt <= live.state.nowMs) work.push(apply().work);
      t.ok(Math.max(...work) <= MAX_WORK_PER_BATCH + 1, `${work}`);
    };

    apply(submitLinked('array', { array: { from: 1, to: size } }));
    t.ok(live.state.tasks.size < size);

    const bytes = stateBytes(live.state);
    t.match(
      apply(submit(`array:${size}`)).outcomes,
      [{ code: 'taskConflict' }],
      'ids are reserved',
    );
    t.ok(Math.abs(stateBytes(live.state) - bytes) < size, 'and so is space');

    finish(cancel('array'));
    t.equal(live.state.counts.cancelled, size);

    finish(retry('array'));
    t.equal(live.state.counts.pending, size);

    finish(cancel('array'));

    // Cancelling the head of a long chain ends all of it.
    const chain = Array.from(
      { length: size },
      (_, n) => [`:${n}`, n === 0 ? {} : { dependsOn: [`:${n - 1}`] }] as const,
    );
    apply(workflow('chain', chain));
    finish(cancel('chain:0'));
    t.equal(live.state.tasks.size, 0);
    t.equal(stateBytes(live.state), 0);
  },
);

t.test('an array that does not fit the state is rejected whole', async (t) => {
  const cluster = new Cluster();
  cluster.apply({ type: 'updateSettings', settings: { maxStateBytes: 2 ** 20 } });
  cluster.one(submitLinked('a', { array: { from: 1, to: 2000 } }), 'stateFull');
  t.equal(cluster.state.tasks.size, 0);
});

/** Runs random commands, and returns every start with the results that it gets. */
function play(
  seed: number,
  { purges }: { purges: boolean },
  totals: Record<string, number>,
): string[] {
  const cluster = new Cluster();
  const checker = new WorkflowChecker();
  const tail = new EventTail(
    cluster.state.recorder.all,
    { revision: 0, index: 0 },
    {},
    cluster.leader.finished,
  );
  const apply = (...commands: Command[]) => {
    const outcomes = cluster.wait(1).apply(...commands);
    checker.batch({ at: cluster.at, commands }, outcomes);
    while (!tail.atEnd) for (const event of tail.next(100)) checker.event(event);
    checker.settled(cluster.state);
    return outcomes;
  };

  const random = new SimRandom(seed, 'graphs');
  const drawLinks = (candidates: readonly string[]): Links => ({
    dependsOn: candidates
      .filter(() => random.chance(1.5 / candidates.length))
      .map((id) => ({ id, on: random.weighted({ succeeded: 4, failed: 1, finished: 2 }) })),
    ...(random.chance(0.2) && { array: { from: 1, to: 3, maxParallel: random.between(1, 3) } }),
  });

  apply(register('n', { capacity: { slots: 3 } }));
  const starts: string[] = [];
  const workflowsAndMembers: string[] = [];
  for (let iteration = 0; iteration < 70; iteration++) {
    // Only calls about unfinished tasks are the same with and without purges.
    const unfinished = [...cluster.state.graph.nodes.keys()].sort();
    const running = [...cluster.node('n').assigned.values()];
    const action = random.weighted({
      submit: 2,
      place: 5,
      report: 8,
      cancel: 1,
      retry: 3,
      wait: 0.5,
    });
    const id = `wf-${iteration}`;

    if (action === 'submit' && random.chance(0.4)) apply(submitLinked(id, drawLinks(unfinished)));
    else if (action === 'submit') {
      const names = [':a', ':b', ':c', ':d'];
      const earlier = unfinished.slice(0, random.between(0, 1));
      apply(
        workflow(
          id,
          names.map((name, at) => [name, drawLinks([...names.slice(0, at), ...earlier])]),
        ),
      );
      workflowsAndMembers.push(id, ...names.map((name) => id + name));
    } else if (action === 'place') {
      const pairs = cluster.scheduler.plan(10);
      apply({ type: 'assign', pairs });
      for (const { taskId } of pairs) {
        const reader = { state: cluster.state, lookup: cluster.leader.finished };
        const results = [...listResults(reader, cluster.task(taskId), [])].map(
          ({ result }) => result,
        );
        starts.push(`${taskId} ${JSON.stringify(results)}`);
      }
    } else if (action === 'report' && running.length > 0) {
      const task = random.pick(running);
      const state = random.weighted({ succeeded: 6, failed: 2, released: 1 });
      const items = [
        item(task.id, task.status.epoch, state, {
          value: state === 'succeeded' ? task.status.epoch : null,
        }),
      ];
      apply({ type: 'report', nodeId: nodeId('n'), session: cluster.node('n').session, items });
    } else if (action === 'cancel' && unfinished.length > 0)
      apply({ ...cancel(random.pick(unfinished)), ...(random.chance(0.3) && { force: true }) });
    else if (action === 'retry') {
      // Even seeds never retry, so that their runs with and without purges can be compared.
      const candidates = seed % 2 === 0 ? [] : workflowsAndMembers;
      if (candidates.length > 0) apply(retry(random.pick(candidates)));
    } else if (action === 'wait') cluster.wait(100_000);

    apply({ type: 'purge', upTo: purges && iteration % 3 === 0 ? cluster.state.finishedSeq : 0 });
  }

  for (const [name, count] of Object.entries(checker.stats))
    totals[name] = (totals[name] ?? 0) + count;
  return starts;
}

slow.test('random graphs keep their promises on every replica, whatever is purged', async (t) => {
  const totals: Record<string, number> = {};
  for (let seed = 1; seed <= Number(process.env['GRAPH_SEEDS'] ?? 8); seed++) {
    const [kept, purged] = [false, true].map((purges) => play(seed, { purges }, totals));
    // Odd seeds retry finished tasks, which a purge may have taken.
    if (seed % 2 === 0) t.strictSame(purged, kept, `seed ${seed}`);
  }

  // The checker must have seen each of these cases.
  for (const name of ['released', 'ended', 'atMaxParallel', 'reopened']) t.ok(totals[name], name);
});

t.test('a purge keeps the large input of a member only while that can be retried', async (t) => {
  const cluster = new Cluster();
  const input = randomBytes(5000);
  const countStoredPayloads = () =>
    [...cluster.restarted.records.keys()].filter((key) => key.startsWith('i/')).length;
  cluster.register('n');
  cluster.apply(
    workflow('w', [
      [':good', { input }],
      [':bad', { input }],
    ]),
  );
  cluster.place();
  cluster.report('w:good', 'succeeded');
  cluster.report('w:bad', 'failed');

  // The members finished as 1 and 2, and the workflow as 3. Only the failed member needs its input.
  cluster.one({ type: 'purge', upTo: 2 }, 'ok');
  t.equal(countStoredPayloads(), 1);

  // The input outlasts later purges, so a retry of the workflow still has it.
  cluster.wait(1e7).one({ type: 'purge', upTo: 2 }, 'ok');
  cluster.one(retry('w'), 'ok');
  cluster.wait(1e7).one({ type: 'purge', upTo: 3 }, 'ok');
  t.match(taskView(cluster.task('w:bad'), cluster.leader.readPayload).run, {
    payload: encodeValue(input),
  });

  cluster.place();
  cluster.report('w:bad', 'failed');
  // Once the workflow is purged too, the input goes.
  cluster.one({ type: 'purge', upTo: cluster.state.finishedSeq }, 'ok');
  cluster.wait(1e7).one({ type: 'purge', upTo: cluster.state.finishedSeq }, 'ok');
  t.equal(countStoredPayloads(), 0);
});

t.test(
  'the large inputs of all elements count at the submit, and are written in slices',
  async (t) => {
    const cluster = new Cluster();
    const input = randomBytes(400_000);
    const array = { from: 1, to: 30 };
    const limitBytes = array.to * input.length;

    cluster.one(
      { type: 'updateSettings', settings: { maxPayloadStorageBytes: limitBytes - 1 } },
      'ok',
    );
    t.match(cluster.one(submitLinked('a', { array, input }), 'stateFull'), { of: 'payloads' });
    t.match(cluster.one(workflow('w', [[':a', { array, input }]]), 'stateFull'), {
      of: 'payloads',
    });

    cluster.one({ type: 'updateSettings', settings: { maxPayloadStorageBytes: limitBytes } }, 'ok');
    cluster.one(submitLinked('a', { array, input }), 'submitted');
    t.ok(cluster.state.tasks.size < array.to / 2);
    t.ok(stateBytes(cluster.state) > input.length, 'the template is in memory');
    for (const { state } of [cluster.leader, cluster.restarted])
      t.equal(payloadStorageBytes(state), limitBytes);
  },
);

t.test('members are purged after their workflow, whose tombstone has no result', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.apply(workflow('w', [[':a', {}]]));
  cluster.place();
  cluster.report('w:a', 'succeeded');

  cluster.one({ type: 'deleteTask', taskId: taskId('w'), retryWindowMs: 60_000 }, 'ok');
  cluster.one({ type: 'purge', upTo: cluster.state.finishedSeq }, 'ok');
  t.equal(cluster.state.counts.succeeded, 0);
});

t.test('a restart does not repeat the forced cancel of an exclusive member', async (t) => {
  const cluster = new Cluster();
  const array = { from: 1, to: 1 };
  const spec = specFromRequest({ run: handler, exclusive: true }, taskId('a'));
  cluster.register('n');
  cluster.one(
    { type: 'submit', task: withLinks(spec, { run: handler, array }, null) },
    'submitted',
  );
  cluster.place();

  cluster.one({ type: 'cancel', taskId: taskId('a'), reason: '', force: true }, 'ok');
  // One replica restarts after every batch. If it cancelled again, it would differ here.
  cluster.apply({ type: 'tick' });

  cluster.one(
    { type: 'expireLease', taskId: taskId('a:1'), epoch: cluster.task('a:1').status.epoch },
    'ok',
  );
  t.equal(cluster.stateOf('a'), 'cancelled');
});

t.test('a queue does not become ordered while a task waits for one behind it', async (t) => {
  const cluster = new Cluster();
  const dependent = specFromRequest({ run: handler, group: 'g' }, taskId('b'));
  const links = { run: handler, dependsOn: ['a', 'other'] };
  const order: Command = {
    type: 'upsertQueue',
    name: handler.name,
    merge: true,
    settings: { ordered: true },
  };
  cluster.apply(submit('a', { group: 'g' }), submit('other'), submitLinked('ungrouped', links));
  cluster.apply({ type: 'submit', task: withLinks(dependent, links, null) });

  // The retry puts `a` behind `b`.
  cluster.apply(cancel('a'), retry('a'));
  t.same(cluster.apply(order), [{ code: 'orderConflict', queue: handler.name, waiting: 2 }]);
  t.equal(cluster.state.queues.byName.get(handler.name)?.settings.ordered, false);

  cluster.apply(cancel('ungrouped'));
  t.match(cluster.apply(cancel('b'), order), [{ code: 'ok' }, { code: 'ok' }]);
});

t.test(
  'a queue does not become ordered while an array has grouped elements to create',
  async (t) => {
    const cluster = new Cluster();
    const spec = specFromRequest({ run: handler, group: 'g' }, taskId('array'));
    const size = 2 * MAX_WORK_PER_BATCH;
    const links = { run: handler, array: { from: 1, to: size }, dependsOn: ['a'] };
    const settings = { ordered: true };
    const order: Command = { type: 'upsertQueue', name: handler.name, merge: true, settings };

    cluster.apply(submit('a'), { type: 'submit', task: withLinks(spec, links, null) });
    t.same(cluster.apply(order), [{ code: 'orderConflict', queue: handler.name, waiting: size }]);
  },
);

slow.test('retries in any order cannot close a cycle through an ordered group', async (t) => {
  const cluster = new Cluster();
  const last = specFromRequest({ run: handler, group: 'g' }, taskId('c'));
  cluster.apply(
    { type: 'upsertQueue', name: handler.name, merge: false, settings: { ordered: true } },
    submit('a', { group: 'g' }),
    submitLinked('b', { dependsOn: ['a'] }),
    { type: 'submit', task: withLinks(last, { run: handler, dependsOn: ['b'] }, null) },
  );

  cluster.apply(cancel('a'));
  // This puts `a` behind `c` in the group. With `b`, `c` would in turn wait for `a`.
  t.match(cluster.apply(retry('c'), retry('a')), [{ code: 'ok' }, { code: 'ok' }]);
  cluster.one(retry('b'), 'retryRejected');

  cluster.wait(100_000).apply({ type: 'tick' });
  t.match(cluster.apply(retry('b'), retry('c')), [{ code: 'ok' }, { code: 'ok' }]);
});
