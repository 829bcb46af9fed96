/*
 * Decides which nodes a task avoids because they keep failing or have rejected the task. Each node
 * has a *penalty* for a task, and a node with a lower penalty is better. A task avoids a node only
 * while a better node exists. So no task is ever left without a node, and work that fails
 * everywhere is not slowed.
 *
 * commands/nodes/circuit-breaker.ts explains when a node is an *outlier*, *slowed* or *degraded*.
 * Workers with the same *variant* probably accept the same tasks, so one worker's rejection counts
 * against them all.
 *
 * Reasons: docs/decisions/tasks.md#attempts.
 */

import { type FailureRate, variantOf } from '../../../model/node.ts';
import {
  PLACEMENT_OPTIONS,
  type Resources,
  type Task,
  type TaskSpec,
} from '../../../model/task.ts';
import type { Requirements } from '../../state/entries.ts';
import {
  type Candidates,
  describeWork,
  failsMost,
  findOutlier,
  isDegradable,
  isFailure,
  isSlowed,
  MIXED_WORK,
} from '../../state/nodes/failure-rates.ts';
import { canPlace, isSuitable, NO_LOAD } from '../../state/nodes/placement.ts';
import { requirementsKey } from '../../state/queues/waiting-tasks.ts';
import type { ClusterState, NodeEntry } from '../../state/state.ts';
import { findRolloutExclusion } from '../services/probation.ts';
import { getInstanceLoad } from '../services/services.ts';
import { needsNewerWorker } from '../steps/needed-release.ts';
import { getLastAttemptHold } from '../tasks/last-attempts.ts';

/** Penalties of a node, as bits. Each is larger than the sum of those before it. */
const OUTLIER = 1;
const DEGRADED = 2;
const SAME_VARIANT = 4;
const HAS_REJECTED = 8;
const MAX_CACHED_REQUIREMENTS = 256;
/**
 * Even while other nodes have room, an outlier gets a trial task now and then. Its peers must have
 * had TRIAL_SUCCESSES since its last start. Its last failure must also be TRIAL_MS ago, or as long
 * ago as its fault has lasted if that is shorter.
 */
const TRIAL_MS = 60_000;
const TRIAL_SUCCESSES = 8;

type AnyTask = Task | TaskSpec | Requirements;

/** A rollout can keep a task off a node too (probation.ts). Such a node is never a better node. */
const isClosedByRollout = (state: ClusterState, task: AnyTask, node: NodeEntry): boolean =>
  node.instance != null && 'status' in task && findRolloutExclusion(state, task, node) !== null;

export const isTooOldFor = (state: ClusterState, node: NodeEntry, task: AnyTask): boolean =>
  'status' in task && needsNewerWorker(state, task, node);

/** Whether the task has failed on this node, and so uses it only if no other node is free. */
export const avoidsNode = (task: Task, node: NodeEntry): boolean =>
  task.status.attempts.some((attempt) => attempt.nodeId === node.id && isFailure(attempt));

/** Whether the task waits for a better node, even if this one is free. */
export function excludesNode(state: ClusterState, task: TaskSpec, node: NodeEntry): boolean {
  if (isClosedByRollout(state, task, node)) return true;
  if (isTooOldFor(state, node, task)) return true;
  const penalty = getPenalty(task, node);
  if (penalty === 0) return false;

  const rate = findOutlier(node, task);
  if (rate !== undefined) {
    const isPausing = isSlowed(rate) && rate.pausedUntil !== 0;
    if (isPausing || isKeptAway(state, task, node, rate)) return hasNodeBelow(state, task, penalty);
  }

  // While an outlier is open to the task, only rejections make the task wait for another node.
  const rejectionPenalty = penalty & ~(OUTLIER | DEGRADED);
  return hasNodeBelow(state, task, rejectionPenalty);
}

/** Whether a task that has failed stays off an outlier, even between its pauses. */
function isKeptAway(
  state: ClusterState,
  task: Task | TaskSpec,
  node: NodeEntry,
  rate: FailureRate,
): boolean {
  // A mere spec has no attempts, so it has not failed.
  if (!('status' in task)) return false;
  // A failure on a degraded node costs no attempt. But a task that has failed elsewhere may have a
  // bad input, and its failure here would hide that the node has been repaired.
  if (isSlowed(rate) && (rate.isDegraded || isDegradable(rate)))
    return task.status.attempts.some((attempt) => isFailure(attempt) && attempt.nodeId !== node.id);
  return getLastAttemptHold(state, task, node) > state.nowMs;
}

/** Whether the task waits for a better node than this one, because it has only one attempt left. */
export const keepsLastAttempt = (state: ClusterState, task: Task, node: NodeEntry): boolean =>
  getLastAttemptHold(state, task, node) > state.nowMs && excludesNode(state, task, node);

/**
 * Whether the node is closed to all such tasks, however much CPU and memory they ask for, until its
 * pause ends. That lets the scheduler park them all at once.
 */
export function isPausedFor(state: ClusterState, task: Requirements, node: NodeEntry): boolean {
  if (!findOutlier(node, task)?.pausedUntil) return false;
  const resources = { ...node.capacity, slots: task.options.resources.slots };
  return hasBetterNode(state, withResources(task, resources), node);
}

/** Whether the node is an outlier for the task, and a better one could run it, now or later. */
export const hasBetterNode = (state: ClusterState, task: AnyTask, node: NodeEntry): boolean =>
  findOutlier(node, task) !== undefined && hasNodeBelow(state, task, getPenalty(task, node));

/** Whether the node takes such tasks only one at a time, with a pause after each. */
export const isPaced = (state: ClusterState, task: AnyTask, node: NodeEntry): boolean =>
  isSlowed(findOutlier(node, task)) && hasBetterNode(state, task, node);

/**
 * Why due tasks are waiting although some node could run them. Either all nodes are full
 * (`capacity`), or a node that has room keeps failing such tasks (`nodeSlowed`).
 */
export function getNodeReason(state: ClusterState, task: Requirements): 'capacity' | 'nodeSlowed' {
  for (const [rate, node] of state.health.outliers) {
    const keepsTasksAway = isSlowed(rate) || failsMost(rate);
    if (!keepsTasksAway || !canPlace(node, task)) continue;
    if (findOutlier(node, task) === rate && hasBetterNode(state, task, node)) return 'nodeSlowed';
  }
  return 'capacity';
}

/**
 * The outliers that should get the task as a trial, although other nodes have room. Without trials,
 * an outlier could never recover.
 */
export const findNodesToTry = (
  { health, epoch, nowMs }: ClusterState,
  task: Requirements,
): NodeEntry[] =>
  [describeWork(task), MIXED_WORK]
    .flatMap((work) => health.sample(work, epoch))
    .filter(({ node, rate }) => findOutlier(node, task) === rate && isTrialDue(rate, nowMs))
    .map(({ node }) => node);

/** `passedOver` counts the peers' successes since the node's last start. */
function isTrialDue(rate: FailureRate, nowMs: number): boolean {
  const hasSucceededSinceFailure = rate.likelihood < 1;
  if (hasSucceededSinceFailure) return rate.passedOver > 0;

  const faultMs = rate.lastFailedAt - rate.confirmedAt;
  const hasRested = nowMs - rate.lastFailedAt >= Math.min(TRIAL_MS, faultMs);
  return hasRested && rate.passedOver >= TRIAL_SUCCESSES;
}

/** Whether some node that has not rejected the task could run it. */
export const hasUntriedNode = (state: ClusterState, task: Task): boolean =>
  hasNodeBelow(state, task, HAS_REJECTED);

/** Whether another node that is no outlier is suitable for such tasks. */
export const hasHealthyPeer = (state: ClusterState, task: Task, node: NodeEntry): boolean =>
  getCandidates(state, task).some((nodes) =>
    someNode(nodes, (other) => other !== node && findOutlier(other, task) === undefined),
  );

export const hasOtherNode = (state: ClusterState, task: Task, node: NodeEntry): boolean =>
  getCandidates(state, task).some((nodes) =>
    someNode(nodes, (other) => other !== node && couldRun(state, other, task)),
  );

function getPenalty(task: AnyTask, node: NodeEntry): number {
  const rate = findOutlier(node, task);
  let penalty = 0;
  if (rate !== undefined) penalty = rate.isDegraded ? DEGRADED : OUTLIER;
  if (!('status' in task)) return penalty;

  for (const { nodeId, variant } of task.status.rejections) {
    const isSameVariant = variant === variantOf(node);
    if (isSameVariant) penalty |= SAME_VARIANT;
    // A node's rejection no longer counts once the node runs another variant.
    if (nodeId === node.id && (isSameVariant || variant === null)) penalty |= HAS_REJECTED;
  }
  return penalty;
}

/**
 * Whether a node with a lower penalty could run the task. The nodes of a group differ only in
 * HAS_REJECTED, so any one node can rule out its whole group.
 */
const hasNodeBelow = (state: ClusterState, task: AnyTask, penalty: number): boolean =>
  penalty > 0 &&
  getCandidates(state, task).some(
    (nodes) =>
      (getPenalty(task, anyOf(nodes)) & ~HAS_REJECTED) < penalty &&
      someNode(
        nodes,
        (node) =>
          getPenalty(task, node) < penalty &&
          couldRun(state, node, task) &&
          !isClosedByRollout(state, task, node),
      ),
  );

/** Whether the task fits once the node's jobs have ended. Its instances stay. */
export const couldRun = (state: ClusterState, node: NodeEntry, task: AnyTask): boolean =>
  !isTooOldFor(state, node, task) &&
  canPlace(node, task, state.services.instances.size > 0 ? getInstanceLoad(node) : NO_LOAD);

const withResources = ({ run, options }: Requirements, resources: Resources): Requirements => ({
  run,
  options: { ...options, resources },
});

function someNode(nodes: Set<NodeEntry>, test: (node: NodeEntry) => boolean): boolean {
  for (const node of nodes) if (test(node)) return true;
  return false;
}

const anyOf = (nodes: Set<NodeEntry>): NodeEntry => nodes.values().next().value as NodeEntry;

/**
 * The ready nodes that suit the task. PERF: they are grouped by penalty and variant, so that a
 * whole group can be ruled out at once.
 */
function getCandidates({ nodes, health }: ClusterState, task: Requirements): Set<NodeEntry>[] {
  const requirements = withResources(task, PLACEMENT_OPTIONS.resources);
  const key = requirementsKey(requirements);

  let candidates = health.candidates.get(key);
  if (candidates === undefined) {
    candidates = { requirements, groups: new Map() };
    for (const node of nodes.values()) {
      if (node.state === 'ready' && !node.paused && isSuitable(node, requirements))
        addCandidate(candidates, node);
    }
    if (health.candidates.size >= MAX_CACHED_REQUIREMENTS) health.candidates.clear();
    health.candidates.set(key, candidates);
  }

  return [...candidates.groups.values()].filter(({ size }) => size > 0);
}

/**
 * Called after the node's health has changed. PERF: this updates the cache instead of clearing it,
 * because in an outage the health of every node changes.
 */
export function regroupCandidate({ health }: ClusterState, node: NodeEntry): void {
  for (const candidates of health.candidates.values()) {
    const oldGroup = [...candidates.groups.values()].find((nodes) => nodes.has(node));
    if (oldGroup === undefined) continue;
    oldGroup.delete(node);
    addCandidate(candidates, node);
  }
}

function addCandidate({ requirements, groups }: Candidates, node: NodeEntry): void {
  const key = `${getPenalty(requirements, node)} ${variantOf(node)}`;
  groups.set(key, (groups.get(key) ?? new Set()).add(node));
}
