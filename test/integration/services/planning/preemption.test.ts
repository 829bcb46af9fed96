/**
 * Services and writers of volumes on nodes that are full of preemptible jobs.
 *
 * `ServiceCluster` has a real manager and fake workers (w1, w2, ...) in virtual time. `settle`
 * waits until all replicas of a service are available. `callerOf(role, queues)` is a caller whose
 * token is limited to those queues. The jobs are in the queue `work`.
 */

import { formatTaskDetail } from '../../../../src/cli/lib/text/describe.ts';
import type { ServiceDefinition } from '../../../../src/protocol/schemas/services.ts';
import t from '../../../support/exact-tap.ts';
import {
  callerOf,
  idsOf,
  nodesOf,
  ServiceCluster,
} from '../../../support/services/service-cluster.ts';

const run = { type: 'handler', name: 'work' };

async function fillWithJobs(cluster: ServiceCluster): Promise<void> {
  for (let i = 0; i < 8; i++)
    await cluster.call('submitTask', {
      body: { id: `job-${i}`, run, preemptible: true, priority: 5 },
    });
  await cluster.elapse(500);
}

const listPreemptions = async (cluster: ServiceCluster, caller = {}) =>
  (await cluster.call('listAuditEvents', { query: { type: 'task.preempted' } }, caller)).events;

t.test('a replica whose node dies preempts one job, whose view names the service', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 2 });
  const [first] = nodesOf(await cluster.deploy('s', {}));
  await fillWithJobs(cluster);

  cluster.kill(first as string);
  await cluster.elapse(9000);

  const by = { taskId: idsOf(await cluster.settle('s'))[0], serviceId: 's', queue: 's' };
  const stops = await listPreemptions(cluster);
  t.match(stops, [{ before: null, after: null, preemptedBy: by }]);

  const params = { id: stops[0]?.id };
  const victim = await cluster.call('getTask', { params });
  t.match(victim, { state: 'pending', attempt: 0, preemption: { by, count: 1 } });
  t.match(formatTaskDetail(victim, 0), /preempted.* 1 time, last for service s/);
  t.same([...cluster.sim.leader.replica.role.counts.preemptions], [['s', 1]]);

  // The job's team is not told about the service of another team.
  const team = callerOf('read', ['work']);
  t.match(await listPreemptions(cluster, team), [{ preemptedBy: null }]);
  t.match(await cluster.call('getTask', { params }, team), { preemption: { by: null } });
  t.match(
    (await cluster.call('explainTask', { params }, team)).facts[0],
    /for work of another team/,
  );
});

/** Each service, and how many jobs it preempts: one for each replica. */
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
    const cluster = await ServiceCluster.withWorkers(2, { slots: 2 });
    await fillWithJobs(cluster);

    // The preempted jobs take six seconds to stop. No further job may be preempted meanwhile.
    cluster.holdsStops = true;
    await cluster.apply('s', definition);
    await cluster.elapse(6000);
    cluster.holdsStops = false;
    await cluster.settle('s');
    t.equal((await listPreemptions(cluster)).length, stops);

    await cluster.apply('s', { ...definition, env: { V: '2' } });
    await cluster.elapse(7000);
    t.equal((await listPreemptions(cluster)).length, stops);
  });

t.test('the new volume of an urgent job is created where it can preempt', async (t) => {
  const cluster = await ServiceCluster.withWorkers(2, { slots: 1 });
  // This job takes w1, and cannot be preempted.
  await cluster.call('submitTask', { body: { id: 'plain', run } });
  await fillWithJobs(cluster);

  await cluster.call('submitTask', {
    body: { id: 'u', run, priority: 6, volumes: [{ name: 'db' }] },
  });
  await cluster.elapse(3000);
  t.match(await cluster.call('getTask', { params: { id: 'u' } }), {
    state: 'running',
    nodeId: 'w2',
  });
});
