import { attemptLimit } from '../../model/attempts.js';
import { isJob } from '../../model/kind.js';
import type { FailureStreak } from '../../model/model.js';
import { failsOnMostNodes, hasOtherNode, isProbe, regroupCandidate } from '../queries/avoid.js';
import {
  ALL_WORK,
  describeWork,
  findStreak,
  findStreaks,
  findTripped,
  getAllProbeWaits,
  hasFailedIn,
  isDegraded,
  isSuspect,
  LONG_DELAY_MS,
  streakDueAt,
  streakEndsAt,
} from '../state/health.js';
import { goodWorkBytes, STREAK_BYTES } from '../state/sizes.js';
import type { ApplyContext, NodeEntry, TaskEntry } from '../state/state.js';
import { checkNodeSpace } from '../state/usage.js';

/*
 * The circuit breaker of a node (docs/decisions/attempts.md). Failures in a row trip it, for one kind
 * of work or for all. The node then takes such tasks only as probes, at a delay that grows with
 * each failure. Two kinds of evidence also mark it as degraded. A *confirmation* is a task that
 * failed here and then succeeded elsewhere; a broken task gives none. A *round* is a success
 * elsewhere followed by a new failure here; an outage gives none.
 */

const TRIP_TASKS = 3;
/** Three failures in a row are often chance, so they cost next to nothing. */
const MIN_DELAY_MS = 2;
/**
 * Each failure doubles the delay, or quadruples it below these and above LONG_DELAY_MS. A task with
 * several attempts is a cheap probe, which lets a node recover sooner.
 */
const FAST_GROWTH_MS = { oneAttempt: 2000, several: 128 };
/** The longest delay while most nodes fail, so that the end of an outage is noticed. */
const SHARED_DELAY_MS = 2000;
/** The delay grows to the time in which the cluster starts this many tasks, or to BUSY_DELAY_MS. */
const STARTS_PER_PROBE = 60;
const BUSY_DELAY_MS = 60_000;
/** Work goes well on a node if an attempt outlasts a failed one that began this much later. */
const OUTLASTS_MS = 1000;
const MIN_CONFIRMED = 3;
/** Confirmations are capped, so that old evidence cannot outweigh new evidence for long. */
const MAX_CONFIRMED = 6;
const MIN_ROUNDS = 2;
/** The rounds needed without enough confirmations, as for tasks that are never retried. */
const MIN_UNCONFIRMED_ROUNDS = 4;
const MAX_STREAKS_PER_NODE = 64;
const MAX_GOOD_WORK = 32;

/** Called before a successful attempt ends. */
export function recordSuccess(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  // PERF: a healthy cluster has no failure streaks.
  if (context.state.health.streaks > 0 && isJob(task.options)) weighSuccess(context, task, node);
  addGoodWork(context, task, node);
}

function weighSuccess(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const { state } = context;
  const ended = findStreaks(node, task).filter(({ firstEpoch }) => task.status.epoch > firstEpoch);
  // An outage is over, so the other nodes need not prove that one by one.
  if (ended.some(isSuspect) && failsOnMostNodes(state, task))
    for (const { work } of ended)
      for (const [other, streak] of state.health.suspects.get(work) ?? [])
        if (other !== node && !isDegraded(streak)) endStreaks(context, other, streak);
  endStreaks(context, node, ...ended);
  for (const [other, streak] of findRelatedStreaks(context, task, node)) {
    const confirms = hasFailedIn(streak, task, other);
    if (!confirms && streak.roundEpoch > 0) continue;
    if (confirms) streak.confirmed = Math.min(MAX_CONFIRMED, streak.confirmed + 1);
    streak.roundEpoch ||= state.epoch;
    save(context, other);
  }
}

/** Called before a failed attempt ends. Returns whether the node is to blame, not the task. */
export function recordFailure(context: ApplyContext, task: TaskEntry, node: NodeEntry): boolean {
  const { state } = context;
  // A task that no other node could run says nothing about this one.
  if (!isJob(task.options) || !hasOtherNode(state, task, node)) return false;
  if (findTripped(node, task).length === 0) weakenEvidence(context, task, node);
  const work = describeWork(task);
  if (node.goodWork.includes(work)) {
    // If good work is lost too, the whole node may have broken. Trying each kind costs too much.
    const keepsOthers =
      task.status.attempt < attemptLimit(task) || !isSuspect(findStreak(node, ALL_WORK));
    setGoodWork(context, node, keepsOthers ? node.goodWork.filter((each) => each !== work) : []);
  }
  endStreaks(context, node, ...node.streaks.filter((each) => streakEndsAt(each) <= state.nowMs));
  const all = findStreak(node, ALL_WORK);
  if (all !== undefined && (findStreak(node, work)?.lastFailedAt ?? -1) < all.firstFailedAt)
    all.kinds++;
  for (const each of [work, ALL_WORK]) {
    const streak = findStreak(node, each) ?? addStreak(context, task, node, each);
    if (streak !== null) extendStreak(context, task, node, streak);
  }
  if (isSuspect(findStreak(node, ALL_WORK)))
    for (const other of node.assigned.values())
      if (assignedAt(other) + OUTLASTS_MS <= assignedAt(task) && other.status.stuckAt === 0)
        addGoodWork(context, other, node);
  return findTripped(node, task).some(isDegraded);
}

/** Called before a task is assigned. Uses up the node's probe if the task needs it. */
export function recordStart(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  if (!isProbe(context.state, task, node)) return;
  for (const streak of findTripped(node, task)) {
    // While a probe runs longer than the last failure took, the node may be working again.
    const isPromising = [...node.assigned.values()].some(
      (each) =>
        assignedAt(each) > streak.lastFailedAt &&
        assignedAt(each) + streak.failedAfterMs < context.state.nowMs &&
        each.status.stuckAt === 0 &&
        findTripped(node, each).includes(streak),
    );
    awaitProbe(context, node, streak, streak.delayMs / (isPromising ? 4 : 1));
  }
}

/** Allows the probes that are due, and ends expired streaks. */
export function advanceStreaks(context: ApplyContext, node: NodeEntry): void {
  const { nowMs, counts } = context.state;
  for (const streak of node.streaks) {
    if (streakDueAt(streak) > nowMs) continue;
    // If the waiting tasks avoid the node, a time without failures says nothing about it.
    if (streakEndsAt(streak) <= nowMs && node.assigned.size === 0 && counts.pending > 0)
      awaitProbe(context, node, streak, streak.delayMs);
    const passed = getAllProbeWaits(streak).filter((ms) => streak.lastProbeAt + ms <= nowMs);
    streak.waitedMs = Math.max(0, ...passed);
    if (streakEndsAt(streak) <= nowMs) endStreaks(context, node, streak);
    saveAndNotify(context, node);
  }
}

export function endStreaks(
  context: ApplyContext,
  node: NodeEntry,
  ...ended: FailureStreak[]
): void {
  if (ended.length === 0) return;
  const wasSuspect = node.streaks.some(isSuspect);
  const remaining = node.streaks.filter((streak) => !ended.includes(streak));
  save(context, node, remaining);
  if (wasSuspect) rankAgain(context, node);
  else context.state.queues.observer?.exclusionsChanged();
  if (ended.some(isDegraded)) context.state.recorder.recordNode(node);
}

function extendStreak(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  streak: FailureStreak,
): void {
  const { state } = context;
  const { epoch } = task.status;
  if (epoch !== streak.firstEpoch && !hasFailedIn(streak, task, node)) streak.tasks++;
  if (epoch < streak.firstEpoch) streak.firstEpoch = epoch;
  const msPerStart = (state.nowMs - streak.lastFailedAt) / (state.epoch - streak.lastEpoch || 1);
  streak.lastFailedAt = state.nowMs;
  streak.lastEpoch = state.epoch;
  streak.failedAfterMs = state.nowMs - assignedAt(task);
  if (streak.roundEpoch > 0 && epoch > streak.roundEpoch) {
    streak.roundEpoch = 0;
    streak.rounds++;
  }
  const fastMs = FAST_GROWTH_MS[task.options.maxAttempts === 1 ? 'oneAttempt' : 'several'];
  const growth = streak.delayMs < LONG_DELAY_MS ? 2 : 4;
  const delayMs = Math.max(growth * streak.delayMs, Math.min(4 * streak.delayMs, fastMs));
  if (!isSuspect(streak)) {
    // One kind of work alone never trips the breaker for all.
    if (streak.tasks >= TRIP_TASKS && (streak.work !== ALL_WORK || streak.kinds > 1)) {
      streak.tripEpoch = state.epoch;
      awaitProbe(context, node, streak, MIN_DELAY_MS);
      rankAgain(context, node);
    }
  } else if (epoch <= streak.tripEpoch) {
    // Attempts that began together may fail for one brief cause.
    if (delayMs <= fastMs) awaitProbe(context, node, streak, delayMs);
  } else if (isProbe(state, task, node)) {
    if (!isDegraded(streak) && isProven(streak, task, node)) {
      streak.degradedAt = state.nowMs;
      rankAgain(context, node);
      state.recorder.recordNode(node);
    }
    const isShared = !isDegraded(streak) && failsOnMostNodes(state, task);
    const pacedMs = Math.max(BUSY_DELAY_MS, STARTS_PER_PROBE * msPerStart);
    const maxDelayMs = isShared ? SHARED_DELAY_MS : pacedMs;
    awaitProbe(context, node, streak, Math.min(delayMs, maxDelayMs));
  }
  save(context, node);
}

function isProven(streak: FailureStreak, task: TaskEntry, node: NodeEntry): boolean {
  const hasEvidence =
    streak.rounds >= (streak.confirmed >= MIN_CONFIRMED ? MIN_ROUNDS : MIN_UNCONFIRMED_ROUNDS);
  // Failures are often faster than successes, so an older attempt that is still running may yet
  // succeed and end the streak.
  const maySucceed = (each: TaskEntry): boolean =>
    each.status.epoch > streak.firstEpoch &&
    each.status.epoch < task.status.epoch &&
    each.status.stuckAt === 0 &&
    findStreaks(node, each).includes(streak);
  return hasEvidence && ![...node.assigned.values()].some(maySucceed);
}

/** A task failed on a healthy node, which weakens the evidence against nodes that fail such work. */
function weakenEvidence(context: ApplyContext, task: TaskEntry, healthy: NodeEntry): void {
  for (const [node, streak] of findRelatedStreaks(context, task, healthy)) {
    if (streak.confirmed > 0 && hasFailedIn(streak, task, node)) streak.confirmed--;
    streak.rounds = Math.min(streak.rounds, streak.confirmed);
    if (streak.confirmed === 0 && isDegraded(streak)) {
      streak.degradedAt = 0;
      rankAgain(context, node);
      context.state.recorder.recordNode(node);
    }
    save(context, node);
  }
}

/** The streaks of other nodes that an outcome of this task is evidence about, by node id. */
function findRelatedStreaks(
  { state }: ApplyContext,
  task: TaskEntry,
  reporter: NodeEntry,
): [NodeEntry, FailureStreak][] {
  const related = state.health.findSuspects(task);
  for (const { nodeId } of task.status.attempts) {
    const node = state.nodes.get(nodeId);
    if (node === undefined || node === reporter) continue;
    for (const streak of findStreaks(node, task))
      if (!related.some(([, known]) => known === streak)) related.push([node, streak]);
  }
  return related.filter(([node]) => node !== reporter).sort(([a], [b]) => a.session - b.session);
}

const assignedAt = ({ status }: TaskEntry): number => status.attempts.at(-1)?.assignedAt ?? 0;

/** Exempts the task's work from the node's breaker for all work, until such a task fails there. */
function addGoodWork(context: ApplyContext, task: TaskEntry, node: NodeEntry): void {
  const { goodWork, streaks } = node;
  // PERF: with more kinds than fit, each success would write the node's record.
  if (!isJob(task.options) || (goodWork.length >= MAX_GOOD_WORK && streaks.length === 0)) return;
  const work = describeWork(task);
  if (!goodWork.includes(work) && findStreak(node, work) === undefined)
    setGoodWork(context, node, [...goodWork, work].slice(-MAX_GOOD_WORK));
}

/** Does nothing if there is no space for it. */
function setGoodWork(context: ApplyContext, node: NodeEntry, goodWork: readonly string[]): void {
  const addedBytes = goodWorkBytes(goodWork) - goodWorkBytes(node.goodWork);
  if (checkNodeSpace(context.state, addedBytes) !== null) return;
  context.state.usage.nodeBytes += addedBytes;
  node.goodWork = goodWork;
  save(context, node);
  if (isSuspect(findStreak(node, ALL_WORK))) rankAgain(context, node);
}

/** Returns null if there is no space for it. */
function addStreak(
  context: ApplyContext,
  task: TaskEntry,
  node: NodeEntry,
  work: string,
): FailureStreak | null {
  const { state } = context;
  if (node.streaks.length >= MAX_STREAKS_PER_NODE && work !== ALL_WORK) {
    const oldest = node.streaks.find((each) => each.work !== ALL_WORK) as FailureStreak;
    endStreaks(context, node, oldest);
  }
  if (checkNodeSpace(state, STREAK_BYTES) !== null) return null;
  const streak: FailureStreak = {
    work,
    firstEpoch: task.status.epoch,
    firstFailedAt: state.nowMs,
    lastFailedAt: state.nowMs,
    lastEpoch: state.epoch,
    failedAfterMs: 0,
    tasks: 1,
    kinds: 1,
    confirmed: 0,
    rounds: 0,
    roundEpoch: 0,
    degradedAt: 0,
    delayMs: 0,
    tripEpoch: 0,
    waitedMs: 0,
    lastProbeAt: state.nowMs,
  };
  save(context, node, [...node.streaks, streak]);
  return streak;
}

function awaitProbe(
  context: ApplyContext,
  node: NodeEntry,
  streak: FailureStreak,
  delayMs: number,
): void {
  streak.delayMs = Math.max(MIN_DELAY_MS, Math.floor(delayMs));
  streak.waitedMs = 0;
  streak.lastProbeAt = context.state.nowMs;
  saveAndNotify(context, node);
}

/** Marks the node for writing and updates the health index. Unlike markNode, records no event. */
function save({ state }: ApplyContext, node: NodeEntry, streaks = node.streaks): void {
  const before = node.streaks;
  node.streaks = streaks;
  state.health.update(node, before);
  state.dirty.nodes.set(node.id, node);
}

/** Called when the node has become better or worse than others for some work. */
function rankAgain(context: ApplyContext, node: NodeEntry): void {
  regroupCandidate(context.state, node);
  saveAndNotify(context, node);
}

function saveAndNotify(context: ApplyContext, node: NodeEntry): void {
  save(context, node);
  node.revision = context.index;
  context.state.queues.observer?.nodeChanged(node);
  context.placeable = true;
}
