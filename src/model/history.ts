import type { SerializedValue } from './payload.js';
import type { Segment } from './stream.js';
import type { ClusterTime } from './time.js';

/* The history of a task, from which its handler continues. See docs/decisions/steps.md. */

/** How many steps and waits a handler may call. */
export const MAX_STEPS = 10_000;
/** A step or wait takes several entries, and each failed try takes two more. */
export const MAX_ENTRIES = 100_000;
/** The values and errors of one task together, after and before compression. */
export const MAX_HISTORY_BYTES = 16 << 20;
export const MAX_EXPANDED_BYTES = 64 << 20;
export const HISTORY_LIMITS = `a task stores at most ${MAX_ENTRIES} history entries and ${MAX_STEPS} checkpoints, with ${MAX_HISTORY_BYTES} bytes of values together (${MAX_EXPANDED_BYTES} before compression)`;
/** The signals of one task that no wait has taken. They do not count towards its history. */
export const MAX_UNUSED_SIGNALS = 1000;
export const MAX_UNUSED_SIGNAL_BYTES = 16 << 20;
export const MAX_CHECKPOINT_NAME_CHARS = 128;
export const MAX_ENTRY_ERROR_CHARS = 1000;
export const MAX_WRITE_ENTRIES = 1000;
/** The most children in one call. */
export const MAX_CHILDREN = 10_000;
/** The `details` of a child's error. They are in memory while the child is. */
export const MAX_ERROR_DETAILS_CHARS = 4096;
export const MAX_WAIT_MS = 36_500 * 86_400_000;
/** A step keeps its slot for backoffs up to this sum, and for a limit or hold that ends this soon. */
export const MAX_WAIT_IN_SLOT_MS = 60_000;
/** The payload of the managers' note that a limit or hold lasts longer, for the backoff at `ref`. */
export const HELD_NOTE = '{"type":"held"}';
/** The end of a wait without a time limit. */
export const FOREVER: ClusterTime = Number.MAX_SAFE_INTEGER;

/**
 * What an attempt appends.
 * - begin: a step's body is about to run. Not written if only steps have succeeded since the last.
 * - step, failure: the value or the final error of a step.
 * - backoff: a try of a step has failed, and the step waits for the next.
 * - sleep, wait, children: the beginning of a wait for a time, a signal or children.
 * - note: something else that the handler has seen. Managers only store it.
 */
export const APPENDED_KINDS = [
  'begin',
  'step',
  'failure',
  'backoff',
  'sleep',
  'wait',
  'children',
  'note',
] as const;

/**
 * Managers append the others.
 * - end: the backoff, sleep, wait or children at `ref` have ended.
 * - cancel: the task was cancelled, and may undo its work.
 * - reopen: a retry has withdrawn the failure, end, cancel or aborted step at `ref`.
 */
export type EntryKind = (typeof APPENDED_KINDS)[number] | 'end' | 'cancel' | 'reopen';

/** An entry never changes. Its index is its position in the history, from 0. */
export interface HistoryEntry {
  readonly kind: EntryKind;
  /** The name of the step, wait or signal. It may be empty in an entry that managers append. */
  readonly name: string;
  /** The handler had seen no entry with this index or a higher one when it made the call. */
  readonly seen?: number;
  /** A step's value or error, a note, or in an `end` the signal's value. Opaque to managers. */
  readonly payload?: SerializedValue;
  /** For a failure, a backoff or an `end` with a `code`: what went wrong, in one line. */
  readonly error?: string;
  /** For a step, failure or backoff: how many tries have counted, including this one. */
  readonly tries?: number;
  /** For a step, failure or backoff: how long the body ran in this try. Absent means 0. */
  readonly elapsedMs?: number;
  /**
   * For a backoff: the sum of its step's backoffs so far in milliseconds, without postponements. If it
   * is set, the backoff of a running task ends only when its rate limits and holds allow a start.
   */
  readonly totalDelay?: number;
  /** For children: a hash of their handlers and inputs. For a step: set if a note completes its value. */
  readonly fingerprint?: string;
  /** For a backoff, sleep, wait or children: a cancel does not end it. */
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
  /** For a backoff: the try has not failed, but was postponed. Workers of 0.6.0 never set it. */
  readonly isPostponed?: boolean;
  readonly children?: Children;
}

/** A value of `setCheckpoint`. It is not an entry: it replaces the value with the same name. */
export interface CheckpointValue {
  readonly name: string;
  readonly payload: SerializedValue;
  /** Its place in the history, so that a replay does not write an older value over it. */
  readonly seen: number;
}

/** Stored as a whole or not at all. An attempt sends the next only after this one is stored. */
export interface HistoryWrite<Children> {
  /** Counts the writes of an attempt, from 1. A repeat changes nothing. */
  readonly seq: number;
  readonly entries: readonly EntryWrite<Children>[];
  readonly values: readonly CheckpointValue[];
  /** What the write appends to the task's stream. */
  readonly segments?: readonly Segment[];
}

/** How an attempt ends whose task continues later. */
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
export function describeWaits(
  waits: readonly { readonly kind: WaitKind; readonly name: string }[],
): string {
  const texts = waits
    .slice(0, MAX_DESCRIBED)
    .map(({ kind, name }) => `${WAIT_NOUNS[kind]} ${JSON.stringify(name)}`);
  const more = waits.length - texts.length;
  return texts.join(', ') + (more === 0 ? '' : ` and ${more} more`);
}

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
