import type { Deadline, Outcome } from '../../model/command.js';
import type { AbortedStepsChoice } from '../../model/history.js';
import { scheduleId, type TaskId } from '../../model/ids.js';
import {
  type LinkState,
  RECORD_LOST,
  type Task,
  type TaskSpec,
  type WorkflowSpec,
} from '../../model/model.js';
import { type Halt, queueOf } from '../../model/queue.js';
import { isRunOf } from '../../model/schedule.js';
import { withOptions, withStatus } from '../../model/spec.js';
import {
  dependencyId,
  getEnding,
  getTally,
  isComplete,
  memberId,
  NO_LINK_STATE,
  RETRY_GRACE_MS,
  type WorkflowRetry,
  withLinkState,
  workflowOf,
  workflowSize,
} from '../../model/workflow.js';
import { findChildren, listOpenChildren } from '../queries/history.js';
import { findTask } from '../queries/views.js';
import { findAwaited } from '../queries/waits.js';
import { changeLinks, changeTask, findEnded } from '../state/change-task.js';
import { withCorrection } from '../state/corrections.js';
import { isOverdue, nextDeadline } from '../state/deadlines.js';
import { findFinished, findRemains } from '../state/finished.js';
import type { WorkflowEntry } from '../state/graph.js';
import { changeHeader } from '../state/history/records.js';
import { dequeue } from '../state/queue.js';
import { findOldPlace } from '../state/queues/groups.js';
import { removeHalt } from '../state/queues/halts.js';
import { checkQueueSpace, isInOrderedGroup } from '../state/queues/queue-table.js';
import { diskBytes, droppableBytes, taskBytes } from '../state/sizes.js';
import type { ApplyContext, ClusterState, TaskEntry } from '../state/state.js';
import { readTexts } from '../state/texts.js';
import { scopedKey } from '../state/unique-keys.js';
import { checkTaskSpace } from '../state/usage.js';
import { findOwnHalt, waitsForRetry } from './halts.js';
import {
  dropHistory,
  findMissingChoice,
  findRetryObstacle,
  reopenHistory,
} from './history/reopen.js';
import { endChildren, endStepBackoff, isCancelled } from './history/waits.js';
import { recheckJoins } from './member-keys.js';
import { EDGES_PER_WORK_UNIT, getSearchCost } from './members.js';
import { markRetried } from './purge.js';
import { addTask, cancelChildren, requeue } from './tasks.js';

/** Retrying a member costs this many work units, because it rewrites a pack of finished tasks. */
const WORK_PER_RETRY = 4;

/** The work units spent so far. Each check adds its own cost. */
type Cost = { units: number };

/** What a retry does with the steps of a handler. The fields are those of the command `retry`. */
interface StepChoices {
  readonly fresh?: boolean | undefined;
  readonly abortedSteps?: AbortedStepsChoice | undefined;
}

/**
 * Retries a task on request.
 *
 * - A task in backoff may start at once.
 * - A task that failed or was cancelled goes to the end of the queue, with all its attempts
 *   available again. It keeps its id, its last attempts and the time of its submit. The tasks that
 *   follow it in its workflow run again too.
 * - A task that halts its group returns to its old place in that group.
 * - A handler continues after its finished steps, unless `fresh` is set.
 */
export function retryTask(
  context: ApplyContext,
  id: TaskId,
  dependents: boolean,
  choices: StepChoices = {},
): Outcome {
  const { state, index } = context;
  const { fresh, abortedSteps } = choices;
  const unfinished = state.tasks.get(id);
  // The task is about to end, which would undo the retry.
  if (unfinished?.status.cancelRequested || unfinished?.status.closing)
    return { code: 'taskNotFinished', taskId: id, state: unfinished.status.state };
  if (fresh && findTask(state, id, context.lookup)?.options.kind === 'workflow')
    return rejected(id, 'a workflow has no checkpoints: start its tasks afresh instead');

  if (unfinished !== undefined) {
    // If the request is repeated, the task has already been retried, and may have new checkpoints.
    // Such a repeat must not be rejected.
    const isRepeat =
      state.nowMs - unfinished.status.retriedAt < RETRY_GRACE_MS && unfinished.status.retriedAt > 0;
    if (fresh && unfinished.status.history !== null && !isRepeat)
      return rejected(id, 'it is unfinished, and keeps its checkpoints: cancel it first');
    if (state.graph.workflows.get(id)?.record.stop != null)
      return rejected(id, 'it is stopping its tasks: wait until it has finished');
    retryMembers(context, id, 'failed', { dependents, abortedSteps });
    endBackoff(context, unfinished);
    return { code: 'ok', revision: index };
  }

  const finished = findFinished(state.finished, id, context.lookup);
  if (finished === null) return { code: 'taskNotFound', taskId: id };
  if (isComplete(finished)) return { code: 'taskFinished', taskId: id, state: 'succeeded' };

  const rejection = reopenOnRequest(context, finished, dependents, choices);
  if (rejection !== null) return rejection;
  retryMembers(context, id, selectMembers(finished), { dependents, abortedSteps });
  return { code: 'ok', revision: index };
}

/** If a workflow was skipped, none of its members has run, so a retry selects all of them. */
const selectMembers = (task: Task) => (getEnding(task).outcome === 'skipped' ? 'all' : 'failed');

const SELECTIONS = ['none', 'failed', 'all'] as const;

/**
 * If `id` is an unfinished workflow, asks `retryNext` to visit its members from index `next` on. If
 * a retry is already in progress, that retry is widened to cover both requests.
 */
function retryMembers(
  { state }: ApplyContext,
  id: TaskId,
  selects: WorkflowRetry['selects'],
  {
    dependents = false,
    abortedSteps,
  }: { readonly dependents?: boolean } & Omit<StepChoices, 'fresh'>,
  next = 0,
): void {
  const entry = state.graph.workflows.get(id);
  if (entry === undefined) return;
  const { failed, cancelled } = entry.record;
  if (entry.spec?.array !== undefined && selects === 'failed' && failed + cancelled === 0) return;

  const begun = entry.record.retry ?? {
    selects,
    dependents,
    next,
    afterSeq: state.queuedSeq,
    waitsFor: null,
  };
  const retry = {
    ...begun,
    selects:
      SELECTIONS.indexOf(selects) > SELECTIONS.indexOf(begun.selects) ? selects : begun.selects,
    dependents: dependents || begun.dependents,
    next: Math.min(next, begun.next),
    ...(abortedSteps && { abortedSteps }),
  };
  state.graph.update(entry, { retry, notRetried: 0 });
}

/**
 * Visits one member for the retry of a workflow, and returns the cost in work units. Members are in
 * topological order, so each is reopened after its dependencies, and an array with its elements.
 */
export function retryNext(context: ApplyContext, entry: WorkflowEntry): number {
  const { tasks, graph } = context.state;
  const { record } = entry;
  const retry = record.retry as WorkflowRetry;
  const workflow = entry.spec as WorkflowSpec;
  if (retry.next >= workflowSize(workflow)) {
    graph.update(entry, { retry: null });
    return 1 + entry.members.size / EDGES_PER_WORK_UNIT + recheckJoins(context, record.id);
  }

  const id = memberId(record.id, workflow, retry.next);
  const member = tasks.get(id) ?? findRemains(context, id);
  const dependencies = (member?.own.links?.dependsOn ?? []).flatMap(
    (each) => tasks.get(dependencyId(each)) ?? findRemains(context, dependencyId(each)) ?? [],
  );
  const reopened = dependencies.flatMap(({ own: { links }, queuedSeq }) =>
    links?.parent === record.id && queuedSeq > retry.afterSeq ? links : [],
  );

  // A member is outdated if one of its dependencies runs again, because whatever the member has
  // done was based on the dependency's earlier run.
  const isOutdated = retry.selects === 'all' || reopened.some((links) => !links.keepsFollowers);
  const wantsFailed = retry.selects === 'failed' || reopened.length > 0;
  let { next } = retry;
  let { notRetried } = record;
  const cost = { units: 1 + dependencies.length };

  const node = graph.nodes.get(id);
  const isStopping = node?.workflow?.record.stop != null;
  const mustWait =
    (isOutdated && node?.isActive === true) || ((isOutdated || wantsFailed) && isStopping);
  if (!mustWait) next++;

  // An unfinished member forgets outdated work, and passes the retry on to its own members.
  if (node !== undefined && !mustWait && isOutdated) startAfresh(context, member as TaskEntry);
  if (node?.joined && !mustWait && isOutdated)
    changeLinks(context, member as TaskEntry, { joined: undefined });
  if (node !== undefined && !mustWait && (isOutdated || wantsFailed))
    retryMembers(context, id, isOutdated ? 'all' : 'failed', retry);

  // A finished member is reopened if it is outdated, or if it did not succeed and is selected.
  if (node === undefined && member !== null) {
    context.packBudget?.addFinished(member);
    const { outcome, isAllowed } = getEnding(member);
    const isUnsuccessful = outcome === 'skipped' ? reopened.length > 0 : outcome !== 'succeeded';
    if (isOutdated || (wantsFailed && isUnsuccessful)) {
      cost.units += WORK_PER_RETRY;
      const keepsFollowers = (isAllowed && !isOutdated && !retry.dependents) || undefined;
      const needsGrace = dependencies.some(
        ({ own, status: { state } }) =>
          own.links?.parent !== record.id && (state === 'failed' || state === 'cancelled'),
      );
      const retriedSeq = needsGrace ? context.state.finishedSeq : undefined;
      const choices = { fresh: isOutdated, abortedSteps: retry.abortedSteps };
      if (checkRetry(context, member, cost, choices) === null) {
        cost.units += reopen(context, member, { retriedSeq, keepsFollowers }, choices);
        retryMembers(context, id, isOutdated ? 'all' : selectMembers(member), retry);
      } else notRetried++;
    }
    if (!tasks.has(id)) holdFollowers(context, member, dependencies, cost);
  }

  const waitsFor = mustWait || graph.workflows.get(id)?.record.retry != null ? id : null;
  graph.update(entry, { retry: { ...retry, next, waitsFor }, notRetried });
  return cost.units;
}

/**
 * Suppose that C depends on B, and B on A. If A runs again while B stays finished, C must still
 * wait for A. Here `member` is B, and `before` has its dependencies.
 */
function holdFollowers(context: ApplyContext, member: Task, before: Task[], cost: Cost): void {
  const { tasks, graph } = context.state;
  const { id, queuedSeq } = member;
  const ids = before.map((task) => task.id);
  const waitsFor = ids.filter((each) => tasks.has(each) || graph.earlyEnds.has(each));
  if (waitsFor.length === 0) return;
  // In an ordered group, the retried task may be behind a follower, which then must not wait for
  // it.
  if (graph.targets.has(id) && waitsInOrderedGroup(context.state, waitsFor, cost)) return;

  graph.removeEarlyEnd(id);
  graph.addEarlyEnd({ id, queuedSeq, waitsFor }, (each) => findEnded(context, each));
  graph.setEnd(id, member);
}

/**
 * Reopens the workflows that contain a task, and then the task. Returns null, or why nothing was
 * changed.
 */
function reopenOnRequest(
  context: ApplyContext,
  task: Task,
  dependents: boolean,
  choices: StepChoices = {},
): Outcome | null {
  const { state } = context;
  const rejection =
    checkKey(state, task) ??
    checkOverlap(state, task) ??
    checkRetry(context, task, { units: 0 }, choices) ??
    reopenParent(context, task, dependents);
  if (rejection !== null) return rejection;

  const parent = task.own.links?.parent;
  const { names, failFast } = (parent && state.graph.workflows.get(parent)?.spec) || {};
  // Members that `failFast` has cancelled count as dependents of this task, wherever they are in
  // the graph, because they too have ended because of it.
  if (parent && failFast && dependents) retryMembers(context, parent, 'failed', choices);
  else if (parent && names)
    retryMembers(context, parent, 'none', {}, names.indexOf(task.id.slice(parent.length + 1)) + 1);

  const keepsFollowers = (getEnding(task).isAllowed && !dependents) || undefined;
  reopen(context, task, { retriedSeq: state.finishedSeq, keepsFollowers }, choices);
  if (state.graph.targets.has(task.id)) recheckJoins(context, task.id);
  return null;
}

/**
 * Makes a finished task pending again. Its workflow must be unfinished. Returns the cost in work
 * units.
 */
function reopen(
  context: ApplyContext,
  finished: Task,
  changes: LinkState,
  { fresh, abortedSteps }: StepChoices,
): number {
  const { state } = context;
  const { epoch, attempts, original, history, generation } = finished.status;
  const { links } = finished.own;
  const unique = passesKeyHolder(state, finished) ? null : finished.own.unique;
  const workflow = workflowOf(finished);
  const groupSeq = findOwnHalt(state, finished.id)?.groupSeq ?? 0;

  removeHalt(state.queues, finished.id);
  markRetried(context, finished);
  state.graph.onRetried(finished);
  for (const log of finished.status.logs) state.attemptLogs.add(finished.id, log);
  if (workflow !== undefined) state.graph.openWorkflow(finished.id, workflow, getTally(finished));

  const lacksKey = (unique !== null && links?.parent !== undefined) || undefined;
  const spec = withOptions(withCorrection(state, readTexts(state, finished)), {
    links: links && withLinkState(links, { ...NO_LINK_STATE, ...changes, lacksKey }),
    unique,
  });
  addTask(context, spec, {
    status: { epoch, attempts, retriedAt: state.nowMs, original, history, generation, groupSeq },
    submitted: finished.submitted,
    previousState: finished.status.state,
  });

  const task = state.tasks.get(finished.id) as TaskEntry;
  if (fresh) dropHistory(context, task);
  return reopenHistory(context, task, abortedSteps);
}

/**
 * Retries the children for which a retried task waits. This happens only when the task runs again.
 * Otherwise the children would bypass the task's unique key, its group and the `maxParallel` of its
 * array.
 */
export function retryChildren(context: ApplyContext, task: TaskEntry): void {
  const { histories, tasks } = context.state;
  const abortedSteps = task.status.history?.abortedSteps ?? undefined;
  changeHeader(context, task, { retriesChildren: false });

  for (const wait of histories.listWaits(task.id)) {
    const { workflowId: id } = wait;
    if (id === null) continue;
    const workflow = findChildren(context, task, id);
    if (workflow !== null && workflow.status.state !== 'succeeded' && !isCancelled(task, wait)) {
      // Unlike `retryTask`, this also reopens a workflow that is kept only for its owner.
      if (!tasks.has(id)) reopenOnRequest(context, workflow, false);
      if (!tasks.get(id)?.status.cancelRequested)
        retryMembers(context, id, 'failed', { abortedSteps });
    }
    if (workflow === null || !tasks.has(id)) endChildren(context, id, workflow);
  }
}

/** Lets a pending task begin again, because its steps have used results that are outdated. */
function startAfresh(context: ApplyContext, task: TaskEntry): void {
  if (task.status.history === null) return;
  cancelChildren(context, task, 'starts afresh');
  dequeue(context.state.queues, task);
  dropHistory(context, task);
  changeTask(context, task, { suspension: null });
  requeue(context, task);
}

const rejected = (taskId: TaskId, reason: string): Outcome => ({
  code: 'retryRejected',
  taskId,
  reason,
});

function reopenParent(context: ApplyContext, task: Task, dependents: boolean): Outcome | null {
  const id = task.own.links?.parent;
  if (id === undefined) return null;
  const parent = context.state.tasks.get(id) ?? findRemains(context, id);
  if (
    parent === null ||
    parent.submitted.revision > task.submitted.revision ||
    parent.own.links?.isDigest === true
  )
    return rejected(task.id, `its workflow ${id} was deleted: submit that again`);

  if (parent.status.state === 'succeeded' && task.status.state !== 'failed')
    return rejected(task.id, `its workflow ${id} has succeeded`);
  if (parent.status.state !== 'pending') return reopenOnRequest(context, parent, dependents);
  return context.state.graph.workflows.get(id)?.record.stop === null
    ? null
    : rejected(task.id, `its workflow ${id} is stopping its tasks: wait until it has finished`);
}

/**
 * Whether the task's key belongs to a task that waits behind its halt. The holder then keeps the
 * key, and the retried task runs without a key. The order of their group keeps the two apart.
 */
function passesKeyHolder(state: ClusterState, task: Task): boolean {
  const { unique } = task.own;
  const holder = unique && state.uniqueKeys.getHolder(scopedKey(task, unique.key), state.nowMs);
  return holder?.retained === null && waitsForRetry(state, holder.taskId, task.id);
}

/**
 * A retry never takes a unique key away from another task, so a taken key is a conflict. The
 * exception is a member with `ignore`, which can join the holder instead.
 */
function checkKey(state: ClusterState, task: Task): Outcome | null {
  const { uniqueKeys, nowMs } = state;
  const { unique, links } = task.own;
  if (unique === null || (links?.parent !== undefined && unique.onConflict === 'ignore'))
    return null;
  const holder = uniqueKeys.getHolder(scopedKey(task, unique.key), nowMs)?.taskId ?? task.id;
  return holder === task.id || passesKeyHolder(state, task)
    ? null
    : { code: 'uniqueConflict', taskId: task.id, key: unique.key, holder };
}

/**
 * The retry of a scheduled run obeys the schedule's current `overlap`, even if the run was
 * submitted without the unique key that enforces that setting.
 */
function checkOverlap(state: ClusterState, task: Task): Outcome | null {
  const { schedules } = state;
  const schedule = schedules.get(scheduleId(task.options.scheduleId));
  if (schedule === undefined || !isRunOf(schedule, task)) return null;
  const key = schedule.task.own.unique?.key;
  const holder = schedules
    .findOverlapping(schedule)
    .find(({ id }) => !waitsForRetry(state, id, task.id))?.id;
  return key && holder ? { code: 'uniqueConflict', taskId: task.id, key, holder } : null;
}

function checkLinks(context: ApplyContext, task: Task, cost: Cost): Outcome | null {
  const { tasks } = context.state;
  const { id } = task;
  const { links } = task.own;
  if (links?.isDigest === true) return { code: 'taskNotFound', taskId: id };

  for (const each of links?.dependsOn ?? []) {
    const dependency = dependencyId(each);
    const found = tasks.get(dependency) ?? findRemains(context, dependency);
    // A task submitted later has only reused the dependency's id, and might depend on this task.
    if (found === null || found.submitted.revision > task.submitted.revision)
      return { code: 'dependencyNotFound', taskId: id, dependency };
  }
  return checkOrder(context, task, cost);
}

/** A retried task must not wait, through an ordered group, for a task that waits for it. */
function checkOrder(context: ApplyContext, spec: TaskSpec, cost: Cost): Outcome | null {
  const { tasks, graph, queues } = context.state;
  const halt = findOwnHalt(context.state, spec.id);
  if (graph.targets.size === 0 && halt === undefined) return null;

  const lineage: TaskSpec[] = [];
  for (let next: TaskSpec | undefined = spec; next !== undefined; ) {
    lineage.push(next);
    const parent: TaskId | undefined = next.own.links?.parent;
    next = parent && (tasks.get(parent) ?? findRemains(context, parent) ?? undefined);
  }

  if (halt !== undefined) return checkOldPlace(context.state, halt, lineage, cost);
  const awaited = lineage.find(({ id }) => graph.targets.has(id));
  if (awaited === undefined) return null;

  // Other members of an awaited workflow were checked when they were retried, and so was an
  // unfinished workflow.
  const dependencies = lineage
    .filter(({ id }) => awaited === spec || !tasks.has(id))
    .flatMap((task) => task.own.links?.dependsOn.map(dependencyId) ?? [])
    .filter((id) => graph.nodes.get(id)?.parent?.record.id !== awaited.id);
  if (!isInOrderedGroup(queues, spec) && !waitsInOrderedGroup(context.state, dependencies, cost))
    return null;

  return rejected(
    spec.id,
    `it would wait for a group that runs in order, and unfinished tasks depend on ${awaited.id}: wait for them, or cancel them`,
  );
}

/**
 * Like `checkOrder`, for a task that returns to its old place in a halted group. `lineage` has the
 * task, and then its workflows.
 */
function checkOldPlace(
  state: ClusterState,
  halt: Halt,
  lineage: TaskSpec[],
  cost: Cost,
): Outcome | null {
  const group = state.queues.byName.get(halt.queue)?.groups.get(halt.group);
  const previous = group && findOldPlace(group, halt.groupSeq);
  const next = previous ? previous.next : group?.first;

  const before = lineage.flatMap((task) => task.own.links?.dependsOn.map(dependencyId) ?? []);
  // PERF: the previous task in the group can wait for the retried task only through a dependency or
  // children, so it is searched only in those cases.
  if (previous && lineage.some(({ id, own }) => state.graph.targets.has(id) || own.links?.owner))
    before.push(previous.id);

  const awaited = findAwaited(state, before);
  cost.units += getSearchCost(awaited);
  if ([...lineage, next].every((task) => task == null || awaited?.ends.has(task.id) === false))
    return null;
  return rejected(
    halt.taskId,
    `at its place in group ${halt.group} it would wait for a task that waits for it: resume the queue after it, and then retry it`,
  );
}

/** Whether one of these tasks, or one that they wait for, is behind another in an ordered group. */
function waitsInOrderedGroup(state: ClusterState, ids: TaskId[], cost: Cost): boolean {
  const { tasks, queues } = state;
  if (ids.length === 0 || ![...queues.byName.values()].some(({ settings }) => settings.ordered))
    return false;

  const isBehind = (task: TaskEntry | undefined): boolean =>
    task !== undefined && isInOrderedGroup(queues, task) && task.previous !== null;
  const awaited = findAwaited(state, ids);
  cost.units += getSearchCost(awaited);
  return awaited === null || [...awaited.ends].some((id) => isBehind(tasks.get(id)));
}

function checkRetry(
  context: ApplyContext,
  finished: Task,
  cost: Cost,
  { fresh, abortedSteps }: StepChoices,
): Outcome | null {
  const { state } = context;
  const { id } = finished;
  const { kind, serviceId } = finished.options;
  if (kind === 'instance')
    return rejected(id, `it was an instance of service ${serviceId}, which replaces it`);
  if (kind === 'backup')
    return rejected(
      id,
      'it has backed up or restored a volume: use quorate volumes backup or quorate volumes restore',
    );
  if (serviceId !== null)
    return rejected(
      id,
      `it was a preflight or the beforeRollout of service ${serviceId}: apply that again`,
    );

  const error = finished.status.result?.errors.at(-1);
  if (error?.name === RECORD_LOST.name && error.code === RECORD_LOST.code)
    return rejected(id, `after disk damage, ${error.message}: submit a new task`);
  if (listOpenChildren(state, finished).some(({ status }) => status.cancelRequested))
    return rejected(id, 'its children are still being cancelled: wait for their end');

  const obstacle = fresh ? null : findRetryObstacle(context, finished);
  if (obstacle !== null) return rejected(id, obstacle);

  const retried = withStatus(withCorrection(state, finished), {
    state: 'pending',
    finishedAt: null,
    result: null,
  });
  if (isOverdue(retried, state.nowMs))
    return {
      code: 'deadlineExceeded',
      taskId: id,
      deadline: nextDeadline(retried)?.deadline as Deadline,
    };

  const missingChoice = fresh || abortedSteps ? null : findMissingChoice(context, finished);
  if (missingChoice !== null) return rejected(id, missingChoice);

  const bytes = taskBytes(finished) + state.optionPool.getAddedBytes(finished.options);
  // The tasks behind a halt may have filled the queue, and only this retry lets them run.
  const needsRoom = kind === 'job' && findOwnHalt(state, id) === undefined;
  const spaceError =
    checkTaskSpace(
      state,
      bytes,
      diskBytes(fresh ? withStatus(finished, { history: null }) : finished),
      droppableBytes(finished),
    ) ?? (needsRoom ? checkQueueSpace(state.queues, queueOf(finished)) : null);
  return spaceError ?? checkLinks(context, finished, cost);
}

function endBackoff(context: ApplyContext, task: TaskEntry): void {
  const { state } = context;
  for (const wait of state.histories.listWaits(task.id))
    if (wait.kind === 'backoff') endStepBackoff(context, task, wait);

  if (task.status.state !== 'pending' || task.status.backoffUntil <= state.nowMs) return;
  dequeue(state.queues, task);
  changeTask(context, task, { backoffUntil: 0 });
  state.recorder.recordTask(task);
  requeue(context, task);
}
