/*
 * Cluster versions let managers of two releases apply the same log during an upgrade. A new release
 * keeps the old behaviour until all managers know the new version, and the leader raises it.
 */

import type { AttemptResult } from './model.js';
import type { NodeSpec } from './node.js';
import { versionsOf } from './options/option.js';
import { CONTAINER_ROWS, PROGRAM_ROWS } from './options/run.js';
import { TASK_ROWS } from './options/task.js';
import type { ClusterTime } from './time.js';

/**
 * The cluster version limits what may be written to the log and the records. It is part of the
 * replicated state, so all managers switch at the same entry. It never decreases. A build reads all
 * versions that it knows, and writes only what the current version allows (commands/versions.ts,
 * docs/decisions/membership.md).
 */
export interface Versions {
  /** Version n came with releases[n - 1]. The last is the newest that this build knows. */
  readonly releases: readonly string[];
  /** The options of tasks that need a certain version, by path, with that version. */
  readonly options: { readonly [path: string]: number };
  /** The fields of NODE_SPEC and of a result that came later, with their versions. */
  readonly nodeSpecs: { readonly [Name in keyof NodeSpec]?: number };
  readonly results: { readonly [Name in keyof AttemptResult]?: number };
}

export const VERSIONS: Versions = {
  releases: ['0.4.0', '0.5.0', '0.6.0', '0.7.0', '0.8.0', '0.9.0', '0.10.0'],
  options: {
    ...versionsOf(TASK_ROWS),
    ...versionsOf(PROGRAM_ROWS, 'run.'),
    ...versionsOf(CONTAINER_ROWS, 'run.'),
  },
  nodeSpecs: { setAsideCopies: 5 },
  results: {},
};

export const getNewestVersion = ({ releases }: Versions): number => releases.length;

/** The version in effect. */
export interface ClusterVersion {
  readonly number: number;
  /** The oldest release that can read the log. */
  readonly release: string;
  /** The version that takes effect at `at` (cluster time) because all managers know it, or null. */
  readonly next: { readonly number: number; readonly at: ClusterTime } | null;
}

/** Every log begins at this version, and the first leader raises it at once. */
export const FIRST_VERSION: ClusterVersion = {
  number: 1,
  release: VERSIONS.releases[0] as string,
  next: null,
};

/** The oldest version at which this build runs a cluster (manager/replica/old-data.ts). */
export const OLDEST_VERSION: ClusterVersion = { number: 4, release: '0.7.0', next: null };

export const isBeforeOldest = ({ number }: ClusterVersion): boolean =>
  number < OLDEST_VERSION.number;

/**
 * The commands, fields and rules of `apply` that depend on the version, each with the version that
 * introduced it. Until that version takes effect, managers of the previous release may apply the
 * same log, and must reach the same state. The versions of options, and of the fields of nodes and
 * results, are listed in `Versions` instead.
 *
 * A rule of OLDEST_VERSION or earlier is listed only if it can matter before any task was assigned,
 * because the first commands of a new cluster may still be applied at version 1.
 */
export const RULES = {
  /**
   * A retry must say what happens to a step that a cancel has aborted (history/aborted-steps.ts).
   */
  abortedSteps: { since: 6 },
  /**
   * The worker of an agent takes its node's name from any other token (commands/node-owners.ts).
   */
  agentsOwnTheirNodes: { since: 4 },
  /** A backup can have `idleTimeout` and `mayShrink`, and the last backup records a collapse. */
  backupSafeguards: { since: 6 },
  /** The commands for the store of backups exist, and a copy remembers its latest origin. */
  backupStore: { since: 5 },
  /**
   * The due work of one batch is also limited by the packs that it reads (state/pack-budget.ts).
   */
  batchCountsPacks: { since: 3 },
  /**
   * A task remembers the `callerId` of its submit, and whether others have joined (creators.ts).
   */
  callerIds: { since: 6 },
  /** A cancel can apply only if its task has not started, which marks a prefetched task. */
  cancelUnlessStarted: { since: 5 },
  /** A changed dump command replaces a running backup, and makes a new backup due. */
  changedDumpRunsAtOnce: { since: 6 },
  /** All options of a container count towards the limit of the state (state/sizes.ts). */
  containerOptionsCount: { since: 6 },
  /** The retry that ends a halt may pass a task that has its key (commands/halts.ts). */
  haltRetryPassesKey: { since: 4 },
  /** Instances may take a tenth of the state's limit beside any backlog (state/usage.ts). */
  instanceReserve: { since: 6 },
  /** The `restore` of a volume can name a file instead of a command. */
  fileRestores: { since: 6 },
  /** A queue that fills half of the state leaves the last tenth to other queues. */
  largeQueueLeavesSpace: { since: 2 },
  /** The leader fills in `${cluster.managers}` when it starts a task (cluster-managers.ts). */
  managersFilledAtStart: { since: 5 },
  /** The commands for notification channels exist (commands/channels.ts). */
  notifications: { since: 5 },
  /** The problem of a channel stores its incident, and whether its subject is down (channel.ts). */
  problemDetails: { since: 6 },
  /** Purging a task that has not succeeded frees its unique key. */
  purgeFreesUniqueKey: { since: 2 },
  /** A rate limit without `burst` and with a period above a minute is a quota (rate.ts). */
  quotas: { since: 2 },
  /** An instance that has served and then exits with 0 has not failed (commands/instances.ts). */
  recycledInstances: { since: 6 },
  /** A worker whose session is newer than that of its lost node may reconnect. */
  rejoinAfterRestore: { since: 3 },
  /** A service records its last migration, and a restart can run the migration again. */
  repeatedMigrations: { since: 6 },
  /** Only the volumes that a restore adds need room below the limit of volumes. */
  restoreCountsNewVolumes: { since: 6 },
  /** No wait of a handler times out while a restored cluster is paused (queries/due-waits.ts). */
  restoreHoldsWaits: { since: 6 },
  /**
   * `restoreVolume` can submit a test, which a volume's record remembers beside its backup's task.
   */
  restoreTests: { since: 6 },
  /** A host with the path prefix `/` is the same route as that host alone (queries/routes.ts). */
  rootPrefixIsNoPrefix: { since: 5 },
  /** A service stores since when it has had each part of its route (queries/routes.ts). */
  routeClaims: { since: 4 },
  /** A write to a history can append to the task's stream (commands/history/stream.ts). */
  streams: { since: 6 },
  /** The texts of pending tasks count towards the limit of payloads (state/usage.ts). */
  textsCountAsPayloads: { since: 2 },
  /** A file can declare the backups of volumes, and the commands that back up and restore exist. */
  volumeBackups: { since: 5 },
  /** A service can use `${volumes.NAME}`, which marks its run (`ServiceRunMarks`). */
  volumeReferences: { since: 6 },
  /** A rollout can complete while old instances are still stopping (queries/draining.ts). */
  drainingInstances: { since: 7 },
  /** A route can have `sticky`. */
  stickyRoutes: { since: 7 },
  /** The failure of an instance stores its `cause`. */
  failureCauses: { since: 7 },
  /** A new leader records its election in the event log. */
  electionEvents: { since: 7 },
} as const satisfies Record<string, { readonly since: number }>;

export type Rule = keyof typeof RULES;

/** The part of the cluster's state that decides which rules are in effect. */
export interface Versioned {
  readonly version: ClusterVersion;
}

/** Whether the rule is in effect at the state's cluster version. */
export const hasRule = (state: Versioned, rule: Rule): boolean =>
  state.version.number >= RULES[rule].since;
