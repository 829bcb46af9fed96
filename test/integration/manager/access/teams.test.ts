/**
 * Tokens that are limited to queues, on a real leader and two followers with TLS. The client `team`
 * may use only `billing-*`, and everything named `foreign` belongs to another team. The tests share
 * the cluster, and run in order.
 */
import { once } from 'node:events';
import { join } from 'node:path';
import { QuorateClient } from '../../../../src/client/index.ts';
import { WorkerRequests } from '../../../../src/manager/api/workers/requests.ts';
import type { Role } from '../../../../src/model/access/credentials.ts';
import { findDenial } from '../../../../src/model/access/permissions.ts';
import {
  type JsonRoute,
  mayCall,
  type RouteName,
  routes,
} from '../../../../src/protocol/routes.ts';
import type { ServiceDefinition } from '../../../../src/protocol/schemas/services.ts';
import { loginHeader } from '../../../../src/protocol/token.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { Worker } from '../../../../src/worker/index.ts';
import { liveRecords } from '../../../support/cluster/live-records.ts';
import { fetchWith } from '../../../support/e2e/http.ts';
import t from '../../../support/exact-tap.ts';
import { startTlsCluster } from '../../../support/manager/in-process-cluster.ts';
import { ALLOWED_ROLES } from '../../../support/manager/route-roles.ts';
import { containing } from '../../../support/pattern.ts';
import { waitUntil } from '../../../support/wait.ts';

t.setTimeout(300_000);

const { root, closing, admin, withToken, m1, managers } = await startTlsCluster(t);
const createToken = async (name: string, role: Role, queues = ['billing-*']): Promise<string> =>
  (await admin.tokens.create({ name, role, queues })).token;
const token = await createToken('billing', 'operate');
const team = closing(new QuorateClient({ managers: [m1.apiAddress], token }));
const transport = withToken(token);
const DENIED = { code: 'permissionDenied' };
const handler = (name: string) => ({ type: 'handler', name }) as const;

/** The id of the other team's queue, handler, schedule and pending task. */
const FOREIGN = 'foreign';
/** The id, handler and queue of the other team's task that has failed. */
const FINISHED = 'foreign-failed';
await admin.queues.upsert(FOREIGN, { concurrency: 7 });
await admin.submit(FOREIGN, FOREIGN, { id: FOREIGN, unique: 'k' });
await admin.schedules.upsert(FOREIGN, { every: '1h', task: { name: FOREIGN, input: FOREIGN } });
await admin.queues.pause('foreign-paused');
await admin.submit(FINISHED, FOREIGN, { id: FINISHED, maxAttempts: 1 });

/** Starts a worker that offers the handlers of both teams, with a token for these queues. */
async function startWorker(id: string, queues: string[], labels = {}): Promise<Worker> {
  const worker = closing(
    new Worker({
      nodeId: id,
      labels,
      capacity: { slots: 4 },
      managers: [m1.apiAddress],
      token: await createToken(id, 'worker', queues),
      dataDir: join(root, id),
      logger: silentLogger,
      handlers: {
        'billing-echo': (input: unknown) => input,
        'billing-log': (_input, { log, signal }) => {
          log('live');
          return once(signal, 'abort');
        },
        'billing-parent': (name: string, { runChildren }) => runChildren('c', [{ name, input: 1 }]),
        [FOREIGN]: () => null,
        [FINISHED]: () => Promise.reject(new Error(FOREIGN)),
      },
    }),
  );
  await worker.start();
  return worker;
}

// They differ in nothing but their tokens.
await startWorker('n1', [FINISHED]);
await startWorker('n2', ['billing-*']);
await admin.waitFor(FINISHED);

t.test('a worker gets only the work of its token', async (t) => {
  const mixed = await admin.submit(FOREIGN, null, { queue: 'billing-mixed' });
  for (const id of ['own-1', 'own-2']) {
    t.equal(await team.run('billing-echo', 1, { id, unique: 'k' }), 1);
    t.equal((await team.getTask(id)).nodeId, 'n2');
  }

  for (const id of [FOREIGN, mixed.id])
    t.match(await admin.explain(id), {
      state: 'pending',
      nodes: [0, 1].map(() => ({ reasons: [{ code: 'outOfScope' }] })),
    });
  t.same((await admin.nodes.get('n2')).queues, ['billing-*']);

  await t.rejects(team.updateTask(mixed.id, { runAt: 'now' }), DENIED);
  await admin.cancel(mixed.id);
  await admin.deleteTask(mixed.id);
});

t.test('the chart of a team has only its queues', async (t) => {
  t.ok(Math.max(...(await admin.cluster.getThroughput()).failed) > 0);
  t.equal(Math.max(...(await team.cluster.getThroughput()).failed), 0);

  await t.rejects(team.cluster.getThroughput({ queue: 'other' }), DENIED);
  await t.rejects(team.queues.getHistory('other'), DENIED);
  await t.rejects(team.queues.getGroups('other'), DENIED);
  await t.rejects(team.queues.getGroup('other', 'acme'), DENIED);
  t.equal((await team.queues.getHistory('billing-echo', { range: '15m' })).intervalMs, 10_000);
});

t.test('a team works within its queues, and counts only them', async (t) => {
  // The first test has left the succeeded tasks own-1 and own-2.
  await team.queues.upsert('billing-echo', { retention: { succeeded: 0 } });
  await team.schedules.upsert('own', { every: '1h', task: { name: 'billing-echo', input: 1 } });
  await team.submit('billing-echo', 1, { id: 'later', delay: '1h' });

  const tasks = { pending: 1, assigned: 0, running: 0, succeeded: 2, failed: 0, cancelled: 0 };
  // The admin asks first, so that a response that was shared between callers would show.
  await admin.cluster.getOverview();
  const overview = await team.cluster.getOverview();
  t.same([overview.cluster.tasks, (await team.cluster.get()).tasks], [tasks, tasks]);
  t.same(overview.queues?.pending, { backlog: 0, paused: 0, delayed: 1, blocked: 0 });
  t.same(
    overview.queues?.listed.filter(({ name }) => !name.startsWith('billing-')),
    [],
  );
  t.same([overview.nodes.ids, Math.max(...overview.finished.failed)], [['n2'], 0]);
  t.same(
    (await team.listTasks()).map(({ id }) => id),
    ['later', 'own-2', 'own-1'],
  );

  await t.rejects(team.deleteTask('later'), { code: 'taskNotFinished' });
  await t.rejects(team.updateTask('later', { runAt: 'soon' }), { code: 'invalidRequest' });
  await team.updateTask('later', { runAt: 'now' });
  t.equal((await team.waitFor('later')).result?.value, 1);
  await team.deleteTask('later');
  t.ok((await team.submit('billing-echo', 1, { id: 'later', delay: '1h' })).existing);

  const seen = new Set<string>();
  for await (const { kind, queue } of team.events({ since: 0, follow: false }))
    seen.add(`${kind} ${queue}`);
  t.same([...seen].sort(), [
    'queue billing-echo',
    'schedule billing-echo',
    'task billing-echo',
    'task billing-mixed',
  ]);
});

t.test("no route shows or changes another team's work", async (t) => {
  /** The records of the state that mention the other team. */
  const dump = (): string[] =>
    liveRecords(m1.replica.state)
      .map(({ value }) => String(value))
      .filter((text) => text.includes(FOREIGN));

  const created = await transport.call(
    m1.apiAddress,
    'createLogin',
    { params: {}, query: {}, body: null },
    { timeoutMs: 60_000 },
  );
  const login = loginHeader(created.kind === 'ok' ? created.response.credential : '');

  // No node runs programs, so it is blocked and needs attention.
  await admin.services.upsert(FOREIGN, { command: ['true'], mode: 'global', queue: FOREIGN });
  const service = () => m1.replica.state.services.byId.get(FOREIGN);
  await waitUntil('the service is applied', () => service() !== undefined);

  const { token: metricsToken } = await admin.tokens.create({
    name: 'prometheus',
    role: 'metrics',
  });
  const pages = await Promise.all(
    managers.map(async ({ apiAddress }) =>
      (await fetchWith({ token: metricsToken }, `${apiAddress}/metrics`)).text(),
    ),
  );
  t.same(
    pages.join('').match(/^quorate_service_(desired|healthy|blocked|instance).*/gm),
    [
      `quorate_service_desired_instances{service="${FOREIGN}"} 0`,
      `quorate_service_healthy_instances{service="${FOREIGN}"} 0`,
      `quorate_service_blocked{service="${FOREIGN}"} 1`,
      `quorate_service_instance_failures_total{service="${FOREIGN}"} 0`,
    ],
    'only the leader exports the metrics of services',
  );

  const before = dump();
  /** Valid bodies that refer to `id` wherever they can. Other routes get an empty object. */
  const bodies = (id: string): Partial<Record<RouteName, object>> => ({
    submitTask: { id: 'new', run: handler(id) },
    submitTasks: [{ id: 'new', run: handler(id) }],
    submitWorkflow: { id: 'new', tasks: [{ id: 'a', run: handler(id) }] },
    signalTask: { name: 'go' },
    pollWaits: { add: [{ key: 0, taskId: id, immediate: true }] },
    wakeTask: { name: 'go' },
    updateTask: { priority: 1 },
    upsertSchedule: { id: 'new', every: '1h', task: { run: handler(id) } },
    apply: { services: { new: { command: ['true'], queue: id } } },
    scaleService: { replicas: 1 },
    createExec: { command: ['true'] },
    continueExec: { instanceId: id },
    setSecrets: { application: id, values: { A: 'a' } },
    putChannel: { name: 'ops', format: 'slack', url: 'http://127.0.0.1:1' },
    muteChannels: { duration: 0 },
    revertSecret: { version: 1 },
    createVolume: { nodeId: 'n' },
    moveVolume: { nodeId: 'n' },
    restoreVolume: {
      nodeId: 'n',
      volumes: [{ name: 'v', replacedId: null, backupId: null, fileKey: null }],
    },
    cancelTasks: { filter: { ids: [id] } },
    retryTasks: { filter: { ids: [id] } },
    retryNamedTasks: { ids: [id] },
    updateTasks: { filter: { ids: [id] }, priority: 1 },
    deleteTasks: { filter: { ids: [id] } },
    purgeTasks: { olderThan: 0 },
    pauseGroup: { group: 'acme' },
    resumeGroup: { group: 'acme' },
    pause: { queue: id },
    resume: { queue: `${id}-paused` },
  });
  const QUERIES: Partial<Record<RouteName, object>> = {
    listAuditEvents: { limit: 1000 },
    pollWaits: { wait: 0 },
    deleteVolumeCopy: { copy: '1' },
  };

  // Call every route at every manager, and once more with a login instead of the token.
  const viaLogin = { apiAddress: managers[1]?.apiAddress as string, authorization: login };
  for (const { apiAddress, ...credentials } of [
    ...managers.map(({ apiAddress }) => ({ apiAddress })),
    viaLogin,
  ])
    for (const name of Object.keys(routes) as RouteName[]) {
      const roles = ALLOWED_ROLES[name];
      // The stream of events is read above, and logins hold no data.
      if (/^(watchEvents|(create|delete)Login)$/.test(name)) continue;
      if (roles !== 'anybody' && !roles.includes('operate')) continue;

      const { method, path, scoped } = routes[name];
      /** Returns the response, without the parts that may differ between two ids. */
      const call = async (id: string): Promise<string> => {
        const body = method === 'GET' || method === 'DELETE' ? null : (bodies(id)[name] ?? {});
        const query = QUERIES[name] ?? {};
        const result = await transport.call(
          apiAddress,
          name as JsonRoute,
          { params: { id }, query, body } as never,
          { timeoutMs: 60_000, ...credentials },
        );
        // The first test has put the handler `foreign` into a queue of this team, so the team may
        // see that mention. `set` is the id that pollWaits gives to each new set of waits.
        return JSON.stringify(result)
          .replaceAll('"foreign","queue":"billing-mixed"', '')
          .replace(/"set":"\w+"/, '')
          .replaceAll(id, 'ID');
      };

      // A foreign id must get exactly the same refusal as an id that does not exist.
      const unused = await call('unused');
      const refusal =
        name === 'continueExec' ? /instance ID has ended/ : /NotFound|permissionDenied/;
      const problems = [
        // The response leaks a name, or the request has not even reached the check.
        /foreign|invalidRequest|unreachable/.test(unused),
        // A route that is closed to limited tokens does not say so.
        scoped === 'deny' && !unused.includes('is limited to'),
      ];
      const foreignBody = JSON.stringify(bodies(FOREIGN)[name] ?? '');
      const takesId = path.includes(':id') || foreignBody.includes(FOREIGN);
      if (takesId) {
        for (const id of [FOREIGN, FINISHED])
          problems.push((await call(id)) !== unused || !refusal.test(unused));
      }
      t.notOk(problems.includes(true), name, { unused, problems });
    }

  t.same(dump(), before);
  t.equal((await admin.getTask(FINISHED)).state, 'failed');
  await t.rejects(team.getTask('own-1'), { code: 'taskNotFound' }, 'its own tasks were purged');
});

t.test('a scope cannot be left by another name, a bulk call or a new token', async (t) => {
  const run = handler('billing-echo');
  const { results } = await team
    .submitMany([
      { run },
      { run, queue: FOREIGN },
      { run: handler(FOREIGN), queue: 'billing-x' },
      { run: { type: 'exec', argv: ['true'] } },
      { run: handler('billing') },
      { run, id: FINISHED },
    ])
    .catch((error) => error);
  t.match(results, [
    { error: null },
    ...Array(4).fill({ error: DENIED }),
    { state: null, error: { code: 'taskConflict' } },
  ]);

  await t.rejects(
    team.schedules.upsert(FOREIGN, { every: '1h', task: { name: 'billing-echo', input: 1 } }),
    DENIED,
  );
  await t.rejects(team.cluster.pause(), DENIED);
  await t.rejects(team.cluster.resume(), DENIED);

  for (const role of ['admin', 'manager', 'metrics'] as const)
    await t.rejects(createToken('x', role), { code: 'invalidRequest' });
  for (const queues of [[], [''], ['*'], ['a*b']])
    await t.rejects(createToken('x', 'read', queues), { code: 'invalidRequest' });

  const unlimited = { name: 'same', role: 'read', secret: 'a'.repeat(40) } as const;
  await admin.tokens.create(unlimited);
  await t.rejects(admin.tokens.create({ ...unlimited, queues: ['a'] }), { code: 'nameConflict' });
});

t.test('a scope covers dependencies, and every task of a workflow', async (t) => {
  const run = handler('billing-echo');
  const NOT_FOUND = { code: 'dependencyNotFound' };
  for (const dependency of [FOREIGN, FINISHED]) {
    const dependsOn = [{ id: dependency, on: 'finished' } as const];
    await t.rejects(team.submit({ run, dependsOn }), NOT_FOUND);
    await t.rejects(team.workflows.submit({ tasks: [{ id: 'a', run, dependsOn }] }), NOT_FOUND);
    await t.rejects(team.workflows.submit({ tasks: [{ id: 'a', run }], dependsOn }), NOT_FOUND);
    const schedule = { id: 'spy', every: '1h', task: { run, dependsOn } };
    await t.rejects(team.schedules.upsert(schedule.id, schedule), NOT_FOUND);
  }

  // A workflow with a task of each team is hidden from this team.
  const tasks = [
    { id: 'own', run, dependsOn: ['other'] },
    { id: 'other', run: handler(FOREIGN) },
  ];
  await t.rejects(team.workflows.submit({ id: 'mixed', tasks }), DENIED);

  await admin.workflows.submit({ id: 'mixed', tasks });
  await t.rejects(team.workflows.get('mixed'), { code: 'workflowNotFound' });
  await t.rejects(team.cancel('mixed'), { code: 'taskNotFound' });
  await t.rejects(team.submit({ run, dependsOn: ['mixed'] }), NOT_FOUND);
  t.match(await team.explain('mixed:own'), { summary: /a task of another queue\.$/, waitsFor: [] });
  await admin.cancel('mixed');

  // The role `submit` may neither start nor cancel programs, even in its own queues.
  const program = {
    run: { type: 'exec', argv: ['true'] as string[] },
    queue: 'billing-x',
  } as const;
  await team.workflows.submit({
    id: 'program',
    tasks: [
      { id: 'a', run },
      { id: 'b', ...program },
    ],
  });

  const submitter = closing(
    new QuorateClient({ managers: [m1.apiAddress], token: await createToken('web', 'submit') }),
  );
  await t.rejects(submitter.cancel('program'), DENIED);
  await t.rejects(submitter.submit({ ...program, array: { from: 1, to: 2 } }), DENIED);
  await team.cancel('program');

  await team.submit({ id: 'parts', run, array: { from: 1, to: 2 } });
  t.equal(await team.run('billing-echo', 1, { dependsOn: ['parts'] }), 1);
});

t.test('a caller that has joined a task gets its result, and never cancels it', async (t) => {
  await team.queues.pause('billing-echo');
  const unique = { key: 'join', onConflict: 'ignore' } as const;
  const coalesce = { key: 'newest', onConflict: 'coalesce' } as const;
  /** Calls `run`, and aborts it at once. */
  const giveUp = (input: string, options: object) => {
    const controller = new AbortController();
    const result = team.run('billing-echo', input, { ...options, signal: controller.signal });
    controller.abort();
    return t.rejects(result, { name: 'AbortError' });
  };

  await team.submit('billing-echo', 'first', { id: 'shared', unique });
  const results = Promise.all([
    team.run('billing-echo', 'second', { unique }),
    team.run('billing-echo', 'old', { id: 'old', unique: coalesce }),
  ]);
  await waitUntil('the first input', () => m1.replica.state.tasks.has('old' as never));

  // The first three calls join an existing task. Only the last creates one, and so cancels it.
  await giveUp('third', { unique });
  await giveUp('first', { id: 'shared', unique });
  await giveUp('new', { unique: coalesce });
  await giveUp('mine', { id: 'mine' });

  await team.queues.resume('billing-echo');
  t.same(await results, ['first', 'new']);
  t.equal((await team.getTask('mine')).state, 'cancelled');
});

t.test('a live log comes only from a worker with the token that owns its node', async (t) => {
  const { id } = await team.submit('billing-log');
  for await (const { bytes } of team.logs(id, { follow: true })) {
    if (bytes.length === 0) continue;
    t.match(Buffer.from(bytes).toString(), containing('live'));
    break;
  }
  await team.cancel(id);

  // The node is connected with the token `impostor`, but belongs to the token `owner`.
  const requests = new WorkerRequests(systemClock);
  requests.opened('n', { send: () => t.fail('the impostor was asked') } as never, 'impostor');
  const request = { taskId: id, epoch: 1, from: 0, waitMs: 0 };
  t.equal(await requests.log('n', request, new AbortController().signal, 'owner'), 'unconnected');
});

t.test("explain names no other team's work on a shared worker", async (t) => {
  await startWorker('shared', ['billing-*', 'foreign-busy'], { shared: 'yes' });
  const options = {
    constraints: [{ label: 'shared', operator: 'exists' as const }],
    resources: { slots: 4 },
  };
  await admin.submit('billing-log', null, {
    ...options,
    id: 'foreign-running',
    queue: 'foreign-busy',
  });
  await waitUntil(
    'a busy node',
    () => m1.replica.state.tasks.get('foreign-running' as never)?.status.state === 'running',
  );

  const { id } = await team.submit('billing-echo', null, options);
  t.match(JSON.stringify(await admin.explain(id)), containing(FOREIGN));
  t.notMatch(JSON.stringify(await team.explain(id)), containing(FOREIGN));

  await admin.cancel('foreign-running');
  await team.waitFor(id);
});

t.test('a team gets the events of a workflow only if it may read it', async (t) => {
  const own = { id: 'a', run: handler('billing-idle') };
  for (const [id, other] of [
    ['flow-mixed', FOREIGN],
    ['flow-own', 'billing-other'],
  ] as const) {
    const tasks = [own, { id: 'b', run: handler(other) }];
    await admin.workflows.submit({ id, tasks });
    await admin.cancel(id);
    await admin.waitFor(id);
    await admin.deleteTask(id);
    await admin.schedules.upsert(id, { every: '1h', workflow: { tasks } });
    await admin.schedules.delete(id);
  }

  const read = async (client: QuorateClient, subjectId: string): Promise<string[]> => {
    const streamed: string[] = [];
    for await (const { id, type } of client.events({ since: 0, follow: false }))
      if (id === subjectId) streamed.push(type);
    const listed: string[] = [];
    for await (const { id, type } of client.listAuditEvents())
      if (id === subjectId) listed.push(type);
    t.strictSame(listed.reverse(), streamed);
    return streamed;
  };

  t.strictSame(await read(team, 'flow-mixed'), []);
  const all = await read(admin, 'flow-own');
  t.ok(
    ['workflow.cancelled', 'workflow.removed', 'schedule.active'].every((type) =>
      all.includes(type),
    ),
  );
  t.strictSame(await read(team, 'flow-own'), all);
});

t.test('only its own runs make a schedule healthy', async (t) => {
  const submitter = closing(
    new QuorateClient({ managers: [m1.apiAddress], token: await createToken('forger', 'submit') }),
  );
  const run = handler('billing-echo');
  // No worker has this handler, and a cancelled run leaves a schedule without a success.
  const task = { run: handler('billing-idle'), queue: 'billing-echo' };
  await admin.schedules.upsert('report', { every: '1h', task });

  // These tasks imitate the ids and the label of the schedule's runs.
  const forged = { run, labels: { schedule: 'report' } };
  await submitter.submit({ ...forged, id: 'report:forged' });
  await submitter.submit({ ...forged, id: 'report:array', array: { from: 1, to: 2 } });
  await submitter.workflows.submit({
    id: 'report:flow',
    labels: forged.labels,
    tasks: [{ ...forged, id: 'a' }],
  });
  for (const id of ['report:forged', 'report:array', 'report:flow'])
    t.equal((await admin.waitFor(id)).state, 'succeeded');

  const health = async () => {
    const { recentOutcomes, lastSucceededAt } = await admin.schedules.get('report');
    return [recentOutcomes, lastSucceededAt];
  };
  t.strictSame(await health(), [[], null]);

  const { id: taskId } = await admin.schedules.run('report');
  t.equal((await admin.getTask(taskId)).scheduleId, 'report');
  await admin.updateTask(taskId, { priority: 1 });
  await admin.cancel(taskId);
  await admin.retry(taskId);
  await admin.cancel(taskId);
  t.strictSame(await health(), [['cancelled', 'cancelled'], null], 'also after update and retry');

  await admin.schedules.delete('report');
  await admin.schedules.upsert('report', { every: '1h', task });
  await admin.retry(taskId);
  await admin.cancel(taskId);
  t.strictSame(await health(), [[], null], 'not the runs of an earlier schedule of that name');
});

t.test('no request sets the origin of a task', async (t) => {
  const run = handler('billing-idle');
  const post = async (name: string, body: unknown) => {
    const route = name as 'submitTasks';
    const input = { params: {}, query: {}, body } as never;
    const result = await transport.call(m1.apiAddress, route, input, { timeoutMs: 30_000 });
    return result.kind === 'rejected' ? result.problem.code : JSON.stringify(result);
  };

  for (const field of [{ scheduleId: 'x' }, { submittedBy: 'service x' }, { tokenId: 'x' }]) {
    const task = { run, ...field };
    const tasks = [{ id: 'a', ...task }];
    for (const [route, body] of [
      ['submitTask', task],
      ['submitTasks', [task]],
      ['submitWorkflow', { tasks }],
      ['submitWorkflow', { tasks: [{ id: 'a', run }], ...field }],
      ['upsertSchedule', { id: 'origin', every: '1h', task }],
      ['upsertSchedule', { id: 'origin', every: '1h', workflow: { tasks } }],
    ] as const)
      t.match(await post(route, body), /invalidRequest/, `${route} ${Object.keys(field)}`);
  }
});

t.test('a team routes only the hosts that its token was granted', async (t) => {
  const hosts = ['pay.example', '*.billing.example'];
  const request = { name: 'deploy', role: 'execute', queues: ['billing-*'], hosts } as const;
  const secret = 'b'.repeat(40);
  const created = await admin.tokens.create({ ...request, secret });
  t.strictSame(created.hosts, hosts);

  await t.rejects(admin.tokens.create({ ...request, secret, hosts: ['other.example'] }), {
    code: 'nameConflict',
  });
  const INVALID = { code: 'invalidRequest' };
  await t.rejects(admin.tokens.create({ name: 'x', role: 'execute', hosts }), INVALID);
  for (const host of ['*', '*example', 'a.*', 'a`b'])
    await t.rejects(admin.tokens.create({ ...request, name: 'x', hosts: [host] }), INVALID);

  // The first is a follower, which forwards.
  const addresses = managers.map(({ apiAddress }) => apiAddress).slice(1);
  const deployer = closing(new QuorateClient({ managers: addresses, token: created.token }));
  const apply = (client: QuorateClient, route?: ServiceDefinition['route'], version = '1') => {
    const definition = { command: ['serve', version], ports: ['http'], replicas: 0 };
    return client.apply({
      services: { 'billing-web': { ...definition, ...(route && { route }) } },
    });
  };

  await t.rejects(apply(deployer, { hosts: ['pay.example', 'bank.example'] }), {
    code: 'permissionDenied',
    message: /not granted the host bank\.example/,
  });

  const getRouters = async () => {
    const input = { params: {}, query: {}, body: null };
    const result = await transport.call(m1.apiAddress, 'getTraefikConfig', input, {
      timeoutMs: 30_000,
    });
    return result.kind === 'ok' ? result.response.http?.routers : result;
  };

  const service = 'billing-web';
  await apply(deployer, { host: 'pay.example' });
  t.strictSame(await getRouters(), { [service]: { rule: 'Host(`pay.example`)', service } });

  await apply(deployer, { host: 'a.billing.example', pathPrefix: '/v1/', entryPoints: ['web'] });
  const rule = 'Host(`a.billing.example`) && PathPrefix(`/v1/`)';
  t.strictSame(await getRouters(), { [service]: { rule, entryPoints: ['web'], service } });

  await t.rejects(apply(team, { host: 'pay.example' }), DENIED, 'a token without hosts');
  // Routes that could match a host which was not granted.
  for (const route of [
    { rule: 'Host(`pay.example`)' },
    { pathPrefix: '/' },
    ...['shop.example', 'a.pay.example', 'billing.example', 'xbilling.example'].map((host) => ({
      host,
    })),
  ])
    await t.rejects(apply(deployer, route), DENIED, JSON.stringify(route));

  // Malformed routes, and attempts to inject text into Traefik's rule.
  for (const route of [
    {},
    { host: 'pay.example', rule: 'PathPrefix(`/`)' },
    ...['shop.example`) || Host(`a', '*', 'A', 'a\n', '{x:.*}'].map((start) => ({
      host: `${start}.billing.example`,
    })),
    ...['/`) || PathPrefix(`/', '/"', '/a\n', '/{x:.*}', '/a\\', 'a'].map((pathPrefix) => ({
      host: 'pay.example',
      pathPrefix,
    })),
  ])
    await t.rejects(apply(deployer, route), INVALID, JSON.stringify(route));

  // The service has had two versions, so the admin's rule becomes version 3.
  await apply(admin, { rule: 'Host(`shop.example`)' }, '2');
  await apply(admin, undefined, '3');
  await t.rejects(
    deployer.services.rollback(service, { to: 3 }),
    DENIED,
    'a rollback to that rule',
  );
  t.equal(await getRouters(), undefined);
  await deployer.services.rollback(service, { to: 1 });
  t.strictSame(await getRouters(), { [service]: { rule: 'Host(`pay.example`)', service } });
});

t.test('what the dashboard offers a token is what the manager lets it do', async (t) => {
  const queue = 'billing-offers';
  const runs = {
    own: handler('billing-echo'),
    foreign: handler(FOREIGN),
    program: { type: 'exec', argv: ['true'] as string[] },
  } as const;
  const allowed = { read: [], submit: ['own'], execute: ['own', 'program'] };
  const succeeds = (call: Promise<unknown>): Promise<boolean> =>
    call.then(
      () => true,
      (error) => (error.code === DENIED.code ? false : Promise.reject(error)),
    );

  for (const role of ['read', 'submit', 'execute'] as const) {
    const client = closing(
      new QuorateClient({
        managers: [m1.apiAddress],
        token: await createToken(`offers-${role}`, role),
      }),
    );
    const rights = await client.tokens.whoAmI();
    t.equal(mayCall(rights, 'listNodes'), await succeeds(client.nodes.list()));

    for (const [name, run] of Object.entries(runs)) {
      const id = `offer-${role}-${name}`;
      const task = { run, queue, delay: '1h' };
      const tasks = [{ id: 'a', ...task }];
      await admin.submit({ id, ...task });
      await admin.workflows.submit({ id: `${id}-w`, tasks });
      await admin.schedules.upsert(id, { every: '1h', workflow: { tasks } });

      // The dashboard decides by these three values which actions it offers.
      const offered = [
        findDenial(rights, { run, options: { queue } }) === null,
        (await client.getTask(`${id}-w`)).canChange,
        (await client.schedules.get(id)).canChange,
      ];
      const done = [
        await succeeds(client.cancel(id)),
        await succeeds(client.cancel(`${id}-w`)),
        await succeeds(client.schedules.pause(id)),
      ];

      const expected = Array(3).fill((allowed[role] as string[]).includes(name));
      t.strictSame({ offered, done }, { offered: expected, done: expected }, id);
    }
  }
});

t.test('a repeated change is recorded under the name of its subject', async (t) => {
  for (let times = 0; times < 2; times++)
    await admin.schedules.upsert('twice', {
      every: '1h',
      task: { name: 'billing-echo', input: 1 },
    });

  const ids: string[] = [];
  for await (const { id } of admin.listAuditEvents({ action: 'upsertSchedule' })) ids.push(id);
  t.strictSame(ids.slice(0, 2), ['twice', 'twice']);
});

t.test(
  "a team's worker stays paused over a failover, and its filters keep to its tasks",
  async (t) => {
    const queue = 'billing-paused';
    const worker = await startWorker('n-paused', [queue, 'billing-echo'], { paused: 'yes' });
    await worker.pause();

    const constraints = [{ label: 'paused', operator: 'exists' }] as const;
    const options = { queue, constraints, labels: { sweep: 'yes' } };
    const { id } = await team.submit('billing-echo', 1, { queue, constraints, unique: 'kept' });
    await team.submit('billing-echo', 2, options);
    const program = await admin.submit({ run: { type: 'exec', argv: ['true'] }, ...options });
    const foreign = await admin.submit(FOREIGN, 3, { ...options, queue: FOREIGN, unique: 'kept' });

    const members = await admin.managers.list();
    const [first, other] = ['leader', 'follower'].map((wanted) =>
      members.find(({ role }) => role === wanted),
    );
    await admin.managers.transferLeadership(other?.name as string);
    await worker.setSlots(2);
    t.match(await admin.nodes.get('n-paused'), { paused: true, tasks: 0, capacity: { slots: 2 } });

    const submitter = closing(
      new QuorateClient({
        managers: [m1.apiAddress],
        token: await createToken('sweeper', 'submit'),
      }),
    );
    // Of three labelled tasks, the foreign one is invisible, and the program needs a higher role.
    t.match(await submitter.cancelTasks({ label: 'sweep=yes' }), {
      total: 2,
      changed: 1,
      rejected: [{ id: program.id, error: DENIED }],
    });
    t.equal((await admin.getTask(foreign.id)).state, 'pending');
    t.equal(await submitter.getTaskByKey(FOREIGN, 'kept'), null);
    t.match(await submitter.getTaskByKey(queue, 'kept'), { id, state: 'pending' });

    await worker.resume();
    t.equal((await team.waitFor(id)).state, 'succeeded');
    await admin.managers.transferLeadership(first?.name as string);
  },
);

t.test('children stay within the scope of the submitter, and of the worker', async (t) => {
  const token = await createToken('narrow', 'submit', ['billing-parent']);
  const narrow = closing(new QuorateClient({ managers: [m1.apiAddress], token }));

  t.strictSame(await team.run('billing-parent', 'billing-echo'), [1]);
  await t.rejects(narrow.run('billing-parent', 'billing-echo'), {
    code: 'childRefused',
    message: containing('narrow is limited to billing-parent'),
  });
  await t.rejects(admin.run('billing-parent', FOREIGN), {
    code: 'childRefused',
    message: containing('the join token of node n2 does not cover queue foreign'),
  });
});

t.test('a bulk retry does not name an ancestor outside the scope of its caller', async (t) => {
  const token = await createToken('packer', 'submit', ['billing-unserved']);
  const packer = closing(new QuorateClient({ managers: [m1.apiAddress], token }));
  const parent = await team.submit('billing-parent', 'billing-unserved');
  await waitUntil('the child', () => m1.replica.state.queues.byName.has('billing-unserved'));
  const [childId = ''] = (await packer.listTasks()).map(({ id }) => id);

  await team.cancel(childId);
  await team.waitFor(parent.id);
  await team.retry(parent.id, { fresh: true });

  const { rejected } = await packer.retryTasks({ ids: [childId] });
  await team.cancel(parent.id, { force: true });
  t.match(rejected, [{ id: childId, error: { message: /one of its ancestors no longer waits/ } }]);
});
