/*
 * In a queue with `haltOnFailure`, a failed task keeps its place in its ordered group, so that no
 * later task starts. This is called a *halt*. This file indexes the
 * halts, and keeps the tasks that a retry would need from being purged.
 */

import type { TaskId } from '../../../model/ids.ts';
import type { Halt } from '../../../model/queue.ts';
import { addToSum } from '../../../model/util/multimap.ts';
import type { HaltEntry, QueueEntry, Queues } from '../entries.ts';
import { haltBytes } from '../sizes.ts';
import type { Slot } from '../tasks/finished.ts';
import { Heap, setHeapIndex } from '../util/heap.ts';
import { touchGroup } from './groups.ts';

const earlierFirst = (a: HaltEntry, b: HaltEntry): boolean => a.halt.groupSeq < b.halt.groupSeq;

/** Adds a new or restored halt. It marks no record as changed. */
export function indexHalt(queues: Queues, queue: QueueEntry, halt: Halt): void {
  const entry = { halt, queue, heapIndex: -1 };
  queue.halts
    .getOrInsertComputed(halt.group, () => new Heap(earlierFirst, setHeapIndex))
    .push(entry);
  queues.halts.set(halt.taskId, entry);
  countHalt(queues, entry, 1);
}

/** Ends the halt at this task, if there is one. */
export function removeHalt(queues: Queues, id: TaskId): void {
  const entry = queues.halts.get(id);
  if (entry === undefined) return;

  const { queue, halt } = entry;
  const heap = queue.halts.get(halt.group) as Heap<HaltEntry>;
  heap.remove(entry.heapIndex);
  if (heap.first === undefined) queue.halts.delete(halt.group);
  queues.halts.delete(id);
  queues.dirtyHalts.set(id, null);
  countHalt(queues, entry, -1);
}

/**
 * Accounts for a halt that begins (1) or ends (-1), and marks its group and queue, so that the end
 * of the batch checks whether they may start tasks.
 */
function countHalt(queues: Queues, { halt, queue }: HaltEntry, sign: 1 | -1): void {
  queues.bytes += sign * haltBytes(halt);
  for (const id of [halt.taskId, ...halt.needs]) addToSum(queues.keptByHalts, id, sign);

  const group = queue.groups.get(halt.group);
  if (group !== undefined) touchGroup(queues, group);
  queues.touched.add(queue);
}

/** Whether the slot's task has halted a group, or is needed for the retry of such a task. */
export const isKeptByHalt = ({ keptByHalts }: Queues, slot: Slot): boolean =>
  keptByHalts.size > 0 && slot.state !== 'retried' && keptByHalts.has(slot.id);
