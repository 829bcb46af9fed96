import type { Command } from '../../../model/command.js';
import type { Epoch } from '../../../model/ids.js';
import { leaseWaitMs, MAX_LEASE_DURATION_MS } from '../../../model/lease.js';
import type { MonotonicTime } from '../../../model/time.js';
import type { Controller, ControllerContext } from './controller.js';

const MAX_EXPIRED_PER_TICK = 1000;

/**
 * Ends revoked attempts when their leases have run out. Each leader waits the whole time on its own
 * monotonic clock: the time in the log is from before the commit, and can jump.
 */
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
