import { planVolumes } from '../../../scheduler/nodes/volumes.ts';
import type { Controller, ControllerContext } from './controller.ts';
import type { PlacementController } from './placement.ts';

/**
 * Chooses the nodes of the volumes that services and tasks name for the first time. A *first
 * writer* is a task that waits for such a volume. The scheduler shares the list of those tasks, so
 * placement is woken whenever that list may have changed.
 */
export function volumeController({
  watches,
  usage,
  placement,
}: ControllerContext & { readonly placement: PlacementController }): Controller {
  const { firstWriters, preemptions } = placement.scheduler;
  let pass = 0;
  return {
    intervalMs: 100,
    // `turns` has the writers for which room is reserved while their volumes are being created.
    idleMs: () => (firstWriters.turns.size > 0 ? 0 : Number.POSITIVE_INFINITY),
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
