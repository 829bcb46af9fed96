import type { SerializedValue } from '../payload.js';

/* The history of a task, from which its handler continues. See docs/decisions/steps.md. */

/** How many steps and waits a handler may call. */
export const MAX_STEPS = 10_000;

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
 * - reopen: a retry has withdrawn the failure, end or cancel at `ref`.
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
  /** For children: a hash of their handlers and inputs. */
  readonly fingerprint?: string;
  /** For a backoff, sleep, wait or children: a cancel does not end it. */
  readonly nonCancellable?: boolean;
  /** For `end` and `reopen`: the index of an earlier entry. */
  readonly ref?: number;
  /** For an `end` that is thrown into the handler. */
  readonly code?: 'signalTimeout' | 'childFailed' | 'cancelled';
}

/** An entry as an attempt sends it. */
export interface EntryWrite<Children> extends Omit<HistoryEntry, 'ref' | 'code'> {
  readonly kind: (typeof APPENDED_KINDS)[number];
  /** For a backoff, sleep or wait: its longest duration in milliseconds. */
  readonly delay?: number;
  /** For a backoff: the task's queue or group waits for `delay`, too. */
  readonly postpone?: 'queue' | 'group';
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
}

/** Consecutive entries and checkpoint values, each from the position that was asked for. */
export interface HistoryPage {
  /** How many entries and values the task has. */
  readonly length: number;
  readonly valueCount: number;
  readonly entries: readonly HistoryEntry[];
  readonly values: readonly CheckpointValue[];
}
