/**
 * Workers that keep crashing, in virtual time. A registration with a new START in its incarnation
 * `WORKER.START.BOOT` plays a restart of the worker.
 */

import { computeNodeCrashAlerts } from '../../../../src/manager/alerts/nodes.ts';
import { EVERYTHING } from '../../../../src/model/access/scope.ts';
import { nodeId } from '../../../../src/model/ids.ts';
import { must } from '../../../../src/model/util/invariant.ts';
import { Cluster } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const MINUTE_MS = 60_000;

let starts = 0;
const nextStart = (worker = 'key', boot = 'boot') => `${worker}.${++starts}.${boot}`;

function crash(cluster: Cluster, times: number, id = 'n'): void {
  for (let count = 0; count < times; count++) cluster.register(id, { incarnation: nextStart() });
}

function startCluster(): Cluster {
  const cluster = new Cluster();
  cluster.register('n', { incarnation: nextStart() });
  return cluster;
}

const listAlerts = ({ state, at }: Cluster) =>
  computeNodeCrashAlerts({ state, scope: EVERYTHING, nowMs: at });

t.test('a crash is counted once, and its lost attempts say so', async (t) => {
  const cluster = startCluster();
  cluster.submit('a');
  cluster.place();

  const incarnation = nextStart();
  cluster.register('n', { incarnation });
  // The worker repeats its registration if the response is lost.
  cluster.register('n', { incarnation });

  t.same(cluster.node('n').crashes, { count: 1, latest: [cluster.at] });
  t.match(cluster.task('a').status.attempts, [{ outcome: 'lost', reason: 'the worker crashed' }]);
});

t.test('the note of a shutdown excuses only the process that has written it', async (t) => {
  const cluster = startCluster();
  cluster.submit('a');
  cluster.place();

  const stoppedIncarnation = cluster.node('n').incarnation;
  cluster.register('n', { incarnation: nextStart(), stoppedIncarnation });
  t.equal(cluster.node('n').crashes, undefined);
  t.match(cluster.task('a').status.attempts, [{ outcome: 'released' }]);

  cluster.register('n', { incarnation: nextStart(), stoppedIncarnation });
  t.equal(cluster.node('n').crashes?.count, 1);
});

t.test('a shutdown and another worker are no crashes, but a sudden reboot is', async (t) => {
  const cluster = startCluster();
  cluster.register('n', { incarnation: cluster.node('n').incarnation, stopping: true });
  cluster.register('n', { incarnation: nextStart() });
  cluster.register('n', { incarnation: nextStart('other') });
  t.equal(cluster.node('n').crashes, undefined);

  cluster.register('n', { incarnation: nextStart('other', 'secondBoot') });
  t.equal(cluster.node('n').crashes?.count, 1);
});

t.test('the alert begins at the third crash, and ends an hour after the last', async (t) => {
  const cluster = startCluster();
  crash(cluster, 2);
  t.same(listAlerts(cluster), []);

  for (let round = 0; round < 4; round++) {
    crash(cluster, 1);
    cluster.wait(25 * MINUTE_MS);
    t.match(listAlerts(cluster), [{ code: 'nodeCrashLooping', subject: 'n', level: 'bad' }]);
  }
  t.match(listAlerts(cluster), [{ text: /6 times in all, most recently 25 min ago/ }]);
  t.equal(cluster.node('n').crashes?.latest.length, 3, 'the record does not grow');

  t.same(listAlerts(cluster.wait(35 * MINUTE_MS)), []);
});

t.test('crashes that are more than half an hour apart raise no alert', async (t) => {
  const cluster = startCluster();
  for (let round = 0; round < 5; round++) crash(cluster.wait(31 * MINUTE_MS), 1);
  t.same(listAlerts(cluster), []);
});

t.test('the alerts name a few nodes, and only those that the token may see', async (t) => {
  const cluster = new Cluster();
  for (const id of ['a', 'b', 'c']) crash(cluster, 4, id);
  const { state, at } = cluster;
  cluster.node('b').queues = ['mail'];
  cluster.node('b').draining = true;

  t.match(computeNodeCrashAlerts({ state, scope: ['mail'], nowMs: at }), [
    { subject: 'b', level: 'warn' },
  ]);
  t.match(computeNodeCrashAlerts({ state, scope: EVERYTHING, nowMs: at, maxNamed: 1 }), [
    { subject: 'a' },
    { subject: null, text: 'The workers of 3 nodes keep crashing.' },
  ]);
});

const restartWorker = (sim: VirtualCluster, id: string, incarnation = nextStart()) =>
  sim.wait(sim.register(sim.leader, id, { incarnation }));

t.test('a failover forgets no crash of an idle worker', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  for (const id of ['healthy', 'sick', 'sick', 'sick']) await restartWorker(sim, id);
  await sim.elapse(1000);
  sim.crash(sim.leader);
  await sim.until(() => sim.leading !== null, 'another manager leads');
  await restartWorker(sim, 'sick');

  const { nodes } = await sim.wait(
    sim.call(sim.leader, 'listNodes', { query: { text: 'crashing' } }),
  );
  t.match(nodes, [{ id: 'sick', state: 'ready', crashes: { count: 3, isLooping: true } }]);

  const overview = await sim.wait(sim.call(sim.leader, 'getOverview', {}));
  t.same(overview.nodes.crashing, ['sick']);
  t.match(
    overview.alerts.filter(({ code }) => code === 'nodeCrashLooping'),
    [{ subject: 'sick', about: 'nodes/sick' }],
  );
});

t.test('an outage of all managers excuses only the workers that ended in it', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const countCrashes = async (id: string) =>
    (await sim.wait(sim.call(leader, 'getNode', { params: { id } }))).crashes?.count ?? 0;
  const survivor = nextStart();
  await restartWorker(sim, 'ended');
  await restartWorker(sim, 'survivor', survivor);

  sim.crash(leader);
  await sim.wait(sim.boot(leader));
  await sim.until(() => sim.leading !== null, 'the manager leads again');
  await restartWorker(sim, 'ended');
  await restartWorker(sim, 'survivor', survivor);
  t.equal(await countCrashes('ended'), 0);

  // Both nodes are lost before their workers return.
  await sim.elapse(15_000);
  for (const id of ['ended', 'survivor']) {
    await restartWorker(sim, id);
    t.equal(await countCrashes(id), 1, id);
  }
});

t.test('a worker that returns before the leader has taken over is excused too', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  await restartWorker(sim, 'n');
  for (const manager of sim.managers) sim.crash(manager);
  for (const manager of sim.managers) await sim.wait(sim.boot(manager));

  const findElected = () => sim.managers.find(({ replica }) => replica.isLeader);
  await sim.until(() => findElected() !== undefined, 'a manager has won the election');
  const elected = must(findElected(), 'a manager has won the election');
  t.equal(elected.replica.leadership, null, 'it has not applied its first entry yet');

  const askedAt = sim.scheduler.nowMs;
  await sim.wait(sim.register(elected, 'n', { incarnation: nextStart() }));
  t.ok(sim.scheduler.nowMs - askedAt < 20, 'the worker waits only for a few round trips');
  t.equal(elected.replica.state.nodes.get(nodeId('n'))?.crashes, undefined);
});
