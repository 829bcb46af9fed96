import type { FailureStreak } from '../../model/model.js';
import { attemptLimit } from '../../model/attempts.js';
import { findSuspects, hasHealthyNode, isFailure, isProbe } from '../queries/avoid.js';
import {
  describeWork,
  findStreak,
  isDegraded,
  isSuspect,
  MIN_CONFIRMED,
  QUIET_MS,
  STREAK_TTL_MS,
  streakDueAt,
} from '../state/health.js';
import type { ApplyContext, NodeEntry, TaskEntry } from '../state/state.js';
import { STREAK_BYTES } from '../state/sizes.js';
import { checkNodeSpace } from '../state/usage.js';
import { isJob } from '../../model/kind.js';

/*
 * Detects nodes that fail work which other nodes complete (docs/decisions/attempts.md). There are two
 * kinds of evidence. A *confirmation* is a task that failed here and then succeeded elsewhere; a
 * broken task gives none, because it fails everywhere. A *round* is a success elsewhere followed by
 * a new failure here; an outage gives none, as nothing succeeds during it and nothing fails after
 * it.
 */

/** Confirmations are capped, so that old evidence cannot outweigh new evidence for long. */
const MAX_CONFIRMED = 6;
const MIN_ROUNDS = 2;
/** The rounds needed without enough confirmations, as for tasks that are never retried. */
const MIN_UNCONFIRMED_ROUNDS = 12;
const MAX_STREAKS_PER_NODE = 64;

/** Called before a successful attempt ends. */
export function recordSuccess(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  // PERF: a healthy cluster has no failure streaks, so it returns here.
  if (context.state.health.streaks === 0) return;
  const own = findStreak(node, task);
  if (own !== undefined && task.status.epoch > own.firstEpoch) endStreaks(context, node, own);
  for (const [other, streak] of findRelatedStreaks(context, task, node)) {
    const confirms = hasFailedIn(streak, task, other);
    if (!confirms && streak.roundEpoch > 0) continue;
    if (confirms) streak.confirmed = Math.min(MAX_CONFIRMED, streak.confirmed + 1);
    if (confirms && streak.confirmed === MIN_CONFIRMED) notifyScheduler(context, other);
    streak.roundEpoch ||= context.state.epoch;
    save(context, other);
  }
}

/** Called before a failed attempt ends. Returns whether the node is to blame, not the task. */
export function recordFailure(context: ApplyContext, task: TaskEntry, node: NodeEntry): boolean {
  if (!isJob(task.options)) return false;
  const { nowMs } = context.state;
  if (!isSuspect(findStreak(node, task))) weakenEvidence(context, task, node);
  const streak = ensureStreak(context, task, node);
  if (streak === null) return false;
  const wasSuspect = isSuspect(streak);
  if (task.status.epoch < streak.firstEpoch) streak.firstEpoch = task.status.epoch;
  if (!hasFailedIn(streak, task, node)) streak.tasks++;
  streak.lastFailedAt = nowMs;
  if (streak.probe === 'any') streak.probe = 'spare';
  if (!wasSuspect) streak.lastProbeAt = nowMs;
  if (!wasSuspect && isSuspect(streak)) notifyScheduler(context, node);
  if (streak.roundEpoch > 0 && task.status.epoch > streak.roundEpoch) {
    streak.roundEpoch = 0;
    streak.rounds++;
    if (!isDegraded(streak) && isProven(context, streak, task, node)) {
      streak.degradedAt = nowMs;
      closeProbe(context, node, streak);
      context.state.recorder.recordNode(node);
    }
  }
  save(context, node);
  return (
    isDegraded(streak) ||
    (streak.confirmed >= MIN_CONFIRMED && task.status.attempt >= attemptLimit(task))
  );
}

/** Called before a task is assigned. Uses up the node's probe if the task needs it. */
export function recordStart(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const streak = findStreak(node, task);
  if (streak !== undefined && isProbe(context.state, task, node)) closeProbe(context, node, streak);
}

/** Allows the probes that are due, and ends expired streaks. */
export function advanceStreaks(context: ApplyContext, node: NodeEntry): void {
  const { nowMs } = context.state;
  for (const streak of node.streaks) {
    if (streakDueAt(streak) > nowMs) continue;
    const quietMs = nowMs - streak.lastFailedAt;
    streak.probe = quietMs >= QUIET_MS ? 'any' : 'spare';
    if (quietMs >= STREAK_TTL_MS) endStreaks(context, node, streak);
    notifyScheduler(context, node);
    save(context, node);
  }
}

export function endStreaks(
  context: ApplyContext,
  node: NodeEntry,
  ...ended: FailureStreak[]
): void {
  if (ended.length === 0) return;
  save(
    context,
    node,
    node.streaks.filter((streak) => !ended.includes(streak)),
  );
  if (ended.some(isSuspect)) notifyScheduler(context, node);
  if (ended.some(isDegraded)) context.state.recorder.recordNode(node);
}

function isProven(
  { state }: ApplyContext,
  streak: FailureStreak,
  task: TaskEntry,
  node: NodeEntry,
): boolean {
  const hasEvidence =
    streak.confirmed >= MIN_CONFIRMED
      ? streak.rounds >= MIN_ROUNDS
      : // Tasks that cannot run just anywhere may be unlike those that the other nodes complete.
        streak.rounds >= MIN_UNCONFIRMED_ROUNDS &&
        task.options.constraints.length === 0 &&
        hasHealthyNode(state, task);
  // Failures are often faster than successes, so an older attempt that is still running may yet
  // succeed and end the streak.
  const maySucceed = (each: TaskEntry): boolean =>
    each.status.epoch > streak.firstEpoch &&
    each.status.epoch < task.status.epoch &&
    each.status.stuckAt === 0 &&
    describeWork(each) === streak.work;
  return hasEvidence && isSuspect(streak) && ![...node.assigned.values()].some(maySucceed);
}

/**
 * A task failed on a healthy node, which weakens the evidence against nodes that fail such work.
 */
function weakenEvidence(context: ApplyContext, task: TaskEntry, healthy: NodeEntry): void {
  for (const [node, streak] of findRelatedStreaks(context, task, healthy)) {
    if (streak.confirmed > 0 && hasFailedIn(streak, task, node)) streak.confirmed--;
    streak.rounds = Math.min(streak.rounds, streak.confirmed);
    if (streak.confirmed === 0 && isDegraded(streak)) endStreaks(context, node, streak);
    else save(context, node);
  }
}

/** The streaks of other nodes that an outcome of this task is evidence about, by node id. */
function findRelatedStreaks(
  { state }: ApplyContext,
  task: TaskEntry,
  reporter: NodeEntry,
): [NodeEntry, FailureStreak][] {
  const suspects = findSuspects(state, task);
  if (suspects === undefined && task.status.attempts.length === 1) return [];
  const related = new Map(suspects);
  for (const { nodeId } of task.status.attempts) {
    const node = state.nodes.get(nodeId);
    const streak = node && findStreak(node, task);
    if (node !== undefined && streak !== undefined) related.set(node, streak);
  }
  related.delete(reporter);
  return [...related].sort(([a], [b]) => (a.id < b.id ? -1 : 1));
}

const hasFailedIn = ({ firstEpoch }: FailureStreak, task: TaskEntry, node: NodeEntry): boolean =>
  task.status.attempts.some(
    (each) => each.nodeId === node.id && each.epoch >= firstEpoch && isFailure(each),
  );

/** Returns null if there is no space for a new streak. */
function ensureStreak(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
): FailureStreak | null {
  const { state } = context;
  const { nowMs } = state;
  endStreaks(
    context,
    node,
    ...node.streaks.filter(({ lastFailedAt }) => nowMs - lastFailedAt >= STREAK_TTL_MS),
  );
  const existing = findStreak(node, task);
  if (existing !== undefined) return existing;
  if (node.streaks.length >= MAX_STREAKS_PER_NODE || checkNodeSpace(state, STREAK_BYTES) !== null)
    return null;
  const streak: FailureStreak = {
    work: describeWork(task),
    firstEpoch: task.status.epoch,
    firstFailedAt: nowMs,
    lastFailedAt: nowMs,
    tasks: 0,
    confirmed: 0,
    rounds: 0,
    roundEpoch: 0,
    degradedAt: 0,
    probe: 'none',
    lastProbeAt: nowMs,
  };
  save(context, node, [...node.streaks, streak]);
  return streak;
}

function closeProbe(context: ApplyContext, node: NodeEntry, streak: FailureStreak): void {
  streak.probe = 'none';
  streak.lastProbeAt = context.state.nowMs;
  notifyScheduler(context, node);
  save(context, node);
}

/** Marks the node for writing and updates the health index. Unlike markNode, records no event. */
function save({ state }: ApplyContext, node: NodeEntry, streaks = node.streaks): void {
  const before = node.streaks;
  node.streaks = streaks;
  state.health.update(node, before);
  state.dirty.nodes.set(node.id, node);
}

function notifyScheduler(context: ApplyContext, node: NodeEntry): void {
  node.revision = context.index;
  context.state.health.candidates.clear();
  context.state.queues.observer?.nodeChanged(node);
  context.placeable = true;
}
