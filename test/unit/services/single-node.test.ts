/** `singleNode` keeps the services, migrations, schedules and volumes of an application together. */
import type { Service } from '../../../src/model/service.js';
import { planService } from '../../../src/scheduler/services/reconcile.js';
import t from '../../exact-tap.js';
import { nodesOf, ServiceCluster } from './helpers.js';

const one = { command: ['serve'], update: { minHealthyTime: 0 } };
const db = { ...one, volumes: [{ name: 'data' }] };
const STATELESS = { a: one, b: { ...one, replicas: 2 } };
const run = { type: 'exec', argv: ['dump'] };

const apply = (c: ServiceCluster, services: object, rest: object = {}) =>
  c.call('apply', { body: { name: 'app', singleNode: true, services, ...rest } });

/** The nodes that run anything, once all services have settled. */
async function listBusy(c: ServiceCluster): Promise<string[]> {
  await c.elapse(1000);
  for (const id of c.state.services.byId.keys()) await c.settle(id);
  return [...c.workers.values()].flatMap(({ id, attempts }) => (attempts.size > 0 ? id : []));
}

t.test('everything waits for a node that fits all of it, and runs there', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 3);
  const api = { ...one, replicas: 2, dependsOn: ['db'], beforeRollout: { command: ['migrate'] } };
  const schedules = {
    dump: { every: '1h', task: { run, volumes: [{ name: 'dumps' }] } },
    flow: { every: '1h', workflow: { tasks: [{ id: 'first', run }] } },
  };
  const { changes } = await apply(c, { db, api }, { schedules });
  t.match(changes[0]?.fit, { fits: false, detail: /^no node can run all of application app/ });
  for (const id of ['app.dump', 'app.flow'])
    await c.call('triggerSchedule', { params: { id }, body: {} });
  await c.elapse(1000);
  t.match((await c.get('app.db')).blocked, /^no node can run all/);
  await c.join('w3', 'a', 5);
  await c.until('app.api', ({ blocked }) =>
    /beforeRollout task, which is running/.test(blocked ?? ''),
  );
  const migration = c.state.services.byId.get('app.api')?.beforeRolloutTaskId as string;
  t.match(await c.call('getTask', { params: { id: migration } }), { nodeId: 'w3' });
  await c.crash(migration, 0);
  t.same(await listBusy(c), ['w3']);
  t.equal(c.workers.get('w3')?.attempts.size, 5);
});

t.test('two applications that are applied at once do not choose the same room', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 4);
  for (const name of ['app', 'other']) await apply(c, STATELESS, { name });
  t.same(await listBusy(c), ['w1', 'w2']);
  t.equal(new Set([...nodesOf(await c.get('app.a')), ...nodesOf(await c.get('app.b'))]).size, 1);
});

t.test('without data it moves as a whole, also after a restart of the manager', async (t) => {
  const c = await ServiceCluster.open(['a', 'a', 'a']);
  await apply(c, { ...STATELESS, g: { ...one, mode: 'global' } });
  t.same(await listBusy(c), ['w1']);
  const { leader } = c.sim;
  c.sim.crash(leader);
  await c.sim.wait(c.sim.boot(leader));
  await c.sim.until(() => c.sim.leading !== null, 'there is a leader');
  for (const id of ['w1', 'w2', 'w3']) await c.join(id, 'a');
  await c.call('drainNode', { params: { id: 'w1' } });
  await c.elapse(150);
  await c.call('undrainNode', { params: { id: 'w1' } });
  t.same(await listBusy(c), ['w2']);
  await c.call('removeService', { params: { id: 'app.g' } });
  await c.elapse(1000);
  c.kill('w2');
  await c.elapse(7000);
  t.same(await listBusy(c), ['w1']);
});

t.test('the field gathers a running application at its data, where it stays', async (t) => {
  const c = await ServiceCluster.open(['a', 'a', 'a']);
  const services = { ...STATELESS, db };
  await apply(c, services, { singleNode: false });
  t.equal((await listBusy(c)).length, 3);
  const home = nodesOf(await c.get('app.db'));
  await t.rejects(apply(c, { ...services, a: { ...one, replicas: 9 } }), {
    message: /cannot run all/,
  });
  t.match((await apply(c, services)).changes[0], {
    fields: [{ field: 'singleNode', after: true }],
  });
  t.same(await listBusy(c), home);
  await apply(c, { ...services, added: one });
  t.same(await listBusy(c), home);
  await c.call('drainNode', { params: { id: home[0] } });
  await c.elapse(2000);
  t.same(nodesOf(await c.get('app.a')), home);
  await apply(c, services, { singleNode: false });
  t.equal((await listBusy(c)).length, 3);
});

t.test('it is refused without a name or a service, and with data on two nodes', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  await t.rejects(apply(c, STATELESS, { name: undefined }), { message: /give the file a name/ });
  await t.rejects(apply(c, {}), { message: /needs a service/ });
  const services = { db, cache: { ...one, volumes: [{ name: 'cache' }] } };
  await apply(c, services, { singleNode: false });
  await listBusy(c);
  await t.rejects(apply(c, services), { message: /its data is on the nodes w1 and w2/ });
});

t.test('a nearly full disk is the last resort', async (t) => {
  const c = await ServiceCluster.open(['a', 'a']);
  await apply(c, { db });
  const { state } = c;
  const context = { state, nowMs: state.nowMs, outageEndedAt: 0, pausedAt: 0, loads: new Map() };
  const choose = (...low: string[]) =>
    planService(
      { ...context, isConnected: () => true, hasLowDisk: (id) => low.includes(id) },
      state.services.byId.get('app.db') as Service,
    )?.applicationNodeId;
  t.same([choose(), choose('w1'), choose('w1', 'w2')], ['w1', 'w2', 'w1']);
});
