import { isLeaving, observe } from '../../../cluster/queries/services.js';
import { ALL_SERVICES } from '../../../cluster/state/queues/paused.js';
import type { ClusterState } from '../../../cluster/state/state.js';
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
/** A steady service rests for at most this long after a change of other things, such as jobs. */
const BUSY_REST_MS = 1000;

/**
 * Starts and stops the instances of services. It writes nothing while all are as they should be.
 *
 * After each change of the state, every service is planned. While the state then stays the same, a
 * service that needs nothing now, and would need nothing REST_MS later, rests until then. A service
 * with an earlier deadline, such as the end of a backoff, is planned in every pass.
 *
 * In a cluster that runs jobs, the state changes before every pass. So a change that has touched no
 * service, instance or node only shortens the rest of a steady service to BUSY_REST_MS.
 */
export function serviceController({ watches, usage, handoffCache }: ControllerContext): Controller {
  let cursor: Iterator<Service> | null = null;
  let pausedAt = 0;
  let wasPaused = false;
  /** The revision of the state for which `restsUntil` holds. */
  let plannedRevision = -1;
  let plannedChangeCount = -1;
  let hasNodeChanged = false;
  /**
   * When each service's rest ends, or 0 if the service is not resting. Contains only the services
   * whose last plan is still valid.
   */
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
    onEvent({ type }) {
      if (type === 'nodeChanged' || type === 'nodeRemoved') hasNodeChanged = true;
    },
    *reconcile(state, now) {
      const { services, nodes } = state;
      if (services.byId.size === 0) {
        wasPaused = false;
        return;
      }

      const isPaused = state.paused.has(ALL_SERVICES);
      // Passes are rare while services rest, so the first pass after a pause also sets `pausedAt`.
      if (isPaused || wasPaused) pausedAt = now.cluster;
      wasPaused = isPaused;

      if (state.revision !== plannedRevision) {
        if (hasNodeChanged || services.changeCount !== plannedChangeCount) restsUntil.clear();
        for (const [id, end] of restsUntil)
          if (isSteady(state, id)) restsUntil.set(id, Math.min(end, now.cluster + BUSY_REST_MS));
          else restsUntil.delete(id);
        plannedRevision = state.revision;
        plannedChangeCount = services.changeCount;
        hasNodeChanged = false;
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
        // PERF: during a deploy, the next change of the state would end the rest at once. So a
        // service is asked whether it can rest only after its plan has held for one pass.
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
 * Whether all instances of the service are healthy, and may stay where they are. Any other service
 * may be waiting for the room that a job frees.
 */
function isSteady(state: ClusterState, id: string): boolean {
  const service = state.services.byId.get(id);
  const instances = state.services.instancesOf(id);
  if (service === undefined || service.isRemoving || isRollingOut(service)) return false;
  if (instances.size !== (service.replicas ?? instances.size)) return false;

  for (const instance of instances.values()) {
    const { state: health, nodeId } = observe(state, instance);
    if (health !== 'healthy' || nodeId === null || isLeaving(state.nodes.get(nodeId))) return false;
  }
  return true;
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
