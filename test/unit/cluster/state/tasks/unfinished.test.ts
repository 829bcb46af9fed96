/**
 * Unfinished tasks in memory: their packs, their ids, and what they share.
 *
 * A *pack* is a record of several tasks. To save memory, tasks with equal options share one object
 * from the `optionPool`.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { findTask } from '../../../../../src/cluster/queries/views.ts';
import { stateBytes } from '../../../../../src/cluster/state/usage.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { nodeId, type TaskId, taskId } from '../../../../../src/model/ids.ts';
import type { Task } from '../../../../../src/model/task.ts';
import {
  NEW_STATUS,
  OWN_OPTIONS,
  SHARED_OPTIONS,
  TASKS_PER_UNFINISHED_PACK,
} from '../../../../../src/model/task.ts';
import { explain } from '../../../../../src/scheduler/explain/explain.ts';
import { Scheduler } from '../../../../../src/scheduler/scheduler.ts';
import {
  bare,
  Cluster,
  handler,
  item,
  Replica,
  register,
  submit,
} from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';
import { checkInvariants } from '../../../../support/invariants/state.ts';
import { plan } from '../../../../support/scheduler/plan.ts';
import { slow } from '../../../../support/slow.ts';

/** Submits the tasks with numbers from `from` up to, but not including, `to`. */
const submitRange = (
  from: number,
  to: number,
  request: (n: number) => Parameters<typeof submit>[1] = () => ({}),
): Command[] =>
  Array.from({ length: to - from }, (_, at) => submit(`t${from + at}`, request(from + at)));
const ids = (n: number): TaskId[] => Array.from({ length: n }, (_, at) => taskId(`t${at}`));
const large = { type: 'exec', argv: ['x'.repeat(3000)] } as const;

t.test(
  'a new task has nothing of its own but its id and input, also after a restart',
  async (t) => {
    const cluster = new Cluster();
    cluster.apply(
      ...submitRange(0, 40, (n) => (n < 20 ? {} : { maxAttempts: 7, delay: 1000 + n })),
    );

    for (const { state } of [cluster.leader, cluster.follower, cluster.restarted]) {
      const tasks = ids(40).map((id) => state.tasks.get(id) as Task);
      const distinct = (part: keyof Task) => [...new Set(tasks.map((task) => task[part]))];
      t.equal(distinct('run').length, 1);
      t.equal(distinct('submitted').length, 1);
      t.ok(tasks.every(({ status }) => status === NEW_STATUS));
      t.equal(distinct('options').length, 2);
      t.equal(tasks[0]?.options, SHARED_OPTIONS);
      t.equal(tasks[0]?.own, OWN_OPTIONS);
    }
  },
);

t.test(
  'the entry of a finished task keeps its attempts only for a reader that has it',
  async (t) => {
    const cluster = new Cluster();
    cluster.apply(register('n', { capacity: { slots: 2 } }), submit('unread'), submit('read'));
    cluster.place();
    // Only `findTask` counts as a reader. The direct look into the store does not.
    const unread = cluster.state.tasks.get(taskId('unread')) as Task;
    const read = findTask(cluster.state, taskId('read'), () => undefined) as Task;

    const { session } = cluster.node('n');
    const items = [unread, read].map(({ id, status }) => item(id, status.epoch, 'succeeded'));
    cluster.apply({ type: 'report', nodeId: nodeId('n'), session, items });

    t.strictSame(unread.status, { ...NEW_STATUS, state: 'succeeded' });
    t.equal(
      cluster.task('unread').status.attempts[0]?.outcome,
      'succeeded',
      'the stored task has them',
    );
    t.equal(read.status.attempts[0]?.outcome, 'succeeded');
  },
);

t.test('shared options count once, follow an update, and go with their last task', async (t) => {
  const cluster = new Cluster();
  const cancel = (id: string): Command => ({ type: 'cancel', taskId: taskId(id), reason: '' });
  /** The number of shared option objects on each replica. The defaults need none. */
  const sizes = () =>
    [cluster.leader, cluster.follower, cluster.restarted].map(({ state }) => state.optionPool.size);

  cluster.apply(submit('a', { maxAttempts: 7 }));
  const { bytes } = cluster.state.optionPool;
  cluster.apply(submit('plain'), submit('b', { maxAttempts: 7, labels: { of: 'b' } }));
  t.strictSame([sizes(), cluster.state.optionPool.bytes], [[1, 1, 1], bytes]);

  cluster.one({ type: 'updateTask', taskId: taskId('a'), priority: 5 }, 'ok');
  t.strictSame(sizes(), [2, 2, 2]);
  t.strictSame([cluster.task('a').options.priority, cluster.task('b').options.priority], [5, 0]);
  t.equal(stateBytes(cluster.restarted.state), stateBytes(cluster.state));

  cluster.apply(cancel('b'));
  t.strictSame(sizes(), [1, 1, 1]);
  cluster.apply(cancel('a'), cancel('plain'));
  t.strictSame([sizes(), stateBytes(cluster.state)], [[0, 0, 0], 0]);
});

t.test('explain counts the tasks ahead of a task', async (t) => {
  const { state, apply } = bare();
  apply(...submitRange(0, 100));
  apply(register('n', {}));

  const scheduler = new Scheduler(state);
  scheduler.plan(0);
  for (const n of [0, 70, 99])
    t.equal(
      explain(state, state.tasks.get(taskId(`t${n}`)) as Task, { scheduler }).position,
      n + 1,
    );
});

/** An abstract operation, which is turned into a command that fits the current state. */
const operation = fc.oneof(
  {
    weight: 5,
    arbitrary: fc.record({
      do: fc.constant('submit' as const),
      count: fc.integer({ min: 1, max: 40 }),
      kind: fc.nat(5),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constant('place' as const),
      pairs: fc.integer({ min: 1, max: 30 }),
    }),
  },
  {
    weight: 2,
    arbitrary: fc.record({
      do: fc.constant('end' as const),
      every: fc.integer({ min: 1, max: 3 }),
      outcome: fc.constantFrom('succeeded', 'failed', 'released'),
    }),
  },
  { weight: 2, arbitrary: fc.record({ do: fc.constant('cancel' as const), pick: fc.nat(500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('resubmit' as const), pick: fc.nat(500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('explain' as const), pick: fc.nat(500) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('write' as const), replica: fc.nat(1) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant('restart' as const), replica: fc.nat(1) }) },
);
type Operation = typeof operation extends fc.Arbitrary<infer Value> ? Value : never;
const KINDS: Parameters<typeof submit>[1][] = [
  {},
  {},
  { priority: 2 },
  { resources: { slots: 2 } },
  { run: large },
  { constraints: [{ label: 'zone', operator: 'exists' }], run: { type: 'exec', argv: ['true'] } },
];

slow.test(
  'random backlogs: replicas that write and restart at different times behave identically',
  async (t) => {
    const run = (operations: readonly Operation[]): void => {
      const replicas = [new Replica(), new Replica()];
      const [reference] = replicas as [Replica, ...Replica[]];
      let index = 0;
      let submittedCount = 0;

      const apply = (...commands: Command[]): void => {
        index++;
        const applied = replicas.map((replica) =>
          replica.apply({ at: 1000 * index, commands }, index),
        );
        for (const other of applied)
          assert.deepEqual(other, applied[0], 'the same outcomes and events');
      };

      apply(
        register('n1', { capacity: { cpuMillis: 0, memoryMiB: 0, slots: 12 } }),
        register('n2', { capacity: { slots: 8 }, labels: { zone: 'a' } }),
      );

      for (const [at, step] of operations.entries()) {
        if (step.do === 'submit') {
          const kind = KINDS[step.kind] as Parameters<typeof submit>[1];
          const from = submittedCount;
          submittedCount += step.count;
          apply(
            ...Array.from({ length: step.count }, (_, at) =>
              submit(`t${from + at}`, {
                run: handler,
                maxAttempts: 2,
                backoff: { delay: 1500 },
                // Every fifth task may be of another kind, so that packs are mixed.
                ...(at % 5 === 0 ? KINDS[at % 6] : kind),
              }),
            ),
          );
        } else if (step.do === 'place') {
          const plans = replicas.map(({ state }) => plan(state, step.pairs));
          for (const other of plans) assert.deepEqual(other, plans[0], 'the same plan');
          apply({ type: 'assign', pairs: plans[0] as ReturnType<typeof plan> });
        } else if (step.do === 'end') {
          const reports = [...reference.state.nodes.values()].map((node): Command => {
            const chosen = [...node.assigned.values()].filter((_, at) => at % step.every === 0);
            return {
              type: 'report',
              nodeId: node.id,
              session: node.session,
              items: chosen.map((task) =>
                item(task.id, task.status.epoch, step.outcome as 'failed'),
              ),
            };
          });
          apply(...reports);
        } else if (step.do === 'cancel')
          apply({
            type: 'cancel',
            taskId: taskId(`t${step.pick % Math.max(1, submittedCount)}`),
            reason: 'random',
          });
        else if (step.do === 'resubmit')
          apply(
            submit(`t${step.pick % Math.max(1, submittedCount)}`, {
              run: handler,
              maxAttempts: 2,
              backoff: { delay: 1500 },
            }),
          );
        else if (step.do === 'explain') {
          const id = taskId(`t${step.pick % Math.max(1, submittedCount)}`);
          const explanations = replicas.map(({ state, finished }) => {
            const task = findTask(state, id, finished);
            // The summary is not compared: it describes the position of a requeued task differently
            // after a restart.
            return task === null ? null : { ...explain(state, task), summary: '' };
          });
          for (const other of explanations)
            assert.deepEqual(other, explanations[0], 'the same explanation');
        } else {
          const replica = replicas[step.replica] as Replica;
          if (step.do === 'restart') replica.restart();
          else {
            // Start a write of the changed records, and complete it.
            replica.take();
            replica.durable();
          }
        }

        for (const replica of replicas) checkInvariants(replica.state);
        // States that diverge stay different, and comparing whole states is the most expensive operation
        // here.
        if (at % 5 === 0 || at === operations.length - 1) {
          const dump = reference.dump();
          for (const replica of replicas) assert.equal(replica.dump(), dump, 'the same state');
        }
        for (const { state } of replicas)
          assert.equal(stateBytes(state), stateBytes(reference.state), 'the same size');
      }
    };

    await t.resolves(
      fc.assert(
        fc.property(fc.array(operation, { minLength: 10, maxLength: 40, size: 'max' }), run),
        {
          seed: 20_241_124,
          numRuns: 60,
        },
      ),
    );
  },
);

t.test(
  'the queue stays intact when its tasks are removed from the last to the first',
  async (t) => {
    const { state, apply } = bare();
    apply(...submitRange(0, 4 * TASKS_PER_UNFINISHED_PACK));

    for (const id of ids(4 * TASKS_PER_UNFINISHED_PACK).reverse()) {
      apply({ type: 'cancel', taskId: id, reason: '' });
      checkInvariants(state);
    }

    t.equal(state.tasks.size, 0);
    t.equal(state.queues.classes.size, 0);
  },
);
