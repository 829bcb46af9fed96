import { withOptions } from '../../model/spec.js';
import { attemptLimit } from '../../model/attempts.js';
import {
  type Attempt,
  type FailureStreak,
  PLACEMENT_OPTIONS,
  type Task,
  type TaskSpec,
} from '../../model/model.js';
import { canEverFit, isSuitable } from '../state/fit.js';
import { describeWork, findStreak, isDegraded, isSuspect, MIN_CONFIRMED } from '../state/health.js';
import { requirementsKey } from '../state/queue.js';
import type { ClusterState, NodeEntry } from '../state/state.js';

/*
 * Decides which nodes a task avoids after it has failed or was rejected (docs/decisions/attempts.md). It
 * avoids a node only while a better one exists, so no task is ever left without a node.
 */

/** Penalties of a node, as bits. Each is larger than the sum of those before it. */
const SUSPECT = 1;
const SAME_VARIANT = 2;
const HAS_REJECTED = 4;
const MAX_CACHED_REQUIREMENTS = 256;
/** With more suspects, an outcome counts only for the nodes where that task has failed. */
const MAX_COMPARED_SUSPECTS = 16;

export const variantOf = (node: NodeEntry): string => node.capabilities?.variant ?? '';

export const isFailure = ({ outcome }: Attempt): boolean =>
  outcome === 'failed' || outcome === 'timedOut' || outcome === 'rejected';

/** Whether the task has failed on this node, and so uses it only if no other node is free. */
export const avoidsNode = (task: Task, node: NodeEntry): boolean =>
  task.status.attempts.some((attempt) => attempt.nodeId === node.id && isFailure(attempt));

/** The nodes that keep failing such work, or undefined if there are none or too many to compare. */
export function findSuspects(
  { health: { suspects } }: ClusterState,
  spec: TaskSpec,
): ReadonlyMap<NodeEntry, FailureStreak> | undefined {
  const nodes = suspects.size === 0 ? undefined : suspects.get(describeWork(spec));
  return nodes !== undefined && nodes.size <= MAX_COMPARED_SUSPECTS ? nodes : undefined;
}

/**
 * Whether a new task uses this suspect node only if no other node is free. That is so if another
 * failure would prove nothing until some task has succeeded elsewhere, or if the node is already
 * degraded and a failure would cost the task its only attempt.
 */
export const shouldWithhold = (streak: FailureStreak | undefined, spec: TaskSpec): boolean =>
  streak !== undefined &&
  (streak.roundEpoch === 0 ||
    (isDegraded(streak) && streak.probe !== 'any' && spec.options.maxAttempts === 1));

/** Whether the task waits for a better node, even if this one is free. */
export function excludesNode(state: ClusterState, task: Task, node: NodeEntry): boolean {
  if (!isRetry(task)) return false;
  const streak = findStreak(node, task);
  const mayProbe =
    streak?.probe === 'any' ||
    (streak?.probe === 'spare' &&
      (streak.confirmed >= MIN_CONFIRMED || task.status.attempt + 1 < attemptLimit(task)));
  return hasNodeBelow(state, task, getPenalty(task, node) & (mayProbe ? ~SUSPECT : ~0));
}

/** Whether starting the task here uses up the node's probe. */
export function isProbe(state: ClusterState, task: Task | TaskSpec, node: NodeEntry): boolean {
  const streak = findStreak(node, task);
  if (streak === undefined || streak.probe === 'none') return false;
  return isDegraded(streak) || (isRetry(task) && hasNodeBelow(state, task, getPenalty(task, node)));
}

const isRetry = (task: Task | TaskSpec): task is Task =>
  'status' in task && task.status.attempt + task.status.rejections.length > 0;

/** Whether some node that has not rejected the task could run it. */
export const hasUntriedNode = (state: ClusterState, task: Task): boolean =>
  hasNodeBelow(state, task, HAS_REJECTED);

/** Whether some node that is not a suspect could run the task. */
export const hasHealthyNode = (state: ClusterState, task: Task): boolean =>
  hasNodeBelow(state, task, SUSPECT);

function getPenalty(task: Task, node: NodeEntry): number {
  const { rejections } = task.status;
  let penalty = isSuspect(findStreak(node, task)) ? SUSPECT : 0;
  for (const { nodeId, variant } of rejections) {
    if (variant === variantOf(node)) penalty |= SAME_VARIANT;
    else if (variant !== null) continue;
    if (nodeId === node.id) penalty |= HAS_REJECTED;
  }
  return penalty;
}

const hasNodeBelow = (state: ClusterState, task: Task, penalty: number): boolean =>
  penalty > 0 &&
  getCandidates(state, task).some(
    (nodes) =>
      (getPenalty(task, nodes[0] as NodeEntry) & ~HAS_REJECTED) < penalty &&
      nodes.some((node) => canEverFit(node, task) && getPenalty(task, node) < penalty),
  );

/** Suitable nodes that are not degraded. PERF: grouped, so that equal nodes are ruled out at once. */
function getCandidates({ nodes, health }: ClusterState, spec: TaskSpec) {
  const key = requirementsKey(withOptions(spec, { resources: PLACEMENT_OPTIONS.resources }));
  const cached = health.candidates.get(key);
  if (cached !== undefined) return cached;
  const groups = new Map<string, NodeEntry[]>();
  for (const node of nodes.values()) {
    const streak = findStreak(node, spec);
    if (node.state !== 'ready' || isDegraded(streak) || !isSuitable(node, spec)) continue;
    const group = `${isSuspect(streak)} ${variantOf(node)}`;
    if (groups.get(group)?.push(node) === undefined) groups.set(group, [node]);
  }
  if (health.candidates.size >= MAX_CACHED_REQUIREMENTS) health.candidates.clear();
  const candidates = [...groups.values()];
  health.candidates.set(key, candidates);
  return candidates;
}
