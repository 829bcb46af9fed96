/*
 * Lists all the room on a node that is set aside, so that the scheduler and `quorate explain` agree
 * on why a task cannot use it (docs/decisions/tasks.md#held-room). The task for which room is
 * reserved is its *holder*. These are the reasons:
 *
 * - places: The room is kept for replicas of services, even while they have no instance.
 * - runsAlone: A task has the node to itself, because it may have crashed a worker.
 * - largeTask: A large task collects room as smaller tasks end (reservations.ts).
 * - The four reasons in firm-reservations.ts.
 */

import type { NodeEntry } from '../../cluster/state/entries.ts';
import {
  canEverFit,
  canPlace,
  findQuarantinedTask,
  listKeptKeys,
} from '../../cluster/state/nodes/placement.ts';
import type { Task, TaskSpec } from '../../model/task.ts';
import { isJob } from '../../model/tasks/kind.ts';
import type { ClusterTime } from '../../model/time.ts';
import { type FirmReservation, withReserved } from './firm-reservations.ts';
import type { Reservation, Reservations } from './reservations.ts';

/**
 * `places` and `runsAlone` follow from the replicated state, and `assign` checks them. The other
 * kinds exist only in the leader's memory.
 */
export type ReservedCapacity =
  | { readonly reason: 'places' }
  | { readonly reason: 'runsAlone'; readonly holder: TaskSpec }
  | { readonly reason: 'largeTask'; readonly holder: TaskSpec; readonly reservation: Reservation }
  | FirmReservation;

/**
 * All capacity that is reserved on the node. `reservations` is null on a manager that does not
 * lead.
 */
export function listReservedCapacity(
  node: NodeEntry,
  reservations: Reservations | null,
  nowMs: ClusterTime,
): ReservedCapacity[] {
  const reserved: ReservedCapacity[] = [];
  if (node.kept !== null) reserved.push({ reason: 'places' });
  const alone = findQuarantinedTask(node, nowMs);
  if (alone !== null) reserved.push({ reason: 'runsAlone', holder: alone });
  if (reservations === null) return reserved;

  for (const firm of reservations.firm.on(node)) {
    // If a task already runs alone here, `runsAlone` stands for the whole node.
    if (firm.reason !== 'quarantine' || alone === null) reserved.push(firm);
  }
  for (const reservation of reservations.all) {
    if (reservation.indexed.node === node)
      reserved.push({ reason: 'largeTask', holder: reservation.spec, reservation });
  }
  return reserved;
}

export const isWholeNode = ({ reason }: ReservedCapacity): boolean =>
  reason === 'runsAlone' || reason === 'quarantine';

/**
 * Whether the reservation can end just because time passes. If so, each pass must look at the node.
 */
export const canExpire = (reserved: ReservedCapacity): boolean =>
  isWholeNode(reserved) || reserved.reason === 'offer';

/** Lists the reservations for other work that keep this task off the node. */
export function listReservedAgainst(
  task: Task,
  node: NodeEntry,
  reservations: Reservations | null,
  nowMs: ClusterTime,
): ReservedCapacity[] {
  const keepsOut = (reserved: ReservedCapacity): boolean => {
    if (reserved.reason === 'places') return listKeptKeys(node, task, node).length > 0;
    if (reserved.holder.id === task.id) return false;
    // A quarantine does not keep out other tasks that must run alone, because they take turns on
    // the node. It does not keep out services either.
    if (isWholeNode(reserved)) return task.status.quarantinedUntil <= nowMs && isJob(task.options);

    if (reservations === null || !canEverFit(node, task)) return false;
    if (reserved.reason === 'largeTask')
      return !reservations.admits(reserved.reservation, task, nowMs);
    const others = reservations.firm.on(node).filter(({ holder }) => holder.id !== task.id);
    return !canPlace(node, task, withReserved(node, others));
  };

  return listReservedCapacity(node, reservations, nowMs).filter(keepsOut);
}
