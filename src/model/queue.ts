/*
 * Queues, their settings and their stored records. Every job is in one queue. Within that queue,
 * the job may belong to a *group*, such as a tenant. Both queues and groups can limit how many
 * tasks run at once, and how many start in a period (rate-limit.ts).
 */

import type { TaskId } from './ids.ts';
import { DEFAULTABLE_ROWS, QUEUE_PATCH } from './options/queue.ts';
import type { TaskKind } from './tasks/kind.ts';
import type { ClusterTime } from './time.ts';

/** The queue of programs and containers that do not specify a queue. */
export const DEFAULT_QUEUE = 'default';
/** The most queues that have settings or unfinished tasks. */
export const MAX_QUEUES = 10_000;
/** The most paused groups of one queue. The view of a queue lists all of them. */
export const MAX_PAUSED_GROUPS = 1000;

/** What a task runs, as far as queues and permissions depend on it. */
export interface RunName {
  readonly type: string;
  readonly name?: string;
}

/** The queue of a task that does not specify one: the handler's name, or otherwise `default`. */
export const defaultQueue = (run: RunName): string => run.name ?? DEFAULT_QUEUE;

/** The name of a task's queue. */
export const queueOf = (task: {
  readonly run: RunName;
  readonly options: { readonly queue: string };
}): string => task.options.queue || defaultQueue(task.run);

/**
 * The queue in which a task waits for a node, and whose settings and counts apply to the task. A
 * job waits in its own queue. The other kinds of tasks wait in internal queues, which have no
 * settings and are not shown. The name of an internal queue contains a space, so no caller can
 * refer to it.
 */
export const schedulingQueueOf = (
  spec: Parameters<typeof queueOf>[0] & { readonly options: { readonly kind: TaskKind } },
): string => toSchedulingQueue(spec.options.kind, queueOf(spec));

export const toSchedulingQueue = (kind: TaskKind, queue: string): string =>
  kind === 'job' ? queue : `${kind} ${queue}`;

/** The settings of a queue that was never configured. Their rows are in options/queue.ts. */
export const QUEUE_SETTINGS = QUEUE_PATCH.default;
export type QueueSettings = typeof QUEUE_SETTINGS;

/**
 * A limit with `burst` is a TokenBucket. Without `burst`, no interval of `per` milliseconds has
 * more than `max` starts.
 */
export type RateLimit = NonNullable<QueueSettings['rateLimit']>;

/** Any interval of t milliseconds has at most burst + t x max / per starts. */
export interface TokenBucket extends RateLimit {
  readonly burst: number;
}

/** A rate limit as a worker gets it. `key` is `QUEUE` or `QUEUE/GROUP`. */
export interface KeyedRateLimit extends TokenBucket {
  readonly key: string;
}

/** Limits on the starts of a queue or a group. null means no limit. */
export type StartLimits = QueueSettings['perGroup'];
export const NO_LIMITS: StartLimits = QUEUE_SETTINGS.perGroup;

/** The limits of a group. Each limit comes from `groupLimits`, or otherwise from `perGroup`. */
export function getGroupLimits(
  { perGroup, groupLimits }: QueueSettings,
  group: string,
): StartLimits {
  // Tasks without a group are exempt.
  if (group === '') return NO_LIMITS;
  // A group may be called `constructor`.
  if (!Object.hasOwn(groupLimits, group)) return perGroup;
  const { concurrency, rateLimit } = groupLimits[group] as StartLimits;
  return {
    concurrency: concurrency ?? perGroup.concurrency,
    rateLimit: rateLimit ?? perGroup.rateLimit,
  };
}

export const hasLimit = ({ concurrency, rateLimit }: StartLimits): boolean =>
  concurrency !== null || rateLimit !== null;

export const hasGroupLimits = ({ perGroup, groupLimits }: QueueSettings): boolean =>
  hasLimit(perGroup) || Object.keys(groupLimits).length > 0;

/** The entry of a group in `groupLimits`. A limit that the group does not have itself is null. */
export const getOwnLimits = ({ groupLimits }: QueueSettings, group: string): StartLimits => ({
  ...NO_LIMITS,
  ...(Object.hasOwn(groupLimits, group) && groupLimits[group]),
});

export type QueueDefaults = QueueSettings['defaults'];
export type DefaultableOption = keyof QueueDefaults;
const versionOf = (name: DefaultableOption): number => DEFAULTABLE_ROWS[name].since ?? 0;
/**
 * The options for which a queue can have a default. Stored masks have one bit for each option, in
 * this order. Options of later cluster versions come last, so that existing bits keep their
 * meaning.
 */
export const DEFAULTABLE_OPTIONS: readonly DefaultableOption[] = (
  Object.keys(DEFAULTABLE_ROWS) as DefaultableOption[]
).sort((a, b) => versionOf(a) - versionOf(b));

/** Whether at least a tenth of the recent tasks of a queue failed. */
export const isFailing = (recent?: { readonly failureRate: number | null }): boolean =>
  (recent?.failureRate ?? 0) >= 0.1;

/** Whether a queue rejects submits because of `maxPending`. */
export const isFull = (queue: {
  readonly counts: { readonly pending: number };
  readonly settings: { readonly maxPending: number | null };
}): boolean => queue.counts.pending >= (queue.settings.maxPending ?? Number.POSITIVE_INFINITY);

/** Whether a queue has a longest wait to show. The waits in paused groups do not count. */
export const hasWait = (queue: {
  readonly backlog: number;
  readonly bottleneck?: { readonly code: string } | null;
}): boolean => queue.backlog > 0 && queue.bottleneck?.code !== 'groupPaused';

type Patch<Table> = { readonly [Name in keyof Table]?: Table[Name] | null };
type Section = 'perGroup' | 'retention' | 'defaults';
/** Changes of settings. Sections are merged field by field, and null restores a default. */
export type QueuePatch = Patch<
  Omit<QueueSettings, Section | 'groupLimits'> & {
    [Name in Section]: Patch<QueueSettings[Name]>;
  } & { groupLimits: Patch<Record<string, Patch<StartLimits>>> }
>;

/** The used part of a rate limit. A start adds `per` to `level`; each millisecond drains `max`. */
export interface RateBucket {
  readonly level: number;
  readonly at: ClusterTime;
  /**
   * Only for a *quota*, which is a limit without `burst` whose period exceeds a minute: the sliding
   * window of its recent starts (rate-window.ts).
   */
  readonly starts?: readonly number[];
}

/** The stored part of a queue. Its counts follow from the tasks. */
export interface QueueRecord {
  readonly name: string;
  /** null if the queue has no settings of its own. A missing setting has its default. */
  readonly settings: Partial<QueueSettings> | null;
  /** The settings that an update has set last (queues/updated-settings.ts). Missing if none. */
  readonly updates?: QueuePatch;
  /** No task starts before this time, because a handler has postponed the queue. Otherwise 0. */
  readonly heldUntil: ClusterTime;
  readonly bucket: RateBucket | null;
}

/** The stored part of a group with a rate limit, a hold or a pause. */
export interface GroupRecord {
  readonly queue: string;
  readonly name: string;
  readonly bucket: RateBucket | null;
  /** Missing if the group has not been postponed. */
  readonly heldUntil?: ClusterTime;
  /** Missing if the group is not paused. */
  readonly pausedAt?: ClusterTime;
}

/** A failed task that keeps its place in an ordered group, so that no later task starts. */
export interface Halt {
  readonly taskId: TaskId;
  readonly queue: string;
  readonly group: string;
  /** The task's position in the order of its group. */
  readonly groupSeq: number;
  /** The workflows and dependencies without which the task could not be retried. */
  readonly needs: readonly TaskId[];
}

/** Why a task is pending. docs/guides/placement.md explains each. */
export const PENDING_REASONS = [
  'scheduled',
  'backoff',
  'suspended',
  'paused',
  'limit',
  'dependency',
  'capacity',
  'nodeSlowed',
  'noSuchNode',
] as const;
export type PendingReason = (typeof PENDING_REASONS)[number];
