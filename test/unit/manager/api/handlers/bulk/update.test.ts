/** An update by filter obeys the rules of the single call. */

import { MAX_SLICE_TASKS } from '../../../../../../src/manager/api/handlers/bulk/change.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import t from '../../../../../support/exact-tap.ts';
import { DURING_UPGRADE, openStory, run } from '../../../../../support/manager/task-story.ts';

const delayed = (id: string, fields = {}) => ({ id, run, delay: '1h', ...fields });

t.test('only the pending tasks that match and were queued before are updated', async (t) => {
  for (const options of [{}, DURING_UPGRADE]) {
    const { call, report, changeAll, failOver, find } = await openStory(options);
    const body = [
      delayed('match'),
      delayed('other', { queue: 'other' }),
      delayed('retried'),
      delayed('started'),
      { id: 'running', run },
    ];
    await call('submitTasks', { body });
    await report('running', 'running');

    const request = { filter: { queue: 'work' }, priority: 7 };
    const { cursor } = await call('updateTasks', { body: { ...request, dryRun: true } });
    await call('submitTask', { body: delayed('later') });
    await call('cancelTask', { params: { id: 'retried' }, body: {} });
    await call('retryTask', { params: { id: 'retried' } });
    await call('updateTask', { params: { id: 'started' }, body: { runAt: 'now' } });
    await report('started', 'running');

    const listUpdated = () =>
      [...body.map(({ id }) => id), 'later'].filter((id) => find(id)?.options.priority === 7);
    const result = await changeAll('updateTasks', { ...request, cursor });
    t.match(result, { total: 3, changed: 1, rejectedCount: 0 });
    t.same(listUpdated(), ['match']);

    await failOver();
    await changeAll('updateTasks', { ...request, cursor });
    t.same(listUpdated(), ['match'], 'also if a new leader gets a repeated call');
  }
});

t.test('each refusal of the single call is reported, and the others are updated', async (t) => {
  const { call, report, changeAll } = await openStory();
  await call('submitTask', { body: { id: 'done', run } });
  const deadline = (await call('getTask', { params: { id: 'done' } })).submittedAt + 7_200_000;
  const tasks = [
    delayed('good'),
    delayed('late', { deadline }),
    delayed('foreign', { queue: 'other' }),
    delayed('array', { array: { from: 1, to: 2 } }),
  ];
  await call('submitTasks', { body: tasks });
  await report('done', 'succeeded');

  const caller = { ...ANONYMOUS, name: 'team', role: 'submit' as const, queues: ['work'] };
  const filter = { ids: [...tasks.map(({ id }) => id), 'done'] };
  const result = await changeAll('updateTasks', { filter, runAt: deadline + 1 }, { caller });
  t.equal(result.changed, 1);
  t.same(Object.fromEntries(result.rejected.map(({ id, code }) => [id, code])), {
    foreign: 'taskNotFound',
    late: 'deadlineExceeded',
    array: 'invalidRequest',
    done: 'taskNotPending',
  });
});

t.test('a new leader updates the rest', async (t) => {
  const count = MAX_SLICE_TASKS + 20;
  for (const update of [{ priority: 7 }, { runAt: 'now' }]) {
    const { sim, call, changeAll, failOver } = await openStory();
    await call('pause', { body: { queue: 'work' } });
    await call('submitTasks', { body: Array.from({ length: count }, (_, n) => delayed(`${n}`)) });
    const request = { filter: { queue: 'work' }, ...update };
    const { cursor } = await call('updateTasks', { body: request });
    await failOver();

    const result = await changeAll('updateTasks', { ...request, cursor });
    t.match(result, { total: count, changed: count, rejectedCount: 0 });
    const tasks = [...sim.leader.replica.state.tasks.values()];
    t.equal(tasks.filter(({ status }) => status.original !== null).length, count);
  }
});
