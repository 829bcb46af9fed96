import { planVolumes } from '../../../scheduler/volumes.js';
import type { Controller, ControllerContext } from './controller.js';

/** Chooses the nodes of the volumes that services and tasks name for the first time. */
export function volumeController({ watches }: ControllerContext): Controller {
  let pass = 0;
  return {
    intervalMs: 100,
    *reconcile(state, now) {
      const commands = planVolumes(
        { state, nowMs: now.cluster, isConnected: (nodeId) => watches.get(nodeId) !== undefined },
        pass++,
      );
      if (commands.length > 0) yield { commands };
    },
  };
}
