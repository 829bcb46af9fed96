/**
 * Which node a task gets.
 *
 * `gpuNode(gpus, cores, memoryGiB)` describes a node, and `gpus(count, cores)` a task. A
 * ReplayCluster is the real state and scheduler, without log, disk or network.
 */

import type { NodeSpec } from '../../../../src/model/node.ts';
import t from '../../../support/exact-tap.ts';
import { packageRoot } from '../../../support/package-root.ts';
import {
  gpuNode,
  loadBuild,
  ReplayCluster,
  type Request,
} from '../../../support/scheduler/cluster.ts';
import { fill } from '../../../support/scheduler/replay.ts';

const build = await loadBuild(packageRoot());
const gpus = (gpu: number, cores = 0): Request => ({
  devices: { gpu },
  resources: { cpuMillis: cores * 1000 },
});
const A100: Request = { constraints: [{ label: 'model', operator: 'in', values: ['A100'] }] };
const ofModel = (model: string, count: number) => ({ ...gpuNode(count), labels: { model } });

/** Plans once, and returns a digit for each task: '10' means that they got nodes 1 and 0. */
function place(nodes: Partial<NodeSpec>[], ...tasks: Request[]): string {
  const cluster = new ReplayCluster(build);
  for (const [i, node] of nodes.entries()) cluster.register(`${i}`, node);
  for (const [i, task] of tasks.entries()) cluster.submit(`t${i}`, task);
  return cluster
    .place()
    .map(({ nodeId }) => nodeId)
    .join('');
}

t.test('tasks with a size are packed and others spread, unless they choose', async (t) => {
  const placeTwice = (task: Request): string => place([gpuNode(8), gpuNode(8)], task, task);
  for (const task of [gpus(1), { resources: { cpuMillis: 1 } }, { resources: { memoryMiB: 1 } }])
    t.same([placeTwice(task), placeTwice({ ...task, placement: 'spread' })], ['00', '01']);
  t.same([placeTwice({}), placeTwice({ placement: 'pack' })], ['01', '00']);
});

t.test('scarce nodes are kept for the tasks that need them', async (t) => {
  const nodes = [ofModel('A100', 2), ofModel('T4', 2)];
  t.equal(place(nodes, gpus(1), { ...gpus(2), ...A100 }), '10');

  const cpu = { resources: { cpuMillis: 1000 } };
  t.equal(place([gpuNode(1, 4), gpuNode(0)], gpus(1), cpu), '01', 'a node with devices comes last');
});

t.test('free GPUs keep enough CPU to be used', async (t) => {
  // The second task would fit on node 0, but would leave no core for its two other GPUs.
  t.equal(place([gpuNode(4, 32), gpuNode(4, 64)], gpus(1, 8), gpus(1, 24)), '01');
});

t.test('CPU and memory are used up together', async (t) => {
  const nodes = Array.from({ length: 10 }, (_, i) =>
    i < 5 ? gpuNode(0, 16, 128) : gpuNode(0, 32, 64),
  );
  const tasks = Array.from({ length: 150 }, (_, i) => ({
    resources:
      i % 2 === 0 ? { cpuMillis: 2000, memoryMiB: 4096 } : { cpuMillis: 1000, memoryMiB: 8192 },
  }));
  t.equal(place(nodes, ...tasks).length, 150, 'all are placed, where a perfect packing fits 160');
});

t.test('a generated workload fills the cluster, and leaves half empty at half load', async (t) => {
  const nodes = Array.from({ length: 120 }, (_, i) => ofModel(i % 4 === 0 ? 'A100' : 'T4', 8));
  const tasks = [gpus(1, 4), gpus(1, 12), gpus(2, 16), gpus(8, 64), { ...gpus(2, 8), ...A100 }];
  const seed = 1;

  // `fill` submits random tasks until the cluster overflows. Its results are percentages of all
  // GPUs, and the index of an array is the demand so far: `[50]` is the value at half load.
  const packed = fill(new ReplayCluster(build), nodes, tasks, seed);
  const spread = fill(new ReplayCluster(build, { placement: 'spread' }), nodes, tasks, seed);

  t.ok(packed.allocatedAtFirstFailure > 98, `${packed.allocatedAtFirstFailure} %`);
  t.ok((packed.allocated[100] as number) > 98);
  t.ok((packed.onEmptyNodes[50] as number) > 48);
  t.ok(spread.allocatedAtFirstFailure < 50);
});
