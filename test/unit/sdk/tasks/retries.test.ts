/** What `retry` with dependents repairs, and when a task needs `rerun` instead. */
import { type Handlers, NonRetryableError } from '../../../../src/index.ts';
import { createTestCluster } from '../../../../src/testing/index.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { START } from '../../../support/sdk/step-cluster.ts';

/** The handler `work` fails for the inputs in `broken`, and lists the others in `done`. */
async function start(t: Test, handlers: Handlers, ...brokenInputs: string[]) {
  const cluster = await createTestCluster({ now: START, handlerWait: '1m' });
  t.teardown(() => cluster.close());
  const broken = new Set(brokenInputs);
  const done: string[] = [];
  const work = (input: string): string => {
    if (broken.has(input)) throw new NonRetryableError(`${input} is broken`);
    done.push(input);
    return input;
  };
  await cluster.startWorker({ handlers: { work, ...handlers } });

  const { client } = cluster;
  const settle = () => cluster.advance('2m');
  const findChild = async (handler = 'work') =>
    (await client.listTasks({ handler, order: 'oldest' })).find((task) => task.workflowId)?.id ??
    '';
  return { cluster, client, broken, done, settle, findChild };
}

const FAMILY: Handlers = {
  album: (_, { runChildren }) => runChildren('photos', [{ name: 'photo' }]),
  photo: (_, { runChildren }) => runChildren('sizes', [{ name: 'work', input: 'resize' }]),
};

for (const way of ['id', 'filter']) {
  async function failAlbum(t: Test, options = {}) {
    const story = await start(t, FAMILY, 'resize');
    const { client, settle, findChild, broken } = story;
    await client.submit('album', null, { id: 'album', ...options });
    await client.submit('work', 'index', { id: 'index', dependsOn: ['album'] });
    await settle();
    broken.clear();

    const childId = await findChild();
    const retry = async (afterRollback = false) => {
      const options = { dependents: true, afterRollback };
      const rejected =
        way === 'id'
          ? (await client.retry(childId, options)).rejectedDependents
          : (await client.retryTasks({ text: 'resize', handler: 'work' }, options)).rejected;
      await settle();
      return rejected?.map(({ id }) => id) ?? [];
    };
    return { ...story, childId, retry };
  }

  t.test(`a retry by ${way} repairs the ancestors and their dependents`, async (t) => {
    const { client, done, retry } = await failAlbum(t);
    t.same(await retry(), []);
    t.same(done, ['resize', 'index']);
    t.same(await client.listTasks({ state: 'failed' }), []);
  });

  t.test(`a retry by ${way} names an ancestor that must stay failed`, async (t) => {
    const { client, done, settle, findChild, broken } = await start(t, FAMILY, 'resize');
    await client.submit('photo', null, { id: 'photo', unique: 'photo-7' });
    await settle();
    await client.submit('photo', null, { unique: 'photo-7', delay: '1d' });
    broken.clear();

    const ids = [await findChild()];
    const rejected =
      way === 'id'
        ? (await client.retry(ids[0] ?? '', { dependents: true })).rejectedDependents
        : (await client.retryTasks({ ids }, { dependents: true })).rejected;
    await settle();
    t.same([rejected?.map(({ id }) => id), done], [['photo'], ['resize']]);
  });

  t.test(`a retry by ${way} of each element in turn reaches the array's dependent`, async (t) => {
    const { client, done, settle, broken } = await start(t, {}, 'a', 'b');
    await client.submit('work', undefined, { id: 'all', array: { inputs: ['a', 'b'] } });
    await client.submit('work', 'zip', { dependsOn: ['all'] });
    await settle();
    broken.clear();

    for (const id of ['all:0', 'all:1']) {
      if (way === 'id') await client.retry(id, { dependents: true });
      else await client.retryTasks({ ids: [id] }, { dependents: true });
      await settle();
    }
    t.same(done, ['a', 'b', 'zip']);
  });

  t.test(
    `a retry by ${way} of a member does not revive what its workflow's cancel ended`,
    async (t) => {
      const { client, settle, broken } = await start(t, {}, 'a');
      const later = { id: 'later', name: 'work', input: 'later', delay: '1d' };
      await client.workflows.submit({
        id: 'w',
        tasks: [{ id: 'a', name: 'work', input: 'a' }, later],
      });
      await client.submit('work', 'zip', { id: 'zip', dependsOn: ['w'] });
      await settle();
      await client.cancel('w');
      await settle();
      broken.clear();

      if (way === 'id') await client.retry('w:a', { dependents: true });
      else await client.retryTasks({ ids: ['w:a'] }, { dependents: true });
      for (const id of ['w:later', 'zip']) t.match(await client.getTask(id), { retriedAt: 0 }, id);
    },
  );

  if (way === 'filter') continue;
  t.test('a plain retry names the ancestors, and a second call retries them', async (t) => {
    const { client, done, settle, childId, findChild, retry } = await failAlbum(t);
    const { dependents } = await client.retry(childId);
    t.same(dependents, [await findChild('photo'), 'album', 'index']);
    await settle();
    t.same([await retry(), done], [[], ['resize', 'index']]);
  });
}

t.test('a cancelled parent stays cancelled', async (t) => {
  const photo: Handlers[string] = (_, { runChildren }) =>
    runChildren('sizes', [{ name: 'work', input: 'resize', delay: '1m' }]);
  const { cluster, client, done, settle, findChild } = await start(t, { photo });
  await client.submit('photo', null, { id: 'photo' });
  await cluster.advance('1s');
  await client.cancel('photo');
  await settle();

  await client.retry(await findChild(), { dependents: true, afterRollback: true });
  await settle();
  t.same([(await client.getTask('photo')).state, done], ['cancelled', ['resize']]);
});

t.test('a task that has run can be retried after its dependency has gone', async (t) => {
  const sum: Handlers[string] = async (_, { results }) => {
    if (broken.size > 0) throw new NonRetryableError('down');
    return results();
  };
  const { client, done, settle, broken } = await start(t, { sum }, 'ship');
  await client.submit('work', 'charge', { id: 'charge' });
  await client.submit('work', 'ship', { id: 'ship', dependsOn: ['charge'] });
  await client.submit('sum', null, { id: 'sum', dependsOn: ['charge'] });
  await settle();
  await client.deleteTask('charge');
  await settle();
  await client.submit('work', 'stranger', { id: 'charge' });
  await settle();

  broken.clear();
  await client.retryTasks({ state: 'failed' });
  await settle();
  t.same(done, ['charge', 'stranger', 'ship']);
  t.match((await client.getTask('sum')).result?.error, /result of charge was purged/);
});

t.test('an allowed failure can be retried after the retention of its workflow', async (t) => {
  const { cluster, client, done, settle, broken } = await start(t, {}, 'lint');
  const lint = { id: 'lint', name: 'work', input: 'lint', allowFailure: true };
  await client.workflows.submit({ id: 'ci', tasks: [lint] });
  await client.workflows.submit({ id: 'clean', tasks: [{ id: 'a', name: 'work', input: 'a' }] });
  await cluster.advance('8d');
  await t.rejects(client.getTask('clean'), { code: 'taskNotFound' });

  broken.clear();
  await client.retry('ci:lint');
  await settle();
  t.same(done, ['a', 'lint']);
  await cluster.advance('8d');
  await t.rejects(client.getTask('ci'), { code: 'taskNotFound' });
});

t.test('a failed task is rerun only if it is undone or past its deadline', async (t) => {
  const order: Handlers[string] = async (isUndone: boolean, { step }) => {
    await step('charge', () => 1, { undo: () => void (isUndone || fail()) });
    fail();
  };
  const fail = (): never => {
    throw new NonRetryableError('no stock');
  };
  const { client, settle } = await start(t, { order }, 'mail');
  const deadline = START + 60_000;
  await client.submit('work', 'mail', { id: 'failed' });
  await client.submit('work', 'mail', { id: 'late', deadline });
  await client.submit('order', true, { id: 'undone' });
  await client.submit('order', false, { id: 'owed', deadline });
  await client.submit('work', 'mail', { id: 'cancelled', delay: '1d' });
  await client.cancel('cancelled');
  await settle();

  for (const id of ['failed', 'cancelled', 'owed']) {
    const message = new RegExp(`quorate retry ${id}$`);
    await t.rejects(client.rerun(id), { code: 'invalidRequest', message });
  }
  for (const id of ['late', 'undone']) await t.resolves(client.rerun(id), id);
});

t.test('a child that has succeeded is rerun as a task of its own', async (t) => {
  const { client, done, settle, findChild, broken } = await start(t, FAMILY, 'resize');
  await client.submit('photo', null, { id: 'photo' });
  await settle();
  const childId = await findChild();
  await t.rejects(client.rerun(childId), { message: /quorate retry / });

  broken.clear();
  await client.retry('photo');
  await settle();
  const { id } = await client.rerun(childId);
  await settle();
  t.same([done, (await client.getTask(id)).workflowId], [['resize', 'resize'], undefined]);
});

t.test('a run, its members and its copies know their due time', async (t) => {
  const seen: (number | null)[] = [];
  const report: Handlers[string] = (_, { scheduledAt }) => void seen.push(scheduledAt);
  const { cluster, client, settle } = await start(t, { report });
  const at = START + 60_500;
  const tasks = [{ id: 'a', name: 'report', array: { from: 0, to: 0 } }];
  await client.schedules.upsert('task', { at, task: { name: 'report' } });
  await client.schedules.upsert('flow', { at, workflow: { tasks } });
  await settle();

  const [run] = await client.listTasks({ label: 'schedule=task' });
  const copy = await client.rerun(run?.id ?? '');
  await settle();
  await client.rerun(copy.id);
  await cluster.advance('1s');
  t.same(seen.splice(0), [at, at, at, at]);

  await client.schedules.run('task');
  await client.submit('report', null, { id: 'task:2027-03-28T01:00:00Z' });
  await settle();
  t.same(seen, [null, null]);
});
