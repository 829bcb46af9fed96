import { ALL_SERVICES } from '../../../cluster/state/queues/paused.js';
import type { Command } from '../../../model/command.js';
import { isLow } from '../../../model/node-usage.js';
import { isRollingOut, type Service } from '../../../model/service.js';
import type { ClusterTime } from '../../../model/time.js';
import { planService } from '../../../scheduler/services/reconcile.js';
import type { ServiceContext } from '../../../scheduler/services/spread.js';
import type { Controller, ControllerContext } from './controller.js';

/** A pass ends once it has looked at this many instances and nodes. The next one continues. */
const MAX_VISITS = 5000;
const BYTES_PER_CHANGE = 128;
const INTERVAL_MS = 100;
/** Even while the state does not change, every service is planned this often. */
const REST_MS = 5000;

/**
 * Starts and stops the instances of services. It writes nothing while all are as they should be.
 *
 * After each change of the state, every service is planned. While the state then stays the same, a
 * service that needs nothing now, and would need nothing REST_MS later, rests until then. A service
 * with an earlier deadline, such as the end of a backoff, is planned in every pass.
 */
export function serviceController({ watches, usage, handoffCache }: ControllerContext): Controller {
  let cursor: Iterator<Service> | null = null;
  let pausedAt = 0;
  let wasPaused = false;
  /** The revision of the state for which `restsUntil` holds. */
  let plannedRevision = -1;
  /** Has the services that were planned at that revision, with 0 for those that do not rest. */
  const restsUntil = new Map<string, ClusterTime>();
  /** The earliest end of a rest among the services that the cursor has passed. */
  let earliestEnd = 0;
  /** Until then, all services rest. */
  let allRestUntil = 0;
  return {
    intervalMs: INTERVAL_MS,
    idleMs({ services, revision }, now) {
      if (services.byId.size === 0) return Number.POSITIVE_INFINITY;
      return Math.max(INTERVAL_MS, revision === plannedRevision ? allRestUntil - now.cluster : 0);
    },
    *reconcile(state, now) {
      const { services, nodes } = state;
      if (services.byId.size === 0) {
        wasPaused = false;
        return;
      }
      const isPaused = state.paused.has(ALL_SERVICES);
      // Passes are rare at rest, so the end of a pause is noted too.
      if (isPaused || wasPaused) pausedAt = now.cluster;
      wasPaused = isPaused;
      if (state.revision !== plannedRevision) {
        plannedRevision = state.revision;
        restsUntil.clear();
        earliestEnd = allRestUntil = 0;
      }
      if (now.cluster < allRestUntil) return;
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
      if (cursor === null) earliestEnd = Number.POSITIVE_INFINITY;
      cursor ??= services.byId.values();
      for (let visits = 0; visits < MAX_VISITS; ) {
        const { value: service, done } = cursor.next();
        if (done === true) {
          cursor = null;
          allRestUntil = earliestEnd;
          break;
        }
        const { id, revision, replicas } = service;
        const restEnd = restsUntil.get(id);
        if (restEnd !== undefined && now.cluster < restEnd) {
          earliestEnd = Math.min(earliestEnd, restEnd);
          continue;
        }
        const change = planService(context, service);
        // PERF: the state of a busy cluster changes before every pass, so its services never rest,
        // and they are not planned a second time to find that out.
        const rests = change === null && restEnd !== undefined && canRest(context, service);
        const nextEnd = rests ? now.cluster + REST_MS : 0;
        restsUntil.set(id, nextEnd);
        earliestEnd = Math.min(earliestEnd, nextEnd);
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

/**
 * Asks the planner what it would do at the end of a rest, so that no list of deadlines has to be kept
 * in step with the planner's rules. A deadline that passes during the rest has passed at its end too.
 * Connections and disks change without a new revision, so a plan that looks at them allows no rest.
 */
function canRest(context: ServiceContext, service: Service): boolean {
  let needsOnlyState = true;
  const noteUse = (): boolean => {
    needsOnlyState = false;
    return false;
  };
  const later: ServiceContext = {
    ...context,
    nowMs: context.nowMs + REST_MS,
    isConnected: noteUse,
    hasLowDisk: noteUse,
    loads: new Map(),
  };
  return planService(later, service) === null && needsOnlyState;
}
