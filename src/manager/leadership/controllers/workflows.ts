import type { Controller } from './controller.js';

/**
 * Proposes one `tick` after another while arrays are expanding or cascades are running, because
 * each batch does only a part of that work.
 */
export const workflowController = (): Controller => ({
  trigger: 'iteration',
  *reconcile({ graph, nowMs }) {
    if (graph.dueAt <= nowMs) yield { commands: [{ type: 'tick' }] };
  },
});
