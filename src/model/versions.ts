/*
 * Cluster versions let managers of two releases apply the same log during an upgrade. A new release
 * keeps the old behaviour until all managers know the new version, and the leader raises it.
 */

import type { NodeSpec } from './node.ts';
import { versionsOf } from './options/option.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from './options/run.ts';
import { TASK_ROWS } from './options/task.ts';
import type { AttemptResult } from './task.ts';
import type { ClusterTime } from './time.ts';

/**
 * The cluster version limits what may be written to the log and the records. It is part of the
 * replicated state, so all managers switch at the same entry. It never decreases. A build reads all
 * versions that it knows, and writes only what the current version allows
 * (commands/cluster-version.ts, docs/decisions/cluster.md#membership).
 */
export interface Versions {
  /** The release that has introduced each version, from OLDEST_DATA_VERSION to the newest known. */
  readonly releases: readonly string[];
  /** The options of tasks that need a certain version, by path, with that version. */
  readonly options: { readonly [path: string]: number };
  /** The fields of NODE_SPEC and of a result that came later, with their versions. */
  readonly nodeSpecs: { readonly [Name in keyof NodeSpec]?: number };
  readonly results: { readonly [Name in keyof AttemptResult]?: number };
}

export const VERSIONS: Versions = {
  releases: ['0.12.0', '0.13.0', '0.14.0', '0.15.0'],
  options: {
    ...versionsOf(TASK_ROWS),
    ...versionsOf(PROGRAM_ROWS, 'run.'),
    ...versionsOf(CONTAINER_ROWS, 'run.'),
  },
  nodeSpecs: {},
  results: { stdoutMasked: 11, outputHasGap: 11, files: 12 },
};

/** Every minor release up to this build's, including those without a cluster version of their own. */
export const RELEASES: readonly string[] = ['0.12.0', '0.13.0', '0.14.0', '0.15.0', '0.16.0'];

export const OWN_RELEASE = RELEASES.at(-1) as string;

/** The version in effect. */
export interface ClusterVersion {
  readonly number: number;
  /** The oldest release that can read the log. */
  readonly release: string;
  /** The version that takes effect at `at` (cluster time) because all managers know it, or null. */
  readonly next: { readonly number: number; readonly at: ClusterTime } | null;
}

/** The oldest version whose stored data this build opens. It never rises (docs/stability.md). */
export const OLDEST_DATA_VERSION: ClusterVersion = {
  number: 9,
  release: VERSIONS.releases[0] as string,
  next: null,
};

/**
 * The version of the oldest managers and workers that can run beside this build. A rolling upgrade
 * goes from one release to the next, so this is the version of the previous release.
 */
export const OLDEST_PEER_VERSION: ClusterVersion = { number: 12, release: '0.15.0', next: null };

/** What to do if a manager is older than OLDEST_PEER_VERSION. */
export const SKIPPING_ADVICE =
  'Upgrade one release at a time, or stop all managers and workers, and then start them with the new release. See docs/operations/upgrade.md#skip-releases';

/** What an empty state has, until the first command of its log sets a version. */
export const UNSET_VERSION: ClusterVersion = { ...OLDEST_DATA_VERSION, number: 0 };

export const isVersionUnset = ({ number }: ClusterVersion): boolean =>
  number === UNSET_VERSION.number;

export const getNewestVersion = ({ releases }: Versions): number =>
  OLDEST_DATA_VERSION.number + releases.length - 1;

/** The release that has introduced a version, if this build knows that version. */
export const findRelease = (number: number, { releases }: Versions): string | undefined =>
  releases[number - OLDEST_DATA_VERSION.number];

/**
 * The commands, fields and rules of `apply` that depend on the version, each with the version that
 * introduced it, as in `groupPauses: 10`. Until that version takes effect, managers of the previous
 * release may apply the same log, and must reach the same state. The versions of options, and of
 * the fields of nodes and results, are listed in `Versions` instead.
 *
 * A rule is part of the stored format, so no row and no gate is ever deleted. A log can keep entries
 * of any age, and every later release must apply them as the release that wrote them did.
 */
export const RULES = {
  /** Probation counts a `stepMismatch` only if the task then continues on the old version. */
  confirmedMismatches: 10,
  /** When a lost node returns, the waiting replacements of its instances are withdrawn. */
  withdrawnReplacements: 10,
  /** The history entries `irreversible` and `irreversibleDone`, and the header's `irreversible`. */
  irreversibleSteps: 10,
  /** A task that is being undone takes no signal, and a submit with `ignore` does not join it. */
  undoingCountsAsEnded: 10,
  /**
   * A bulk retry leaves out a child with `allowFailure` if an ancestor has been undone or has started
   * afresh. The header of a history has `firstSince` for that.
   */
  undoingCoversAllowedFailures: 10,
  /** A task can be undone although retention has removed one of its dependencies. */
  undoingWithoutDependencies: 10,
  /** A member that `failFast` has stopped halfway meets the condition `ranAndFailed`. */
  rollbacksAfterFailFast: 10,
  /** The header of a history has a `rulesVersion` (steps/task-rules.ts). */
  taskRules: 11,
  /** A rule of tasks: values arrive as they were sent, and an invalid result starts no undoing. */
  exactValues: 11,
  /** A token can have the grant `controlsQueues`. */
  queueControlGrants: 11,
  /** A queue's record has the `updates` of its settings, and a file can keep them (`keepsUpdates`). */
  keptQueueUpdates: 11,
  /** The record of tokens has `revokedRevision`, so that a backup follows each revocation. */
  backupsAfterRevocations: 11,
  /** The name of a step, wait, signal or checkpoint may be longer than 128 characters. */
  longStepNames: 11,
  /** A due time that overlaps a healthy run does not count towards a schedule's failing. */
  healthyOverlaps: 11,
  /** A template has `disposable`, and a new version must cover the VOLUME lines of its image. */
  coveredImageVolumes: 11,
  /** The part of a restore has `allowsUnisolated`. Without it, the worker must hide the old data. */
  isolatedRestores: 11,
  /** A retry that would continue a workflow after its rollback needs `afterRollback`. */
  retriesAfterRollback: 11,
  /** The `ancestors` of a child, and the `rootId` of a purge that deletes a task's descendants. */
  deletedDescendants: 11,
  /** `removals` in the meta record, the `byUser` of a purge, and the status `isErased`. */
  recordedRemovals: 11,
  /** A rule of a task: a run collects at most 32 MiB of results, and that failure undoes nothing. */
  boundedResults: 11,
  /** A write can keep the chunks of a step (`keptSteps`), so that no later reset withdraws them. */
  keptChunks: 11,
  /** A rule of a task: a try that emits around a checkpoint must say whether to keep its chunks. */
  declaredChunks: 11,
  /** A rule of a task: a checkpoint that follows undeclared chunks has a `chunkMark`. */
  chunkMarks: 11,
  /** A rule of a task: while undos are open, an irreversible step needs an `undo` of its own. */
  undoOfIrreversibleSteps: 11,
  /** A rule of a task: the `undo` of an irreversible step that has not succeeded runs first. */
  irreversibleUndosFirst: 11,
  /** The retry of a parent or workflow does not continue a saga that was cancelled by force. */
  forcedCancelsStay: 11,
  /** A purge keeps the results of the dependencies of a task whose undoing is outstanding. */
  undoingKeepsDependencies: 11,
  /** A service records the versions whose rollouts have failed (`failedVersions`). */
  failedVersions: 11,
  /** A worker that has proved its `previousKey` moves its node to another join token. */
  tokenRotation: 11,
  /** A finished task's record has the errors of its result and its last attempt only once. */
  sharedErrors: 12,
  /** The input and the result of a task may be compressed with zstd. */
  zstdPayloads: 12,
  /** A rollback outside the workflow of a failed task forbids a retry too, and sets `rolledBackBy`. */
  separateRollbacks: 12,
  /** A rollout makes no guess that a new instance needs no worker (awaited-workers.ts). */
  alwaysAwaitedWorkers: 12,
  /** The first command of a delete sets `isBeingDeleted`, which forbids every retry in the family. */
  deleteMarks: 12,
  /** What remains of a task that a user has deleted has only the classes and codes of its errors. */
  erasedErrors: 12,
  /** A tombstone that other tasks need is held `UNTIL_RELEASED`, and keeps its queue and kind. */
  keptUntilReleased: 12,
  /** The work that a batch does by itself is also limited by the size of the tasks that it changes. */
  boundedTaskBytes: 12,
  /** A result can have `dateRuns`. A rule of a task: its handler gets those dates as dates. */
  resultDates: 12,
  /** A rule of a task: a new step in the place of a finished step postpones the task. */
  renamedSteps: 12,
  /** On macOS and Windows, a port without tokens or certificates requires its local token. */
  localTokens: 12,
  /** A rule of a task: an irreversible step runs alone, after the `undo` of one that has failed. */
  irreversibleAlone: 12,
  /** A rule of a task: a descendant's irreversible work keeps it from being undone (`undoHeldBy`). */
  undoHeldByDescendants: 12,
  /** A task that has run can be retried although a dependency is gone. Links have `hadNoVariables`. */
  retriesWithoutDependencies: 12,
  /** A schedule's run that somebody has started by hand has `startedBy`. */
  manualRunCallers: 12,
  /** A submit can bring an archive, which gets a record of its own (tasks/archive.ts). */
  sentArchives: 12,
  /** The limits and pauses of a group in a shared queue apply to that group in all its sharers. */
  sharedGroups: 12,
} as const satisfies Record<string, number>;

export type Rule = keyof typeof RULES;

/** The part of the cluster's state that decides which rules are in effect. */
export interface Versioned {
  readonly version: ClusterVersion;
}

/** Whether the rule is in effect at the state's cluster version. */
export const hasRule = (state: Versioned, rule: Rule): boolean =>
  state.version.number >= RULES[rule];
