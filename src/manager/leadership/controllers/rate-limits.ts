import { nextLimitOpensAt } from '../../../cluster/state/queues/table.js';
import type { Timer } from '../../../shared/clock.js';
import type { Controller, ControllerContext } from './controller.js';

const NEVER = 0;

/**
 * Proposes a `tick` at the moment when a rate limit opens. The timer controller does so only at the
 * next tick of the replica, which would cost a limit with a small burst much of its rate.
 */
export function rateLimitController(context: ControllerContext): Controller {
  const { clock, config } = context.host;
  let timer: Timer | null = null;
  /** The opening for which `timer` is running. */
  let armedAt = NEVER;
  /** The last opening for which a tick was proposed. */
  let handledAt = NEVER;

  return {
    trigger: 'iteration',
    reconcile({ queues }, now) {
      const opensAt = nextLimitOpensAt(queues);
      const waitMs = opensAt - now.cluster;
      const isFarOff = waitMs > 2 * config.timing.tickMs;
      if (opensAt === handledAt || isFarOff) return [];

      if (waitMs <= 0) {
        handledAt = opensAt;
        return [{ commands: [{ type: 'tick' }] }];
      }

      if (opensAt === armedAt) return [];
      armedAt = opensAt;
      timer?.cancel();
      timer = clock.after(waitMs, () => {
        armedAt = NEVER;
        context.iterate();
      });
      return [];
    },
  };
}
