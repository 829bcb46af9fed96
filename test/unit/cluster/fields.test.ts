/**
 * A field is declared in one table (model/task.ts) and nowhere else. This file adds a new field to
 * each table, then loads the rest of src/cluster, and checks that the field appears wherever tasks,
 * attempts, results and nodes do.
 *
 * The new fields are `probe` (a plain field), `rack` (a placement option) and `remindAt` (a time).
 * `cluster.one(command, code)` applies a command and asserts its outcome.
 */

import type { NodeEntry, TaskEntry } from '../../../src/cluster/state/entries.ts';
import { NODE_SPEC } from '../../../src/model/node.ts';
import { REQUEST_ROWS, TASK_ROWS } from '../../../src/model/options/task.ts';
import {
  NEW_ATTEMPT,
  NEW_STATUS,
  NO_RESULT,
  OWN_OPTIONS,
  PLACEMENT_OPTIONS,
  RUN_OPTIONS,
  SHARED_OPTIONS,
  STORED_OPTIONS,
  TASK_OPTIONS,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
} from '../../../src/model/task.ts';
import t from '../../support/exact-tap.ts';

for (const table of [
  TASK_OPTIONS,
  STORED_OPTIONS,
  RUN_OPTIONS,
  NEW_STATUS,
  NEW_ATTEMPT,
  NO_RESULT,
  NODE_SPEC,
  SHARED_OPTIONS,
])
  Object.assign(table, { probe: 'usual' });
for (const table of [PLACEMENT_OPTIONS, TASK_OPTIONS, STORED_OPTIONS, SHARED_OPTIONS])
  Object.assign(table, { rack: 'any' });
for (const table of [TIME_OPTIONS, TASK_OPTIONS, STORED_OPTIONS, OWN_OPTIONS])
  Object.assign(table, { remindAt: 0 });
(TIME_OPTION_NAMES as string[]).push('remindAt');
// In a request, each new field is parsed like an existing field of its type.
Object.assign(REQUEST_ROWS, {
  probe: TASK_ROWS.group,
  rack: TASK_ROWS.group,
  remindAt: TASK_ROWS.runAt,
});

// Imported only now, because some modules copy the tables when they load.
const { Cluster, handler, readInline, register, submit } = await import(
  '../../support/cluster/replicas.ts'
);
const { readTexts } = await import('../../../src/cluster/state/tasks/inputs-on-disk.ts');
const { withOptions } = await import('../../../src/model/tasks/spec.ts');
const { taskWithDates } = await import('../../../src/cluster/queries/dates.ts');
const { specFromRequest } = await import('../../../src/cluster/commands/tasks/spec.ts');
const { toClusterTime } = await import('../../../src/model/dates.ts');
const { nodeId, taskId } = await import('../../../src/model/ids.ts');
const { toAssignment, findTask, nodeView, taskView } = await import(
  '../../../src/cluster/queries/views.ts'
);

/** Untyped, because no options type knows the field. */
const CUSTOM: object = { probe: 'own' };
const USUAL = { probe: 'usual' };

t.test('a field added only to its table reaches every replica, record and view', async (t) => {
  const cluster = new Cluster();
  const replicas = {
    leader: cluster.leader,
    follower: cluster.follower,
    restarted: cluster.restarted,
  };
  const matchOnAllReplicas = (
    read: (replica: typeof cluster.leader) => unknown,
    expected: object,
  ): void => {
    for (const [name, replica] of Object.entries(replicas)) t.match(read(replica), expected, name);
  };
  const task = (id: string) => (replica: typeof cluster.leader) =>
    findTask(replica.state, taskId(id), replica.finished);

  // Task options: among tasks that differ only in this field, alone, and on a program.
  cluster.apply(
    submit('usual'),
    submit('a', CUSTOM),
    submit('b', CUSTOM),
    submit('exec', { run: { type: 'exec', argv: ['true'] }, ...CUSTOM }),
  );
  matchOnAllReplicas(task('usual'), { options: USUAL });
  for (const id of ['a', 'b', 'exec']) matchOnAllReplicas(task(id), { options: CUSTOM });
  cluster.one(submit('a', CUSTOM), 'existing');
  cluster.one(submit('a'), 'taskConflict');
  cluster.one(submit('usual', CUSTOM), 'taskConflict');

  // Fields that a worker registers for its node.
  cluster.one({ ...register('n', {}), ...CUSTOM } as ReturnType<typeof register>, 'registered');
  cluster.one(register('m', { capacity: { slots: 0 } }), 'registered');
  matchOnAllReplicas(
    (replica) => ['n', 'm'].map((id) => nodeView(replica.state.nodes.get(nodeId(id)) as NodeEntry)),
    [CUSTOM, USUAL],
  );

  // Status fields of a task and its attempt. No command sets them, so the test sets them in every
  // replica.
  cluster.place();
  for (const { state } of Object.values(replicas)) {
    const entry = state.tasks.get(taskId('a')) as TaskEntry;
    Object.assign(entry.status, CUSTOM);
    Object.assign(entry.status.attempts[0] as object, CUSTOM);
    state.tasks.markDirty(entry);
  }
  cluster.apply({ type: 'tick' });
  matchOnAllReplicas(task('a'), { status: { ...CUSTOM, attempts: [CUSTOM] }, options: CUSTOM });
  matchOnAllReplicas(task('b'), { status: { ...USUAL, attempts: [USUAL] }, options: CUSTOM });
  t.match(taskView(cluster.task('a'), readInline), { ...CUSTOM, attempts: [CUSTOM] });
  t.match(toAssignment(cluster.task('a'), readInline), CUSTOM);
  t.match(toAssignment(cluster.task('usual'), readInline), USUAL);

  // Result fields: one attempt finishes with the defaults, and one with another value.
  for (const id of ['a', 'b', 'usual']) cluster.report(id, 'running');
  cluster.report('a', 'succeeded', CUSTOM);
  cluster.report('b', 'succeeded');
  matchOnAllReplicas(task('a'), {
    status: { state: 'succeeded', ...CUSTOM, attempts: [CUSTOM], result: CUSTOM },
    options: CUSTOM,
  });
  matchOnAllReplicas(task('b'), {
    status: { state: 'succeeded', ...USUAL, attempts: [USUAL], result: USUAL },
    options: CUSTOM,
  });
  t.match(taskView(cluster.task('a'), readInline), { result: CUSTOM });
});

t.test('an added option survives in a backlog of several packs', async (t) => {
  const cluster = new Cluster();
  cluster.apply(
    ...Array.from({ length: 40 }, (_, at) =>
      submit(`t${at}`, { run: handler, ...(at % 7 === 0 ? CUSTOM : {}) }),
    ),
  );
  cluster.register('n', { capacity: { slots: 40 } });
  cluster.place();

  for (const replica of [cluster.leader, cluster.follower, cluster.restarted])
    for (let at = 0; at < 40; at++)
      t.match(findTask(replica.state, taskId(`t${at}`), replica.finished), {
        options: at % 7 === 0 ? CUSTOM : USUAL,
      });
});

t.test('an added placement option separates queues', async (t) => {
  const cluster = new Cluster();
  cluster.apply(submit('a'), submit('b', { rack: 'r1' } as object), submit('c'));
  t.match(
    [...cluster.state.queues.classes.values()],
    [
      { options: { rack: 'any' }, tasks: 2 },
      { options: { rack: 'r1' }, tasks: 1 },
    ],
  );
});

t.test(
  'an added time option is taken and shown as a date, also across a date correction',
  async (t) => {
    const cluster = new Cluster();
    const request = { remindAt: 2e12 };
    const submitNow = () => ({
      type: 'submit' as const,
      task: withOptions(
        specFromRequest({ run: handler, ...request }, taskId('a'), '', '', (date) =>
          toClusterTime(cluster.state.clockSegments, Number(date)),
        ),
        { correctedMs: 5000 },
      ),
    });

    // The date is 5 s ahead of the cluster's own time, in which options are stored.
    cluster.apply({ type: 'setClock', downtimeMs: 0, aheadMs: 5000 });
    cluster.one(submitNow(), 'submitted');
    const task = cluster.state.tasks.get(taskId('a')) as TaskEntry;
    t.match(task.own, { remindAt: 2e12 - 5000 });
    t.match(
      taskWithDates(
        taskView(readTexts(cluster.state, task), readInline),
        cluster.state.clockSegments,
      ),
      request,
    );

    // After another correction, the same date still makes the same task.
    cluster.apply({ type: 'setClock', downtimeMs: 0, aheadMs: 9000 });
    cluster.one(submitNow(), 'existing');
  },
);
