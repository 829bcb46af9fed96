import type { Command } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import {
  type AttemptResult,
  type Json,
  NO_RESULT,
  type TaskTemplate,
  type WorkflowSpec,
} from '../../model/model.js';
import {
  ENDING_CODES,
  type Ending,
  type ForcedEnding,
  fromTemplate,
  getEnding,
  getHandlerInputs,
  memberId,
  NO_TALLY,
  type WorkflowRecord,
  workflowSize,
} from '../../model/workflow.js';
import { pickFields } from '../codec/fields.js';
import { findRemains } from '../state/finished.js';
import {
  type Edge,
  getEdgeState,
  getEndAt,
  type GraphNode,
  type WorkflowEntry,
} from '../state/graph.js';
import { isInOrderedGroup } from '../state/queues/queue-table.js';
import type { ApplyContext, TaskEntry } from '../state/state.js';
import { settleLinkedTasks } from '../state/unique-keys.js';
import { beginWorkflowRetry, reopen } from './retry.js';
import { addTask, cancel, finishTask, stopWorkflow } from './tasks.js';

/** The work of one batch, in tasks that are created or ended. The leader proposes more batches. */
export const MAX_STEPS_PER_BATCH = 1000;
/** Queueing a task, or updating an edge, is much cheaper than a step. */
const MAX_SETTLED_PER_BATCH = 5000;
const EDGES_PER_STEP = 32;
/** A retry writes a pack of finished tasks again. */
const STEPS_PER_RETRY = 4;
export const BYTES_PER_STEP = 4096;

const BY_WORKFLOW: Command = { type: 'note', action: 'workflow', kind: '', id: '' };

/** Ends a batch: expands arrays, retries and ends tasks, and queues those that may start now. */
export function advanceGraph(context: ApplyContext): void {
  const { state } = context;
  const { graph, nowMs } = state;
  if (graph.dueAt > nowMs) return;
  state.recorder.beginCommand(BY_WORKFLOW);
  for (let budget = MAX_STEPS_PER_BATCH; budget > 0; ) {
    const node = graph.steps.first;
    if (node === undefined || node.stepAt > nowMs) break;
    budget -=
      node.workflow === null
        ? endMember(context, node)
        : stepWorkflow(context, node, node.workflow, budget);
  }
  if (settleLinkedTasks(state, MAX_SETTLED_PER_BATCH)) context.placeable = true;
}

/**
 * Ends or cancels a task because of its dependencies or workflow, and returns the cost in steps.
 * The cost must be 0 if nothing changes, because only a restarted replica repeats such a step.
 */
function endMember(context: ApplyContext, node: GraphNode): number {
  const { tasks, graph } = context.state;
  const task = tasks.get(node.id) as TaskEntry;
  const cost = getCost(context, node);
  const stop = node.parent?.record.stop ?? null;
  if (task.status.state === 'pending') {
    const ending = stop ?? findEnding(node);
    finishAs(context, task, ending, { causedBy: ending.cause });
    return cost;
  }
  // A task that runs is checked again when it is pending.
  graph.setStepAt(node, Number.POSITIVE_INFINITY);
  // An exclusive task stays unfinished after a forced cancel, until its lease has expired.
  if (
    stop === null ||
    (task.status.cancelRequested && (stop.force !== true || task.status.revocation !== null))
  )
    return 0;
  cancel(context, node.id, stop.reason, stop.force);
  return cost;
}

const getCost = ({ state }: ApplyContext, { id, edges, workflow }: GraphNode): number =>
  1 +
  (edges.length + (state.graph.targets.get(id)?.edges.size ?? 0) + (workflow?.members.size ?? 0)) /
    EDGES_PER_STEP;

function stepWorkflow(
  context: ApplyContext,
  node: GraphNode,
  entry: WorkflowEntry,
  budget: number,
): number {
  const { state } = context;
  const { record } = entry;
  const task = state.tasks.get(node.id) as TaskEntry;
  if (record.unexpanded > 0) return expand(context, entry, budget);
  if (record.retryFrom !== null) return retryNext(context, entry, record.retryFrom);
  const cost = getCost(context, node);
  if (record.stop === null && getEndAt(node) <= state.nowMs)
    stopWorkflow(context, task, node.parent?.record.stop ?? findEnding(node));
  else if (entry.members.size > 0)
    stopWorkflow(context, task, node.parent?.record.stop as ForcedEnding);
  else finishWorkflow(context, task, record);
  return cost;
}

/** Creates all elements of a new array in an ordered group, so that no later task gets before them. */
export function expandIfOrdered(context: ApplyContext, id: TaskId): void {
  const { graph, queues } = context.state;
  const entry = graph.workflows.get(id);
  const template = entry?.spec?.template;
  if (template !== undefined && isInOrderedGroup(queues, fromTemplate(template)))
    expand(context, entry as WorkflowEntry, Number.POSITIVE_INFINITY);
}

function expand(context: ApplyContext, entry: WorkflowEntry, budget: number): number {
  const { graph } = context.state;
  const { id, unexpanded } = entry.record;
  const workflow = entry.spec as WorkflowSpec;
  const links = { dependsOn: [], parent: id, isElement: true } as const;
  const element = fromTemplate({ ...(workflow.template as TaskTemplate), links });
  const cost = Math.ceil((entry.elementBytes + entry.elementPayloadBytes) / BYTES_PER_STEP);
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

/** Members are in topological order, so each is retried after its dependencies. */
function retryNext(context: ApplyContext, entry: WorkflowEntry, index: number): number {
  const { state } = context;
  const { graph } = state;
  const { record } = entry;
  const workflow = entry.spec as WorkflowSpec;
  // The elements of an array, too, come before the members that depend on it.
  const array = index > 0 && graph.workflows.get(memberId(record.id, workflow, index - 1));
  if (array && array.record.retryFrom !== null)
    return retryNext(context, array, array.record.retryFrom);
  if (index >= workflowSize(workflow)) {
    graph.update(entry, { retryFrom: null });
    return 1;
  }
  const id = memberId(record.id, workflow, index);
  const member = state.tasks.has(id) ? undefined : findRemains(context, id);
  const outcome = member == null ? member : getEnding(member).outcome;
  const needsRetry = outcome === 'failed' || outcome === 'cancelled';
  const isLeft = member != null && needsRetry && reopen(context, member, false) !== null;
  if (!isLeft) beginWorkflowRetry(context, id);
  graph.update(entry, { retryFrom: index + 1, notRetried: record.notRetried + Number(isLeft) });
  const edges = member?.own.links?.dependsOn.length ?? 0;
  return needsRetry ? STEPS_PER_RETRY + edges : 1;
}

const REASONS = {
  succeeded: 'has succeeded',
  failed: 'has failed',
  cancelled: 'was cancelled',
  skipped: 'was skipped',
} as const;

/** The ending that a node gets from its first dependency that does not meet its condition. */
function findEnding(node: GraphNode): ForcedEnding {
  const wanted = node.broken > 0 ? 'broken' : 'stale';
  const { target, on } = node.edges.find((edge) => getEdgeState(edge) === wanted) as Edge;
  const { outcome, cause } = target.end as Ending;
  const because = cause === target.id ? '' : ` because of task ${cause}`;
  const condition =
    on === 'failed' ? 'it runs only if its dependency fails, and' : 'its dependency';
  return {
    outcome: outcome === 'succeeded' ? 'skipped' : outcome,
    cause,
    reason: `${condition} ${target.id} ${REASONS[outcome]}${because}`,
  };
}

function finishWorkflow(context: ApplyContext, task: TaskEntry, record: WorkflowRecord): void {
  const tally = pickFields(NO_TALLY, record);
  const { id, stop, succeeded, failed, cancelled, skipped } = record;
  // Like a task, a workflow that was asked to stop still succeeds if all its members did.
  if (stop !== null && (succeeded === 0 || failed + cancelled + skipped > 0))
    finishAs(context, task, stop, { ...tally, causedBy: stop.cause === id ? null : stop.cause });
  else if (failed + cancelled === 0)
    finishTask(context, task, 'succeeded', { ...NO_RESULT, value: tally }, '');
  else {
    const outcome = failed > 0 ? 'failed' : 'cancelled';
    const size = succeeded + failed + cancelled + skipped;
    const count = failed > 0 ? `${failed} failed` : `${cancelled} cancelled`;
    const because = tally.causedBy === null ? '' : `, first because of task ${tally.causedBy}`;
    finishAs(context, task, { outcome, reason: `${count} of its ${size} tasks${because}` }, tally);
  }
}

function finishAs(
  context: ApplyContext,
  task: TaskEntry,
  { outcome, reason }: Omit<ForcedEnding, 'cause'>,
  value: { readonly causedBy: TaskId | null } & Record<string, Json>,
): void {
  const code = ENDING_CODES[outcome];
  const result: AttemptResult =
    value.causedBy === null
      ? { ...NO_RESULT, value }
      : {
          ...NO_RESULT,
          value,
          error: `${code}: ${reason}`,
          errors: [{ name: 'DependencyError', message: reason, code }],
        };
  finishTask(context, task, outcome === 'failed' ? 'failed' : 'cancelled', result, reason);
}
