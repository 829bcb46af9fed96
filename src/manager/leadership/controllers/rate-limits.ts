import { nextLimitOpensAt } from '../../../cluster/state/queues/table.ts';
import { Alarm } from './alarm.ts';
import type { Controller, ControllerContext } from './controller.ts';

const NEVER = 0;

/**
 * Proposes a `tick` at the moment when a rate limit opens. The timer controller does so only at the
 * next tick of the replica, which would cost a limit with a small burst much of its rate.
 */
export function rateLimitController(context: ControllerContext): Controller {
  const alarm = new Alarm(context);
  /** The last opening for which a tick was proposed. */
  let handledAt = NEVER;

  return {
    trigger: 'iteration',
    reconcile({ queues }, now) {
      const opensAt = nextLimitOpensAt(queues);
      if (opensAt === handledAt || !alarm.isDue(opensAt, now)) return [];

      handledAt = opensAt;
      return [{ commands: [{ type: 'tick' }] }];
    },
  };
}
