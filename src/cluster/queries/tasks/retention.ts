/*
 * Selects the finished tasks that a `purge` command deletes. Each finished task has a *slot*, which
 * is numbered by its `finishedSeq`. Slots are stored in *packs*, and the *head* of a pack is a
 * summary that stays in memory (state/tasks/finished.ts).
 *
 * A head has one *group* for each combination of kind, queue and state in its pack.
 */

import { type ClockSegment, downtimeSince } from '../../../model/dates.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { isKeptByHalt } from '../../state/queues/ordered-groups.ts';
import type { ClusterState } from '../../state/state.ts';
import {
  findHead,
  OR_NEWER,
  type OutcomeCounts,
  type RecordLookup,
  readPack,
  Slot,
  sumOutcomes,
  UNTIL_UNDONE,
} from '../../state/tasks/finished.ts';
import type { SlotGroup } from '../../state/tasks/pack-header.ts';

/** Limits for one command, because selecting and applying block the event loop. */
export const MAX_PURGED_TASKS = 1000;
const MAX_READ_PACKS = 64;
const MAX_CHECKED_GROUPS = 5000;

const FIRST_SEQ = 1;

/** The slots for one `purge` command. */
export interface PurgeSlice {
  /** All slots up to this finishedSeq are selected. */
  upTo: number;
  /** The selected slots after `upTo`. */
  readonly seqs: number[];
  /** The number of selected slots. */
  slots: number;
  /** The finishedSeq at which the next slice begins, or null at the end. */
  next: number | null;
}

/**
 * Selects slots to purge, oldest first, starting at the pack that contains finishedSeq `from`.
 * `isDue` is first called on a pack's summary, which has only the earliest times, so if it holds
 * for a time it must hold for all earlier ones. `accept` is called for each slot that is due.
 * A task whose undoing is outstanding is never selected, because somebody may be owed a refund.
 */
export function selectPurge(
  { finished, queues }: ClusterState,
  lookup: RecordLookup,
  from: number,
  isDue: (slot: SlotGroup) => boolean,
  accept: (slot: Slot) => boolean = () => true,
): PurgeSlice {
  const slice: PurgeSlice = { upTo: 0, seqs: [], slots: 0, next: null };
  let head = findHead(finished, from, OR_NEWER);
  // As long as no slot is left out, `upTo` alone describes the selection.
  let isPrefix = head === findHead(finished, FIRST_SEQ, OR_NEWER);

  const mayGo = (slot: SlotGroup): boolean => slot.heldUntil !== UNTIL_UNDONE && isDue(slot);
  const isNeeded = (slot: Slot): boolean =>
    isKeptByHalt(queues, slot) || (slot.kind === 'workflow' && finished.heldMembers.has(slot.id));

  let readPacks = 0;
  let checkedGroups = 0;
  for (; head !== null; head = findHead(finished, head.last + 1, OR_NEWER)) {
    const isSliceFull =
      slice.slots >= MAX_PURGED_TASKS ||
      readPacks >= MAX_READ_PACKS ||
      checkedGroups >= MAX_CHECKED_GROUPS;
    if (isSliceFull) return { ...slice, next: head.first };

    checkedGroups += head.groups.length;
    if (!head.groups.some(mayGo)) {
      isPrefix = false;
      continue;
    }

    readPacks++;
    const pack = readPack(finished, head.first, lookup);
    for (let seq = head.first; seq <= head.last; seq++) {
      const slot = new Slot(pack, seq - head.first);
      if (slot.state === 'empty') continue;
      if (!mayGo(slot) || isNeeded(slot) || !accept(slot)) {
        isPrefix = false;
        continue;
      }
      slice.slots++;
      if (isPrefix) slice.upTo = seq;
      else slice.seqs.push(seq);
    }
  }
  return slice;
}

/** Time during which all managers were down does not count, as nobody could read the task. */
export const isOlderThan = (
  clockSegments: readonly ClockSegment[],
  time: ClusterTime,
  ageMs: number,
  now: ClusterTime,
): boolean => time + ageMs <= now && time + downtimeSince(clockSegments, time) + ageMs <= now;

/**
 * How many tasks each queue has to give up so that `max` remain. The largest queues are cut to an
 * equal share. Within a queue, successes go first and failures last.
 */
export function computeExcess(
  byQueue: ReadonlyMap<string, OutcomeCounts>,
  max: number,
): Map<string, OutcomeCounts> {
  const excess = new Map<string, OutcomeCounts>();
  const queues = [...byQueue].sort(([, a], [, b]) => sumOutcomes(a) - sumOutcomes(b));
  let remaining = max;
  for (const [index, [queue, counts]] of queues.entries()) {
    const kept = Math.min(sumOutcomes(counts), Math.floor(remaining / (queues.length - index)));
    remaining -= kept;

    const over = sumOutcomes(counts) - kept;
    const succeeded = Math.min(over, counts.succeeded);
    const cancelled = Math.min(over - succeeded, counts.cancelled);
    if (over > 0) excess.set(queue, { succeeded, cancelled, failed: over - succeeded - cancelled });
  }
  return excess;
}
