import type { Controller, ControllerContext } from './controller.ts';

/** Expires leases, after pending heartbeats were read: a busy leader must not blame its nodes. */
export function leaseController(context: ControllerContext): Controller {
  const { host, liveness } = context;
  const reason = `no heartbeat for ${host.config.timing.leaseMs} ms`;
  return {
    trigger: 'afterIo',
    maxInFlight: Number.POSITIVE_INFINITY,
    idleMs: (_, now) => liveness.untilSilentMs(now.monotonic),
    onStall: (ms, nowMs) => liveness.onStall(ms, nowMs),
    *reconcile(_, now) {
      // The heartbeats of workers that use HTTP may still be in the work queue.
      for (const { nodeId, session } of liveness.due(now.monotonic - host.workerDelayMs())) {
        host.counts.nodesLost += 1;
        host.logger.log('warn', 'a node is declared lost, and its tasks will run elsewhere', {
          nodeId,
          session,
          reason,
        });
        yield {
          commands: [
            // First release the attempts that the worker never got, so they do not count as lost.
            ...context.releaseUnsent(nodeId),
            { type: 'loseNode', nodeId, session, reason },
          ],
          settled(outcomes) {
            if (outcomes === null) liveness.declarationFailed(nodeId, session, host.clock.nowMs());
          },
        };
      }
    },
  };
}

const HANDOFF_INTERVAL_MS = 250;

/** Sends the other managers what the next leader needs, and how late this leader runs. */
export function handoffController({ host, term, liveness, stalls }: ControllerContext): Controller {
  let dueAt = Number.POSITIVE_INFINITY;
  return {
    intervalMs: HANDOFF_INTERVAL_MS,
    reconcile(_, now) {
      // Up to one tick of delay is normal, because controllers run at the first tick after they are
      // due. So is the time that an idle manager has slept.
      const overdueMs = now.monotonic - dueAt - host.config.timing.tickMs;
      const lagMs = Math.round(Math.min(overdueMs, host.tickLateMs()));
      dueAt = now.monotonic + HANDOFF_INTERVAL_MS;

      const blockingQueues = stalls.listForHandoff(now.cluster);
      host.sendHandoff({
        term,
        at: now.cluster,
        silent: liveness.silent(now.monotonic),
        ...(lagMs > 0 && { lagMs }),
        ...(blockingQueues.length > 0 && { blockingQueues }),
      });
      return [];
    },
  };
}
