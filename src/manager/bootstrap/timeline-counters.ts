/*
 * Every restore or recovery begins a new *timeline*, which is a period of the cluster's life. Two
 * counters must keep rising across timelines: *epochs* number the attempts of tasks, and *sessions*
 * number the registrations of workers.
 *
 * This file chooses where a timeline's counters begin. Suppose that a backup is restored at noon,
 * and the same file is restored again in the evening. The epochs of the evening must be higher than
 * those of the afternoon, but the file knows nothing about the afternoon. Only the clock can tell
 * the two restores apart, so a timeline begins at
 *
 *     (microseconds since 2026) + TIMELINE_GAP
 *
 * A cluster makes far fewer than a million assignments per second, so the counters of every earlier
 * timeline have fallen behind that number.
 *
 * The command `beginTimeline` adds TIMELINE_GAP. The time goes into the stored record to which that
 * command is applied.
 *
 * The timeline's own number is the time in seconds, so a later restore is newer wherever it is
 * made.
 *
 * Reasons: docs/decisions/cluster.md#epochs-in-a-new-timeline.
 */

import { encodeMeta, type Meta } from '../../cluster/codec/records.ts';
import { TIMELINE_GAP } from '../../cluster/commands/table.ts';
import { epoch, session } from '../../model/ids.ts';
import type { WallTime } from '../../model/time.ts';

const FIRST_DATE_MS = Date.UTC(2026, 0, 1);
/** A later date would soon give epochs of 16 digits, which some programs round. */
const LAST_DATE_MS = Date.UTC(2056, 0, 1);

/** Encodes the record of counters to which `beginTimeline` must be applied next. */
export const encodeTimelineCounters = (meta: Meta, wallMs: WallTime): Uint8Array =>
  encodeMeta({
    ...meta,
    epoch: epoch(chooseStart(meta.epoch, wallMs) - TIMELINE_GAP),
    session: session(chooseStart(meta.session, wallMs) - TIMELINE_GAP),
  });

/** Returns the first value of a counter in the new timeline, which is always above `saved`. */
export function chooseStart(saved: number, wallMs: WallTime): number {
  const nowMs = Math.floor(wallMs);
  const startByClock = (nowMs - FIRST_DATE_MS) * 1000 + TIMELINE_GAP;
  const isPlausibleDate = nowMs >= FIRST_DATE_MS && nowMs < LAST_DATE_MS;
  if (isPlausibleDate && startByClock > saved) return startByClock;

  // This clock is wrong, or the clock of an earlier restore was. The gap skips what the saved
  // timeline has used since, and the last term keeps two restores of the same backup apart.
  return saved + TIMELINE_GAP + ((nowMs * 1000) % TIMELINE_GAP);
}
