import { nextDeadline } from '../state/deadlines.js';
import { findSlot } from '../state/finished.js';
import { changeTask } from '../state/change-task.js';
import { createTask, withOptions } from '../../model/spec.js';
import { dueAt } from '../state/queue.js';
import type { ApplyContext, TaskEntry } from '../state/state.js';
import type { ClusterTime } from '../../model/time.js';
import type { Outcome } from '../../model/command.js';
import {
  type Task,
  type TaskSpec,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
  handlerOf,
  type Unique,
} from '../../model/model.js';
import { checkQueueSpace } from '../state/queues/queue-table.js';
import { withDefaultsOf, withQueueDefaults } from './queue-defaults.js';
import { queueOf } from '../../model/queue.js';
import { sameInput, sameSpec } from './spec.js';
import { addTask, cancel, type CarriedOver } from './tasks.js';
import { specBytes } from '../state/sizes.js';
import { scopedKey } from '../state/unique-keys.js';
import { checkTaskSpace } from '../state/usage.js';
import { pickFields } from '../codec/fields.js';
import { payloadBytes } from '../codec/payload.js';
import { digestSpec } from './purge.js';
import { workflowOf } from '../../model/workflow.js';
import { planLinkedTasks } from './links.js';
import { expandIfOrdered } from './workflows.js';
import { sameJson } from '../codec/json.js';

export function submit(context: ApplyContext, requested: TaskSpec): Outcome {
  const { state, index } = context;
  const spec = withQueueDefaults(state.queues, requested);
  const unfinished = state.tasks.get(spec.id);
  const slot = unfinished === undefined ? findSlot(state.finished, spec.id, context.lookup) : null;
  const existing = unfinished ?? slot?.pack.getTask(slot.offset);
  if (existing !== undefined) {
    const isDeleted = slot?.isDeleted === true;
    const submitted = withOptions(existing, existing.status.original ?? {});
    const repeated = withDefaultsOf(submitted, isDeleted ? digestSpec(requested) : requested);
    const conflict = {
      code: 'taskConflict',
      taskId: spec.id,
      ...(isDeleted && { isDeleted }),
    } as const;
    if (!sameSpec(submitted, repeated) && !sameIgnoringDates(context, submitted, repeated))
      return conflict;
    if (!sameInput(context, submitted.input, repeated.input))
      return isDeleted ? conflict : { ...conflict, otherInputAt: existing.submitted.revision };
    return {
      code: 'existing',
      taskId: spec.id,
      state: existing.status.state,
      revision: existing.submitted.revision,
    };
  }
  if (state.graph.findReservation(spec.id) !== null)
    return { code: 'taskConflict', taskId: spec.id };
  if (spec.own.links !== null) return submitLinked(context, spec);
  const missed = checkDeadlines(context, spec);
  if (missed !== null) return missed;
  const bytes = specBytes(spec) + state.optionPool.getAddedBytes(spec.options);
  const spaceError =
    checkTaskSpace(state, bytes, payloadBytes(spec)) ??
    checkQueueSpace(state.queues, queueOf(spec));
  const claim =
    spec.own.unique === null ? spaceError : claimKey(context, spec, spec.own.unique, spaceError);
  if (claim !== null && 'code' in claim) return claim;
  addTask(context, spec, claim);
  return { code: 'submitted', taskId: spec.id, state: 'pending', revision: index };
}

/** Passed to `claimKey` as its space error, so that it checks the key but changes nothing. */
const DRY_RUN: Outcome = { code: 'stale', reason: '' };

/** Adds a task with dependencies, an array, or a workflow with all its members; or nothing. */
function submitLinked(context: ApplyContext, requested: TaskSpec): Outcome {
  const { state, index } = context;
  const specs = planLinkedTasks(context, requested, (spec) => {
    const outcome =
      checkDeadlines(context, spec) ??
      (spec.own.unique && (claimKey(context, spec, spec.own.unique, DRY_RUN) as Outcome));
    return outcome === DRY_RUN ? null : outcome;
  });
  if ('code' in specs) return specs;
  for (const spec of specs) {
    const workflow = workflowOf(spec);
    const claim =
      spec.own.unique && (claimKey(context, spec, spec.own.unique, null) as CarriedOver);
    if (workflow !== undefined) state.graph.openWorkflow(spec.id, workflow, null);
    addTask(context, spec, claim);
    if (workflow !== undefined) expandIfOrdered(context, spec.id);
  }
  return { code: 'submitted', taskId: requested.id, state: 'pending', revision: index };
}

/** Ignores dates after a clock correction: the same date may then be another cluster time. */
function sameIgnoringDates(context: ApplyContext, existing: TaskSpec, spec: TaskSpec): boolean {
  const alike = TIME_OPTION_NAMES.every(
    (name) => (existing.own[name] === 0) === (spec.own[name] === 0),
  );
  return (
    context.state.clockSegments.length > 0 &&
    alike &&
    sameSpec(existing, withOptions(spec, pickFields(TIME_OPTIONS, existing.own)))
  );
}

/** Rejects a new task that would miss a deadline even if it started at once. */
function checkDeadlines({ submitted }: ApplyContext, spec: TaskSpec): Outcome | null {
  if (spec.own.startDeadline === 0 && spec.own.deadline === 0) return null;
  const task = createTask(spec, submitted, 0);
  const next = nextDeadline(task);
  return next !== null && next.at <= Math.max(submitted.at, dueAt(task))
    ? { code: 'deadlineExceeded', taskId: spec.id, deadline: next.deadline }
    : null;
}

/**
 * Cancels the tasks that `spec` replaces, and returns what it inherits from them, or null. Returns
 * an outcome, and changes nothing, if no task is to be added.
 */
function claimKey(
  context: ApplyContext,
  spec: TaskSpec,
  { key, onConflict }: Unique,
  spaceError: Outcome | null,
): Outcome | CarriedOver | null {
  const { tasks, uniqueKeys, nowMs } = context.state;
  const scoped = scopedKey(spec, key);
  const holder = uniqueKeys.getHolder(scoped, nowMs);
  if (holder === null) return spaceError;
  const taskId = uniqueKeys.getWaiter(scoped) ?? holder.taskId;
  const newest = holder.retained ?? (tasks.get(taskId) as Task);
  const { kind } = 'run' in newest ? newest.options : newest;
  const handler = 'run' in newest ? handlerOf(newest.run) : newest.handler;
  // A workflow must not join or replace one that needs other permissions.
  const isAlike =
    kind === spec.options.kind &&
    handler === handlerOf(spec.run) &&
    (!('run' in newest) ||
      sameJson(workflowOf(spec)?.uses ?? null, workflowOf(newest)?.uses ?? null));
  if (onConflict === 'reject' || !isAlike)
    return { code: 'uniqueConflict', taskId: spec.id, key, holder: taskId };
  const [state, revision] =
    'run' in newest
      ? [newest.status.state, newest.submitted.revision]
      : [newest.state, newest.submittedRevision];
  if (onConflict === 'ignore') return { code: 'existing', taskId, state, revision };
  const isPending = state === 'pending';
  if (spaceError !== null && !(isPending && spaceError.code === 'queueFull')) return spaceError;
  if (!('run' in newest) || (onConflict === 'coalesce' && !isPending)) return null;
  let backoffUntil: ClusterTime = 0;
  for (const id of onConflict === 'replace' ? new Set([taskId, holder.taskId]) : [taskId]) {
    const task = tasks.get(id) as TaskEntry;
    if (task.status.backoffUntil > nowMs) backoffUntil = task.status.backoffUntil;
    if (!task.status.cancelRequested) changeTask(context, task, { replacedBy: spec.id });
    cancel(context, id, `replaced by task ${spec.id}, which has the same unique key`);
  }
  if (onConflict === 'coalesce' && spec.own.group === '')
    return { status: { backoffUntil, inheritsSeq: true }, queuedSeq: newest.queuedSeq };
  return backoffUntil === 0 ? null : { status: { backoffUntil } };
}
