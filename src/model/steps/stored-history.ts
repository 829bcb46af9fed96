/*
 * How managers store the history of a handler's steps (history.ts). A history can be large, so it
 * is stored in several parts (docs/internals/state.md#the-history-of-a-task):
 *
 * - A small *header* is part of the task.
 * - Each entry has a record on disk, which is found by its index.
 * - Checkpoints, signals and similar data are rows of *tables* on disk, which are found by name.
 * - The waits that have not ended are also kept in memory.
 *
 * When a user retries a finished task, the retry *withdraws* the history's last errors, so that the
 * handler does not replay them. A step is *aborted* if it returned after a cancel had aborted its
 * signal, so that its value may be incomplete.
 */

import type { Epoch, Revision, TaskId } from '../ids.ts';
import type { SerializedValue } from '../tasks/payload.ts';
import type { ClusterTime } from '../time.ts';
import type { AbortedStepsChoice, CheckpointValue, HistoryEntry, WaitKind } from './history.ts';
import type { StoredSegment, StreamedTry, StreamHeader } from './stream.ts';

/** The part of a history that is in the record of its task. Its size is constant. */
export const NEW_HISTORY = {
  /** Part of the keys of the history's records. No other history or payload has the same id. */
  id: 0,
  /**
   * The revision at which the history was created. Children that were submitted before this
   * revision belong to an earlier history.
   */
  since: 0 as Revision,
  /** The number of entries. */
  length: 0,
  /** The number of records in each table. */
  counts: { value: 0, signal: 0, inbox: 0, request: 0, children: 0, parked: 0 },
  /** The size of the entries, checkpoint values and chunks, after and before compression. */
  bytes: 0,
  expandedBytes: 0,
  unusedSignals: 0,
  unusedSignalBytes: 0,
  /** The attempt that made the last stored write, and the number of that write in the attempt. */
  epoch: 0 as Epoch,
  seq: 0,
  /** How many steps have finished, and the name of the last. */
  steps: 0,
  lastStep: '',
  /** The task's `lostAttempts` when its last step finished. Those losses no longer count. */
  lostBefore: 0,
  /**
   * How many entries the handler had seen when it last began a step or children. That work may be a
   * reaction to an error among those entries, so a retry cannot withdraw such an error.
   */
  actedOn: 0,
  /** The index of the last failure, failed wait or cancel that was not withdrawn, or -1. */
  lastError: -1,
  /** Whether the history has a `cancel` entry that has not been withdrawn. */
  isCancelled: false,
  /** Whether the next attempt must first retry the children for which the task waits. */
  retriesChildren: false,
};
export type HistoryHeader = Readonly<typeof NEW_HISTORY> & {
  /** Only for a preemptible job: when it last stored a step or a checkpoint. */
  readonly savedAt?: ClusterTime;
  /**
   * Only for a preemptible job: the hashed names of the at-most-once steps that are running in the
   * attempt `epoch`.
   */
  readonly onceSteps?: readonly number[];
  /** Missing until a step has emitted a chunk, like the counts of the stream's two tables. */
  readonly stream?: StreamHeader;
  readonly counts: { readonly streamPart?: number; readonly streamedTry?: number };
  /** The last few children, at any depth, that have stored an aborted step. */
  readonly abortedChildren?: readonly TaskId[];
  /** The last few children that have ended in a way that a plain retry cannot turn into a success. */
  readonly undoneChildren?: readonly TaskId[];
  /** What the last retry has chosen for the aborted steps of the children. */
  readonly abortedSteps?: AbortedStepsChoice | null;
  /** Only after `continueAsNew`: the `since` of the first history that has led to this one. */
  readonly firstSince?: Revision;
  /** The cluster version whose rules the handler follows (task-rules.ts). It never changes. */
  readonly rulesVersion?: number;
  /** Missing until an irreversible step has begun. `done` means that such a step has succeeded. */
  readonly irreversible?: 'begun' | 'done';
  /** A descendant whose work keeps the task from being undone (commands/steps/held-undos.ts). */
  readonly undoHeldBy?: TaskId;
  /**
   * Missing until a step with an `undo` has begun (commands/steps/undo.ts), and again after an
   * irreversible step has succeeded. `index` is that of the `undoing` entry, and `epoch` is that of
   * the last attempt before the undoing.
   */
  readonly undo?:
    | { readonly phase: 'declared'; readonly isForced?: boolean }
    | { readonly phase: 'begun' | 'done'; readonly index: number; readonly epoch: Epoch };
};

/** The record of an entry. Workers get only `entry`, which never changes. */
export interface EntryRecord {
  readonly entry: HistoryEntry;
  readonly at: ClusterTime;
  /** For an error: the value that the header's `lastError` had before this entry. */
  readonly previousError?: number;
  /** For a wait with a time limit: its duration in milliseconds, and its end. */
  readonly delay?: number;
  readonly until?: ClusterTime;
  /** For a backoff: the step has asked for a later try, and has not failed. */
  readonly isPostponed?: true;
  /** For an aborted step: a retry has discarded its value. */
  readonly isWithdrawn?: true;
  /** For children: the workflow that has the children as its members. */
  readonly workflowId?: TaskId;
  /** For the `undoing` entry: how the task will finish when it has been undone, as JSON. */
  readonly ending?: string;
  /** For the last entry of a finished task: the `undoHeldBy` that its header gets in a retry. */
  readonly undoHeldBy?: TaskId;
  /** For a wait: the index of the `end` entry. Missing while the wait is open. */
  readonly end?: number;
}

/** The other records of a history, which are found by name. */
export interface HistoryTables {
  readonly value: CheckpointValue & { readonly at: ClusterTime };
  /** Named by `signalKey`. When a wait consumes the signal, the payload moves to an entry. */
  readonly signal: {
    readonly name: string;
    readonly at: ClusterTime;
    readonly payload?: SerializedValue;
  };
  /**
   * How many signals with this name arrived before the handler waited for them, and how many of
   * those signals have been consumed since.
   */
  readonly inbox: { readonly sent: number; readonly taken: number };
  /** The request with this id has sent a signal. */
  readonly request: true;
  /**
   * Children for which the task no longer waits. If they have succeeded, `finishedSeq` is that of the
   * cluster at that time, and later successes do not count.
   */
  readonly children: { readonly workflowId: TaskId; readonly finishedSeq: number };
  /** One record with an empty name: the indexes of the waits that were open when the task ended. */
  readonly parked: readonly number[];
  /** A part of the task's stream, named by its index. */
  readonly streamPart: readonly StoredSegment[];
  /** The latest try of a step that has emitted chunks, named like the step. */
  readonly streamedTry: StreamedTry;
}
export type HistoryTable = keyof HistoryTables;

/** `position` numbers the signals of one name in order of arrival. */
export const signalKey = (name: string, position: number): string => `${position} ${name}`;

/** A wait of an unfinished task that has not ended. Unlike entries, it is kept in memory. */
export interface OpenWait {
  readonly taskId: TaskId;
  /** The index of the entry that began the wait. */
  readonly index: number;
  readonly kind: WaitKind;
  readonly name: string;
  /**
   * When the wait ends at the latest, or FOREVER. If `line` is set, this is the time at which the
   * limits will be checked again.
   */
  readonly until: ClusterTime;
  readonly workflowId: TaskId | null;
  readonly nonCancellable: boolean;
  /** For a backoff whose next try counts towards rate limits (commands/steps/rate-limits.ts). */
  readonly isPaced?: true;
  /** The same as `isPostponed` in the wait's EntryRecord. */
  readonly isPostponed?: true;
  /**
   * Set while the retry is due, but waits in line because of a limit. `since` is when the retry
   * became due, and `isHeld` says whether the history has a note (HELD_NOTE) that the wait is long.
   */
  readonly line?: { readonly id: string; readonly since: ClusterTime; readonly isHeld: boolean };
}

/** Whether a step has failed, and this is the wait for its next try. */
export const isStepRetry = ({ kind, isPostponed }: OpenWait): boolean =>
  kind === 'backoff' && isPostponed !== true;

/**
 * A suspended task is pending, and becomes due at `until`. When an entry is appended to the task's
 * history, `until` is set to the current time.
 */
export interface Suspension {
  readonly until: ClusterTime;
}

/** The approximate overhead of a record on disk, in addition to its value. */
export const HISTORY_RECORD_BYTES = 128;

/** What a history counts towards the limit of payloads on disk. */
export function historyBytes(header: HistoryHeader | null): number {
  if (header === null) return 0;
  const { length, counts, bytes, unusedSignalBytes, stream } = header;
  const { value, signal, streamPart = 0, streamedTry = 0 } = counts;
  const records = length + value + signal + streamPart + streamedTry;
  return bytes + unusedSignalBytes + (stream?.obsoleteBytes ?? 0) + records * HISTORY_RECORD_BYTES;
}
