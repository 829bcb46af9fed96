/** A retry must not ship an order that the workflow's rollback has refunded. */

import { taskId } from '../../../../../../src/model/ids.ts';
import t from '../../../../../support/exact-tap.ts';
import { DURING_UPGRADE, openStory, run } from '../../../../../support/manager/task-story.ts';

const REFUSED = { code: 'retryRejected', message: /order:refund has run .* --after-rollback/ };

/** The charge has succeeded, and the shipping has failed. */
async function open(on = 'ranAndFailed', options = {}, ship = {}, refundOptions = {}) {
  const story = await openStory(options);
  const tasks = [
    { id: 'charge', run },
    { id: 'ship', run, dependsOn: ['charge'], ...ship },
    { id: 'refund', run, queue: 'refunds', dependsOn: [{ id: 'ship', on }], ...refundOptions },
  ];
  await story.call('pause', { body: { queue: 'refunds' } });
  await story.call('submitWorkflow', { body: { id: 'order', tasks } });
  await story.report('order:charge', 'succeeded');
  await story.report('array' in ship ? 'order:ship:0' : 'order:ship', 'failed');

  const refund = async (state: 'running' | 'succeeded' | 'failed' = 'succeeded') => {
    await story.call('resume', { body: { queue: 'refunds' } });
    await story.report('array' in refundOptions ? 'order:refund:0' : 'order:refund', state);
  };
  const retry = (id: string, query = {}) => story.call('retryTask', { params: { id }, query });
  return { ...story, refund, retry };
}

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', DURING_UPGRADE],
] as const)
  for (const on of ['ranAndFailed', 'always'])
    t.test(`a retry after a member with ${on} needs afterRollback${when}`, async (t) => {
      const { refund, retry, call, getStatus, failOver } = await open(on, options);
      await refund();
      await failOver();

      await t.rejects(retry('order'), REFUSED);
      await t.rejects(retry('order:ship'), REFUSED);
      const body = { filter: { state: 'failed' } };
      t.match(await call('retryTasks', { body }), {
        changed: 0,
        rejected: [{ id: 'order:ship', detail: REFUSED.message }],
      });
      t.equal(getStatus('order:ship').state, 'failed');

      if (on === 'always') await retry('order', { afterRollback: true });
      else await call('retryTasks', { body: { ...body, afterRollback: true } });
      t.not(getStatus('order:ship').state, 'failed');
    });

for (const [version, options, code] of [
  [10, DURING_UPGRADE, 'ok'],
  [11, {}, 'retryRejected'],
] as const)
  t.test(`under cluster version ${version}, apply answers ${code}`, async (t) => {
    const { sim, refund } = await open('ranAndFailed', options);
    await refund();
    const outcomes = sim.leader.replica.propose([{ type: 'retry', taskId: taskId('order') }], 0);
    t.match(await sim.wait(outcomes), [{ code }]);
  });

t.test('an alarm needs no flag, and neither does a rollback that has not run', async (t) => {
  const alarmed = await open('failed');
  await alarmed.refund();
  await t.resolves(alarmed.retry('order'));
  await t.resolves((await open()).retry('order:ship'));
});

t.test('a rollback counts while it runs, and after it has failed', async (t) => {
  const { refund, retry, report } = await open();
  await refund('running');
  await t.rejects(retry('order:ship'), REFUSED);
  await t.rejects(retry('order'), REFUSED);

  await report('order:refund', 'failed');
  await t.rejects(retry('order'), REFUSED);
  await t.resolves(retry('order:refund'), 'the refund itself may run again');
});

for (const [kind, refundOptions] of [
  ['task', {}],
  ['array', { array: { from: 0, to: 0 } }],
] as const)
  for (const [when, options] of [
    ['', {}],
    [', also during an upgrade', DURING_UPGRADE],
  ] as const)
    t.test(`a failed rollback (${kind}) still counts after its own retry${when}`, async (t) => {
      const story = await open('ranAndFailed', options, {}, refundOptions);
      const { refund, retry, call, failOver, getStatus } = story;
      await refund('failed');
      await call('pause', { body: { queue: 'refunds' } });
      await retry('order:refund');
      await failOver();

      await t.rejects(retry('order:ship'), REFUSED);
      await t.rejects(retry('order'), REFUSED);
      t.match(await call('retryTasks', { body: { filter: { state: 'failed' } } }), { changed: 0 });

      await call('cancelTask', { params: { id: 'order:refund' }, body: {} });
      await story.sim.until(() => getStatus('order').finishedAt !== null, 'the order ends');
      await t.rejects(retry('order:ship'), REFUSED, 'a cancel of that retry changes nothing');
      await t.resolves(retry('order:ship', { afterRollback: true }));
    });

t.test(
  'a rollback from before an accepted retry does not count for the next failure',
  async (t) => {
    const { refund, retry, report, call } = await open();
    await refund();
    await call('pause', { body: { queue: 'refunds' } });
    await retry('order', { afterRollback: true });

    await report('order:ship', 'failed');
    await t.resolves(retry('order:ship'));
  },
);

t.test('a retried element counts while the other elements have not begun', async (t) => {
  const array = { from: 0, to: 1, maxParallel: 1 };
  const { refund, retry, report, call } = await open('ranAndFailed', {}, {}, { array });
  await refund('running');
  await call('pause', { body: { queue: 'refunds' } });
  await report('order:refund:0', 'failed');
  await retry('order:refund:0');

  await t.rejects(retry('order:ship'), REFUSED);
});

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', DURING_UPGRADE],
] as const)
  t.test(`a retry names the dependents that a rollback keeps back${when}`, async (t) => {
    const { sim, call, report, getStatus } = await openStory(options);
    const tasks = [
      { id: 'charge', run },
      { id: 'ship', run, dependsOn: ['charge', 'stock:count'] },
      { id: 'refund', run, dependsOn: [{ id: 'ship', on: 'always' }] },
    ];
    await call('submitWorkflow', { body: { id: 'stock', tasks: [{ id: 'count', run }] } });
    await call('submitWorkflow', { body: { id: 'order', tasks } });
    await call('submitWorkflow', {
      body: { id: 'list', tasks: [{ id: 'print', run, dependsOn: ['stock:count'] }] },
    });
    await report('order:charge', 'succeeded');
    await report('stock:count', 'failed');
    await report('order:refund', 'succeeded');
    await sim.until(() => getStatus('order').finishedAt !== null, 'the order ends');

    const retry = (query: object) =>
      call('retryTask', {
        params: { id: 'stock:count' },
        query: { dependents: 'retry', ...query },
      });
    const { dependents, rejectedDependents } = await retry({});
    t.same(dependents, ['list:print']);
    t.match(rejectedDependents, [
      { id: 'order:ship', code: REFUSED.code, detail: REFUSED.message },
    ]);
    t.equal(getStatus('order:ship').state, 'failed');

    await report('stock:count', 'succeeded');
    await t.rejects(retry({}), REFUSED, 'a repeat after the success gives the same reason');

    const flagged = await retry({ afterRollback: true });
    t.same([flagged.dependents, flagged.rejectedDependents], [['order:ship'], undefined]);
  });

t.test('an allowed failure and an element of an array are refused too', async (t) => {
  const allowed = await open('ranAndFailed', {}, { allowFailure: true });
  await allowed.refund();
  await t.rejects(allowed.retry('order'), REFUSED);

  const array = await open('ranAndFailed', {}, { array: { from: 0, to: 0 } });
  await array.refund();
  await t.rejects(array.retry('order:ship:0'), REFUSED);
});

t.test('a cleanup needs no flag if it came first, or if nothing else has succeeded', async (t) => {
  const { call, report } = await openStory();
  const cleanup = { id: 'cleanup', run, dependsOn: [{ id: 'a', on: 'always' }] };
  await call('submitWorkflow', {
    body: { id: 'early', tasks: [{ id: 'a', run }, { id: 'b', run }, cleanup] },
  });
  for (const id of ['early:a', 'early:cleanup']) await report(id, 'succeeded');
  await report('early:b', 'failed');
  await t.resolves(call('retryTask', { params: { id: 'early' } }));

  await call('submitWorkflow', { body: { id: 'alone', tasks: [{ id: 'a', run }, cleanup] } });
  await report('alone:a', 'failed');
  await report('alone:cleanup', 'succeeded');
  await t.resolves(call('retryTask', { params: { id: 'alone' } }));
});

t.test('a dependent that has succeeded since the search does not count as rejected', async (t) => {
  const { sim, call, report, getStatus } = await openStory();
  const submit = (id: string, dependsOn: string[]) =>
    call('submitWorkflow', { body: { id, tasks: [{ id: 'a', run, dependsOn }] } });
  await submit('stock', []);
  await submit('list', ['stock:a']);
  await report('stock:a', 'failed');
  await sim.until(() => getStatus('list').finishedAt !== null, 'the list ends');

  // Another caller's retry gets between the search and its commands.
  const { replica } = sim.leader;
  const propose = replica.propose.bind(replica);
  const held = Promise.withResolvers<void>();
  let isHeld = false;
  replica.propose = async (commands, ...rest) => {
    if (!isHeld && commands.some((one) => one.type === 'retry' && one.taskId === 'list:a')) {
      isHeld = true;
      await held.promise;
    }
    return propose(commands, ...rest);
  };
  const query = { dependents: 'retry' };
  const retried = sim.call(sim.leader, 'retryTask', { params: { id: 'stock:a' }, query });
  await sim.until(() => isHeld, 'the dependent is found');
  await call('retryTask', { params: { id: 'list:a' } });
  for (const id of ['stock:a', 'list:a']) await report(id, 'succeeded');

  held.resolve();
  t.notOk('rejectedDependents' in ((await sim.wait(retried)) as object));
});
