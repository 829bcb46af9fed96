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
const MAX_READ_BYTES = 4 << 20;
const MAX_CHECKS = 5000;

/** What one command reads. `checks` counts the small tests that need only memory. */
export interface PurgeWork {
  slots: number;
  packs: number;
  bytes: number;
  checks: number;
}

export const isPurgeFull = ({ slots, packs, bytes, checks }: PurgeWork): boolean =>
  slots >= MAX_PURGED_TASKS ||
  packs >= MAX_READ_PACKS ||
  bytes >= MAX_READ_BYTES ||
  checks >= MAX_CHECKS;

/** Whether no limit may remove the task, because a halted group or an outstanding undoing needs it. */
export const isSpared = ({ finished, queues }: ClusterState, slot: Slot): boolean =>
  slot.heldUntil === UNTIL_UNDONE ||
  isKeptByHalt(queues, slot) ||
  (slot.kind === 'workflow' && finished.heldMembers.has(slot.id));

/** How many removed tasks have left a result that other tasks need. */
export const countKept = ({ finished }: ClusterState): number =>
  finished.kept.values().reduce((sum, count) => sum + count, 0);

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
  state: ClusterState,
  lookup: RecordLookup,
  from: number,
  isDue: (slot: SlotGroup) => boolean,
  accept: (slot: Slot) => boolean = () => true,
): PurgeSlice {
  const { finished } = state;
  const slice: PurgeSlice = { upTo: 0, seqs: [], slots: 0, next: null };
  let head = findHead(finished, from, OR_NEWER);
  // As long as no slot is left out, `upTo` alone describes the selection.
  let isPrefix = head === findHead(finished, FIRST_SEQ, OR_NEWER);

  const mayGo = (slot: SlotGroup): boolean => slot.heldUntil !== UNTIL_UNDONE && isDue(slot);

  const work: PurgeWork = { slots: 0, packs: 0, bytes: 0, checks: 0 };
  for (; head !== null; head = findHead(finished, head.last + 1, OR_NEWER)) {
    work.slots = slice.slots;
    if (isPurgeFull(work)) return { ...slice, next: head.first };

    work.checks += head.groups.length;
    if (!head.groups.some(mayGo)) {
      isPrefix = false;
      continue;
    }

    const pack = readPack(finished, head.first, lookup);
    work.packs++;
    work.bytes += pack.lines.length;
    for (let seq = head.first; seq <= head.last; seq++) {
      const slot = new Slot(pack, seq - head.first);
      if (slot.state === 'empty') continue;
      if (!mayGo(slot) || isSpared(state, slot) || !accept(slot)) {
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
