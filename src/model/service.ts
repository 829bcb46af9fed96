import type { ReferenceUpdate, ReferenceValues, ServiceReference } from './addresses.js';
import type { FileOrigin } from './application.js';
import { type Epoch, NODE_ID_LABEL, type NodeId, type Revision, type TaskId } from './ids.js';
import type { Constraint, FullSpec, Mount, ParameterValues, TaskTemplate } from './model.js';
import { SERVICE_ROWS } from './options/service.js';
import type { ReplicaPlaces } from './places.js';
import type { RouteClaim, ServiceRoute } from './route.js';
import type { SecretPins } from './secret.js';
import { withOptions } from './spec.js';
import type { ClusterTime } from './time.js';
import { isSoleWriter, volumesOf } from './volume.js';
import { fromTemplate } from './workflow.js';

export const MAX_SERVICES = 1000;
/** Valid as the host name of a container, and as a name in Traefik. Compose files often use `_`. */
export const SERVICE_ID_PATTERN = '^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$';
/** No `_`: the name becomes part of an environment variable's name, where `_` replaces `-`. */
export const PORT_NAME_PATTERN = '^[a-z][a-z0-9-]{0,31}$';

/** A port of the node. Unless it is static, the worker picks a free one. */
export interface Port {
  readonly name: string;
  /** Where a container listens; null for the number of the node's port. */
  readonly containerPort: number | null;
  readonly static?: number;
  /** Absent for TCP. */
  readonly protocol?: 'udp';
  /** Where a container's port opens. Absent for the worker's bind address. Needs cluster version 2. */
  readonly bind?: 'loopback' | 'advertised';
}

/** Whether other nodes may reach the port. */
export const isReachable = ({ bind }: { readonly bind?: string }): boolean => bind !== 'loopback';

/** The port that checks and routes use unless they name another. */
export const findDefaultPort = (ports: readonly Port[]): Port | undefined =>
  ports.find(({ protocol }) => protocol === undefined);

/** Lower ports need the permission of the worker. */
export const FIRST_UNPRIVILEGED_PORT = 1024;

/**
 * For placement, a static port is a device of which each node has one. Its kind, such as `tcp/80`,
 * is not valid for other devices.
 */
export const toPortKind = (port: number, protocol = 'tcp'): string => `${protocol}/${port}`;
export const parsePortKind = (kind: string): number | null =>
  kind[3] === '/' ? Number(kind.slice(4)) : null;

export const listPortKinds = ({ ports }: InstanceTemplate): string[] =>
  ports.flatMap((port) => (port.static ? toPortKind(port.static, port.protocol) : []));

/** Who may use a file. Both fields need cluster version 4. */
export interface FilePermissions {
  /** Four octal digits, such as `0600`. */
  readonly mode?: string;
  /** `USER` or `USER:GROUP`, each as a number or as a name in the image. */
  readonly owner?: string;
}

export const hasPermissions = ({ mode, owner }: FilePermissions): boolean =>
  mode !== undefined || owner !== undefined;

/** A file that an instance finds at `target`: a text, or a secret. */
export type InstanceFile = { readonly target: string } & FilePermissions &
  (
    | { readonly content: string; readonly secret?: never }
    | { readonly secret: string; readonly content?: never }
  );

/** What the worker adds to the run of a service. */
export interface RunConfig {
  /** The secret of each variable. Without it, each secret is a variable of the same name. */
  readonly secretEnv?: ParameterValues;
  readonly files?: readonly InstanceFile[];
  /** Only in an assignment: the text of each reference to a service. */
  readonly references?: ParameterValues;
}

/** Durations are milliseconds. `port` is the name of a Port, or a number in the container. */
export type HealthCheck =
  /** It is healthy once it has run for half a second. */
  | { readonly type: 'none' }
  | (CheckTiming &
      (
        | {
            readonly type: 'http';
            readonly port: string | number;
            readonly path: string;
            readonly headers?: { readonly [name: string]: string };
          }
        | { readonly type: 'tcp'; readonly port: string | number }
        | { readonly type: 'command'; readonly argv: readonly string[] }
      ));

interface CheckTiming {
  readonly interval: number;
  readonly timeout: number;
  /** A healthy instance is unhealthy after this many failures in a row. */
  readonly failureThreshold: number;
}

/** What instances are made from. A change of it replaces them. */
export interface InstanceTemplate extends RunConfig {
  readonly task: TaskTemplate;
  /** Set for the containers of an application, so that an adoption moves them into its network. */
  readonly isInApplication?: true;
  readonly addresses?: readonly ServiceReference[];
  readonly ports: readonly Port[];
  /** null: the check of its image, else TCP on its default port, else none. */
  readonly healthCheck: HealthCheck | null;
  /** Milliseconds between unlisting an instance and signalling it. */
  readonly shutdownDelay: number;
  /** The job that must succeed before the first instance of a new version starts. */
  readonly beforeRollout?: TaskTemplate;
}

/** What a worker needs, beside the task, to run an instance. */
export interface InstanceOptions
  extends Omit<
    InstanceTemplate,
    'task' | 'isInApplication' | 'beforeRollout' | 'addresses' | keyof RunConfig
  > {
  readonly service: string;
  readonly version: number;
  /** It is unhealthy unless it becomes healthy within this many milliseconds of its start. */
  readonly healthyDeadline: number;
  /**
   * Set if a port has `bind`. `ports` then lacks such ports, because a worker of 0.4.0 would open
   * them at its bind address, which may be public.
   */
  readonly allPorts?: readonly Port[];
  /** Whether an update may stop an instance before its replacement is healthy. Default: false. */
  readonly stopsFirst?: boolean;
  /** The services that must stop after it. Default: none. */
  readonly dependsOn?: readonly string[];
  /** The static ports of all services, which the worker must not pick for it. Default: none. */
  readonly staticPorts?: readonly number[];
  /** The digest to run instead of the image's tag, or null if the version is not pinned. */
  readonly imageDigest: string | null;
}

/** A version that has served gets at least this long to start again, as it may have to recover. */
export const PROVEN_START_MS = 600_000;

/** What a worker needs, beside the task, for a preflight. */
export interface PreflightOptions {
  readonly service: string;
  /** The static ports that must be free although the old instance runs. */
  readonly ports: readonly Port[];
  /** The programs that it needs beside its own. */
  readonly programs: readonly string[];
  /** Where an instance would have volumes and files. The container of a preflight has none. */
  readonly targets: readonly string[];
  /** For how many milliseconds another service may still write to one of its mounts. */
  readonly maxWait: number;
}

/**
 * waiting: nothing of it has run, because another instance uses its mount. restarting: it has
 * exited, and its worker may start it again in place. stopping: its worker stops it unasked.
 */
export const HEALTH_STATES = [
  'waiting',
  'starting',
  'healthy',
  'unhealthy',
  'restarting',
  'stopping',
] as const;

/** What a worker reports about a running instance, whenever it changes. */
export interface InstanceStatus {
  readonly health: (typeof HEALTH_STATES)[number];
  /** Why the last check failed, why it has exited, or what it waits for; or null. */
  readonly message: string | null;
  /** Where others reach it: a name or an IP address without brackets, and ports by name. */
  readonly host: string;
  readonly ports: { readonly [name: string]: number };
  /** How often this worker process has restarted it in place. Default: 0. */
  readonly restarts?: number;
  /** The repository digest of the image that it runs, `sha256:...`, or else `local:` and its id. */
  readonly imageDigest?: string;
  /** The paths of its image's VOLUME lines, once its container has started. */
  readonly imageVolumes?: readonly string[];
}

/** Whether such an instance outlives its worker process, so that the next one can adopt it. */
export const isAdoptable = (run: { readonly type: string }, exclusive: boolean): boolean =>
  run.type === 'container' && !exclusive;

export const DEFAULT_UPDATE = SERVICE_ROWS.update.default;

/** The first mount to which only one instance at a time may write, if there is one. */
export const findSingleWriterMount = ({ run }: Pick<TaskTemplate, 'run'>): Mount | undefined =>
  run.type === 'container'
    ? run.mounts?.find(({ readOnly, shared }) => !readOnly && !shared)
    : undefined;

/** What only one instance at a time may write to, if anything: a path, or `volume NAME`. */
export function findSingleWriterData(task: Pick<TaskTemplate, 'run' | 'volumes'>) {
  const volume = volumesOf(task).find(isSoleWriter);
  return volume ? `volume ${volume.name}` : findSingleWriterMount(task)?.source;
}

/** How many replicas a version can have. */
export const getMaxReplicas = ({ task }: InstanceTemplate): number =>
  task.exclusive || volumesOf(task).some(isSoleWriter) ? 1 : Number.POSITIVE_INFINITY;

/** The settings of an update in which each instance stops before its replacement starts. */
export const withoutSurge = (update: ServiceSettings['update']): ServiceSettings['update'] => ({
  ...update,
  maxSurge: 0,
  maxUnavailable: Math.max(1, update.maxUnavailable),
});

/** What a definition says beside the template. A change of these replaces no instance. */
export interface ServiceSettings {
  readonly id: string;
  /** The application that owns it, if any. Once set, it never changes. */
  readonly application?: string;
  /** Decides which tokens may see, change and run it, and nothing else. Never changes. */
  readonly queue: string;
  /** null for one instance on each matching node. */
  readonly replicas: number | null;
  /** The label over whose values instances are spread, or null. */
  readonly spreadBy: string | null;
  readonly update: Readonly<typeof DEFAULT_UPDATE>;
  /** The services of an application that have the same one are updated one at a time. */
  readonly updateGroup?: string | null;
  readonly route: ServiceRoute | null;
  /** The services that must be healthy before a new version starts. Default: none. */
  readonly dependsOn?: readonly string[];
}

/** A task that pulls the image of a version on one node, and checks that it could start there. */
export interface Preflight {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
  readonly version: number;
  readonly state: 'unfinished' | 'passed' | 'failed';
  /** The digest that it was asked to pull, or that it has found; or null. */
  readonly imageDigest: string | null;
  /** How many have failed on this node before it. */
  readonly restarts: number;
  readonly finishedAt: ClusterTime;
}

/** A new version is held for its dependencies, then its preflights, and then its `beforeRollout`. */
export interface RolloutGate {
  /** The version that is kept running meanwhile, or null. */
  readonly previous: number | null;
  /** Its `beforeRollout` task, or null before that is submitted. If it has finished, it has failed. */
  readonly taskId: TaskId | null;
  /** The rollouts of direct and indirect dependencies in its file, which must succeed first. */
  readonly appliedWith?: readonly { readonly id: string; readonly version: number }[];
}

export interface ServiceVersion {
  /** The paths of its image's VOLUME lines. Missing until an instance has reported them. */
  readonly imageVolumes?: readonly string[];
  readonly number: number;
  readonly template: InstanceTemplate;
  /** What a rollback to it restores. Its route never changes, and `scale` changes all versions. */
  readonly settings: ServiceSettings;
  /** The first digest that one of its preflights or instances has reported, or null. */
  readonly imageDigest: string | null;
  /** The image of each node, if that has no digest: see local-images.ts. */
  readonly localImages?: readonly { readonly nodeId: NodeId; readonly pin: string }[];
  readonly references?: ReferenceValues;
  /** The versions of its application's secrets, for its instances and its `beforeRollout`. */
  readonly secrets?: SecretPins;
  /** The version that was stable at its creation, if both have one template and differ in `secrets`. */
  readonly rotationOf?: number;
  /** The token that created it, which may see its `env`. */
  readonly tokenId: string;
  readonly createdAt: ClusterTime;
  /** A version that has one has never had an instance. */
  readonly hold?: RolloutGate;
  /** How often in a row its instances have missed their deadline to start, and when last. */
  readonly lateStarts?: { readonly count: number; readonly at: ClusterTime };
}

/** failed: it could not be rolled back. Its instances are still restarted, and it may still complete. */
export const ROLLOUT_STATES = [
  'progressing',
  'complete',
  'rollingBack',
  'rolledBack',
  'failed',
] as const;
export type RolloutState = (typeof ROLLOUT_STATES)[number];

/** An instance that ended although nobody stopped it, or that was unhealthy. */
export interface InstanceFailure {
  readonly instanceId: TaskId;
  readonly version: number;
  readonly nodeId: NodeId | null;
  readonly at: ClusterTime;
  readonly reason: string;
}

export interface Rollout {
  readonly state: RolloutState;
  readonly startedAt: ClusterTime;
  /** How many instances of the new version have failed. */
  readonly failures: number;
  readonly failure: RolloutFailure | null;
  /** When `update.progressDeadline` begins to run. It may lie in the future. */
  readonly progressAt: ClusterTime;
  /** The nodes on which a global service did not work before. They cannot fail the rollout. */
  readonly brokenNodeIds: readonly NodeId[];
}

/** What has ended a rollout: an instance or `beforeRollout`, with its last output, or the deadline. */
export interface RolloutFailure extends Omit<InstanceFailure, 'instanceId'> {
  readonly instanceId: TaskId | null;
  readonly output: string;
}

export interface Service extends ServiceSettings {
  /** The version that instances should have. */
  readonly version: number;
  /** The version whose rollout completed last, or null. */
  readonly stableVersion: number | null;
  /** The versions that have served, latest last. A rollback drops those after its target. */
  readonly servedVersions: readonly number[];
  /** Whether a version other than the stable one may have run, and changed data, since then. */
  readonly hasUnstableRun: boolean;
  /** The nodes that have the data of a single writer. Its instances run on the first `replicas`. */
  readonly dataNodeIds: readonly NodeId[];
  /** Set if its application has `singleNode`: that node, or null until one is chosen. */
  readonly applicationNodeId?: NodeId | null;
  /** Where its replicas belong, sorted by node. Default: nowhere yet. */
  readonly places?: readonly ReplicaPlaces[];
  readonly referenceUpdate?: ReferenceUpdate;
  /** Missing if it has no route, or has not changed since cluster version 4 (queries/routes.ts). */
  readonly routeClaims?: readonly RouteClaim[];
  /** Oldest first. The newest is always kept, so that no number is used twice. */
  readonly versions: readonly ServiceVersion[];
  readonly rollout: Rollout;
  /** The latest `beforeRollout` task. The next is submitted only after it has finished. */
  readonly beforeRolloutTaskId?: TaskId;
  /** At most one for each node. They are dropped when the rollout or the drain is over. */
  readonly preflights?: readonly Preflight[];
  /** The latest, oldest first. */
  readonly failures: readonly InstanceFailure[];
  /** How many there were in all. */
  readonly failureCount: number;
  /** The ids of the latest restarts and rollbacks, so that a repeated request changes nothing. */
  readonly requestIds: readonly string[];
  /** The file that changed it last. Only for a service with a volume and no application. */
  readonly origin?: FileOrigin;
  /** It is deleted when its instances have ended. */
  readonly isRemoving: boolean;
  readonly createdAt: ClusterTime;
  /** The revision of its last change. Health reports do not count as changes. */
  readonly revision: Revision;
}

/** Where a new instance may run. */
export interface InstancePlacement {
  readonly version: number;
  /** null for any node. */
  readonly nodeId: NodeId | null;
  /** The value of the `spreadBy` label, which is empty for a node without it. null for any. */
  readonly zone: string | null;
  /** How many instances in a row have failed in its place. */
  readonly restarts: number;
}

/** The last report about an instance. */
export interface RecordedStatus
  extends Required<Omit<InstanceStatus, 'imageDigest' | 'imageVolumes'>> {
  /** The attempt that it is about. */
  readonly epoch: Epoch;
  /** Since when `health` has held. */
  readonly since: ClusterTime;
  /** Whether this attempt has ever been healthy. */
  readonly wasHealthy: boolean;
}

/** Belongs to the task with the same id. After a failure it stays until it is replaced. */
export interface Instance extends InstancePlacement {
  readonly id: TaskId;
  readonly serviceId: string;
  readonly createdAt: ClusterTime;
  /** That of its version when it was created, until it reports another; or null. */
  readonly imageDigest: string | null;
  readonly status: RecordedStatus | null;
  /** Why it is being stopped as a failure, or null. */
  readonly failure: string | null;
  /** When its task ended in a failure, or 0. */
  readonly failedAt: ClusterTime;
}

/** unknown: its node is lost, and it may still run there. failed: it waits for its replacement. */
export const INSTANCE_STATES = [
  'pending',
  'starting',
  'healthy',
  'unhealthy',
  'unknown',
  'stopping',
  'failed',
] as const;
export type InstanceState = (typeof INSTANCE_STATES)[number];

/** One change of the controller. */
export interface ServiceChange {
  readonly stop: readonly {
    readonly id: TaskId;
    readonly reason: string;
    readonly isFailure?: true;
    /** The change counts on it to end at once, and is void if it has been assigned since. */
    readonly isPending?: true;
    /** It was healthy when the change was planned. Any other is kept if it is healthy by then. */
    readonly isHealthy?: true;
    /** It is kept unless the other services of its update group are still available by then. */
    readonly needsGroup?: true;
    /** Its replacement needs room on this node. It is kept unless that is still free, and can be taken. */
    readonly nextNodeId?: NodeId;
  }[];
  /** A healthy instance is stopped only if this many others are still healthy by then. */
  readonly minHealthy: number;
  /** Failed instances to delete. */
  readonly forget: readonly TaskId[];
  readonly start: readonly InstancePlacement[];
  /** The node to which its whole application goes, if that is still right when it is applied. */
  readonly applicationNodeId?: NodeId;
  /** The node of each place to add, beyond those of the instances that start. */
  readonly newPlaces?: readonly NodeId[];
  /** The rollout or the removal has ended. */
  readonly isDone: boolean;
  /** An instance of the desired version is available, which `servedVersions` does not show yet. */
  readonly hasServed: boolean;
  /** Why the rollout has missed its progress deadline, or null. */
  readonly failure: string | null;
  /** The rollout gate or the preflights need a change, which is worked out when this one is applied. */
  readonly hasHoldAction?: true;
}

export const getVersion = (service: Service, number = service.version): ServiceVersion =>
  service.versions.find((version) => version.number === number) as ServiceVersion;

/** The service as its instances must be now: while its version is held, it goes on as before. */
export function asRunning(service: Service): Service {
  const version = getVersion(service).hold?.previous ?? null;
  if (version === null) return service;
  return { ...service, ...getVersion(service, version).settings, version };
}

export const isRollingOut = ({ rollout: { state } }: Service): boolean =>
  state === 'progressing' || state === 'rollingBack';

export const isSingleWriter = ({ template }: ServiceVersion): boolean =>
  findSingleWriterData(template.task) !== undefined;

type Definition = Pick<ServiceVersion, 'template' | 'settings'>;

/** Whether an instance of `old` may be stopped before its replacement, of `next`, serves. */
export const stopsFirst = (next: Definition, old: Definition): boolean =>
  next.settings.update.maxUnavailable > 0 ||
  [next, old].some(({ template: { task } }) => task.exclusive || findSingleWriterData(task));

/** Whether its instances must stay on `dataNodeIds`. Those of a global service never move anyway. */
export const isBoundToData = (version: ServiceVersion): boolean =>
  version.settings.replicas !== null && findSingleWriterMount(version.template.task) !== undefined;

/** The nodes to which its mounts bind a version. A volume has its node in a record of its own. */
export const getDataNodeIds = (service: Service, { template }: ServiceVersion) =>
  findSingleWriterMount(template.task) === undefined ? [] : service.dataNodeIds;

/**
 * The version that is kept at strength during an update, and restored if the update fails; or null.
 * There is none once a new version may have changed a single writer's data, unless only its secrets
 * are new.
 */
export function findFallback(service: Service): ServiceVersion | null {
  const { version, stableVersion, servedVersions, rollout } = service;
  const number = stableVersion ?? servedVersions.findLast((each) => each !== version) ?? version;
  if (rollout.state !== 'progressing' || number === version) return null;
  const fallback = getVersion(service, number);
  const desired = getVersion(service);
  const isSameProgram =
    desired.rotationOf === number &&
    (desired.imageDigest ?? fallback.imageDigest) === fallback.imageDigest;
  const hasData = isSingleWriter(fallback) || isSingleWriter(desired);
  return hasData && service.hasUnstableRun && !isSameProgram ? null : fallback;
}

export type Place = Pick<InstancePlacement, 'nodeId' | 'zone'>;
const ANYWHERE: Place = { nodeId: null, zone: null };

/** The task of an instance. It has one attempt, because the controller replaces it. */
export function toInstanceSpec(
  { id: serviceId, queue, spreadBy, application = '' }: ServiceSettings,
  { template, tokenId }: Pick<ServiceVersion, 'template' | 'tokenId'>,
  { nodeId, zone }: Place = ANYWHERE,
  id = '' as TaskId,
): FullSpec {
  const spec = fromTemplate({ ...template.task, id });
  const constraints: Constraint[] = [...spec.options.constraints];
  if (nodeId === null && zone && spreadBy !== null)
    constraints.push({ label: spreadBy, operator: 'in', values: [zone] });
  const ports = listPortKinds(template).map((kind) => [kind, 1]);
  return withOptions(spec, {
    ...(ports.length > 0 && { devices: { ...spec.options.devices, ...Object.fromEntries(ports) } }),
    kind: 'instance',
    application,
    serviceId,
    pinnedNodeId: nodeId,
    queue: queue === 'default' ? '' : queue,
    constraints,
    placement: 'spread',
    maxAttempts: 1,
    stopTimeout: spec.options.stopTimeout + template.shutdownDelay,
    tokenId,
  });
}

/** The `beforeRollout` task of the desired version, which must have one. */
export function toBeforeRolloutSpec(
  service: Service,
  id: TaskId,
  nodeId: NodeId | null = null,
): FullSpec {
  const { template, tokenId } = getVersion(service);
  const spec = fromTemplate({ ...(template.beforeRollout as TaskTemplate), id });
  // With `pinnedNodeId`, it would be taken for a preflight.
  const constraints: Constraint[] = [...spec.options.constraints];
  if (nodeId !== null) constraints.push({ label: NODE_ID_LABEL, operator: 'in', values: [nodeId] });
  return withOptions(spec, {
    kind: 'rollout',
    constraints,
    application: service.application ?? '',
    serviceId: service.id,
    queue: service.queue === 'default' ? '' : service.queue,
    priority: 1000,
    maxAttempts: 1,
    tokenId,
  });
}

/** The pull of an image has a limit of its own. */
const PROGRAM_PREFLIGHT_MS = 60_000;

/** The preflight of the desired version. It takes nothing that a job or the old instance may have. */
export function toPreflightSpec(service: Service, nodeId: NodeId, id: TaskId): FullSpec {
  const { template, tokenId } = getVersion(service);
  const { devices, volumes, exclusive, leaseDuration, ...task } = template.task;
  return withOptions(fromTemplate({ ...task, id }), {
    kind: 'rollout',
    application: service.application ?? '',
    serviceId: service.id,
    pinnedNodeId: nodeId,
    queue: service.queue === 'default' ? '' : service.queue,
    resources: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
    timeout: task.run.type === 'exec' ? PROGRAM_PREFLIGHT_MS : 0,
    priority: 1000,
    maxAttempts: 1,
    tokenId,
  });
}
