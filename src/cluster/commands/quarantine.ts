import { NO_RESULT } from '../../model/model.js';
import type { TaskEntry, ApplyContext } from '../state/state.js';
import { endAttempt, lastAttempt } from './tasks.js';

/** A quarantine lasts this plus twice the tasks' run time, so that each can get as far again. */
const MIN_QUARANTINE_MS = 60_000;
const MAX_QUARANTINE_MS = 600_000;

const POISON_TASK_ERROR =
  'poisonous: the worker process ended while this task ran, and again when it ran there alone. It is not tried any more. If something else ended the worker, submit it again';

/**
 * Why a node lost its tasks without a report.
 * restarted: the same worker has started again, so its process had ended.
 * replaced: another worker serves the node. The first one may only have been disconnected.
 * silent: the network or the machine may have failed.
 */
export type LossCause = 'restarted' | 'replaced' | 'silent';

/**
 * Ends the attempts of `tasks`, which ran side by side. Any of them may have killed the worker
 * process, for example by using all memory. So each is quarantined, and for some minutes it runs
 * only on nodes without other tasks. A quarantined task that kills a worker while it runs alone
 * fails for good. If a node only fell silent, a task is quarantined when it is lost for the second
 * time in a row, and fails when it is lost for the third time, alone.
 */
export function loseTasks(
  context: ApplyContext,
  tasks: readonly TaskEntry[],
  cause: LossCause,
  reason: string,
): void {
  const { nowMs } = context.state;
  const toQuarantine = cause === 'silent' ? tasks.filter((task) => wasLostBefore(task, 1)) : tasks;
  let ranMs = 0;
  for (const task of toQuarantine) ranMs += nowMs - lastAttempt(task).assignedAt;
  const poisonTasks = new Set(
    toQuarantine.filter(
      (task) => task.quarantinedUntil > nowMs && (cause === 'restarted' || wasLostBefore(task, 2)),
    ),
  );
  for (const task of toQuarantine)
    task.quarantinedUntil = nowMs + Math.min(MIN_QUARANTINE_MS + 2 * ranMs, MAX_QUARANTINE_MS);
  for (const task of tasks) {
    if (poisonTasks.has(task))
      endAttempt(
        context,
        task,
        'lost',
        POISON_TASK_ERROR,
        { ...NO_RESULT, error: POISON_TASK_ERROR },
        true,
      );
    else endAttempt(context, task, 'lost', reason, null);
  }
}

/** Whether the `count` previous attempts were lost too, all since the last manual retry. */
function wasLostBefore({ attempts, retriedAt }: TaskEntry, count: number): boolean {
  for (let back = 2; back < 2 + count; back++) {
    const before = attempts.at(-back);
    if (before?.outcome !== 'lost' || before.assignedAt < retriedAt) return false;
  }
  return true;
}
