/*
 * Retries the members of a workflow or array. There can be too many members for one batch, so
 * `retryMembers` only stores the request in the workflow's record. At the end of each batch,
 * advance.ts then calls `retryNext` for one member after another.
 *
 * Suppose that a test has failed, its deploy has not run, and its cleanup has succeeded. When the
 * test runs again, both of these *followers* are *outdated*, because their outcomes were based on
 * the test's earlier run. So both begin again, and forget any steps that they have stored.
 *
 * - Members are in topological order, so each member is visited after its dependencies.
 * - The retry pauses at an outdated member that is still running, so that two runs of a member
 *   never overlap. It also pauses at an array until the array has visited its elements.
 * - A member that cannot be reopened stays finished, and is counted in `notRetried`.
 */

import type { TaskId } from '../../../model/ids.ts';
import type { LinkState, Task, WorkflowSpec } from '../../../model/task.ts';
import { getEnding, memberId, type WorkflowRetry, workflowSize } from '../../../model/workflow.ts';
import { findTaskOrRemains } from '../../queries/workflows/workflows.ts';
import { dequeue } from '../../state/queues/waiting-tasks.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeLinks, changeTask, findEnded } from '../../state/tasks/change.ts';
import type { GraphNode, WorkflowEntry } from '../../state/workflows/graph-node.ts';
import { needsOwnRetry } from '../steps/forced-cancels.ts';
import { dropHistory } from '../steps/manual-retry.ts';
import { requeue } from '../tasks/create.ts';
import { cancelChildren } from '../tasks/finish.ts';
import { reopen } from '../tasks/reopen.ts';
import {
  type Cost,
  checkRetry,
  listDependencyIds,
  type StepChoices,
  waitsInOrderedGroup,
} from '../tasks/retry-checks.ts';
import { EDGES_PER_WORK_UNIT } from './end-tasks.ts';
import { recheckJoins } from './unique-keys.ts';

/** Retrying a member costs this many work units, because it rewrites a pack of finished tasks. */
const WORK_PER_RETRY = 4;

/**
 * From the narrowest selection of members to the widest. The followers of a reopened member run
 * again in any case, even with `none`.
 */
const SELECTIONS = ['none', 'failed', 'all'] as const;

/** If a workflow was skipped, none of its members has run, so a retry selects all of them. */
export const selectMembers = (task: Task) =>
  getEnding(task).outcome === 'skipped' ? 'all' : 'failed';

interface MemberChoices extends Omit<StepChoices, 'fresh'> {
  /** Whether followers run again even if they were allowed to go on after the failure. */
  readonly dependents?: boolean;
  /** The index of the first member to visit. */
  readonly fromIndex?: number;
}

/**
 * If `id` is an unfinished workflow, asks `retryNext` to visit its members. If a retry is already
 * in progress, that retry is widened to cover both requests.
 */
export function retryMembers(
  { state }: ApplyContext,
  id: TaskId,
  selects: WorkflowRetry['selects'],
  { dependents = false, abortedSteps, fromIndex = 0 }: MemberChoices,
): void {
  const entry = state.graph.workflows.get(id);
  if (entry === undefined) return;
  const { failed, cancelled } = entry.record;
  const isArrayWithoutFailures = entry.spec?.array !== undefined && failed + cancelled === 0;
  if (selects === 'failed' && isArrayWithoutFailures) return;

  const current = entry.record.retry ?? {
    selects,
    dependents,
    next: fromIndex,
    afterSeq: state.queuedSeq,
    waitsFor: null,
  };
  const isWider = SELECTIONS.indexOf(selects) > SELECTIONS.indexOf(current.selects);
  const retry = {
    ...current,
    selects: isWider ? selects : current.selects,
    dependents: dependents || current.dependents,
    next: Math.min(fromIndex, current.next),
    ...(abortedSteps && { abortedSteps }),
  };
  state.graph.update(entry, { retry, notRetried: 0 });
}

/** What the retry of a workflow knows about the member that it is visiting. */
interface Visit {
  readonly workflowId: TaskId;
  readonly retry: WorkflowRetry;
  readonly dependencies: Task[];
  /** Whether this retry has reopened one of the member's dependencies. */
  readonly followsReopened: boolean;
  /** Whether the member must begin again, even if it has succeeded. */
  readonly isOutdated: boolean;
  /** Whether the member runs again if it has failed or was cancelled. */
  readonly retriesFailure: boolean;
}

/** Visits the next member for the retry of a workflow, and returns the cost in work units. */
export function retryNext(context: ApplyContext, entry: WorkflowEntry): number {
  const { graph } = context.state;
  const { record } = entry;
  const retry = record.retry as WorkflowRetry;
  const workflow = entry.spec as WorkflowSpec;
  if (retry.next >= workflowSize(workflow)) {
    graph.update(entry, { retry: null });
    return 1 + entry.members.size / EDGES_PER_WORK_UNIT + recheckJoins(context, record.id);
  }

  const id = memberId(record.id, workflow, retry.next);
  const member = findTaskOrRemains(context, id);
  const visit = planVisit(context, record.id, retry, member);
  const cost = { units: 1 + visit.dependencies.length };
  let { notRetried } = record;

  const node = graph.nodes.get(id);
  const isUnfinished = node !== undefined;
  if (isUnfinished && mustComeToRest(node, visit)) {
    graph.update(entry, { retry: { ...retry, waitsFor: id }, notRetried });
    return cost.units;
  }

  if (isUnfinished) retryUnfinished(context, member as TaskEntry, node, visit);
  else if (member !== null) {
    const { wasRefused } = retryFinished(context, member, visit, cost);
    if (wasRefused) notRetried++;
  }

  const retriesElements = graph.workflows.get(id)?.record.retry != null;
  const waitsFor = retriesElements ? id : null;
  graph.update(entry, { retry: { ...retry, next: retry.next + 1, waitsFor }, notRetried });
  return cost.units;
}

function planVisit(
  context: ApplyContext,
  workflowId: TaskId,
  retry: WorkflowRetry,
  member: Task | null,
): Visit {
  const dependencyIds = member === null ? [] : listDependencyIds(member);
  const dependencies = dependencyIds.flatMap((id) => findTaskOrRemains(context, id) ?? []);
  // A reopened task gets a new `queuedSeq`, and `afterSeq` was the highest when the retry began.
  const reopened = dependencies.filter(
    ({ own, queuedSeq }) => own.links?.parent === workflowId && queuedSeq > retry.afterSeq,
  );
  const followsReopened = reopened.length > 0;

  return {
    workflowId,
    retry,
    dependencies,
    followsReopened,
    isOutdated: retry.selects === 'all' || reopened.some(({ own }) => !own.links?.keepsFollowers),
    retriesFailure: retry.selects === 'failed' || followsReopened,
  };
}

/** Whether the retry must wait for this unfinished member, and then visit the member again. */
function mustComeToRest(node: GraphNode, { isOutdated, retriesFailure }: Visit): boolean {
  if (isOutdated && node.isActive) return true;
  const isStoppingArray = node.workflow?.record.stop != null;
  return isStoppingArray && (isOutdated || retriesFailure);
}

/** An unfinished member forgets outdated work. An array passes the retry on to its elements. */
function retryUnfinished(
  context: ApplyContext,
  member: TaskEntry,
  node: GraphNode,
  { retry, isOutdated, retriesFailure }: Visit,
): void {
  if (isOutdated) {
    startAfresh(context, member);
    if (node.joined) changeLinks(context, member, { joined: undefined });
    retryMembers(context, node.id, 'all', retry);
  } else if (retriesFailure) retryMembers(context, node.id, 'failed', retry);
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

/** A finished member is reopened, or else stays finished and may have to hold its followers. */
function retryFinished(context: ApplyContext, member: Task, visit: Visit, cost: Cost) {
  context.packBudget?.addFinished(member);
  let wasRefused = false;
  if (shouldReopen(member, visit)) wasRefused = !tryToReopen(context, member, visit, cost);

  const staysFinished = !context.state.tasks.has(member.id);
  if (staysFinished) holdFollowers(context, member, visit.dependencies, cost);
  return { wasRefused };
}

function shouldReopen(member: Task, visit: Visit): boolean {
  if (visit.isOutdated) return true;
  const { outcome } = getEnding(member);
  if (outcome === 'skipped') return visit.followsReopened;
  return visit.retriesFailure && outcome !== 'succeeded';
}

/** Reopens a finished member. Returns false if `checkRetry` refuses that. */
function tryToReopen(context: ApplyContext, member: Task, visit: Visit, cost: Cost): boolean {
  const { workflowId, retry, dependencies, isOutdated } = visit;
  const choices = { fresh: isOutdated, abortedSteps: retry.abortedSteps };
  cost.units += WORK_PER_RETRY;
  if (needsOwnRetry(context.state, member)) return false;
  if (checkRetry(context, member, cost, choices) !== null) return false;

  // If a dependency outside the workflow has failed, `retriedSeq` gives the user some time to retry
  // that dependency too. Otherwise the old failure would end the member again at once.
  const needsGrace = dependencies.some(
    ({ own, status: { state } }) =>
      own.links?.parent !== workflowId && (state === 'failed' || state === 'cancelled'),
  );
  // After an allowed failure (`allowFailure`), the outcomes of the followers stay valid.
  const keepsFollowers = getEnding(member).isAllowed && !isOutdated && !retry.dependents;
  const linkState: LinkState = {
    retriedSeq: needsGrace ? context.state.finishedSeq : undefined,
    keepsFollowers: keepsFollowers || undefined,
  };

  cost.units += reopen(context, member, linkState, choices);
  retryMembers(context, member.id, isOutdated ? 'all' : selectMembers(member), retry);
  return true;
}

/**
 * Suppose that C depends on B, and B on A. If A runs again while B stays finished, C must still
 * wait for A. So B, which is `member`, is recorded as an *early end*: a task that has finished
 * before its dependencies.
 */
function holdFollowers(
  context: ApplyContext,
  member: Task,
  dependencies: Task[],
  cost: Cost,
): void {
  const { tasks, graph } = context.state;
  const { id, queuedSeq } = member;
  const waitsFor = dependencies
    .map((dependency) => dependency.id)
    .filter((taskId) => tasks.has(taskId) || graph.earlyEnds.has(taskId));
  if (waitsFor.length === 0) return;

  // In an ordered group, A may now be behind C. If C waited for A, neither would ever run.
  const hasFollowers = graph.targets.has(id);
  if (hasFollowers && waitsInOrderedGroup(context.state, waitsFor, cost)) return;

  graph.removeEarlyEnd(id);
  graph.addEarlyEnd({ id, queuedSeq, waitsFor }, (taskId) => findEnded(context, taskId));
  graph.setEnd(id, member);
}
