/*
 * Starts and stops the instances of services. `planService` decides what a service needs, and this
 * file decides when to ask, because planning a thousand unchanged services ten times a second would
 * waste the leader's CPU.
 *
 * A *round* goes through all services. It takes one or more *passes*, each of which does a bounded
 * amount of work. A round skips the services that are *resting*:
 *
 * - A service that needs nothing now, and would need nothing REST_MS later, rests until then. A
 *   service with an earlier deadline, such as the end of a backoff, does not rest.
 * - A change of any service, instance or node ends all rests.
 * - Other changes of the state happen all the time in a cluster that runs jobs. They shorten the
 *   rest of a steady service (see `isSteady`) to BUSY_REST_MS, and end the rests of the others.
 */
import { isLeaving, observe } from '../../../cluster/queries/services/services.ts';
import { ALL_SERVICES } from '../../../cluster/state/queues/paused.ts';
import type { ClusterEvent, ClusterState } from '../../../cluster/state/state.ts';
import type { Command } from '../../../model/command.ts';
import { isLow } from '../../../model/nodes/usage.ts';
import { isRollingOut, type Service } from '../../../model/service.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { planService } from '../../../scheduler/services/reconcile.ts';
import type { ServiceContext } from '../../../scheduler/services/spread.ts';
import type { Controller, ControllerContext, Decision, Now } from './controller.ts';

/**
 * Work is counted in *visits*, each a look at one instance or node. A pass ends after this many.
 */
const MAX_VISITS = 5000;
/** The fixed cost of planning one service, or of placing one instance. */
const OVERHEAD_VISITS = 10;
/** To place an instance, comparing this many nodes costs about one visit. */
const NODES_PER_VISIT = 10;
const BYTES_PER_CHANGE = 128;
const INTERVAL_MS = 100;
/** Even while the state does not change, every service is planned this often. */
const REST_MS = 5000;
/** A steady service rests for at most this long after a change of other things, such as jobs. */
const BUSY_REST_MS = 1000;

/** The end of the rest of a service that must be planned again in the next pass. */
const NOT_RESTING = 0;

type Change = NonNullable<ReturnType<typeof planService>>;

export const serviceController = (context: ControllerContext): Controller =>
  new ServiceController(context);

class ServiceController implements Controller {
  readonly intervalMs = INTERVAL_MS;
  readonly #leadership: ControllerContext;
  /** The services that the current round has not reached yet. Null between two rounds. */
  #remaining: Iterator<Service> | null = null;
  /** The last time at which all services were known to be paused. */
  #pausedAt: ClusterTime = 0;
  #wasPaused = false;

  /** When each service's rest ends. Contains only the services whose last plan is still valid. */
  readonly #restsUntil = new Map<string, ClusterTime>();
  /** The earliest end of a rest among the services that the current round has passed. */
  #earliestRestEnd: ClusterTime = NOT_RESTING;
  /** No service needs planning before this time. Set at the end of each round. */
  #allRestUntil: ClusterTime = NOT_RESTING;

  /** The revision and the `services.changeCount` for which the rests hold. Null at first. */
  #plannedRevision: number | null = null;
  #plannedChangeCount: number | null = null;
  #hasNodeChanged = false;

  constructor(leadership: ControllerContext) {
    this.#leadership = leadership;
  }

  idleMs({ services, revision }: ClusterState, now: Now): number {
    if (services.byId.size === 0) return Number.POSITIVE_INFINITY;
    if (revision !== this.#plannedRevision) return INTERVAL_MS;
    return Math.max(INTERVAL_MS, this.#allRestUntil - now.cluster);
  }

  onEvent({ type }: ClusterEvent): void {
    if (type === 'nodeChanged' || type === 'nodeRemoved') this.#hasNodeChanged = true;
  }

  *reconcile(state: ClusterState, now: Now): Iterable<Decision> {
    if (state.services.byId.size === 0) {
      this.#wasPaused = false;
      return;
    }

    this.#trackPause(state, now.cluster);
    if (state.revision !== this.#plannedRevision) this.#shortenRests(state, now.cluster);
    if (now.cluster < this.#allRestUntil) return;

    const decision = this.#runPass(this.#createContext(state, now));
    if (decision.commands.length > 0) yield decision;
  }

  #trackPause(state: ClusterState, nowMs: ClusterTime): void {
    const isPaused = state.paused.has(ALL_SERVICES);
    // Passes are rare while services rest, so the first pass after a pause also sets the time.
    if (isPaused || this.#wasPaused) this.#pausedAt = nowMs;
    this.#wasPaused = isPaused;
  }

  /** Ends or shortens the rests after a change of the state. */
  #shortenRests(state: ClusterState, nowMs: ClusterTime): void {
    const restsUntil = this.#restsUntil;
    const hasServiceChanged = state.services.changeCount !== this.#plannedChangeCount;
    if (this.#hasNodeChanged || hasServiceChanged) restsUntil.clear();

    for (const [id, end] of restsUntil) {
      if (isSteady(state, id)) restsUntil.set(id, Math.min(end, nowMs + BUSY_REST_MS));
      else restsUntil.delete(id);
    }
    this.#earliestRestEnd = NOT_RESTING;
    this.#allRestUntil = NOT_RESTING;

    this.#plannedRevision = state.revision;
    this.#plannedChangeCount = state.services.changeCount;
    this.#hasNodeChanged = false;
  }

  #createContext(state: ClusterState, now: Now): ServiceContext {
    const { watches, usage, handoffCache } = this.#leadership;
    return {
      state,
      nowMs: now.cluster,
      outageEndedAt: handoffCache.outageEndedAt(now.monotonic, now.cluster),
      pausedAt: this.#pausedAt,
      isConnected: (nodeId) => watches.get(nodeId) !== undefined,
      hasLowDisk: (nodeId) => isLow(usage.get(nodeId)?.disks.volumes),
      loads: new Map(),
    };
  }

  #runPass(context: ServiceContext): Decision {
    const { services, nodes } = context.state;
    const commands: Command[] = [];
    let changes = 0;
    let visits = 0;

    while (visits < MAX_VISITS) {
      const service = this.#takeNextDue(context);
      if (service === null) break;

      const change = this.#plan(context, service);
      const { id, revision, replicas } = service;
      // `replicas` is null for a service that runs on every node.
      const visitsNodes = replicas === null || isRollingOut(service) || change !== null;
      visits += OVERHEAD_VISITS + services.instancesOf(id).size + (visitsNodes ? nodes.size : 0);
      if (change === null) continue;

      commands.push({ type: 'reconcileService', id, revision, change });
      changes += 1 + change.start.length + change.stop.length + change.forget.length;
      visits += change.start.length * (OVERHEAD_VISITS + nodes.size / NODES_PER_VISIT);
    }

    return { commands, bytes: changes * BYTES_PER_CHANGE };
  }

  /** Returns the next service that is not resting, or null at the end of the round. */
  #takeNextDue({ state, nowMs }: ServiceContext): Service | null {
    if (this.#remaining === null) {
      this.#remaining = state.services.byId.values();
      this.#earliestRestEnd = Number.POSITIVE_INFINITY;
    }

    for (let next = this.#remaining.next(); !next.done; next = this.#remaining.next()) {
      const restEnd = this.#restsUntil.get(next.value.id);
      if (restEnd === undefined || restEnd <= nowMs) return next.value;
      this.#earliestRestEnd = Math.min(this.#earliestRestEnd, restEnd);
    }

    this.#remaining = null;
    this.#allRestUntil = this.#earliestRestEnd;
    return null;
  }

  /** Plans a service, and decides whether it may rest. Returns null if it needs no change. */
  #plan(context: ServiceContext, service: Service): Change | null {
    const change = planService(context, service);

    // PERF: during a deploy, the next change of the state would end the rest at once. So a
    // service is asked whether it can rest only after its plan has held for one pass.
    const hasPlanHeld = change === null && this.#restsUntil.has(service.id);
    const restEnd =
      hasPlanHeld && canRest(context, service) ? context.nowMs + REST_MS : NOT_RESTING;
    this.#restsUntil.set(service.id, restEnd);
    this.#earliestRestEnd = Math.min(this.#earliestRestEnd, restEnd);

    return change;
  }
}

/**
 * Whether all instances of the service are healthy, and may stay where they are. Any other service
 * may be waiting for the room that a job frees.
 */
function isSteady(state: ClusterState, id: string): boolean {
  const service = state.services.byId.get(id);
  const instances = state.services.instancesOf(id);
  if (service === undefined || service.isRemoving || isRollingOut(service)) return false;
  if (service.replicas !== null && instances.size !== service.replicas) return false;

  for (const instance of instances.values()) {
    const { state: health, nodeId } = observe(state, instance);
    if (health !== 'healthy' || nodeId === null || isLeaving(state.nodes.get(nodeId))) return false;
  }
  return true;
}

/**
 * Asks the planner what it would do at the end of a rest, so that no list of deadlines has to be
 * kept in step with the planner's rules. A deadline that passes during the rest has passed at its
 * end too. Connections and disks change without a new revision, so a plan that looks at them allows
 * no rest.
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
