import type { TaskSpecOptions } from './model.js';
import type { ClusterTime } from './time.js';
import type { TaskKind } from './kind.js';

/** The queue of programs and containers that name none. */
export const DEFAULT_QUEUE = 'default';
/** The most queues that have settings or unfinished tasks. */
export const MAX_QUEUES = 10_000;

/** The name of a task's queue: its `queue` option, else its handler's name, else `default`. */
export const queueOf = (spec: {
  readonly queue?: string | undefined;
  readonly run: { readonly type: string; readonly name?: string };
}): string => spec.queue || (spec.run.name ?? DEFAULT_QUEUE);

/**
 * The queue in which a task waits for a node, and whose settings and counts apply to it. For a job
 * that is its queue. The other kinds have internal queues, which have no settings and are not shown.
 * Their names contain a space, so no caller can name one.
 */
export const schedulingQueueOf = (
  spec: Parameters<typeof queueOf>[0] & { readonly kind: TaskKind },
): string => toSchedulingQueue(spec.kind, queueOf(spec));

export const toSchedulingQueue = (kind: TaskKind, queue: string): string =>
  kind === 'job' ? queue : `${kind} ${queue}`;

/** A token bucket: any interval of t milliseconds has at most burst + t x max / per starts. */
export interface RateLimit {
  readonly max: number;
  /** Milliseconds. */
  readonly per: number;
  readonly burst: number;
}

/** A rate limit as a worker gets it. `key` is `QUEUE` or `QUEUE/GROUP`. */
export interface KeyedRateLimit extends RateLimit {
  readonly key: string;
}

/** Limits on the starts of a queue or a group. null means no limit. */
export interface StartLimits {
  /** The most attempts that are on nodes at one time. */
  readonly concurrency: number | null;
  readonly rateLimit: RateLimit | null;
}
export const NO_LIMITS: StartLimits = { concurrency: null, rateLimit: null };

/** The task options for which a queue can have defaults. Stored masks rely on this order. */
export const DEFAULTABLE_OPTIONS = [
  'priority',
  'maxAttempts',
  'backoff',
  'timeout',
  'stopTimeout',
  'logRetention',
  'resources',
] as const;
export type DefaultableOption = (typeof DEFAULTABLE_OPTIONS)[number];
export type QueueDefaults = Partial<Pick<TaskSpecOptions, DefaultableOption>>;

/** Milliseconds for which finished tasks are kept, by outcome. null: the managers' retention. */
export interface QueueRetention {
  readonly succeeded: number | null;
  readonly failed: number | null;
  readonly cancelled: number | null;
}

/** The settings of a queue that was never configured. */
export const QUEUE_SETTINGS = {
  ...NO_LIMITS,
  /** Limits for each group. Tasks without a group are exempt. */
  perGroup: NO_LIMITS,
  /** A task starts only after all earlier tasks of its group have finished. */
  ordered: false,
  /** Submits are rejected while this many tasks are pending, due or not. */
  maxPending: null as number | null,
  /** Its share of the slots, relative to other queues with tasks of the same priority. */
  weight: 1,
  retention: { succeeded: null, failed: null, cancelled: null } as QueueRetention,
  /** Options of tasks that are submitted without them. */
  defaults: {} as QueueDefaults,
};
export type QueueSettings = Readonly<typeof QUEUE_SETTINGS>;

/** Whether a queue rejects submits because of `maxPending`. */
export const isFull = (queue: {
  readonly counts: { readonly pending: number };
  readonly settings: { readonly maxPending: number | null };
}): boolean => queue.counts.pending >= (queue.settings.maxPending ?? Number.POSITIVE_INFINITY);

type Patch<Table> = { readonly [Name in keyof Table]?: Table[Name] | null };
type Section = 'perGroup' | 'retention' | 'defaults';
/** Changes of settings. Sections are merged field by field, and null restores a default. */
export type QueuePatch = Patch<
  Omit<QueueSettings, Section> & { [Name in Section]: Patch<QueueSettings[Name]> }
>;

/** The used part of a rate limit. A start adds `per` to `level`; each millisecond drains `max`. */
export interface RateBucket {
  readonly level: number;
  readonly at: ClusterTime;
}

/** The stored part of a queue. Its counts follow from the tasks. */
export interface QueueRecord {
  readonly name: string;
  /** null if it has none of its own. */
  readonly settings: QueueSettings | null;
  readonly heldUntil: ClusterTime;
  readonly bucket: RateBucket | null;
}

/** The stored part of a group with a rate limit. */
export interface GroupRecord {
  readonly queue: string;
  readonly name: string;
  readonly bucket: RateBucket;
}

/** Why a task is pending. docs/queues.md explains each. */
export const PENDING_REASONS = [
  'scheduled',
  'backoff',
  'paused',
  'limit',
  'dependency',
  'capacity',
  'noSuchNode',
] as const;
export type PendingReason = (typeof PENDING_REASONS)[number];

/** What a list can select pending tasks by: one reason, or `backlog` for all that are due. */
export const PENDING_FILTERS = ['backlog', ...PENDING_REASONS] as const;
export type PendingFilter = (typeof PENDING_FILTERS)[number];

const BACKLOG_REASONS: readonly PendingReason[] = ['paused', 'limit', 'capacity', 'noSuchNode'];

export const matchesPendingFilter = (filter: PendingFilter, reason: PendingReason): boolean =>
  filter === 'backlog' ? BACKLOG_REASONS.includes(reason) : filter === reason;
