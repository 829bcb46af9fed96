import { sameJson } from '../../../cluster/codec/json.js';
import { toTemplateInput } from '../../../cluster/codec/payload.js';
import { scheduledTaskView } from '../../../cluster/queries/views.js';
import type { CommandOf, Rejection } from '../../../model/command.js';
import { toWallTime } from '../../../model/dates.js';
import { type ScheduleId, scheduleId, type TaskId } from '../../../model/ids.js';
import { type FullSpec, TIME_OPTION_NAMES } from '../../../model/model.js';
import type { Values } from '../../../model/options/option.js';
import { SCHEDULE_ROWS } from '../../../model/options/schedule.js';
import { TIME_ADVICE } from '../../../model/options/types.js';
import { findDenial } from '../../../model/permissions.js';
import {
  isFailing,
  RUN_ID_LENGTH,
  type Schedule,
  type ScheduleSpec,
  type Trigger,
  toTriggerTime,
} from '../../../model/schedule.js';
import { canSee } from '../../../model/scope.js';
import { workflowOf } from '../../../model/workflow.js';
import {
  type FieldPath,
  fieldError,
  fromProblem,
  nestError,
  type QuorateError,
} from '../../../protocol/errors.js';
import type { ScheduleBody, ScheduleView } from '../../../protocol/schemas/schedules.js';
import type { TaskRequest } from '../../../protocol/schemas/tasks.js';
import { randomString } from '../../../shared/random.js';
import { refuseAmbiguousWeekday, TriggerError } from '../../cron/next-run.js';
import { nextOccurrence, upcoming } from '../../cron/trigger.js';
import type { Replica } from '../../replica/replica.js';
import { takePage } from '../../shared/page-size.js';
import { type Caller, redactFor } from '../access/roles.js';
import { implement } from '../api.js';
import { formatCursor, invalidCursor, parseCursor } from './cursors.js';
import { scheduleNotFound } from './errors.js';
import type { HandlersOptions } from './options.js';
import { COMMAND_BYTES, proposeOne, proposeOrThrow } from './outcomes.js';
import { DEFAULT_PAGE_SIZE, requireLeadership, untilConsistent } from './reads.js';
import { toError } from './rejections.js';
import { createMountCheck } from './services/mount-writers.js';
import { createWriterCheck } from './services/writers.js';
import { toTaskSpec, validateTask } from './submit.js';
import { parseOptions } from './task-options.js';
import { locateRejection, toWorkflowSpec } from './workflows/workflow-spec.js';

/** How many due times are shown for a single schedule. */
const UPCOMING_COUNT = 5;
/** `startWithin` must leave a run at least this much time to start, after the task's delay. */
const MIN_START_MS = 1000;
/** An upsert is repeated if the schedule was removed meanwhile. */
const MAX_TRIES = 5;

export function scheduleHandlers(options: HandlersOptions) {
  const { replica, random } = options;
  const requireSchedule = (id: string, caller: Caller | null | undefined): Schedule => {
    const schedule = replica.state.schedules.get(scheduleId(id));
    if (schedule === undefined || !canSee(caller?.queues, schedule.task))
      throw scheduleNotFound(id);
    return schedule;
  };

  const getView = (id: string, caller: Caller | null | undefined): ScheduleView =>
    toView(replica, requireSchedule(id, caller), UPCOMING_COUNT, caller);

  return implement({
    listSchedules: async ({ query }, { caller }) => {
      await untilConsistent(replica, query.consistency);

      const limit = query.limit ?? DEFAULT_PAGE_SIZE;
      const { schedules: all } = replica.state;
      const found = firstAfter(
        [...(query.failing === undefined ? all.values() : all.failing)].filter(({ task }) =>
          canSee(caller?.queues, task),
        ),
        parseScheduleCursor(parseCursor(replica, query.cursor)),
        limit + 1,
      );

      const schedules = takePage(found, limit, (schedule) => toView(replica, schedule, 1, caller));
      return {
        schedules,
        cursor: formatCursor(
          replica,
          found.length > schedules.length ? `${CURSOR_PREFIX}${schedules.at(-1)?.id}` : null,
        ),
        revision: replica.state.revision,
      };
    },

    getSchedule: async ({ params, query }, { caller }) => {
      await untilConsistent(replica, query.consistency);
      return getView(params.id, caller);
    },

    upsertSchedule: async ({ body }, { caller = null }) => {
      const { schedule, bytes } = await parseSchedule(options, body, caller);
      for (let tries = 1; ; tries++) {
        // The command depends on the current state.
        const command = toUpsertCommand(replica, schedule);
        const conflict =
          createWriterCheck(replica.state, [], caller?.queues)(command) ??
          createMountCheck(replica.state, [], caller?.queues)(command);
        if (conflict !== null)
          throw fieldError(
            [body.workflow ? 'workflow' : 'task'],
            conflict,
            'schedule',
            'volumeConflict',
          );

        const outcome = await proposeOne(replica, command, caller, bytes + COMMAND_BYTES);
        if (outcome.code === 'stale' && tries < MAX_TRIES) continue;
        if (outcome.code === 'ok') return getView(body.id, caller);
        throw locateInSchedule(body, toError(outcome as Rejection, { replica, command, caller }));
      }
    },

    removeSchedule: async ({ params }, { caller }) => {
      const { revision } = await proposeOrThrow(
        replica,
        { type: 'removeSchedule', id: scheduleId(params.id) },
        caller,
      );
      return { revision };
    },

    pauseSchedule: async ({ params }, { caller }) => {
      await proposeOrThrow(replica, { type: 'pauseSchedule', id: scheduleId(params.id) }, caller);
      return getView(params.id, caller);
    },

    resumeSchedule: async ({ params }, { caller = null }) => {
      await proposeOrThrow(replica, { type: 'resumeSchedule', id: scheduleId(params.id) }, caller);
      return getView(params.id, caller);
    },

    triggerSchedule: async ({ params, body }, { caller }) => {
      const id = scheduleId(params.id);
      const taskId = `${id}:manual-${body.runId ?? randomString(random, RUN_ID_LENGTH)}` as TaskId;
      const outcome = await proposeOrThrow(
        replica,
        { type: 'triggerSchedule', id, taskId },
        caller,
      );
      return { taskId: outcome.code === 'existing' ? outcome.taskId : taskId };
    },
  });
}

/** Adds to the rejection of a schedule the field of its task or workflow that caused it, if any. */
export function locateInSchedule({ id, task, workflow }: ScheduleBody, error: unknown): unknown {
  const definition = workflow ?? { tasks: [], dependsOn: task?.dependsOn ?? [] };
  const located = locateRejection(id as TaskId, definition, error);
  return located === error ? error : nestError([workflow ? 'workflow' : 'task'], located);
}

/** Validates a request, and returns its schedule and its size. Throws QuorateError. */
export async function parseSchedule(
  { replica, config }: HandlersOptions,
  body: ScheduleBody,
  caller: Caller | null,
): Promise<{ schedule: ScheduleSpec; bytes: number }> {
  const id = scheduleId(body.id);
  const options = parseOptions(replica, SCHEDULE_ROWS, body, 'schedule');
  const trigger = parseTrigger(replica, options);
  const { overlap = SCHEDULE_ROWS.overlap.default, catchUp = SCHEDULE_ROWS.catchUp.default } =
    options;

  const deps = { replica, maxTaskBytes: config.limits.maxTaskBytes, isTemplate: true };
  const { task, bytes } = await toScheduledTask(deps, body, caller);

  if (task.options.kind === 'workflow' && body.startWithin !== undefined)
    throw invalidField(['startWithin'], 'a workflow or array cannot expire: remove it');
  const startWithin = options.startWithin ?? 0;
  if (startWithin > 0 && startWithin < task.own.delay + MIN_START_MS)
    throw invalidField(
      ['startWithin'],
      `${JSON.stringify(body.startWithin)} leaves no time to start: give at least a second more than the task's delay`,
    );

  return { schedule: { id, trigger, overlap, catchUp, startWithin, task }, bytes };
}

/** Builds the command from the current state. Throws QuorateError if the trigger is never due. */
export const toUpsertCommand = (
  replica: Replica,
  schedule: ScheduleSpec,
): CommandOf<'upsertSchedule'> => ({
  type: 'upsertSchedule',
  schedule,
  dueAt: firstDue(replica, schedule.id, schedule.trigger),
});

const invalidField = (path: FieldPath, reason: string): QuorateError =>
  fieldError(path, reason, 'schedule');

/** Also reads `CRON_TZ=ZONE PATTERN` and `@every DURATION`, which Go programs use. */
function parseCron(replica: Replica, cron: string, timeZone: string | undefined): Trigger {
  const [, zone = timeZone, pattern = cron] = /^(?:CRON_)?TZ=(\S+)\s+(.*)$/.exec(cron) ?? [];
  if (timeZone !== undefined && zone !== timeZone)
    throw invalidField(
      ['timeZone'],
      `it differs from ${zone} in the pattern: give only one of them`,
    );

  const every = /^@every\s+(.*)$/.exec(pattern)?.[1];
  if (every !== undefined)
    return parseTrigger(replica, parseOptions(replica, SCHEDULE_ROWS, { every }, 'schedule'));
  return { type: 'cron', pattern, timeZone: zone ?? SCHEDULE_ROWS.timeZone.default };
}

function parseTrigger(
  replica: Replica,
  { cron, timeZone, every, at }: Partial<Values<typeof SCHEDULE_ROWS>>,
): Trigger {
  const count = [cron, every, at].filter((item) => item !== undefined).length;
  if (count !== 1)
    throw invalidField(
      ['cron'],
      `give one of cron, every and at, not ${count === 0 ? 'none' : 'several'} of them`,
    );
  if (timeZone !== undefined && cron === undefined)
    throw invalidField(
      ['timeZone'],
      'it can only be used with cron, because intervals and single times do not depend on a time zone',
    );

  if (cron != null) return parseCron(replica, cron.trim(), timeZone);
  if (every != null) return { type: 'every', everyMs: every };
  if (!at) throw invalidField(['at'], `0 is not a valid time: ${TIME_ADVICE}`);
  return { type: 'once', at: at as number };
}

/** Returns the first due time of a new trigger, or null if the trigger has not changed. */
function firstDue(replica: Replica, id: ScheduleId, trigger: Trigger): number | null {
  const existing = replica.state.schedules.get(id);
  if (existing !== undefined && sameJson(existing.trigger, trigger)) return null;

  const clusterMs = requireLeadership(replica).time.nowMs();
  const nowMs = toTriggerTime(trigger, replica.state.clockSegments, clusterMs);
  try {
    const first = nextOccurrence(trigger, nowMs, nowMs);
    if (trigger.type === 'cron') refuseAmbiguousWeekday(trigger.pattern);
    if (first !== null) return first;
  } catch (error) {
    throw error instanceof TriggerError ? invalidField([error.field], error.message) : error;
  }

  if (trigger.type === 'cron')
    throw invalidField(
      ['cron'],
      `${JSON.stringify(trigger.pattern)} never comes due: there is no such day`,
    );
  throw invalidField(['at'], 'this time has passed already');
}

/** A placeholder for the longest suffix of a run's task id: `:manual-` and a `runId`. */
const LONGEST_RUN_SUFFIX = ':'.padEnd(32, '*');

/** The template of the runs of a schedule, and its size. */
async function toScheduledTask(
  deps: Parameters<typeof validateTask>[0],
  body: ScheduleBody,
  caller: Caller | null,
): Promise<{ task: FullSpec; bytes: number }> {
  const { id, task, workflow } = body;
  const runId = (id + LONGEST_RUN_SUFFIX) as TaskId;
  if (task !== undefined && workflow === undefined) {
    const request = withScheduleOptions(body, task);
    const bytes = validateTask(deps, request, task.array ? runId : (id as TaskId), caller);
    if (typeof bytes !== 'number') throw nestError(['task'], fromProblem(bytes));
    const spec = toTaskSpec(deps.replica, request, '' as TaskId, caller);
    return { task: { ...spec, input: toTemplateInput(spec.input) }, bytes };
  }

  if (task !== undefined || workflow === undefined)
    throw invalidField(['task'], 'give either a task or a workflow');
  for (const [index, member] of workflow.tasks.entries())
    for (const name of TIME_OPTION_NAMES)
      if (member[name] !== undefined)
        throw invalidField(
          ['workflow', 'tasks', index, name],
          `task ${member.id} has ${name}, which would be the same time in every run: remove it, or use delay or timeout`,
        );

  const definition = withScheduleOptions(body, workflow);
  const options = { id: runId, maxBytes: deps.maxTaskBytes };
  const { spec, bytes } = await toWorkflowSpec(deps, definition, options, caller).catch(
    (error: unknown) => {
      throw nestError(['workflow'], error);
    },
  );
  return { task: { ...spec, id: '' as TaskId }, bytes };
}

type RunOptions = Pick<TaskRequest, 'labels' | 'unique'>;

/** Adds the label of the schedule. Overlaps are prevented by a unique key. */
function withScheduleOptions<Request extends RunOptions>(
  { id, workflow, overlap = 'allow' }: ScheduleBody,
  task: Request,
): Request & RunOptions {
  if ((task.labels?.['schedule'] ?? id) !== id)
    throw invalidField(
      [workflow === undefined ? 'task' : 'workflow', 'labels', 'schedule'],
      'the label schedule is set to the id of the schedule: use another name',
    );

  const request = { ...task, labels: { schedule: id, ...task.labels } };
  if (overlap === 'allow') return request;

  if (task.unique !== undefined && task.unique !== null)
    throw invalidField(
      ['overlap'],
      `${overlap} uses a unique key itself: remove it, or the unique key of the task`,
    );
  return {
    ...request,
    unique: { key: `schedule:${id}`, onConflict: overlap === 'skip' ? 'reject' : 'replace' },
  };
}

function toView(
  { state: { clockSegments }, readPayload }: Replica,
  schedule: Schedule,
  next: number,
  caller: Caller | null | undefined,
): ScheduleView {
  const { id, trigger, overlap, catchUp, paused, createdAt, revision, task } = schedule;
  const { lastDueAt, lastSucceededAt, lastTaskId, submitted, skipped, missedRuns } = schedule;
  const members = workflowOf(task)?.members;
  const dueDate = (ms: number): number =>
    trigger.type === 'every' ? toWallTime(clockSegments, ms) : ms;
  return {
    id,
    ...(task.options.application !== '' && { application: task.options.application }),
    cron: trigger.type === 'cron' ? trigger.pattern : null,
    timeZone: trigger.type === 'cron' ? trigger.timeZone : null,
    every: trigger.type === 'every' ? trigger.everyMs : null,
    at: trigger.type === 'once' ? trigger.at : null,
    overlap,
    catchUp,
    startWithin: schedule.startWithin || null,
    paused,
    canChange: findDenial(caller ?? null, task) === null,
    failing: isFailing(schedule),
    lastSucceededAt: lastSucceededAt === null ? null : toWallTime(clockSegments, lastSucceededAt),
    recentOutcomes: [...schedule.recentOutcomes],
    waitingRuns: schedule.waitingRuns.length,
    next: upcoming(schedule, next).map(dueDate),
    lastDueAt: lastDueAt === null ? null : dueDate(lastDueAt),
    lastTaskId,
    submitted,
    skipped,
    missedRuns,
    createdAt: toWallTime(clockSegments, createdAt),
    revision,
    ...(members && { workflow: { tasks: members.map((member) => member.id.slice(1)) } }),
    task: redactFor(caller, scheduledTaskView(task, readPayload)) as ScheduleView['task'],
  };
}

const CURSOR_PREFIX = 's:';

function parseScheduleCursor(position: string | null): string | null {
  if (position === null) return null;
  if (!position.startsWith(CURSOR_PREFIX)) throw invalidCursor(position);
  return position.slice(CURSOR_PREFIX.length);
}

/** The `count` lowest ids after `after`, sorted. PERF: does not sort all schedules. */
function firstAfter(all: Iterable<Schedule>, after: string | null, count: number): Schedule[] {
  const found: Schedule[] = [];
  const cut = (): void => {
    found.sort((a, b) => (a.id < b.id ? -1 : 1)).splice(count);
  };

  for (const schedule of all) {
    if (after !== null && schedule.id <= after) continue;
    found.push(schedule);
    if (found.length >= 2 * count + 100) cut();
  }
  cut();
  return found;
}
