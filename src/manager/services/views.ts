/** Converts stored services and their instances into what the API shows. */

import { findDraining } from '../../cluster/queries/services/draining.ts';
import {
  getRestartTime,
  type ObservedInstance,
  observeAll,
  selectListed,
} from '../../cluster/queries/services/services.ts';
import { HIDDEN } from '../../model/access/credentials.ts';
import { type Scope, scopeOf } from '../../model/access/scope.ts';
import {
  findCurrentProbation,
  getVersion,
  type Instance,
  type InstanceStatus,
  isReachable,
  type Service,
  type ServiceVersion,
} from '../../model/service.ts';
import { listImageVolumeWarnings } from '../../model/services/image-volumes.ts';
import { formatManagers, rebindManagers } from '../../model/services/managers-variable.ts';
import type {
  InstanceView,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../../protocol/schemas/services.ts';
import type { Replica } from '../replica/replica.ts';
import type { Caller } from '../shared/roles.ts';
import { diffPins, listSecretWarnings } from '../summaries/secret-notes.ts';
import { failureView, getServiceStatus, toDate } from '../summaries/services.ts';
import { toDefinition } from './definition.ts';
import { diff, diffServices } from './diff.ts';
import { listHandlerWarnings } from './handler-warnings.ts';
import { listInstanceProblems } from './instance-problems.ts';
import { describeDependencies } from './notes.ts';
import { describeProbation } from './probation-view.ts';
import { listRouteWarnings } from './routes.ts';

/** The service's instances with their current states, oldest first on every manager. */
export const observeInOrder = ({ state }: Replica, id: string): ObservedInstance[] =>
  observeAll(state, id).sort(
    ({ instance: a }, { instance: b }) => a.createdAt - b.createdAt || (a.id < b.id ? -1 : 1),
  );

export function toSummary(
  replica: Replica,
  service: Service,
  scope: Scope,
  instances = observeAll(replica.state, service.id),
): ServiceSummary {
  const { queue, beforeRolloutTaskId, failureCount, revision } = service;
  const { template } = getVersion(service);
  const warnings = [
    ...listRouteWarnings(replica.state, service, scope),
    ...listImageVolumeWarnings(service, template),
    ...describeDependencies(replica, service, instances),
    ...listSecretWarnings(replica.state, service),
  ];

  const { id, ...status } = getServiceStatus(replica, service, scope, instances);
  const problems = listInstanceProblems(replica, service, instances);
  // A finished probation would make the list of all services long, so only `toView` shows it.
  const probation =
    findCurrentProbation(service) &&
    describeProbation(replica.state, service, replica.clusterMs(), scope);
  return {
    id,
    ...(service.application && { application: service.application }),
    queue,
    mode: service.replicas === null ? 'global' : 'replicated',
    ...status,
    ...(problems.length > 0 && { problems }),
    ...(probation && { probation }),
    ...(beforeRolloutTaskId && { beforeRolloutTaskId }),
    ...(warnings.length > 0 && { warnings }),
    failureCount,
    createdAt: toDate(replica, service.createdAt),
    revision,
  };
}

export const describeRun = ({ template: { task } }: ServiceVersion): string =>
  task.run.type === 'exec' ? task.run.argv.join(' ') : (task.run as { image: string }).image;

/** How two stored versions differ, apart from their numbers of replicas. */
function diffVersions(before: ServiceVersion, after: ServiceVersion) {
  const fields = diffServices(before, after, {
    before: { replicas: null },
    after: { replicas: null },
  });
  fields.push(...diffPins(before.secrets, after.secrets));
  if (before.imageDigest !== null && after.imageDigest !== null)
    fields.push(...diff({ imageDigest: before.imageDigest }, { imageDigest: after.imageDigest }));
  return fields;
}

/** A version also counts as failed if it has crashed, and was replaced before its rollout failed. */
function hasFailed(service: Service, number: number): boolean {
  const { failedVersions, rollout, failures, servedVersions, version } = service;
  if (failedVersions?.includes(number) || rollout.failure?.version === number) return true;

  const wasLeftBehind = number !== version && !servedVersions.includes(number);
  return wasLeftBehind && failures.some((one) => one.version === number && one.cause === 'crash');
}

export function toView(replica: Replica, service: Service, caller: Caller | null): ServiceView {
  const all = observeInOrder(replica, service.id);
  const healthy = all.filter(({ state }) => state === 'healthy');
  const draining = findDraining(service, all, replica.clusterMs());
  const { tokenId } = getVersion(service);
  // The definition shows the addresses that a new instance would get.
  const template = rebindManagers(getVersion(service), formatManagers(replica.members.managers));
  const definition = toDefinition({ settings: service, template });

  // Variables and files often hold secrets, so only the submitter and admins see their values.
  const seesValues = caller === null || caller.role === 'admin' || caller.token === tokenId;
  if (!seesValues) {
    const { env, files } = definition;
    if (env) definition.env = Object.fromEntries(Object.keys(env).map((name) => [name, HIDDEN]));
    if (files)
      definition.files = files.map((file) => (file.secret ? file : { ...file, content: HIDDEN }));
  }

  const summary = toSummary(replica, service, scopeOf(caller), all);
  const probation = describeProbation(replica.state, service, replica.clusterMs(), scopeOf(caller));
  const warnings = [
    ...(summary.warnings ?? []),
    ...listHandlerWarnings(replica.state, service, scopeOf(caller)),
  ];

  return {
    ...summary,
    ...(warnings.length > 0 && { warnings }),
    ...(probation && { probation }),
    definition,
    versions: service.versions.map((version, index) => ({
      number: version.number,
      createdAt: toDate(replica, version.createdAt),
      runs: describeRun(version),
      healthy: healthy.filter(({ instance }) => instance.version === version.number).length,
      hasServed: service.servedVersions.includes(version.number),
      hasFailed: hasFailed(service, version.number),
      ...(version.hold && { neverStarted: true as const }),
      // The oldest version is compared with itself, and so has no changes.
      changes: diffVersions(service.versions[index - 1] ?? version, version),
      ...(version.template.task.run.type === 'container' && { imageDigest: version.imageDigest }),
    })),
    instances: all.map((observed) => ({
      ...toInstanceView(replica, observed),
      ...(draining.has(observed) && { draining: true as const }),
    })),
    failures: service.failures.map((failure) => failureView(replica, failure)),
  };
}

function listLoopbackPorts({ state }: Replica, { serviceId, version }: Instance): string[] {
  const { ports } = getVersion(state.services.byId.get(serviceId) as Service, version).template;
  return ports.filter((port) => !isReachable(port)).map(({ name }) => name);
}

function toInstanceView(
  replica: Replica,
  { instance, state, nodeId }: ObservedInstance,
): InstanceView {
  const { id, version, restarts } = instance;
  const loopbackPorts = listLoopbackPorts(replica, instance);
  const status = state === 'pending' ? null : instance.status;
  return {
    id,
    version,
    state,
    nodeId: state === 'pending' ? null : nodeId,
    host: status?.host ?? null,
    ports: status?.ports ?? {},
    ...(loopbackPorts.length > 0 && { loopbackPorts }),
    message: status?.message ?? null,
    restarts: restarts + (status?.restarts ?? 0),
    createdAt: toDate(replica, instance.createdAt),
    restartAt: state === 'failed' ? toDate(replica, getRestartTime(instance)) : null,
  };
}

/** The addresses of the instances that should get traffic. The same state gives the same list. */
export const listEndpoints = (replica: Replica, serviceId: string): ServiceEndpoint[] =>
  selectListed(replica.state, observeInOrder(replica, serviceId)).map(({ instance, nodeId }) => {
    const { id, version } = instance;
    const { host, ports: all } = instance.status as InstanceStatus;
    const ports = { ...all };
    for (const name of listLoopbackPorts(replica, instance)) delete ports[name];
    return { id, version, nodeId: nodeId as string, host, ports };
  });
