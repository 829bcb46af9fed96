/*
 * Carries out the consequences of a batch for workflows and dependent tasks. Suppose that a build
 * fails, and ten thousand tests depend on it. Ending them all at once would block the manager. So
 * the dependency graph (state/workflows/graph.ts) only notes which tasks have work due, and the end
 * of each batch does a bounded part of that work, counted in work units (end-tasks.ts).
 *
 * In this file, a *node* is a task in that graph, and not a machine. To *expand* an array is to
 * create its elements.
 */

import type { Command } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import { hasUndoBegun } from '../../../model/steps/undo.ts';
import { NO_RESULT, type Task, type TaskTemplate, type WorkflowSpec } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import {
  type Ending,
  type ForcedEnding,
  fromTemplate,
  getHandlerInputs,
  memberId,
  NO_TALLY,
  needsFailure,
  STOP_LEVELS,
  type WorkflowRecord,
  workflowSize,
} from '../../../model/workflow.ts';
import { pickFields } from '../../codec/fields.ts';
import { isInOrderedGroup } from '../../state/queues/table.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeLinks, findEnded } from '../../state/tasks/change.ts';
import { settleLinkedTasks } from '../../state/tasks/unique-keys.ts';
import {
  type Edge,
  type GraphNode,
  getEdgeState,
  getEndAt,
  getStop,
  isDone,
  needsKeyCheck,
  type WorkflowEntry,
} from '../../state/workflows/graph-node.ts';
import { doBoundedWork } from '../bounded-work.ts';
import { addTask } from '../tasks/create.ts';
import { cancel, finishTask } from '../tasks/finish.ts';
import {
  BYTES_PER_WORK_UNIT,
  EDGES_PER_WORK_UNIT,
  endTask,
  finishAs,
  MAX_WORK_PER_BATCH,
} from './end-tasks.ts';
import { retryNext } from './retry-members.ts';
import { finishLike, resolveKey } from './unique-keys.ts';

/** This is never applied. It only gives the events of this work the action `workflow`. */
const BY_WORKFLOW: Command = { type: 'note', action: 'workflow', kind: '', id: '' };

/** Ends a batch: expands arrays, retries and ends tasks, and queues those that may start now. */
export function advanceGraph(context: ApplyContext): void {
  const { state } = context;
  const { graph, nowMs } = state;
  if (graph.dueAt > nowMs) return;

  state.recorder.beginCommand(BY_WORKFLOW);
  const isDue = () => (graph.pendingWork.first?.workAt ?? Number.POSITIVE_INFINITY) <= nowMs;
  doBoundedWork(context, MAX_WORK_PER_BATCH, isDue, (budget) =>
    advanceNode(context, graph.pendingWork.first as GraphNode, budget),
  );
  if (settleLinkedTasks(state)) context.placeable = true;
}

/**
 * Does what is due for a node of the graph, and returns the cost in work units. A call that changes
 * nothing must cost 0. Only a restarted replica repeats such a call, and all replicas must spend
 * the same budget.
 */
function advanceNode(context: ApplyContext, node: GraphNode, budget: number): number {
  const { tasks, graph, nowMs } = context.state;
  const { id, edges, workflow } = node;
  if (workflow !== null && workflow.record.unexpanded > 0) return expand(context, workflow, budget);
  if (workflow !== null && graph.canContinue(workflow.record)) return retryNext(context, workflow);

  const dependents = graph.targets.get(id)?.edges.size ?? 0;
  const cost =
    1 + (edges.length + dependents + (workflow?.members.size ?? 0)) / EDGES_PER_WORK_UNIT;
  const task = tasks.get(id) as TaskEntry;
  const stop = getStop(node);

  if (node.isEarlyEnd) {
    // The task had finished before its dependencies. Its node only stayed to hold its dependents.
    graph.removeEarlyEnd(id);
  } else if (node.isActive) {
    return stopAttempt(context, node, task) ? cost : 0;
  } else if (needsKeyCheck(node)) {
    // The member is ready, and can now claim its unique key.
    return cost + resolveKey(context, task);
  } else if (workflow !== null && isDone(node)) {
    finishWorkflow(context, task, workflow.record);
  } else if (stop?.shares !== undefined) {
    // Another array with the same unique key has done this element's work.
    return cost + finishLike(context, task, findTwin(context, id, stop.cause), stop.shares);
  } else if (getEndAt(node) <= nowMs) {
    // The task will never run, because of its workflow's stop or an unmet dependency.
    endTask(context, task, stop ?? findEnding(node));
  } else {
    // The delay of an array's element is over, so the element competes for `maxParallel` again.
    changeLinks(context, task, { isDelayed: undefined });
  }
  return cost;
}

/** The element with the same index in the array whose outcome is shared (unique-keys.ts). */
function findTwin(context: ApplyContext, elementId: TaskId, sharedArrayId: TaskId): Task | null {
  const indexSuffix = elementId.slice(elementId.lastIndexOf(':'));
  const found = findEnded(context, (sharedArrayId + indexSuffix) as TaskId);
  // Any task may have reused the id of a purged element.
  return found?.own.links?.parent === sharedArrayId ? found : null;
}

/** Cancels an active member if the stop of its workflow asks for that. Returns whether it did. */
function stopAttempt(context: ApplyContext, node: GraphNode, task: TaskEntry): boolean {
  const { status } = task;
  // The member's dependencies are checked again when it is no longer active.
  context.state.graph.setWorkAt(node, Number.POSITIVE_INFINITY);
  const stop = getStop(node);
  if (stop === null) return false;

  const force = stop.level === STOP_LEVELS.force;
  const isEnding = status.cancelRequested || status.closing !== null || hasUndoBegun(task);
  // An exclusive task stays unfinished after a forced cancel, until its lease has expired.
  const canEndSooner = force && status.revocation === null;
  if (isEnding && !canEndSooner) return false;
  cancel(context, node.id, stop.reason, { force });
  return true;
}

/**
 * Creates all elements of a new array in an ordered group, so that no later task gets before them.
 */
export function expandIfOrdered(context: ApplyContext, id: TaskId): void {
  const { graph, queues } = context.state;
  const entry = graph.workflows.get(id);
  const template = entry?.spec?.template;
  if (template !== undefined && isInOrderedGroup(queues, fromTemplate(template)))
    expand(context, entry as WorkflowEntry, Number.POSITIVE_INFINITY);
}

/** Creates as many elements as `budget` allows, and returns their cost in work units. */
function expand(context: ApplyContext, entry: WorkflowEntry, budget: number): number {
  const { graph } = context.state;
  const { id, unexpanded } = entry.record;
  const workflow = entry.spec as WorkflowSpec;
  const links = { dependsOn: [], parent: id, isElement: true } as const;
  const element = fromTemplate({ ...(workflow.template as TaskTemplate), links });

  const cost = Math.ceil((entry.elementBytes + entry.elementPayloadBytes) / BYTES_PER_WORK_UNIT);
  const count = Math.min(unexpanded, Math.ceil(budget / cost));
  const first = workflowSize(workflow) - unexpanded;
  const inputs = getHandlerInputs(workflow);

  for (let index = first; index < first + count; index++) {
    const input = inputs?.[index] ?? element.input;
    addTask(context, { ...element, id: memberId(id, workflow, index), input }, null);
  }

  graph.update(entry, { unexpanded: unexpanded - count });
  return count * cost;
}

const REASONS = {
  succeeded: 'has succeeded',
  failed: 'has failed',
  cancelled: 'was cancelled',
  skipped: 'was skipped',
} as const;

/**
 * The dependency because of which a node will never run. A failure outweighs a cancel, and a cancel
 * outweighs a skip.
 */
function findDecisiveEdge(node: GraphNode): Edge {
  const { edges } = node;
  const worstState = getWorstEdgeState(node);
  const unmet = edges.filter((edge) => getEdgeState(edge) === worstState);
  // If no edge is in that state, the task was to run only after a failure, and none has happened.
  const candidates = unmet.length > 0 ? unmet : edges.filter(({ on }) => needsFailure(on));
  const failed = candidates.find(({ target }) => target.end?.outcome === 'failed');
  return failed ?? (candidates[0] as Edge);
}

/** The ending that a node gets from its dependencies. */
function findEnding(node: GraphNode): ForcedEnding {
  const { target, on } = findDecisiveEdge(node);
  const { outcome, cause } = target.end as Ending;
  const because = cause === target.id ? '' : ` because of task ${cause}`;
  const what = `${target.id} ${REASONS[outcome]}${because}`;
  if (!needsFailure(on))
    return { outcome: outcome as ForcedEnding['outcome'], cause, reason: `its dependency ${what}` };
  const failure = on === 'failed' ? 'fails' : 'runs and fails';
  return {
    outcome: 'skipped',
    cause,
    reason: `it runs only if a dependency ${failure}, and ${what}`,
  };
}

/**
 * An edge is `broken` if its dependency has failed or was cancelled, and `stale` if that happened
 * before the dependent task was retried.
 */
function getWorstEdgeState({ broken, stale }: GraphNode) {
  if (broken > 0) return 'broken';
  return stale > 0 ? 'stale' : 'skipped';
}

function finishWorkflow(context: ApplyContext, task: TaskEntry, record: WorkflowRecord): void {
  const tally = pickFields(NO_TALLY, record);
  const { id, stop, succeeded, cancelled, skipped } = record;
  // The failures of members with `allowFailure` do not fail the workflow.
  const failed = record.failed - record.allowed;
  const isStopped = stop !== null && stop.level > STOP_LEVELS.failFast && stop.shares === undefined;

  // Like a task, a workflow that was asked to stop still succeeds if all its members did.
  const isIncomplete = succeeded === 0 || failed + cancelled + skipped > 0;
  if (isStopped && isIncomplete) {
    // The rollback of an array must know whether the stop has interrupted any work.
    const wasInterrupted = stop.outcome === 'cancelled' && tally.ran > 0;
    if (wasInterrupted && hasRule(context.state, 'rollbacksAfterFailFast'))
      changeLinks(context, task, { hasRunElsewhere: true });
    finishAs(context, task, stop, tally);
    return;
  }

  // A workflow has no attempts, so it counts as having run if any member has.
  changeLinks(context, task, { hasRunElsewhere: tally.ran > 0 });
  if (failed + cancelled === 0) {
    finishTask(context, task, 'succeeded', { ...NO_RESULT, value: tally }, '');
    return;
  }

  const outcome = failed > 0 ? 'failed' : 'cancelled';
  const size = succeeded + record.failed + cancelled + skipped;
  const count = failed > 0 ? `${failed} failed` : `${cancelled} cancelled`;
  const because = tally.causedBy === null ? '' : `, first because of task ${tally.causedBy}`;
  const reason = `${count} of its ${size} tasks${because}`;
  finishAs(context, task, { outcome, cause: tally.causedBy ?? id, reason }, tally);
}
