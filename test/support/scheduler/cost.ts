/** The CPU time of scheduling under a backlog that fits nowhere. */
import { gpuNode, type ReplayCluster } from './cluster.ts';

/** All GPUs are busy with the tasks `busy0`..., and each pending task asks for other memory. */
export function createBacklog(cluster: ReplayCluster, nodes: number, pending: number): void {
  for (let i = 0; i < nodes; i++) cluster.register(`n${i}`, gpuNode(1));
  for (let i = 0; i < nodes; i++) cluster.submit(`busy${i}`, { devices: { gpu: 1 } });
  cluster.place();
  for (let i = 0; i < pending; i++)
    cluster.submit(`p${i}`, {
      devices: { gpu: 1 },
      resources: { memoryMiB: 1 + ((i * 7919) % pending) },
    });
}

/** Submits, places and finishes a task that takes only a slot. */
export function runUnrelated(cluster: ReplayCluster): void {
  const id = `mail${cluster.state.revision}`;
  cluster.submit(id, { run: { type: 'handler', name: 'mail' } });
  cluster.place();
  cluster.finish(id);
}

/** The mean CPU time of `times` calls, in milliseconds. */
export function measureMs(times: number, run: (i: number) => void): number {
  const before = process.cpuUsage();
  for (let i = 0; i < times; i++) run(i);
  const { user, system } = process.cpuUsage(before);
  return (user + system) / 1000 / times;
}
