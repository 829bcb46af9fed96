import type { NodeId, TaskId } from '../../../model/ids.ts';
import { isStepRetry, type OpenWait } from '../../../model/steps/stored-history.ts';
import type { SerializedError } from '../../../model/task.ts';
import { awaitsRetry } from '../../../model/tasks/attempts.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { headerOf, readEntry } from '../../state/steps/records.ts';
import type { Reader } from '../workflows/workflows.ts';

/** The failure after which a task waits for a retry. */
export interface RetryCause {
  /** The name of the step that has failed, or null if the attempt as a whole has. */
  readonly step: string | null;
  readonly error: string;
  /** Empty for a step, of whose error the history has only the text. */
  readonly errors: readonly SerializedError[];
  readonly failedAt: ClusterTime;
  readonly nodeId: NodeId | null;
}

/** Returns null unless the task is retrying. PERF: reads one record if a step has failed. */
export function findRetryCause(reader: Reader, id: TaskId): RetryCause | null {
  const { tasks, histories } = reader.state;
  const task = tasks.get(id);
  if (task === undefined || !task.schedulingClass.queueEntry.retrying.has(task)) return null;

  const last = task.status.attempts.at(-1);
  const nodeId = last?.nodeId ?? null;
  if (last !== undefined && awaitsRetry(task)) {
    const { reason, outcome, errors, finishedAt } = last;
    return {
      step: null,
      error: reason ?? String(outcome),
      errors,
      failedAt: finishedAt ?? 0,
      nodeId,
    };
  }

  // The attempt has not failed, so a step must have. The step's backoff is an open wait, and the
  // wait's entry in the task's history has the error.
  const { index, name } = histories.listWaits(id).findLast(isStepRetry) as OpenWait;
  const { entry, at } = readEntry(reader, headerOf(task), index);
  return { step: name, error: entry.error || 'failed', errors: [], failedAt: at, nodeId };
}
