/**
 * Lists failed or retrying tasks, grouped by their error. Each page groups only its own tasks, and
 * the client adds up the groups that have the same fingerprint.
 */

import { ANY_TASK, type TaskQuery } from '../../../../cluster/queries/tasks/list.ts';
import { type FailureView, failureView } from '../../../../cluster/queries/views.ts';
import { scopeOf } from '../../../../model/access/scope.ts';
import { toWallTime } from '../../../../model/dates.ts';
import type { Run, Task } from '../../../../model/task.ts';
import { type ErrorGroup, ErrorGroupTotals } from '../../../../model/tasks/error-groups.ts';
import type { ClusterTime, WallTime } from '../../../../model/time.ts';
import { implement } from '../../api.ts';
import { formatCursor, parseCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { untilConsistent } from '../read-consistency.ts';
import { taskFilter } from '../tasks/filter.ts';
import { createListSource, readViewPage, TIME_SLICE_MS } from '../tasks/list.ts';
import { describeFailure, getFingerprint, isRootFailure, withRetryCause } from './fingerprint.ts';
import { normalizeMessage } from './message.ts';

/** The most tasks in one page. */
const LIMIT = 1000;

export function failureHandlers({ replica, clock }: HandlersOptions) {
  const source = createListSource(replica, clock);
  const date = (timeMs: ClusterTime): WallTime => toWallTime(replica.state.clockSegments, timeMs);

  /** The times and the node of the filter apply to a task's latest failure. */
  const selectRetrying = ({ sinceMs, untilMs, nodeId, ...filter }: TaskQuery) => ({
    filter: { ...ANY_TASK, ...filter },
    accepts({ id }: Task): boolean {
      const cause = source.findRetryCause(id);
      if (cause === null || (nodeId !== null && cause.nodeId !== nodeId)) return false;
      return cause.failedAt >= sinceMs && cause.failedAt <= untilMs;
    },
  });

  return implement({
    listFailures: async ({ query }, { caller }) => {
      const { cursor, consistency, fingerprint, state = 'failed', ...rest } = query;
      await untilConsistent(replica, consistency);
      // `queuedSeq` marks the latest submit or retry. It must be read before the flush below.
      const { queuedSeq, clockSegments } = replica.state;
      const filter = taskFilter({ ...rest, state }, clockSegments, scopeOf(caller));

      // Unfinished tasks may be listed in the order of their records, which must be on disk for
      // that.
      if (state === 'retrying' && consistency !== 'stale') await replica.flush();
      const listOptions = {
        ...(state === 'failed' ? { filter, accepts: isRootFailure } : selectRetrying(filter)),
        fingerprint,
        limit: LIMIT,
        order: 'newest',
      } as const;
      const { tasks, next, lastScannedAt } = await readViewPage(
        (task, readPayload) =>
          withRetryCause(failureView(task, readPayload), source.findRetryCause(task.id)),
        source,
        listOptions,
        parseCursor(replica, cursor),
        queuedSeq,
      );
      // Retrying tasks are found in the order of their submits, and not of their failures.
      if (state === 'retrying') tasks.sort((a, b) => (b.finishedAt ?? 0) - (a.finishedAt ?? 0));

      const totals = new ErrorGroupTotals(LIMIT);
      let sliceStartedAt = clock.nowMs();
      for (const task of tasks) {
        if (clock.nowMs() - sliceStartedAt >= TIME_SLICE_MS) {
          await source.yieldLoop();
          sliceStartedAt = clock.nowMs();
        }
        totals.add(toGroup(task, date(task.finishedAt ?? task.submittedAt)));
      }

      return {
        groups: totals.list().map((group) => ({ ...group, error: normalizeMessage(group.sample) })),
        cursor: formatCursor(replica, next),
        lastScannedAt: lastScannedAt === null ? null : date(lastScannedAt),
      };
    },
  });
}

/** Creates an error group that contains only this task. */
function toGroup(task: FailureView, finishedAt: WallTime): ErrorGroup {
  const failure = describeFailure(task);
  const { what, chain, frame, errors, text, summary, output } = failure;
  return {
    fingerprint: getFingerprint(task, failure),
    what,
    kind: task.kind === 'instance' ? task.kind : (task.run as Run).type,
    sample: summary,
    samples: [summary],
    stack: text,
    errors,
    output,
    code: chain.find(({ code }) => code !== null)?.code ?? null,
    status: chain.find(({ status }) => status !== null)?.status ?? null,
    frame: frame?.text ?? null,
    count: 1,
    firstSeenAt: finishedAt,
    lastSeenAt: finishedAt,
    queues: [{ name: task.queue, count: 1 }],
    nodes: task.nodeId === null ? [] : [{ name: task.nodeId, count: 1 }],
    ids: [task.id],
    failedAt: [finishedAt],
  };
}
