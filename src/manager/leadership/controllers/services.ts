import { ALL_SERVICES } from '../../../cluster/state/queues/paused.js';
import type { Command } from '../../../model/command.js';
import { isLow } from '../../../model/node-usage.js';
import { isRollingOut, type Service } from '../../../model/service.js';
import { planService } from '../../../scheduler/services/reconcile.js';
import type { ServiceContext } from '../../../scheduler/services/spread.js';
import type { Controller, ControllerContext } from './controller.js';

/** A pass ends once it has looked at this many instances and nodes. The next one continues. */
const MAX_VISITS = 5000;
const BYTES_PER_CHANGE = 128;
const INTERVAL_MS = 100;

/** Starts and stops the instances of services. It writes nothing while all are as they should be. */
export function serviceController({ watches, usage, handoffCache }: ControllerContext): Controller {
  let cursor: Iterator<Service> | null = null;
  let pausedAt = 0;
  return {
    intervalMs: INTERVAL_MS,
    idleMs: ({ services }) => (services.byId.size > 0 ? INTERVAL_MS : Number.POSITIVE_INFINITY),
    *reconcile(state, now) {
      const { services, nodes } = state;
      if (services.byId.size === 0) return;
      if (state.paused.has(ALL_SERVICES)) pausedAt = now.cluster;
      const context: ServiceContext = {
        state,
        nowMs: now.cluster,
        outageEndedAt: handoffCache.outageEndedAt(now.monotonic, now.cluster),
        pausedAt,
        isConnected: (nodeId) => watches.get(nodeId) !== undefined,
        hasLowDisk: (nodeId) => isLow(usage.get(nodeId)?.disks.volumes),
        loads: new Map(),
      };
      const commands: Command[] = [];
      let changes = 0;
      cursor ??= services.byId.values();
      for (let visits = 0; visits < MAX_VISITS; ) {
        const { value: service, done } = cursor.next();
        if (done === true) {
          cursor = null;
          break;
        }
        const { id, revision, replicas } = service;
        const change = planService(context, service);
        const visitsNodes = replicas === null || isRollingOut(service) || change !== null;
        visits += 10 + services.instancesOf(id).size + (visitsNodes ? nodes.size : 0);
        if (change === null) continue;
        commands.push({ type: 'reconcileService', id, revision, change });
        changes += 1 + change.start.length + change.stop.length + change.forget.length;
        visits += change.start.length * (10 + nodes.size / 10);
      }
      if (commands.length > 0) yield { commands, bytes: changes * BYTES_PER_CHANGE };
    },
  };
}
