import { type Static, Type } from 'typebox';
import { ID_PATTERN } from '../../model/ids.js';
import { DependencyViewSchema, TaskRequestSchema, TaskViewFields } from './tasks.js';
import { Duration, Time, closed } from './common.js';
import { RUN_OUTCOMES } from '../../model/schedule.js';
import { omitTimeOptions } from '../../model/model.js';
import { WorkflowDefinitionSchema, WorkflowViewSchema } from './workflows.js';

const OverlapSchema = Type.Enum(['allow', 'skip', 'replace'], {
  description:
    'What happens at a due time while the previous task is not finished. allow: both run. skip: the new one is skipped. replace: the previous one is cancelled, and the new one runs when it has finished',
});
const CatchUpSchema = Type.Enum(['latest', 'all'], {
  description:
    'Which missed due times are caught up. latest: the newest of the last hour. all: the oldest 100',
});

/** The options of a task, without those that make sense for a single task only. */
const ScheduledTaskSchema = Type.Object(
  (({ id: _id, ...rest }) => omitTimeOptions(rest))(TaskRequestSchema.properties),
  closed,
);
export type ScheduledTask = Static<typeof ScheduledTaskSchema>;

/** One of `cron`, `every` and `at`, and one of `task` and `workflow`. */
export const ScheduleBodySchema = Type.Object(
  {
    /** Shorter than the id of a task, because the ids of its tasks begin with it. */
    id: Type.String({ pattern: ID_PATTERN, maxLength: 96 }),
    cron: Type.Optional(
      Type.String({
        maxLength: 256,
        description:
          'Five fields: minute, hour, day of the month, month, day of the week. Or six with the second first, or a macro such as @daily',
      }),
    ),
    timeZone: Type.Optional(
      Type.String({
        maxLength: 64,
        description: 'The time zone for cron, such as Europe/Berlin (default: UTC)',
      }),
    ),
    every: Type.Optional(Duration('every', 'The interval between due times, at least 1s')),
    at: Type.Optional(Time('The only due time')),
    overlap: Type.Optional(OverlapSchema),
    catchUp: Type.Optional(CatchUpSchema),
    startWithin: Type.Optional(
      Duration(
        'startWithin',
        'A run expires if it has not started this long after its due time; at least 1s',
      ),
    ),
    task: Type.Optional(ScheduledTaskSchema),
    workflow: Type.Optional(WorkflowDefinitionSchema),
  },
  closed,
);
/** A schedule to save: its id, one of `cron`, `every` and `at`, and a `task` or a `workflow`. */
export type ScheduleBody = Static<typeof ScheduleBodySchema>;

export const TriggerScheduleBodySchema = Type.Object(
  {
    runId: Type.Optional(
      Type.String({
        pattern: ID_PATTERN,
        maxLength: 24,
        description:
          "Ends the task's id, so that a repeated request submits no second task. Default: random",
      }),
    ),
  },
  closed,
);

const TimeOrNull = Type.Union([Type.Number(), Type.Null()]);

/** Times are milliseconds since 1970. */
export const ScheduleViewSchema = Type.Object({
  id: Type.String(),
  cron: Type.Union([Type.String(), Type.Null()]),
  timeZone: Type.Union([Type.String(), Type.Null()]),
  every: Type.Union([Type.Integer({ description: 'Milliseconds' }), Type.Null()]),
  at: TimeOrNull,
  overlap: OverlapSchema,
  catchUp: CatchUpSchema,
  startWithin: Type.Union([Type.Integer({ description: 'Milliseconds' }), Type.Null()]),
  paused: Type.Boolean(),
  failing: Type.Boolean({
    description: 'Its last task failed, or none has succeeded for more than three due times',
  }),
  lastSucceededAt: TimeOrNull,
  recentOutcomes: Type.Array(Type.Enum([...RUN_OUTCOMES]), {
    description: 'How the last ten runs ended, or why they were skipped; newest last',
  }),
  waitingRuns: Type.Integer({ description: 'Missed runs that wait to run one after another' }),
  next: Type.Array(Type.Number(), {
    description:
      'The next due times: five for a single schedule, one in a list. None if the schedule is paused or over',
  }),
  lastDueAt: Type.Union([Type.Number(), Type.Null()], {
    description: 'The last due time that submitted a task',
  }),
  lastTaskId: Type.Union([Type.String(), Type.Null()]),
  submitted: Type.Integer({ description: 'How many tasks it has submitted' }),
  skipped: Type.Integer({
    description: 'Due times that got no task, without the missed ones',
  }),
  missedRuns: Type.Integer({
    description:
      'Missed due times that were not caught up. Of a cron pattern, at most 200 due times are counted for each outage',
  }),
  createdAt: Type.Number(),
  revision: Type.Integer(),
  workflow: Type.Optional(
    Type.Object(
      { tasks: Type.Array(Type.String()) },
      {
        description: 'The names of its tasks, if it starts a workflow. `task` then stands for that',
      },
    ),
  ),
  task: Type.Object(
    (({ id: _id, run, submittedBy, tokenId, ...rest }) => ({
      run,
      submittedBy,
      tokenId,
      dependsOn: Type.Optional(Type.Array(DependencyViewSchema)),
      array: Type.Optional(WorkflowViewSchema.properties.array),
      ...(Object.fromEntries(
        Object.entries(rest).filter(([name]) => name in ScheduledTaskSchema.properties),
      ) as Pick<
        typeof rest,
        Extract<keyof typeof rest, keyof typeof ScheduledTaskSchema.properties>
      >),
    }))(TaskViewFields),
  ),
});
/**
 * A schedule and its recent runs. Durations are milliseconds, and times are milliseconds since
 * 1970.
 */
export type ScheduleView = Static<typeof ScheduleViewSchema>;

export const CalendarSchema = Type.Object({
  startAt: Type.Number(),
  stepMs: Type.Integer(),
  occurrences: Type.Array(Type.Integer(), { description: 'The number of due times in each step' }),
  counted: Type.Integer({
    description: 'How many schedules are counted. With very many schedules not all are',
  }),
  schedules: Type.Integer(),
});
export type Calendar = Static<typeof CalendarSchema>;

export const SchedulesResponseSchema = Type.Object({
  schedules: Type.Array(ScheduleViewSchema),
  cursor: Type.Union([Type.String(), Type.Null()]),
  revision: Type.Integer(),
});
