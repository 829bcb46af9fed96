/** `rerunTask` submits a copy of a finished task. */

import { findTask } from '../../../../src/cluster/queries/views.ts';
import { withContext } from '../../../../src/manager/leadership/assignments/update.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { REQUEST_ROWS } from '../../../../src/model/options/task.ts';
import { mayRunAgain } from '../../../../src/model/tasks/attempts.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import type { TaskRequest } from '../../../../src/protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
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
    /** Leaves a task that cannot be retried, whether or not a worker could run it. */
    async submitOutdated(id: string, fields: object = {}, context = {}) {
      for (const name of [id, `${id}-newer`]) {
        await submit(name, { ...fields, unique: { key: id, onConflict: 'replace' } }, context);
        await cancel(name);
      }
    },
  };
}

const optionsOf = (task: TaskView) =>
  Object.fromEntries(
    ['run', ...Object.keys(REQUEST_ROWS)].map((name) => [name, task[name as keyof TaskView]]),
  );

t.test('a copy has the input and the options of its task, but no dates', async (t) => {
  const { cluster, submitOutdated, rerun, get } = await open();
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
    await submitOutdated(`t${index}`, { ...options, run });
    await cluster.call('upsertQueue', { ...named('q'), body: { defaults: { maxAttempts: 9 } } });

    const original = await get(`t${index}`);
    const copy = await get((await rerun(original.id)).id);
    const unique = { ...original.unique, onConflict: 'reject' };
    t.strictSame(optionsOf(copy), {
      ...optionsOf(original),
      unique,
      delay: 0,
      runAt: 0,
      deadline: 0,
    });
    t.strictSame(await get(original.id), original, 'the task itself is unchanged');
  }
});

t.test('a copy runs at most once if its task did, and only then', async (t) => {
  const { cluster, submitOutdated, rerun } = await open();
  await cluster.call('upsertQueue', { ...named('once'), body: { defaults: { maxAttempts: 1 } } });
  await submitOutdated('inherited', { queue: 'once', maxLostAttempts: 5 });
  await submitOutdated('explicit', { maxAttempts: 1, maxLostAttempts: 10 });

  for (const [id, expected] of [
    ['inherited', false],
    ['explicit', true],
  ] as const) {
    const copy = cluster.state.tasks.get(taskId((await rerun(id)).id));
    t.equal(mayRunAgain(must(copy, 'the copy is unfinished')), expected, id);
  }
});

t.test('a repeat with the same id runs once, whatever has happened since', async (t) => {
  const { cluster, submitOutdated, submit, succeed, rerun } = await open();
  await submitOutdated('a');
  t.match(await rerun('a', 'copy'), { id: 'copy', existing: false });
  t.match(await rerun('a', 'copy'), { id: 'copy', existing: true });

  await succeed('copy');
  await submit('holder', { unique: 'a', delay: '1h' });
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
  await t.rejects(rerun(instances[0]?.id as string), { message: /an instance of service api/ });
});

t.test('the run of a schedule is copied, unless it needs its schedule', async (t) => {
  const { cluster, cancel, succeed, rerun, get } = await open();
  const daily = (task: object) => ({ every: '1d', task });
  const finishRun = async (scheduleId: string) => {
    const { id } = await cluster.call('triggerSchedule', { ...named(scheduleId), body: {} });
    await (scheduleId === 'shop.plain' ? succeed(id) : cancel(id));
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
  const { cluster, submitOutdated, rerun, get } = await open();
  const team = callerOf('submit', ['a-*']);
  await submitOutdated('own', { run: handler('a-work') }, callerOf('admin'));
  await submitOutdated('foreign', { run: handler('b-work') });
  await submitOutdated('handler', { run: handler('b-work'), queue: 'a-work' });
  await submitOutdated('program', { run: program('true'), queue: 'a-work' });

  await rerun('own', 'copy', team);
  t.equal((await get('copy')).submittedBy, 'submit');
  t.strictSame(cluster.state.tasks.get(taskId('copy'))?.options.submitterScope, ['a-*']);

  await t.rejects(rerun('foreign', undefined, team), { code: 'taskNotFound' });
  await t.rejects(rerun('handler', undefined, team), { code: 'permissionDenied' });
  await t.rejects(rerun('program', undefined, team), { code: 'permissionDenied' });
});

t.test('a copy does not reveal the env of another token', async (t) => {
  const { submitOutdated, cancel, rerun } = await open();
  await submitOutdated(
    'a',
    { run: { ...program('true'), env: { KEY: 'hush' } } },
    callerOf('execute'),
  );
  await submitOutdated('plain', { run: program('true') }, callerOf('execute'));

  await t.rejects(rerun('a', undefined, callerOf('operate')), {
    code: 'permissionDenied',
    message: /env/,
  });
  t.match(await rerun('plain', undefined, callerOf('operate')), { existing: false });
  for (const role of ['execute', 'admin'] as const) {
    t.match(await rerun('a', role, callerOf(role)), { existing: false });
    await cancel(role);
  }
});

t.test('the copy of an element gets what the element got', async (t) => {
  const { cluster, submit, succeed, rerun, get } = await open();
  const run = { ...program('simulate', '--fast'), env: { MODE: 'a b' }, collect: ['out'] };
  const inputs = ['x=1', `it's \${size} ${'long '.repeat(5000)}`, 'x=3'];
  await submit('sweep', { run, array: { inputs }, priority: 5 });
  await submit('shards', { run: program('test'), array: { from: 3, to: 6 } });
  const grid = {
    id: 'grid',
    run: program('train', '${size}', '${region}', '$${size}'),
    array: { matrix: { size: ['s', 'm'] } },
  };
  const body = { id: 'w', parameters: { region: 'eu' }, tasks: [grid] };
  await cluster.call('submitWorkflow', { body });
  for (const id of ['sweep:0', 'sweep:1', 'sweep:2', 'shards:3', 'w:grid:0', 'w:grid:1'])
    await succeed(id);
  await cluster.restartManager();

  const copyRun = async (id: string) => (await get((await rerun(id)).id)).run;
  const place = (index: string, size: string) => ({
    QUORATE_ARRAY_INDEX: index,
    QUORATE_ARRAY_SIZE: size,
  });
  t.strictSame(await copyRun('sweep:1'), {
    ...((await get('sweep:1')).run as object),
    env: { MODE: 'a b', QUORATE_ARRAY_INPUT: inputs[1], ...place('1', '3') },
  });
  t.match(await copyRun('shards:3'), { env: place('3', '4') });
  t.match(await copyRun('w:grid:1'), {
    argv: ['train', 'm', 'eu', '${size}'],
    env: { size: 'm', region: 'eu', QUORATE_WORKFLOW_MEMBER: 'grid', ...place('1', '2') },
  });

  t.match(await rerun('sweep:0', 'copy'), { existing: false });
  t.match(await rerun('sweep:0', 'copy'), { existing: true });
  t.match(await get('copy'), { priority: 5, workflowId: undefined });
});

t.test('an element is not copied if it is a handler, has dependencies or has failed', async (t) => {
  const { submit, succeed, cancel, rerun } = await open();
  const array = { from: 0, to: 0 };
  await submit('sizes', { array });
  await submit('sums', { run: program('sum'), array, dependsOn: ['sizes'] });
  await submit('stopped', { run: program('sum'), array });
  for (const id of ['sizes:0', 'sums:0']) await succeed(id);
  await cancel('stopped');

  await t.rejects(rerun('sizes:0'), { code: 'invalidRequest', message: /a handler would lose/ });
  await t.rejects(rerun('sums:0'), { code: 'invalidRequest', message: /has dependencies/ });
  await t.rejects(rerun('stopped:0'), { message: /quorate retry stopped:0$/ });
});

t.test('an element is not copied once its array, which has its line, is gone', async (t) => {
  const { cluster, submit, succeed, rerun } = await open();
  await submit('sweep', { run: program('sum'), array: { inputs: ['a'] } });
  await succeed('sweep:0');

  const seqs = [
    must(
      findTask(cluster.state, taskId('sweep'), cluster.sim.leader.replica.finished),
      'it is kept',
    ).status.finishedSeq,
  ];
  const purge = { type: 'purge', upTo: 0, seqs, retryWindowMs: 0 } as const;
  await cluster.sim.wait(cluster.sim.leader.replica.propose([purge], 0));
  await t.rejects(rerun('sweep:0'), { message: /array sweep, which is no longer kept/ });
});

t.test('an edited copy has the request of its caller, and no dependencies', async (t) => {
  const { cluster, submit, succeed, get } = await open();
  const edit = (id: string, edit: TaskRequest) =>
    cluster.call('rerunTask', { ...named(id), body: { edit } });
  await submit('first');
  await submit('once', { dependsOn: ['first'], priority: 5, maxAttempts: 1 });

  const request = { id: 'copy', run: { ...WORK, input: 2 }, maxAttempts: 1, maxLostAttempts: 10 };
  t.match(await edit('once', request), { id: 'copy', existing: false });
  t.match(await edit('once', request), { id: 'copy', existing: true });
  await t.rejects(edit('once', { ...request, priority: 1 }), { code: 'taskConflict' });
  t.match(await get('copy'), { run: { input: 2 }, priority: 0, dependsOn: undefined });
  t.notOk(mayRunAgain(must(cluster.state.tasks.get(taskId('copy')), 'the copy is unfinished')));

  await submit('sweep', { run: program('old'), array: { inputs: ['a', 'b'] } });
  await succeed('sweep:1');
  t.match((await get((await edit('sweep:1', { run: program('new') })).id)).run, {
    argv: ['new'],
    env: { QUORATE_ARRAY_INPUT: 'b', QUORATE_ARRAY_INDEX: '1' },
  });

  const env = { QUORATE_ARRAY_INPUT: 'repaired', QUORATE_ARRAY_SIZE: '8' };
  const repaired = await edit('sweep:1', { run: { ...program('new'), env } });
  t.match((await get(repaired.id)).run, { env: { ...env, QUORATE_ARRAY_INDEX: '1' } });
});

t.test("the element of an application's schedule needs that schedule too", async (t) => {
  const { cluster, succeed, rerun } = await open();
  const report = { every: '1d', task: { run: program('report'), array: { from: 1, to: 1 } } };
  await cluster.call('apply', { body: { name: 'shop', schedules: { report } } });
  const { id } = await cluster.call('triggerSchedule', { ...named('shop.report'), body: {} });
  await succeed(`${id}:1`);
  await t.rejects(rerun(`${id}:1`), { message: /schedules run shop.report$/ });
});

t.test(
  "a run that is started by hand shows its caller, and keeps the schedule's token",
  async (t) => {
    const { cluster, get } = await open();
    const body = { id: 'nightly', every: '1d', task: { run: WORK } };
    await cluster.call('upsertSchedule', { body }, callerOf('admin'));
    const input = { ...named('nightly'), body: {} };
    const { id } = await cluster.call('triggerSchedule', input, callerOf('operate'));

    await cluster.restartManager();
    t.match(await get(id), { submittedBy: 'admin', startedBy: 'operate' });
    const { events } = await cluster.call('listAuditEvents', { query: {} });
    t.match(
      events.filter(({ actor }) => actor === 'operate'),
      [{ id, action: 'triggerSchedule' }],
    );
  },
);

/** The variables that the worker has been given for an unfinished program. */
function getVariables({ state, sim: { leader } }: ServiceCluster, id: string) {
  const task = leader.replica.readTexts(must(state.tasks.get(taskId(id)), `${id} is unfinished`));
  const given = { taskId: id, run: task.run } as Assignment;
  const { run, hasResults } = withContext(given, task, { state, lookup: leader.replica.finished });
  return { ...(run.type === 'exec' && run.env), ...(hasResults && { hasResults }) };
}

t.test('a scheduled program and its copy get the due time', async (t) => {
  const { cluster, succeed, rerun } = await open();
  const at = Math.ceil(cluster.state.nowMs / 1000) * 1000 + 2000;
  await cluster.call('upsertSchedule', { body: { id: 's', at, task: { run: program('report') } } });
  await cluster.elapse(4000);

  const due = new Date(at).toISOString().replace('.000', '');
  t.same(getVariables(cluster, `s:${due}`), { QUORATE_SCHEDULED_AT: due });
  await succeed(`s:${due}`);
  await rerun(`s:${due}`, 'copy');
  t.same(getVariables(cluster, 'copy'), { QUORATE_SCHEDULED_AT: due });
});

t.test('the copy of an element of a scheduled array keeps the due time', async (t) => {
  const { cluster, succeed, rerun } = await open();
  const at = Math.ceil(cluster.state.nowMs / 1000) * 1000 + 2000;
  const task = { run: program('report'), array: { from: 1, to: 1 } };
  await cluster.call('upsertSchedule', { body: { id: 's', at, task } });
  await cluster.elapse(4000);

  const due = new Date(at).toISOString().replace('.000', '');
  await succeed(`s:${due}:1`);
  await rerun(`s:${due}:1`, 'copy');
  t.match(getVariables(cluster, 'copy'), { QUORATE_SCHEDULED_AT: due, QUORATE_ARRAY_INDEX: '1' });
});

t.test('a program that is retried without its dependency cannot read any results', async (t) => {
  const { cluster, submit, succeed, cancel } = await open();
  await submit('first');
  await succeed('first');
  await submit('next', { run: program('sum'), dependsOn: ['first'] });
  await cluster.elapse(200);
  await cancel('next');

  await cluster.call('deleteTask', named('first'));
  await cluster.call('retryTask', named('next'));
  t.same(Object.keys(getVariables(cluster, 'next')), ['QUORATE_RESULTS_FILE']);
});
