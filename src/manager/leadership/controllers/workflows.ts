import type { Controller } from './controller.js';

/** Proposes one batch after another while arrays expand or cascades run, as each does only a part. */
export const workflowController = (): Controller => ({
  trigger: 'iteration',
  *reconcile({ graph, nowMs }) {
    if (graph.dueAt <= nowMs) yield { commands: [{ type: 'tick' }] };
  },
});
