/*
 * The history of a task, from which its handler continues (docs/decisions/tasks.md#steps).
 *
 * Suppose that a handler charges a card in one step, and then sleeps for a day. The step's result
 * and the sleep are appended to the history as *entries*. The next day, the handler is *replayed*:
 * it runs again from the top, and gets the stored result instead of charging the card twice.
 *
 * A *try* is one execution of a step's body. A *hold* is a period in which a queue or a group
 * starts no tasks, because a handler has postponed it.
 */

import type { SerializedValue } from '../tasks/payload.ts';
import { formatFirst } from '../text/counts.ts';
import type { ClusterTime } from '../time.ts';
import type { Segment } from './stream.ts';

/** How many steps and waits a handler may call. */
export const MAX_STEPS = 10_000;
/** A step or wait takes several entries, and each failed try takes two more. */
export const MAX_ENTRIES = 100_000;
/** Limits for the total size of a task's values and errors, after and before compression. */
export const MAX_HISTORY_BYTES = 16 << 20;
export const MAX_EXPANDED_BYTES = 64 << 20;
export const HISTORY_LIMITS = `a task stores at most ${MAX_ENTRIES} history entries and ${MAX_STEPS} checkpoints, with ${MAX_HISTORY_BYTES} bytes of values together (${MAX_EXPANDED_BYTES} before compression)`;
/**
 * Limits for the signals that a task has received, but that no wait has consumed yet. These signals
 * do not count towards the limits of the task's history.
 */
export const MAX_UNUSED_SIGNALS = 1000;
export const MAX_UNUSED_SIGNAL_BYTES = 16 << 20;
export const MAX_ENTRY_ERROR_CHARS = 1000;
export const MAX_WRITE_ENTRIES = 1000;
/** The most children in one call. */
export const MAX_CHILDREN = 10_000;
/** Limits the `details` of a child's error, which stay in memory for as long as the child does. */
export const MAX_ERROR_DETAILS_CHARS = 4096;
export const MAX_WAIT_MS = 36_500 * 86_400_000;
/**
 * While a step waits to be retried, its task keeps the worker slot as long as the step's backoffs
 * add up to at most this time. The task also keeps the slot while it waits for a limit or a hold
 * that will end within this time.
 */
export const MAX_WAIT_IN_SLOT_MS = 60_000;
/**
 * The payload of a note that the managers append when a limit or a hold will delay a step's retry
 * for longer than `MAX_WAIT_IN_SLOT_MS`. The note's `ref` points to the step's backoff.
 */
export const HELD_NOTE = '{"type":"held"}';
/** The end of a wait without a time limit. */
export const FOREVER: ClusterTime = Number.MAX_SAFE_INTEGER;

/**
 * The kinds of entries that an attempt appends.
 * - begin: A step's body is about to run. This entry is left out if nothing has happened since the
 *   last `begin`, except that steps have succeeded.
 * - step, failure: The value or the final error of a step.
 * - backoff: A try of a step has failed, and the step waits for its next try.
 * - sleep, wait, children: The beginning of a wait for a time, a signal or children.
 * - undoable: The step or children with this name have an `undo`, and are about to begin.
 * - undone: Every `undo` has succeeded.
 * - irreversible: A step with the option `irreversible` is about to begin. Without the rule
 *   `irreversibleAlone`, only the task's first such step has this entry.
 * - irreversibleDone: The body of such a step has succeeded. This comes before the step's value, so
 *   that it also counts if the value cannot be stored.
 * - note: Something else that the handler has seen. Managers only store the note.
 */
export const APPENDED_KINDS = [
  'begin',
  'step',
  'failure',
  'backoff',
  'sleep',
  'wait',
  'children',
  'undoable',
  'undone',
  'irreversible',
  'irreversibleDone',
  'note',
] as const;

/**
 * Managers append the others.
 * - end: the backoff, sleep, wait or children at `ref` have ended.
 * - cancel: the task was cancelled, or has missed its deadline.
 * - undoing: the task cannot succeed any more, and its further runs only undo its steps.
 * - reopen: a retry has withdrawn the failure, end, cancel or aborted step at `ref`.
 */
export const ENTRY_KINDS = [...APPENDED_KINDS, 'end', 'cancel', 'undoing', 'reopen'] as const;
export type EntryKind = (typeof ENTRY_KINDS)[number];

/** An entry never changes. Its index is its position in the history, from 0. */
export interface HistoryEntry {
  readonly kind: EntryKind;
  /** The name of the step, wait or signal. It may be empty in an entry that managers append. */
  readonly name: string;
  /** When the handler made this call, it had seen only entries below this index. */
  readonly seen?: number;
  /** A step's value or error, a note, or in an `end` the signal's value. Opaque to managers. */
  readonly payload?: SerializedValue;
  /** For a failure, a backoff or an `end` with a `code`: what went wrong. For a note: a warning. */
  readonly error?: string;
  /** For a step, failure or backoff: how many tries have counted, including this one. */
  readonly tries?: number;
  /** For a step, failure or backoff: how long the body ran in this try. Absent means 0. */
  readonly elapsedMs?: number;
  /**
   * For a backoff: the sum of the step's backoffs so far in milliseconds, without postponements. If
   * this field is set, the backoff of a running task ends only when the task's rate limits and
   * holds allow a start.
   */
  readonly totalDelay?: number;
  /**
   * For children: a hash of their handlers and inputs. For a step: set if a note completes its
   * value. For an `undoable` entry: set if its step runs in parallel with another call.
   */
  readonly fingerprint?: string;
  /** For a backoff, sleep, wait or children: cancelling the task does not end this wait. */
  readonly nonCancellable?: boolean;
  /** For a step: its body returned after a cancel had aborted a signal that the body was using. */
  readonly wasAborted?: boolean;
  /** For `end`, `reopen` and a HELD_NOTE: the index of an earlier entry. */
  readonly ref?: number;
  /** For an `end` that is thrown into the handler. */
  readonly code?: 'signalTimeout' | 'childFailed' | 'cancelled';
}

/** What a retry can do with the steps that are marked with `wasAborted`. */
export const ABORTED_STEPS_CHOICES = ['repeat', 'keep'] as const;
export type AbortedStepsChoice = (typeof ABORTED_STEPS_CHOICES)[number];
/** A retry that lacks the choice is refused with a message that names this flag. */
export const ABORTED_STEPS_FLAG = '--aborted-steps';

/** An entry as an attempt sends it. */
export interface EntryWrite<Children> extends Omit<HistoryEntry, 'ref' | 'code'> {
  readonly kind: (typeof APPENDED_KINDS)[number];
  /** For a backoff, sleep or wait: its longest duration in milliseconds. */
  readonly delay?: number;
  /** For a backoff: the task's queue or group waits for `delay`, too. */
  readonly postpone?: 'queue' | 'group';
  /** For a backoff: the try has not failed, but was postponed. */
  readonly isPostponed?: boolean;
  readonly children?: Children;
}

/** A value of `setCheckpoint`. Unlike an entry, it replaces the earlier value of the same name. */
export interface CheckpointValue {
  readonly name: string;
  readonly payload: SerializedValue;
  /** The value's place in the history, so that a replay cannot replace it with an older value. */
  readonly seen: number;
  /** Set if the value has followed chunks without `keepChunks`. Only workers read this field. */
  readonly chunkMark?: ChunkMark;
}

/** Describes the chunks that a try had emitted when it set a checkpoint. */
export interface ChunkMark {
  /** A hash of the step's name. */
  readonly emitter: string;
  /** How many characters the try had emitted since it first read a checkpoint. */
  readonly length: number;
  /** A hash of those characters. Missing if the try had not read any checkpoint. */
  readonly digest?: string;
  /** A later try has emitted chunks, and so has withdrawn the marked chunks. */
  readonly isReplaced?: boolean;
}

/**
 * A write is stored completely or not at all. An attempt sends its next write only after the
 * previous write has been stored.
 */
export interface HistoryWrite<Children> {
  /** Numbers the writes of an attempt, starting at 1. Sending a write again changes nothing. */
  readonly seq: number;
  readonly entries: readonly EntryWrite<Children>[];
  readonly values: readonly CheckpointValue[];
  /** What the write appends to the task's stream. */
  readonly segments?: readonly Segment[];
  /** The steps whose chunks so far must outlast their retries (stream.ts). */
  readonly keptSteps?: readonly string[];
  /** The cluster version whose rules the attempt follows (task-rules.ts). */
  readonly rulesVersion?: number;
}

/** Ends an attempt by suspending its task, which will continue later. */
export interface SuspendRequest {
  /** The task is due again when its history is longer than this. */
  readonly length: number;
  /** For `continueAsNew`: the index of the note with which a new history begins. */
  readonly nextInputIndex?: number;
}

/** Consecutive entries and checkpoint values, each from the position that was asked for. */
export interface HistoryPage {
  /** How many entries and values the task has. */
  readonly length: number;
  readonly valueCount: number;
  readonly entries: readonly HistoryEntry[];
  readonly values: readonly CheckpointValue[];
}

/**
 * Whether a history is too long to be sent with an assignment. Replaying such a history is worth
 * avoiding, so the task prefers its last node, whose worker may have kept the handler's run.
 */
export const isLongHistory = (length: number): boolean => length > 32;

const WAIT_NOUNS = {
  backoff: 'the next try of step',
  sleep: 'the end of sleep',
  wait: 'signal',
  children: 'children',
} as const;
/** The kinds of entries that begin a wait. */
export type WaitKind = keyof typeof WAIT_NOUNS;
export const isWait = (kind: EntryKind): kind is WaitKind => kind in WAIT_NOUNS;

const MAX_DESCRIBED = 3;

/** Such as `signal "packed", children "labels"`. */
export const describeWaits = (
  waits: readonly { readonly kind: WaitKind; readonly name: string }[],
): string =>
  formatFirst(
    waits,
    MAX_DESCRIBED,
    ({ kind, name }) => `${WAIT_NOUNS[kind]} ${JSON.stringify(name)}`,
  );

const MAX_NAMED_SIGNALS = 10;

/** A sentence about the signals that no wait has taken, if there are any. */
export function describeUnusedSignals(
  signals: readonly (readonly [name: string, count: number])[],
): string[] {
  if (signals.length === 0) return [];
  const names = signals
    .slice(0, MAX_NAMED_SIGNALS)
    .map(([name, count]) => JSON.stringify(name) + (count > 1 ? ` (${count} times)` : ''));
  const more = signals.length > names.length ? ' and others' : '';
  return [`Signals that were sent but not used: ${names.join(', ')}${more}.`];
}

/** The kinds of rows in which the API shows a history. */
export const VIEW_KINDS = [
  'step',
  'failure',
  'backoff',
  'sleep',
  'wait',
  'children',
  'cancel',
  'value',
  'signal',
] as const;
