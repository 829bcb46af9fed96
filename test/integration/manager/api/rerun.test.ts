/** `rerunTask` submits a copy of a finished task. */

import { withContext } from '../../../../src/manager/leadership/assignments/update.ts';
import { taskId } from '../../../../src/model/ids.ts';
import { REQUEST_ROWS } from '../../../../src/model/options/task.ts';
import { mayRunAgain } from '../../../../src/model/tasks/attempts.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import type { TaskView } from '../../../../src/protocol/schemas/tasks.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import t from '../../../support/exact-tap.ts';
import { handler, program } from '../../../support/manager/two-teams.ts';
import { containing } from '../../../support/pattern.ts';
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
  await t.rejects(rerun(instances[0]?.id as string), { message: /belongs to a service/ });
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

t.test('the rerun of an element names the command that submits it again', async (t) => {
  const { submit, succeed, rerun } = await open();
  const run = { ...program('simulate', '--fast'), env: { MODE: 'a b' } };
  await submit('sweep', { run, array: { inputs: ['x=1', "it's"] }, priority: 5 });
  await submit('sizes', { array: { inputs: [{ px: 64 }] }, queue: 'photos' });
  for (const id of ['sweep:0', 'sweep:1', 'sizes:0']) await succeed(id);

  const commands = {
    'sweep:1': `priority: quorate submit --array 1-1 --env 'MODE=a b' --env 'QUORATE_ARRAY_INPUT=it'\\''s' -- simulate --fast`,
    'sizes:0': `element: quorate submit --queue photos --array 0-0 --handler work --input '{"px":64}'`,
  };
  for (const [id, command] of Object.entries(commands))
    await t.rejects(rerun(id), { code: 'invalidRequest', message: containing(command) });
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

t.test('the command that repeats an element of a scheduled array keeps the due time', async (t) => {
  const { cluster, succeed, rerun } = await open();
  const at = Math.ceil(cluster.state.nowMs / 1000) * 1000 + 2000;
  const task = { run: program('report'), array: { from: 1, to: 1 } };
  await cluster.call('upsertSchedule', { body: { id: 's', at, task } });
  await cluster.elapse(4000);

  const due = new Date(at).toISOString().replace('.000', '');
  await succeed(`s:${due}:1`);
  await t.rejects(rerun(`s:${due}:1`, 'copy'), {
    message: new RegExp(`--header '?quorate-scheduled-at=${due}`),
  });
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
