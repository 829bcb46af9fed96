/*
 * Explains a wait for other tasks. A *node* here is a task in the graph of dependencies, not a
 * machine. It has an *edge* to each dependency, and `open` counts the edges for which it still
 * waits. Its `parent` is the workflow that it belongs to, and `workflow` is set if it is a workflow
 * itself. A node is *held* while the graph keeps its task from starting.
 */

import type { ClusterState } from '../../cluster/state/state.ts';
import {
  type GraphNode,
  getEdgeState,
  getStop,
  isHeld,
  isOpenEdge,
  waitsForRetry,
} from '../../cluster/state/workflows/graph-node.ts';
import { partsOf } from '../../model/access/scope.ts';
import type { TaskId } from '../../model/ids.ts';
import type { Task } from '../../model/task.ts';
import { shell } from '../../model/text/shell.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import type { ExplainContext } from './context.ts';

const MAX_CHAIN = 100_000;
const MAX_LISTED = 10;

/**
 * Explains a task that waits for other tasks. If A waits for B, and B waits for C, this follows the
 * chain to C, and takes the summary and the advice for C from `explainOne`. Returns null if the
 * task does not wait for other tasks.
 */
export function explainChain(
  state: ClusterState,
  waiting: Task,
  { canSee, time }: ExplainContext,
  explainOne: (task: Task) => Explanation,
): Pick<Explanation, 'summary' | 'unblock' | 'waitsFor'> | null {
  const { graph, tasks } = state;
  const start = graph.nodes.get(waiting.id);
  if (start === undefined || !isHeld(start)) return null;
  if (tasks.get(waiting.id)?.status.state !== 'pending') return null;

  const chain: TaskId[] = [];
  const sentences = [describeWait(start)];
  const toExplanation = (unblock: string[] = []) => ({
    summary: sentences.join(' '),
    unblock,
    waitsFor: shorten(chain),
  });

  let node = start;
  while (chain.length < MAX_CHAIN) {
    // An edge is stale if the dependency failed before this task was retried.
    const stale = node.stale > 0 && node.edges.find((edge) => getEdgeState(edge) === 'stale');
    if (stale) {
      const { id } = stale.target;
      chain.push(id);
      sentences.push(
        `Task ${node.id} will end at ${time(node.graceUntil)} unless ${id} is retried.`,
      );
      return toExplanation([shell`Retry the dependency: quorate retry ${id}.`]);
    }

    const id = skipEarlyEnds(state, findNext(state, node));
    const task = id === undefined ? undefined : tasks.get(id);
    if (task === undefined) break;
    if (!partsOf(task).every(({ queue }) => canSee(queue))) {
      sentences.push('It is held up by a task of another queue.');
      break;
    }

    chain.push(task.id);
    const next = graph.nodes.get(task.id);
    const waitsForOthers = next !== undefined && task.status.state === 'pending' && isHeld(next);
    if (!waitsForOthers) {
      const { summary, unblock } = explainOne(task);
      const through = chain.length === 1 ? '' : `, through ${chain.length - 1} more`;
      sentences.push(`It is held up by task ${id}${through}: ${summary}`);
      return toExplanation(unblock.map((advice) => `For task ${id}: ${advice}`));
    }
    node = next;
  }
  return toExplanation();
}

/** Keeps the beginning of a long chain, and its last task. */
const shorten = (chain: TaskId[]): TaskId[] =>
  chain.length > MAX_LISTED ? [...chain.slice(0, MAX_LISTED - 1), ...chain.slice(-1)] : chain;

/**
 * A task can end before its own dependencies, for example if it is cancelled. Its dependents then
 * wait for those dependencies instead.
 */
function skipEarlyEnds({ graph }: ClusterState, first: TaskId | undefined): TaskId | undefined {
  let id = first;
  while (id !== undefined && graph.earlyEnds.has(id))
    id = graph.earlyEnds.get(id)?.edges.find(isOpenEdge)?.target.id;
  return id;
}

/** Whether the task is an element of an array that already runs `maxParallel` elements. */
const waitsForArraySlot = (node: GraphNode): boolean => node.waitingIndex >= 0;

function describeWait(node: GraphNode): string {
  const { open, edges, waitsForKey, joined, parent, workflow } = node;
  if ((workflow?.record.stop ?? getStop(node)) !== null) return 'It is being cancelled.';
  const unfinished = edges.filter(({ target }) => target.end === null).length;
  if (unfinished > 0) return `It waits for ${unfinished} of its ${edges.length} dependencies.`;
  if (open > 0)
    return 'Its dependencies have ended, but an earlier task that they depend on has not.';
  if (parent?.isOpen === false) return `It waits until its workflow ${parent.record.id} may start.`;
  if (waitsForRetry(node)) return 'It will run again once the tasks that depend on it have ended.';
  if (waitsForArraySlot(node))
    return `Its array runs at most ${parent?.spec?.array?.maxParallel} elements at once.`;
  if (joined !== null)
    return 'Another task has the same unique key, and this task will end with the same outcome.';
  if (waitsForKey) return 'It waits for another task that has the same unique key.';
  if (workflow === null)
    return 'The task is about to check whether its unique key is free, or is about to end.';
  return `It waits for ${workflow.members.size + workflow.record.unexpanded} of its tasks.`;
}

/** Returns the task that a held task is waiting for first, which is the next task in the chain. */
function findNext({ tasks, uniqueKeys }: ClusterState, node: GraphNode): TaskId | undefined {
  const { edges, parent, workflow } = node;
  if (workflow?.record.stop != null) return pickMember(workflow.members);
  if (node.open > 0) return edges.find(isOpenEdge)?.target.id;
  if (node.waitsForKey) return uniqueKeys.getPredecessor(tasks.get(node.id) as Task) ?? undefined;
  if (parent?.isOpen === false) return parent.record.id;
  // The retry of a workflow visits its members in order, and may be waiting for one of them.
  const retry = waitsForRetry(node) ? parent?.record.retry : workflow?.record.retry;
  if (retry != null) return retry.waitsFor ?? undefined;
  // A *joined* task will share the outcome of the task that holds its unique key.
  if (node.joined !== null) return node.joined.target.id;

  const awaitedWorkflow = waitsForArraySlot(node) ? parent : workflow;
  return pickMember(awaitedWorkflow?.members ?? []);
}

/**
 * Picks an active member if there is any. Otherwise it picks the first member that is neither
 * delayed nor held back by its array's `maxParallel`.
 */
function pickMember(members: Iterable<GraphNode>): TaskId | undefined {
  let first: TaskId | undefined;
  for (const member of members) {
    if (member.isActive) return member.id;
    const isDelayed = member.delayedUntil !== Number.POSITIVE_INFINITY;
    if (!isDelayed && !waitsForArraySlot(member)) first ??= member.id;
  }
  return first;
}
