/**
 * Deletes finished tasks at a user's request. Finished tasks are numbered in the order in which
 * they finished, and each has a slot in a stored record. A purge walks through those numbers in
 * slices, and proposes one command for each slice that has something to delete.
 */

import { holdsTask } from '../../../../cluster/codec/records.ts';
import { Needs } from '../../../../cluster/commands/tasks/purge.ts';
import {
  isOlderThan,
  type PurgeSlice,
  selectPurge,
} from '../../../../cluster/queries/tasks/retention.ts';
import type { Slot } from '../../../../cluster/state/tasks/finished.ts';
import type { SlotGroup } from '../../../../cluster/state/tasks/pack-header.ts';
import { EVERYTHING, inScope, scopeOf } from '../../../../model/access/scope.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { getSelectedKind, matchesKind } from '../../../../model/tasks/kind.ts';
import { hasRule } from '../../../../model/versions.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireQueueInScope } from '../../../shared/roles.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { proposeOrThrow } from '../propose.ts';
import { requireLeadership } from '../read-consistency.ts';

/** The time limit of one call. If tasks remain, the caller repeats the call. */
const MAX_CALL_MS = 1000;
const FIRST_FINISHED_SEQ = 1;

/**
 * Members are purged before their workflow, and keep their payloads in case the workflow is
 * retried. This selects the payloads that are no longer needed.
 */
function selectPayloads({ state, finished: lookup }: Replica, from: number): PurgeSlice {
  const needs = new Needs({ state, lookup });
  const isDeleted = (slot: SlotGroup): boolean => slot.state === 'deleted';
  return selectPurge(state, lookup, from, isDeleted, (slot) => needs.hasUnusedPayload(slot));
}

/** Selects each slice only when it is needed, from the state at that moment. */
function* walkFinished(
  replica: Replica,
  select: (from: number) => PurgeSlice,
): Iterable<PurgeSlice> {
  let from: number | null = FIRST_FINISHED_SEQ;
  while (from !== null) {
    requireLeadership(replica);
    const slice: PurgeSlice = select(from);
    from = slice.next;
    yield slice;
  }
}

export function purgeHandlers({ replica, clock, config }: HandlersOptions) {
  const { retryWindowMs } = config.limits;
  return implement({
    purgeTasks: async ({ body }, { caller }) => {
      const minAgeMs = requireDuration('olderThan', body.olderThan);
      if (body.queue !== undefined) requireQueueInScope(caller, body.queue);
      await replica.read();
      const now = requireLeadership(replica).time.nowMs();
      const deadline = clock.nowMs() + MAX_CALL_MS;

      // A SlotGroup summarizes slots that have the same kind, queue and state.
      const isDue = ({ kind, queue, state, finishedAt }: SlotGroup): boolean =>
        holdsTask(state) &&
        matchesKind(getSelectedKind(body), kind) &&
        inScope(scopeOf(caller), queue) &&
        (body.state === undefined || state === body.state) &&
        (body.queue === undefined || queue === body.queue) &&
        isOlderThan(replica.state.clockSegments, finishedAt, minAgeMs, now);

      const selectedIds = new Set<TaskId>();
      const addId = ({ id }: Slot): boolean => {
        selectedIds.add(id);
        return true;
      };
      const selectTasks = (from: number) =>
        selectPurge(replica.state, replica.finished, from, isDue, addId);
      const passes = [selectTasks];
      // A deleted task has no queue to check a scope against, so a scoped caller purges no
      // payloads.
      if (scopeOf(caller) === EVERYTHING) passes.push((from) => selectPayloads(replica, from));

      let purged = 0;
      let hasProposed = false;
      for (const select of passes) {
        // A slice has all numbers up to `upTo`, plus those in `seqs`. `slots` is their count.
        for (const { upTo, seqs, slots } of walkFinished(replica, select)) {
          if (slots === 0) {
            await replica.work.yield('request');
            continue;
          }

          // Each call deletes at least one slice, because the next call begins at the start again.
          if (hasProposed && clock.nowMs() > deadline) return { purged, more: true };
          requireLeadership(replica).nodeFailures.forgetErrors(selectedIds, replica.state);
          selectedIds.clear();

          const byUser = hasRule(replica.state, 'recordedRemovals') && ({ byUser: true } as const);
          await proposeOrThrow(
            replica,
            { type: 'purge', upTo, seqs, retryWindowMs, ...byUser },
            caller,
          );
          hasProposed = true;
          if (select === selectTasks) purged += slots;
        }
      }

      return { purged, more: false };
    },
  });
}
