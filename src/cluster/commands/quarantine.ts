import { NO_RESULT } from '../../model/model.js';
import type { TaskEntry, Turn } from '../state/state.js';
import { endAttempt, lastAttempt } from './tasks.js';

/**
 * Suspects run alone for this time plus twice the time that they had run, so that each can get as
 * far again.
 */
const ALONE_MS = 60_000;
const ALONE_MS_MAX = 600_000;

const POISONOUS =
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
 * process, for example by using all memory. So each becomes a suspect, and for some minutes it runs
 * only on nodes without other tasks. A suspect that kills a worker while it runs alone fails for
 * good. If a node only fell silent, a task becomes a suspect when it is lost for the second time in
 * a row, and fails when it is lost for the third time, alone.
 */
export function loseTasks(
  turn: Turn,
  tasks: readonly TaskEntry[],
  how: LossCause,
  reason: string,
): void {
  const { nowMs } = turn.state;
  const suspects = how === 'silent' ? tasks.filter((task) => lostBefore(task, 1)) : tasks;
  let ranMs = 0;
  for (const task of suspects) ranMs += nowMs - lastAttempt(task).assignedAt;
  const convicted = new Set(
    suspects.filter(
      (task) => task.quarantinedUntil > nowMs && (how === 'restarted' || lostBefore(task, 2)),
    ),
  );
  for (const task of suspects)
    task.quarantinedUntil = nowMs + Math.min(ALONE_MS + 2 * ranMs, ALONE_MS_MAX);
  for (const task of tasks) {
    if (convicted.has(task))
      endAttempt(turn, task, 'lost', POISONOUS, { ...NO_RESULT, error: POISONOUS }, true);
    else endAttempt(turn, task, 'lost', reason, null);
  }
}

/**
 * Whether the `times` attempts before this one were lost as well. Attempts before a retry on
 * request do not count.
 */
function lostBefore({ attempts, retriedAt }: TaskEntry, times: number): boolean {
  for (let back = 2; back < 2 + times; back++) {
    const before = attempts.at(-back);
    if (before?.outcome !== 'lost' || before.assignedAt < retriedAt) return false;
  }
  return true;
}
