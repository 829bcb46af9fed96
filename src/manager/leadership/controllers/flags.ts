import { sameJson } from '../../../cluster/codec/json.ts';
import type { Controller, ControllerContext } from './controller.ts';

/**
 * Stores each manager's flags, so that a later leader knows the flags of a manager that is down.
 */
export const flagsController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile({ settings }) {
    const managers = host.flags();
    const known = managers.flatMap(({ id, flags }) => (flags === null ? [] : [[id, flags]]));
    // A single manager has nobody to inform.
    const managerFlags = managers.length > 1 ? Object.fromEntries(known) : null;
    if (!sameJson(managerFlags, settings.managerFlags))
      yield { commands: [{ type: 'updateSettings', settings: { managerFlags } }] };
  },
});
