/** Services and writers of volumes on nodes that are full of preemptible jobs. */

import { formatTaskDetail } from '../../../src/cli/lib/describe.js';
import type { ServiceDefinition } from '../../../src/protocol/schemas/services.js';
import t from '../../exact-tap.js';
import { callerOf, idsOf, nodesOf, ServiceCluster } from './helpers.js';

const run = { type: 'handler', name: 'work' };

async function fill(c: ServiceCluster): Promise<ServiceCluster> {
  for (let i = 0; i < 8; i++)
    await c.call('submitTask', { body: { id: `job-${i}`, run, preemptible: true, priority: 5 } });
  await c.elapse(500);
  return c;
}

const listStops = async (c: ServiceCluster, caller = {}) =>
  (await c.call('listAuditEvents', { query: { type: 'task.preempted' } }, caller)).events;

t.test('a replica whose node dies stops one job, which says for whom', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 2);
  const [first] = nodesOf(await c.deploy('s', {}));
  (await fill(c)).kill(first as string);
  await c.elapse(9000);
  const by = { taskId: idsOf(await c.settle('s'))[0], serviceId: 's', queue: 's' };
  const stops = await listStops(c);
  t.match(stops, [{ before: null, after: null, preemptedBy: by }]);
  const params = { id: stops[0]?.id };
  const victim = await c.call('getTask', { params });
  t.match(victim, { state: 'pending', attempt: 0, preemption: { by, count: 1 } });
  t.match(formatTaskDetail(victim, 0), /preempted.* 1 time, last for service s/);
  t.same([...c.sim.leader.replica.role.counts.preemptions], [['s', 1]]);
  const team = callerOf('read', ['work']);
  t.match(await listStops(c, team), [{ preemptedBy: null }]);
  t.match(await c.call('getTask', { params }, team), { preemption: { by: null } });
  t.match((await c.call('explainTask', { params }, team)).facts[0], /for work of another team/);
});

const KINDS: Record<string, [ServiceDefinition, stops: number]> = {
  'three replicas': [{ replicas: 3 }, 3],
  'a global service': [{ mode: 'global' }, 2],
  'a static port': [{ ports: [{ name: 'http', static: 8080 }] }, 1],
  'a new volume': [{ volumes: [{ name: 'db' }] }, 1],
  'a mount': [{ image: 'db', mounts: [{ source: '/srv', target: '/data' }] }, 1],
  'a lease': [{ exclusive: true }, 1],
};
for (const [kind, [definition, stops]] of Object.entries(KINDS))
  t.test(`${kind}: missing replicas preempt, and an update does not`, async (t) => {
    const c = await fill(await ServiceCluster.open(['a', 'a'], 2));
    c.holdsStops = true;
    await c.apply('s', definition);
    await c.elapse(6000);
    c.holdsStops = false;
    await c.settle('s');
    t.equal((await listStops(c)).length, stops);
    await c.apply('s', { ...definition, env: { V: '2' } });
    await c.elapse(7000);
    t.equal((await listStops(c)).length, stops);
  });

t.test('the new volume of an urgent job is created where it can preempt', async (t) => {
  const c = await ServiceCluster.open(['a', 'a'], 1);
  await c.call('submitTask', { body: { id: 'plain', run } });
  await fill(c);
  await c.call('submitTask', { body: { id: 'u', run, priority: 6, volumes: [{ name: 'db' }] } });
  await c.elapse(3000);
  t.match(await c.call('getTask', { params: { id: 'u' } }), { state: 'running', nodeId: 'w2' });
});
