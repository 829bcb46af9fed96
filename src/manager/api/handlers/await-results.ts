import { findTask } from '../../../cluster/queries/views.js';
import { taskId } from '../../../model/ids.js';
import { FINISHED, NO_RESULT } from '../../../model/model.js';
import { canSee } from '../../../model/scope.js';
import type { SubmitResult } from '../../../protocol/schemas.js';
import type { Replica } from '../../replica/replica.js';
import { measureJson } from '../../shared/json-size.js';
import { MAX_PAGE_BYTES } from '../../shared/page-size.js';
import type { CallContext } from '../api.js';

/** How long a result waits for the other tasks of its request. */
const LINGER_MS = 20;

/**
 * Waits for submitted tasks, and adds the `result` to those that have finished. Never rejects for
 * lack of time or capacity: the tasks are committed, and the caller can ask for the others.
 */
export async function awaitResults(
  replica: Replica,
  results: SubmitResult[],
  waitMs: number,
  { caller, signal }: CallContext,
): Promise<void> {
  const unfinished = results
    .filter(({ id, error }) => error === null && replica.state.tasks.has(taskId(id)))
    .map(({ id }) => taskId(id));
  const { finished } = replica.waiters;
  const ms = unfinished.length < results.length ? Math.min(waitMs, LINGER_MS) : waitMs;
  if (unfinished.length > 0 && !finished.full) {
    await finished.waitForAll(unfinished, ms, signal, LINGER_MS);
    // One log entry can end thousands of waits.
    await replica.work.yield('request');
  }
  if (replica.isReplacing || replica.isStopping) return;
  let bytes = 0;
  for (const submitted of results) {
    if (submitted.error !== null || bytes >= MAX_PAGE_BYTES) continue;
    const task = findTask(replica.state, taskId(submitted.id), replica.finished);
    if (task === null || !canSee(caller?.queues, task.spec)) continue;
    submitted.state = task.state;
    if (!FINISHED.has(task.state)) continue;
    submitted.result = (task.result ?? NO_RESULT) as NonNullable<SubmitResult['result']>;
    bytes += measureJson(submitted.result, Number.POSITIVE_INFINITY);
  }
}
