/*
 * The leases of exclusive attempts. Suppose that the node of a migration is cut off. The next
 * attempt must wait until the old one is dead, but nobody can ask that node.
 *
 *   held      The worker renews it by a linearizable read that finds the attempt on its node.
 *             It kills the attempt `leaseDuration` after it *sent* the last successful renewal.
 *   revoked   The cluster has taken the attempt off its node, so renewals fail. The attempt stays
 *             open, and the task keeps its key.
 *   expired   This leader has seen it revoked for `leaseWaitMs`, and proposes `expireLease`.
 *
 * A successful renewal was sent before the revocation was committed, and a leader begins to wait
 * only after that. Each side measures one duration on its own monotonic clock. So every new leader
 * waits the whole time again: the time in the log is from before the commit, and can jump.
 *
 * This assumes that the leader's clock runs at most 10 % faster than the worker's, and that a kill
 * takes at most 2 s. `leaseWaitMs` adds both margins (model/lease.ts).
 *
 * Source: Gray and Cheriton, "Leases" (SOSP 1989).
 * Reasons: docs/decisions/attempts.md#exclusive-leases.
 */

import type { Command } from '../../../model/command.js';
import type { Epoch } from '../../../model/ids.js';
import { leaseWaitMs, MAX_LEASE_DURATION_MS } from '../../../model/lease.js';
import type { MonotonicTime } from '../../../model/time.js';
import type { Controller, ControllerContext } from './controller.js';

const MAX_EXPIRED_PER_TICK = 1000;

/** Ends revoked attempts when their leases have run out. */
export function revocationController({ host, startedAt }: ControllerContext): Controller {
  const expiries = new Map<Epoch, MonotonicTime>();
  return {
    idleMs: ({ revoked }) => (revoked.size > 0 ? 0 : Number.POSITIVE_INFINITY),
    *reconcile({ revoked, hasOldLeases }) {
      const nowMs = host.clock.nowMs();
      const commands: Command[] = [];
      const expired: Epoch[] = [];
      for (const task of revoked) {
        const { epoch } = task.status;
        const expiresAt = expiries.get(epoch);
        if (expiresAt === undefined)
          expiries.set(epoch, nowMs + leaseWaitMs(task.options.leaseDuration));
        else if (expiresAt <= nowMs && expired.length < MAX_EXPIRED_PER_TICK) {
          expired.push(epoch);
          commands.push({ type: 'expireLease', taskId: task.id, epoch });
        }
      }
      if (hasOldLeases && nowMs - startedAt >= leaseWaitMs(MAX_LEASE_DURATION_MS))
        commands.push({ type: 'expireOldLeases' });
      if (commands.length === 0) return;
      yield {
        commands,
        settled(outcomes) {
          if (outcomes !== null) for (const epoch of expired) expiries.delete(epoch);
        },
      };
    },
  };
}
