/** Limits a change of unfinished tasks to those that were queued before the change began. */

import type { Task } from '../../../../model/task.ts';
import { COMMAND_BYTES } from '../propose.ts';
import type { Search, Selection } from './selection.ts';

/** Waits until the arrays that were submitted before the bulk change have all their elements. */
export async function* expandArrays({ replica, start }: Selection): Search {
  for (const { record, node } of replica.state.graph.workflows.values()) {
    // `node` is the array's own task. A tick is an empty command that lets the array expand
    // further.
    while (record.unexpanded > 0 && node !== null && node.queuedSeq <= start.queuedSeq) {
      await replica.propose([{ type: 'tick' }], COMMAND_BYTES);
      yield;
    }
  }
}

/**
 * Whether the task was submitted before the bulk change started, and has not been retried since.
 * Both counters are needed: a retried task keeps its old revision, and a coalesced task inherits an
 * old queuedSeq.
 */
export function wasQueuedBeforeStart(selection: Selection, task: Task): boolean {
  const { revision, queuedSeq } = selection.start;
  if (task.submitted.revision <= revision) return task.queuedSeq <= queuedSeq;

  // An element can be created long after its array was submitted, so the array's age counts.
  const { isElement, parent } = task.own.links ?? {};
  const wasRetried = task.status.retriedAt !== 0;
  if (!isElement || !parent || wasRetried) return false;
  const array = selection.find(parent);
  return array !== null && wasQueuedBeforeStart(selection, array);
}
