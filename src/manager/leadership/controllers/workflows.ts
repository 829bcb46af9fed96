import type { Controller } from './controller.ts';

/**
 * Proposes one `tick` after another while the elements of arrays are being created, or while the
 * end of a task is spreading to its dependents. Each batch does only a part of that work.
 */
export const workflowController = (): Controller => ({
  trigger: 'iteration',
  *reconcile({ graph, nowMs }) {
    if (graph.dueAt <= nowMs) yield { commands: [{ type: 'tick' }] };
  },
});
