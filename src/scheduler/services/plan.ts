/*
 * A plan collects the next change of one service: the instances to stop, to start and to forget.
 * reconcile.ts creates an empty plan, the rules in replicated.ts or global.ts fill it, and the
 * leader proposes the result as one command. A plan never changes the state.
 *
 * A rule only asks for a stop, and the plan may decline. For example, an update asks to stop an old
 * instance, but the cluster is paused, so no replacement could start. The plan then leaves the
 * instance running, and the rule will ask again in the next plan. `live` and `active` show the
 * instances that remain after the stops that the plan has accepted.
 */

import { hasOutdatedReference } from '../../cluster/queries/services/addresses.ts';
import { listUncheckedNodes } from '../../cluster/queries/services/preflights.ts';
import { isKeptForProbation } from '../../cluster/queries/services/probation.ts';
import {
  hasUnsuitableNode,
  type ObservedInstance,
} from '../../cluster/queries/services/services.ts';
import {
  findOutgoingSubmitter,
  isOnStandby,
} from '../../cluster/queries/services/standby-workers.ts';
import { findAwaitedMember } from '../../cluster/queries/services/update-groups.ts';
import { ALL_SERVICES } from '../../cluster/state/queues/paused.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { hasRoomForInstance } from '../../cluster/state/usage.ts';
import type { NodeId, TaskId } from '../../model/ids.ts';
import type { InstancePlacement, Service, ServiceChange } from '../../model/service.ts';
import { isApplicationElsewhere, isExclusive, ServiceFacts } from './facts.ts';
import type { ServiceContext } from './spread.ts';

/** One rule starts or stops at most this many instances in one plan. */
export const MAX_CHANGES = 256;
const MAX_STOPS = 2 * MAX_CHANGES;
const MAX_NODE_VISITS = 50_000;

/** Each start needs a look at every node, so a plan for a large cluster has fewer starts. */
export const getMaxStarts = ({ nodes }: ClusterState): number =>
  Math.min(MAX_CHANGES, Math.ceil(MAX_NODE_VISITS / nodes.size));

/**
 * After an outage of the managers, a proxy may keep its old list of instances for this long.
 * Traefik, for example, does not poll for up to 21 s after errors.
 */
const HOLD_AFTER_OUTAGE_MS = 30_000;

export class Plan extends ServiceFacts {
  /**
   * Whether a newer version waits at its *gate*, for example for a dependency or for its
   * `beforeRollout` task. The plan then only keeps the previous version running.
   */
  readonly isAtGate: boolean;
  /** This is 0 while the cluster's state is too full to store another instance. */
  readonly maxStarts: number;

  readonly stops = new Map<ObservedInstance, ServiceChange['stop'][number]>();
  readonly starts: InstancePlacement[] = [];
  /** The failed instances whose records will be deleted. */
  readonly forgotten = new Set<TaskId>();
  /** How many instances must stay healthy, provided that so many are healthy now. */
  minHealthy = 0;

  /** Whether some node has yet to pass its preflight. This is computed on first use. */
  #hasUncheckedNodes: boolean | undefined;

  constructor(context: ServiceContext, service: Service, { isAtGate = false } = {}) {
    super(context, service);
    this.isAtGate = isAtGate;
    this.maxStarts = hasRoomForInstance(context.state, this.spec) ? getMaxStarts(context.state) : 0;
  }

  /** The instances that will still exist after this change, including those that are stopping. */
  live(instances = this.instances): ObservedInstance[] {
    return instances.filter((observed) => {
      const endsAtOnce = observed.state === 'pending' && this.stops.has(observed);
      return observed.state !== 'failed' && !endsAtOnce;
    });
  }

  /** The live instances that count towards `maxSurge`, and that must be current in the end. */
  counted(instances = this.instances): ObservedInstance[] {
    return this.live(instances).filter((observed) => !this.draining.has(observed));
  }

  /** The live instances that are not being stopped, by this change or an earlier one. */
  active(instances = this.instances): ObservedInstance[] {
    return instances.filter((observed) => {
      const isStopping = observed.state === 'stopping' || this.stops.has(observed);
      return observed.state !== 'failed' && !isStopping;
    });
  }

  /** Stops an instance, unless the plan is full or a proxy would not notice the stop. */
  stop(observed: ObservedInstance, reason: string, { isFailure = false } = {}): void {
    if (this.stops.has(observed) || this.stops.size >= MAX_STOPS) return;
    if (this.#mustWaitForProxies(observed)) return;

    this.stops.set(observed, {
      id: observed.instance.id,
      reason,
      ...(isFailure && { isFailure }),
      // `apply` checks these assumptions, because the instance may have changed by then.
      ...(observed.state === 'pending' && { isPending: true }),
      ...(observed.state === 'healthy' && { isHealthy: true }),
    });
  }

  /**
   * Stops an instance that is outdated or must leave its node, unless its replacement has to wait.
   * If the instance's own node has no room for the replacement, `nextNodeId` names a node that has.
   */
  stopOutdated(observed: ObservedInstance, nextNodeId?: NodeId): void {
    if (this.#mustDelayReplacement(observed)) return;
    this.stop(observed, this.#describeReplacement(observed));

    // Before `apply` stops a healthy instance, it must check the update group and the next node.
    const stop = this.stops.get(observed);
    if (stop?.isHealthy)
      this.stops.set(observed, { ...stop, needsGroup: true, ...(nextNodeId && { nextNodeId }) });
  }

  #mustWaitForProxies({ instance }: ObservedInstance): boolean {
    const { status, createdAt } = instance;
    const { nowMs, outageEndedAt } = this.context;
    const mayProxiesBeStale = nowMs < outageEndedAt + HOLD_AFTER_OUTAGE_MS;
    const mayBeOnOldList = createdAt < outageEndedAt && status?.wasHealthy;
    if (!mayProxiesBeStale || !mayBeOnOldList) return false;

    // A database without ports is unknown to proxies. But it must outlive the web server that
    // depends on it, whose stop may be waiting for the proxies.
    const hasPorts = Object.keys(status.ports).length > 0;
    return hasPorts || this.#isRemovedWithDependent();
  }

  /** PERF: O(services). */
  #isRemovedWithDependent(): boolean {
    const { id, isRemoving } = this.service;
    if (!isRemoving) return false;

    const services = [...this.context.state.services.byId.values()];
    return services.some((other) => other.isRemoving && other.dependsOn?.includes(id));
  }

  #mustDelayReplacement(observed: ObservedInstance): boolean {
    const { state, nowMs } = this.context;
    if (observed.state === 'pending') return false;
    if (state.paused.has(ALL_SERVICES)) return true;
    if (observed.state !== 'healthy') return false;
    if (this.#waitsForGate(observed)) return true;
    const isKept =
      isKeptForProbation(this.service, observed.instance.version, nowMs) ||
      this.#staysOnStandby(observed);
    if (isKept && !this.mustLeaveNode(observed)) return true;

    // The services of an update group take turns, so that only one of them is disturbed at a time.
    const waitsForUpdateGroup = findAwaitedMember(state, this.service.id, nowMs) !== undefined;
    return waitsForUpdateGroup || this.#waitsForPreflights(observed);
  }

  #staysOnStandby({ instance }: ObservedInstance): boolean {
    const { state, nowMs } = this.context;
    return (
      isOnStandby(state, instance) &&
      findOutgoingSubmitter(state, this.service, nowMs) !== undefined
    );
  }

  #waitsForGate(observed: ObservedInstance): boolean {
    if (!this.isAtGate) return false;

    const isUrgent =
      hasOutdatedReference(this.service, observed.instance) || this.mustLeaveNode(observed);
    return !isUrgent;
  }

  /** A *preflight* checks on a node that the new version can run there, before anything stops. */
  #waitsForPreflights(observed: ObservedInstance): boolean {
    if (this.isAtGate) return false;

    // A moving instance stops only after its replacement serves, unless it is exclusive.
    const isAlreadyReplaced =
      this.mustLeaveNode(observed) && !isExclusive(this.versionOf(observed));
    if (isAlreadyReplaced) return false;

    this.#hasUncheckedNodes ??= listUncheckedNodes(this.context.state, this.service).length > 0;
    return this.#hasUncheckedNodes;
  }

  #describeReplacement(observed: ObservedInstance): string {
    const { service } = this;
    if (this.mustLeaveNode(observed)) {
      if (isApplicationElsewhere(service, observed.nodeId))
        return `its application moves to node ${service.applicationNodeId}`;
      return hasUnsuitableNode(this.context.state, service, observed)
        ? `the labels of node ${observed.nodeId} no longer satisfy its constraints`
        : `node ${observed.nodeId} is draining`;
    }
    return hasOutdatedReference(service, observed.instance)
      ? 'the address in one of its references has changed'
      : `version ${service.version} replaces it`;
  }
}
