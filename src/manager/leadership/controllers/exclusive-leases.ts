/*
 * The leases of exclusive attempts. Suppose that the node that runs a database migration is cut off
 * from the cluster. The next attempt must wait until the old attempt is dead, but nobody can ask
 * that node. So an exclusive attempt has a lease, which goes through three states:
 *
 * 1. Held: The worker renews the lease with a linearizable read, which succeeds if it finds the
 *    attempt on the worker's node. The worker kills the attempt `leaseDuration` after it *sent* the
 *    last successful renewal.
 * 2. Revoked: The cluster has taken the attempt off its node, so renewals fail. The attempt stays
 *    open, and the task keeps its key.
 * 3. Expired: This leader has seen the lease revoked for `leaseWaitMs`, and proposes `expireLease`.
 *
 * This is safe because every successful renewal was sent before the revocation was committed, and a
 * leader begins to wait only after that commit. The worker and the leader each measure one duration
 * on their own monotonic clock. Every new leader therefore waits the whole duration again. It
 * cannot use the time in the log, which is from before the commit and can jump.
 *
 * We assume that the leader's clock runs at most 10 % faster than the worker's clock, and that a
 * kill takes at most 2 s. `leaseWaitMs` includes both margins (model/tasks/lease.ts).
 *
 * Source: Gray and Cheriton, "Leases" (SOSP 1989).
 * Reasons: docs/decisions/tasks.md#exclusive-leases.
 */

import type { Command } from '../../../model/command.ts';
import type { Epoch } from '../../../model/ids.ts';
import { leaseWaitMs, MAX_LEASE_DURATION_MS } from '../../../model/tasks/lease.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { Controller, ControllerContext } from './controller.ts';

const MAX_EXPIRED_PER_TICK = 1000;

/** Ends revoked attempts when their leases have run out. */
export function revocationController({ host, startedAt }: ControllerContext): Controller {
  /** When each revoked lease runs out, by the epoch that identifies its attempt. */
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

      // After a restore or recovery, attempts that this state does not know may still hold leases.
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
