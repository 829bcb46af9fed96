import type { Controller, ControllerContext } from './controller.ts';

const INTERVAL_MS = 500;

/** Tells workers when the host names of their applications have changed. It writes nothing. */
export function hostController({ watches }: ControllerContext): Controller {
  let revision = 0;
  return {
    intervalMs: INTERVAL_MS,
    reconcile(state) {
      if (state.revision !== revision) watches.sendHostChanges();
      revision = state.revision;
      return [];
    },
  };
}
