/**
 * A bulk change takes many requests. Each request does some of the work, and returns a cursor with
 * which the client continues. The leader keeps the change in memory between the requests, and a new
 * leader rebuilds it from the cursor.
 */
import type { BodyOf } from '../../../../protocol/http.ts';
import type { BulkRoute } from '../../../../protocol/routes/tasks.ts';
import type { BulkProgress } from '../../../../protocol/schemas/task-changes.ts';
import type { Caller } from '../../../shared/roles.ts';
import { implement } from '../../api.ts';
import { parseCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { requireLeadership } from '../read-consistency.ts';
import { planRetry } from '../run-again/retry-by-filter.ts';
import { toCancelReason } from '../tasks/cancel-reason.ts';
import { createListSource } from '../tasks/list.ts';
import { parseUpdate } from '../tasks/update.ts';
import { planCancel } from './cancel.ts';
import { BulkChange, type Planner, type Position, parseBulkPosition } from './change.ts';
import { planDelete } from './delete.ts';
import { Selection } from './selection.ts';
import { planUpdate } from './update.ts';

/** Cancel, retry, update and delete by filter (docs/decisions/code.md#bulk-changes). */
export function bulkHandlers({ replica, clock, config }: HandlersOptions) {
  const source = createListSource(replica, clock);

  function getPosition(cursor: string | undefined): Position {
    const text = parseCursor(replica, cursor);
    if (text !== null) return parseBulkPosition(text);
    // This is the first request. Note how many tasks have been queued and have finished so far, so
    // that the change can leave out the tasks that come later.
    const { revision, queuedSeq, finishedSeq, nowMs } = replica.state;
    const start = { revision, queuedSeq, finishedSeq, at: Math.floor(nowMs) };
    return { start, total: 0, changed: 0, descendants: 0 };
  }

  async function advance(
    route: BulkRoute,
    { cursor, dryRun = false, ...request }: BodyOf<BulkRoute>,
    caller: Caller | null,
    planner: Planner,
  ): Promise<BulkProgress> {
    await replica.read();
    const { bulkChanges } = requireLeadership(replica);

    const from = getPosition(cursor);
    // The key includes the caller's rights, so a cursor cannot be used to continue the bulk change
    // of another caller.
    const rights = caller && { ...caller, authorization: null };
    const key = JSON.stringify([route, request, from.start, rights]);
    const change = bulkChanges.getOrCreate(key, clock.nowMs(), () => {
      const selection = new Selection(replica, source, request.filter, caller, from.start);
      return new BulkChange(selection, planner, from, clock);
    });

    try {
      const progress = await change.advance(dryRun);
      if (progress.cursor === null) bulkChanges.delete(key);
      return progress;
    } catch (error) {
      // A slice is a batch of tasks. If its proposal has failed, the next request proposes it
      // again.
      if (!change.hasSlice) bulkChanges.delete(key);
      throw error;
    }
  }

  return implement({
    cancelTasks: ({ body }, { caller = null }) =>
      advance(
        'cancelTasks',
        body,
        caller,
        planCancel(toCancelReason(body.reason), body.force === true),
      ),

    retryTasks: async ({ body }, { caller = null }) => {
      const { dependents, fresh, abortedSteps, afterRollback } = body;

      const planner = planRetry({
        ...(dependents && { dependents }),
        ...(fresh && { fresh }),
        ...(abortedSteps && { abortedSteps }),
        ...(afterRollback && { afterRollback }),
      });
      return advance('retryTasks', body, caller, planner);
    },

    updateTasks: async ({ body }, { caller = null }) =>
      advance('updateTasks', body, caller, planUpdate(parseUpdate(replica, body))),

    deleteTasks: ({ body }, { caller = null }) =>
      advance('deleteTasks', body, caller, planDelete(config.limits.retryWindowMs)),
  });
}
