/**
 * Checks that no capacity idles. When the scheduler has placed nothing, a full scan tries every due
 * task on every node. If a task fits, there must be a reason to keep the room free: a reservation,
 * a claimant (see below), or a quarantined task that needs an empty node.
 */

import {
  excludesNode,
  isPaced,
  isPausedFor,
} from '../../../src/cluster/queries/nodes/avoidance.ts';
import { findRolloutExclusion } from '../../../src/cluster/queries/services/probation.ts';
import { hasInstances } from '../../../src/cluster/queries/services/services.ts';
import {
  addUsage,
  canColocate,
  canEverFit,
  canPlace,
  copyLoad,
  toAmounts,
} from '../../../src/cluster/state/nodes/placement.ts';
import { findStartBlocker } from '../../../src/cluster/state/queues/start-blockers.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../../src/cluster/state/state.ts';
import { schedulingQueueOf } from '../../../src/model/queue.ts';
import { getVersion, toInstanceSpec } from '../../../src/model/service.ts';
import { NO_VOLUMES, type Task, type TaskSpec } from '../../../src/model/task.ts';
import { withOptions } from '../../../src/model/tasks/spec.ts';
import type { ClusterTime } from '../../../src/model/time.ts';
import type { Reservation } from '../../../src/scheduler/capacity/reservations.ts';
import { TaskOrder } from '../../../src/scheduler/order/order.ts';
import type { Scheduler } from '../../../src/scheduler/scheduler.ts';
import { fail } from '../../support/simulated/failure.ts';
import { isBeingStopped, PreemptionChecker } from './preemption.ts';
import { checkPrefetchPlan } from './prefetch.ts';

/** How long room may idle for a replica that waits elsewhere, and for a job's new volume. */
const MAX_OFFER_MS = 3000;
const MAX_NEW_VOLUME_MS = 11_000;

/** Work for which room may idle, by the state alone. */
interface Claimant {
  readonly name: string;
  readonly spec: TaskSpec;
  readonly maxMs: number;
}

function listClaimants(state: ClusterState, due: readonly Task[], node: NodeEntry): Claimant[] {
  const replicas = [...state.services.byId.values()]
    .filter(({ places }) => places?.some(({ awaited, nodeId }) => awaited && nodeId !== node.id))
    .map((service) => ({
      name: service.id,
      spec: toInstanceSpec(service, getVersion(service)),
      maxMs: MAX_OFFER_MS,
    }));

  const writers = due
    .filter(({ options }) =>
      options.volumes.some(({ name }) => state.volumes.byName.get(name)?.state !== 'created'),
    )
    .map((spec) => ({ name: spec.id, spec, maxMs: MAX_NEW_VOLUME_MS }));

  return [...replicas, ...writers]
    .map((claimant) => ({ ...claimant, spec: withOptions(claimant.spec, { volumes: NO_VOLUMES }) }))
    .filter(({ spec }) => canPlace(node, spec));
}

/** For each state: the lowest priority that a preemptible task has had. */
const lowestPriorities = new WeakMap<ClusterState, number>();
/** How long a leader may take to notice that the stops on a node will not free enough. */
const MAX_FUTILE_MS = 1000;

/** Work that could preempt may keep room while tasks of the node are being stopped. */
function listUrgent(state: ClusterState, pending: readonly Task[], node: NodeEntry): Claimant[] {
  const lowest = lowestPriorities.get(state) ?? Number.POSITIVE_INFINITY;
  const maxMs = [...node.assigned.values()].some(isBeingStopped)
    ? Number.POSITIVE_INFINITY
    : MAX_FUTILE_MS;
  return pending
    .filter((spec) => rank(spec) > lowest && canEverFit(node, spec))
    .map((spec) => ({ name: `${spec.id} ${maxMs}`, spec, maxMs }));
}

const rank = ({ options }: TaskSpec): number =>
  options.kind === 'instance' ? Number.POSITIVE_INFINITY : options.priority;

/** For each leader: since when a node has idled with the same tasks and claimants. */
const idleSince = new WeakMap<Scheduler, Map<string, number>>();

/** Whether a large task may keep this one off its reserved node. */
function mayKeepOut(holder: TaskSpec, task: Task): boolean {
  const competes = Object.keys(toAmounts(task)).some((key) => key in toAmounts(holder));
  return holder.id !== task.id && rank(holder) >= rank(task) && competes;
}

/**
 * Whether an equal task has reserved another node, and may not start on the node of `reservation`.
 *
 * EXCUSE(backfill-behind-a-holder): if the task started there, the other reservation would end.
 */
function waitsBehindHolder(
  { reservations }: Scheduler,
  task: TaskEntry,
  reservation: Reservation,
  nowMs: number,
): boolean {
  const own = reservations.findOwn(task, task.schedulingClass);
  return (
    own !== undefined && own !== reservation && !reservations.admits(reservation, own.spec, nowMs)
  );
}

/**
 * EXCUSE(quarantine-spares-services): A task that must run alone stays off an idle node with
 * instances while it can wait for a node without instances, or for the node that it has crashed.
 */
function sparesServices(state: ClusterState, task: Task, node: NodeEntry): boolean {
  if (task.status.quarantinedUntil <= state.nowMs || !hasInstances(state, node)) return false;

  const crashedNodeId = task.status.attempts.at(-1)?.nodeId;
  const isSafer = (other: NodeEntry): boolean =>
    !hasInstances(state, other) || other.id === crashedNodeId;
  return [...state.nodes.values()].some(
    (other) => other !== node && isSafer(other) && canEverFit(other, task),
  );
}

/**
 * EXCUSE(order-during-probation): If a rollout keeps a first attempt off a free worker, the similar
 * tasks behind that attempt wait too. A task that has run before may be anywhere in its queue.
 */
function waitsBehindExcluded(
  state: ClusterState,
  due: readonly TaskEntry[],
  task: TaskEntry,
  node: NodeEntry,
): boolean {
  return due.some(
    (other) =>
      other.schedulingClass === task.schedulingClass &&
      other.status.attempts.length === 0 &&
      (other.queuedSeq < task.queuedSeq || task.status.attempts.length > 0) &&
      findRolloutExclusion(state, other, node) !== null,
  );
}

/**
 * EXCUSE(reserved-behind-a-shared-rate): A task keeps its reservation while a rate limit that
 * several queues share is closed for at most a minute.
 */
function mayHoldReservation(state: ClusterState, holder: TaskEntry, nowMs: ClusterTime): boolean {
  const blocker = findStartBlocker(state, holder, nowMs);
  if (blocker === null) return true;

  const { limit, queue, until } = blocker;
  const isShared = [...state.queues.byName.values()].some(
    ({ settings }) => queue !== null && settings.limitedBy === queue.name,
  );
  return limit === 'rateLimit' && isShared && until !== null && until - nowMs <= 60_000;
}

/** Tries every task on every node, after a complete pass that has placed nothing. */
export function checkNothingCanStart(scheduler: Scheduler, nowMs = scheduler.state.nowMs): void {
  const { state, reservations } = scheduler;
  for (const { spec, indexed } of reservations.all) {
    const holder = state.tasks.get(spec.id);
    if (
      holder?.status.state !== 'pending' ||
      !mayHoldReservation(state, holder, nowMs) ||
      !canEverFit(indexed.node, spec)
    )
      fail('no capacity idles', `node ${indexed.node.id} is reserved in vain for ${spec.id}`);
  }

  // Time takes effect with the next tick.
  const pending = [...state.tasks.values()].filter(({ status }) => status.state === 'pending');
  const due = pending.filter((task) => findStartBlocker(state, task, state.nowMs) === null);

  const before = idleSince.get(scheduler);
  const idle = new Map<string, number>();
  idleSince.set(scheduler, idle);
  const isClaimed = (node: NodeEntry, task: Task): boolean => {
    const claimants = [...listClaimants(state, pending, node), ...listUrgent(state, pending, node)];
    const key = [node.id, ...node.assigned.keys(), ...claimants.map(({ name }) => name)].join();
    const since = before?.get(key) ?? nowMs;
    idle.set(key, since);

    const load = copyLoad(node);
    for (const { spec, maxMs } of claimants)
      if (spec !== task && nowMs - since <= maxMs) addUsage(load, spec, 1);
    return !canPlace(node, task, load);
  };

  // One node may be emptied for all tasks that must run alone.
  let emptied: NodeEntry | undefined;
  const isEmptied = (node: NodeEntry): boolean => {
    if (
      pending.some((each) => each.status.quarantinedUntil > state.nowMs && canEverFit(node, each))
    )
      emptied ??= node;
    return emptied === node;
  };

  for (const task of due) {
    if (isStartSetAside(scheduler, task, nowMs)) continue;
    for (const node of state.nodes.values()) {
      if (
        !scheduler.isConnected(node.id) ||
        !canPlace(node, task) ||
        !canColocate(state, node, task) ||
        excludesNode(state, task, node) ||
        sparesServices(state, task, node) ||
        waitsBehindExcluded(state, due, task, node) ||
        // A slowed node is offered only to the first task of a class.
        isPaced(state, task, node) ||
        isPausedFor(state, task, node)
      )
        continue;

      const reservation = reservations.all.find(({ indexed }) => indexed.node === node);
      const isReserved =
        reservation !== undefined &&
        mayKeepOut(reservation.spec, task) &&
        (!reservations.admits(reservation, task, nowMs) ||
          waitsBehindHolder(scheduler, task, reservation, nowMs));
      if (!isReserved && !isClaimed(node, task) && !isEmptied(node))
        fail('no capacity idles', `task ${task.id} stays parked, but fits on ${node.id}`);
    }
  }
}

/** Wraps the scheduler's methods, so that all its plans and preemptions are checked from now on. */
export function watchPasses(
  scheduler: Scheduler,
  stats: { fullScans: number; scansWithReservation: number; preemptions: number },
  onFailure: (error: unknown) => void,
): void {
  if (Object.hasOwn(scheduler, 'plan')) return;

  const { state, preemptions, inFlight, reservations } = scheduler;
  const checker = new PreemptionChecker(state);
  const check = (run: () => void): void => {
    try {
      run();
    } catch (error) {
      onFailure(error);
    }
  };

  const planStops = preemptions.plan.bind(preemptions);
  preemptions.plan = (nowMs = state.nowMs) => {
    const isExact = inFlight.isEmpty && reservations.firm.isEmpty;
    const commands = planStops(nowMs);
    stats.preemptions += commands.length;
    if (lowestPriorities.has(state)) check(() => checker.checkStops(commands, nowMs, isExact));
    return commands;
  };

  const prefetch = scheduler.prefetcher.plan.bind(scheduler.prefetcher);
  scheduler.prefetcher.plan = (commands, placed, maxPairs, nowMs) => {
    const pairs = prefetch(commands, placed, maxPairs, nowMs);
    if (pairs.length > 0) check(() => checkPrefetchPlan(scheduler, pairs, nowMs));
    return pairs;
  };

  const plan = scheduler.plan.bind(scheduler);
  scheduler.plan = (maxPairs, nowMs = state.nowMs) => {
    const pairs = plan(maxPairs, nowMs);
    for (const priority of state.preemptible.keys())
      lowestPriorities.set(state, Math.min(priority, lowestPriorities.get(state) ?? priority));
    if (lowestPriorities.has(state))
      check(() => checker.checkPlacements(pairs, nowMs, inFlight.isEmpty));

    if (pairs.length > 0 || scheduler.hasMore || !inFlight.isEmpty) return pairs;
    stats.fullScans++;
    if (reservations.all.length > 0) stats.scansWithReservation++;
    check(() => checkNothingCanStart(scheduler, nowMs));
    return pairs;
  };
}

/**
 * The limits of a queue may allow a start, and yet the task waits because that start is set aside
 * for the holder of a reservation.
 */
function isStartSetAside(
  { state, inFlight, reservations }: Scheduler,
  spec: TaskSpec,
  nowMs: ClusterTime,
): boolean {
  const order = new TaskOrder(state, inFlight, nowMs);
  if (!order.isLimited(schedulingQueueOf(spec)) || !order.allows(spec)) return false;

  const urgent = reservations.firm.list('preemption').map(({ holder }) => holder);
  if (urgent.some(({ id }) => id === spec.id)) return false;

  const large = reservations.findAhead(spec).map((reservation) => reservation.spec);
  for (const holder of [...urgent, ...large]) {
    order.keepStart(holder, urgent.includes(holder) ? 'preemption' : 'largeTask');
    if (!order.allows(spec)) return true;
  }
  return false;
}
