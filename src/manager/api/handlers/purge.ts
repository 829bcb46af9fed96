import { expiredUpTo, purgeStepEnd } from '../../leadership/controllers/retention.js';
import type { ApiHandlers } from '../api.js';
import type { HandlersOptions } from './options.js';
import { proposeOne, unexpected } from './outcomes.js';
import { requireDuration } from './task-options.js';

/** The longest call. The caller repeats it for the rest. */
const MAX_CALL_MS = 1000;

export function purgeHandlers({
  replica,
  clock,
}: HandlersOptions): Pick<ApiHandlers, 'purgeTasks'> {
  return {
    purgeTasks: async ({ body: { olderThan } }, { caller }) => {
      const minAgeMs = requireDuration('olderThan', olderThan);
      const deadline = clock.nowMs() + MAX_CALL_MS;
      let purged = 0;
      while (true) {
        const { leadership, state } = replica;
        if (leadership === null) throw replica.noLeader();
        const { purgedSeq } = state.finished;
        const maxSeq = purgeStepEnd(state);
        const upTo = expiredUpTo(
          state,
          (key) => replica.storagePort.getState(key),
          minAgeMs,
          leadership.time.nowMs(),
          maxSeq,
        );
        if (upTo <= purgedSeq) return { purged, more: false };
        if (clock.nowMs() > deadline) return { purged, more: true };
        const outcome = await proposeOne(replica, { type: 'purge', upTo }, caller);
        if (outcome.code !== 'ok') throw unexpected(outcome);
        purged += upTo - purgedSeq;
      }
    },
  };
}
