import type { MetricsPage, Sample } from '../../metrics/page.ts';
import type { DiskUsage, NodeUsage } from '../../model/nodes/usage.ts';
import type { Replica } from '../replica/replica.ts';
import { oncePerScrape } from './samples.ts';

/** Each node has about ten series. */
const MAX_NODES = 1000;
const MEBI = 2 ** 20;

/** Adds the figures of each node. Only the leader knows what the nodes have measured. */
export function addNodeMetrics({ counter, gauge }: MetricsPage, replica: Replica): void {
  const read = oncePerScrape(() => {
    const usageByNode = [...(replica.leadership?.usage ?? [])];
    return usageByNode.sort(([a], [b]) => (a < b ? -1 : 1)).slice(0, MAX_NODES);
  });

  const limits = `on the leader only, for at most ${MAX_NODES} nodes`;
  const byNode = (name: string, help: string, getValue: (usage: NodeUsage) => number) =>
    gauge(name, `${help}; ${limits}`, ['node'], () =>
      read().map(([node, usage]): Sample => [{ node }, getValue(usage)]),
    );
  const byDisk = (name: string, help: string, field: keyof DiskUsage) =>
    gauge(name, `${help} of a node's disk for volumes or images; ${limits}`, ['node', 'disk'], () =>
      read().flatMap(([node, { disks }]) =>
        Object.entries(disks).map(([disk, space]): Sample => [{ node, disk }, space[field] * MEBI]),
      ),
    );

  byNode(
    'node_cpu_used_cores',
    "The busy cores of a node's machine or container",
    (usage) => usage.cpuMillis / 1000,
  );
  byNode(
    'node_cpu_cores',
    "All cores of a node's machine or container",
    (usage) => usage.totalCpuMillis / 1000,
  );
  byNode(
    'node_memory_used_bytes',
    "The memory in use on a node's machine or container",
    (usage) => usage.memoryMiB * MEBI,
  );
  byNode(
    'node_memory_bytes',
    "All memory of a node's machine or container",
    (usage) => usage.totalMemoryMiB * MEBI,
  );
  gauge(
    'node_worker_memory_bytes',
    `The resident memory of the process of a node's worker; ${limits}`,
    ['node'],
    () =>
      read().flatMap(([node, { worker }]): Sample[] =>
        worker === undefined ? [] : [[{ node }, worker.memoryMiB * MEBI]],
      ),
  );
  byDisk('node_disk_free_bytes', 'The free space', 'freeMiB');
  byDisk('node_disk_size_bytes', 'The size', 'totalMiB');

  counter(
    'node_crashes_total',
    `How often a node's worker has started again without having shut down; ${limits}`,
    ['node'],
    () => readCrashes(replica),
  );
}

/** A node without crashes has a series too, so that Prometheus sees its first crash as an increase. */
function readCrashes({ state, leadership }: Replica): Sample[] {
  if (leadership === null) return [];
  return Array.from(
    state.nodes.values(),
    ({ id, crashes }): Sample => [{ node: id }, crashes?.count ?? 0],
  )
    .sort(([, a], [, b]) => b - a)
    .slice(0, MAX_NODES);
}
