/**
 * Validates the definition of a schedule, and converts it to its stored form. That form has a
 * trigger, which says when the schedule is due, and a template for the task of each run.
 */

import { sameJson } from '../../../../cluster/codec/json.ts';
import { toTemplateInput } from '../../../../cluster/codec/payload.ts';
import type { CommandOf } from '../../../../model/command.ts';
import { type ScheduleId, scheduleId, type TaskId } from '../../../../model/ids.ts';
import type { Values } from '../../../../model/options/option.ts';
import { SCHEDULE_ROWS } from '../../../../model/options/schedule.ts';
import { TIME_ADVICE } from '../../../../model/options/types.ts';
import {
  type ScheduleSpec,
  type Trigger,
  toScheduleKey,
  toTriggerTime,
} from '../../../../model/schedule.ts';
import { type FullSpec, TIME_OPTION_NAMES } from '../../../../model/task.ts';
import { findCarriedArchive } from '../../../../model/tasks/archive.ts';
import {
  type FieldPath,
  fieldError,
  fromProblem,
  nestError,
  type QuorateError,
} from '../../../../protocol/errors.ts';
import type { ScheduleBody } from '../../../../protocol/schemas/schedules.ts';
import type { TaskRequest } from '../../../../protocol/schemas/task-requests.ts';
import type { Replica } from '../../../replica/replica.ts';
import { refuseAmbiguousWeekday, TriggerError } from '../../../schedules/cron.ts';
import { nextOccurrence } from '../../../schedules/trigger.ts';
import type { Caller } from '../../../shared/roles.ts';
import { pauseAfterArchive } from '../../../tasks/archives.ts';
import { parseOptions } from '../../../tasks/options.ts';
import { toTaskSpec, validateTask } from '../../../tasks/spec.ts';
import type { HandlersOptions } from '../options.ts';
import { requireLeadership } from '../read-consistency.ts';
import { locateRejection, toWorkflowSpec } from '../workflows/spec.ts';

/** `startWithin` must leave a run at least this much time to start, after the task's delay. */
const MIN_START_MS = 1000;

/** Adds to the rejection of a schedule the field of its task or workflow that caused it, if any. */
export function locateInSchedule({ id, task, workflow }: ScheduleBody, error: unknown): unknown {
  const definition = workflow ?? { tasks: [], dependsOn: task?.dependsOn ?? [] };
  const located = locateRejection(id as TaskId, definition, error);
  if (located === error) return error;
  return nestError([workflow ? 'workflow' : 'task'], located);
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
  if (findCarriedArchive(task) !== null) await pauseAfterArchive(replica);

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

const needsTaskOrWorkflow = (): QuorateError =>
  invalidField(['task'], 'give either a task or a workflow');

/** The template of the runs of a schedule, and its size. */
async function toScheduledTask(
  deps: Parameters<typeof validateTask>[0],
  body: ScheduleBody,
  caller: Caller | null,
): Promise<{ task: FullSpec; bytes: number }> {
  const { id, task, workflow } = body;
  // Validate with the longest id that a run can have. The stored template has an empty id, because
  // each run gets its own.
  const runId = (id + LONGEST_RUN_SUFFIX) as TaskId;

  if (task !== undefined) {
    if (workflow !== undefined) throw needsTaskOrWorkflow();
    const request = withScheduleOptions(body, task);
    const bytesOrProblem = validateTask(deps, request, task.array ? runId : (id as TaskId), caller);
    if (typeof bytesOrProblem !== 'number') throw nestError(['task'], fromProblem(bytesOrProblem));
    const spec = toTaskSpec(deps.replica, request, '' as TaskId, caller);
    return { task: { ...spec, input: toTemplateInput(spec.input) }, bytes: bytesOrProblem };
  }

  if (workflow === undefined) throw needsTaskOrWorkflow();
  refuseFixedTimes(workflow);

  const definition = withScheduleOptions(body, workflow);
  const options = { id: runId, maxBytes: deps.maxTaskBytes };
  const { spec, bytes } = await toWorkflowSpec(deps, definition, options, caller).catch(
    (error: unknown) => {
      throw nestError(['workflow'], error);
    },
  );
  return { task: { ...spec, id: '' as TaskId, input: toTemplateInput(spec.input) }, bytes };
}

function refuseFixedTimes(workflow: NonNullable<ScheduleBody['workflow']>): void {
  for (const [index, member] of workflow.tasks.entries()) {
    for (const name of TIME_OPTION_NAMES) {
      if (member[name] !== undefined)
        throw invalidField(
          ['workflow', 'tasks', index, name],
          `task ${member.id} has ${name}, which would be the same time in every run: remove it, or use delay or timeout`,
        );
    }
  }
}

type RunOptions = Pick<TaskRequest, 'labels' | 'unique'>;

/** Adds the label of the schedule. Overlaps are prevented by a unique key. */
function withScheduleOptions<Request extends RunOptions>(
  { id, workflow, overlap = 'allow' }: ScheduleBody,
  task: Request,
): Request & RunOptions {
  const label = task.labels?.['schedule'];
  if (label !== undefined && label !== id)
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
    unique: { key: toScheduleKey(id), onConflict: overlap === 'skip' ? 'reject' : 'replace' },
  };
}
