import { withOptions } from './spec.js';
import type { Epoch, NodeId, Revision, TaskId } from './ids.js';
import type { Constraint, Mount, TaskSpec, TaskTemplate } from './model.js';
import type { ClusterTime } from './time.js';
import { fromTemplate } from './workflow.js';
import { SERVICE_ROWS } from './options/service.js';

export const MAX_SERVICES = 1000;
/** Valid as a DNS label, and as a name in Traefik. */
export const SERVICE_ID_PATTERN = '^[A-Za-z0-9][A-Za-z0-9-]{0,62}$';
/** No `_`: the name becomes part of an environment variable's name, where `_` replaces `-`. */
export const PORT_NAME_PATTERN = '^[a-z][a-z0-9-]{0,31}$';

/** The worker picks a free port of its machine. */
export interface Port {
  readonly name: string;
  /** Where a container listens; null for the number that the worker has picked. */
  readonly containerPort: number | null;
}

/** Durations are milliseconds. `port` is the name of a Port. */
export type HealthCheck = {
  readonly interval: number;
  readonly timeout: number;
  /** A healthy instance is unhealthy after this many failures in a row. */
  readonly failureThreshold: number;
} & (
  | { readonly type: 'http'; readonly port: string; readonly path: string }
  | { readonly type: 'tcp'; readonly port: string }
  | { readonly type: 'command'; readonly argv: readonly string[] }
);

/** What instances are made from. A change of it replaces them. */
export interface InstanceTemplate {
  readonly task: TaskTemplate;
  readonly ports: readonly Port[];
  /** null: it is healthy once it has run for half a second. */
  readonly healthCheck: HealthCheck | null;
  /** Milliseconds between unlisting an instance and signalling it. */
  readonly shutdownDelay: number;
}

/** What a worker needs, beside the task, to run an instance. */
export interface InstanceOptions extends Omit<InstanceTemplate, 'task'> {
  readonly service: string;
  readonly version: number;
  /** It is unhealthy unless it becomes healthy within this many milliseconds of its start. */
  readonly healthyDeadline: number;
  /** The digest to run instead of the image's tag, or null if the version is not pinned. */
  readonly imageDigest: string | null;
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
  /** The repository digest of the image that it runs, if that has one: `sha256:...`. */
  readonly imageDigest?: string;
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

/** The settings of an update in which each instance stops before its replacement starts. */
export const withoutSurge = (update: ServiceSettings['update']): ServiceSettings['update'] => ({
  ...update,
  maxSurge: 0,
  maxUnavailable: Math.max(1, update.maxUnavailable),
});

/* A host and a path prefix become part of a rule, so they can hold nothing of its syntax. */
const HOST_NAME = '[a-z0-9-]{1,63}(\\.[a-z0-9-]{1,63})*';
export const ROUTE_HOST_PATTERN = `^${HOST_NAME}$`;
export const PATH_PREFIX_PATTERN = '^/[A-Za-z0-9._~/-]*$';
/** A host, or `*.` and a domain for all hosts below that domain. */
export const HOST_GRANT_PATTERN = `^(\\*\\.)?${HOST_NAME}$`;

export const isHostGranted = (grants: readonly string[], host: string): boolean =>
  grants.some((grant) => (grant.startsWith('*.') ? host.endsWith(grant.slice(1)) : host === grant));

/** A router of Traefik. It has either a `rule`, or a `host`, a `pathPrefix` or both. */
export interface ServiceRoute {
  readonly rule?: string;
  readonly host?: string;
  readonly pathPrefix?: string;
  readonly port?: string;
  readonly entryPoints?: readonly string[];
  readonly middlewares?: readonly string[];
  readonly tls?: { readonly certResolver?: string };
}

/** The rule of a route, in the syntax of Traefik. */
export const toRule = ({ rule, host, pathPrefix }: ServiceRoute): string =>
  rule ??
  [host && `Host(\`${host}\`)`, pathPrefix && `PathPrefix(\`${pathPrefix}\`)`]
    .filter(Boolean)
    .join(' && ');

/** The settings of a service that apply to all its versions. */
export interface ServiceSettings {
  readonly id: string;
  /** Decides which tokens may see, change and run it, and nothing else. Never changes. */
  readonly queue: string;
  /** null for one instance on each matching node. */
  readonly replicas: number | null;
  /** The label over whose values instances are spread, or null. */
  readonly spreadBy: string | null;
  readonly update: Readonly<typeof DEFAULT_UPDATE>;
  readonly route: ServiceRoute | null;
}

export interface ServiceVersion {
  readonly number: number;
  readonly template: InstanceTemplate;
  /** The token that created it, which may see its `env`. */
  readonly tokenId: string;
  readonly createdAt: ClusterTime;
}

/** failed: there was no version to roll back to. Its instances are still restarted, and it may still complete. */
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
  /** The failure that ended it, with the end of that instance's output; or null. */
  readonly failure: (InstanceFailure & { readonly output: string }) | null;
}

export interface Service extends ServiceSettings {
  /** The version that instances should have. */
  readonly version: number;
  /** The version whose rollout completed last, and the one before it; or null. */
  readonly stableVersion: number | null;
  readonly previousVersion: number | null;
  /** Oldest first. The newest is always kept, so that no number is used twice. */
  readonly versions: readonly ServiceVersion[];
  readonly rollout: Rollout;
  /** The latest, oldest first. */
  readonly failures: readonly InstanceFailure[];
  /** How many there were in all. */
  readonly failureCount: number;
  /** The ids of the latest restarts and rollbacks, so that a repeated request changes nothing. */
  readonly requestIds: readonly string[];
  /** It is deleted when its instances have ended. */
  readonly isRemoving: boolean;
  readonly createdAt: ClusterTime;
  /** The revision of its last change. Health reports do not count as changes. */
  readonly revision: Revision;
}

/** Where a new instance may run. */
export interface InstancePlacement {
  /** null for any node. */
  readonly nodeId: NodeId | null;
  /** The value of the `spreadBy` label, which is empty for a node without it. null for any. */
  readonly zone: string | null;
  /** How many instances in a row have failed in its place. */
  readonly restarts: number;
}

/** Belongs to the task with the same id. After a failure it stays until it is replaced. */
export interface Instance extends InstancePlacement {
  readonly id: TaskId;
  readonly serviceId: string;
  readonly version: number;
  readonly createdAt: ClusterTime;
  /** The last report, with the attempt that it is about, and since when `health` has held. */
  readonly status: (InstanceStatus & { readonly epoch: Epoch; readonly since: ClusterTime }) | null;
  /** Why it is being stopped as a failure, or null. */
  readonly failure: string | null;
  /** When its task ended in a failure, or 0. */
  readonly failedAt: ClusterTime;
}

/** Only `healthy` instances are listed for discovery. failed: it waits for its replacement. */
export const INSTANCE_STATES = [
  'pending',
  'starting',
  'healthy',
  'unhealthy',
  'stopping',
  'failed',
] as const;
export type InstanceState = (typeof INSTANCE_STATES)[number];

/** One step of the controller. */
export interface ServiceStep {
  readonly stop: readonly {
    readonly id: TaskId;
    readonly reason: string;
    readonly isFailure?: true;
    /** The step counts on it to end at once, and is void if it has been assigned since. */
    readonly isPending?: true;
  }[];
  /** A healthy instance is stopped only if this many others are still healthy by then. */
  readonly minHealthy: number;
  /** Failed instances to delete. */
  readonly forget: readonly TaskId[];
  readonly start: readonly InstancePlacement[];
  /** The rollout or the removal has ended. */
  readonly isDone: boolean;
}

export const getVersion = (service: Service, number = service.version): ServiceVersion =>
  service.versions.find((version) => version.number === number) as ServiceVersion;

export const isRollingOut = ({ rollout: { state } }: Service): boolean =>
  state === 'progressing' || state === 'rollingBack';

const ANYWHERE: InstancePlacement = { nodeId: null, zone: null, restarts: 0 };

/** The task of an instance. It has one attempt, because the controller replaces it. */
export function toInstanceSpec(
  { id: serviceId, queue, spreadBy }: ServiceSettings,
  { template, tokenId }: Pick<ServiceVersion, 'template' | 'tokenId'>,
  { nodeId, zone }: InstancePlacement = ANYWHERE,
  id = '' as TaskId,
): TaskSpec {
  const spec = fromTemplate({ ...template.task, id });
  const constraints: Constraint[] = [...spec.options.constraints];
  if (nodeId === null && zone && spreadBy !== null)
    constraints.push({ label: spreadBy, operator: 'in', values: [zone] });
  return withOptions(spec, {
    kind: 'instance',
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
