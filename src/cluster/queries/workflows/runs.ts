/* Whether and when a task or array has run. The checks for rollbacks are built on these questions. */

import type { Task } from '../../../model/task.ts';
import { getEnding, getTally } from '../../../model/workflow.ts';
import { listMembers, type Reader } from './workflows.ts';

export function hasRunAfter(reader: Reader, task: Task, { status: failure }: Task): boolean {
  if (!hasBegun(reader, task)) return hasAttemptSince(reader, task, failure.finishedAt ?? 0);
  return task.status.finishedAt === null || task.status.finishedSeq > failure.finishedSeq;
}

/** An unfinished array stays pending while its elements run. */
export function hasBegun({ state: { graph } }: Reader, task: Task): boolean {
  const array = graph.workflows.get(task.id);
  if (array === undefined) return getEnding(task).hasRun;
  return array.record.ran > 0 || [...array.members].some(({ isActive }) => isActive);
}

/** A retry makes a task look as if it had not begun, but keeps the list of its attempts. */
export function hasAttemptSince(reader: Reader, task: Task, sinceMs: number): boolean {
  const { attempts, retriedAt } = task.status;
  if (task.options.kind !== 'workflow')
    return attempts.some(({ finishedAt }) => finishedAt !== null && finishedAt >= sinceMs);

  // PERF: an array that still waits for its dependencies has no elements to look for.
  const hasElements = retriedAt > 0 || !!reader.state.graph.workflows.get(task.id)?.members.size;
  return (
    hasElements &&
    listMembers(reader, task, 0).some(
      ({ task: element }) => element !== null && hasAttemptSince(reader, element, sinceMs),
    )
  );
}

/**
 * What a member had done before a retry, if its state would now hide that. For example, a refund
 * waits again, and is skipped once the retried shipment has succeeded.
 */
export function findRunBeforeRetry(reader: Reader, task: Task | null): 'succeeded' | 'ran' | null {
  if (task === null || task.status.retriedAt === 0) return null;
  const { attempts, retriedAt } = task.status;
  const { outcome, hasRun } = getEnding(task);
  const earlier = attempts.filter(({ assignedAt }) => assignedAt < retriedAt);

  const isSkipped = outcome === 'skipped';
  if (hasRun && !isSkipped) return null;
  if (earlier.some((attempt) => attempt.outcome === 'succeeded')) return 'succeeded';
  if (!isSkipped) return null;
  const isArray = task.options.kind === 'workflow';
  return (isArray ? !hasRun && hasAttemptSince(reader, task, 0) : earlier.length > 0)
    ? 'ran'
    : null;
}

export const hasFailed = (task: Task): boolean =>
  ['failed', 'cancelled'].includes(getEnding(task).outcome);

/** An array that has failed can have elements that have succeeded. */
export function hasSuccess(task: Task): boolean {
  if (task.status.finishedAt === null) return false;
  return task.options.kind === 'workflow'
    ? getTally(task).succeeded > 0
    : task.status.state === 'succeeded';
}
