import {
  countDesired,
  findEligibleNodes,
  fitsSomeNode,
  getRestartTime,
  isAvailable,
  type ObservedInstance,
  observeAll,
} from '../../../../cluster/queries/services.js';
import { hasRoomForInstance } from '../../../../cluster/state/usage.js';
import { HIDDEN } from '../../../../model/access.js';
import { toWallTime } from '../../../../model/dates.js';
import {
  findSingleWriterMount,
  getVersion,
  type InstanceFailure,
  isRollingOut,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../../model/service.js';
import type {
  InstanceView,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../../../../protocol/schemas/services.js';
import { summarizeError } from '../../../../model/error-text.js';
import { findPendingReason } from '../../../../scheduler/pending-reason.js';
import type { Replica } from '../../../replica/replica.js';
import type { Caller } from '../../access/roles.js';
import { toDefinition } from './definition.js';
import { describeNodeShortage } from './errors.js';

/** A pending instance counts as blocked only after this long: every new one is briefly pending. */
const MIN_BLOCKED_MS = 1000;

const toDate = ({ state }: Replica, at: number): number => toWallTime(state.clockSegments, at);

/** Oldest first, in the same order on every manager. */
const observeInOrder = ({ state }: Replica, id: string): ObservedInstance[] =>
  observeAll(state, id).sort(
    ({ instance: a }, { instance: b }) => a.createdAt - b.createdAt || (a.id < b.id ? -1 : 1),
  );

export function toSummary(
  replica: Replica,
  service: Service,
  all = observeAll(replica.state, service.id),
): ServiceSummary {
  const { id, queue, version, rollout, failureCount, revision } = service;
  const healthy = all.filter(({ state }) => state === 'healthy');
  const nowMs = replica.clusterMs();
  const unproven = healthy.filter((each) => !isAvailable(service, each, nowMs));
  const counts = {
    desired: countDesired(replica.state, service),
    healthy: healthy.length,
    available: healthy.length - unproven.length,
    updated: healthy.filter(({ instance }) => instance.version === version).length,
    total: all.filter(({ state }) => state !== 'failed').length,
  };
  // An instance in a crash loop can be healthy for a moment.
  const restarted = unproven.filter(({ instance }) => instance.restarts > 0).length;
  const isDegraded = counts.healthy - restarted < counts.desired || rollout.state === 'failed';
  const isUpdating = isRollingOut(service) && counts.desired + counts.total > 0;
  const settled = isDegraded ? 'degraded' : 'ready';
  const { failure } = rollout;
  return {
    id,
    queue,
    mode: service.replicas === null ? 'global' : 'replicated',
    state: service.isRemoving ? 'removing' : isUpdating ? 'updating' : settled,
    version,
    counts,
    blocked: service.isRemoving ? null : findObstacle(replica, service, all, counts),
    rollout: {
      ...rollout,
      startedAt: toDate(replica, rollout.startedAt),
      failure: failure && failureView(replica, failure),
    },
    failureCount,
    createdAt: toDate(replica, service.createdAt),
    revision,
  };
}

function findObstacle(
  replica: Replica,
  service: Service,
  all: readonly ObservedInstance[],
  { desired, total, updated, healthy }: ServiceSummary['counts'],
): string | null {
  const { state } = replica;
  const nowMs = replica.clusterMs();
  if (service.replicas === null && desired === 0)
    return 'no ready node matches it: check its constraints, or start a worker';
  const spec = toInstanceSpec(service, getVersion(service));
  const mount = findSingleWriterMount(spec);
  if (mount !== undefined && updated < desired) {
    if (!fitsSomeNode(state, service.id, spec))
      return `no ready node can run version ${service.version}: check its resources, constraints and secrets`;
    if (findEligibleNodes(state, spec).length < desired) return describeNodeShortage(mount);
  }
  if (updated < desired && total <= desired && !hasRoomForInstance(state, spec))
    return 'the state of the cluster is full: raise it with quorate settings --max-state-size';
  const id = all.find(
    ({ state, instance }) => state === 'pending' && nowMs - instance.createdAt >= MIN_BLOCKED_MS,
  )?.instance.id;
  if (id === undefined) return null;
  const scheduler = replica.leadership?.placement.scheduler ?? null;
  const reason = findPendingReason(state, id, nowMs, scheduler);
  const explain = `quorate explain ${id} says more`;
  if (reason === 'paused') return `instance ${id} cannot start during a pause: quorate resume`;
  if (reason === 'noSuchNode') return `no room for instance ${id}: no node can run it; ${explain}`;
  const mayGiveWay = healthy > updated && service.update.maxUnavailable === 0;
  const advice = mayGiveWay ? ', or set update.maxUnavailable to 1' : '';
  return `no room for instance ${id}: add a node${advice}; ${explain}`;
}

const describeRun = ({ template: { task } }: ServiceVersion): string =>
  task.run.type === 'exec' ? task.run.argv.join(' ') : (task.run as { image: string }).image;

export function toView(replica: Replica, service: Service, caller: Caller | null): ServiceView {
  const all = observeInOrder(replica, service.id);
  const { template, tokenId } = getVersion(service);
  const definition = toDefinition({ settings: service, template });
  // As for tasks, only the submitter and admins see the values.
  if (definition.env && caller !== null && caller.role !== 'admin' && caller.token !== tokenId)
    definition.env = Object.fromEntries(Object.keys(definition.env).map((name) => [name, HIDDEN]));
  return {
    ...toSummary(replica, service, all),
    definition,
    versions: service.versions.map((version) => ({
      number: version.number,
      createdAt: toDate(replica, version.createdAt),
      runs: describeRun(version),
    })),
    instances: all.map((each) => toInstanceView(replica, each)),
    failures: service.failures.map((failure) => failureView(replica, failure)),
  };
}

function toInstanceView(
  replica: Replica,
  { instance, state, nodeId }: ObservedInstance,
): InstanceView {
  const { id, version, restarts } = instance;
  const status = state === 'pending' ? null : instance.status;
  return {
    id,
    version,
    state,
    nodeId: state === 'pending' ? null : nodeId,
    host: status?.host ?? null,
    ports: status?.ports ?? {},
    message: status?.message ?? null,
    restarts,
    createdAt: toDate(replica, instance.createdAt),
    restartAt: state === 'failed' ? toDate(replica, getRestartTime(instance)) : null,
  };
}

/** The healthy instances. The same state gives the same list. */
export const listEndpoints = (replica: Replica, serviceId: string): ServiceEndpoint[] =>
  observeInOrder(replica, serviceId).flatMap(
    ({ instance: { id, version, status }, state, nodeId }) =>
      state === 'healthy' && status !== null
        ? [{ id, version, nodeId: nodeId as string, host: status.host, ports: status.ports }]
        : [],
  );

/** `reason` is used in sentences. The stack stays with the instance's task. */
const failureView = <T extends InstanceFailure>(replica: Replica, failure: T) => ({
  ...failure,
  at: toDate(replica, failure.at),
  reason: summarizeError(failure.reason),
});
