/** `rerunTask` submits a copy of a finished task. */

import { taskId } from '../../../../src/model/ids.ts';
import { REQUEST_ROWS } from '../../../../src/model/options/task.ts';
import { mayRunAgain } from '../../../../src/model/tasks/attempts.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.ts';
import t from '../../../support/exact-tap.ts';
import { handler, program } from '../../../support/manager/two-teams.ts';
import { callerOf, ServiceCluster } from '../../../support/services/service-cluster.ts';

const WORK = handler('work');
const named = (id: string) => ({ params: { id } });

async function open() {
  const cluster = await ServiceCluster.withWorkers(1);
  const submit = (id: string, fields: object = {}, context = {}) =>
    cluster.call('submitTask', { body: { id, run: WORK, ...fields } }, context);
  const cancel = (id: string) =>
    cluster.call('cancelTask', { ...named(id), body: { force: true } });
  const succeed = async (id: string) => {
    await cluster.elapse(200);
    await cluster.succeed(id);
  };

  return {
    cluster,
    submit,
    cancel,
    succeed,
    get: (id: string) => cluster.call('getTask', named(id)),
    rerun: (id: string, copyId?: string, context = {}) =>
      cluster.call('rerunTask', { ...named(id), body: { id: copyId } }, context),
    async submitAndCancel(id: string, fields: object = {}, context = {}) {
      await submit(id, fields, context);
      await cancel(id);
    },
  };
}

const optionsOf = (task: TaskView) =>
  Object.fromEntries(
    ['run', ...Object.keys(REQUEST_ROWS)].map((name) => [name, task[name as keyof TaskView]]),
  );

t.test('a copy has the input and the options of its task, but no dates', async (t) => {
  const { cluster, submitAndCancel, rerun, get } = await open();
  const options = {
    queue: 'q',
    group: 'acme',
    backoff: { delay: '3s', jitter: 0.5 },
    constraints: [{ label: 'zone', operator: 'exists' }],
    labels: { schedule: 'my own label' },
    headers: { tenant: 'acme' },
    maxLostAttempts: 2,
    delay: '1h',
    runAt: '2099-01-01T00:00:00Z',
    deadline: '2099-02-01T00:00:00Z',
  };
  const large = Array.from({ length: 20_000 }, (_, index) => Math.sin(index));
  const runs = [
    WORK,
    { ...WORK, input: { n: 1 } },
    { ...WORK, input: large },
    { ...program('echo', 'a b'), env: { A: 'a' }, cwd: '/srv' },
    { type: 'container', image: 'alpine:3', command: ['true'], user: 'app' },
  ];

  for (const [index, run] of runs.entries()) {
    await cluster.call('upsertQueue', { ...named('q'), body: { defaults: { timeout: '1m' } } });
    await submitAndCancel(`t${index}`, { ...options, run });
    await cluster.call('upsertQueue', { ...named('q'), body: { defaults: { maxAttempts: 9 } } });

    const original = await get(`t${index}`);
    const copy = await get((await rerun(original.id)).id);
    t.strictSame(optionsOf(copy), { ...optionsOf(original), delay: 0, runAt: 0, deadline: 0 });
    t.strictSame(await get(original.id), original, 'the task itself is unchanged');
  }
});

t.test('a copy runs at most once if its task did, and only then', async (t) => {
  const { cluster, submitAndCancel, rerun } = await open();
  await cluster.call('upsertQueue', { ...named('once'), body: { defaults: { maxAttempts: 1 } } });
  await submitAndCancel('inherited', { queue: 'once', maxLostAttempts: 5 });
  await submitAndCancel('explicit', { maxAttempts: 1, maxLostAttempts: 10 });

  for (const [id, expected] of [
    ['inherited', false],
    ['explicit', true],
  ] as const) {
    const copy = cluster.state.tasks.get(taskId((await rerun(id)).id));
    t.equal(mayRunAgain(must(copy, 'the copy is unfinished')), expected, id);
  }
});

t.test('a repeat with the same id runs once, whatever has happened since', async (t) => {
  const { cluster, submitAndCancel, submit, succeed, rerun } = await open();
  await submitAndCancel('a', { unique: 'k' });
  t.match(await rerun('a', 'copy'), { id: 'copy', existing: false });
  t.match(await rerun('a', 'copy'), { id: 'copy', existing: true });

  await succeed('copy');
  await cluster.call('retryTask', named('a'));
  await cluster.restartManager();
  t.match(await rerun('a', 'copy'), { id: 'copy', existing: true, state: 'succeeded' });

  await submit('other', { priority: 1 });
  await t.rejects(rerun('copy', 'other'), { code: 'taskConflict' });
  await t.rejects(rerun('copy', 'copy'), { code: 'invalidRequest', path: ['id'] });
});

for (const onConflict of ['reject', 'ignore', 'replace', 'coalesce']) {
  t.test(`a key with ${onConflict} neither drops the copy nor cancels a newer task`, async (t) => {
    const { submit, succeed, cancel, rerun, get } = await open();
    const unique = { key: 'k', onConflict };
    await submit('old', { unique });
    await succeed('old');

    await submit('newer', { unique, delay: '1h' });
    await t.rejects(rerun('old'), { code: 'uniqueConflict', message: /newer/ });
    t.equal((await get('newer')).state, 'pending');

    await cancel('newer');
    t.match(await rerun('old', 'copy'), { id: 'copy', existing: false });
    // This also protects a newer task that arrives between the check and the submit.
    t.match((await get('copy')).unique, { key: 'k', onConflict: 'reject' });
  });
}

t.test('the ttl of a key keeps out duplicates, but not the copy', async (t) => {
  const { cluster, submit, succeed, rerun } = await open();
  const unique = { key: 'event-7', onConflict: 'ignore', ttl: '10s' };
  await submit('first', { unique });
  await succeed('first');

  t.match(await rerun('first', 'copy'), { id: 'copy', existing: false });
  await succeed('copy');
  t.match(await submit('duplicate', { unique }), { id: 'first', existing: true });

  await cluster.elapse(10_000);
  await submit('newer', { unique });
  await t.rejects(rerun('first'), { code: 'uniqueConflict' });
});

t.test('a copy has the same dependencies, and never a task that has reused their id', async (t) => {
  const { cluster, submit, succeed, rerun, get } = await open();
  await submit('charge');
  await submit('ship', { dependsOn: ['charge'] });
  await succeed('charge');
  await succeed('ship');

  await rerun('ship', 'copy');
  t.strictSame((await get('copy')).dependsOn, (await get('ship')).dependsOn);
  await succeed('copy');

  await cluster.call('deleteTask', named('charge'));
  await cluster.elapse(130_000);
  t.match(await submit('charge'), { existing: false });
  await t.rejects(rerun('ship'), { code: 'dependencyNotFound' });
});

t.test('only a finished job that stands alone can be rerun', async (t) => {
  const { cluster, submit, cancel, rerun } = await open();
  await submit('waiting', { delay: '1h' });
  await t.rejects(rerun('waiting'), { code: 'taskNotFinished' });
  await t.rejects(rerun('absent'), { code: 'taskNotFound' });

  await cluster.call('submitWorkflow', { body: { id: 'w', tasks: [{ id: 'a', run: WORK }] } });
  await cancel('w');
  await t.rejects(rerun('w'), { code: 'invalidRequest', message: /is a workflow/ });
  await t.rejects(rerun('w:a'), { code: 'invalidRequest', message: /member of the workflow w/ });

  const { instances } = await cluster.deploy('api', {});
  await t.rejects(rerun(instances[0]?.id as string), { message: /belongs to a service/ });
});

t.test('the run of a schedule is copied, unless it needs its schedule', async (t) => {
  const { cluster, cancel, rerun, get } = await open();
  const daily = (task: object) => ({ every: '1d', task });
  const finishRun = async (scheduleId: string) => {
    const { id } = await cluster.call('triggerSchedule', { ...named(scheduleId), body: {} });
    await cancel(id);
    return id;
  };

  await cluster.call('setSecrets', { body: { application: 'shop', values: { KEY: 'hush' } } });
  const schedules = {
    plain: daily({ run: WORK }),
    secret: daily({ run: WORK, secrets: ['KEY'] }),
    program: daily({ run: program('report') }),
  };
  await cluster.call('apply', { body: { name: 'shop', secrets: ['KEY'], schedules } });
  const managers = daily({ run: program('report', '${cluster.managers}') });
  await cluster.call('apply', { body: { schedules: { managers } } });
  await cluster.elapse(1000);

  const copy = await get((await rerun(await finishRun('shop.plain'))).id);
  t.strictSame([copy.scheduleId, copy.labels], [undefined, {}]);
  for (const id of ['shop.secret', 'shop.program', 'managers'])
    await t.rejects(rerun(await finishRun(id)), { message: new RegExp(`schedules run ${id}$`) });
});

t.test("the copy is submitted with the caller's rights", async (t) => {
  const { cluster, submitAndCancel, rerun, get } = await open();
  const team = callerOf('submit', ['a-*']);
  await submitAndCancel('own', { run: handler('a-work') }, callerOf('admin'));
  await submitAndCancel('foreign', { run: handler('b-work') });
  await submitAndCancel('handler', { run: handler('b-work'), queue: 'a-work' });
  await submitAndCancel('program', { run: program('true'), queue: 'a-work' });

  await rerun('own', 'copy', team);
  t.equal((await get('copy')).submittedBy, 'submit');
  t.strictSame(cluster.state.tasks.get(taskId('copy'))?.options.submitterScope, ['a-*']);

  await t.rejects(rerun('foreign', undefined, team), { code: 'taskNotFound' });
  await t.rejects(rerun('handler', undefined, team), { code: 'permissionDenied' });
  await t.rejects(rerun('program', undefined, team), { code: 'permissionDenied' });
});

t.test('a copy does not reveal the env of another token', async (t) => {
  const { submitAndCancel, rerun } = await open();
  await submitAndCancel(
    'a',
    { run: { ...program('true'), env: { KEY: 'hush' } } },
    callerOf('execute'),
  );
  await submitAndCancel('plain', { run: program('true') }, callerOf('execute'));

  await t.rejects(rerun('a', undefined, callerOf('operate')), {
    code: 'permissionDenied',
    message: /env/,
  });
  t.match(await rerun('plain', undefined, callerOf('operate')), { existing: false });
  for (const role of ['execute', 'admin'] as const)
    t.match(await rerun('a', undefined, callerOf(role)), { existing: false });
});
