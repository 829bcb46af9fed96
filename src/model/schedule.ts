/*
 * A schedule submits a task at each of its *due times* (docs/guides/schedules.md). A due time is
 * *missed* if the leader could not act on it in time, for example because the cluster was down.
 * Missed runs can be *caught up* afterwards.
 */

import { type ClockSegment, toWallTime } from './dates.ts';
import type { Revision, ScheduleId, TaskId } from './ids.ts';
import type { FullSpec, Task } from './task.ts';
import { createSpec, optionsOf, withOptions } from './tasks/spec.ts';
import type { ClusterTime, WallTime } from './time.ts';

/** When tasks come due. Times are milliseconds since 1970. */
export type Trigger =
  /** A pattern (docs/guides/schedules.md), in local time of the time zone. */
  | { readonly type: 'cron'; readonly pattern: string; readonly timeZone: string }
  /** `everyMs` after the last due time. */
  | { readonly type: 'every'; readonly everyMs: number }
  | { readonly type: 'once'; readonly at: WallTime };

/**
 * What to do if the previous task is unfinished at a due time. With `replace`, the previous task is
 * cancelled and the new task runs.
 */
export type Overlap = 'allow' | 'skip' | 'replace';

/** Why a due time got no task. docs/guides/schedules.md explains each. */
export const SKIP_REASONS = [
  'overlap',
  'paused',
  'missed',
  'expired',
  'rejected',
  'changed',
] as const;
export type SkipReason = (typeof SKIP_REASONS)[number];
export const RUN_OUTCOMES = ['succeeded', 'failed', 'cancelled', ...SKIP_REASONS] as const;
export type RunOutcome = (typeof RUN_OUTCOMES)[number];

/**
 * One command catches up on at most this many missed runs. This is also the limit for the number of
 * missed runs that get an event of their own.
 */
export const MAX_CATCH_UP_RUNS = 100;
/** Random characters in the task id of a manual run. */
export const RUN_ID_LENGTH = 12;
const MAX_RUNS_WITHOUT_SUCCESS = 3;

/** A schedule as it was requested. */
export interface ScheduleSpec {
  readonly id: ScheduleId;
  readonly trigger: Trigger;
  readonly overlap: Overlap;
  /** Which missed runs are made up. latest: only the newest. */
  readonly catchUp: 'latest' | 'all';
  /** A run must start within this many milliseconds of its due time. Default 0: no limit. */
  readonly startWithin?: number;
  /** The template of the schedule's tasks. The template's id is empty. */
  readonly task: FullSpec;
}

/** The fields of a schedule that change. */
export const NEW_SCHEDULE = {
  paused: false,
  /** The next due time, or null if there is none. */
  dueAt: null as number | null,
  /** When the schedule ran out of due times, or null. */
  exhaustedAt: null as ClusterTime | null,
  /** The last due time at which the schedule ran. */
  lastDueAt: null as number | null,
  lastTaskId: null as TaskId | null,
  /** How many tasks the schedule has submitted. */
  submitted: 0,
  /** How many due times got no task, for any SkipReason but `missed`. */
  skipped: 0,
  /** How many missed due times were not caught up. */
  missedRuns: 0,
  /** Missed due times that wait to run one after another, oldest first. */
  waitingRuns: [] as readonly number[],
  /** The schedule's newest unfinished task. The `waitingRuns` wait for this task to finish. */
  activeTaskId: null as TaskId | null,
  /** How the most recent runs ended, newest last. */
  recentOutcomes: [] as readonly RunOutcome[],
  lastSucceededAt: null as ClusterTime | null,
  /**
   * How many due times have passed since a task last succeeded. Those in pauses do not count, and
   * neither do those that overlapped a healthy run.
   */
  runsSinceSuccess: 0,
};

export interface Schedule extends ScheduleSpec, Readonly<typeof NEW_SCHEDULE> {
  /** The end of the missed period. Set while more runs were missed than fit into `waitingRuns`. */
  readonly missedUntil?: number | null;
  /**
   * Set while the submit of the next run keeps being rejected. It says how often that has happened,
   * and when the run will be submitted again.
   */
  readonly rejection?: { readonly count: number; readonly retryAt: number } | null;
  /**
   * Whether a deployment will remove the schedule, or change its handler, if it succeeds. Until
   * then, no run starts.
   */
  readonly isPruned?: boolean;
  readonly createdAt: ClusterTime;
  /** The revision of the schedule's last change. A run counts as a change. */
  readonly revision: Revision;
}

/**
 * Whether a schedule's runs have stopped succeeding. Pausing a schedule or cancelling its final run
 * is deliberate, so neither counts as failing.
 */
export function isFailing({
  rejection,
  paused,
  dueAt,
  recentOutcomes,
  runsSinceSuccess,
}: Schedule): boolean {
  if (paused) return false;

  const last = recentOutcomes.at(-1);
  const hasEnded = dueAt === null;
  if (hasEnded) return last !== undefined && last !== 'succeeded' && last !== 'cancelled';
  if (rejection) return true;
  return last === 'failed' || runsSinceSuccess > MAX_RUNS_WITHOUT_SUCCESS;
}

/** Whether the task was submitted by this schedule, and not by an earlier schedule with this id. */
export const isRunOf = ({ id, createdAt }: Schedule, task: Task): boolean =>
  task.options.scheduleId === id && task.submitted.at >= createdAt;

/** The missed due time that may run now, if there is one. */
export const getWaitingRun = (schedule: Schedule): number | undefined =>
  schedule.activeTaskId === null && !schedule.paused && !schedule.isPruned
    ? schedule.waitingRuns[0]
    : undefined;

/** Whether this due time was missed, and has yet to enter `waitingRuns`. */
export const isInMissedPeriod = (
  { missedUntil }: Pick<Schedule, 'missedUntil'>,
  dueAt: number,
): boolean => missedUntil != null && dueAt <= missedUntil;

/** Whether the next due time is kept for later: until a resume, or until `waitingRuns` is empty. */
export function isDeferred(schedule: Schedule): boolean {
  const { trigger, paused, dueAt, waitingRuns } = schedule;
  if (dueAt === null) return false;
  if (trigger.type === 'once') return paused;
  return isInMissedPeriod(schedule, dueAt) && (paused || waitingRuns.length > 0);
}

/**
 * Whether the schedule's `dueAt` and `retryAt` are cluster times. Otherwise they are dates. An
 * exhausted schedule has no date left to wait for, but only delays, as for a retry or its deletion.
 */
export const usesClusterTime = ({ trigger, exhaustedAt }: Schedule): boolean =>
  trigger.type === 'every' || exhaustedAt !== null;

/** Gives their defaults to the options that were added after the schedule was stored. */
export const completeSchedule = <Spec extends ScheduleSpec>(spec: Spec): Spec => ({
  ...spec,
  task: withOptions(createSpec(spec.task.id, spec.task.run, spec.task.input), optionsOf(spec.task)),
});

/** A due time, and the id of its task. */
export interface ScheduledRun {
  readonly dueAt: number;
  readonly taskId: TaskId;
}

/**
 * Converts a cluster time to the clock that the trigger uses. Intervals use the cluster's time, and
 * all other triggers use the date.
 */
export const toTriggerTime = (
  { type }: Trigger,
  segments: readonly ClockSegment[],
  timeMs: ClusterTime,
): number => (type === 'every' ? (timeMs as number) : toWallTime(segments, timeMs));

/** The unique key that keeps the runs of a schedule from overlapping. */
export const toScheduleKey = (id: string): string => `schedule:${id}`;

/** Whether a run has this key from its schedule. No user has set it, so messages must not name it. */
export const isScheduleKey = (key: string | undefined, scheduleId: string | undefined): boolean =>
  Boolean(scheduleId) && key === toScheduleKey(scheduleId as string);
