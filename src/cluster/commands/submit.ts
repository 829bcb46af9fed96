import { nextDeadline } from '../state/deadlines.js';
import { findSlot } from '../state/finished.js';
import { idHash } from '../state/id-hash.js';
import { dueAt } from '../state/queue.js';
import type { ApplyContext, TaskEntry } from '../state/state.js';
import type { ClusterTime } from '../../model/time.js';
import type { Outcome } from '../../model/command.js';
import {
  BLANK_TASK,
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
import { sameSpec } from './spec.js';
import { addTask, cancel } from './tasks.js';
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
  const hash = idHash(spec.id);
  const unfinished = state.tasks.get(spec.id, hash);
  const slot = unfinished === undefined ? findSlot(state.finished, spec.id, context.lookup) : null;
  const existing = unfinished ?? slot?.pack.getTask(slot.offset);
  if (existing !== undefined) {
    const isDeleted = slot?.isDeleted === true;
    const submitted = { ...existing.spec, ...existing.original };
    const repeated = withDefaultsOf(submitted, isDeleted ? digestSpec(requested) : requested);
    if (!sameSpec(context, submitted, repeated) && !sameIgnoringDates(context, submitted, repeated))
      return { code: 'taskConflict', taskId: spec.id, ...(isDeleted ? { isDeleted } : null) };
    return {
      code: 'existing',
      taskId: spec.id,
      state: existing.state,
      revision: existing.submittedRevision,
    };
  }
  if (state.graph.findReservation(spec.id) !== null)
    return { code: 'taskConflict', taskId: spec.id };
  if (spec.links !== null) return submitLinked(context, spec);
  const missed = checkDeadlines(spec, state.nowMs);
  if (missed !== null) return missed;
  const spaceError =
    checkTaskSpace(state, specBytes(spec), payloadBytes(spec)) ??
    checkQueueSpace(state.queues, queueOf(spec));
  const claim =
    spec.unique === null ? spaceError : claimKey(context, spec, spec.unique, spaceError);
  if (claim !== null && 'code' in claim) return claim;
  addTask(context, spec, claim, hash);
  return { code: 'submitted', taskId: spec.id, state: 'pending', revision: index };
}

/** With this as its space error, `claimKey` changes nothing. */
const DRY_RUN: Outcome = { code: 'stale', reason: '' };

/** Adds a task with dependencies, an array, or a workflow with all its members; or nothing. */
function submitLinked(context: ApplyContext, requested: TaskSpec): Outcome {
  const { state, index } = context;
  const specs = planLinkedTasks(context, requested, (spec) => {
    const outcome =
      checkDeadlines(spec, state.nowMs) ??
      (spec.unique && (claimKey(context, spec, spec.unique, DRY_RUN) as Outcome));
    return outcome === DRY_RUN ? null : outcome;
  });
  if ('code' in specs) return specs;
  for (const spec of specs) {
    const workflow = workflowOf(spec);
    const claim = spec.unique && (claimKey(context, spec, spec.unique, null) as Partial<Task>);
    if (workflow !== undefined) state.graph.openWorkflow(spec.id, workflow, null);
    addTask(context, spec, claim);
    if (workflow !== undefined) expandIfOrdered(context, spec.id);
  }
  return { code: 'submitted', taskId: requested.id, state: 'pending', revision: index };
}

/** Ignores dates after a clock correction: the same date may then be another cluster time. */
function sameIgnoringDates(context: ApplyContext, existing: TaskSpec, spec: TaskSpec): boolean {
  const alike = TIME_OPTION_NAMES.every((name) => (existing[name] === 0) === (spec[name] === 0));
  return (
    context.state.clockSegments.length > 0 &&
    alike &&
    sameSpec(context, existing, { ...spec, ...pickFields(TIME_OPTIONS, existing) })
  );
}

/** Rejects a new task that would miss a deadline even if it started at once. */
function checkDeadlines(spec: TaskSpec, nowMs: ClusterTime): Outcome | null {
  if (spec.startDeadline === 0 && spec.deadline === 0) return null;
  const task: Task = { ...BLANK_TASK, spec, submittedAt: nowMs };
  const next = nextDeadline(task);
  return next !== null && next.at <= Math.max(nowMs, dueAt(task))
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
): Outcome | Partial<Task> | null {
  const { tasks, uniqueKeys, nowMs } = context.state;
  const scoped = scopedKey(spec, key);
  const holder = uniqueKeys.getHolder(scoped, nowMs);
  if (holder === null) return spaceError;
  const taskId = uniqueKeys.getWaiter(scoped) ?? holder.taskId;
  const newest = holder.retained ?? (tasks.get(taskId) as Task);
  const { kind } = 'spec' in newest ? newest.spec : newest;
  const handler = 'spec' in newest ? handlerOf(newest.spec.run) : newest.handler;
  // A workflow must not join or replace one that needs other permissions.
  const isAlike =
    kind === spec.kind &&
    handler === handlerOf(spec.run) &&
    (!('spec' in newest) ||
      sameJson(workflowOf(spec)?.uses ?? null, workflowOf(newest.spec)?.uses ?? null));
  if (onConflict === 'reject' || !isAlike)
    return { code: 'uniqueConflict', taskId: spec.id, key, holder: taskId };
  if (onConflict === 'ignore')
    return { code: 'existing', taskId, state: newest.state, revision: newest.submittedRevision };
  const isPending = newest.state === 'pending';
  if (spaceError !== null && !(isPending && spaceError.code === 'queueFull')) return spaceError;
  if (!('spec' in newest) || (onConflict === 'coalesce' && !isPending)) return null;
  let backoffUntil: ClusterTime = 0;
  for (const id of onConflict === 'replace' ? new Set([taskId, holder.taskId]) : [taskId]) {
    const task = tasks.getForUpdate(id) as TaskEntry;
    if (task.backoffUntil > nowMs) backoffUntil = task.backoffUntil;
    if (!task.cancelRequested) task.replacedBy = spec.id;
    cancel(context, id, `replaced by task ${spec.id}, which has the same unique key`);
  }
  return onConflict === 'coalesce' && spec.group === ''
    ? { backoffUntil, queuedSeq: newest.queuedSeq, inheritsSeq: true }
    : { backoffUntil };
}
