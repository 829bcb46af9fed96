/*
 * With a large backlog, the inputs of pending tasks are only on disk, in *packs* (records with
 * several tasks each). A small command can then make `apply` read many packs. So the leader counts
 * those reads towards the size of a batch, which keeps any one batch from blocking the managers for
 * long.
 */

import type { ClusterState } from '../../cluster/state/state.ts';
import { hasTexts } from '../../cluster/state/tasks/inputs-on-disk.ts';
import { PACK_BUDGET_BYTES, PackBudget } from '../../cluster/state/tasks/pack-budget.ts';
import type { TaskId } from '../../model/ids.ts';

/** The limit of a batch, which is one value on disk and one part of a message. */
export const MAX_BATCH_BYTES = 1 << 20;

/**
 * Starting or ending a task can require reading the task's pack from disk. The returned function
 * converts the cost of that read into bytes to add to the size of the proposal. The scale is such
 * that a whole PackBudget fills one batch. Each pack counts once.
 */
export function weighPackReads({ tasks, usage }: ClusterState): (id: TaskId) => number {
  const isAllInMemory = tasks.texts.heldBytes === usage.droppableBytes;
  if (isAllInMemory) return () => 0;

  const budget = new PackBudget(tasks);
  return (id) => {
    const task = tasks.get(id);
    if (task === undefined || hasTexts(task)) return 0;
    return Math.ceil((budget.add(task) * MAX_BATCH_BYTES) / PACK_BUDGET_BYTES);
  };
}
