/* The commands that store, pause and remove schedules. runs.ts submits their tasks. */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import { toClusterTime, toWallTime } from '../../../model/dates.ts';
import {
  completeSchedule,
  NEW_SCHEDULE,
  type Schedule,
  type ScheduleSpec,
  toTriggerTime,
} from '../../../model/schedule.ts';
import { sameJson } from '../../codec/json.ts';
import { findPendingSchedule } from '../../queries/deployments/deployments.ts';
import { getEventQueues } from '../../state/events/recorder.ts';
import { scheduleBytes } from '../../state/sizes.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { type CheckContext, checkSpace } from '../../state/usage.ts';
import { withoutArchive } from '../tasks/archives.ts';
import { sameInput, sameSpec } from '../tasks/spec.ts';
import { checkScheduledDependencies } from '../workflows/check-submit.ts';
import { catchesUpSerially, changed, notFound, skip } from './runs.ts';

type Upsert = CommandOf<'upsertSchedule'>;

/**
 * Returns why the schedule cannot be stored, or null. Adds the schedule's size to
 * `context.planned`, for the checks of the other parts of its file.
 */
export function checkScheduleUpsert(
  context: CheckContext,
  { schedule, dueAt }: Upsert,
): Outcome | null {
  const spec = completeSchedule(schedule);
  const { state, planned = { bytes: 0 } } = context;
  const existing = state.schedules.get(spec.id);

  const owner = (findPendingSchedule(state, spec.id) ?? existing)?.task.options.application;
  if (owner && owner !== spec.task.options.application) {
    const reason = `it belongs to application ${owner}: change it in the file of that application`;
    return { code: 'ownerConflict', kind: 'schedule', id: spec.id, reason };
  }
  // A command without a due time relies on the schedule being stored with this trigger already.
  if (dueAt === null && !sameJson(existing?.trigger ?? null, spec.trigger))
    return { code: 'stale', reason: `schedule ${spec.id} was removed meanwhile` };

  const bytes = scheduleBytes(spec) - (existing === undefined ? 0 : scheduleBytes(existing));
  const spaceError = checkSpace(state, bytes, planned.bytes);
  planned.bytes += bytes;
  return checkScheduledDependencies(context, spec) ?? spaceError;
}

/**
 * Creates or changes a schedule. If the trigger is unchanged, so is the next due time; so a
 * program may send its schedules at each start. With a new trigger, due times before the change
 * no longer count.
 */
export function upsertSchedule(context: ApplyContext, command: Upsert): Outcome {
  const existing = context.state.schedules.get(command.schedule.id);
  const pending = findPendingSchedule(context.state, command.schedule.id);
  // If a deployment is about to replace the schedule, even the stored definition needs the check.
  if (existing !== undefined && !pending && isScheduleStored(context, command.schedule))
    return { code: 'ok', revision: existing.revision };
  return checkScheduleUpsert(context, command) ?? storeSchedule(context, command);
}

export function isScheduleStored(context: CheckContext, spec: ScheduleSpec): boolean {
  const existing = context.state.schedules.get(spec.id);
  return existing !== undefined && sameSchedule(context, existing, completeSchedule(spec));
}

/** Applies a command that has passed `checkScheduleUpsert`. */
export function storeSchedule(context: ApplyContext, { schedule, dueAt }: Upsert): Outcome {
  const { state, index } = context;
  const spec = completeSchedule(schedule);
  const existing = state.schedules.get(spec.id);

  if (existing !== undefined && sameJson(existing.trigger, spec.trigger)) {
    // The *backlog* is the missed due times up to `missedUntil`, which have yet to be caught up.
    const keepsBacklog = existing.paused ? spec.catchUp === 'all' : catchesUpSerially(spec);
    state.schedules.put({
      ...existing,
      ...spec,
      ...(!keepsBacklog && { missedUntil: null }),
      revision: index,
    });
    recordEvent(state, spec, existing, existing);
    return { code: 'ok', revision: index };
  }

  // The schedule is new, or has a new trigger. Runs that wait under the old trigger are skipped.
  const before = existing ?? { ...NEW_SCHEDULE, createdAt: state.nowMs };
  const lastDueAt =
    existing === undefined ? before.lastDueAt : convertLastDueAt(state, existing, spec);
  state.schedules.put({
    ...before,
    ...spec,
    dueAt,
    lastDueAt,
    waitingRuns: [],
    ...(existing && { missedUntil: null, rejection: null }),
    exhaustedAt: null,
    revision: index,
  });
  recordEvent(state, spec, existing, before);
  skip(context, spec.id, 'changed', before.waitingRuns.length);
  return { code: 'ok', revision: index };
}

/**
 * The schedule's last due time by the clock of its new trigger. Intervals are due by the cluster
 * time, and all other triggers by the date.
 */
function convertLastDueAt(
  { clockSegments }: ClusterState,
  { lastDueAt, trigger }: Schedule,
  next: ScheduleSpec,
): number | null {
  const wasInterval = trigger.type === 'every';
  const isInterval = next.trigger.type === 'every';
  if (lastDueAt === null || isInterval === wasInterval) return lastDueAt;

  if (isInterval) return toClusterTime(clockSegments, lastDueAt);
  return toWallTime(clockSegments, lastDueAt);
}

export function removeSchedule(
  { state, index }: ApplyContext,
  { id, revision }: CommandOf<'removeSchedule'>,
): Outcome {
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (revision !== undefined && existing.revision !== revision) return changed(id);
  state.schedules.remove(id);
  recordEvent(state, existing, existing, undefined);
  return { code: 'ok', revision: index };
}

export function setSchedulePaused(
  { state, index }: ApplyContext,
  { type, id }: CommandOf<'pauseSchedule' | 'resumeSchedule'>,
): Outcome {
  const paused = type === 'pauseSchedule';
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);

  if (existing.paused !== paused) {
    const { rejection, catchUp, trigger, missedUntil } = existing;
    const nowMs = toTriggerTime(trigger, state.clockSegments, state.nowMs);
    // The runs that were rejected before a pause are caught up after it.
    const keepsRejectedRuns = paused && rejection && catchUp === 'all';
    const backlog = keepsRejectedRuns ? { missedUntil: missedUntil ?? nowMs } : {};
    state.schedules.update(id, { paused, ...backlog, revision: index });
    recordEvent(state, existing, existing, { paused });
  }
  return { code: 'ok', revision: index };
}

type Pausable = Pick<Schedule, 'paused'> | undefined;

/**
 * Records a change of a schedule. `before` is undefined for a new schedule, and `after` for a
 * removed schedule.
 */
const recordEvent = (
  { recorder }: ClusterState,
  { id, task }: ScheduleSpec,
  before: Pausable,
  after: Pausable,
): void => recorder.record('schedule', id, getState(before), getState(after), getEventQueues(task));

function getState(schedule: Pausable): string | null {
  if (schedule === undefined) return null;
  return schedule.paused ? 'paused' : 'active';
}

export const sameSchedule = (context: CheckContext, a: ScheduleSpec, b: ScheduleSpec): boolean =>
  a.task.options.application === b.task.options.application &&
  a.overlap === b.overlap &&
  a.catchUp === b.catchUp &&
  a.startWithin === b.startWithin &&
  sameJson(a.trigger, b.trigger) &&
  a.task.options.explicitMask === b.task.options.explicitMask &&
  sameSpec(a.task, b.task) &&
  sameInput(context, withoutArchive(a.task).input, withoutArchive(b.task).input) &&
  sameJson(a.task.own.links?.scope ?? null, b.task.own.links?.scope ?? null) &&
  sameJson(a.task.own.headers, b.task.own.headers);
