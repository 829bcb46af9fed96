import { getDiskLevel, isAtLeast } from '../../shared/disk-space.ts';
import type { Controller, ControllerContext } from './controller.ts';

/**
 * Checks the free space of the managers' disks. If every quorum includes a disk that is out of
 * space, running tasks may finish, but no new task is started. A leader whose own disk is short
 * steps down if a quorum of other managers has enough space.
 */
export function diskController(context: ControllerContext): Controller {
  const { host } = context;
  return {
    intervalMs: 1000,
    reconcile(_, { monotonic: nowMs }) {
      const { machines, config } = host;
      const voters = host.voters();
      context.diskLevel = machines.getQuorumDisks(voters, nowMs).level;

      const space = machines.getStatus(config.serverId, nowMs)?.disk ?? null;
      const isShort = space !== null && isAtLeast(getDiskLevel(space), 'short');
      const hasQuorumWithSpace = !isAtLeast(context.diskLevel, 'short');
      if (isShort && hasQuorumWithSpace && voters.includes(config.serverId))
        host.stepDown('diskFull');
      return [];
    },
  };
}
