import { EXPLICIT_LOST_ATTEMPTS } from '../../model/attempts.js';
import type { CommandOf, Outcome } from '../../model/command.js';
import { toClusterTime, toWallTime } from '../../model/dates.js';
import { type ScheduleId, type TaskId, taskId } from '../../model/ids.js';
import { type FullSpec, TASK_OPTIONS, type Task, type TaskSpec } from '../../model/model.js';
import {
  completeSchedule,
  getWaitingRun,
  isBacklog,
  isRunOf,
  MAX_CATCH_UP_RUNS,
  NEW_SCHEDULE,
  type Schedule,
  type ScheduledRun,
  type ScheduleSpec,
  type SkipReason,
  toTriggerTime,
  usesClusterTime,
} from '../../model/schedule.js';
import { withOptions } from '../../model/spec.js';
import { sameJson } from '../codec/json.js';
import { getEventQueues } from '../state/event-recorder.js';
import { findFinished } from '../state/finished.js';
import { appendOutcome } from '../state/schedules.js';
import { scheduleBytes } from '../state/sizes.js';
import type { ApplyContext, ClusterState } from '../state/state.js';
import { scopedKey } from '../state/unique-keys.js';
import { type CheckContext, checkRunSpace, checkSpace } from '../state/usage.js';
import { checkScheduledDependencies } from './links.js';
import { sameInput, sameSpec } from './spec.js';
import { submit } from './submit.js';
import { cancel } from './tasks.js';

type Upsert = CommandOf<'upsertSchedule'>;

/** A single run that is later than this counts as missed. */
const MISSED_AFTER_MS = 5000;
/** The delay before a rejected run is submitted again. It doubles with each rejection. */
const MIN_RETRY_MS = 250;
const MAX_RETRY_MS = 10_000;
/** Limits the work of one command. Further commands cancel the rest. */
const MAX_REPLACED_RUNS = 1000;

/** Returns why the schedule cannot be stored, or null. */
export function checkScheduleUpsert(
  context: CheckContext,
  { schedule, dueAt }: Upsert,
): Outcome | null {
  const spec = completeSchedule(schedule);
  const { state, planned = { bytes: 0 } } = context;
  const existing = state.schedules.get(spec.id);

  const owner = existing?.task.options.application;
  if (owner && owner !== spec.task.options.application) {
    const reason = `it belongs to application ${owner}: change it in the file of that application`;
    return { code: 'ownerConflict', kind: 'schedule', id: spec.id, reason };
  }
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
  if (existing !== undefined && isScheduleStored(context, command.schedule))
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

  const before = existing ?? { ...NEW_SCHEDULE, createdAt: state.nowMs };
  let { lastDueAt } = before;
  // Intervals are due by the cluster time, all other triggers by the date.
  const isInterval = spec.trigger.type === 'every';
  if (lastDueAt !== null && isInterval !== (existing?.trigger.type === 'every'))
    lastDueAt = (isInterval ? toClusterTime : toWallTime)(state.clockSegments, lastDueAt);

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
    const backlog = paused &&
      rejection &&
      catchUp === 'all' && { missedUntil: missedUntil ?? nowMs };
    state.schedules.update(id, { paused, ...backlog, revision: index });
    recordEvent(state, existing, existing, { paused });
  }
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
  if (existing.revision !== revision || existing.dueAt === null) return changed(id);
  const nowMs = toTriggerTime(existing.trigger, state.clockSegments, state.nowMs);
  if (existing.dueAt > nowMs) return { code: 'stale', reason: `schedule ${id} is not due yet` };

  const { paused, overlap, missedUntil = null } = existing;
  const spaceError = paused || runs.length === 0 ? null : checkRunSpace(state, existing);
  if (spaceError !== null) return spaceError;

  const wasMissed = runs.length > 1 || nowMs - existing.dueAt > MISSED_AFTER_MS;
  const isSerial =
    wasMissed && catchesUpSerially(existing) && existing.waitingRuns.length < MAX_CATCH_UP_RUNS;

  const submitted: FullSpec[] = [];
  const waitingRuns = [...existing.waitingRuns];
  let done = 0;
  let isRejected = false;
  for (const run of runs) {
    if (paused) skip(context, id, 'paused');
    else if (missedUntil === null ? isSerial : isBacklog(existing, run.dueAt))
      waitingRuns.push(run.dueAt);
    else if (missedUntil !== null || (waitingRuns.length > 0 && overlap !== 'allow'))
      skip(context, id, 'overlap');
    else if (awaitKeylessRuns(context, existing)) {
      if (overlap === 'skip') skip(context, id, 'overlap');
      else waitingRuns.push(run.dueAt);
    } else if (checkRunSpace(state, existing) !== null) break;
    else {
      const result = submitRun(context, existing, run);
      if (!('code' in result)) submitted.push(result);
      else if (getSkipReason(result) === 'rejected') isRejected = true;
      else skip(context, id, getSkipReason(result));
    }
    if (isRejected) break;
    done++;
  }

  const missed = done === runs.length || isRejected ? missedRuns : 0;
  skip(context, id, paused ? 'paused' : existing.rejection ? 'rejected' : 'missed', missed);

  // Runs that did not fit stay due.
  const dueAt = runs[done]?.dueAt ?? nextDueAt;
  const isBehind = dueAt !== null && dueAt <= nowMs;
  const overflows = isSerial && waitingRuns.length >= MAX_CATCH_UP_RUNS;
  state.schedules.update(id, {
    missedUntil: isBehind ? (missedUntil ?? (overflows ? nowMs : null)) : null,
    dueAt,
    waitingRuns,
    exhaustedAt: dueAt === null ? state.nowMs : null,
    runsSinceSuccess: existing.runsSinceSuccess + (paused ? 0 : done + missed),
    ...(existing.rejection && (done > 0 || !isRejected) && { rejection: null }),
    revision: index,
  });

  if (isRejected) retryLater(context, id, nextDueAt);
  return { code: 'scheduleRun', submitted, revision: index };
}

const catchesUpSerially = ({ catchUp, overlap }: ScheduleSpec): boolean =>
  catchUp === 'all' && overlap !== 'allow';

/** Lets a rejected run wait, but not beyond the next due time, which would then be late too. */
function retryLater(
  { state, index }: ApplyContext,
  id: ScheduleId,
  nextDueAt: number | null,
): void {
  const schedule = state.schedules.get(id) as Schedule;
  const nowMs = usesClusterTime(schedule)
    ? (state.nowMs as number)
    : toWallTime(state.clockSegments, state.nowMs);

  const count = schedule.rejection?.count ?? 0;
  let retryAt = nowMs + Math.min(MIN_RETRY_MS * 2 ** count, MAX_RETRY_MS);
  if (nextDueAt !== null && nextDueAt > nowMs) retryAt = Math.min(retryAt, nextDueAt);

  const isKnown = schedule.recentOutcomes.at(-1) === 'rejected';
  state.schedules.update(id, {
    rejection: { count: count + 1, retryAt },
    recentOutcomes: isKnown ? schedule.recentOutcomes : appendOutcome(schedule, 'rejected'),
    revision: index,
  });
}

/** Submits the oldest of the missed runs that must not overlap. */
export function catchUpSchedule(
  context: ApplyContext,
  { id, run }: CommandOf<'catchUpSchedule'>,
): Outcome {
  const { state, index } = context;
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (getWaitingRun(existing) !== run.dueAt || awaitKeylessRuns(context, existing))
    return changed(id);

  const result = submitRun(context, existing, run);
  if ('code' in result) {
    if (result.code === 'stateFull') return result;
    // An earlier run was retried and holds the unique key. The schedule waits until it finishes.
    const holder = result.code === 'uniqueConflict' ? state.tasks.get(result.holder) : undefined;
    if (holder !== undefined && isRunOf(existing, holder)) {
      state.schedules.update(id, { activeTaskId: holder.id });
      return changed(id);
    }
    if (getSkipReason(result) === 'rejected') {
      retryLater(context, id, null);
      return { code: 'scheduleRun', submitted: [], revision: index };
    }
    skip(context, id, getSkipReason(result));
  }

  state.schedules.update(id, {
    waitingRuns: existing.waitingRuns.slice(1),
    ...(existing.rejection && { rejection: null }),
    revision: index,
  });
  return { code: 'scheduleRun', submitted: 'code' in result ? [] : [result], revision: index };
}

/** Submits a task at once, even during a pause. Returns the submit's outcome if it adds none. */
export function triggerSchedule(
  context: ApplyContext,
  { id, taskId }: CommandOf<'triggerSchedule'>,
): Outcome {
  const { state, lookup } = context;
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);

  // Recognize a repeated trigger here. `submit` could see a conflict, because the first trigger may
  // have given the task other dependencies.
  const known = state.tasks.get(taskId) ?? findFinished(state.finished, taskId, lookup);
  if (known?.options.scheduleId === id)
    return {
      code: 'existing',
      taskId,
      state: known.status.state,
      revision: known.submitted.revision,
    };

  const earlier = findKeylessRuns(state, existing).map((task) => task.id);
  const { unique, links } = existing.task.own;
  if (unique !== null && earlier.length > (existing.overlap === 'replace' ? MAX_REPLACED_RUNS : 0))
    return { code: 'uniqueConflict', taskId, key: unique.key, holder: earlier[0] as TaskId };

  // The new run shares no key with the runs that it replaces, so it waits for them by dependencies.
  const dependsOn = [
    ...(links?.dependsOn ?? []),
    ...earlier.map((id) => ({ id, on: 'finished' }) as const),
  ];
  const spec = withOptions(
    { ...existing.task, id: taskId },
    { scheduleId: id, links: earlier.length === 0 ? links : { ...links, dependsOn } },
  );

  const outcome = submit(context, spec);
  if (outcome.code !== 'submitted') return outcome;
  awaitKeylessRuns(context, existing);
  recordSubmit(context, id, taskId, existing.lastDueAt);
  return { code: 'scheduleRun', submitted: [spec], revision: context.index };
}

/**
 * A unique key keeps the runs of a schedule apart. Returns the unfinished runs that lack this key,
 * because they were submitted under another `overlap` or to another queue. The oldest comes first.
 */
function findKeylessRuns({ schedules }: ClusterState, schedule: Schedule): Task[] {
  const keyOf = (spec: TaskSpec) => spec.own.unique && scopedKey(spec, spec.own.unique.key);
  const key = keyOf(schedule.task);
  return schedules.findOverlapping(schedule).filter((task) => keyOf(task) !== key);
}

/**
 * Returns whether any run without the schedule's key is still unfinished. With `overlap: replace`,
 * those runs are cancelled first.
 */
function awaitKeylessRuns(context: ApplyContext, schedule: Schedule): boolean {
  const { tasks, schedules } = context.state;
  const all = findKeylessRuns(context.state, schedule);
  if (all.length === 0) return false;

  const runs = all.slice(0, MAX_REPLACED_RUNS);
  if (schedule.overlap === 'replace')
    for (const { id } of runs) cancel(context, id, `replaced by a run of schedule ${schedule.id}`);

  const activeTaskId = runs.find(({ id }) => tasks.has(id))?.id ?? null;
  schedules.update(schedule.id, { activeTaskId });
  return activeTaskId !== null || all.length > runs.length;
}

/** Returns the new task, or the outcome that rejected it. */
function submitRun(
  context: ApplyContext,
  { id, task, trigger, startWithin }: Schedule,
  run: ScheduledRun,
): FullSpec | Outcome {
  const dueAt =
    trigger.type === 'every' ? run.dueAt : toClusterTime(context.state.clockSegments, run.dueAt);
  const startDeadline = startWithin ? dueAt + startWithin : 0;

  for (let count = 1; ; count++) {
    // If another task already has this id, the next free one is used.
    const runId = count === 1 ? run.taskId : taskId(`${run.taskId}.${count}`);
    const spec = withOptions({ ...task, id: runId }, { scheduleId: id, startDeadline });
    const outcome = submit(context, spec);
    if (outcome.code === 'submitted') {
      recordSubmit(context, id, runId, run.dueAt);
      return spec;
    }

    const isIdTaken =
      outcome.code === 'taskConflict' || (outcome.code === 'existing' && outcome.taskId === runId);
    if (!isIdTaken) return outcome;
  }
}

function recordSubmit(
  { state: { schedules } }: ApplyContext,
  id: ScheduleId,
  lastTaskId: TaskId,
  lastDueAt: number | null,
): void {
  const submitted = (schedules.get(id) as Schedule).submitted + 1;
  schedules.update(id, { submitted, lastDueAt, lastTaskId, activeTaskId: lastTaskId });
}

function getSkipReason({ code }: Outcome): SkipReason {
  if (code === 'deadlineExceeded') return 'expired';
  return code === 'uniqueConflict' || code === 'existing' ? 'overlap' : 'rejected';
}

/** Reports due times that get no task. Their events hold the reason in place of a former state. */
function skip(
  { state, events }: ApplyContext,
  id: ScheduleId,
  reason: SkipReason,
  count = 1,
): void {
  if (count === 0) return;

  const schedule = state.schedules.get(id) as Schedule;
  const counter = reason === 'missed' ? 'missedRuns' : 'skipped';
  state.schedules.update(id, {
    [counter]: schedule[counter] + count,
    recentOutcomes: appendOutcome(schedule, reason),
  });

  for (let recorded = 0; recorded < Math.min(count, MAX_CATCH_UP_RUNS); recorded++)
    state.recorder.record('schedule', id, reason, 'skipped', getEventQueues(schedule.task));
  events.push({ type: 'runsSkipped', reason, count });
}

type Pausable = Pick<Schedule, 'paused'> | undefined;

/** Records an event; undefined means no schedule. Runs are recorded only as their tasks. */
const recordEvent = (
  { recorder }: ClusterState,
  { id, task }: ScheduleSpec,
  before: Pausable,
  after: Pausable,
): void => recorder.record('schedule', id, getState(before), getState(after), getEventQueues(task));
const getState = (schedule: Pausable): string | null =>
  schedule === undefined ? null : schedule.paused ? 'paused' : 'active';

const notFound = (id: ScheduleId): Outcome => ({ code: 'scheduleNotFound', id });
const changed = (id: ScheduleId): Outcome => ({
  code: 'stale',
  reason: `schedule ${id} has changed meanwhile`,
});

/**
 * Whether two specs set the same options explicitly. A schedule from before cluster version 2 has
 * not recorded that `maxLostAttempts` was explicit. Programs save their schedules at each start,
 * and that alone must not end such a schedule's at-most-once behaviour, so this difference is
 * ignored. It does count if the stored value is the default, because the user may just have added
 * the option.
 */
const sameExplicitOptions = ({ options: stored }: FullSpec, { options }: FullSpec): boolean =>
  options.explicitMask === stored.explicitMask ||
  (options.explicitMask === (stored.explicitMask | EXPLICIT_LOST_ATTEMPTS) &&
    stored.maxLostAttempts !== TASK_OPTIONS.maxLostAttempts);

const sameSchedule = (context: CheckContext, a: Schedule, b: ScheduleSpec): boolean =>
  a.task.options.application === b.task.options.application &&
  a.overlap === b.overlap &&
  a.catchUp === b.catchUp &&
  a.startWithin === b.startWithin &&
  sameJson(a.trigger, b.trigger) &&
  sameExplicitOptions(a.task, b.task) &&
  sameSpec(a.task, b.task) &&
  sameInput(context, a.task.input, b.task.input) &&
  sameJson(a.task.own.links?.scope ?? null, b.task.own.links?.scope ?? null) &&
  sameJson(a.task.own.headers, b.task.own.headers);
