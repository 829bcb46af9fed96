/**
 * Completes the assignments of the tasks that belong to a service: its instances, and the tasks
 * that prepare a rollout. Each gets the ports, files, secrets and image of its version of the
 * service. A *preflight* is a task that checks whether a new version can run on a node.
 */
import { resolveReference } from '../../../cluster/queries/services/addresses.ts';
import { getStartDeadline } from '../../../cluster/queries/services/start-deadlines.ts';
import { toAssignment } from '../../../cluster/queries/views.ts';
import type { Services } from '../../../cluster/state/services/services.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import type { NodeId, TaskId } from '../../../model/ids.ts';
import { INSTANCE_PROOF_VARIABLE } from '../../../model/node.ts';
import {
  asRunning,
  getVersion,
  type Instance,
  type InstanceTemplate,
  type Port,
  type PreflightOptions,
  type RunConfig,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../model/service.ts';
import { listCoveredPaths } from '../../../model/services/image-volumes.ts';
import { findLocalImage } from '../../../model/services/local-images.ts';
import { TASK_OPTIONS, type Task } from '../../../model/task.ts';
import type { PayloadReader } from '../../../model/tasks/payload.ts';
import { hasRule } from '../../../model/versions.ts';
import { volumesOf } from '../../../model/volume.ts';
import type { Assignment } from '../../../protocol/schemas/workers.ts';
import { createInstanceProof } from '../../keys/instance-proof.ts';
import { withSecrets } from './secrets.ts';
import { withVolumes } from './volumes.ts';

/** The addresses, secret variables and files for an instance or a rollout task of a version. */
function getRunConfig(
  state: ClusterState,
  version: ServiceVersion,
  ownNodeId: NodeId | null = null,
): RunConfig {
  const { secretEnv, files, addresses } = version.template;
  const references = addresses?.map((reference) => {
    // A reference is a variable that holds the addresses of a service. The version's stored text
    // decides when an instance is outdated, so the instance must get that text. Only a reference to
    // the service itself is resolved again, because its value can depend on the instance's node.
    const stored = version.references?.[reference.name]?.text;
    const refersToOwnService = reference.service === version.settings.id;
    if (stored !== undefined && !refersToOwnService) return [reference.name, stored];

    // Nothing is resolved if the service is gone, or has no address at the moment.
    const resolved = resolveReference(state, version, reference, ownNodeId);
    return [reference.name, resolved || stored || ''];
  });

  return {
    ...(references && { references: Object.fromEntries(references) }),
    ...(secretEnv && { secretEnv }),
    ...(files && { files }),
  };
}

/**
 * Completes the assignment of an instance. The scheduler treats static ports as devices of the
 * task. The worker needs only the real devices, so it gets those of the template instead.
 */
export function withInstance(
  { devices: _withPorts, ...assignment }: Assignment,
  spec: Task,
  state: ClusterState,
): Assignment {
  const { id, status } = spec;
  const { services } = state;
  const instance = services.instances.get(id) as Instance;
  const service = services.byId.get(instance.serviceId) as Service;
  const version = getVersion(service, instance.version);
  const { template, secrets } = version;
  const { task, shutdownDelay } = template;
  const options = getInstanceOptions(service, template, services);

  // An image that comes from no registry has no digest, and is pinned on each node instead.
  const imageDigest = instance.imageDigest ?? findLocalImage(version, status.nodeId);
  const healthyDeadline = getStartDeadline(service, version);

  return {
    ...withSecrets(withProof(assignment, state), spec, state, secrets),
    ...(task.devices && { devices: task.devices }),
    config: getRunConfig(state, version, status.nodeId),
    // The task's stopTimeout includes shutdownDelay, so that the leader does not consider it stuck
    // during the delay. The worker needs the timeout without it.
    stopTimeout: assignment.stopTimeout - shutdownDelay,
    instance: {
      ...options,
      service: instance.serviceId,
      version: instance.version,
      healthyDeadline,
      imageDigest,
      ...getImageCheck(state, service, version),
    },
  };
}

/** Nothing is refused during an upgrade, because a service cannot have `disposable` yet. */
function getImageCheck(state: ClusterState, service: Service, version: ServiceVersion) {
  if (!hasRule(state, 'coveredImageVolumes')) return null;
  const coveredPaths = listCoveredPaths(service, version);
  return coveredPaths && { coveredPaths };
}

/** The proof is an ordinary variable of the run, so that a node of any release passes it on. */
function withProof(assignment: Assignment, state: ClusterState): Assignment {
  const { run } = assignment;
  const proof = createInstanceProof(state, assignment);
  if (proof === null || run.type === 'handler') return assignment;
  return { ...assignment, run: { ...run, env: { ...run.env, [INSTANCE_PROOF_VARIABLE]: proof } } };
}

function getInstanceOptions(service: Service, template: InstanceTemplate, services: Services) {
  const { ports, healthCheck, shutdownDelay } = template;
  // A worker that chooses a port must avoid the static ports of all services.
  const hasDynamicPort = ports.some((port) => !port.static);
  const staticPorts = hasDynamicPort ? services.listStaticPorts() : [];
  const stopsFirst = template.isInApplication && service.update.maxUnavailable > 0;
  return {
    // Ports with a `bind` address appear only in `allPorts`, so that a third-party worker
    // which ignores `bind` does not open them to everybody.
    ports: ports.filter(({ bind }) => !bind),
    ...(ports.some(({ bind }) => bind) && { allPorts: ports }),
    healthCheck,
    shutdownDelay,
    ...(staticPorts.length > 0 && { staticPorts }),
    ...(stopsFirst && { stopsFirst }),
    ...(service.dependsOn?.length ? { dependsOn: service.dependsOn } : null),
  };
}

/** The version for which a preflight or a `beforeRollout` task runs. */
export const getRolloutVersion = (service: Service, id: TaskId): ServiceVersion =>
  // A version has a `hold` while it waits for its `beforeRollout` task.
  service.versions.find(({ hold }) => hold?.taskId === id) ??
  getVersion(service, service.preflights?.find(({ taskId }) => taskId === id)?.version);

/**
 * The instance of a service in which a restore loads dumps. The instance is part of the restore's
 * attempt, so it has that attempt's id and epoch. The worker keeps it from being reached.
 */
export function toTemporaryInstance(
  { state, readPayload }: { readonly state: ClusterState; readonly readPayload: PayloadReader },
  restore: Task,
  service: Service,
): Assignment {
  const version = getVersion(asRunning(service));
  const { ports, healthCheck, task: template } = version.template;
  const { status } = restore;
  const task = { ...restore, ...toInstanceSpec(service, version), id: restore.id };
  const { devices: _, leaseDuration: _lease, ...assignment } = toAssignment(task, readPayload);

  return {
    ...withSecrets(withVolumes(assignment, task, state), task, state, version.secrets),
    ...(service.application && { application: service.application }),
    stopTimeout: template.stopTimeout ?? TASK_OPTIONS.stopTimeout,
    config: getRunConfig(state, version, status.nodeId),
    isTemporary: true,
    instance: {
      service: service.id,
      version: version.number,
      ports,
      healthCheck,
      shutdownDelay: 0,
      healthyDeadline: service.update.healthyDeadline,
      staticPorts: state.services.listStaticPorts(),
      imageDigest: version.imageDigest ?? findLocalImage(version, status.nodeId),
    },
  };
}

/** Completes the assignment of a preflight or of a `beforeRollout` task. */
export function withRollout(assignment: Assignment, spec: Task, state: ClusterState): Assignment {
  const { services } = state;
  const service = services.byId.get(spec.options.serviceId as string) as Service;
  const preflight = service.preflights?.find(({ taskId }) => taskId === spec.id);
  const version = getRolloutVersion(service, spec.id);
  const { template } = version;
  const nodeId = state.tasks.get(spec.id)?.status.nodeId ?? null;
  const imageDigest = version.imageDigest ?? findLocalImage(version, nodeId);

  return {
    ...withSecrets(assignment, spec, state, version.secrets),
    config: getRunConfig(state, version),
    ...(imageDigest !== null && { imageDigest }),
    ...(preflight && {
      preflight: {
        ...getPreflightOptions(service, template, services),
        ...getImageCheck(state, service, version),
      },
    }),
  };
}

function getPreflightOptions(
  service: Service,
  { ports, healthCheck, task, files = [] }: InstanceTemplate,
  services: Services,
): PreflightOptions {
  const inUse = new Set(
    Array.from(services.instancesOf(service.id).values(), (instance) => instance.version),
  );
  // On the node's network, the old instance may listen on a port that only the new version names.
  const mustBeFree = ({ name }: Port): boolean =>
    [...inUse].every((number) => {
      const old = getVersion(service, number).template;
      const isIsolated = old.task.run.type === 'container' && old.task.run.network !== 'host';
      return isIsolated || old.ports.some((port) => port.name === name);
    });

  return {
    service: service.id,
    ports: ports.filter((port) => port.static && mustBeFree(port)),
    // The program of the health check, and the paths at which volumes and files will be mounted.
    programs: healthCheck?.type === 'command' ? healthCheck.argv.slice(0, 1) : [],
    targets: [...volumesOf(task), ...files].flatMap(({ target }) => target ?? []),
    maxWait: service.update.healthyDeadline,
  };
}
