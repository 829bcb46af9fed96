/*
 * Submits the tasks of schedules, which are called *runs*. The leader computes the due times, and
 * proposes them with `runSchedule`. Usually that command has one run, which is submitted at once.
 * These cases are harder:
 *
 * - Missed runs. Suppose that an hourly report has `catchUp: all` and must not overlap, and the
 *   cluster was down for three hours. The three due times go into `waitingRuns`, and
 *   `catchUpSchedule` submits each run when the previous run has finished.
 * - A *backlog*. If more runs were missed than fit into `waitingRuns`, `missedUntil` marks the end
 *   of the missed period. Due times up to that mark follow later, and newer due times are skipped
 *   until the schedule has caught up.
 * - A rejected submit, for example to a full queue. The run stays due, and is submitted again after
 *   a backoff.
 * - *Keyless runs*. A unique key keeps the runs of a schedule apart. A run lacks the current key if
 *   it was submitted under another `overlap` or to another queue. This file then enforces `overlap`
 *   itself.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import { toClusterTime, toWallTime } from '../../../model/dates.ts';
import { type ScheduleId, type TaskId, taskId } from '../../../model/ids.ts';
import {
  getWaitingRun,
  isInMissedPeriod,
  isRunOf,
  MAX_CATCH_UP_RUNS,
  type Schedule,
  type ScheduledRun,
  type ScheduleSpec,
  type SkipReason,
  toTriggerTime,
  usesClusterTime,
} from '../../../model/schedule.ts';
import type { FullSpec, Task, TaskSpec } from '../../../model/task.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { hasRule } from '../../../model/versions.ts';
import { getEventQueues } from '../../state/events/recorder.ts';
import { appendOutcome } from '../../state/schedules.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { findFinished } from '../../state/tasks/finished.ts';
import { scopedKey } from '../../state/tasks/unique-keys.ts';
import { checkRunSpace } from '../../state/usage.ts';
import { cancel } from '../tasks/finish.ts';
import { submit } from '../tasks/submit.ts';
import { hasHealthyRun } from './healthy-runs.ts';

/** A single run that is later than this counts as missed. */
const MISSED_AFTER_MS = 5000;

/** The delay before a rejected run is submitted again. It doubles with each rejection. */
const MIN_RETRY_MS = 250;

const MAX_RETRY_MS = 10_000;

/** Limits the work of one command. Further commands cancel the rest. */
const MAX_REPLACED_RUNS = 1000;

export const notFound = (id: ScheduleId): Outcome => ({ code: 'scheduleNotFound', id });

export const changed = (id: ScheduleId): Outcome => ({
  code: 'stale',
  reason: `schedule ${id} has changed meanwhile`,
});

/**
 * Submits the tasks of a due schedule and sets its next due time. The revision ensures that this
 * happens once for each due time, also after a change of leader, and that the leader knew the
 * current schedule.
 */
export function runSchedule(context: ApplyContext, command: CommandOf<'runSchedule'>): Outcome {
  const { id, revision, runs, nextDueAt } = command;
  const { state, index } = context;
  const existing = state.schedules.get(id);
  if (existing === undefined) return notFound(id);
  if (existing.revision !== revision || existing.dueAt === null) return changed(id);
  const nowMs = toTriggerTime(existing.trigger, state.clockSegments, state.nowMs);
  if (existing.dueAt > nowMs) return { code: 'stale', reason: `schedule ${id} is not due yet` };

  const spaceError = existing.paused || runs.length === 0 ? null : checkRunSpace(state, existing);
  if (spaceError !== null) return spaceError;

  const round = beginRound(existing, runs, nowMs);
  for (const run of runs) {
    round.stoppedBy = handleRun(context, round, run);
    if (round.stoppedBy !== null) break;
    round.handledRuns++;
  }

  storeRound(context, round, command);
  if (round.stoppedBy === 'rejection') retryLater(context, id, nextDueAt);
  return { code: 'scheduleRun', submitted: round.submitted, revision: index };
}

/** The progress of one `runSchedule` command through its runs. */
interface Round {
  /** The schedule as it was before the command. */
  readonly schedule: Schedule;
  /** The time by the clock of the schedule's trigger. */
  readonly nowMs: number;
  /** Whether the command's runs were missed, and will be caught up one after another. */
  readonly isSerial: boolean;
  readonly waitingRuns: number[];
  /** How many runs were submitted, skipped or added to `waitingRuns`. The others stay due. */
  handledRuns: number;
  /** How many of the handled runs were skipped because they overlap a healthy run. */
  excusedRuns: number;
  readonly submitted: FullSpec[];
  /** Why the round has ended before its last run was handled, or null. */
  stoppedBy: 'fullState' | 'rejection' | null;
}

function beginRound(schedule: Schedule, runs: readonly ScheduledRun[], nowMs: number): Round {
  const waitingRuns = [...schedule.waitingRuns];
  const wasMissed = runs.length > 1 || nowMs - (schedule.dueAt as number) > MISSED_AFTER_MS;
  const isSerial =
    wasMissed && catchesUpSerially(schedule) && waitingRuns.length < MAX_CATCH_UP_RUNS;
  return {
    schedule,
    nowMs,
    isSerial,
    waitingRuns,
    handledRuns: 0,
    excusedRuns: 0,
    submitted: [],
    stoppedBy: null,
  };
}

/** Submits a run, skips it or lets it wait. Returns null, or else why the run must stay due. */
function handleRun(context: ApplyContext, round: Round, run: ScheduledRun): Round['stoppedBy'] {
  const { schedule } = round;
  const action = prepareRun(context, round, run);
  if (action === 'wait') {
    round.waitingRuns.push(run.dueAt);
    return null;
  }
  if (action !== 'submit') {
    skipRun(context, round, action);
    return null;
  }

  if (checkRunSpace(context.state, schedule) !== null) return 'fullState';
  const result = submitRun(context, schedule, run);
  if ('code' in result) {
    const reason = getSkipReason(result);
    if (reason === 'rejected') return 'rejection';
    skipRun(context, round, reason);
  } else round.submitted.push(result);
  return null;
}

function skipRun(context: ApplyContext, round: Round, reason: SkipReason): void {
  const { schedule } = round;
  if (reason === 'overlap' && hasHealthyRun(context.state, schedule)) round.excusedRuns++;
  skip(context, schedule.id, reason);
}

export const catchesUpSerially = ({ catchUp, overlap }: ScheduleSpec): boolean =>
  catchUp === 'all' && overlap !== 'allow';

/**
 * Returns what happens to a due run: it is submitted, it waits, or it is skipped for the returned
 * reason. With `overlap: replace`, this also cancels the keyless runs that are in its way.
 */
function prepareRun(
  context: ApplyContext,
  { schedule, isSerial, waitingRuns }: Round,
  run: ScheduledRun,
): 'submit' | 'wait' | SkipReason {
  const { paused, overlap, missedUntil } = schedule;
  if (paused) return 'paused';

  const hasBacklog = missedUntil != null;
  if (hasBacklog) return isInMissedPeriod(schedule, run.dueAt) ? 'wait' : 'overlap';
  if (isSerial) return 'wait';
  if (waitingRuns.length > 0 && overlap !== 'allow') return 'overlap';

  const isBlocked = replaceOrAwaitKeylessRuns(context, schedule);
  if (!isBlocked) return 'submit';
  return overlap === 'skip' ? 'overlap' : 'wait';
}

/** Reports the due times for which the leader has planned no run, and sets the next due time. */
function storeRound(
  context: ApplyContext,
  round: Round,
  { id, runs, missedRuns, nextDueAt }: CommandOf<'runSchedule'>,
): void {
  const { state, index } = context;
  const { schedule, waitingRuns, handledRuns, excusedRuns, stoppedBy } = round;

  // If the state was full, the leader plans the remaining runs again.
  const missed = stoppedBy === 'fullState' ? 0 : missedRuns;
  skip(context, id, getMissReason(schedule), missed);

  const dueAt = runs[handledRuns]?.dueAt ?? nextDueAt;
  const isStillRejected = stoppedBy === 'rejection' && handledRuns === 0;
  const countedRuns = schedule.paused ? 0 : handledRuns - excusedRuns + missed;
  state.schedules.update(id, {
    missedUntil: findBacklogEnd(round, dueAt),
    dueAt,
    waitingRuns,
    exhaustedAt: dueAt === null ? state.nowMs : null,
    runsSinceSuccess: schedule.runsSinceSuccess + countedRuns,
    ...(schedule.rejection && !isStillRejected && { rejection: null }),
    revision: index,
  });
}

function getMissReason({ paused, rejection }: Schedule): SkipReason {
  if (paused) return 'paused';
  return rejection ? 'rejected' : 'missed';
}

/** The schedule's `missedUntil` after the round, or null if the schedule then has no backlog. */
function findBacklogEnd(
  { schedule, nowMs, isSerial, waitingRuns }: Round,
  dueAt: number | null,
): number | null {
  const isBehind = dueAt !== null && dueAt <= nowMs;
  if (!isBehind) return null;
  if (schedule.missedUntil != null) return schedule.missedUntil;
  const overflows = isSerial && waitingRuns.length >= MAX_CATCH_UP_RUNS;
  return overflows ? nowMs : null;
}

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

  const isAlreadyListed = schedule.recentOutcomes.at(-1) === 'rejected';
  state.schedules.update(id, {
    rejection: { count: count + 1, retryAt },
    recentOutcomes: isAlreadyListed ? schedule.recentOutcomes : appendOutcome(schedule, 'rejected'),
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
  if (getWaitingRun(existing) !== run.dueAt || replaceOrAwaitKeylessRuns(context, existing))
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
  { id, taskId, actor = '' }: CommandOf<'triggerSchedule'>,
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
  const maxReplaced = existing.overlap === 'replace' ? MAX_REPLACED_RUNS : 0;
  // Keyless runs are a conflict, unless this command can replace them all.
  if (unique !== null && earlier.length > maxReplaced)
    return { code: 'uniqueConflict', taskId, key: unique.key, holder: earlier[0] as TaskId };

  // The new run shares no key with the runs that it replaces, so it waits for them by dependencies.
  const dependsOn = [
    ...(links?.dependsOn ?? []),
    ...earlier.map((id) => ({ id, on: 'finished' }) as const),
  ];
  const spec = withOptions(
    { ...existing.task, id: taskId },
    {
      scheduleId: id,
      startedBy: hasRule(state, 'manualRunCallers') ? actor : '',
      links: earlier.length === 0 ? links : { ...links, dependsOn },
    },
  );

  const outcome = submit(context, spec);
  if (outcome.code !== 'submitted') return outcome;
  // Cancel the replaced runs only now that the new run has been accepted.
  replaceOrAwaitKeylessRuns(context, existing);
  recordSubmit(context, id, taskId, existing.lastDueAt);
  return { code: 'scheduleRun', submitted: [spec], revision: context.index };
}

/** The schedule's unfinished keyless runs, oldest first. */
function findKeylessRuns({ schedules }: ClusterState, schedule: Schedule): Task[] {
  const keyOf = (spec: TaskSpec) => spec.own.unique && scopedKey(spec, spec.own.unique.key);
  const key = keyOf(schedule.task);
  return schedules.findOverlapping(schedule).filter((task) => keyOf(task) !== key);
}

/**
 * Makes the schedule wait for its keyless runs, and returns whether any is still unfinished. With
 * `overlap: replace`, those runs are cancelled first.
 */
function replaceOrAwaitKeylessRuns(context: ApplyContext, schedule: Schedule): boolean {
  const { tasks, schedules } = context.state;
  const all = findKeylessRuns(context.state, schedule);
  if (all.length === 0) return false;

  const runs = all.slice(0, MAX_REPLACED_RUNS);
  if (schedule.overlap === 'replace') {
    for (const { id } of runs) cancel(context, id, `replaced by a run of schedule ${schedule.id}`);
  }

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
export function skip(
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
