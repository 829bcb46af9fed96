import type { Revision, ScheduleId, TaskId } from './ids.js';
import type { ClusterTime, WallTime } from './time.js';
import { BLANK_SPEC, type TaskSpec } from './model.js';
import { toWallTime, type ClockSegment } from './dates.js';

/** When tasks come due. Times are milliseconds since 1970. */
export type Trigger =
  /** Five fields, in local time of the time zone. */
  | { readonly type: 'cron'; readonly pattern: string; readonly timeZone: string }
  /** `everyMs` after the last due time. */
  | { readonly type: 'every'; readonly everyMs: number }
  | { readonly type: 'once'; readonly at: WallTime };

/** If the last task is unfinished at a due time. replace: cancels it, then runs the new one. */
export type Overlap = 'allow' | 'skip' | 'replace';

/** A schedule as it was requested. */
export interface ScheduleSpec {
  readonly id: ScheduleId;
  readonly trigger: Trigger;
  readonly overlap: Overlap;
  /** Which missed runs are made up. latest: the newest of the last hour. all: the oldest 100. */
  readonly catchUp: 'latest' | 'all';
  /** The template of its tasks. Its id is empty. */
  readonly task: TaskSpec;
}

/** The fields of a schedule that change. */
export const NEW_SCHEDULE = {
  paused: false,
  /** The next due time, or null if there is none. Does not advance while the schedule is paused. */
  dueAt: null as number | null,
  /** Since when it has no next due time. */
  exhaustedAt: null as ClusterTime | null,
  /** The last due time at which it ran. */
  lastDueAt: null as number | null,
  lastTaskId: null as TaskId | null,
  /** How many tasks it has submitted. */
  submitted: 0,
  /** How many due times were skipped because the last task was unfinished. */
  skipped: 0,
  /** How many missed due times were dropped because there were too many. */
  missedRuns: 0,
};

export interface Schedule extends ScheduleSpec, Readonly<typeof NEW_SCHEDULE> {
  readonly createdAt: ClusterTime;
  /** The revision of its last change, runs included. */
  readonly revision: Revision;
}

/** Adds options that an older build did not write. */
export const completeSchedule = <Spec extends ScheduleSpec>(spec: Spec): Spec => ({
  ...spec,
  task: { ...BLANK_SPEC, ...spec.task },
});

/** A due time, and the id of its task. */
export interface ScheduledRun {
  readonly dueAt: number;
  readonly taskId: TaskId;
}

/** The clock by which a schedule is due: intervals use the cluster's time, all others the date. */
export const toTriggerTime = (
  { type }: Trigger,
  segments: readonly ClockSegment[],
  timeMs: ClusterTime,
): number => (type === 'every' ? (timeMs as number) : toWallTime(segments, timeMs));
