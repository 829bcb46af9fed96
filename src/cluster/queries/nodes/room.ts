/* Counts how many more tasks of one kind a node could start. */

import type { NodeEntry, NodeLoad, Requirements } from '../../state/entries.ts';
import { getCapacity, getKeptFrom, getUsed, toAmounts } from '../../state/nodes/placement.ts';

/** How many such tasks fit into the free slots, CPU, memory, devices and volumes of the node. */
export function countFitting(node: NodeEntry, task: Requirements, load: NodeLoad = node): number {
  let count = Number.POSITIVE_INFINITY;
  for (const [key, amount] of Object.entries(toAmounts(task))) {
    const free = getCapacity(node, key) - getUsed(load, key) - getKeptFrom(node, task, key, amount);
    count = Math.min(count, Math.floor(free / amount));
  }
  return Math.max(0, count);
}

/** How many more tasks the `concurrency` of their handler allows on the node, or Infinity. */
export function countHandlerStarts(
  node: NodeEntry,
  { run }: Requirements,
  load: NodeLoad = node,
): number {
  if (run.type !== 'handler') return Number.POSITIVE_INFINITY;
  const max = node.capabilities?.concurrency?.[run.name];
  if (typeof max !== 'number') return Number.POSITIVE_INFINITY;
  return Math.max(0, max - (load.usedHandlers?.get(run.name) ?? 0));
}
