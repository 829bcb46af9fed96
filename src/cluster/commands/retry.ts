import { changeTask } from '../state/change-task.js';
import { withOptions, withStatus } from '../../model/spec.js';
import { isOverdue, nextDeadline } from '../state/deadlines.js';
import { findFinished, findRemains } from '../state/finished.js';
import { dequeue } from '../state/queue.js';
import type { GraphNode } from '../state/graph.js';
import type { ClusterState, TaskEntry, ApplyContext } from '../state/state.js';
import type { Deadline, Outcome } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import { queueOf } from '../../model/queue.js';
import { checkQueueSpace, isInOrderedGroup } from '../state/queues/queue-table.js';
import type { Task, TaskSpec } from '../../model/model.js';
import { addTask } from './tasks.js';
import { taskBytes } from '../state/sizes.js';
import { enqueueUnlessBlocked, scopedKey } from '../state/unique-keys.js';
import { checkTaskSpace } from '../state/usage.js';
import { payloadBytes } from '../codec/payload.js';
import { markRetried } from './purge.js';
import { dependencyId, type Tally, workflowOf } from '../../model/workflow.js';

/**
 * Retries a task on request. A task in backoff may start at once. A task that failed or was
 * cancelled goes to the end of the queue with all its attempts available again. It keeps its id,
 * its last attempts and the time of its submit.
 */
export function retryTask(context: ApplyContext, id: TaskId): Outcome {
  const { state, index } = context;
  const unfinished = state.tasks.get(id);
  // The task is about to be cancelled, which would undo the retry.
  if (unfinished?.status.cancelRequested === true)
    return { code: 'taskNotFinished', taskId: id, state: unfinished.status.state };
  if (unfinished !== undefined) {
    if (state.graph.workflows.get(id)?.record.stop != null)
      return rejected(id, 'it is being cancelled: wait until it has finished');
    beginWorkflowRetry(context, id);
    endBackoff(context, unfinished);
    return { code: 'ok', revision: index };
  }
  const finished = findFinished(state.finished, id, context.lookup);
  if (finished === null) return { code: 'taskNotFound', taskId: id };
  if (finished.status.state === 'succeeded')
    return { code: 'taskFinished', taskId: id, state: finished.status.state };
  const rejection = reopen(context, finished, true);
  if (rejection !== null) return rejection;
  beginWorkflowRetry(context, id);
  return { code: 'ok', revision: index };
}

/** Lets the steps of workflows.ts retry the members, if `id` is an unfinished workflow. */
export function beginWorkflowRetry({ state: { graph } }: ApplyContext, id: TaskId): void {
  const entry = graph.workflows.get(id);
  if (entry?.record.stop === null && entry.record.failed + entry.record.cancelled > 0)
    graph.update(entry, { retryFrom: 0, notRetried: 0 });
}

/**
 * Makes a finished task pending again, and its workflow if that has finished. Returns null, or why
 * nothing was changed. With `hasGrace`, its dependencies may still be retried after it.
 */
export function reopen(context: ApplyContext, finished: Task, hasGrace: boolean): Outcome | null {
  const { state } = context;
  const rejection = checkRetry(context, finished) ?? reopenParent(context, finished);
  if (rejection !== null) return rejection;
  const { epoch, attempts, original, result } = finished.status;
  const { links } = finished.own;
  const workflow = workflowOf(finished);
  markRetried(context, finished);
  state.graph.onRetried(finished);
  if (workflow !== undefined)
    state.graph.openWorkflow(finished.id, workflow, result?.value as Tally);
  const retriedSeq = hasGrace ? state.finishedSeq : 0;
  addTask(context, withOptions(finished, { links: links && { ...links, retriedSeq } }), {
    status: { epoch, attempts, retriedAt: state.nowMs, original },
    submitted: finished.submitted,
    previousState: finished.status.state,
  });
  return null;
}

const rejected = (taskId: TaskId, reason: string): Outcome => ({
  code: 'retryRejected',
  taskId,
  reason,
});

function reopenParent(context: ApplyContext, task: Task): Outcome | null {
  const { revision: submittedRevision } = task.submitted;
  const id = task.own.links?.parent;
  if (id === undefined) return null;
  const parent = context.state.tasks.get(id) ?? findRemains(context, id);
  if (
    parent === null ||
    parent.submitted.revision > submittedRevision ||
    parent.own.links?.isDigest === true
  )
    return rejected(task.id, `its workflow ${id} was deleted: submit that again`);
  if (parent.status.state === 'succeeded')
    return rejected(task.id, `its workflow ${id} has succeeded`);
  if (parent.status.state !== 'pending') return reopen(context, parent, true);
  return parent.status.cancelRequested
    ? rejected(task.id, `its workflow ${id} is being cancelled`)
    : null;
}

function checkLinks(context: ApplyContext, task: Task): Outcome | null {
  const { revision: submittedRevision } = task.submitted;
  const { tasks } = context.state;
  const { id } = task;
  const { links } = task.own;
  if (links?.isDigest === true) return { code: 'taskNotFound', taskId: id };
  for (const each of links?.dependsOn ?? []) {
    const dependency = dependencyId(each);
    const found = tasks.get(dependency) ?? findRemains(context, dependency);
    // A task submitted later has only reused the dependency's id, and might depend on this task.
    if (found === null || found.submitted.revision > submittedRevision)
      return { code: 'dependencyNotFound', taskId: id, dependency };
  }
  return checkOrder(context, task);
}

/** A retried task must not wait, through an ordered group, for a task that waits for it. */
function checkOrder(context: ApplyContext, spec: TaskSpec): Outcome | null {
  const { tasks, graph, queues } = context.state;
  if (graph.targets.size === 0) return null;
  const lineage: TaskSpec[] = [];
  for (let next: TaskSpec | undefined = spec; next !== undefined; ) {
    lineage.push(next);
    const parent: TaskId | undefined = next.own.links?.parent;
    next = parent && (tasks.get(parent) ?? findRemains(context, parent) ?? undefined);
  }
  const awaited = lineage.find(({ id }) => graph.targets.has(id));
  if (awaited === undefined) return null;
  // Other members of an awaited workflow were checked when they were retried.
  const dependencies = lineage
    .flatMap((task) => task.own.links?.dependsOn.map(dependencyId) ?? [])
    .filter((id) => graph.nodes.get(id)?.parent?.record.id !== awaited.id);
  if (!isInOrderedGroup(queues, spec) && !waitsInOrderedGroup(context.state, dependencies))
    return null;
  return rejected(
    spec.id,
    `it would wait for a group that runs in order, and unfinished tasks depend on ${awaited.id}: wait for them, or cancel them`,
  );
}

/** Whether one of these tasks, or one that they wait for, is behind another in an ordered group. */
function waitsInOrderedGroup({ tasks, graph, queues }: ClusterState, ids: TaskId[]): boolean {
  if (ids.length === 0 || ![...queues.byName.values()].some(({ settings }) => settings.ordered))
    return false;
  const reached = new Set(ids);
  for (const id of reached) {
    const spec = tasks.get(id);
    if (spec === undefined) continue;
    const first = queues.byName.get(queueOf(spec))?.groups.get(spec.own.group)?.first;
    if (isInOrderedGroup(queues, spec) && first?.id !== id) return true;
    let node: GraphNode | null | undefined = graph.nodes.get(id);
    for (const member of node?.workflow?.members ?? []) reached.add(member.id);
    for (; node != null; node = node.parent?.node)
      for (const { target } of node.edges) reached.add(target.id);
  }
  return false;
}

function checkRetry(context: ApplyContext, finished: Task): Outcome | null {
  const { state } = context;
  const { id } = finished;
  const { kind, serviceId } = finished.options;
  if (kind === 'instance')
    return rejected(id, `it was an instance of service ${serviceId}, which replaces it`);
  const retried = withStatus(finished, { state: 'pending', finishedAt: null, result: null });
  if (isOverdue(retried, state.nowMs))
    return {
      code: 'deadlineExceeded',
      taskId: id,
      deadline: nextDeadline(retried)?.deadline as Deadline,
    };
  const { unique } = finished.own;
  const holder =
    unique === null
      ? null
      : state.uniqueKeys.getHolder(scopedKey(finished, unique.key), state.nowMs);
  if (unique !== null && holder !== null && holder.taskId !== id)
    return { code: 'uniqueConflict', taskId: id, key: unique.key, holder: holder.taskId };
  const bytes = taskBytes(finished) + state.optionPool.getAddedBytes(finished.options);
  const spaceError =
    checkTaskSpace(state, bytes, payloadBytes(finished)) ??
    (kind === 'job' ? checkQueueSpace(state.queues, queueOf(finished)) : null);
  return spaceError ?? checkLinks(context, finished);
}

function endBackoff(context: ApplyContext, task: TaskEntry): void {
  const { state } = context;
  if (task.status.state !== 'pending' || task.status.backoffUntil <= state.nowMs) return;
  dequeue(state.queues, task);
  changeTask(context, task, { backoffUntil: 0 });
  state.recorder.recordTask(task);
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}
