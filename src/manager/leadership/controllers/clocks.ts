import { lastClockSegment } from '../../../model/dates.js';
import { nextDueMs } from '../../../scheduler/timers.js';
import type { WrongClock } from '../wall-clocks.js';
import type { Controller, ControllerContext } from './controller.js';

/**
 * Keeps the date in the log equal to the median of the managers' clocks, and reports clocks that
 * differ from it.
 */
export function dateController({ host, time }: ControllerContext): Controller {
  let wrongClocks: readonly WrongClock[] = [];
  const describe = ({ server, byMs }: WrongClock): string =>
    `The clock of manager ${host.nameOf(server)} is ${Math.round(Math.abs(byMs) / 1000)} s ${byMs > 0 ? 'ahead of' : 'behind'} those of the others: set it (NTP).`;
  return {
    intervalMs: 1000,
    warnings: () => wrongClocks.map(describe),
    *reconcile({ stretches }, now) {
      const voters = host.voters();
      const date = host.machines.clocks.date(voters, now.monotonic);
      if (date === null) return;
      const before = new Set(wrongClocks.map(({ server }) => server));
      wrongClocks = host.machines.clocks.wrong(voters, now.monotonic);
      for (const wrong of wrongClocks) {
        if (!before.has(wrong.server))
          host.logger.log('warn', describe(wrong), {
            manager: host.nameOf(wrong.server),
            byMs: Math.round(wrong.byMs),
          });
        if (wrong.server === host.config.serverId) host.stepAside('its clock is wrong');
      }
      const command = time.follow(date, lastClockSegment(stretches));
      if (command === null) return;
      const { downtimeMs, aheadMs } = command;
      const message =
        downtimeMs > 0
          ? 'all managers were off for a while: finished tasks are kept that much longer'
          : 'the date of the cluster is corrected';
      host.logger.log('warn', message, { downtimeMs, aheadMs });
      yield { commands: [command] };
    },
  };
}

/** Advances the time in the log when a delay, a backoff or a deadline ends. */
export const timerController = ({ stats }: ControllerContext): Controller => ({
  *reconcile(state, now) {
    const dueMs = nextDueMs(state);
    if (dueMs === null || dueMs > now.cluster) return;
    stats.ticks += 1;
    yield { commands: [{ type: 'tick' }] };
  },
});
