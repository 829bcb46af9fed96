import { sameJson } from '../codec/json.js';
import type { ClusterState, ApplyContext } from '../state/state.js';
import type { Command, Outcome } from '../../model/command.js';
import { type ScheduleId, taskId } from '../../model/ids.js';
import type { TaskSpec } from '../../model/model.js';
import {
  toTriggerTime,
  NEW_SCHEDULE,
  type Schedule,
  type ScheduledRun,
  type ScheduleSpec,
  completeSchedule,
} from '../../model/schedule.js';
import { sameSpec } from './spec.js';
import { submit } from './submit.js';
import { toWallTime, toClusterTime } from '../../model/dates.js';
import { scheduleBytes } from '../state/sizes.js';
import { checkRunSpace, checkSpace } from '../state/usage.js';

type CommandOf<Type extends Command['type']> = Extract<Command, { type: Type }>;

/**
 * Creates or changes a schedule. If the trigger is unchanged, so is the next due time; so a
 * program may send its schedules at each start. With a new trigger, due times before the change
 * no longer count.
 */
export function upsertSchedule(
  { state, index }: ApplyContext,
  { schedule: requested, dueAt }: CommandOf<'upsertSchedule'>,
): Outcome {
  const spec = completeSchedule(requested);
  const existing = state.schedules.get(spec.id);
  if (existing !== undefined && sameSchedule(existing, spec))
    return { code: 'ok', revision: existing.revision };
  const spaceError = checkSpace(
    state,
    scheduleBytes(spec) - (existing === undefined ? 0 : scheduleBytes(existing)),
  );
  if (spaceError !== null) return spaceError;
  if (existing !== undefined && sameJson(existing.trigger, spec.trigger)) {
    state.schedules.put({ ...existing, ...spec, revision: index });
    recordEvent(state, spec.id, existing, existing);
    return { code: 'ok', revision: index };
  }
  if (dueAt === null) return { code: 'stale', reason: `schedule ${spec.id} was removed meanwhile` };
  const before = existing ?? { ...NEW_SCHEDULE, createdAt: state.nowMs };
  let { lastDueAt } = before;
  // Intervals are due by the cluster time, all other triggers by the date.
  const isInterval = spec.trigger.type === 'every';
  if (lastDueAt !== null && isInterval !== (existing?.trigger.type === 'every'))
    lastDueAt = (isInterval ? toClusterTime : toWallTime)(state.clockSegments, lastDueAt);
  state.schedules.put({ ...before, ...spec, dueAt, lastDueAt, exhaustedAt: null, revision: index });
  recordEvent(state, spec.id, existing, before);
  return { code: 'ok', revision: index };
}

export function removeSchedule(
  { state, index }: ApplyContext,
  { id, revision }: CommandOf<'removeSchedule'>,
): Outcome {
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (revision !== undefined && existing.revision !== revision) return changed(id);
  state.schedules.remove(id);
  recordEvent(state, id, existing, undefined);
  return { code: 'ok', revision: index };
}

export function pauseSchedule(
  { state, index }: ApplyContext,
  { id }: CommandOf<'pauseSchedule'>,
): Outcome {
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (existing.paused) return { code: 'ok', revision: index };
  state.schedules.put({ ...existing, paused: true, revision: index });
  recordEvent(state, id, existing, { paused: true });
  return { code: 'ok', revision: index };
}

/** Due times during the pause do not count as missed. */
export function resumeSchedule(
  { state, index }: ApplyContext,
  { id, revision, dueAt }: CommandOf<'resumeSchedule'>,
): Outcome {
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (!existing.paused) return { code: 'ok', revision: index };
  if (existing.revision !== revision) return changed(id);
  state.schedules.put({
    ...existing,
    paused: false,
    dueAt,
    exhaustedAt: dueAt === null ? state.nowMs : null,
    revision: index,
  });
  recordEvent(state, id, existing, { paused: false });
  return { code: 'ok', revision: index };
}

/**
 * Submits the tasks of a due schedule and sets its next due time. The revision ensures that this
 * happens once for each due time, also after a change of leader, and that the leader knew the
 * current schedule.
 */
export function runSchedule(
  context: ApplyContext,
  { id, revision, runs, missedRuns, nextDueAt }: CommandOf<'runSchedule'>,
): Outcome {
  const { state, index } = context;
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (existing.revision !== revision || existing.paused || existing.dueAt === null)
    return changed(id);
  if (existing.dueAt > toTriggerTime(existing.trigger, state.clockSegments, state.nowMs))
    return { code: 'stale', reason: `schedule ${id} is not due yet` };
  const submitted: TaskSpec[] = [];
  let done = 0;
  for (const run of runs) {
    const spaceError = checkRunSpace(state, existing);
    if (spaceError !== null && done === 0) return spaceError;
    if (spaceError !== null) break;
    const spec = submitRun(context, existing.task, run);
    if (spec !== null) submitted.push(spec);
    done++;
  }
  // Runs that did not fit stay due.
  const dueAt = runs[done]?.dueAt ?? nextDueAt;
  state.schedules.put({
    ...existing,
    dueAt,
    exhaustedAt: dueAt === null ? state.nowMs : null,
    lastDueAt: runs[done - 1]?.dueAt ?? existing.lastDueAt,
    lastTaskId: submitted.at(-1)?.id ?? existing.lastTaskId,
    submitted: existing.submitted + submitted.length,
    skipped: existing.skipped + done - submitted.length,
    missedRuns: existing.missedRuns + (done === runs.length ? missedRuns : 0),
    revision: index,
  });
  return { code: 'scheduleRun', submitted, revision: index };
}

/** Returns null if the task is skipped because the one before is still unfinished. */
function submitRun(context: ApplyContext, task: TaskSpec, run: ScheduledRun): TaskSpec | null {
  for (let count = 1; ; count++) {
    // If another task already has this id, the next free one is used.
    const spec = { ...task, id: count === 1 ? run.taskId : taskId(`${run.taskId}.${count}`) };
    const outcome = submit(context, spec);
    if (outcome.code === 'submitted') return spec;
    if (
      outcome.code !== 'taskConflict' &&
      !(outcome.code === 'existing' && outcome.taskId === spec.id)
    )
      return null;
  }
}

type Pausable = Pick<Schedule, 'paused'> | undefined;

/** Records an event; undefined means no schedule. Runs are recorded only as their tasks. */
const recordEvent = (
  { recorder }: ClusterState,
  id: ScheduleId,
  before: Pausable,
  after: Pausable,
): void => recorder.record('schedule', id, getState(before), getState(after));
const getState = (schedule: Pausable): string | null =>
  schedule === undefined ? null : schedule.paused ? 'paused' : 'active';

const notFound = (id: ScheduleId): Outcome => ({ code: 'scheduleNotFound', id });
const changed = (id: ScheduleId): Outcome => ({
  code: 'stale',
  reason: `schedule ${id} has changed meanwhile`,
});

const sameSchedule = (a: Schedule, b: ScheduleSpec): boolean =>
  a.overlap === b.overlap &&
  a.catchUp === b.catchUp &&
  sameJson(a.trigger, b.trigger) &&
  sameSpec(a.task, b.task) &&
  sameJson(a.task.headers, b.task.headers);
