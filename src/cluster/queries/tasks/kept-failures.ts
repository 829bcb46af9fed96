/*
 * The work of a failed job or workflow was never done, so by default such a task outlives the
 * retention. These *kept failures* need a bound of their own. Otherwise they would fill the limit
 * on finished tasks, new successes would vanish at once, and a repeated id would run twice.
 */

import { toSchedulingQueue } from '../../../model/queue.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { isComplete, workflowOf } from '../../../model/workflow.ts';
import { getQueueSettings } from '../../state/queues/table.ts';
import type { ClusterState } from '../../state/state.ts';
import { type OutcomeCounts, readPack, type Slot } from '../../state/tasks/finished.ts';
import { getCountedSlot, headBytes, type SlotGroup } from '../../state/tasks/pack-header.ts';
import type { Reader } from '../workflows/workflows.ts';

const lacksRetention = ({ queues }: ClusterState, queue: string): boolean =>
  getQueueSettings(queues, queue).retention.failed === null;

/** Whether these are failed jobs or workflows whose queue sets no retention for failures. */
export const isKeptFailure = (state: ClusterState, slot: SlotGroup): boolean =>
  slot.state === 'failed' &&
  (slot.kind === 'job' || slot.kind === 'workflow') &&
  lacksRetention(state, slot.queue);

/**
 * A failed member cannot be retried without its workflow. So the workflow must stay even if it has
 * succeeded because of `allowFailure`, or if the queue of its first member, under which it counts,
 * lets failures expire. The workflow of a task's children stays only for as long as its owner needs it.
 */
export function hasKeptMembers(state: ClusterState, slot: Slot): boolean {
  if (slot.kind !== 'workflow' || slot.state === 'cancelled') return false;
  const task = slot.getTask();
  const isOptionalWork = slot.state === 'succeeded' && task.own.links?.owner !== undefined;
  if (isComplete(task) || isOptionalWork) return false;

  const uses = workflowOf(task)?.uses ?? [];
  return uses.some(({ queue }) => lacksRetention(state, queue));
}

export interface KeptFailures {
  readonly byQueue: Map<string, OutcomeCounts>;
  /** The heap that the summaries of their packs take. */
  readonly headBytes: number;
}

/**
 * Counts the kept failures that finished at a time for which `isOld` holds. PERF: packs are in the
 * order of time, so only the one pack that has both old and new tasks is read.
 */
export function countKeptFailures(
  { state, lookup }: Reader,
  isOld: (finishedAt: ClusterTime) => boolean,
): KeptFailures {
  const byQueue = new Map<string, OutcomeCounts>();
  let bytes = 0;

  for (const head of state.finished.heads) {
    if (!isOld(head.fromMs)) break;
    let groups = head.groups.filter((group) => isKeptFailure(state, group));
    if (groups.length === 0) continue;
    bytes += headBytes(head);

    if (!isOld(head.untilMs)) {
      const { header } = readPack(state.finished, head.first, lookup);
      const slots = header.ids.map((_, offset) => getCountedSlot(header, offset));
      groups = slots.filter((slot) => isKeptFailure(state, slot) && isOld(slot.finishedAt));
    }
    for (const { kind, queue, removable } of groups)
      byQueue.getOrInsertComputed(toSchedulingQueue(kind, queue), createCounts).failed += removable;
  }
  return { byQueue, headBytes: bytes };
}

const createCounts = (): OutcomeCounts => ({ succeeded: 0, failed: 0, cancelled: 0 });
