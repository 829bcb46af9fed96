import type { ClusterState } from '../../../cluster/state/state.js';
import { type Alert, createAlert } from '../../../model/alert.js';
import { isLow } from '../../../model/node-usage.js';
import { planVolumes } from '../../../scheduler/nodes/volumes.js';
import type { Controller, ControllerContext } from './controller.js';
import type { PlacementController } from './placement.js';

const MAX_DISK_ALERTS = 5;

/** Chooses the nodes of the volumes that services and tasks name for the first time. */
export function volumeController({
  watches,
  usage,
  host,
  placement,
}: ControllerContext & { readonly placement: PlacementController }): Controller {
  const { firstWriters, preemptions } = placement.scheduler;
  let pass = 0;
  return {
    intervalMs: 100,
    idleMs: () => (firstWriters.turns.size > 0 ? 0 : Number.POSITIVE_INFINITY),
    alerts: () => computeDiskAlerts(host.state, usage),
    *reconcile(state, now) {
      const hadWriters = firstWriters.waiting.size > 0;
      const commands = planVolumes(
        {
          state,
          usage,
          firstWriters,
          preemptions,
          nowMs: now.cluster,
          isConnected: (nodeId) => watches.get(nodeId) !== undefined,
        },
        pass++,
      );
      if (hadWriters || firstWriters.waiting.size > 0) placement.wake();
      if (commands.length > 0) yield { commands };
    },
  };
}

/** Names the nodes with the least space for the volumes or images that they have. */
function computeDiskAlerts({ nodes }: ClusterState, usage: ControllerContext['usage']): Alert[] {
  const low = [...usage].flatMap(([id, { disks }]) => {
    const use = nodes.get(id)?.readyVolumes.length && isLow(disks.volumes) ? 'volumes' : 'images';
    const disk = disks[use];
    return disk !== undefined && isLow(disk) ? [{ id, use, ...disk }] : [];
  });
  return low
    .sort((a, b) => a.freeMiB - b.freeMiB)
    .slice(0, MAX_DISK_ALERTS)
    .map(({ id, use, freeMiB, totalMiB }) =>
      createAlert(
        'nodeDiskLow',
        id,
        `Node ${id} has ${freeMiB} of ${totalMiB} MiB free on the disk of its ${use}: free some space, or enlarge the disk.`,
        `nodes/${encodeURIComponent(id)}`,
      ),
    );
}
