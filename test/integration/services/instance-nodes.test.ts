/**
 * A worker that runs as an instance serves a node of its own, which ends with that instance.
 *
 * The workers are fakes in virtual time, and `cluster.kill` makes one fall silent.
 */

import type { NodeId } from '../../../src/model/ids.ts';
import t from '../../support/exact-tap.ts';
import { type FakeWorker, ServiceCluster } from '../../support/services/service-cluster.ts';

/**
 * Deploys one instance. `id` is the instance, `host` is the node that it runs on, and `node` is the
 * name under which its own worker would register. `join` registers such a worker, without slots, so
 * that no instance is placed on it.
 */
async function open({ workers }: { workers: number }) {
  const cluster = await ServiceCluster.withWorkers(workers);
  const { instances } = await cluster.deploy('mail-out', {});
  const { id, nodeId: host } = instances[0] as { id: string; nodeId: string };

  const join = (name: string) => cluster.join(name, 'a', 0, { volumes: undefined });
  const getState = (name: string) => cluster.state.nodes.get(name as NodeId)?.state ?? 'removed';
  return { cluster, id, host, node: id.replace(':', '-'), join, getState };
}

t.test('the nodes of a crashed instance are removed', async (t) => {
  const { cluster, id, node, join, getState } = await open({ workers: 4 });
  const nodes = [node, `${node}-2`, `${node}-7f3a90c2`];
  for (const name of nodes) await join(name);

  for (const name of nodes) cluster.kill(name);
  await cluster.elapse(20_000);
  t.same(nodes.map(getState), ['lost', 'lost', 'lost'], 'its instance still runs');

  await cluster.crash(id);
  await cluster.elapse(6000);
  t.same(nodes.map(getState), ['removed', 'removed', 'removed']);
});

t.test('the node stays while its host is lost, and goes when the host has rebooted', async (t) => {
  const { cluster, id, host, node, join, getState } = await open({ workers: 3 });
  await join(node);
  const { attempts } = cluster.workers.get(host) as FakeWorker;

  for (const name of [host, node]) cluster.kill(name);
  await cluster.until(
    'mail-out',
    ({ instances }) => instances.every((instance) => instance.id !== id),
    120_000,
  );
  await cluster.elapse(10_000);
  t.same([host, node].map(getState), ['lost', 'lost']);

  // The host reboots: it registers as a new incarnation, without its instance.
  attempts.clear();
  await cluster.joinWith(host, { incarnation: `${host}.2` });
  await cluster.elapse(6000);
  t.equal(getState(node), 'removed');
});

t.test('the node stays while its instance is unknown', async (t) => {
  const { cluster, host, node, join, getState } = await open({ workers: 1 });
  await join(node);
  const { attempts } = cluster.workers.get(host) as FakeWorker;

  for (const name of [host, node]) cluster.kill(name);
  await cluster.elapse(30_000);
  t.match((await cluster.get('mail-out')).instances[0], { state: 'unknown' });
  t.equal(getState(node), 'lost');

  // The host reboots: it registers as a new incarnation, without its instance.
  attempts.clear();
  await cluster.joinWith(host, { incarnation: `${host}.2` });
  await cluster.elapse(6000);
  t.equal(getState(node), 'removed');
});

t.test('a machine whose name only looks like that of an instance stays lost', async (t) => {
  const { cluster, id, node, join, getState } = await open({ workers: 3 });
  // Unlike the worker in an instance, this worker declares that it can keep volumes.
  await cluster.join(node, 'a', 0);
  await cluster.crash(id);
  await cluster.elapse(1000);
  await join(`${node}-2`);

  const nodes = [node, `${node}-2`];
  for (const name of nodes) cluster.kill(name);
  await cluster.elapse(20_000);
  t.same(nodes.map(getState), ['lost', 'lost'], 'one can keep volumes, and one joined later');
});
