import { hasRule } from '../../../model/versions.js';
import type { Controller, ControllerContext } from './controller.js';

/** Stores that the cluster has had a proxy, so that its silence is noticed even after a restart. */
export const proxyController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile(state) {
    if (state.settings.hasProxy || host.machines.proxyPolledAt === null) return;
    if (hasRule(state, 'proxyRemembered'))
      yield { commands: [{ type: 'updateSettings', settings: { hasProxy: true } }] };
  },
});
