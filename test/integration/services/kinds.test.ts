/**
 * A task is of one kind, such as a job, a workflow or an instance of a service. The limits, lists
 * and figures of queues count only jobs.
 */
import { DEFAULT_TASK_RETENTION_MS } from '../../../src/manager/shared/config.ts';
import t from '../../support/exact-tap.ts';
import { checkInvariants } from '../../support/invariants/state.ts';
import { callerOf, ServiceCluster } from '../../support/services/service-cluster.ts';

const run = { type: 'handler', name: 'work' } as const;
const NO_TASKS = { pending: 0, assigned: 0, running: 0, succeeded: 0, failed: 0, cancelled: 0 };
const CHAIN = {
  id: 'chain',
  tasks: [
    { id: 'a', run, maxAttempts: 1 },
    { id: 'b', run, dependsOn: ['a'] },
    { id: 'c', run, dependsOn: ['b'] },
  ],
};

/** One worker, and short forms of the API's calls. `list` and `deploy` return the ids of tasks. */
async function open({ slots = 10 } = {}) {
  const cluster = await ServiceCluster.withWorkers(1, { slots });
  /** Lets the leader and the fake worker react, and checks the invariants of the state. */
  const elapseAndCheck = async (): Promise<void> => {
    await cluster.elapse(200);
    checkInvariants(cluster.state);
  };

  return {
    cluster,
    elapseAndCheck,
    async submit(id: string, options: object = {}, context = {}) {
      await cluster.call('submitTask', { body: { id, run, ...options } }, context);
      await elapseAndCheck();
    },
    /** Ends the running attempt of a task. */
    async end(id: string, state: 'succeeded' | 'failed') {
      for (const worker of cluster.workers.values())
        for (const { taskId, epoch } of worker.attempts.values())
          if (taskId === id) {
            worker.attempts.delete(epoch);
            const result = state === 'failed' ? { error: 'Error: boom' } : {};
            await cluster.report(worker, [{ taskId, epoch, state, result }]);
          }
      await elapseAndCheck();
    },
    get: (id: string) => cluster.call('getTask', { params: { id } }),
    list: async (query: object = {}, context = {}) =>
      (await cluster.call('listTasks', { query }, context)).tasks.map(({ id }) => id),
    queues: async () => (await cluster.call('listQueues')).queues.map(({ name }) => name),
    getQueue: (id: string) => cluster.call('getQueue', { params: { id } }),
    setQueue: (id: string, body: object) => cluster.call('upsertQueue', { params: { id }, body }),
    counts: async (context = {}) => (await cluster.call('getCluster', {}, context)).tasks,
    deploy: async (id: string, { replicas = 1 } = {}) =>
      (await cluster.deploy(id, { replicas })).instances.map((each) => each.id).sort(),
  };
}

t.test('a service uses none of the limits of the queue with its name', async (t) => {
  for (const limits of [{ concurrency: 2 }, { rateLimit: { max: 2, per: '1h', burst: 2 } }]) {
    const { submit, get, setQueue, deploy } = await open();
    await setQueue('mail', limits);
    await deploy('mail', { replicas: 2 });

    for (const id of ['j1', 'j2', 'j3']) await submit(id, { queue: 'mail' });
    t.same([(await get('j2')).state, (await get('j3')).pendingReason], ['running', 'limit']);
    t.equal(
      (await deploy('mail', { replicas: 3 })).length,
      3,
      'and the limit does not hold back an instance',
    );
  }
});

t.test(
  'a paused queue does not hold back a service, but the pause of a restore does',
  async (t) => {
    const { cluster, elapseAndCheck, deploy, list } = await open();
    await cluster.call('pause', { body: { queue: 'mail' } });
    await deploy('mail');

    await cluster.pauseAsRestored();
    await cluster.apply('mail', { replicas: 2 });
    await cluster.until('mail', ({ counts }) => counts.total === 2);
    await elapseAndCheck();
    t.equal((await list({ kind: 'instance', pendingReason: 'paused' })).length, 1);

    await cluster.call('resume', { body: {} });
    await cluster.until('mail', ({ counts }) => counts.healthy === 2);
  },
);

t.test('lists have only jobs, unless they ask for another kind', async (t) => {
  const { cluster, submit, get, list, deploy } = await open();
  const [api] = await deploy('api');
  const [web] = await deploy('web');
  await submit('job');
  await submit('array', { array: { from: 1, to: 1 } });

  t.same(await list({ state: 'running' }), ['job', 'array:1']);
  t.same(await list(), ['job', 'array:1']);
  t.same(await list({ nodeId: 'w1' }), ['job', 'array:1']);
  t.same(await list({ queue: 'api' }), []);

  t.same(await list({ kind: 'instance' }), [api, web]);
  t.same(await list({ serviceId: 'web' }), [web]);
  t.same(await list({ kind: 'workflow' }), ['array']);
  t.same(await list({ kind: 'all' }), [api, web, 'job', 'array', 'array:1']);
  t.same(await list({ kind: 'all' }, callerOf('read', ['api'])), [api]);

  t.match(await get('array'), { kind: 'workflow', run: { type: 'workflow' } });
  t.match(await get(api as string), {
    kind: 'instance',
    serviceId: 'api',
    priority: 0,
    labels: {},
    constraints: [],
    submittedBy: '',
  });

  for (const id of [api, 'array']) await cluster.call('cancelTask', { params: { id }, body: {} });
  await cluster.until('api', ({ instances }) => instances.length === 1 && instances[0]?.id !== api);
  t.same(await list({ state: 'cancelled' }), ['array:1']);
  t.same(await list({ state: 'cancelled', kind: 'instance' }), [api]);
  t.same(await list({ state: 'cancelled', kind: 'workflow' }), ['array']);
});

t.test('a service is not listed as a queue, and its failures do not count for jobs', async (t) => {
  const { cluster, queues, getQueue, counts, deploy, end } = await open();
  const failed = await deploy('api', { replicas: 3 });
  for (const id of failed) await end(id, 'failed');
  await cluster.until('api', ({ counts }) => counts.healthy === 3);

  t.same(await queues(), []);
  t.match(await getQueue('api'), { counts: NO_TASKS, recent: { started: 0, failureRate: null } });
  t.same([await counts(), await counts(callerOf('read', ['api']))], [NO_TASKS, NO_TASKS]);

  const overview = await cluster.call('getOverview');
  t.equal(Math.max(...overview.finished.failed), 0);
  t.same(
    overview.alerts.filter(({ about }) => about?.startsWith('failures')),
    [],
  );
  t.match(await cluster.call('getNode', { params: { id: 'w1' } }), {
    failureRates: [],
    recentFailures: 0,
  });

  t.same((await cluster.call('listFailures')).groups, []);
  t.match((await cluster.call('listFailures', { query: { kind: 'instance' } })).groups, [
    { kind: 'instance', count: 3 },
  ]);
});

t.test('an array of 3 is 3 jobs, also for maxPending', async (t) => {
  const { cluster, submit, end, counts, getQueue, setQueue } = await open();
  await setQueue('work', { maxPending: 3 });
  await submit('array', { array: { from: 1, to: 3 } });

  t.same(await counts(), { ...NO_TASKS, running: 3 });
  t.same((await getQueue('work')).counts, { ...NO_TASKS, running: 3 });

  for (const index of [1, 2, 3]) await end(`array:${index}`, 'succeeded');
  t.same(await counts(), { ...NO_TASKS, succeeded: 3 });
  t.match(await getQueue('work'), { counts: { succeeded: 3 }, recent: { succeeded: 3 } });
  const { succeeded } = await cluster.call('getThroughput');
  t.equal(
    succeeded.reduce((sum, count) => sum + count),
    3,
  );

  const { events } = await cluster.call('listAuditEvents', {
    query: { type: 'task.succeeded,workflow' },
  });
  t.same(events.map(({ type, id }) => `${type} ${id}`).sort(), [
    'task.succeeded array:1',
    'task.succeeded array:2',
    'task.succeeded array:3',
    'workflow.pending array',
    'workflow.succeeded array',
  ]);
});

t.test('maxPending counts the jobs of a workflow in their own queues', async (t) => {
  const { cluster, setQueue } = await open();
  await setQueue('small', { maxPending: 2 });
  const submit = (to: number) => {
    const tasks = [
      { id: 'first', run },
      { id: 'rest', run, queue: 'small', array: { from: 1, to }, dependsOn: ['first'] },
    ];
    return cluster.call('submitWorkflow', { body: { id: 'flow', tasks } });
  };

  await t.rejects(submit(3), { code: 'queueFull' });
  t.equal((await submit(2)).existing, false);
});

t.test('one failure in a chain is one error group with one failure', async (t) => {
  const { cluster, elapseAndCheck, end, list, counts } = await open();
  await cluster.call('submitWorkflow', { body: CHAIN });
  await elapseAndCheck();
  await end('chain:a', 'failed');

  for (const query of [{}, { kind: 'all' }])
    t.match((await cluster.call('listFailures', { query })).groups, [
      { count: 1, ids: ['chain:a'] },
    ]);
  const { groups } = await cluster.call('listFailures');
  t.same(await list({ fingerprint: groups[0]?.fingerprint }), ['chain:a']);

  await cluster.call('retryTask', { params: { id: 'chain' } });
  await elapseAndCheck();
  t.same(await counts(), { ...NO_TASKS, running: 1, pending: 2 });
});

t.test('the defaults of a queue are for its jobs', async (t) => {
  const { submit, get, setQueue, deploy } = await open();
  await setQueue('work', { defaults: { priority: 7 } });
  await submit('array', { array: { from: 1, to: 1 } });
  const [instance] = await deploy('work');

  const priorities = [];
  for (const id of ['array:1', 'array', instance as string])
    priorities.push((await get(id)).priority);
  t.same(priorities, [7, 0, 0]);
});

t.test('a short retention and a purge delete only jobs', async (t) => {
  const { cluster, submit, end, list, setQueue, deploy } = await open();
  await setQueue('work', { retention: { failed: 0 } });
  const [instance] = (await deploy('work')) as [string];
  await end(instance, 'failed');
  await submit('array', { array: { from: 1, to: 1 }, maxAttempts: 1 });
  await end('array:1', 'failed');

  // Even without retention, a task stays while its submit may be repeated, and until the next
  // sweep.
  await cluster.elapse(cluster.sim.leader.config.limits.retryWindowMs + 11_000);
  const failed = () => list({ kind: 'all', state: 'failed' });
  t.same(await failed(), ['array', instance]);

  const purge = async (filter: object) =>
    (await cluster.call('purgeTasks', { body: { olderThan: 0, ...filter } })).purged;
  t.same([await purge({}), await purge({ kind: 'instance' })], [0, 1]);
  t.same(await failed(), ['array']);
  t.equal(await purge({ kind: 'all' }), 1);
});

t.test('a workflow is kept for the longest retention among the queues of its jobs', async (t) => {
  const { cluster, elapseAndCheck, end, setQueue } = await open();
  const taskRetentionMs =
    cluster.sim.leader.config.limits.taskRetentionMs ?? DEFAULT_TASK_RETENTION_MS;
  await setQueue('archive', { retention: { failed: 2 * taskRetentionMs } });
  const tasks = [
    { id: 'a', run },
    { id: 'b', run, queue: 'archive', maxAttempts: 1 },
  ];

  await cluster.call('submitWorkflow', { body: { id: 'flow', tasks } });
  await elapseAndCheck();
  await end('flow:a', 'succeeded');
  await end('flow:b', 'failed');

  // Finished tasks are indexed in groups. The workflow has finished last, so its group is the last.
  const lastFinished = cluster.state.finished.heads.flatMap(({ groups }) => groups).at(-1);
  t.match(lastFinished, {
    kind: 'workflow',
    heldUntil: (lastFinished?.finishedAt ?? 0) + 2 * taskRetentionMs,
  });
});

t.test('instances are placed before jobs of any priority', async (t) => {
  for (const slots of [1, 2]) {
    const { cluster, elapseAndCheck, submit, end, get } = await open({ slots: 2 });
    for (const id of ['j1', 'j2', 'j3']) await submit(id, { priority: 1000 });

    await cluster.apply('api', { resources: { slots } });
    await cluster.until('api', ({ counts }) => counts.total === 1);
    await elapseAndCheck();

    for (const id of ['j1', 'j2'].slice(0, slots)) await end(id, 'succeeded');
    await cluster.until('api', ({ counts }) => counts.healthy === 1);
    t.equal((await get('j3')).state, 'pending');
  }
});

t.test('an instance that no node can run is an alert of its service only', async (t) => {
  const { cluster, elapseAndCheck, list } = await open();
  await cluster.apply('api', { resources: { slots: 99 } });
  await cluster.until('api', ({ blocked }) => blocked !== null);
  await elapseAndCheck();

  const { alerts, queues } = await cluster.call('getOverview');
  t.same(
    alerts.map(({ about }) => about),
    ['services/api'],
  );
  t.match(queues, { total: 0, pending: { backlog: 0 } });

  const [id] = await list({ serviceId: 'api' });
  t.match(await cluster.call('explainTask', { params: { id } }), {
    pendingReason: 'noSuchNode',
    facts: [],
  });
});

t.test('no name or label turns a job into another kind of task', async (t) => {
  const { cluster, submit, end, get, list } = await open();
  const { caller } = callerOf('admin');
  const options = { labels: { service: 'api' }, maxAttempts: 1 };
  await submit('job', options, { caller: { ...caller, name: 'service api' } });
  await end('job', 'failed');
  t.match(await get('job'), { kind: 'job', state: 'failed', submittedBy: 'service api' });

  await cluster.call('retryTask', { params: { id: 'job' } });
  await submit('marked', { run: { type: 'handler', name: '@workflow' } });
  t.same(await list(), ['job', 'marked']);
  t.same([await list({ serviceId: 'api' }), await list({ kind: 'workflow' })], [[], []]);
});
