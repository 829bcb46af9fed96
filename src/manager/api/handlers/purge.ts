import { holdsTask } from '../../../cluster/codec/records.js';
import { Needs } from '../../../cluster/commands/purge.js';
import { isOlderThan, type PurgeSlice, selectPurge } from '../../../cluster/queries/retention.js';
import { findTask } from '../../../cluster/queries/views.js';
import type { SlotGroup } from '../../../cluster/state/pack-header.js';
import { taskId } from '../../../model/ids.js';
import { getSelectedKind, matchesKind } from '../../../model/kind.js';
import { inScope } from '../../../model/scope.js';
import { requireQueueInScope } from '../access/roles.js';
import { implement } from '../api.js';
import type { HandlersOptions } from './options.js';
import { proposeOrThrow } from './outcomes.js';
import { requireLeadership } from './reads.js';
import { requireDuration } from './task-options.js';
import { deleteMembers } from './workflows/cascades.js';

/** The time limit of one call. If tasks remain, the caller repeats the call. */
const MAX_CALL_MS = 1000;

export function purgeHandlers({ replica, clock, config }: HandlersOptions) {
  const { retryWindowMs } = config.limits;
  return implement({
    purgeTasks: async ({ body }, { caller }) => {
      const minAgeMs = requireDuration('olderThan', body.olderThan);
      if (body.queue !== undefined) requireQueueInScope(caller, body.queue);
      await replica.read();
      const now = requireLeadership(replica).time.nowMs();
      const deadline = clock.nowMs() + MAX_CALL_MS;

      const isDue = ({ kind, queue, state, finishedAt }: SlotGroup): boolean =>
        holdsTask(state) &&
        matchesKind(getSelectedKind(body), kind) &&
        inScope(caller?.queues, queue) &&
        state === (body.state ?? state) &&
        queue === (body.queue ?? queue) &&
        isOlderThan(replica.state.clockSegments, finishedAt, minAgeMs, now);
      const selectTasks = (from: number): PurgeSlice =>
        selectPurge(replica.state, replica.finished, from, isDue);

      // Members are purged before their workflow, and keep their payloads in case it is retried.
      // This second pass selects the payloads that are no longer needed.
      const selectPayloads = (from: number): PurgeSlice => {
        const { state, finished: lookup } = replica;
        const needs = new Needs({ state, lookup });
        return selectPurge(
          state,
          lookup,
          from,
          (slot) => slot.state === 'deleted',
          (slot) => needs.hasUnusedPayload(slot),
        );
      };

      let purged = 0;
      let hasProposed = false;
      // A scoped caller skips the payload pass: a deleted task has no queue to check the scope
      // against.
      for (const select of caller?.queues ? [selectTasks] : [selectTasks, selectPayloads])
        for (let from: number | null = 1; from !== null; ) {
          requireLeadership(replica);
          const slice = select(from);
          const { upTo, seqs, slots } = slice;
          from = slice.next;
          if (slots === 0) {
            await replica.work.yield('request');
            continue;
          }

          if (hasProposed && clock.nowMs() > deadline) return { purged, more: true };
          await proposeOrThrow(replica, { type: 'purge', upTo, seqs, retryWindowMs }, caller);
          hasProposed = true;
          if (select === selectTasks) purged += slots;
        }

      return { purged, more: false };
    },

    deleteTask: async ({ params: { id } }, { caller }) => {
      const task = findTask(replica.state, taskId(id), replica.finished);
      const outcome = await proposeOrThrow(
        replica,
        { type: 'deleteTask', taskId: taskId(id), retryWindowMs },
        caller,
      );
      if (task !== null) await deleteMembers(replica, task, retryWindowMs, caller);
      return { revision: outcome.revision };
    },
  });
}
