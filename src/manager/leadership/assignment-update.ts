import { sameJson } from '../../cluster/codec/json.js';
import { resolveReference } from '../../cluster/queries/addresses.js';
import { getApplication } from '../../cluster/queries/applications.js';
import { getStepKey, readHistory } from '../../cluster/queries/history.js';
import { declaresPrefetch } from '../../cluster/queries/prefetch.js';
import { getStartDeadline } from '../../cluster/queries/start-deadlines.js';
import { toAssignment } from '../../cluster/queries/views.js';
import { getDependencyTraces, hasResults, type Reader } from '../../cluster/queries/workflows.js';
import { getQueueSettings } from '../../cluster/state/queues/queue-table.js';
import type { Services } from '../../cluster/state/services.js';
import type { ClusterState } from '../../cluster/state/state.js';
import { toWallTime } from '../../model/dates.js';
import type { NodeId, TaskId } from '../../model/ids.js';
import { findLocalImage } from '../../model/local-images.js';
import {
  type FullTask,
  MAX_JSON_DEPTH,
  TASK_OPTIONS,
  type Task,
  type TaskSpec,
} from '../../model/model.js';
import { EMPTY_MAP } from '../../model/options/types.js';
import { fillRun, getCombination } from '../../model/parameters.js';
import type { PayloadReader } from '../../model/payload.js';
import { getGroupLimits, queueOf } from '../../model/queue.js';
import { paceOf, toTokenBucket } from '../../model/rate.js';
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
} from '../../model/service.js';
import { hasRule } from '../../model/versions.js';
import { toVolumeRef, volumesOf } from '../../model/volume.js';
import { arraySize, getArrayIndex, workflowOf } from '../../model/workflow.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import { countCharacters, measureJson } from '../shared/json-size.js';
import { measureView } from '../shared/page-size.js';
import { withSecrets } from './assigned-secrets.js';

/**
 * Adds the parts of an assignment that depend on more than the task itself: the date of the submit,
 * the rate limits, and the task's workflow or service. May modify `given`.
 */
export function withContext(
  given: Assignment,
  spec: FullTask,
  { state, lookup }: Reader,
): Assignment {
  const application = getApplication(state, spec);
  if (application !== '') Object.assign(given, { application });
  addPrefetch(given, spec, state);
  const assignment = spec.options.volumes.length === 0 ? given : withVolumes(given, spec, state);

  if (spec.options.kind === 'instance') return withInstance(assignment, spec, state);
  if (spec.options.kind === 'backup')
    return { ...assignment, volumeTask: spec.options.pinnedNodeId === null ? 'backup' : 'restore' };
  if (spec.options.serviceId !== null) return withRollout(assignment, spec, state);

  const limited = withRateLimits(withSubmit(assignment, spec, state), spec, state);
  if (spec.run.type === 'handler') addHistory(limited, spec, { state, lookup });
  if (spec.own.links === null) return withSecrets(limited, spec, state);

  const dependencyTraces = getDependencyTraces({ state, lookup }, spec);
  return {
    // Parameters are filled in first: they can be part of the image name, which selects the login.
    ...withSecrets(withParents(limited, spec, state), spec, state),
    ...(hasResults(state, spec) ? { hasResults: true } : null),
    ...(dependencyTraces && { dependencyTraces }),
  };
}

/**
 * Marks a prefetched task, and says how many slots the task needs, because a worker that prefetches
 * counts its own slots. PERF: modifies the assignment in place, as `withSubmit` does.
 */
function addPrefetch(assignment: Assignment, { options, status }: Task, state: ClusterState): void {
  if (status.prefetch === 'waiting') Object.assign(assignment, { prefetched: true });
  const { slots } = options.resources;
  const node = slots === 1 ? undefined : state.nodes.get(status.nodeId as NodeId);
  if (node !== undefined && declaresPrefetch(node)) Object.assign(assignment, { slots });
}

/** A worker reads the rest of a longer history itself, so that an update stays small. */
const FIRST_PAGE_BYTES = 32 << 10;
/**
 * A history with more entries than this is not sent with the assignment. The worker has to request
 * it anyway, and may still have the first entries from an earlier run.
 */
const MAX_INLINE_ENTRIES = 32;

/** Adds what the steps of a handler need. PERF: changes the assignment, as `withSubmit` does. */
function addHistory(assignment: Assignment, task: Task, reader: Reader): void {
  const { backoff } = task.options;
  const stepKey = getStepKey(reader.state, task);
  // Workers of 0.7.0 and 0.8.0 still look for this field.
  Object.assign(assignment, { pacesRetries: true });
  if (stepKey !== task.id) Object.assign(assignment, { stepKey });
  if (!sameJson(backoff, TASK_OPTIONS.backoff)) Object.assign(assignment, { backoff });

  const { history: header, state } = task.status;
  if (hasRule(reader.state, 'streams'))
    Object.assign(assignment, { streamLength: header?.stream?.length ?? 0 });

  if (header === null || header.length + header.counts.value === 0) return;
  // The worker of a running attempt has its history already.
  const maxBytes = state === 'running' || header.length > MAX_INLINE_ENTRIES ? 0 : FIRST_PAGE_BYTES;
  const history = readHistory(reader, task, { from: 0, valuesFrom: 0 }, maxBytes);
  Object.assign(assignment, { history });
}

/** A volume is neither moved nor deleted while a task is assigned to it. */
const withVolumes = (assignment: Assignment, spec: TaskSpec, { volumes }: Reader['state']) => ({
  ...assignment,
  volumes: spec.options.volumes.map((use) => ({
    ...use,
    ...toVolumeRef(volumes.byName.get(use.name) ?? { name: use.name, id: '' }),
  })),
});

/**
 * Adds the queue, and the details of the submit that a handler can read from its context.
 * PERF: leaves out empty fields, and modifies the assignment in place, because V8 gives each spread
 * copy with a new field a hidden class of its own.
 */
function withSubmit(
  assignment: Assignment,
  { run, options: { queue }, own: { group, labels }, submitted }: FullTask,
  { clockSegments }: Reader['state'],
): Assignment {
  if (run.type !== 'handler')
    return queue === '' ? assignment : Object.assign(assignment, { queue });
  return Object.assign(assignment, {
    submittedAt: toWallTime(clockSegments, submitted.at),
    ...(queue !== '' && { queue }),
    ...(group !== '' && { group }),
    ...(labels !== EMPTY_MAP && { labels }),
  });
}

/**
 * Adds what a task inherits from its array and its workflow. These parents cannot finish before the
 * task does, so they are still in `tasks`.
 */
function withParents(
  assignment: Assignment,
  spec: TaskSpec,
  { tasks }: Reader['state'],
): Assignment {
  const getParent = ({ own }: TaskSpec) => own.links?.parent && tasks.get(own.links.parent);
  const arrayIndex = getArrayIndex(spec);
  const member = arrayIndex === null ? spec : (getParent(spec) as TaskSpec);
  const owner = getParent(member);
  const { array, inputs, matrix } = workflowOf(member) ?? {};

  const values = {
    ...(owner && workflowOf(owner)?.parameters),
    ...(matrix && getCombination(matrix, arrayIndex as number)),
  };

  const hasValues = Object.keys(values).length > 0;
  const placed = {
    ...assignment,
    ...(owner && { workflowId: owner.id, member: member.id.slice(owner.id.length + 1) }),
    ...(array && { arrayIndex: arrayIndex as number, arraySize: arraySize(array) }),
  };

  if (placed.run.type === 'handler') return hasValues ? { ...placed, parameters: values } : placed;
  const run = hasValues ? fillRun(placed.run, values) : placed.run;
  if (inputs === undefined) return { ...placed, run };
  const env = { ...run.env, QUORATE_ARRAY_INPUT: inputs[arrayIndex as number] as string };
  return { ...placed, run: { ...run, env } };
}

/** The addresses, secret variables and files for an instance or a rollout task of a version. */
function getRunConfig(
  state: Reader['state'],
  version: ServiceVersion,
  ownNodeId: NodeId | null = null,
): RunConfig {
  const { secretEnv, files, addresses } = version.template;
  const references = addresses?.map((each) => {
    // The stored text decides when an instance is outdated, so the instance must get that text.
    const stored = version.references?.[each.name]?.text;
    const isLive = stored === undefined || each.service === version.settings.id;
    return [
      each.name,
      (isLive && resolveReference(state, version, each, ownNodeId)) || stored || '',
    ];
  });

  return {
    ...(references && { references: Object.fromEntries(references) }),
    ...(secretEnv && { secretEnv }),
    ...(files && { files }),
  };
}

function withInstance(
  { devices: _withPorts, ...assignment }: Assignment,
  spec: Task,
  state: Reader['state'],
): Assignment {
  const { id, status } = spec;
  const { services } = state;
  const { serviceId, version, imageDigest: digest } = services.instances.get(id) as Instance;
  const service = services.byId.get(serviceId) as Service;
  const { template, secrets } = getVersion(service, version);
  const { task, ports, healthCheck, shutdownDelay } = template;

  const staticPorts = ports.some((port) => !port.static) ? services.listStaticPorts() : [];
  const options = {
    ports: ports.filter(({ bind }) => !bind),
    ...(ports.some(({ bind }) => bind) && { allPorts: ports }),
    healthCheck,
    shutdownDelay,
    ...(staticPorts.length > 0 && { staticPorts }),
    ...(template.isInApplication && service.update.maxUnavailable > 0 && { stopsFirst: true }),
    ...(service.dependsOn?.length ? { dependsOn: service.dependsOn } : null),
  };

  const imageDigest = digest ?? findLocalImage(getVersion(service, version), status.nodeId);
  const healthyDeadline = getStartDeadline(service, getVersion(service, version));

  return {
    ...withSecrets(assignment, spec, state, secrets),
    ...(task.devices && { devices: task.devices }),
    config: getRunConfig(state, getVersion(service, version), status.nodeId),
    // The task's stopTimeout includes shutdownDelay, so that the leader does not consider it stuck
    // during the delay. The worker needs the timeout without it.
    stopTimeout: assignment.stopTimeout - shutdownDelay,
    instance: { ...options, service: serviceId, version, healthyDeadline, imageDigest },
  };
}

/** The version for which a preflight or a `beforeRollout` task runs. */
export const getRolloutVersion = (service: Service, id: TaskId): ServiceVersion =>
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
function withRollout(assignment: Assignment, spec: Task, state: Reader['state']): Assignment {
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
    ...(preflight && { preflight: getPreflightOptions(service, template, services) }),
  };
}

function getPreflightOptions(
  service: Service,
  { ports, healthCheck, task, files = [] }: InstanceTemplate,
  services: Services,
): PreflightOptions {
  const inUse = new Set(
    Array.from(services.instancesOf(service.id).values(), (each) => each.version),
  );
  // On the node's network, the old instance may listen on a port that only the new version names.
  const mustBeFree = ({ name }: Port): boolean =>
    [...inUse].every((number) => {
      const old = getVersion(service, number).template;
      const isIsolated = old.task.run.type === 'container' && old.task.run.network !== 'host';
      return isIsolated || old.ports.some((each) => each.name === name);
    });

  return {
    service: service.id,
    ports: ports.filter((port) => port.static && mustBeFree(port)),
    programs: healthCheck?.type === 'command' ? healthCheck.argv.slice(0, 1) : [],
    targets: [...volumesOf(task), ...files].flatMap(({ target }) => target ?? []),
    maxWait: service.update.healthyDeadline,
  };
}

function withRateLimits(assignment: Assignment, spec: TaskSpec, state: ClusterState): Assignment {
  const name = queueOf(spec);
  const settings = getQueueSettings(state.queues, name);
  const groupLimit = getGroupLimits(settings, spec.own.group).rateLimit;
  if (settings.rateLimit === null && groupLimit === null) return assignment;

  const rateLimits = [
    settings.rateLimit && {
      key: name,
      ...toTokenBucket(paceOf(settings.rateLimit, true)),
    },
    groupLimit && {
      key: `${name}/${spec.own.group}`,
      ...toTokenBucket(paceOf(groupLimit, true)),
    },
  ].filter((limit) => limit !== null);
  return { ...assignment, rateLimits };
}

/** The approximate size of an assignment as JSON. */
export function assignmentBytes(assignment: Assignment): number {
  const { run, headers, labels, rateLimits, parameters, history, config } = assignment;
  const { secretValues, registryLogin } = assignment;

  let bytes = OVERHEAD_BYTES + measureView(run);
  for (const part of [
    headers,
    labels,
    rateLimits,
    parameters,
    history,
    config,
    secretValues,
    registryLogin,
  ])
    if (part !== undefined) bytes += measureJson(part, MAX_JSON_DEPTH, countCharacters);
  return bytes + PORT_BYTES * (assignment.instance?.staticPorts?.length ?? 0);
}

const OVERHEAD_BYTES = 200;
const PORT_BYTES = 6;
