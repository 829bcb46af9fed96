/*
 * Suppose that a worker runs ten jobs, and its process dies. One of them may have used all memory,
 * but most crashes have another cause. So suspicion grows with each loss in a row:
 *
 *   first loss    the job runs again as usual
 *   second loss   it is quarantined: for some minutes it runs only on a node without other jobs
 *   a later one   it fails as poisonous, if the process has certainly ended while it ran alone
 *
 * An announced shutdown is no evidence. The only state is the task's `quarantinedUntil`.
 * Reasons and price: docs/decisions/tasks.md#quarantine.
 */

import { countLosses, mayRunAgain } from '../../../model/tasks/attempts.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import type { ClusterTime } from '../../../model/time.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeTask } from '../../state/tasks/change.ts';
import { lastAttempt } from './attempts.ts';
import { abandonAttempt } from './finish.ts';
import { wasLostBefore } from './next-attempt.ts';

/** A quarantine lasts this long plus twice the tasks' run time, so a crash has time to recur. */
const MIN_QUARANTINE_MS = 60_000;
const MAX_QUARANTINE_MS = 600_000;

const POISON_TASK_ERROR =
  'poisonous: this task had lost a worker before, and now the worker process ended while it ran there alone. It is not tried any more. If something else ended the worker, submit it again';

/**
 * Why a node lost its tasks without a report.
 * restarted: the same worker has started again, so its process had ended.
 * rebooted: the same worker has started again after its machine did, as after a power cut.
 * replaced: another worker serves the node. The first one may only have been disconnected.
 * silent: the network or the machine may have failed.
 * stopping: the worker had announced its shutdown, and was killed before it could report.
 */
export type LossCause = 'restarted' | 'rebooted' | 'replaced' | 'silent' | 'stopping';

/**
 * Ends the attempts of `tasks`, which ran side by side. `outageAt` is a time at which all managers
 * were down. A worker that ended together with the managers was probably ended from outside, as
 * when a single agent is killed. Such a loss does not prove that a task is poisonous.
 */
export function loseTasks(
  context: ApplyContext,
  tasks: readonly TaskEntry[],
  cause: LossCause,
  reason: string,
  outageAt: ClusterTime = 0,
): void {
  if (cause === 'stopping') {
    for (const task of tasks)
      abandonAttempt(
        context,
        task,
        mayRunAgain(task) ? 'released' : 'lost',
        `${reason} (during its shutdown)`,
      );
    return;
  }

  const { nowMs } = context.state;
  const jobs = tasks.filter((task) => isJob(task.options));
  const suspects = new Set(jobs.filter(wasLostBefore));

  let ranMs = 0;
  for (const task of suspects) ranMs += nowMs - lastAttempt(task).assignedAt;
  const quarantinedUntil = nowMs + Math.min(MIN_QUARANTINE_MS + 2 * ranMs, MAX_QUARANTINE_MS);

  for (const task of tasks) {
    // Earlier losses do not count if the task has finished a step since then.
    const isExcused = countLosses(task) === 0 || lastAttempt(task).assignedAt <= outageAt;
    const wasQuarantined = task.status.quarantinedUntil > nowMs;
    const isPoison = cause === 'restarted' && wasQuarantined && !isExcused;
    // A newly quarantined task needs an empty node, and this node is empty now. During a backoff,
    // other jobs would fill the node and outlast the quarantine, so skip the backoff.
    const delayMs = cause === 'restarted' && suspects.has(task) && !wasQuarantined ? 0 : null;

    if (suspects.has(task)) changeTask(context, task, { quarantinedUntil });
    abandonAttempt(context, task, 'lost', isPoison ? POISON_TASK_ERROR : reason, {
      nonRetryable: isPoison,
      delayMs,
    });
  }
}
