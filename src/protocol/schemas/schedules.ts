import { type Static, Type } from 'typebox';
import { ID_PATTERN } from '../../model/ids.ts';
import { SCHEDULE_ROWS, SCHEDULED_TASK_ROWS } from '../../model/options/schedule.ts';
import { RUN_OUTCOMES } from '../../model/schedule.ts';
import { INTERNAL } from '../../model/stability.ts';
import { omitTimeOptions } from '../../model/task.ts';
import { Application, Closed, Nullable } from './common.ts';
import { requestFields, viewFields } from './options.ts';
import { TaskRequestSchema } from './task-requests.ts';
import { DependencyViewSchema, TaskViewFields } from './tasks.ts';
import { WorkflowDefinitionSchema, WorkflowViewSchema } from './workflows.ts';

const { id: _id, ...TaskFields } = TaskRequestSchema.properties;
/** The options of a task, without those that make sense for a single task only. */
const ScheduledTaskSchema = Closed(omitTimeOptions(TaskFields));
export type ScheduledTask = Static<typeof ScheduledTaskSchema>;

/** One of `cron`, `every` and `at`, and one of `task` and `workflow`. */
export const ScheduleBodySchema = Closed({
  /** The limit is lower than for a task's id, because the schedule's id prefixes its task ids. */
  id: Type.String({ pattern: ID_PATTERN, maxLength: 96 }),
  ...requestFields(SCHEDULE_ROWS),
  task: Type.Optional(ScheduledTaskSchema),
  workflow: Type.Optional(WorkflowDefinitionSchema),
});
/** A schedule to save: its id, one of `cron`, `every` and `at`, and a `task` or a `workflow`. */
export type ScheduleBody = Static<typeof ScheduleBodySchema>;

export const TriggerScheduleBodySchema = Closed({
  runId: Type.Optional(
    Type.String({
      pattern: ID_PATTERN,
      maxLength: 24,
      description:
        "The last part of the new task's id. If you repeat the request with the same run id, no second task is submitted. Default: a random id",
    }),
  ),
});

const TimeOrNull = Nullable(Type.Number());

/** Times are milliseconds since 1970. */
export const ScheduleViewSchema = Type.Object({
  id: Type.String(),
  application: Application,
  ...viewFields(SCHEDULE_ROWS),
  at: TimeOrNull,
  timeZone: Nullable(Type.String()),
  paused: Type.Boolean(),
  canChange: Type.Boolean({
    ...INTERNAL,
    description: 'Whether the caller may change, pause and run the schedule',
  }),
  failing: Type.Boolean({
    description:
      "Whether the schedule's last task has failed, or no task has succeeded for more than three due times. A time does not count if it was skipped for a run that was younger than 30 seconds, or within the timeout of its first attempt",
  }),
  lastSucceededAt: TimeOrNull,
  recentOutcomes: Type.Array(Type.Enum([...RUN_OUTCOMES]), {
    description: 'How the last ten runs ended, or why they were skipped. The newest run comes last',
  }),
  waitingRuns: Type.Integer({
    description: 'Runs that were missed, and that are now waiting to run one after another',
  }),
  next: Type.Array(Type.Number(), {
    description:
      'The next due times. You get five times for a single schedule, and one time in a list of schedules. There are none if the schedule is paused or has ended',
  }),
  lastDueAt: Nullable(Type.Number(), {
    description: 'The last due time at which a task was submitted',
  }),
  lastTaskId: Nullable(Type.String()),
  submitted: Type.Integer({ description: 'How many tasks the schedule has submitted' }),
  skipped: Type.Integer({
    description:
      'How many due times were skipped without a task. Missed due times are counted separately',
  }),
  missedRuns: Type.Integer({
    description:
      'How many due times were missed and not run afterwards. For a cron pattern, at most 200 due times are counted for each outage',
  }),
  createdAt: Type.Number(),
  revision: Type.Integer(),
  workflow: Type.Optional(
    Type.Object(
      { tasks: Type.Array(Type.String()) },
      {
        description:
          "If the schedule starts a workflow, these are the names of the workflow's tasks, and `task` describes the workflow as a whole",
      },
    ),
  ),
  task: Type.Object({
    run: TaskViewFields.run,
    submittedBy: TaskViewFields.submittedBy,
    tokenId: TaskViewFields.tokenId,
    dependsOn: Type.Optional(Type.Array(DependencyViewSchema)),
    array: Type.Optional(WorkflowViewSchema.properties.array),
    ...viewFields(SCHEDULED_TASK_ROWS),
  }),
});
/**
 * A schedule and its recent runs. Durations are milliseconds, and times are milliseconds since
 * 1970.
 */
export type ScheduleView = Static<typeof ScheduleViewSchema>;

export const SchedulesResponseSchema = Type.Object({
  schedules: Type.Array(ScheduleViewSchema),
  cursor: Nullable(Type.String()),
  revision: Type.Integer(),
});
