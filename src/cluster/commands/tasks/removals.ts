/** Keeps `state.removals` up to date (model/tasks/removals.ts). */

import { toSchedulingQueue } from '../../../model/queue.ts';
import {
  MAX_DELETED_LOGS,
  MAX_SUCCESS_QUEUES,
  NO_REMOVALS,
} from '../../../model/tasks/removals.ts';
import { hasRule } from '../../../model/versions.ts';
import { holdsTask } from '../../codec/records.ts';
import type { ClusterState } from '../../state/state.ts';
import type { Slot } from '../../state/tasks/finished.ts';
import { replacesOthers } from '../../state/tasks/unique-keys.ts';
import { hashString } from '../../state/util/id-hash.ts';

/** Asks for an erasure. Call this before the tasks that a user has deleted leave their slots. */
export function recordDeletion(state: ClusterState, deleted: readonly Slot[]): void {
  if (!hasRule(state, 'recordedRemovals')) return;

  const logs = [...state.removals.logs];
  for (const slot of deleted) {
    if (!holdsTask(slot.state) && !slot.isDeleted) continue;
    const { options, status } = slot.getTask();
    if (options.logRetention > 0 && status.epoch > 0)
      logs.push([hashString(slot.id), status.epoch]);
  }
  state.removals = {
    ...state.removals,
    deletedRevision: state.revision,
    logs: logs.slice(-MAX_DELETED_LOGS),
  };
}

/** Call this when an upgrade brings the rule into effect. Any task may have been deleted before. */
export function beginRecordingRemovals(state: ClusterState): void {
  const { revision } = state;
  state.removals = { ...NO_REMOVALS, deletedRevision: revision, incompleteUntil: revision };
}

/** Call this before the task in the slot is removed. */
export function recordRemovedSuccess(state: ClusterState, slot: Slot): void {
  if (slot.state !== 'succeeded' || !hasRule(state, 'recordedRemovals')) return;
  if (!slot.mayReplaceOthers) return;
  const { own, submitted } = slot.getTask();
  if (own.unique === null || !replacesOthers(own.unique)) return;

  const queue = toSchedulingQueue(slot.kind, slot.queue);
  const { successes: known, incompleteUntil } = state.removals;
  const revision = Math.max(submitted.revision, known.find(([name]) => name === queue)?.[1] ?? 0);
  const successes = [...known.filter(([name]) => name !== queue), [queue, revision] as const];

  const dropped = successes.length > MAX_SUCCESS_QUEUES ? successes.shift() : undefined;
  state.removals = {
    ...state.removals,
    successes,
    incompleteUntil: Math.max(incompleteUntil, dropped?.[1] ?? 0),
  };
}
