/**
 * Cancel and retry by filter, over several slices and through a failover. Uses virtual time.
 *
 * The leader changes the selected tasks in *slices* of MAX_SLICE_TASKS, and returns a cursor with
 * which the caller continues. The scheduler runs between slices, so a careless cancel could start a
 * task that a later slice is about to cancel. `state.epoch` counts all assignments, and so reveals
 * such a start. `sim.wait` advances virtual time until a promise settles.
 */

import { findTask } from '../../../../src/cluster/queries/views.ts';
import { MAX_SLICE_TASKS } from '../../../../src/manager/api/handlers/bulk/change.ts';
import {
  BulkChanges,
  type OpenChange,
} from '../../../../src/manager/leadership/tasks/bulk-changes.ts';
import { taskId } from '../../../../src/model/ids.ts';
import type { BulkProgress } from '../../../../src/protocol/schemas/task-changes.ts';
import type { TaskRequest } from '../../../../src/protocol/schemas/task-requests.ts';
import t from '../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const run = { type: 'handler', name: 'work' } as const;
const range = (prefix: string, length: number): string[] =>
  Array.from({ length }, (_, n) => `${prefix}${n}`);

/** Starts a cluster, and returns shortcuts that call its leader and wait for the response. */
async function open({ managers = 1 } = {}) {
  const sim = await VirtualCluster.open({ managers });
  const call = <Name extends Parameters<typeof sim.call>[1]>(name: Name, body: unknown, id = '') =>
    sim.wait<unknown>(sim.call(sim.leader, name, { params: { id }, body }));
  const callOnce = (route: 'cancelTasks' | 'retryTasks', body: object) =>
    call(route, body) as Promise<BulkProgress>;

  return {
    sim,
    call,
    callOnce,
    submit: (ids: string[], options: Partial<TaskRequest> = {}) =>
      call(
        'submitTasks',
        ids.map((id) => ({ id, run, ...options })),
      ),
    /** Follows the cursor, and lets the scheduler run between the slices. */
    async callToEnd(route: 'cancelTasks' | 'retryTasks', body: object): Promise<BulkProgress> {
      let progress = await callOnce(route, body);
      while (progress.cursor !== null) {
        await sim.elapse(50);
        progress = await callOnce(route, { ...body, cursor: progress.cursor });
      }
      return progress;
    },
    status: (id: string) =>
      findTask(sim.leader.replica.state, taskId(id), sim.leader.replica.finished)?.status,
    unfinished: (): string[] =>
      [...sim.leader.replica.state.tasks.values()]
        .sort((a, b) => a.queuedSeq - b.queuedSeq)
        .map(({ id }) => id),
    async failOver(): Promise<void> {
      sim.crash(sim.leader);
      await sim.until(() => sim.leading?.replica.leadership != null, 'a new leader');
    },
  };
}

type Cluster = Awaited<ReturnType<typeof open>>;

const submitWorkflows = ({ sim }: Cluster, ids: string[], tasks: object[]) =>
  sim.wait(
    Promise.all(ids.map((id) => sim.call(sim.leader, 'submitWorkflow', { body: { id, tasks } }))),
  );

/**
 * Options for a task and for another task that waits for it. Their priorities put a whole slice
 * between the two, unless the cancel notices that one waits for the other.
 */
const FIRST = { priority: -1, delay: '1h' };
const WAITER = { priority: 1 };
const after = (id: string) => ({ dependsOn: [{ id, on: 'finished' as const }] });

/** Each entry sets up one way in which a task can wait for another task. */
const WAITS: Record<string, (cluster: Cluster) => Promise<unknown>> = {
  async 'an ordered group'({ call, submit }) {
    await call('upsertQueue', { ordered: true }, 'work');
    await submit(['a'], { ...FIRST, group: 'g' });
    await submit(['b', 'c'], { ...WAITER, group: 'g' });
  },
  async 'a dependency'({ submit }) {
    await submit(['a'], FIRST);
    await submit(['b'], { ...WAITER, ...after('a') });
  },
  async 'a dependency that is not selected'({ submit }) {
    await submit(['a'], FIRST);
    await submit(['b'], { queue: 'other', dependsOn: ['a'] });
    await submit(['c'], { ...WAITER, ...after('b') });
  },
  async 'a workflow that waits for another'({ call }) {
    await call('submitWorkflow', { id: 'v', tasks: [{ id: 'a', run, ...FIRST }] });
    await call('submitWorkflow', { id: 'w', ...after('v'), tasks: [{ id: 'b', run, ...WAITER }] });
  },
  async 'the unique key that a member has joined'({ call, submit }) {
    const unique = { key: 'k', onConflict: 'ignore' } as const;
    await submit(['a'], { ...FIRST, unique });
    await call('submitWorkflow', { id: 'w', tasks: [{ id: 'b', run, ...WAITER, unique }] });
  },
  async 'the unique key of a workflow'({ call }) {
    const unique = { key: 'k', onConflict: 'coalesce' };
    await call('submitWorkflow', { id: 'v', unique, tasks: [{ id: 'a', run, ...FIRST }] });
    await call('submitWorkflow', { id: 'w', unique, tasks: [{ id: 'b', run, ...WAITER }] });
  },
  async 'the slot of a running task'({ submit, sim }) {
    await submit(['a'], { priority: -1 });
    await sim.elapse(50);
    await submit(['b'], WAITER);
  },
};

for (const [name, arrange] of Object.entries(WAITS))
  t.test(`a cancel starts no selected task behind ${name}`, async (t) => {
    const cluster = await open();
    await cluster.sim.wait(cluster.sim.register(cluster.sim.leader, 'n', { slots: 1 }));
    await arrange(cluster);
    await cluster.submit(range('filler', MAX_SLICE_TASKS), { delay: '1h' });
    const { state } = cluster.sim.leader.replica;
    // Every assignment raises the epoch.
    const { epoch } = state;

    const end = await cluster.callToEnd('cancelTasks', { filter: { queue: 'work' }, force: true });

    t.equal(state.epoch, epoch, 'nothing was assigned');
    t.equal(end.changed, end.total);
    t.same(cluster.unfinished(), []);
  });

for (const isSuspended of [true, false])
  t.test(
    `no child takes the slot of another that is cancelled (suspended: ${isSuspended})`,
    async (t) => {
      const cluster = await open();
      const { sim } = cluster;
      const { session } = await sim.wait(sim.register(sim.leader, 'n', { slots: 4 }));
      await cluster.submit(['a', 'b']);
      await sim.elapse(50);

      // Each parent has one child that runs, and a slice of children that wait for a slot.
      const children = range('', MAX_SLICE_TASKS).map((_, n) => ({
        run,
        delay: n === 0 ? 0 : '1s',
      }));
      const write = { seq: 1, entries: [{ kind: 'children', name: 'c', children }], values: [] };
      for (const taskId of ['a', 'b']) {
        const attempt = { taskId, epoch: cluster.status(taskId)?.epoch };
        const items: object[] = [{ ...attempt, state: 'running', progress: null, write }];
        if (isSuspended) items.push({ ...attempt, state: 'released', suspend: { length: 1 } });
        await sim.wait(sim.report(sim.leader, 'n', session, items));
      }
      await sim.elapse(1100);
      t.equal(cluster.status('a')?.state, isSuspended ? 'pending' : 'running');

      const { state } = sim.leader.replica;
      const { epoch } = state;
      const end = await cluster.callToEnd('cancelTasks', {
        filter: { queue: 'work' },
        force: true,
      });

      t.equal(state.epoch, epoch, 'nothing was assigned');
      t.same([end.changed, cluster.unfinished()], [2 + 2 * MAX_SLICE_TASKS, []]);
      for (const id of ['a', 'b']) t.equal(cluster.status(id)?.state, 'cancelled');
    },
  );

t.test('more running workflows than fit a slice are cancelled without a start', async (t) => {
  const cluster = await open();
  const ids = range('w', MAX_SLICE_TASKS + 1);
  await cluster.sim.wait(cluster.sim.register(cluster.sim.leader, 'n', { slots: ids.length }));
  const tasks = [
    { id: 'runs', run },
    { id: 'waits', run, delay: '2s' },
  ];
  await submitWorkflows(cluster, ids, tasks);
  await cluster.sim.elapse(2100);
  const { state } = cluster.sim.leader.replica;
  t.equal(state.epoch, ids.length);

  await cluster.callToEnd('cancelTasks', { filter: { kind: 'workflow' }, force: true });
  await cluster.sim.until(() => state.tasks.size === 0, 'all tasks have finished');

  t.equal(state.epoch, ids.length, 'nothing was assigned');
});

t.test(
  'a running workflow is cancelled before an idle one for which its member waits',
  async (t) => {
    const cluster = await open();
    await cluster.sim.wait(cluster.sim.register(cluster.sim.leader, 'n', { slots: 2 }));
    await cluster.call('upsertQueue', { ordered: true }, 'work');
    await submitWorkflows(cluster, range('filler', MAX_SLICE_TASKS), [
      { id: 'a', run, delay: '1h' },
    ]);
    await submitWorkflows(cluster, ['idle'], [{ id: 'a', run, group: 'g', delay: '1h' }]);
    await submitWorkflows(
      cluster,
      ['busy'],
      [
        { id: 'a', run, group: 'h' },
        { id: 'b', run, group: 'g' },
      ],
    );
    await cluster.sim.elapse(50);

    await cluster.callToEnd('cancelTasks', { filter: { kind: 'workflow' }, force: true });

    t.same([cluster.sim.leader.replica.state.epoch, cluster.unfinished()], [1, []]);
  },
);

t.test('a failover amid running workflows starts nothing, and the repeat ends them', async (t) => {
  const cluster = await open({ managers: 3 });
  const ids = range('w', MAX_SLICE_TASKS + 1);
  const register = (id: string) =>
    cluster.sim.wait(cluster.sim.register(cluster.sim.leader, id, { slots: 1000 }));
  await register('n');
  await submitWorkflows(cluster, ids, [
    { id: 'runs', run },
    { id: 'alert', run, dependsOn: [{ id: 'runs', on: 'failed' }] },
  ]);
  // w500 is the last of the workflows above.
  await cluster.call('submitWorkflow', { id: 'next', ...after('w500'), tasks: [{ id: 'a', run }] });
  await cluster.sim.elapse(100);

  const request = { filter: { kind: 'workflow' }, force: true };
  const { cursor } = await cluster.callOnce('cancelTasks', { ...request, dryRun: true });

  // Let the first slice through, and reject the later ones as a deposed leader would.
  const { replica } = cluster.sim.leader;
  const propose = replica.propose.bind(replica);
  let slices = 0;
  replica.propose = (commands, ...rest) => {
    const isCancel = commands[0]?.type === 'cancel';
    if (isCancel) slices += 1;
    if (isCancel && slices > 1) return Promise.reject(replica.noLeader());
    return propose(commands, ...rest);
  };
  await t.rejects(cluster.callOnce('cancelTasks', { ...request, cursor }), { code: 'noLeader' });

  await cluster.failOver();
  await register('m');
  await cluster.sim.elapse(500);
  t.same(
    [cluster.status('w500')?.state, cluster.status('w0')?.cancelRequested],
    ['cancelled', false],
  );

  t.match(await cluster.callToEnd('cancelTasks', { ...request, cursor }), {
    changed: ids.length + 1,
  });
  await cluster.sim.elapse(100);
  t.same([cluster.sim.leader.replica.state.epoch, cluster.unfinished()], [ids.length, []]);
});

t.test('a cancel and a retry continue after a failover that lost a response', async (t) => {
  const cluster = await open({ managers: 3 });
  const ids = range('t', MAX_SLICE_TASKS + 20);
  const filter = { queue: 'work' };
  const all = { total: ids.length, changed: ids.length, rejectedCount: 0 };
  await cluster.call('upsertQueue', { ordered: true }, 'work');
  await cluster.submit(ids, { group: 'g' });

  const { cursor, found } = await cluster.callOnce('cancelTasks', { filter, dryRun: true });
  t.same([found, cluster.unfinished()], [{ pending: ids.length }, ids], 'a dry run only counts');

  // The response to the first slice is lost, so the caller sends the old cursor to the new leader.
  await cluster.submit(['later']);
  await cluster.callOnce('cancelTasks', { filter, cursor });
  const former = cluster.sim.leader;
  await cluster.failOver();

  t.match(await cluster.callToEnd('cancelTasks', { filter, cursor }), all);
  t.same(cluster.unfinished(), ['later']);
  t.match(
    await cluster.callOnce('cancelTasks', { filter, cursor }),
    { ...all, cursor: null },
    'a repeat',
  );

  // The same happens to a retry. The crashed manager returns, so that a majority survives again.
  await cluster.sim.wait(cluster.sim.boot(former));
  const retry = await cluster.callOnce('retryTasks', { filter, dryRun: true });
  await cluster.callOnce('retryTasks', { filter, cursor: retry.cursor });
  await cluster.callToEnd('cancelTasks', { filter: { ids: ['t0', 'later'] } });
  await cluster.failOver();
  t.match(await cluster.callToEnd('retryTasks', { filter, cursor: retry.cursor }), all);
  t.same(
    cluster.unfinished(),
    ids.slice(1),
    'in order, and without those that ended after the start',
  );
});

t.test('a cancel leaves what has started, been replaced or been retried since', async (t) => {
  // After a minute, the leader has forgotten the selection, and must rebuild it from the cursor.
  for (const idleMs of [0, 61_000]) {
    const cluster = await open();
    const unique = { key: 'k', onConflict: 'coalesce' } as const;
    const filter = { state: 'pending' };
    await cluster.submit(['starts']);
    await cluster.submit(['retried', 'plain'], { delay: '1h' });
    await cluster.submit(['old'], { delay: '1h', unique });
    const { cursor } = await cluster.callOnce('cancelTasks', { filter, dryRun: true });
    await cluster.sim.elapse(idleMs);

    await cluster.submit(['new'], { delay: '1h', unique });
    await cluster.call('cancelTask', {}, 'retried');
    await cluster.call('retryTask', null, 'retried');
    await cluster.sim.wait(cluster.sim.register(cluster.sim.leader, 'n'));
    await cluster.sim.until(
      () => cluster.status('starts')?.state === 'assigned',
      'the task is assigned',
    );

    await cluster.callToEnd('cancelTasks', { filter, cursor });

    t.same(cluster.unfinished(), ['starts', 'new', 'retried']);
    t.equal(cluster.status('starts')?.cancelRequested, false);
  }
});

t.test('a cancel finds the elements of an array that is still being created', async (t) => {
  const cluster = await open();
  const { leader } = cluster.sim;
  const filter = { queue: 'work' };
  const cancelAtOnce = async (): Promise<BulkProgress> => {
    while (leader.replica.state.tasks.size === 0)
      await leader.replica.waiters.events.wait(100, new AbortController().signal);
    t.ok(cluster.unfinished().length < 5000);
    return cluster.sim.call(leader, 'cancelTasks', { body: { filter } });
  };

  // The response to the submit would wait for the elements.
  const [{ cursor }] = await cluster.sim.wait(
    Promise.all([cancelAtOnce(), cluster.sim.submit(leader, { array: { from: 1, to: 5000 } })]),
  );

  t.match(await cluster.callToEnd('cancelTasks', { filter, cursor }), { changed: 5000 });
});

t.test('dependents are retried in their place in the group, also after a failover', async (t) => {
  const cluster = await open({ managers: 3 });
  const chosen = { group: 'g', labels: { chosen: 'yes' } };
  const ids = range('t', MAX_SLICE_TASKS);
  await cluster.call('upsertQueue', { ordered: true }, 'work');
  await cluster.submit(ids, chosen);
  await cluster.submit(['dependent'], { group: 'g', dependsOn: ['t0'] });
  await cluster.submit(['last'], chosen);
  await cluster.submit(['other']);
  await cluster.submit(['behind-other'], { dependsOn: ['other'] });
  await cluster.call('cancelTask', {}, 'other');

  const filter = { label: 'chosen=yes' };
  await cluster.callToEnd('cancelTasks', { filter });

  const { cursor } = await cluster.callOnce('retryTasks', { filter, dependents: true });
  await cluster.failOver();
  await cluster.callToEnd('retryTasks', { filter, dependents: true, cursor });

  t.same(cluster.unfinished(), [...ids, 'dependent', 'last']);
});

t.test('no retried task overtakes one of its group for which the queue was full', async (t) => {
  const cluster = await open();
  const ids = range('t', MAX_SLICE_TASKS + 1);
  const filter = { queue: 'work' };
  await cluster.submit(ids, { group: 'g' });
  await cluster.callToEnd('cancelTasks', { filter });

  await cluster.call('upsertQueue', { ordered: true, maxPending: 1 }, 'work');
  const { cursor } = await cluster.callOnce('retryTasks', { filter });

  // Only t0 has fitted into the queue. Its end makes room before the second slice.
  const { session } = await cluster.sim.wait(cluster.sim.register(cluster.sim.leader, 'n'));
  await cluster.sim.until(() => cluster.status('t0')?.state === 'assigned', 't0 is assigned');
  await cluster.sim.wait(
    cluster.sim.report(cluster.sim.leader, 'n', session, [succeeded('t0', 1)]),
  );

  const end = await cluster.callToEnd('retryTasks', { filter, cursor });
  t.match(end, { changed: 1, rejectedCount: MAX_SLICE_TASKS });
  // A response lists only the first 100 rejections.
  t.match([end.rejected.length, end.rejected[0]], [100, { id: 't1', code: 'queueFull' }]);
  t.same(cluster.unfinished(), []);
});

t.test('a request that could select more than was meant is refused', async (t) => {
  const cluster = await open();
  await cluster.submit(['a']);
  const { cursor } = await cluster.callOnce('cancelTasks', {
    filter: { ids: ['a'] },
    dryRun: true,
  });

  for (const body of [
    { filter: {} },
    { filter: { ids: ['a'], queue: 'other' } },
    { filter: { ids: ['a'] }, cursor: `${cursor}:1:1` },
  ])
    await t.rejects(cluster.callOnce('cancelTasks', body), { code: 'invalidRequest' });

  for (const filter of [{ ids: [] }, { state: 'failed' }, { schedule: 'nightly' }])
    t.match(await cluster.callOnce('cancelTasks', { filter }), { total: 0, cursor: null });
  t.same(cluster.unfinished(), ['a']);
});

t.test('the leader drops changes that are idle, or too large together', async (t) => {
  const changes = new BulkChanges();
  const use = (key: string, nowMs = 0) =>
    changes.getOrCreate(key, nowMs, () => ({ size: 400_000 }) as OpenChange);

  const [a, b] = [use('a'), use('b')];
  t.equal(use('a'), a);

  // Only two changes fit, so the least recently used one is dropped.
  use('c');
  t.equal(use('a'), a);
  t.not(use('b'), b);

  changes.evict(60_000);
  t.not(use('a', 60_000), a);
});
