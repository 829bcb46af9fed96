import type { Task } from './model.js';

/** Why the cluster asks a worker to stop an attempt. The attempt counts until it is reported. */
export type StopCause = 'cancelled' | 'deadline' | 'timeout';

/** Why the current attempt must stop, or null if it may run on. */
export function getStopCause({ cancelRequested, deadlineMissed, stuckAt }: Task): StopCause | null {
  if (cancelRequested) return 'cancelled';
  if (deadlineMissed) return 'deadline';
  return stuckAt > 0 ? 'timeout' : null;
}

/** The number of the task's last possible attempt. Each lost attempt adds one. */
export const attemptLimit = (
  task: Task | { readonly maxAttempts: number; readonly lostAttempts: number },
): number => ('spec' in task ? task.spec : task).maxAttempts + task.lostAttempts;
