/**
 * What the leader does with the CPU and memory that workers report for their tasks.
 *
 * The workers are fakes, and time is virtual. `callerOf(role, queues)` is a caller whose token is
 * limited to those queues.
 */
import t from '../../support/exact-tap.ts';
import {
  callerOf,
  type FakeWorker,
  ServiceCluster,
} from '../../support/services/service-cluster.ts';

/** The figures of one task. Anonymous memory excludes cached files. */
const used = (memoryMiB: number, cpuMillis = 100, anonymousMiB = memoryMiB) => ({
  cpuMillis,
  memoryMiB,
  anonymousMiB,
});
const MACHINE = { cpuMillis: 0, totalCpuMillis: 1000, memoryMiB: 0, totalMemoryMiB: 1, disks: {} };

/**
 * One worker runs the instances `first` and `second` of web, the program job and the handler mail.
 */
async function open() {
  const cluster = await ServiceCluster.withWorkers(0);
  await cluster.joinWith('w1', { capacity: { cpuMillis: 8000, memoryMiB: 8000, slots: 10 } });
  const resources = { cpu: 0.5, memory: '100MiB' };
  const { instances } = await cluster.deploy('web', { replicas: 2, resources, queue: 'shop' });
  await cluster.call('submitTask', { body: { id: 'job', run: { type: 'exec', argv: ['x'] } } });
  await cluster.call('submitTask', {
    body: { id: 'mail', run: { type: 'handler', name: 'work' } },
  });
  await cluster.elapse(500);

  /** Sends a worker's report. */
  const send = (taskUsage?: object[], node = 'w1') => {
    const { session } = cluster.workers.get(node) as FakeWorker;
    const body = { session, items: [], usage: MACHINE, ...(taskUsage && { taskUsage }) };
    return cluster.call('reportNode', { params: { id: node }, body });
  };

  /** The entry of `taskUsage` for the running attempt of a task. */
  const item = (taskId: string, figures?: object) => {
    const { attempts } = cluster.workers.get('w1') as FakeWorker;
    const { epoch } = [...attempts.values()].find((each) => each.taskId === taskId) ?? {};
    return { taskId, epoch, ...(figures && { used: figures }) };
  };

  const get = (query: object = {}, context = {}) => cluster.call('getUsage', { query }, context);
  const [first, second] = instances.map(({ id }) => id) as [string, string];
  return { cluster, send, item, get, first, second };
}

t.test('figures are sorted, summed and filtered, and never written to the log', async (t) => {
  const { cluster, send, item, get, first, second } = await open();
  const { revision } = cluster.state;
  await send([item(first, used(20)), item(second, used(70)), item('job', used(30, 900))]);
  t.equal(cluster.state.revision, revision);

  // By default, tasks are sorted by memory. A service has the sums of its two instances.
  const limits = { cpuLimitMillis: 500, memoryLimitMiB: 100 };
  t.match(await get(), {
    tasks: [
      { id: second, nodeId: 'w1', serviceId: 'web', memoryMiB: 70, ...limits, unavailable: null },
      { id: 'job', queue: 'default', cpuMillis: 900, memoryLimitMiB: null, memoryHistory: [] },
      { id: first },
      { id: 'mail', memoryMiB: null, unavailable: 'sharedProcess' },
    ],
    services: [{ id: 'web', instances: 2, measured: 2, memoryMiB: 90, memoryLimitMiB: 200 }],
  });

  t.match(await get({ order: 'cpu', limit: 1 }), { tasks: [{ id: 'job' }], total: 4 });
  t.match(await get({ queue: 'work' }), { tasks: [{ id: 'mail' }], services: [] });
  t.match(await get({ kind: 'instance', limit: 0 }), { tasks: [], total: 2 });
  t.match(await get({ nodeId: 'other' }), { total: 0 });

  const team = callerOf('read', ['default']);
  t.match(await get({}, team), { tasks: [{ id: 'job' }], total: 1, services: [] });
  t.match(await get({ nodeId: 'w1' }, team), { total: 1 });
  await t.rejects(get({ taskId: first }, team), { code: 'taskNotFound' });
  await t.rejects(get({ serviceId: 'web' }, team), { code: 'serviceNotFound' });
});

t.test('a task without figures has a reason', async (t) => {
  const { cluster, send, item, get } = await open();
  const getReason = async () => (await get({ taskId: 'job' })).tasks[0]?.unavailable;
  t.equal(await getReason(), 'notMeasuredYet');

  await send([item('job')]);
  t.equal(await getReason(), 'noControlGroup');

  await send([{ ...item('job', used(1)), epoch: 9999 }]);
  t.equal(await getReason(), 'notMeasuredYet', 'the figures of another attempt do not count');

  await cluster.join('w2', 'a');
  await send([item('job', used(1))], 'w2');
  t.equal(await getReason(), 'notMeasuredYet', 'nor do those from another node');
});

t.test('a leak shows in a bounded history, and raises an alert near the limit', async (t) => {
  const { cluster, send, item, get, first } = await open();
  const getAlerts = async (context = {}) => {
    // Alerts may be a second old.
    await cluster.elapse(1100);
    const { alerts } = await cluster.call('getAlerts', {}, context);
    return alerts.filter(({ code }) => code === 'serviceMemoryHigh');
  };

  // The instance grows to 89 of its 100 MiB, which raises no alert yet.
  for (let memoryMiB = 1; memoryMiB < 90; memoryMiB++) {
    await send([item(first, used(memoryMiB))]);
    await cluster.elapse(500);
  }
  const history = (await get({ taskId: first })).tasks[0]?.memoryHistory ?? [];
  // The history is thinned out to at most 32 points, so its last point may lag a little.
  t.ok(history.length >= 16 && history.length <= 32, `${history.length} points`);
  t.equal(history[0]?.memoryMiB, 1);
  t.ok((history.at(-1)?.memoryMiB as number) > 84);
  t.same(await getAlerts(), []);

  await send([item(first, used(99, 0, 30))]);
  t.same(await getAlerts(), [], 'cached files, as of a database, are no danger');

  await send([item(first, used(93))]);
  t.match(await getAlerts(), [
    { subject: 'web', about: 'services/web', text: /93 of its 100 MiB/ },
  ]);
  t.same(await getAlerts(callerOf('read', ['default'])), []);

  await cluster.call('restartService', { params: { id: 'web' }, body: {} });
  await cluster.elapse(60_000);
  t.same(await getAlerts(), [], 'the alert ends with its instance');
});
