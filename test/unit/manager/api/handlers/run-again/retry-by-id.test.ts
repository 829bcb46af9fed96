/** `retryNamedTasks` acts like one `retryTask` after another. */

import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import t from '../../../../../support/exact-tap.ts';
import { openStory, run } from '../../../../../support/manager/task-story.ts';

t.test('the tasks are queued in the given order, and each has its own result', async (t) => {
  const { call, report, find } = await openStory();
  const body = [
    ...['a', 'b', 'c', 'done'].map((id) => ({ id, run })),
    { id: 'next', run, dependsOn: ['a'] },
    { id: 'foreign', run, queue: 'other' },
  ];
  await call('submitTasks', { body });
  for (const id of ['a', 'b', 'c', 'foreign']) await report(id, 'failed');
  await report('done', 'succeeded');
  await call('pause', { body: { queue: 'work' } });

  const caller = { ...ANONYMOUS, name: 'team', role: 'submit' as const, queues: ['work'] };
  const ids = ['c', 'done', 'a', 'foreign', 'b'];
  const { results } = await call('retryNamedTasks', { body: { ids } }, { caller });
  t.same(
    results.map((result) => ('code' in result ? result.code : [result.state, result.dependents])),
    [['pending', []], 'taskFinished', ['pending', ['next']], 'taskNotFound', ['pending', []]],
  );

  const getSeq = (id: string) => find(id)?.queuedSeq ?? 0;
  t.same(
    ['a', 'b', 'c'].sort((a, b) => getSeq(a) - getSeq(b)),
    ['c', 'a', 'b'],
  );
});

t.test('a lost leadership fails the whole call, so that the client repeats it', async (t) => {
  const { sim, call, report } = await openStory();
  await call('submitTask', { body: { id: 'a', run } });
  await report('a', 'failed');
  const { replica } = sim.leader;
  replica.propose = () => Promise.reject(replica.noLeader());
  await t.rejects(call('retryNamedTasks', { body: { ids: ['a'] } }), { code: 'noLeader' });
});
