import { nextWaitEndsAt } from '../../../cluster/queries/steps/due-waits.ts';
import { lastClockSegment } from '../../../model/dates.ts';
import { nextDueMs } from '../../../scheduler/timers.ts';
import type { SkewedClock } from '../wall-clocks.ts';
import type { Controller, ControllerContext } from './controller.ts';

export function describeSkew(name: string, skewMs: number): string {
  const seconds = Math.round(Math.abs(skewMs) / 1000);
  const direction = skewMs > 0 ? 'ahead of' : 'behind';
  return `The clock of manager ${name} is ${seconds} s ${direction} the clocks of the other managers: synchronize it with NTP.`;
}

/** Keeps the date at the median of the managers' clocks, and logs skewed clocks. */
export function dateController({ host, time }: ControllerContext): Controller {
  let skewedClocks: readonly SkewedClock[] = [];
  return {
    intervalMs: 1000,
    *reconcile({ clockSegments }, now) {
      const voters = host.voters();
      const date = host.machines.clocks.date(voters, now.monotonic);
      if (date === null) return;

      const alreadyLogged = new Set(skewedClocks.map(({ server }) => server));
      skewedClocks = host.machines.clocks.findSkewed(voters, now.monotonic);
      for (const { server, skewMs } of skewedClocks) {
        if (alreadyLogged.has(server)) continue;
        const manager = host.members.getName(server);
        host.logger.log('warn', describeSkew(manager, skewMs), {
          manager,
          skewMs: Math.round(skewMs),
        });
      }

      const handOverIfWrong = (): void => {
        if (skewedClocks.some(({ server }) => server === host.config.serverId))
          host.stepDown('clockWrong');
      };
      const command = time.synchronize(date, lastClockSegment(clockSegments));
      if (command === null) return handOverIfWrong();

      const { downtimeMs, aheadMs } = command;
      const message =
        downtimeMs > 0
          ? 'all managers were off for a while: finished tasks are kept that much longer'
          : 'the date of the cluster is corrected';
      host.logger.log(downtimeMs > 0 ? 'info' : 'warn', message, { downtimeMs, aheadMs });
      // The correction comes first: the next leader could not tell a downtime from a wrong date.
      yield { commands: [command], settled: handOverIfWrong };
    },
  };
}

/** Advances the time in the log when a delay, a backoff or a deadline ends. */
export const timerController = (): Controller => ({
  idleMs: (state, now) => (nextDueMs(state) ?? Number.POSITIVE_INFINITY) - now.cluster,
  *reconcile(state, now) {
    const dueAt = nextDueMs(state);
    if (dueAt === null || dueAt > now.cluster) return;
    // If the last batch has left due timers unhandled, continue without waiting for the next tick.
    const { deadlines, nowMs } = state;
    const nextDeadlineAt = deadlines.first?.at ?? Number.POSITIVE_INFINITY;
    const requeue = nextWaitEndsAt(state) <= nowMs || nextDeadlineAt <= nowMs;
    yield { commands: [{ type: 'tick' }], requeue };
  },
});
