/** Cancel and retry by filter, over several slices and through a failover. Uses virtual time. */

import { findTask } from '../../../../src/cluster/queries/views.js';
import { MAX_SLICE_TASKS } from '../../../../src/manager/api/handlers/bulk/change.js';
import { BulkChanges, type OpenChange } from '../../../../src/manager/leadership/bulk-changes.js';
import { taskId } from '../../../../src/model/ids.js';
import type { BulkProgress, TaskRequest } from '../../../../src/protocol/schemas/tasks.js';
import t from '../../../exact-tap.js';
import { succeeded, VirtualCluster } from '../helpers.js';

const run = { type: 'handler', name: 'work' } as const;
const range = (prefix: string, length: number): string[] =>
  Array.from({ length }, (_, n) => `${prefix}${n}`);

async function open(managers = 1) {
  const sim = await VirtualCluster.open({ managers });
  const call = <Name extends Parameters<typeof sim.call>[1]>(name: Name, body: unknown, id = '') =>
    sim.wait<unknown>(sim.call(sim.leader, name, { params: { id }, body }));
  const once = (route: 'cancelTasks' | 'retryTasks', body: object) =>
    call(route, body) as Promise<BulkProgress>;
  return {
    sim,
    call,
    once,
    submit: (ids: string[], options: Partial<TaskRequest> = {}) =>
      call(
        'submitTasks',
        ids.map((id) => ({ id, run, ...options })),
      ),
    /** Follows the cursor, and lets the scheduler run between the slices. */
    async toEnd(route: 'cancelTasks' | 'retryTasks', body: object): Promise<BulkProgress> {
      let progress = await once(route, body);
      while (progress.cursor !== null) {
        await sim.elapse(50);
        progress = await once(route, { ...body, cursor: progress.cursor });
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

/** The priorities put a whole slice between a task and its waiter, unless the wait is noticed. */
const FIRST = { priority: -1, delay: '1h' };
const WAITER = { priority: 1 };
const after = (id: string) => ({ dependsOn: [{ id, on: 'finished' as const }] });

const WAITS: Record<string, (c: Cluster) => Promise<unknown>> = {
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
    const c = await open();
    await c.sim.wait(c.sim.register(c.sim.leader, 'n', { slots: 1 }));
    await arrange(c);
    await c.submit(range('filler', MAX_SLICE_TASKS), { delay: '1h' });
    const { state } = c.sim.leader.replica;
    const { epoch } = state;
    const end = await c.toEnd('cancelTasks', { filter: { queue: 'work' }, force: true });
    t.equal(state.epoch, epoch, 'nothing was assigned');
    t.equal(end.changed, end.total);
    t.same(c.unfinished(), []);
  });

for (const isSuspended of [true, false])
  t.test(
    `no child takes the slot of another that is cancelled (suspended: ${isSuspended})`,
    async (t) => {
      const c = await open();
      const { sim } = c;
      const { session } = await sim.wait(sim.register(sim.leader, 'n', { slots: 4 }));
      await c.submit(['a', 'b']);
      await sim.elapse(50);
      // Each parent has one child that runs, and a slice of children that wait for a slot.
      const children = range('', MAX_SLICE_TASKS).map((_, n) => ({ run, delay: n && '1s' }));
      const write = { seq: 1, entries: [{ kind: 'children', name: 'c', children }], values: [] };
      for (const taskId of ['a', 'b']) {
        const attempt = { taskId, epoch: c.status(taskId)?.epoch };
        const items: object[] = [{ ...attempt, state: 'running', progress: null, write }];
        if (isSuspended) items.push({ ...attempt, state: 'released', suspend: { length: 1 } });
        await sim.wait(sim.report(sim.leader, 'n', session, items));
      }
      await sim.elapse(1100);
      t.equal(c.status('a')?.state, isSuspended ? 'pending' : 'running');
      const { state } = sim.leader.replica;
      const { epoch } = state;
      const end = await c.toEnd('cancelTasks', { filter: { queue: 'work' }, force: true });
      t.equal(state.epoch, epoch, 'nothing was assigned');
      t.same([end.changed, c.unfinished()], [2 + 2 * MAX_SLICE_TASKS, []]);
      for (const id of ['a', 'b']) t.equal(c.status(id)?.state, 'cancelled');
    },
  );

t.test('more running workflows than fit a slice are cancelled without a start', async (t) => {
  const c = await open();
  const ids = range('w', MAX_SLICE_TASKS + 1);
  await c.sim.wait(c.sim.register(c.sim.leader, 'n', { slots: ids.length }));
  const tasks = [
    { id: 'runs', run },
    { id: 'waits', run, delay: '2s' },
  ];
  await submitWorkflows(c, ids, tasks);
  await c.sim.elapse(2100);
  const { state } = c.sim.leader.replica;
  t.equal(state.epoch, ids.length);
  await c.toEnd('cancelTasks', { filter: { kind: 'workflow' }, force: true });
  await c.sim.until(() => state.tasks.size === 0, 'the end of all');
  t.equal(state.epoch, ids.length, 'nothing was assigned');
});

t.test(
  'a running workflow is cancelled before an idle one for which its member waits',
  async (t) => {
    const c = await open();
    await c.sim.wait(c.sim.register(c.sim.leader, 'n', { slots: 2 }));
    await c.call('upsertQueue', { ordered: true }, 'work');
    await submitWorkflows(c, range('filler', MAX_SLICE_TASKS), [{ id: 'a', run, delay: '1h' }]);
    await submitWorkflows(c, ['idle'], [{ id: 'a', run, group: 'g', delay: '1h' }]);
    await submitWorkflows(
      c,
      ['busy'],
      [
        { id: 'a', run, group: 'h' },
        { id: 'b', run, group: 'g' },
      ],
    );
    await c.sim.elapse(50);
    await c.toEnd('cancelTasks', { filter: { kind: 'workflow' }, force: true });
    t.same([c.sim.leader.replica.state.epoch, c.unfinished()], [1, []]);
  },
);

t.test('a failover amid running workflows starts nothing, and the repeat ends them', async (t) => {
  const c = await open(3);
  const ids = range('w', MAX_SLICE_TASKS + 1);
  const register = (id: string) => c.sim.wait(c.sim.register(c.sim.leader, id, { slots: 1000 }));
  await register('n');
  await submitWorkflows(c, ids, [
    { id: 'runs', run },
    { id: 'alert', run, dependsOn: [{ id: 'runs', on: 'failed' }] },
  ]);
  await c.call('submitWorkflow', { id: 'next', ...after('w500'), tasks: [{ id: 'a', run }] });
  await c.sim.elapse(100);
  const request = { filter: { kind: 'workflow' }, force: true };
  const { cursor } = await c.once('cancelTasks', { ...request, dryRun: true });
  const { replica } = c.sim.leader;
  const propose = replica.propose.bind(replica);
  let slices = 0;
  replica.propose = (commands, ...rest) =>
    commands[0]?.type === 'cancel' && ++slices > 1
      ? Promise.reject(replica.noLeader())
      : propose(commands, ...rest);
  await t.rejects(c.once('cancelTasks', { ...request, cursor }), { code: 'noLeader' });
  await c.failOver();
  await register('m');
  await c.sim.elapse(500);
  t.same([c.status('w500')?.state, c.status('w0')?.cancelRequested], ['cancelled', false]);
  t.match(await c.toEnd('cancelTasks', { ...request, cursor }), { changed: ids.length + 1 });
  await c.sim.elapse(100);
  t.same([c.sim.leader.replica.state.epoch, c.unfinished()], [ids.length, []]);
});

t.test('a cancel and a retry continue after a failover that lost a response', async (t) => {
  const c = await open(3);
  const ids = range('t', MAX_SLICE_TASKS + 20);
  const filter = { queue: 'work' };
  const all = { total: ids.length, changed: ids.length, rejectedCount: 0 };
  await c.call('upsertQueue', { ordered: true }, 'work');
  await c.submit(ids, { group: 'g' });
  const { cursor, found } = await c.once('cancelTasks', { filter, dryRun: true });
  t.same([found, c.unfinished()], [{ pending: ids.length }, ids], 'a dry run only counts');
  await c.submit(['later']);
  await c.once('cancelTasks', { filter, cursor });
  const former = c.sim.leader;
  await c.failOver();
  t.match(await c.toEnd('cancelTasks', { filter, cursor }), all);
  t.same(c.unfinished(), ['later']);
  t.match(await c.once('cancelTasks', { filter, cursor }), { ...all, cursor: null }, 'a repeat');

  await c.sim.wait(c.sim.boot(former));
  const retry = await c.once('retryTasks', { filter, dryRun: true });
  await c.once('retryTasks', { filter, cursor: retry.cursor });
  await c.toEnd('cancelTasks', { filter: { ids: ['t0', 'later'] } });
  await c.failOver();
  t.match(await c.toEnd('retryTasks', { filter, cursor: retry.cursor }), all);
  t.same(c.unfinished(), ids.slice(1), 'in order, and without those that ended after the start');
});

t.test('a cancel leaves what has started, been replaced or been retried since', async (t) => {
  for (const idleMs of [0, 61_000]) {
    const c = await open();
    const unique = { key: 'k', onConflict: 'coalesce' } as const;
    const filter = { state: 'pending' };
    await c.submit(['starts']);
    await c.submit(['retried', 'plain'], { delay: '1h' });
    await c.submit(['old'], { delay: '1h', unique });
    const { cursor } = await c.once('cancelTasks', { filter, dryRun: true });
    await c.sim.elapse(idleMs);
    await c.submit(['new'], { delay: '1h', unique });
    await c.call('cancelTask', {}, 'retried');
    await c.call('retryTask', null, 'retried');
    await c.sim.wait(c.sim.register(c.sim.leader, 'n'));
    await c.sim.until(() => c.status('starts')?.state === 'assigned', 'its start');
    await c.toEnd('cancelTasks', { filter, cursor });
    t.same(c.unfinished(), ['starts', 'new', 'retried']);
    t.equal(c.status('starts')?.cancelRequested, false);
  }
});

t.test('a cancel finds the elements of an array that is still being created', async (t) => {
  const c = await open();
  const { leader } = c.sim;
  const filter = { queue: 'work' };
  const cancelAtOnce = async (): Promise<BulkProgress> => {
    while (leader.replica.state.tasks.size === 0)
      await leader.replica.waiters.events.wait(100, new AbortController().signal);
    t.ok(c.unfinished().length < 5000);
    return c.sim.call(leader, 'cancelTasks', { body: { filter } });
  };
  // The response to the submit would wait for the elements.
  const [{ cursor }] = await c.sim.wait(
    Promise.all([cancelAtOnce(), c.sim.submit(leader, { array: { from: 1, to: 5000 } })]),
  );
  t.match(await c.toEnd('cancelTasks', { filter, cursor }), { changed: 5000 });
});

t.test('dependents are retried in their place in the group, also after a failover', async (t) => {
  const c = await open(3);
  const chosen = { group: 'g', labels: { chosen: 'yes' } };
  const ids = range('t', MAX_SLICE_TASKS);
  await c.call('upsertQueue', { ordered: true }, 'work');
  await c.submit(ids, chosen);
  await c.submit(['dependent'], { group: 'g', dependsOn: ['t0'] });
  await c.submit(['last'], chosen);
  await c.submit(['other']);
  await c.submit(['behind-other'], { dependsOn: ['other'] });
  await c.call('cancelTask', {}, 'other');
  const filter = { label: 'chosen=yes' };
  await c.toEnd('cancelTasks', { filter });
  const { cursor } = await c.once('retryTasks', { filter, dependents: true });
  await c.failOver();
  await c.toEnd('retryTasks', { filter, dependents: true, cursor });
  t.same(c.unfinished(), [...ids, 'dependent', 'last']);
});

t.test('no retried task overtakes one of its group for which the queue was full', async (t) => {
  const c = await open();
  const ids = range('t', MAX_SLICE_TASKS + 1);
  const filter = { queue: 'work' };
  await c.submit(ids, { group: 'g' });
  await c.toEnd('cancelTasks', { filter });
  await c.call('upsertQueue', { ordered: true, maxPending: 1 }, 'work');
  const { cursor } = await c.once('retryTasks', { filter });
  const { session } = await c.sim.wait(c.sim.register(c.sim.leader, 'n'));
  await c.sim.until(() => c.status('t0')?.state === 'assigned', 'its start');
  await c.sim.wait(c.sim.report(c.sim.leader, 'n', session, [succeeded('t0', 1)]));
  const end = await c.toEnd('retryTasks', { filter, cursor });
  t.match(end, { changed: 1, rejectedCount: MAX_SLICE_TASKS });
  t.match([end.rejected.length, end.rejected[0]], [100, { id: 't1', code: 'queueFull' }]);
  t.same(c.unfinished(), []);
});

t.test('a request that could select more than was meant is refused', async (t) => {
  const c = await open();
  await c.submit(['a']);
  const { cursor } = await c.once('cancelTasks', { filter: { ids: ['a'] }, dryRun: true });
  for (const body of [
    { filter: {} },
    { filter: { ids: ['a'], queue: 'other' } },
    { filter: { ids: ['a'] }, cursor: `${cursor}:1` },
  ])
    await t.rejects(c.once('cancelTasks', body), { code: 'invalidRequest' });
  for (const filter of [{ ids: [] }, { state: 'failed' }, { schedule: 'nightly' }])
    t.match(await c.once('cancelTasks', { filter }), { total: 0, cursor: null });
  t.same(c.unfinished(), ['a']);
});

t.test('the leader drops changes that are idle, or too large together', async (t) => {
  const changes = new BulkChanges();
  const use = (key: string, nowMs = 0) =>
    changes.getOrCreate(key, nowMs, () => ({ size: 400_000 }) as OpenChange);
  const [a, b] = [use('a'), use('b')];
  t.equal(use('a'), a);
  use('c');
  t.equal(use('a'), a);
  t.not(use('b'), b);
  changes.evict(60_000);
  t.not(use('a', 60_000), a);
});
