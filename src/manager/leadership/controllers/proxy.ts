import type { Controller, ControllerContext } from './controller.ts';

/** Records that a proxy has polled, so that the proxy's silence is noticed even after a restart. */
export const proxyController = ({ host }: ControllerContext): Controller => ({
  intervalMs: 1000,
  *reconcile(state) {
    if (state.settings.hasProxy || host.machines.proxyPolledAt === null) return;
    yield { commands: [{ type: 'updateSettings', settings: { hasProxy: true } }] };
  },
});
