import { nextWaitEndsAt } from '../../../cluster/queries/steps/due-waits.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { Alarm } from './alarm.ts';
import type { Controller, ControllerContext } from './controller.ts';

/** However many sleeps end, this controller adds at most one entry to the log in this time. */
const MIN_GAP_MS = 10;

/**
 * Proposes a `tick` at the moment when a handler's sleep, or another of its waits, runs out. The
 * timer controller does so only at the next tick of the replica, which is up to 50 ms later.
 */
export function sleepController(context: ControllerContext): Controller {
  const alarm = new Alarm(context);
  let tickedAt: ClusterTime = Number.NEGATIVE_INFINITY;

  return {
    trigger: 'iteration',
    reconcile(state, now) {
      const dueAt = Math.max(findTickTime(state), tickedAt + MIN_GAP_MS);
      if (!alarm.isDue(dueAt, now)) return [];

      tickedAt = now.cluster;
      return [{ commands: [{ type: 'tick' }] }];
    },
  };
}

function findTickTime(state: ClusterState): ClusterTime {
  const endsAt = nextWaitEndsAt(state);
  const { next } = state.histories;
  if (next === undefined) return endsAt;

  // A task that has only just begun a short sleep is about to be suspended. That report ends the
  // sleep without a tick, and can be followed by the task's assignment in the same batch.
  const isSuspended = state.tasks.get(next.taskId)?.status.suspension != null;
  return isSuspended ? endsAt : endsAt + MIN_GAP_MS;
}
