/** A delete by filter obeys the rules of the single call. */

import { MAX_SLICE_TASKS } from '../../../../../../src/manager/api/handlers/bulk/change.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import { children, job } from '../../../../../support/cluster/story.ts';
import t from '../../../../../support/exact-tap.ts';
import { FAMILY, openFamily } from '../../../../../support/manager/family-story.ts';
import { DURING_UPGRADE, openStory, run } from '../../../../../support/manager/task-story.ts';

/** Submits and cancels tasks, whose ids are their numbers. */
async function openCancelled(count: number) {
  const story = await openStory();
  const body = Array.from({ length: count }, (_, n) => ({ id: `${n}`, run, delay: '1h' }));
  await story.call('submitTasks', { body });
  await story.changeAll('cancelTasks', { filter: { state: 'pending' } });
  return story;
}

for (const [when, options] of [
  ['', {}],
  [', also during an upgrade', DURING_UPGRADE],
] as const) {
  t.test(`descendants go although they do not match${when}`, async (t) => {
    const { changeAll, listExisting, listStored } = await openFamily(options);
    const result = await changeAll('deleteTasks', { filter: { text: 'parent' } });
    t.match(result, { total: 1, changed: 1, rejectedCount: 0 });
    t.same([listExisting(), listStored()], [[], []]);
  });

  t.test(`a task that goes with its ancestor counts as deleted${when}`, async (t) => {
    const { changeAll, listExisting, listStored } = await openFamily(options);
    const result = await changeAll('deleteTasks', { filter: { ids: FAMILY } });
    t.match(result, { total: 5, changed: 5, rejectedCount: 0 });
    t.same(listExisting(), []);
    // The old rules keep what remains of a task that was deleted before its parent, until it expires.
    if (options !== DURING_UPGRADE) t.same(listStored(), []);
  });
}

t.test('a task that owes an undo goes only if the filter asks for it', async (t) => {
  for (const filter of [{ undo: 'outstanding' }, { ids: ['kids:0'] }]) {
    const { call, changeAll, listExisting } = await openFamily({}, { owesUndo: true });
    const body = { filter: { queue: 'work' } };
    t.match(await call('deleteTasks', { body: { ...body, dryRun: true } }), {
      leftOut: ['kids:0'],
    });
    t.same(listExisting(), FAMILY, 'a dry run deletes nothing');

    t.match(await changeAll('deleteTasks', body), {
      total: 2,
      changed: 1,
      rejected: [{ id: 'kids:0', detail: /undoing is outstanding/ }],
    });
    t.same(listExisting(), FAMILY.slice(1));

    t.match(await changeAll('deleteTasks', { filter }), { changed: 1 });
    t.same(listExisting(), ['kids']);
  }
});

t.test('a limited token deletes nothing beyond its queues', async (t) => {
  const { changeAll, listExisting } = await openFamily();
  const caller = { ...ANONYMOUS, name: 'team', role: 'submit' as const, queues: ['work'] };
  const result = await changeAll('deleteTasks', { filter: { kind: 'job' } }, { caller });
  t.match(result, { total: 2, changed: 0 });
  t.same(
    result.rejected.map(({ code }) => code),
    ['permissionDenied', 'permissionDenied'],
  );

  t.match(await changeAll('deleteTasks', { filter: { ids: ['grandkids:0'] } }, { caller }), {
    rejected: [{ code: 'taskNotFound' }],
  });
  t.same(listExisting(), FAMILY);
});

t.test('an unfinished task is refused if it is named or is a descendant', async (t) => {
  const { call, changeAll, listExisting } = await openFamily();
  await call('retryTask', { params: { id: 'kids:0' } });
  await call('submitTask', { body: { id: 'plain', run } });

  const ids = ['plain', 'parent'];
  t.match(await changeAll('deleteTasks', { filter: { ids } }), {
    changed: 0,
    rejected: ids.map((id) => ({ id, code: 'taskNotFinished' })),
  });
  t.same(listExisting(), FAMILY);
});

t.test('a task that has finished again since the search stays', async (t) => {
  for (const failsOver of [false, true]) {
    const { call, changeAll, failOver, find } = await openCancelled(2);
    const filter = { state: 'cancelled' };
    const { cursor } = await call('deleteTasks', { body: { filter, dryRun: true } });
    await call('retryTask', { params: { id: '0' } });
    await call('cancelTask', { params: { id: '0' }, body: {} });
    if (failsOver) await failOver();

    await changeAll('deleteTasks', { filter, cursor });
    t.same([find('0')?.id, find('1')], ['0', null]);
  }
});

t.test('a new leader deletes the rest, and reports no named task as missing', async (t) => {
  const count = MAX_SLICE_TASKS + 20;
  const ids = Array.from({ length: count }, (_, n) => `${n}`);
  for (const filter of [{ state: 'cancelled' }, { ids }]) {
    const { sim, call, changeAll, failOver } = await openCancelled(count);
    const { cursor, changed } = await call('deleteTasks', { body: { filter } });
    t.equal(changed, MAX_SLICE_TASKS);
    await failOver();

    const result = await changeAll('deleteTasks', { filter, cursor });
    t.match(result, { total: count, changed: count, rejectedCount: 0 });
    t.equal(sim.leader.replica.state.counts.cancelled, 0);
  }
});

t.test('a family whose proposal has failed is deleted by the repeated call', async (t) => {
  const { sim, call, changeAll, listExisting } = await openFamily();
  const filter = { ids: ['parent'] };
  const { cursor } = await call('deleteTasks', { body: { filter, dryRun: true } });
  const { replica } = sim.leader;
  const { propose } = replica;
  replica.propose = () => Promise.reject(replica.noLeader());
  await t.rejects(call('deleteTasks', { body: { filter, cursor } }), { code: 'noLeader' });

  replica.propose = propose;
  t.match(await changeAll('deleteTasks', { filter, cursor }), { changed: 1, rejectedCount: 0 });
  t.same(listExisting(), []);
});

t.test('children that were started after the search go too', async (t) => {
  const { call, append, report, changeAll, find } = await openFamily();
  const filter = { ids: ['parent'] };
  const { cursor } = await call('deleteTasks', { body: { filter, dryRun: true } });
  await call('retryTask', { params: { id: 'kids:0' }, query: { checkpoints: 'drop' } });
  await append('kids:0', children('kids:0', 'later', job(':0', { run })));
  await report('later:0', 'succeeded');
  await report('kids:0', 'succeeded');

  t.match(await changeAll('deleteTasks', { filter, cursor }), { changed: 1 });
  t.equal(find('later:0'), null);
});

t.test('a node no longer shows the error of a deleted task', async (t) => {
  const { call, report, changeAll } = await openStory();
  await call('submitTask', { body: { id: 'a', run } });
  await report('a', 'failed');
  const getNode = async () => JSON.stringify(await call('getNode', { params: { id: 'n' } }));
  t.match(await getNode(), /secret error/);

  await changeAll('deleteTasks', { filter: { state: 'failed' } });
  t.notMatch(await getNode(), /secret error/);
});

t.test('a dry run and the delete count the descendants that are not selected', async (t) => {
  for (const [filter, total, descendants] of [
    [{ ids: ['parent'] }, 1, 2],
    [{ queue: 'work' }, 2, 1],
    [{ queue: 'other' }, 1, 0],
  ] as const) {
    const { call, changeAll } = await openFamily();
    t.match(await call('deleteTasks', { body: { filter, dryRun: true } }), { total, descendants });
    t.match(await changeAll('deleteTasks', { filter }), { changed: total, descendants });
  }
});

t.test('the count of descendants outlasts a lost response and a failover', async (t) => {
  const { call, changeAll, failOver } = await openFamily();
  const filter = { ids: ['parent'] };
  const { cursor } = await call('deleteTasks', { body: { filter, dryRun: true } });
  await call('deleteTasks', { body: { filter, cursor } });
  await failOver();
  t.match(await changeAll('deleteTasks', { filter, cursor }), { changed: 1, descendants: 2 });
});

t.test('the descendants of a refused task are not counted', async (t) => {
  const { call, changeAll } = await openFamily();
  const filter = { ids: ['parent'] };
  const caller = { ...ANONYMOUS, name: 'team', role: 'submit' as const, queues: ['work'] };
  const body = { filter, dryRun: true };
  t.match(await call('deleteTasks', { body }, { caller }), { descendants: 0 });

  const { cursor } = await call('deleteTasks', { body });
  await call('retryTask', { params: { id: 'kids:0' } });
  t.match(await changeAll('deleteTasks', { filter, cursor }), { rejectedCount: 1, descendants: 0 });
});
