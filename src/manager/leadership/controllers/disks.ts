import { type Alert, createAlert } from '../../../model/alert.js';
import { type DiskSpace, getDiskLevel, isAtLeast } from '../../shared/disk-space.js';
import type { Controller, ControllerContext } from './controller.js';

/** A large disk is reported below this share of free space, long before its level changes. */
const MIN_FREE_SHARE = 0.1;

const isLow = (space: DiskSpace): boolean =>
  getDiskLevel(space) !== 'ample' || space.freeBytes < space.sizeBytes * MIN_FREE_SHARE;

/**
 * Checks the free space of the managers' disks. If it is out in every quorum, running tasks may
 * finish, but none is started.
 */
export function diskController(context: ControllerContext): Controller {
  const { host } = context;
  let alerts: Alert[] = [];
  return {
    intervalMs: 1000,
    alerts: () => alerts,
    reconcile(_, { monotonic: nowMs }) {
      const { machines, config } = host;
      const voters = host.voters();
      context.diskLevel = machines.getQuorumDisks(voters, nowMs).level;
      alerts = [];
      for (const server of voters) {
        const name = host.nameOf(server);
        const status = machines.getStatus(server, nowMs);
        if (status?.snapshotTooLarge)
          alerts.push(
            createAlert(
              'snapshotTooLarge',
              name,
              `Manager ${name} cannot catch up, because its disk has no space for a snapshot: delete finished tasks with quorate purge, or give the manager a larger disk.`,
            ),
          );
        const space = status?.disk ?? null;
        if (space === null || !isLow(space)) continue;
        alerts.push(
          createAlert(
            'diskLow',
            name,
            `The disk of manager ${name} has only ${Math.floor(space.freeBytes / 2 ** 20)} MiB of free space.`,
          ),
        );
        if (
          server === config.serverId &&
          isAtLeast(getDiskLevel(space), 'short') &&
          !isAtLeast(context.diskLevel, 'short')
        )
          host.stepDown('diskFull');
      }
      if (isAtLeast(context.diskLevel, 'short'))
        alerts.push(
          createAlert(
            'disksFull',
            null,
            `${isAtLeast(context.diskLevel, 'out') ? 'No tasks are accepted or started' : 'No tasks are accepted'} until the disks have free space again: use quorate purge --older-than 2d to delete finished tasks, or give the managers larger disks.`,
          ),
        );
      return [];
    },
  };
}
