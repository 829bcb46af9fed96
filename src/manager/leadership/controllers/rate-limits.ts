import { nextLimitOpensAt } from '../../../cluster/state/queues/queue-table.js';
import type { Timer } from '../../../shared/clock.js';
import type { Controller, ControllerContext } from './controller.js';

/**
 * Proposes a `tick` at the moment when a rate limit opens. The timer controller does so only at the
 * next tick of the replica, which would cost a limit with a small burst much of its rate.
 */
export function rateLimitController(context: ControllerContext): Controller {
  const { clock, config } = context.host;
  let timer: Timer | null = null;
  let armedAt = 0;
  let handledAt = 0;

  return {
    trigger: 'iteration',
    reconcile({ queues }, now) {
      const opensAt = nextLimitOpensAt(queues);
      const waitMs = opensAt - now.cluster;
      if (opensAt === handledAt || waitMs > 2 * config.timing.tickMs) return [];

      if (waitMs <= 0) {
        handledAt = opensAt;
        return [{ commands: [{ type: 'tick' }] }];
      }

      if (opensAt === armedAt) return [];
      armedAt = opensAt;
      timer?.cancel();
      timer = clock.after(waitMs, () => {
        armedAt = 0;
        context.iterate();
      });
      return [];
    },
  };
}
