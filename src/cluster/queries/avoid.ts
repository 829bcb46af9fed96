import { attemptLimit } from '../../model/attempts.js';
import {
  type FailureStreak,
  PLACEMENT_OPTIONS,
  type Resources,
  type Task,
  type TaskSpec,
} from '../../model/model.js';
import { queueOf } from '../../model/queue.js';
import type { Requirements } from '../state/entries.js';
import { canPlace, isSuitable, NO_LOAD } from '../state/fit.js';
import {
  type Candidates,
  describeWork,
  findStreak,
  findStreaks,
  findTripped,
  getProbeWaits,
  hasFailedIn,
  isDegraded,
  isFailure,
} from '../state/health.js';
import { requirementsKey } from '../state/queue.js';
import type { ClusterState, NodeEntry } from '../state/state.js';
import { getInstanceLoad } from './services.js';

/*
 * Decides which nodes a task avoids because they keep failing or have rejected it
 * (docs/decisions/attempts.md). It avoids a node only while a better one exists, so no task is ever
 * left without a node, and work that fails everywhere is not slowed.
 */

/** Penalties of a node, as bits. Each is larger than the sum of those before it. */
const SUSPECT = 1;
const DEGRADED = 2;
const SAME_VARIANT = 4;
const HAS_REJECTED = 8;
const MAX_CACHED_REQUIREMENTS = 256;

type AnyTask = Task | TaskSpec | Requirements;

export const variantOf = (node: NodeEntry): string => node.capabilities?.variant ?? '';

/** Whether the task has failed on this node, and so uses it only if no other node is free. */
export const avoidsNode = (task: Task, node: NodeEntry): boolean =>
  task.status.attempts.some((attempt) => attempt.nodeId === node.id && isFailure(attempt));

/** Whether the task waits for a better node, even if this one is free. */
export function excludesNode(state: ClusterState, task: TaskSpec, node: NodeEntry): boolean {
  if (node.streaks.length > 0 && isAtLastAttempt(task) && keepsLastAttempt(state, task, node))
    return true;
  const penalty = getPenalty(task, node);
  if (penalty === 0) return false;
  const mayProbe = findTripped(node, task).every(
    (each) => each.waitedMs >= getProbeWait(state, task, node, each),
  );
  return hasNodeBelow(state, task, mayProbe ? penalty & ~(SUSPECT | DEGRADED) : penalty);
}

const isAtLastAttempt = (task: Task | TaskSpec): task is Task =>
  'status' in task && task.status.attempt + 1 >= attemptLimit(task);

/**
 * Whether a task that has failed waits for a healthy node, however busy that is: this node's breaker
 * has tripped, or the task has failed twice, also here, and nothing has succeeded here since.
 */
function keepsLastAttempt(state: ClusterState, task: Task, node: NodeEntry): boolean {
  const hasFailedOn = (each: NodeEntry): boolean =>
    findStreaks(each, task).some((streak) => hasFailedIn(streak, task, each));
  const isHealthy = (each: NodeEntry): boolean =>
    getPenalty(task, each) === 0 && !hasFailedOn(each) && couldRun(state, each, task);
  const failures = task.status.attempts.filter(isFailure).length;
  return (
    (findTripped(node, task).length > 0 ? failures > 0 : failures > 1 && hasFailedOn(node)) &&
    !failsOnMostNodes(state, task) &&
    getCandidates(state, task).some((nodes) => some(nodes, isHealthy))
  );
}

function getProbeWait(
  state: ClusterState,
  task: TaskSpec,
  node: NodeEntry,
  streak: FailureStreak,
): number {
  const isUntried = findStreak(node, describeWork(task)) === undefined;
  const runsElsewhere = (state.queues.byName.get(queueOf(task))?.active ?? 0) > 0;
  const hasOneAttempt = task.options.maxAttempts === 1;
  // On a degraded node, a failure costs none of several attempts.
  const isLast = isAtLastAttempt(task) && !isDegraded(streak);
  const cost = hasOneAttempt ? 'singleAttempt' : isLast ? 'lastAttempt' : 'spareAttempts';
  return getProbeWaits(streak, cost)[isUntried ? (runsElsewhere ? 2 : 1) : 0] as number;
}

/**
 * Whether the node is closed to all such tasks, however much CPU and memory they ask for, until its
 * next probe. That lets the scheduler park them all at once.
 */
export function awaitsProbe(state: ClusterState, task: Requirements, node: NodeEntry): boolean {
  if (!findTripped(node, task).some(({ waitedMs }) => waitedMs === 0)) return false;
  const resources = { ...node.capacity, slots: task.options.resources.slots };
  return isProbe(state, withResources(task, resources), node);
}

/** Whether the task tests a node that keeps failing, although a better one could run it. */
export const isProbe = (state: ClusterState, task: AnyTask, node: NodeEntry): boolean =>
  findTripped(node, task).length > 0 && hasNodeBelow(state, task, getPenalty(task, node));

/** Whether some node that has not rejected the task could run it. */
export const hasUntriedNode = (state: ClusterState, task: Task): boolean =>
  hasNodeBelow(state, task, HAS_REJECTED);

export const hasOtherNode = (state: ClusterState, task: Task, node: NodeEntry): boolean =>
  getCandidates(state, task).some((nodes) =>
    some(nodes, (other) => other !== node && couldRun(state, other, task)),
  );

/** Whether most of the nodes for such tasks keep failing them, which points to a shared cause. */
export function failsOnMostNodes(state: ClusterState, task: Task): boolean {
  let lead = 0;
  for (const nodes of getCandidates(state, task))
    lead += findTripped(anyOf(nodes), task).length > 0 ? nodes.size : -nodes.size;
  return lead > 0;
}

function getPenalty(task: AnyTask, node: NodeEntry): number {
  const tripped = findTripped(node, task);
  let penalty = tripped.length === 0 ? 0 : tripped.some(isDegraded) ? DEGRADED : SUSPECT;
  for (const { nodeId, variant } of 'status' in task ? task.status.rejections : []) {
    if (variant === variantOf(node)) penalty |= SAME_VARIANT;
    else if (variant !== null) continue;
    if (nodeId === node.id) penalty |= HAS_REJECTED;
  }
  return penalty;
}

const hasNodeBelow = (state: ClusterState, task: AnyTask, penalty: number): boolean =>
  penalty > 0 &&
  getCandidates(state, task).some(
    (nodes) =>
      (getPenalty(task, anyOf(nodes)) & ~HAS_REJECTED) < penalty &&
      some(nodes, (node) => getPenalty(task, node) < penalty && couldRun(state, node, task)),
  );

/** Whether the task fits once the node's jobs have ended. Its instances stay. */
const couldRun = ({ services }: ClusterState, node: NodeEntry, task: AnyTask): boolean =>
  canPlace(node, task, services.instances.size > 0 ? getInstanceLoad(node) : NO_LOAD);

const withResources = ({ run, options }: Requirements, resources: Resources): Requirements => ({
  run,
  options: { ...options, resources },
});

function some(nodes: Set<NodeEntry>, test: (node: NodeEntry) => boolean): boolean {
  for (const node of nodes) if (test(node)) return true;
  return false;
}

const anyOf = (nodes: Set<NodeEntry>): NodeEntry => nodes.values().next().value as NodeEntry;

/** PERF: grouped, so that equal nodes are ruled out at once. */
function getCandidates({ nodes, health }: ClusterState, task: Requirements): Set<NodeEntry>[] {
  const requirements = withResources(task, PLACEMENT_OPTIONS.resources);
  const key = requirementsKey(requirements);
  let candidates = health.candidates.get(key);
  if (candidates === undefined) {
    candidates = { requirements, groups: new Map() };
    for (const node of nodes.values())
      if (node.state === 'ready' && !node.paused && isSuitable(node, requirements))
        addCandidate(candidates, node);
    if (health.candidates.size >= MAX_CACHED_REQUIREMENTS) health.candidates.clear();
    health.candidates.set(key, candidates);
  }
  return [...candidates.groups.values()].filter(({ size }) => size > 0);
}

/** Called after the node's health has changed. PERF: in an outage, that of every node does. */
export function regroupCandidate({ health }: ClusterState, node: NodeEntry): void {
  for (const candidates of health.candidates.values())
    if ([...candidates.groups.values()].some((nodes) => nodes.delete(node)))
      addCandidate(candidates, node);
}

function addCandidate({ requirements, groups }: Candidates, node: NodeEntry): void {
  const key = `${getPenalty(requirements, node)} ${variantOf(node)}`;
  groups.set(key, (groups.get(key) ?? new Set()).add(node));
}
