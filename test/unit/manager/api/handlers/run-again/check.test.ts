/** Every way to retry refuses to ship a refunded order, or to save an old price over a new one. */

import { formatMemberState } from '../../../../../../src/cli/lib/workflows/progress.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import { taskId } from '../../../../../../src/model/ids.ts';
import { children, type Entry, job } from '../../../../../support/cluster/story.ts';
import t, { type Test } from '../../../../../support/exact-tap.ts';
import { DURING_UPGRADE, openStory, run } from '../../../../../support/manager/task-story.ts';

const REFUNDED = /refund has run after the failure.* quorate retry --after-rollback /;
const BEGIN_REFUND: Entry = { kind: 'begin', name: 'refund', seen: 99, nonCancellable: true };

async function open(options = {}) {
  const story = await openStory({ limits: { retryWindowMs: 0 }, ...options });
  const { call, append, report, changeAll } = story;
  const submit = (id: string, fields = {}) => call('submitTask', { body: { id, run, ...fields } });
  const retry = (id: string, query = {}) => call('retryTask', { params: { id }, query });

  return {
    ...story,
    submit,
    retry,
    submitRefund: (id: string, on = 'ranAndFailed', fields = {}) =>
      submit('refund', { dependsOn: [{ id, on }], ...fields }),
    /** The running task starts the child `kids:0`, which fails. */
    async failChild(parentId: string) {
      await append(parentId, children(parentId, 'kids'));
      await report('kids:0', 'failed');
    },
    async expectRefusal(t: Test, id: string, message: RegExp) {
      const refusal = { code: 'retryRejected', detail: message };
      await t.rejects(retry(id), { code: refusal.code, message }, id);
      t.match((await call('retryNamedTasks', { body: { ids: [id] } })).results, [refusal]);
      const bulk = await changeAll('retryTasks', { filter: { ids: [id] } });
      t.match(bulk, { changed: 0, rejected: [refusal] });
    },
  };
}

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', DURING_UPGRADE],
] as const) {
  t.test(`a child whose parent has refunded needs afterRollback${when}`, async (t) => {
    const { submit, failChild, append, report, expectRefusal, retry } = await open(options);
    await submit('order');
    await failChild('order');
    await append('order', BEGIN_REFUND, 2);
    await report('order', 'failed');

    for (const id of ['kids:0', 'kids']) await expectRefusal(t, id, /order no longer waits/);
    await t.resolves(retry('kids:0', { afterRollback: true }));
  });

  t.test(`a separate refund counts once it has begun${when}`, async (t) => {
    const story = await open(options);
    const { submit, submitRefund, report, expectRefusal, retry, failOver } = story;
    await submit('ship');
    await report('ship', 'failed');
    await submitRefund('ship');
    await report('refund', 'running');
    await expectRefusal(t, 'ship', REFUNDED);

    await report('refund', 'failed');
    await expectRefusal(t, 'ship', REFUNDED);
    await retry('refund');
    await report('refund', 'succeeded');
    await failOver();
    await expectRefusal(t, 'ship', REFUNDED);
    await t.resolves(retry('ship', { afterRollback: true }));
  });
}

t.test('apply refuses a retry if the refund has begun since the leader checked', async (t) => {
  const { sim, submit, submitRefund, report } = await open();
  await submit('ship');
  await submitRefund('ship');
  await report('ship', 'failed');
  await report('refund', 'running');

  const outcomes = sim.leader.replica.propose([{ type: 'retry', taskId: taskId('ship') }], 0);
  t.match(await sim.wait(outcomes), [{ code: 'retryRejected' }]);
});

for (const isAlone of [true, false])
  t.test(`a refund still counts after it has gone, in a workflow: ${!isAlone}`, async (t) => {
    const { call, submit, submitRefund, report, expectRefusal, retry } = await open();
    const id = isAlone ? 'ship' : 'order:ship';
    const tasks = ['ship', 'mail'].map((id) => ({ id, run }));
    await (isAlone ? submit(id) : call('submitWorkflow', { body: { id: 'order', tasks } }));
    await report(id, 'failed');
    await submitRefund(id);
    await report('refund', 'succeeded');
    if (!isAlone) await report('order:mail', 'succeeded');
    await call('deleteTask', { params: { id: 'refund' } });
    await expectRefusal(t, id, REFUNDED);

    await retry(id, { afterRollback: true });
    await report(id, 'failed');
    await t.resolves(retry(id), 'the refund does not count for the next failure');
  });

t.test('an alarm, a waiting refund and a cleanup of nothing else do not count', async (t) => {
  for (const [on, fields] of [['failed'], ['always'], ['ranAndFailed', { delay: '1h' }]] as const) {
    const { submit, submitRefund, report, retry } = await open();
    await submit('ship');
    await submitRefund('ship', on, fields);
    await report('ship', 'failed');
    if (fields === undefined) await report('refund', 'succeeded');
    await t.resolves(retry('ship'), on);
  }
});

t.test('a separate cleanup counts if it may have removed earlier work', async (t) => {
  const { submit, submitRefund, report, expectRefusal } = await open();
  await submit('charge');
  await submit('ship', { dependsOn: ['charge'] });
  await submitRefund('ship', 'always');
  await report('charge', 'succeeded');
  await report('ship', 'failed');
  await report('refund', 'succeeded');
  await expectRefusal(t, 'ship', REFUNDED);
});

for (const dependency of ['order', 'order:ship'])
  t.test(`a separate refund of ${dependency} covers the workflow and the children`, async (t) => {
    const { call, submitRefund, failChild, report, expectRefusal } = await open();
    await call('submitWorkflow', { body: { id: 'order', tasks: [{ id: 'ship', run }] } });
    await submitRefund(dependency);
    await failChild('order:ship');
    await report('order:ship', 'failed');

    for (const state of ['running', 'succeeded'] as const) {
      await report('refund', state);
      for (const id of ['order', 'order:ship', 'kids:0']) await expectRefusal(t, id, REFUNDED);
    }
  });

t.test("a workflow's rollback covers the children of its members", async (t) => {
  const { call, failChild, report, expectRefusal } = await open();
  const refund = { id: 'refund', run, dependsOn: [{ id: 'ship', on: 'ranAndFailed' }] };
  const tasks = [{ id: 'charge', run }, { id: 'ship', run, dependsOn: ['charge'] }, refund];
  await call('submitWorkflow', { body: { id: 'order', tasks } });
  await report('order:charge', 'succeeded');
  await failChild('order:ship');
  await report('order:ship', 'failed');
  await report('order:refund', 'succeeded');
  await expectRefusal(t, 'kids:0', REFUNDED);
});

t.test('the refund of one element outlasts the retry of another', async (t) => {
  const { call, submitRefund, report, expectRefusal, retry } = await open();
  const tasks = [{ id: 'ship', run, array: { from: 0, to: 1 } }];
  await call('submitWorkflow', { body: { id: 'orders', tasks } });
  for (const id of ['orders:ship:0', 'orders:ship:1']) await report(id, 'failed');
  await submitRefund('orders:ship:0');
  await report('refund', 'succeeded');

  await retry('orders:ship:1', { afterRollback: true });
  await report('orders:ship:1', 'succeeded');
  await expectRefusal(t, 'orders:ship:0', REFUNDED);
});

t.test('a dry run by id predicts the refusals of a retry by id', async (t) => {
  const { call, submit, failChild, append, report, getStatus } = await open();
  await submit('order');
  await failChild('order');
  await append('order', BEGIN_REFUND, 2);
  await report('order', 'failed');

  const predict = async (choices = {}) =>
    (await call('retryNamedTasks', { body: { ids: ['kids:0'], dryRun: true, ...choices } }))
      .results;
  t.match(await predict(), [{ code: 'retryRejected', detail: /order no longer waits/ }]);
  t.same(await predict({ afterRollback: true }), [{ state: 'failed', dependents: [] }]);
  t.equal(getStatus('kids:0').state, 'failed');
});

t.test('a limited token does not learn the id of a refund', async (t) => {
  const { call, submit, submitRefund, report } = await open();
  await submit('ship');
  await submitRefund('ship', 'ranAndFailed', { queue: 'other' });
  await report('ship', 'failed');
  await report('refund', 'succeeded');

  const caller = { ...ANONYMOUS, name: 'team', role: 'submit' as const, queues: ['work'] };
  const retried = call('retryTask', { params: { id: 'ship' }, query: {} }, { caller });
  await t.rejects(retried, { message: /retried: a rollback or cleanup has run/ });
});

const PRICE = { unique: { key: 'price', onConflict: 'coalesce' } } as const;

t.test('the child of an outdated parent is outdated too', async (t) => {
  const { submit, failChild, report, expectRefusal } = await open();
  await submit('old', PRICE);
  await failChild('old');
  await report('old', 'failed');
  await submit('new', PRICE);
  await report('new', 'succeeded');
  await expectRefusal(
    t,
    'kids:0',
    /newer task new has the same unique key as a workflow or parent/,
  );
});

t.test('an outdated member or child is not run by the retry above it', async (t) => {
  const { call, submit, append, report, expectRefusal, retry } = await open();
  const tasks = [
    { id: 'save', run, ...PRICE },
    { id: 'mail', run },
  ];
  await call('submitWorkflow', { body: { id: 'flow', tasks } });
  for (const id of ['flow:save', 'flow:mail']) await report(id, 'failed');
  await submit('parent');
  await append('parent', children('parent', 'kids', job(':0', PRICE)));
  for (const id of ['kids:0', 'parent']) await report(id, 'failed');
  await submit('new', PRICE);
  await report('new', 'succeeded');

  await expectRefusal(t, 'flow', /would run its task flow:save again/);
  await expectRefusal(t, 'parent', /would run its task kids:0 again/);
  await t.resolves(retry('flow:mail'));
});

t.test('an outdated member or child needs its own id and afterRollback', async (t) => {
  const { submit, append, report, expectRefusal, retry, changeAll } = await open();
  await submit('parent');
  await append('parent', children('parent', 'kids', job(':0', PRICE)));
  for (const id of ['kids:0', 'parent']) await report(id, 'failed');
  await submit('alone', PRICE);
  await report('alone', 'failed');
  await submit('new', PRICE);
  await report('new', 'succeeded');

  await expectRefusal(t, 'kids:0', /out of date.* quorate retry --after-rollback kids:0/);
  const override = { afterRollback: true };
  await t.rejects(retry('parent', override), { message: /would run its task kids:0 again/ });
  await t.rejects(retry('alone', override), { message: /quorate rerun alone/ });
  const bulk = await changeAll('retryTasks', { filter: { ids: ['kids:0'] }, ...override });
  t.equal(bulk.changed, 0);

  const retried = await retry('kids:0', { ...override, dependents: 'retry' });
  t.same(retried.dependents, ['parent']);
});

t.test('an outdated dependent is named, and stays failed', async (t) => {
  const { submit, report, retry } = await open();
  await submit('fetch');
  await submit('old', { ...PRICE, dependsOn: ['fetch'] });
  await report('fetch', 'failed');
  await submit('new', PRICE);
  await report('new', 'succeeded');

  const { rejectedDependents } = await retry('fetch', { dependents: 'retry' });
  t.match(rejectedDependents, [{ id: 'old', detail: /quorate rerun old$/ }]);
});

t.test('an earlier run of a schedule can be retried by its id only', async (t) => {
  const { call, report, retry } = await open();
  const params = { id: 'nightly' };
  await call('upsertSchedule', {
    params,
    body: { ...params, every: '1d', overlap: 'replace', task: { run } },
  });
  const first = await call('triggerSchedule', { params, body: {} });
  await report(first.id, 'failed');
  await report((await call('triggerSchedule', { params, body: {} })).id, 'succeeded');

  const { rejected } = await call('retryTasks', { body: { filter: { state: 'failed' } } });
  t.match(rejected, [{ detail: /leaves it out. To run it anyway: quorate retry / }]);
  await t.resolves(retry(first.id));
});

for (const way of ['id', 'filter'])
  t.test(`a new leader continues a retry by ${way} with the parent's dependents`, async (t) => {
    const { sim, call, submit, failChild, report, failOver, getStatus } = await open();
    await submit('photo', { queue: 'photos' });
    await submit('index', { queue: 'photos', dependsOn: ['photo'] });
    await failChild('photo');
    await report('photo', 'failed');
    await call('pause', { body: {} });

    // These calls stand for what the old leader has done before it died.
    const stamp = { term: null, call: { id: 'x', tryNumber: 1 } };
    const params = { id: 'kids:0' };
    const body = { filter: { queue: 'work' }, dependents: true };
    const { cursor } = await call('retryTasks', { body: { ...body, dryRun: true } });
    await call('retryTask', { params, query: {} }, { stamp });
    await call('retryTask', { params: { id: 'photo' }, query: {} });
    await failOver();

    if (way === 'filter') await call('retryTasks', { body: { ...body, cursor } });
    else {
      const repeat = { stamp: { ...stamp, call: { id: 'x', tryNumber: 2 } } };
      await call('retryTask', { params, query: { dependents: 'retry' } }, repeat);
    }
    await sim.until(() => getStatus('index').state === 'pending', 'the retry of the index');
    t.pass();
  });

for (const refundState of ['succeeded', 'failed'] as const)
  t.test(`a refund that has ${refundState} does not vanish in the retry`, async (t) => {
    const { call, report, retry } = await open();
    const dependsOn = [{ id: 'ship', on: 'ranAndFailed' }];
    const tasks = [
      { id: 'ship', run },
      { id: 'refund', run, dependsOn },
      { id: 'refunds', run, dependsOn, array: { from: 0, to: 0 } },
      { id: 'mail', run, dependsOn: ['ship'] },
      { id: 'apology', run, dependsOn: [{ id: 'mail', on: 'ranAndFailed' }] },
    ];
    const params = { id: 'order' };
    await call('submitWorkflow', { body: { ...params, tasks } });
    await report('order:ship', 'failed');
    for (const id of ['order:refund', 'order:refunds:0']) await report(id, refundState);
    await retry('order', { afterRollback: true });
    for (const id of ['order:ship', 'order:mail']) await report(id, 'succeeded');

    const members = (await call('listWorkflowTasks', { params, query: {} })).tasks;
    t.same(Object.fromEntries(members.map((task) => [task.id, formatMemberState(task)])), {
      'order:ship': 'succeeded',
      'order:refund': `skipped (${refundState === 'failed' ? 'ran' : refundState} before the retry)`,
      'order:refunds': 'skipped (ran before the retry)',
      'order:mail': 'succeeded',
      'order:apology': 'skipped',
    });
    const { stages } = await call('getWorkflowGraph', { params, query: {} });
    t.same(
      stages.filter((stage) => stage.beforeRetry).map(({ id }) => id),
      ['order:refund', 'order:refunds'],
    );
  });

t.test('the copy of a task that is still to be undone asks about the refund too', async (t) => {
  const { call, submit, submitRefund, append, report } = await open();
  await submit('ship');
  await append('ship', { kind: 'undoable', name: 'reserve' });
  await report('ship', 'failed');
  await report('ship', 'failed');
  await submitRefund('ship');
  await report('refund', 'succeeded');

  t.match(await call('getTask', { params: { id: 'ship' }, query: {} }), { undo: 'outstanding' });
  const edited = call('rerunTask', { params: { id: 'ship' }, body: { edit: { run } } });
  await t.rejects(edited, { code: 'retryRejected', message: /refund has run/ });
});

t.test('the copy of a child that is still to be undone asks about its parent too', async (t) => {
  const { call, submit, append, report } = await open();
  await submit('order');
  await append('order', children('order', 'kids'));
  await append('kids:0', { kind: 'undoable', name: 'reserve' });
  await report('kids:0', 'failed');
  await report('kids:0', 'failed');
  await append('order', BEGIN_REFUND, 2);
  await report('order', 'failed');

  const edited = call('rerunTask', { params: { id: 'kids:0' }, body: { edit: { run } } });
  await t.rejects(edited, { code: 'retryRejected', message: /order no longer waits/ });
});
