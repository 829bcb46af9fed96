import { isAtLeast, getDiskLevel } from '../../shared/disk-space.js';
import type { Controller, ControllerContext } from './controller.js';

/**
 * Checks the free space of the managers' disks. If it is out in every quorum, running tasks may
 * finish, but none is started.
 */
export function diskController(context: ControllerContext): Controller {
  const { host } = context;
  let warnings: string[] = [];
  return {
    intervalMs: 1000,
    warnings: () => warnings,
    reconcile(_, { monotonic: nowMs }) {
      const { machines, config } = host;
      const voters = host.voters();
      context.diskLevel = machines.getQuorumDisks(voters, nowMs).level;
      warnings = [];
      for (const server of voters) {
        const status = machines.getStatus(server, nowMs);
        if (status?.snapshotTooLarge)
          warnings.push(
            `Manager ${host.nameOf(server)} cannot catch up, because its disk has no space for a snapshot: use quorate purge, or a larger disk.`,
          );
        const space = status?.disk ?? null;
        if (space === null || getDiskLevel(space) === 'ample') continue;
        warnings.push(
          `The disk of manager ${host.nameOf(server)} has only ${Math.floor(space.freeBytes / 2 ** 20)} MiB of free space.`,
        );
        if (
          server === config.serverId &&
          isAtLeast(getDiskLevel(space), 'short') &&
          !isAtLeast(context.diskLevel, 'short')
        )
          host.stepDown('diskFull');
      }
      if (isAtLeast(context.diskLevel, 'short'))
        warnings.push(
          `${isAtLeast(context.diskLevel, 'out') ? 'No tasks are accepted or started' : 'No tasks are accepted'} until the disks have free space again: use quorate purge --older-than 2d, or larger disks.`,
        );
      return [];
    },
  };
}
