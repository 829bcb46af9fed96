/** A worker that runs as an instance serves a node of its own, which ends with that instance. */

import type { NodeId } from '../../../src/model/ids.js';
import t from '../../exact-tap.js';
import { type FakeWorker, ServiceCluster } from './helpers.js';

/** The nodes of instances have no slots here, so that no instance is placed on them. */
async function open(zones: string[]) {
  const cluster = await ServiceCluster.open(zones);
  const { instances } = await cluster.deploy('mail-out', {});
  const { id, nodeId: host } = instances[0] as { id: string; nodeId: string };
  const join = (name: string) => cluster.join(name, 'a', 0, { volumes: undefined });
  const getState = (name: string) => cluster.state.nodes.get(name as NodeId)?.state ?? 'removed';
  return { cluster, id, host, node: id.replace(':', '-'), join, getState };
}

t.test('the nodes of a crashed instance are removed', async (t) => {
  const { cluster, id, node, join, getState } = await open(['a', 'a', 'a', 'a']);
  const nodes = [node, `${node}-2`, `${node}-7f3a90c2`];
  for (const each of nodes) await join(each);
  for (const each of nodes) cluster.kill(each);
  await cluster.elapse(20_000);
  t.same(nodes.map(getState), ['lost', 'lost', 'lost'], 'its instance still runs');
  await cluster.crash(id);
  await cluster.elapse(6000);
  t.same(nodes.map(getState), ['removed', 'removed', 'removed']);
});

t.test('the node stays while its host is lost, and goes when the host has rebooted', async (t) => {
  const { cluster, id, host, node, join, getState } = await open(['a', 'a', 'a']);
  await join(node);
  const { attempts } = cluster.workers.get(host) as FakeWorker;
  for (const each of [host, node]) cluster.kill(each);
  await cluster.until(
    'mail-out',
    ({ instances }) => instances.every((each) => each.id !== id),
    120_000,
  );
  await cluster.elapse(10_000);
  t.same([host, node].map(getState), ['lost', 'lost']);
  attempts.clear();
  await cluster.join(host, 'a', 10, { incarnation: `${host}.2` });
  await cluster.elapse(6000);
  t.equal(getState(node), 'removed');
});

t.test('the node stays while its instance is unknown', async (t) => {
  const { cluster, host, node, join, getState } = await open(['a']);
  await join(node);
  const { attempts } = cluster.workers.get(host) as FakeWorker;
  for (const each of [host, node]) cluster.kill(each);
  await cluster.elapse(30_000);
  t.match((await cluster.get('mail-out')).instances[0], { state: 'unknown' });
  t.equal(getState(node), 'lost');
  attempts.clear();
  await cluster.join(host, 'a', 10, { incarnation: `${host}.2` });
  await cluster.elapse(6000);
  t.equal(getState(node), 'removed');
});

t.test('a machine whose name only looks like that of an instance stays lost', async (t) => {
  const { cluster, id, node, join, getState } = await open(['a', 'a', 'a']);
  await cluster.join(node, 'a', 0);
  await cluster.crash(id);
  await cluster.elapse(1000);
  await join(`${node}-2`);
  const nodes = [node, `${node}-2`];
  for (const each of nodes) cluster.kill(each);
  await cluster.elapse(20_000);
  t.same(nodes.map(getState), ['lost', 'lost'], 'one can keep volumes, and one joined later');
});
