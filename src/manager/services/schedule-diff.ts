/**
 * Lists the fields of a schedule that `quorate apply` will change. A stored schedule is first
 * converted back to the form that it has in a file, so that users recognize the fields.
 */

import { mapFields } from '../../client/short-forms.ts';
import { isSame } from '../../cluster/queries/services/services.ts';
import { scheduledTaskView } from '../../cluster/queries/views.ts';
import type { ScheduleSpec } from '../../model/schedule.ts';
import type { FullSpec } from '../../model/task.ts';
import type { PayloadHeader } from '../../model/tasks/payload.ts';
import { dependencyId, fromTemplate, withId, workflowOf } from '../../model/workflow.ts';
import type { ScheduleBody } from '../../protocol/schemas/schedules.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';
import { isBytes } from '../../shared/payload.ts';
import { decodeToJson, findHolders } from '../../shared/payload-holders.ts';
import type { Replica } from '../replica/replica.ts';
import type { ExpansionBudget } from '../shared/page-size.ts';
import { measureArchive } from '../tasks/archives.ts';
import { type Change, diff, SCHEDULE_SHAPE } from './diff.ts';

export function diffNewSchedule(body: ScheduleBody, budget: ExpansionBudget): Change['fields'] {
  const tasks = body.workflow?.tasks.map(({ id, ...task }) => [id, toRequestFields(task)] as const);
  const workflow = tasks && {
    ...body.workflow,
    archive: describeArchive(body.workflow),
    tasks: Object.fromEntries(tasks),
  };
  const fields = { ...body, id: null, task: body.task && toRequestFields(body.task), workflow };

  replacePayloads([fields], budget);
  return diff(null, fields, SCHEDULE_SHAPE);
}

export function diffSchedules(
  replica: Replica,
  stored: ScheduleSpec,
  wanted: ScheduleSpec,
  budget: ExpansionBudget,
): Change['fields'] {
  const before = toScheduleFields(replica, stored);
  const after = toScheduleFields(replica, wanted);
  const [oldTexts, newTexts] = [getInputTexts(before), getInputTexts(after)];
  replacePayloads([before, after], budget);
  if (!isSame(before, after)) return diff(before, after, SCHEDULE_SHAPE);

  // `1` and `1.0` are equal here, but a Python handler gets an integer or a float.
  if (!isSame(oldTexts, newTexts)) return diff(oldTexts, newTexts, SCHEDULE_SHAPE);

  // The order of a workflow's tasks is shown only if nothing else differs.
  const getOrder = ({ task }: ScheduleSpec) => ({
    workflow: { order: workflowOf(task)?.members?.map(getMemberName) },
  });
  return diff(getOrder(stored), getOrder(wanted), SCHEDULE_SHAPE);
}

/** The inputs of a schedule as they are stored, under the names that its diff uses. */
function getInputTexts({ task, workflow }: ScheduleFields): object {
  const toText = (member: object | undefined): object => {
    const payload = findHolders(member)[0]?.payload;
    return { run: { input: typeof payload === 'object' ? payload.sha256 : payload } };
  };
  return workflow
    ? { workflow: { tasks: mapFields(workflow.tasks, (member) => toText(member as object)) } }
    : { task: toText(task) };
}

/** The member `build` of a stored workflow has the id `:build`. */
const getMemberName = ({ id }: { readonly id: string }): string => id.slice(1);

/** Copies a new task for the diff. An array's `payloads` become `inputs`, as a file calls them. */
function toRequestFields({
  run,
  array,
  ...options
}: Pick<TaskRequest, 'run' | 'array' | 'archive'>): object {
  const { payloads, ...range } = array ?? {};
  const inputs = payloads?.map((payload) => {
    if (typeof payload === 'object') return toHeader(payload);
    const holder = { payload, value: null };
    decodeToJson(holder);
    return holder.value;
  });
  return {
    ...options,
    run: { ...run },
    array: inputs ? { ...range, inputs } : array,
    archive: describeArchive(options),
  };
}

const describeArchive = ({ archive }: Pick<TaskRequest, 'archive'> = {}): string | undefined =>
  archive && `(${measureArchive(archive)} bytes)`;

/** Identifies an encoded input (a payload) without its data. */
const toHeader = ({ type, length, sha256 }: PayloadHeader) => ({ type, length, sha256 });

interface ScheduleFields {
  readonly [name: string]: unknown;
  readonly task?: object | undefined;
  readonly workflow?: { readonly run?: null; readonly tasks: Record<string, object> } | undefined;
}

/**
 * Prepares the old and the new version of a schedule for a diff. If a JSON payload differs between
 * the versions, it is decoded so that the diff can show its value, for as long as the budget lasts.
 * Every other payload is reduced to its header.
 */
function replacePayloads(versions: readonly ScheduleFields[], budget: ExpansionBudget): void {
  const tasksOfVersions = versions.map(getTasksByName);
  const names = new Set(tasksOfVersions.flatMap((tasks) => [...tasks.keys()]));

  for (const name of names) {
    // The `run` of this task in each version, if it has a payload. The runs are changed in place.
    const runs = findHolders(tasksOfVersions.map((tasks) => tasks.get(name)));
    const showsValues = !budget.isSpent && !isSame(runs[0]?.payload, runs[1]?.payload);
    for (const run of runs) {
      // A string is a small JSON text, which is always cheap to decode.
      if (typeof run.payload === 'string' || (showsValues && !isBytes(run.payload)))
        budget.decode(run);

      const undecoded = run.payload;
      if (typeof undecoded === 'object') Object.assign(run, { payload: toHeader(undecoded) });
    }
  }
}

/** The members of the schedule's workflow, or else its only task, whose name is empty. */
const getTasksByName = ({ task, workflow }: ScheduleFields) =>
  new Map<string, object | undefined>(workflow ? Object.entries(workflow.tasks) : [['', task]]);

/** Converts a stored task to the fields that a file has, without those that the cluster adds. */
function toTaskFields(replica: Replica, spec: FullSpec) {
  const { submittedBy: _, tokenId: _token, ...view } = scheduledTaskView(spec, replica.readPayload);
  const {
    digest: _digest,
    uses: _uses,
    template: _template,
    members: _members,
    inputs: stored,
    ...contents
  } = workflowOf(spec) ?? {};

  const dependsOn = spec.own.links?.dependsOn.map((dependency) =>
    withId(dependency, dependencyId(dependency).replace(/^:/, '')),
  );
  const inputs = stored?.map((input) => (typeof input === 'string' ? input : toHeader(input)));
  return { ...view, ...contents, inputs, dependsOn: dependsOn?.length ? dependsOn : null };
}

/** Converts a stored schedule to the field names that a file uses. */
function toScheduleFields(replica: Replica, schedule: ScheduleSpec): ScheduleFields {
  const { trigger, overlap, catchUp, startWithin, task } = schedule;
  // `overlap` is implemented with a unique key. Hide that key, because the user did not set it.
  const own = { ...toTaskFields(replica, task), ...(overlap !== 'allow' && { unique: null }) };
  const tasks = workflowOf(task)?.members?.map(
    (member) => [getMemberName(member), toTaskFields(replica, fromTemplate(member))] as const,
  );

  return {
    ...(trigger.type === 'cron' && { cron: trigger.pattern, timeZone: trigger.timeZone }),
    ...(trigger.type === 'every' && { every: trigger.everyMs }),
    ...(trigger.type === 'once' && { at: new Date(trigger.at).toISOString() }),
    application: task.options.application || null,
    overlap,
    catchUp,
    startWithin: startWithin || null,
    ...(tasks
      ? { workflow: { ...own, run: null, tasks: Object.fromEntries(tasks) } }
      : { task: own }),
  };
}
