/*
 * The records of services (docs/guides/services.md). A service keeps a number of *replicas*
 * running. Each run of a replica is an *instance*, which is a task with a single attempt.
 *
 * Suppose that a user changes the image of a service:
 *
 * 1. The service gets a new *version*, whose *template* describes the new instances.
 * 2. The version waits at its *rollout gate* until its dependencies are healthy, its *preflights*
 *    have shown that it can start, and its `beforeRollout` task has succeeded.
 * 3. The *rollout* replaces the old instances. If that succeeds, the version becomes *stable*.
 *
 * A *global* service has one instance on each matching node. A *single-writer* service has data to
 * which only one instance at a time may write.
 */

import type { FileOrigin } from './application.ts';
import { type Epoch, NODE_ID_LABEL, type NodeId, type Revision, type TaskId } from './ids.ts';
import { SERVICE_ROWS } from './options/service.ts';
import type { SecretPins } from './secret.ts';
import type { ReferenceUpdate, ReferenceValues, ServiceReference } from './services/addresses.ts';
import type { ManagersUse } from './services/managers-variable.ts';
import type { Probation } from './services/probation.ts';
import type { ReplicaPlaces } from './services/replica-places.ts';
import type { RolloutGate } from './services/rollout-gate.ts';
import type { RouteClaim, ServiceRoute } from './services/route.ts';
import type { Constraint, FullSpec, Mount, ParameterValues, TaskTemplate } from './task.ts';
import { withOptions } from './tasks/spec.ts';
import type { ClusterTime } from './time.ts';
import { isSoleWriter, volumesOf } from './volume.ts';
import { fromTemplate } from './workflow.ts';

export const MAX_SERVICES = 1000;
/**
 * A service id must be usable as the host name of a container, and as a name in Traefik. It may
 * contain `_`, because Compose files often use that character.
 */
export const SERVICE_ID_PATTERN = '^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$';
/**
 * A port's name becomes part of an environment variable's name, in which `-` is replaced by `_`. So
 * `_` is not allowed here, or two ports could get the same variable.
 */
export const PORT_NAME_PATTERN = '^[a-z][a-z0-9-]{0,31}$';

/** A port of the node. Unless it is static, the worker picks a free one. */
export interface Port {
  readonly name: string;
  /** The port on which the container listens. null means the same number as the node's port. */
  readonly containerPort: number | null;
  readonly static?: number;
  /** Absent for TCP. */
  readonly protocol?: 'udp';
  /**
   * The address on which a container's port is published. The default is the worker's bind address.
   */
  readonly bind?: 'loopback' | 'advertised';
}

/** Whether other nodes may reach the port. */
export const isReachable = ({ bind }: { readonly bind?: string }): boolean => bind !== 'loopback';

/** The first TCP port. Checks and routes use it unless they name another port. */
export const findDefaultPort = (ports: readonly Port[]): Port | undefined =>
  ports.find(({ protocol }) => protocol === undefined);

/** A service can only use a lower port if the worker allows that port. */
export const FIRST_UNPRIVILEGED_PORT = 1024;

/**
 * The scheduler treats a static port as a device, of which each node has exactly one. The kind of
 * that device, such as `tcp/80`, is not a valid name for a real device, so the two cannot collide.
 */
export const toPortKind = (port: number, protocol = 'tcp'): string => `${protocol}/${port}`;
/** The length of both `tcp` and `udp`. */
const PROTOCOL_CHARS = 3;
/** The port in a kind such as `tcp/80` or `udp/53`, or null for the kind of a real device. */
export const parsePortKind = (kind: string): number | null =>
  kind[PROTOCOL_CHARS] === '/' ? Number(kind.slice(PROTOCOL_CHARS + 1)) : null;

export const listPortKinds = ({ ports }: InstanceTemplate): string[] =>
  ports.flatMap((port) => (port.static ? toPortKind(port.static, port.protocol) : []));

/** Who may use a file. */
export interface FilePermissions {
  /** Four octal digits, such as `0600`. */
  readonly mode?: string;
  /** `USER` or `USER:GROUP`, each as a number or as a name in the image. */
  readonly owner?: string;
}

export const hasPermissions = ({ mode, owner }: FilePermissions): boolean =>
  mode !== undefined || owner !== undefined;

/** A file that an instance finds at the path `target`. It holds either a text or a secret. */
export type InstanceFile = { readonly target: string } & FilePermissions &
  (
    | { readonly content: string; readonly secret?: never }
    | { readonly secret: string; readonly content?: never }
  );

/** What the worker adds to the run of a service. */
export interface RunConfig {
  /** Maps environment variables to secrets. By default, each secret gets a variable of its name. */
  readonly secretEnv?: ParameterValues;
  readonly files?: readonly InstanceFile[];
  /** The resolved value of each reference to another service. Set only in an assignment. */
  readonly references?: ParameterValues;
}

/** Durations are milliseconds. `port` is the name of a Port, or a number in the container. */
export type HealthCheck =
  /** Without a check, an instance counts as healthy once it has run for half a second. */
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

/** The template from which instances are created. Changing the template replaces the instances. */
export interface InstanceTemplate extends RunConfig {
  readonly task: TaskTemplate;
  /**
   * Set for the containers of an application. When an application adopts a service, this flag
   * changes the template, so that the containers are recreated in the application's network.
   */
  readonly isInApplication?: true;
  readonly addresses?: readonly ServiceReference[];
  readonly ports: readonly Port[];
  /**
   * With null, the image's own check is used. If there is none, the worker checks the default port
   * over TCP. If there is no such port either, the instance is not checked.
   */
  readonly healthCheck: HealthCheck | null;
  /**
   * The milliseconds between removing an instance from the endpoints and sending its stop signal.
   */
  readonly shutdownDelay: number;
  /** The job that must succeed before the first instance of a new version starts. */
  readonly beforeRollout?: TaskTemplate;
  /** The paths in the container whose data may be lost, although the image declares a VOLUME. */
  readonly disposable?: readonly string[];
}

/** What a worker needs, beside the task, to run an instance. */
export interface InstanceOptions
  extends Omit<
    InstanceTemplate,
    'task' | 'isInApplication' | 'beforeRollout' | 'addresses' | 'disposable' | keyof RunConfig
  > {
  readonly service: string;
  readonly version: number;
  /** The instance has this many milliseconds after its start to become healthy. */
  readonly healthyDeadline: number;
  /**
   * The complete list of ports, which is set if any port has `bind`. Such ports are left out of
   * `ports`, so a worker must prefer this list.
   */
  readonly allPorts?: readonly Port[];
  /** Whether an update may stop an instance before its replacement is healthy. Default: false. */
  readonly stopsFirst?: boolean;
  /** The services that this instance depends on, and that must stop after it. Default: none. */
  readonly dependsOn?: readonly string[];
  /** The static ports of all services. The worker avoids them when it picks a free port. */
  readonly staticPorts?: readonly number[];
  /** The digest to run instead of the image's tag, or null if the version is not pinned. */
  readonly imageDigest: string | null;
  /** If set, the instance must not start unless each VOLUME of its image is within such a path. */
  readonly coveredPaths?: readonly string[];
}

/**
 * A version that is known to work gets at least this long to start again, because it may have to
 * recover its data first.
 */
export const PROVEN_START_MS = 600_000;

/** What a worker needs, beside the task, for a preflight. */
export interface PreflightOptions extends Pick<InstanceOptions, 'coveredPaths'> {
  readonly service: string;
  /** The static ports that must be free even while the old instance is still running. */
  readonly ports: readonly Port[];
  /** The programs that the instance will need in addition to its main program. */
  readonly programs: readonly string[];
  /**
   * The paths at which an instance would get volumes and files. A preflight mounts none of them.
   */
  readonly targets: readonly string[];
  /**
   * How many milliseconds the preflight waits while another service writes to one of the mounts.
   */
  readonly maxWait: number;
}

/**
 * The health of an instance, as its worker sees it. These states need an explanation:
 *
 * - waiting: The instance has not started, because another instance is using its mount.
 * - restarting: The instance has exited, and its worker may start it again in place.
 * - stopping: The worker is stopping the instance without having been asked to.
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
  /** Why the last check failed, why the instance exited, or what it is waiting for; or null. */
  readonly message: string | null;
  /** The instance's host name or IP address (without brackets). `ports` has its ports by name. */
  readonly host: string;
  readonly ports: { readonly [name: string]: number };
  /** How often this worker process has restarted the instance in place. Default: 0. */
  readonly restarts?: number;
  /**
   * The repository digest of the running image (`sha256:...`). If the image has no digest, this is
   * `local:` followed by the image's id.
   */
  readonly imageDigest?: string;
  /** The paths that the image declares with VOLUME. Set once the container has started. */
  readonly imageVolumes?: readonly string[];
}

/** Whether such an instance outlives its worker process, so that the next one can adopt it. */
export const isAdoptable = (run: { readonly type: string }, exclusive: boolean): boolean =>
  run.type === 'container' && !exclusive;

// `probation` and `warmUp` are stored only if they differ from their defaults.
const {
  probation: _probation,
  warmUp: DEFAULT_WARM_UP_MS,
  ...storedUpdate
} = SERVICE_ROWS.update.default;
export const DEFAULT_UPDATE = storedUpdate;

export const getWarmUpMs = ({ update }: ServiceSettings): number =>
  update.warmUp ?? DEFAULT_WARM_UP_MS;

/** The first mount to which only one instance at a time may write, if there is one. */
export const findSingleWriterMount = ({ run }: Pick<TaskTemplate, 'run'>): Mount | undefined =>
  run.type === 'container'
    ? run.mounts?.find(({ readOnly, shared }) => !readOnly && !shared)
    : undefined;

/**
 * Returns the data that only one instance at a time may write to, as a path or as `volume NAME`.
 * Returns undefined if there is no such data.
 */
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

/** The parts of a service's definition that can change without replacing any instance. */
export interface ServiceSettings {
  readonly id: string;
  /** The application that owns the service, if any. Once it is set, it never changes. */
  readonly application?: string;
  /** The queue only decides which tokens may see, change and run the service. It never changes. */
  readonly queue: string;
  /** null for one instance on each matching node. */
  readonly replicas: number | null;
  /** The label over whose values instances are spread, or null. */
  readonly spreadBy: string | null;
  readonly update: Readonly<typeof DEFAULT_UPDATE> & {
    readonly probation?: false;
    readonly warmUp?: number;
  };
  /** Services of one application that have the same update group are updated one at a time. */
  readonly updateGroup?: string | null;
  readonly route: ServiceRoute | null;
  /** The services that must be healthy before a new version starts. Default: none. */
  readonly dependsOn?: readonly string[];
}

/**
 * A task that pulls a version's image on one node, and checks that an instance could start there.
 */
export interface Preflight {
  readonly taskId: TaskId;
  readonly nodeId: NodeId;
  readonly version: number;
  readonly state: 'unfinished' | 'passed' | 'failed';
  /** The digest that the preflight was asked to pull, or that it has found; or null. */
  readonly imageDigest: string | null;
  /** How many earlier preflights have failed on this node. */
  readonly restarts: number;
  readonly finishedAt: ClusterTime;
}

export interface ServiceVersion {
  /** The paths that the image declares with VOLUME. Missing until an instance has reported them. */
  readonly imageVolumes?: readonly string[];
  readonly number: number;
  readonly template: InstanceTemplate;
  /**
   * The settings that a rollback to this version restores. The route of a version never changes,
   * but `scale` changes the number of replicas in all versions.
   */
  readonly settings: ServiceSettings;
  /** The first image digest that a preflight or an instance of this version reported, or null. */
  readonly imageDigest: string | null;
  /** If the image has no repository digest, it is pinned on each node instead (local-images.ts). */
  readonly localImages?: readonly { readonly nodeId: NodeId; readonly pin: string }[];
  readonly references?: ReferenceValues;
  /** Set if its definition uses `${cluster.managers}`. */
  readonly managers?: ManagersUse;
  /** The versions of the secrets that the instances and the `beforeRollout` task receive. */
  readonly secrets?: SecretPins;
  /**
   * Set if this version only rotates secrets. It names the version that was stable at the time,
   * which has the same template and different `secrets`.
   */
  readonly rotationOf?: number;
  /** The token that created this version. That token may see the values in `env`. */
  readonly tokenId: string;
  readonly createdAt: ClusterTime;
  /** Set while the version waits at its rollout gate. Such a version has never had an instance. */
  readonly hold?: RolloutGate;
  /** How many instances in a row have missed their start deadline, and when that last happened. */
  readonly lateStarts?: { readonly count: number; readonly at: ClusterTime };
}

/**
 * A rollout is `failed` if it went wrong and could not be rolled back. Its instances are still
 * restarted, so the rollout may yet complete.
 */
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
  readonly cause: FailureCause;
}

/**
 * `crash` means that the instance exited, could not start or was unhealthy. `lost` means that the
 * instance was not to blame, as when its node died or was drained.
 */
export const FAILURE_CAUSES = ['crash', 'lost'] as const;
export type FailureCause = (typeof FAILURE_CAUSES)[number];

export interface Rollout {
  readonly state: RolloutState;
  readonly startedAt: ClusterTime;
  /** The handlers that the service served before this rollout, if any (awaited-workers.ts). */
  readonly previousHandlers?: readonly string[];
  /** How many instances of the new version have failed. */
  readonly failures: number;
  readonly failure: RolloutFailure | null;
  /** When `update.progressDeadline` begins to run. It may lie in the future. */
  readonly progressAt: ClusterTime;
  /**
   * The nodes on which a global service was already broken. Failures there do not fail a rollout.
   */
  readonly brokenNodeIds: readonly NodeId[];
  /** Set if the rollout returns to an earlier version on request. Its state is `progressing`. */
  readonly isRollback?: true;
  /** Set if the service has had no replicas during this rollout, so that no old instance is missed. */
  readonly startsFromZero?: true;
  /** Set if the service was down when this rollout began, so that its alert goes on. */
  readonly beganInOutage?: true;
}

/**
 * Why a rollout has failed. The cause is either an instance or the `beforeRollout` task, whose last
 * output is included, or else the progress deadline.
 */
export interface RolloutFailure extends Omit<InstanceFailure, 'instanceId' | 'cause'> {
  readonly instanceId: TaskId | null;
  readonly output: string;
  /** Set only by the verdict of a probation, whose `reason` names and quotes tasks of these queues. */
  readonly queues?: readonly string[];
}

/** When a `beforeRollout` task has succeeded. */
export interface Migration {
  readonly finishedAt: ClusterTime;
  readonly revision: Revision;
}

export interface Service extends ServiceSettings {
  /** The version that instances should have. */
  readonly version: number;
  /** The version whose rollout completed last, or null. */
  readonly stableVersion: number | null;
  /** The versions that have served, latest last. A rollback drops those after its target. */
  readonly servedVersions: readonly number[];
  /** The versions whose rollouts have failed, and have not completed since. */
  readonly failedVersions?: readonly number[];
  /** Whether another version may have run, and changed data, since the stable version's rollout. */
  readonly hasUnstableRun: boolean;
  /**
   * The nodes that hold the data of a single-writer service. The instances run on the first
   * `replicas` of these nodes.
   */
  readonly dataNodeIds: readonly NodeId[];
  /** Set if the application has `singleNode`. It is that node, or null until a node is chosen. */
  readonly applicationNodeId?: NodeId | null;
  /** The nodes on which the replicas belong, sorted by node. Missing until a replica is placed. */
  readonly places?: readonly ReplicaPlaces[];
  readonly referenceUpdate?: ReferenceUpdate;
  /** Missing if the service has no route (queries/services/routes.ts). */
  readonly routeClaims?: readonly RouteClaim[];
  /** Oldest first. The newest is always kept, so that no number is used twice. */
  readonly versions: readonly ServiceVersion[];
  readonly rollout: Rollout;
  /** Missing unless the service has had an update whose instances served handlers. */
  readonly probation?: Probation;
  /** The latest `beforeRollout` task. The next is submitted only after it has finished. */
  readonly beforeRolloutTaskId?: TaskId;
  /** Missing if no migration has succeeded yet. */
  readonly lastMigration?: Migration;
  /** At most one for each node. They are dropped when the rollout or the drain is over. */
  readonly preflights?: readonly Preflight[];
  /** The most recent failures of instances, oldest first. */
  readonly failures: readonly InstanceFailure[];
  /** The total number of failures, including those that `failures` no longer lists. */
  readonly failureCount: number;
  /** The ids of the latest restarts and rollbacks, so that a repeated request changes nothing. */
  readonly requestIds: readonly string[];
  /** The file that last changed the service. Set only if it has a volume and no application. */
  readonly origin?: FileOrigin;
  /** The service is being removed. Its record will be deleted when all instances have ended. */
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
  /** How many of this instance's predecessors have failed in a row. */
  readonly restarts: number;
}

/** The last report about an instance. */
export interface RecordedStatus
  extends Required<Omit<InstanceStatus, 'imageDigest' | 'imageVolumes'>> {
  /** The epoch of the attempt that the report is about. */
  readonly epoch: Epoch;
  /** When `health` last changed. */
  readonly since: ClusterTime;
  /** Whether this attempt has ever been healthy. */
  readonly wasHealthy: boolean;
}

/**
 * The record of an instance, which has the same id as its task. The record of a failed instance is
 * kept until the instance has been replaced.
 */
export interface Instance extends InstancePlacement {
  readonly id: TaskId;
  readonly serviceId: string;
  readonly createdAt: ClusterTime;
  /** The version's image digest when the instance was created, until the worker reports another. */
  readonly imageDigest: string | null;
  readonly status: RecordedStatus | null;
  /** If the instance is being stopped because it has failed, this says why. Otherwise null. */
  readonly failure: string | null;
  /** When the controller told the instance to stop, if it has. */
  readonly stopRequestedAt?: ClusterTime;
  /** The nodes of the workers that have registered from inside this instance, if any. */
  readonly workerIds?: readonly NodeId[];
  /** When the first worker of this instance registered, if any has. */
  readonly registeredAt?: ClusterTime;
  /** When its task ended in a failure, or 0. */
  readonly failedAt: ClusterTime;
}

/**
 * An instance is `unknown` if its node is lost, so it may or may not be running. A `failed`
 * instance is waiting to be replaced.
 */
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

/**
 * One change that the service controller has planned. The state may have moved on by the time the
 * change is applied, so several fields record what the plan has assumed.
 */
export interface ServiceChange {
  readonly stop: readonly {
    readonly id: TaskId;
    readonly reason: string;
    readonly isFailure?: true;
    /**
     * The plan assumes that the instance is pending, and so will end at once. If the instance has
     * been assigned since, the whole change is dropped.
     */
    readonly isPending?: true;
    /**
     * The instance was healthy in the plan. Without this flag, a healthy instance is not stopped.
     */
    readonly isHealthy?: true;
    /** Stop the instance only if the other services of its update group are still available. */
    readonly needsGroup?: true;
    /** Stop the instance only if this node still has room for its replacement. */
    readonly nextNodeId?: NodeId;
  }[];
  /** A healthy instance is stopped only if this many others are still healthy by then. */
  readonly minHealthy: number;
  /** Failed instances to delete. */
  readonly forget: readonly TaskId[];
  readonly start: readonly InstancePlacement[];
  /** Move the whole application to this node, provided that the move is still appropriate. */
  readonly applicationNodeId?: NodeId;
  /** The nodes on which to add a place for a replica, apart from the instances in `start`. */
  readonly newPlaces?: readonly NodeId[];
  /** The rollout or the removal has ended. */
  readonly isDone: boolean;
  /** An instance of the desired version is available, which `servedVersions` does not show yet. */
  readonly hasServed: boolean;
  /** Why the rollout has missed its progress deadline, or null. */
  readonly failure: string | null;
  /** The rollout gate or the preflights need attention. `apply` works out what exactly to do. */
  readonly hasHoldAction?: true;
}

export const getVersion = (service: Service, number = service.version): ServiceVersion =>
  service.versions.find((version) => version.number === number) as ServiceVersion;

/**
 * Returns the service as it should be running now. While a new version is held at its rollout gate,
 * that means the previous version and its settings.
 */
export function asRunning(service: Service): Service {
  const { previous: version = null, scalesToZero } = getVersion(service).hold ?? {};
  if (version === null) return service;

  const running = { ...service, ...getVersion(service, version).settings, version };
  // Stopping starts no new code, and the migration may be waiting for the old instances to end.
  return scalesToZero && service.replicas === 0 ? { ...running, replicas: 0 } : running;
}

/** Whether the version has a `beforeRollout` task that has yet to succeed. */
export const needsMigration = ({ hold, template }: ServiceVersion): boolean =>
  hold !== undefined && !hold.hasMigrated && template.beforeRollout !== undefined;

export const isRollingOut = ({ rollout: { state } }: Service): boolean =>
  state === 'progressing' || state === 'rollingBack';

/** Whether the service is returning to an earlier version, by hand or after a failure. */
export const isGoingBack = ({ rollout: { state, isRollback } }: Service): boolean =>
  state === 'rollingBack' || (state === 'progressing' && isRollback === true);

/** Whether the service is in an update whose workers must prove themselves. A rollback never is. */
export function isJudged({ rollout, update, version, stableVersion }: Service): boolean {
  const isUpdate = rollout.state === 'progressing' && !rollout.isRollback;
  return isUpdate && version !== stableVersion && update.probation !== false;
}

/** The probation that can still fail the rollout in progress, or null. */
export function findCurrentProbation(service: Service): Probation | null {
  const { probation, version, rollout } = service;
  if (probation?.version !== version) return null;
  return probation.startedAt >= rollout.startedAt && isJudged(service) ? probation : null;
}

export const isSingleWriter = ({ template }: ServiceVersion): boolean =>
  findSingleWriterData(template.task) !== undefined;

type Definition = Pick<ServiceVersion, 'template' | 'settings'>;

export const mustRunAlone = ({ template: { task } }: Definition): boolean =>
  Boolean(task.exclusive || findSingleWriterData(task));

/** Whether an update from `old` to `next` may stop an instance before its replacement serves. */
export const stopsFirst = (next: Definition, old: Definition): boolean =>
  next.settings.update.maxUnavailable > 0 || mustRunAlone(next) || mustRunAlone(old);

/** Whether the instances must stay on `dataNodeIds`. A global service's instances never move. */
export const isBoundToData = (version: ServiceVersion): boolean =>
  version.settings.replicas !== null && findSingleWriterMount(version.template.task) !== undefined;

/** The nodes to which a version is tied by its mounts. Volumes record their nodes separately. */
export const getDataNodeIds = (service: Service, { template }: ServiceVersion) =>
  findSingleWriterMount(template.task) === undefined ? [] : service.dataNodeIds;

/**
 * Returns the version that keeps serving during an update, and that is restored if the update
 * fails. Returns null if there is no such version.
 *
 * Once a new version may have changed the data of a single-writer service, the old version is no
 * longer safe to restore. The exception is a new version that differs only in its secrets.
 */
export function findFallback(service: Service): ServiceVersion | null {
  const { version, stableVersion, servedVersions, rollout } = service;
  if (rollout.state !== 'progressing') return null;

  const number = stableVersion ?? servedVersions.findLast((served) => served !== version);
  if (number === undefined || number === version) return null;

  const fallback = getVersion(service, number);
  const desired = getVersion(service);
  const hasData = isSingleWriter(fallback) || isSingleWriter(desired);
  const isUnsafe = hasData && service.hasUnstableRun && !differsOnlyInSecrets(desired, fallback);
  return isUnsafe ? null : fallback;
}

function differsOnlyInSecrets(next: ServiceVersion, old: ServiceVersion): boolean {
  // A tag can move, so even the same template may have pulled another image.
  const hasOtherImage = next.imageDigest != null && next.imageDigest !== old.imageDigest;
  return next.rotationOf === old.number && !hasOtherImage;
}

export type Destination = Pick<InstancePlacement, 'nodeId' | 'zone'>;
const ANYWHERE: Destination = { nodeId: null, zone: null };

const HIGHEST_PRIORITY = 1000;
/** A task stores the default queue as an empty string. */
const toStoredQueue = (queue: string): string => (queue === 'default' ? '' : queue);

/**
 * Returns the task of an instance. The task has only one attempt, because the controller replaces a
 * failed instance with a new task.
 */
export function toInstanceSpec(
  { id: serviceId, queue, spreadBy, application = '' }: ServiceSettings,
  { template, tokenId }: Pick<ServiceVersion, 'template' | 'tokenId'>,
  { nodeId, zone }: Destination = ANYWHERE,
  id = '' as TaskId,
): FullSpec {
  const spec = fromTemplate({ ...template.task, id });

  const constraints: Constraint[] = [...spec.options.constraints];
  if (nodeId === null && zone && spreadBy !== null)
    constraints.push({ label: spreadBy, operator: 'in', values: [zone] });
  // The instance asks for each static port as one device (see `toPortKind`).
  const portKinds = listPortKinds(template);
  const portDevices = Object.fromEntries(portKinds.map((kind) => [kind, 1]));

  return withOptions(spec, {
    ...(portKinds.length > 0 && { devices: { ...spec.options.devices, ...portDevices } }),
    kind: 'instance',
    application,
    serviceId,
    pinnedNodeId: nodeId,
    queue: toStoredQueue(queue),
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

  // Use a constraint, because a rollout task with `pinnedNodeId` would count as a preflight.
  const constraints: Constraint[] = [...spec.options.constraints];
  if (nodeId !== null) constraints.push({ label: NODE_ID_LABEL, operator: 'in', values: [nodeId] });

  return withOptions(spec, {
    kind: 'rollout',
    constraints,
    application: service.application ?? '',
    serviceId: service.id,
    queue: toStoredQueue(service.queue),
    priority: HIGHEST_PRIORITY,
    maxAttempts: 1,
    tokenId,
  });
}

/** The timeout of a program's preflight. A container's preflight relies on the pull's timeout. */
const PROGRAM_PREFLIGHT_MS = 60_000;

/**
 * Returns the preflight task of the desired version. The task asks for no resources, devices or
 * volumes, because a job or the old instance may still be using them.
 */
export function toPreflightSpec(service: Service, nodeId: NodeId, id: TaskId): FullSpec {
  const { template, tokenId } = getVersion(service);
  const { devices, volumes, exclusive, leaseDuration, ...task } = template.task;
  return withOptions(fromTemplate({ ...task, id }), {
    kind: 'rollout',
    application: service.application ?? '',
    serviceId: service.id,
    pinnedNodeId: nodeId,
    queue: toStoredQueue(service.queue),
    resources: { cpuMillis: 0, memoryMiB: 0, slots: 0 },
    timeout: task.run.type === 'exec' ? PROGRAM_PREFLIGHT_MS : 0,
    priority: HIGHEST_PRIORITY,
    maxAttempts: 1,
    tokenId,
  });
}
