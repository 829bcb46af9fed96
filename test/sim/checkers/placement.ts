import { canColocate, canEverFit, canPlace } from '../../../src/cluster/state/fit.js';
import { isPausedFor, excludesNode, isPaced } from '../../../src/cluster/queries/avoid.js';
import { findHold } from '../../../src/cluster/state/queues/holds.js';
import type { Scheduler } from '../../../src/scheduler/scheduler.js';
import { fail } from '../failure.js';

/** Tries every task on every node, after a complete pass that has placed nothing. */
export function checkNothingCanStart(scheduler: Scheduler, nowMs = scheduler.state.nowMs): void {
  const { state, reservations, quarantine } = scheduler;
  for (const { spec, indexed } of reservations.all) {
    const holder = state.tasks.get(spec.id);
    if (
      holder?.status.state !== 'pending' ||
      findHold(state, holder, nowMs) !== null ||
      !canEverFit(indexed.node, spec)
    )
      fail('no capacity idles', `node ${indexed.node.id} is reserved in vain for ${spec.id}`);
  }
  for (const task of state.tasks.values()) {
    // Time takes effect with the next tick.
    if (task.status.state !== 'pending' || findHold(state, task, state.nowMs) !== null) continue;
    if (scheduler.findKeeper(task, nowMs) !== undefined) continue;
    for (const node of state.nodes.values()) {
      if (
        !scheduler.isConnected(node.id) ||
        !canPlace(node, task) ||
        !canColocate(node, task, state.nowMs) ||
        excludesNode(state, task, node) ||
        // A slowed node is offered only to the first task of a class.
        isPaced(state, task, node) ||
        isPausedFor(state, task, node) ||
        scheduler.offers.has(node, nowMs) ||
        quarantine.reserved?.node === node
      )
        continue;
      const reservation = reservations.all.find(({ indexed }) => indexed.node === node);
      if (
        reservation === undefined ||
        reservation.spec.id === task.id ||
        // No priority puts a job before an instance.
        (reservation.spec.options.kind !== 'instance' &&
          reservation.spec.options.priority < task.options.priority) ||
        reservations.admits(reservation, task, nowMs)
      )
        fail('no capacity idles', `task ${task.id} stays parked, but fits on ${node.id}`);
    }
  }
}

/** Checks each such pass of a leader's scheduler from now on. */
export function watchPasses(
  scheduler: Scheduler,
  stats: { fullScans: number; scansWithReservation: number },
  onFailure: (error: unknown) => void,
): void {
  if (Object.hasOwn(scheduler, 'plan')) return;
  const plan = scheduler.plan.bind(scheduler);
  scheduler.plan = (maxPairs, nowMs) => {
    const pairs = plan(maxPairs, nowMs);
    if (pairs.length > 0 || scheduler.hasMore || !scheduler.inFlight.isEmpty) return pairs;
    stats.fullScans++;
    if (scheduler.reservations.all.length > 0) stats.scansWithReservation++;
    try {
      checkNothingCanStart(scheduler, nowMs);
    } catch (error) {
      onFailure(error);
    }
    return pairs;
  };
}
