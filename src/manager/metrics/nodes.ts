import type { MetricsPage, Sample } from '../../metrics/page.js';
import type { DiskUsage, NodeUsage } from '../../model/node-usage.js';
import type { Replica } from '../replica/replica.js';
import { oncePerScrape } from './samples.js';

/** Each node has up to eight series. */
const MAX_NODES = 1000;
const MEBI = 2 ** 20;

/** Adds what the nodes have measured, which only the leader knows. */
export function addNodeMetrics({ gauge }: MetricsPage, replica: Replica): void {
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
  byDisk('node_disk_free_bytes', 'The free space', 'freeMiB');
  byDisk('node_disk_size_bytes', 'The size', 'totalMiB');
}
