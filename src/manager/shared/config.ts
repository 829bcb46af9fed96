import type { ServerId } from '../../../raft/ids.ts';
import type { Retention } from '../../cluster/state/events/log.ts';
import { formatExactDuration } from '../../model/text/durations.ts';
import { DEFAULT_RETRY_WINDOW_MS } from '../../protocol/routes.ts';
import type { Endpoint } from '../../shared/endpoint.ts';

export type { Endpoint };

export interface ListenEndpoint extends Endpoint {
  /** Set if the wildcard address has replaced the host that the user gave (listen-addresses.ts). */
  readonly isWidened?: boolean;
}

/** Paths of a certificate chain and its key. The files may be replaced at run time. */
export interface PemFiles {
  readonly cert: string;
  readonly key: string;
}

/** A manager's validated settings. */
export interface ManagerSettings {
  /** Unique in its cluster. */
  readonly name: string;
  readonly directory: string;
  /**
   * Advertised addresses: host:port of the peer port, and the base URL of the API. If that is a
   * Unix socket, it replaces `listen.api`.
   */
  readonly at: { readonly peer: string; readonly api: string };
  readonly listen: { readonly peer: ListenEndpoint; readonly api: ListenEndpoint };
  /** The manager opens no peer port, so no other manager can join it. Default false. */
  readonly isAlone?: boolean;
  /** Peer addresses by manager name, which override those in the address book. */
  readonly reach?: ReadonlyMap<string, string>;
  readonly labels: { readonly [label: string]: string };
  /** How long a manager must be silent before a new disk may take over its name. */
  readonly replaceAfterMs: number;
  readonly timing: Timing;
  readonly limits: Limits;
  /** Allows this manager to serve other machines without TLS and tokens. Default false. */
  readonly insecure?: boolean;
  /** Mutual TLS with managers and workers, and https for the API. Default false. */
  readonly tls?: boolean;
  /** A certificate from another CA, for the API only. */
  readonly apiCertificate?: PemFiles;
  /** Where a proxy that ends TLS reaches the API, in plain HTTP. Needs `tokens`. */
  readonly listenProxy?: Endpoint;
  /** Whether this manager belongs to `quorate dev`, whose data needs no backup. Default false. */
  readonly isDevelopment?: boolean;
  /** Further host names under which the API is called, such as a proxy's. */
  readonly allowHosts?: readonly string[];
  /** The controllers that do not run while this manager leads. */
  readonly disabledControllers?: readonly ControllerName[];
  /** Whether callers of the API need a token. Default false. */
  readonly tokens?: boolean;
  /** How much of the event log this manager keeps. Default: a week, or a gibibyte. */
  readonly eventRetention?: Retention;
  /** Must be the same on each manager. Absent if no backups are made. */
  readonly backups?: BackupPlan;
}

/** Every `everyMs` a manager writes a backup to `directory`, and keeps the newest `keep`. */
export interface BackupPlan {
  readonly everyMs: number;
  readonly keep: number;
  readonly directory: string;
}

/** The settings, and the disk's cluster identity. */
export interface ManagerConfig extends ManagerSettings {
  readonly clusterId: string;
  readonly serverId: ServerId;
  /** The state size that fits this manager's heap. Absent if it sets no limit. */
  readonly heapCapacityBytes?: number;
}

/** The configuration is invalid. The text names the flag and a valid value. */
export class ConfigError extends Error {
  readonly code = 'invalidConfig';
  override readonly name = 'ConfigError';
}

export const DEFAULT_TIMING = {
  /** Raft counts time in ticks of this length. */
  tickMs: 50,
  /** A follower campaigns after its leader has been silent for at least this many ticks. */
  electionTicks: 10,
  heartbeatTicks: 2,
  /** Workers must report at least this often. */
  workerHeartbeatMs: 1500,
  /** How long a node may be silent before it is lost. */
  leaseMs: 6000,
  /** How long a write waits for its commit before it fails with outcomeUnknown. */
  writeTimeoutMs: 10_000,
  /** How long state changes may exist only in the log before they are written to the database. */
  flushIntervalMs: 1500,
  /** The rollback window: how long all managers must support a version before it takes effect. */
  upgradeAfterMs: 86_400_000,
  /** How often the managers compare digests of their state; 0 for only on request. */
  verifyIntervalMs: 3_600_000,
};
export type Timing = Readonly<typeof DEFAULT_TIMING>;

export const DEFAULT_TASK_RETENTION_MS = 7 * 86_400_000;

export const DEFAULT_LIMITS = {
  maxTaskBytes: 1 << 20,
  maxBodyBytes: 32 << 20,
  /** Commands and bytes that may wait for their commit. Further ones are rejected with 429. */
  maxPendingCommands: 20_000,
  maxPendingBytes: 64 << 20,
  maxConnections: 20_000,
  maxWorkers: 10_000,
  maxFinishedTasks: 1_000_000,
  /** With null, failed jobs and workflows are kept, and other tasks have the default retention. */
  taskRetentionMs: null as number | null,
  /** How long results and ids are kept for callers that wait or retry, whatever the retention. */
  retryWindowMs: DEFAULT_RETRY_WINDOW_MS,
  /** How long a lost node is kept. */
  lostNodeRetentionMs: 86_400_000,
  /** Bytes of applied log entries that are kept for slow followers. */
  logRetentionBytes: 64 << 20,
  /** The maximum size of the reserve file, which grows with the data. 0 for none. */
  maxReserveBytes: 1 << 30,
};
export type Limits = Readonly<typeof DEFAULT_LIMITS>;

export const isAnyHost = ({ host }: Endpoint): boolean => host === '0.0.0.0' || host === '::';
export const formatEndpoint = ({ host, port }: Endpoint): string =>
  `${host.includes(':') ? `[${host}]` : host}:${port}`;

/** The flag of a setting. Durations lose their unit: `writeTimeoutMs` is `--write-timeout`. */
export const toFlag = (name: string): string =>
  `--${name.replace(/Ms$/, '').replace(/[A-Z]/g, '-$&').toLowerCase()}`;

/** Formats a duration exactly, as a flag takes it: `1500ms`, `6s`, `7d`. */
export const formatDurationFlag = (ms: number): string =>
  ms === 0 ? '0ms' : formatExactDuration(ms);

/** The duties of a leader (leadership/controllers/). */
export const CONTROLLER_NAMES = [
  'leases',
  'disks',
  'date',
  'version',
  'agent-tokens',
  'timers',
  'rate-limits',
  'sleeps',
  'workflows',
  'schedules',
  'services',
  'deployments',
  'preemption',
  'volumes',
  'volume-backups',
  'hosts',
  'timeouts',
  'exclusive',
  'task-retention',
  'node-retention',
  'state-limit',
  'flags',
  'proxy',
  'election-event',
  'handoff',
  'placement',
] as const;
export type ControllerName = (typeof CONTROLLER_NAMES)[number];
