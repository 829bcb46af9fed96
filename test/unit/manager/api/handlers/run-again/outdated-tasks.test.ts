/** A bulk retry of debounced tasks must never save an old price over a newer one. */

import t from '../../../../../support/exact-tap.ts';
import { DURING_UPGRADE, openStory, run } from '../../../../../support/manager/task-story.ts';

async function open(options = {}, onConflict = 'coalesce') {
  const story = await openStory({ limits: { retryWindowMs: 0 }, ...options });
  const { call, report, find } = story;

  const save = async (id: string, outcome: 'succeeded' | 'failed', key = 'price') => {
    await call('submitTask', { body: { id, run, unique: { key, onConflict } } });
    await report(id, outcome);
  };
  const retryAll = (body: object = {}) =>
    call('retryTasks', { body: { filter: { state: 'failed' }, ...body } });
  const listRetried = (...ids: string[]) => ids.filter((id) => find(id)?.status.retriedAt);
  return { ...story, save, retryAll, listRetried };
}

for (const onConflict of ['coalesce', 'replace'])
  t.test(`only the newest task of each key runs, with ${onConflict}`, async (t) => {
    const { save, retryAll, listRetried } = await open({}, onConflict);
    for (const id of ['p1', 'p2', 'p3']) await save(id, 'failed');
    await save('other', 'failed', 'stock');

    t.same((await retryAll({ dryRun: true })).leftOut, ['p1', 'p2']);
    const { rejected } = await retryAll();
    t.same(listRetried('p1', 'p2', 'p3', 'other'), ['p3', 'other']);
    t.match(rejected[0]?.detail, /newer task p3 .* quorate rerun p1$/);
  });

t.test('none runs after a newer success, not even by its id', async (t) => {
  const { save, retryAll, listRetried, call } = await open();
  await save('p1', 'failed');
  await save('p2', 'succeeded');

  t.match(await retryAll(), { changed: 0, rejectedCount: 1 });
  const refusal = { code: 'retryRejected', message: /newer task p2 .* quorate rerun p1$/ };
  for (const query of [{}, { afterRollback: true }, { checkpoints: 'drop' }])
    await t.rejects(call('retryTask', { params: { id: 'p1' }, query }), refusal);
  const { results } = await call('retryNamedTasks', { body: { ids: ['p1'] } });
  t.match(results, [{ code: refusal.code }]);
  t.same(listRetried('p1'), []);
});

t.test('other ways to resolve a conflict are retried as before', async (t) => {
  const { save, retryAll } = await open({}, 'reject');
  await save('p1', 'failed');
  await save('p2', 'succeeded');
  t.match(await retryAll(), { changed: 1 });
});

t.test('of the tasks that replaced each other in one batch, the last runs', async (t) => {
  const { call, retryAll, report, listRetried } = await open();
  const unique = { key: 'price', onConflict: 'coalesce' };
  await call('submitTasks', { body: ['p1', 'p2'].map((id) => ({ id, run, unique })) });
  await report('p2', 'failed');

  await retryAll({ filter: { kind: 'job' } });
  t.same(listRetried('p1', 'p2'), ['p2']);
});

for (const [when, options] of [
  ['', {}],
  [' during an upgrade', DURING_UPGRADE],
] as const)
  t.test(`none runs if a newer success has expired${when}`, async (t) => {
    const { sim, call, find, save, retryAll, failOver } = await open(options);
    await call('updateQueue', {
      params: { id: 'work' },
      body: { retention: { succeeded: 1000 } },
    });
    await save('p1', 'failed');
    await save('p2', 'succeeded');
    await sim.until(() => find('p2') === null, 'the success expires', 30_000);

    await failOver();
    t.match(await retryAll(), { changed: 0, rejected: [{ detail: /may have succeeded/ }] });
    await t.resolves(call('retryTask', { params: { id: 'p1' } }), 'a doubt does not stop its id');
  });

t.test('a deleted success counts too, but only if it came later and had such a key', async (t) => {
  const { call, save, report, retryAll } = await open();
  const remove = (id: string) => call('deleteTask', { params: { id } });
  await save('p0', 'succeeded');
  await save('p1', 'failed');
  await call('submitTask', { body: { id: 'plain', run } });
  await report('plain', 'succeeded');
  for (const id of ['p0', 'plain']) await remove(id);
  t.match(await retryAll({ dryRun: true }), { total: 1, rejectedCount: 0 });

  await save('p2', 'succeeded');
  await remove('p2');
  t.match(await retryAll(), { changed: 0, rejectedCount: 1 });
});

t.test('a success between the search and the change stops the retry', async (t) => {
  const { save, retryAll } = await open();
  await save('p1', 'failed');
  const { cursor } = await retryAll({ dryRun: true });
  await save('p2', 'succeeded');
  t.match(await retryAll({ cursor }), { changed: 0, rejectedCount: 1 });
});

t.test('a new leader does not go on to the older tasks', async (t) => {
  const { save, retryAll, listRetried, failOver } = await open();
  for (const id of ['p1', 'p2']) await save(id, 'failed');
  const { cursor } = await retryAll({ dryRun: true });
  await retryAll({ cursor });

  await failOver();
  t.match(await retryAll({ cursor }), { rejected: [{ id: 'p1', detail: /newer task p2/ }] });
  t.same(listRetried('p1', 'p2'), ['p2']);
});
