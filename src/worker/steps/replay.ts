/*
 * Replay. Suppose that a handler charges a card, sleeps for three days, and then ships an order. A
 * running function cannot be stored, so after the sleep the handler runs again from its first line.
 * It must not charge the card a second time.
 *
 * Each task has an append-only *history*, whose order is decided by the Raft log. Attempts append
 * the outcomes of steps and the beginnings of waits. Managers append the ends of waits, and a
 * cancel. From those entries, this file works out what steps.ts must do with each call that the
 * handler makes:
 *
 * - If the call has no entry, it is new. A step runs its body, and a wait is appended to the
 *   history.
 * - If the entry is `step` or `failure`, the call gets the stored value or error, and no body runs.
 * - If the entry is `backoff`, the step waits, and tries again after the `end` entry of that wait.
 * - If the entry is `sleep`, `wait` or `children`, the call waits until an `end` entry refers to
 *   that entry.
 *
 * Retrying the task appends `reopen`, which withdraws an earlier entry. If a step's failure or
 * value is withdrawn, the step is new again and gets all of its tries.
 *
 * - Calls are matched with entries by name and not by position, so a deploy may reorder the calls.
 *   A renamed step must not run again (renamed-steps.ts). If two steps have the same name, the task
 *   fails (`duplicateStep`).
 * - The handler gets an answer only when the answer is stored, and gets answers in the order of the
 *   history (replay-order.ts). So a first run and a replay use the same code, and a race has the
 *   same winner in both.
 * - If the outcome of a step's body was not stored, the body runs again. A step that must run at
 *   most once first records `started`, and will then fail instead of running again.
 *
 * An entry's `seen` says how much of the history the handler had received when it caused that
 * entry.
 *
 * Rules: docs/guides/steps.md. Reasons: docs/decisions/tasks.md#one-history.
 */

import type { HistoryEntry } from '../../model/steps/history.ts';
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { toPrintedNumber } from '../../model/util/json-numbers.ts';
import { decodeValue } from '../../shared/payload.ts';
import type { ParsedInput } from './parsed-input.ts';
import { toUndoName } from './requests.ts';
import type { StoredPart } from './values/restored-values.ts';

/** Hashes of the text of a handler, and of the function of one of its steps. */
interface CodeHashes {
  readonly handler: string;
  readonly body: string;
}

/** The payload of an entry of the kind `note`. */
export type Note =
  /** What the handler's schema made of the input. */
  | { readonly type: 'input'; readonly input: ParsedInput }
  /** The argument of `continueAsNew`. Managers copy it, without its name, into the next history. */
  | { readonly type: 'nextInput'; readonly payload: SerializedValue }
  /** What `getCheckpoint` returned. */
  | { readonly type: 'read'; readonly payload: SerializedValue | null }
  /**
   * The read with this number began a cursor's loop (checkpoints.ts). If `payload` is present, the
   * loop has ended with that value.
   */
  | { readonly type: 'cursor'; readonly read: number; readonly payload?: SerializedValue | null }
  /** The handler went on after its suspension, having awaited something else for this long. */
  | { readonly type: 'awaited'; readonly ms: number }
  /** `runChildren` was called with an empty list. */
  | { readonly type: 'noChildren' }
  /** The handler failed outside its steps, so its next run reads the checkpoints anew. */
  | { readonly type: 'restart' }
  /** The body of an at-most-once step is about to run, or has not run after all. */
  | { readonly type: 'started' | 'notStarted' }
  /**
   * The run has timed out. That is a failed try of these steps, unless they still get an outcome.
   */
  | { readonly type: 'timedOut'; readonly steps: readonly string[] }
  /**
   * These steps were open when the handler first got the cancel at `index`. `isPartial` says that
   * the handler had yet to reach the step that a lost run may have begun, so more notes can follow.
   */
  | {
      readonly type: 'openAtCancel';
      readonly index: number;
      readonly steps: readonly string[];
      readonly isPartial?: true;
    }
  /** The parts that JSON cannot hold, of the value that the step with this name stores next. */
  | { readonly type: 'parts'; readonly parts: readonly StoredPart[] }
  /** From managers: the backoff at the entry's `ref` waits for a long limit or hold (HELD_NOTE). */
  | { readonly type: 'held' }
  /** The chunks of the steps that have failed before this index are withdrawn from the stream. */
  | { readonly type: 'failuresReset'; readonly before: number }
  /** The handler has had time to call the finished step with this name, and has not called it. */
  | { readonly type: 'missed' }
  /** The step with this name was among the last of a run that threw (failed-runs.ts). */
  | ({ readonly type: 'threwAfter' } & CodeHashes)
  /** The step with this name has long waited for its turn. The entry's `error` is for an alert. */
  | { readonly type: 'stalled' }
  /** Every body that has begun has a stored outcome. */
  | { readonly type: 'idle' }
  /** The handler has logged up to the entry's `seen`. */
  | { readonly type: 'logged' };

/**
 * The `fingerprint` of a step whose value has a `parts` note. The note alone proves nothing,
 * because a worker may be lost after storing the note and before storing the value.
 */
export const HAS_PARTS = 'parts';
/**
 * The `fingerprint` of an `undoable` entry whose step began while another call was open, and of the
 * outcome of a step that was open together with another step. A space joins it to HAS_PARTS.
 */
export const IS_PARALLEL = 'parallel';
/** The `fingerprint` of the `undoable` entry of an irreversible step. */
export const IS_IRREVERSIBLE = 'irreversible';

export interface Undoable {
  /** Says in which order the steps began. */
  readonly index: number;
  /** The key of the step that runs the `undo`. */
  readonly undoKey: string;
  readonly isParallel: boolean;
  readonly isIrreversible: boolean;
}

export type CallKind = 'step' | 'sleep' | 'wait' | 'children';

/** What the history says about one step or wait. */
export interface StoredCall {
  readonly key: string;
  readonly name: string;
  readonly kind: CallKind;
  /** For children, a hash of their handlers and inputs, which a replay must match. */
  readonly fingerprint: string | undefined;
  readonly nonCancellable: boolean;
  /** The index and the `seen` of the call's first entry. */
  readonly index: number;
  readonly seen: number;
  /** The greatest `seen` of the `begin` entries before that entry, or -1. */
  readonly begun: number;
  /** Whether the step's outcome has the mark IS_PARALLEL. */
  isParallel?: boolean;
  /** The tries of a step that have counted. */
  tries: number;
  isInBackoff: boolean;
  /**
   * These three fields describe the step's last backoff: the sum of all delays so far, whether the
   * try was postponed and so did not count, and whether the backoff has a HELD_NOTE.
   */
  totalDelay?: number | undefined;
  isPostponed?: boolean;
  isHeld?: boolean;
  parts?: readonly StoredPart[] | undefined;
  outcome: { readonly entry: HistoryEntry; readonly index: number } | null;
}

/** Waits for a signal may repeat its name, and are told apart by their number, from 0. */
export const toKey = (name: string, occurrence: number | null = null): string =>
  `${occurrence ?? ''}:${name}`;

/** A task's history, indexed by what a handler asks for. Pure. */
export class Replay {
  readonly calls = new Map<string, StoredCall>();
  /** The answers that earlier runs got from `getCheckpoint`, by name and in order. */
  readonly reads = new Map<string, (SerializedValue | null)[]>();
  /**
   * The cursors whose loop has not ended, with the number of the read that gets the latest value.
   */
  readonly cursors = new Map<string, number>();
  /** The names of the at-most-once steps whose try may have begun, and has no stored end. */
  readonly startedSteps = new Set<string>();
  /** The names of the steps whose outcome a retry has withdrawn. */
  readonly withdrawnSteps = new Set<string>();
  /** The names of the steps with a `missed` note. */
  readonly missedSteps = new Set<string>();
  /** The `threwAfter` notes, by the names of their steps. */
  readonly stepsBeforeErrors = new Map<string, CodeHashes>();
  /** The names of the steps whose last try has timed out, and has not been counted yet. */
  readonly timedOutSteps = new Set<string>();
  /**
   * The stored error, if the handler has read a part of a step's value that JSON could not hold.
   * Every run fails with that error until the task is retried.
   */
  lostPartError: SerializedValue | null = null;
  /**
   * The index of the last `restart` or `cursor` note, or -1. After such a note, the handler may
   * skip earlier steps even though no deploy has changed its code.
   */
  restartIndex = -1;
  /** The names of the steps that were open at a cancel, by the index of that cancel. */
  readonly openAtCancel = new Map<number, Set<string>>();
  /** The index of the cancel whose note has `isPartial`, or -1. */
  partialCancelIndex = -1;
  readonly #parts = new Map<string, readonly StoredPart[]>();
  /** The steps and children with an `undo` that have begun since the last irreversible step, by name. */
  readonly undoable = new Map<string, Undoable>();
  /** The indexes of the `irreversible` entries, by the names of their steps. */
  readonly irreversibleStarts = new Map<string, number>();
  /** The index of the last `irreversibleDone` entry, or -1. */
  #irreversibleIndex = -1;
  /** The irreversible steps that have succeeded, and the names that they have taken from `undoable`. */
  readonly #keptNames = new Set<string>();
  /** The indexes of the entries that have started children, by name. */
  readonly childrenIndexes = new Map<string, number>();
  /** Whether the managers have started this run only to undo the task (undos.ts). */
  isUndoRun = false;
  /** The longest known await outside the steps, in milliseconds, or 0. */
  awaitedMs = 0;
  input: ParsedInput | null = null;
  /** The input with which `continueAsNew` has begun this history, or null. */
  continuedWith: SerializedValue | null = null;
  /** The index of the last note with an input for the next history. */
  nextInputIndex = -1;
  cancelIndex: number | null = null;
  /** The greatest `seen` of all entries, or -1. */
  seen = -1;
  /** The greatest `seen` of the `begin` entries that are in force, or -1. */
  #begun = -1;
  /** Like `#begun`, but it ignores the entries after a cancel. */
  #begunBeforeCancel = -1;
  /** By the index of the entry that began the wait. */
  readonly #waits = new Map<number, StoredCall>();
  readonly #waitCounts = new Map<string, number>();
  /** The indexes of the outcomes that were stored before this run. */
  readonly #outcomeIndexes = new Set<number>();
  /** The failed steps whose chunks may still be in the stream, with the index of each failure. */
  readonly #failuresToReset = new Map<string, number>();

  constructor(entries: readonly HistoryEntry[]) {
    const withdrawn = new Set<number | undefined>();
    for (const { kind, ref } of entries) {
      if (kind === 'reopen') withdrawn.add(ref);
    }
    entries.forEach((entry, index) => {
      if (!withdrawn.has(index)) {
        this.add(entry, index);
      } else if (entry.kind === 'failure' || entry.kind === 'step') {
        this.calls.delete(toKey(entry.name));
        this.withdrawnSteps.add(entry.name);
        this.#endTry(entry.name);
      }
    });

    for (const { outcome } of this.calls.values()) {
      if (outcome !== null) this.#outcomeIndexes.add(outcome.index);
    }
  }

  /** Whether the managers know that the task has an irreversible step. */
  get hasIrreversibleStep(): boolean {
    return this.irreversibleStarts.size > 0;
  }

  /** Whether an outcome from before this run has an index with `from <= index < to`. */
  hasOutcomeBetween(from: number, to: number): boolean {
    for (let index = from; index < to; index++) {
      if (this.#outcomeIndexes.has(index)) return true;
    }
    return false;
  }

  /**
   * Whether a step that was called after `seen` entries may have started. A body runs only after a
   * `begin` entry with at least that `seen` is stored (step-bodies.ts).
   */
  hasBegun(seen: number, isCancellable: boolean): boolean {
    return (isCancellable ? this.#begunBeforeCancel : this.#begun) >= seen;
  }

  /**
   * Whether the step may have been running when an earlier run got the cancel. The handler must
   * learn the outcome of such a step, even if a busy limiter now delays the call beyond the cancel.
   */
  hadBegunAtCancel(name: string): boolean {
    const noted = this.cancelIndex === null ? undefined : this.openAtCancel.get(this.cancelIndex);
    return noted?.has(name) === true;
  }

  /** Returns all the steps that count as open at the cancel with this index. */
  addOpenAtCancel(index: number, steps: readonly string[]): string[] {
    const noted = this.openAtCancel.getOrInsertComputed(index, () => new Set<string>());
    for (const step of steps) noted.add(step);
    return [...noted];
  }

  /** Whether the step or children had begun when an irreversible step succeeded, and so stay. */
  isKept(name: string): boolean {
    const outcome = this.calls.get(toKey(name))?.outcome;
    return (
      this.#keptNames.has(name) || (outcome != null && outcome.index < this.#irreversibleIndex)
    );
  }

  /** The steps that have failed for good before this index, and may still have chunks. */
  listFailuresToReset(before: number): string[] {
    return [...this.#failuresToReset].flatMap(([name, index]) => (index < before ? name : []));
  }

  /** Indexes the next entry of the history. Returns the call that may now proceed, or null. */
  add(entry: HistoryEntry, index: number): StoredCall | null {
    const { kind, name, seen = -1 } = entry;
    this.seen = Math.max(this.seen, seen);

    switch (kind) {
      case 'begin':
        this.#setBegun(Math.max(this.#begun, seen));
        return null;
      case 'step':
      case 'failure':
        return this.#addStepOutcome(entry, index);
      case 'backoff':
        return this.#addBackoff(entry, index);
      case 'sleep':
      case 'children':
        if (kind === 'children') this.childrenIndexes.set(name, index);
        this.#waits.set(index, this.#getOrAddCall(kind, entry, index));
        return null;
      case 'wait': {
        const count = this.#waitCounts.get(name) ?? 0;
        this.#waitCounts.set(name, count + 1);
        this.#waits.set(index, this.#getOrAddCall(kind, entry, index, count));
        return null;
      }
      case 'end': {
        const call = this.#waits.get(entry.ref as number) as StoredCall;
        call.isInBackoff = false;
        // For a step, this ends a backoff. A `code`, such as `cancelled`, ends the step itself.
        const allowsNextTry = call.kind === 'step' && entry.code === undefined;
        if (!allowsNextTry) call.outcome = { entry, index };
        return call;
      }
      case 'cancel':
        this.cancelIndex ??= index;
        return null;
      case 'note':
        return this.#addNote(entry, index);
      case 'undoable':
        this.#addUndoable(entry, index);
        return null;
      case 'irreversible':
        this.irreversibleStarts.set(name, index);
        return null;
      case 'irreversibleDone':
        this.#irreversibleIndex = index;
        for (const kept of [name, ...this.undoable.keys()]) this.#keptNames.add(kept);
        this.undoable.clear();
        return null;
      case 'undoing':
        this.isUndoRun = true;
        this.#forgetUnfinishedUndos();
        return null;
      case 'undone':
      case 'reopen':
        return null;
    }
  }

  #addUndoable({ name, fingerprint }: HistoryEntry, entryIndex: number): void {
    // If a deploy has added the `undo` to a finished step, the entry comes after later steps.
    const index = this.calls.get(toKey(name))?.outcome?.index ?? entryIndex;
    this.undoable.set(name, {
      index,
      undoKey: toKey(toUndoName(name)),
      isParallel: fingerprint === IS_PARALLEL,
      isIrreversible: fingerprint === IS_IRREVERSIBLE,
    });
  }

  /**
   * An `undo` may have been tried before the undoing (solo-steps.ts). It must begin anew, because the
   * managers will neither end its backoff nor withdraw its failure.
   */
  #forgetUnfinishedUndos(): void {
    for (const { undoKey } of this.undoable.values()) {
      if (this.calls.get(undoKey)?.outcome?.entry.kind !== 'step') this.calls.delete(undoKey);
    }
  }

  #addStepOutcome(entry: HistoryEntry, index: number): StoredCall {
    this.#endTry(entry.name);
    const call = this.#getOrAddCall('step', entry, index);

    // A step fails after it has succeeded if the handler reads a part that its value has lost.
    const failsAfterSuccess = entry.kind === 'failure' && call.outcome?.entry.kind === 'step';
    if (failsAfterSuccess) this.lostPartError = entry.payload ?? null;

    // Somebody who stops an answer keeps its text, even if a step that cleans up emits something.
    const isCancelled = this.cancelIndex !== null && !call.nonCancellable;
    if (entry.kind === 'failure' && !isCancelled) this.#failuresToReset.set(entry.name, index);

    if (entry.fingerprint?.endsWith(IS_PARALLEL)) call.isParallel = true;
    if (entry.fingerprint?.startsWith(HAS_PARTS)) call.parts = this.#parts.get(entry.name);
    call.outcome = { entry, index };
    return call;
  }

  #addBackoff(entry: HistoryEntry, index: number): StoredCall {
    this.#endTry(entry.name);
    const call = this.#getOrAddCall('step', entry, index);
    this.#waits.set(index, call);

    const { tries = 0 } = entry;
    call.totalDelay = entry.totalDelay;
    call.isPostponed = tries === call.tries;
    call.isHeld = false;
    call.tries = tries;
    call.isInBackoff = true;
    return call;
  }

  #endTry(name: string): void {
    this.startedSteps.delete(name);
    this.timedOutSteps.delete(name);
  }

  #addNote(entry: HistoryEntry, index: number): StoredCall | null {
    // A note has no bigints, and 0.13.0 has written a large double in digits.
    const note = decodeValue(entry.payload as SerializedValue, toPrintedNumber) as Note;
    const { name } = entry;
    switch (note.type) {
      case 'noChildren':
        return Object.assign(this.#getOrAddCall('children', entry, index), {
          outcome: { entry, index },
        });
      case 'input':
        this.input = note.input;
        return null;
      case 'nextInput':
        // Without a name, the note is the managers' copy from the previous history.
        if (name === '') this.continuedWith = note.payload;
        else this.nextInputIndex = index;
        return null;
      case 'read':
        this.#addRead(name, note.payload);
        return null;
      case 'cursor':
        this.restartIndex = index;
        this.#addCursor(name, note);
        return null;
      case 'restart':
        this.restartIndex = index;
        this.reads.clear();
        this.cursors.clear();
        return null;
      case 'awaited':
        this.awaitedMs = Math.max(this.awaitedMs, note.ms);
        return null;
      case 'started':
        this.startedSteps.add(name);
        return null;
      case 'notStarted':
        this.startedSteps.delete(name);
        return null;
      case 'timedOut':
        for (const step of note.steps) this.timedOutSteps.add(step);
        return null;
      case 'openAtCancel':
        this.addOpenAtCancel(note.index, note.steps);
        if (note.isPartial) this.partialCancelIndex = note.index;
        return null;
      case 'parts':
        this.#parts.set(name, note.parts);
        return null;
      case 'held':
        (this.#waits.get(entry.ref as number) as StoredCall).isHeld = true;
        return null;
      case 'failuresReset':
        for (const step of this.listFailuresToReset(note.before))
          this.#failuresToReset.delete(step);
        return null;
      case 'missed':
        this.missedSteps.add(name);
        return null;
      case 'threwAfter':
        this.stepsBeforeErrors.set(name, note);
        return null;
      case 'idle':
        this.#setBegun(-1);
        return null;
      case 'stalled':
        return null;
      case 'logged':
        // This note only carries a `seen`, which `add` has counted.
        return null;
      default:
        // A new kind of note does not compile until it has a case. This must not throw, because
        // during an upgrade the history can contain notes that a newer worker has written.
        note satisfies never;
        return null;
    }
  }

  #addRead(name: string, payload: SerializedValue | null): void {
    this.reads.getOrInsertComputed(name, () => []).push(payload);
  }

  #addCursor(name: string, { read, payload }: Extract<Note, { type: 'cursor' }>): void {
    if (payload === undefined) {
      this.cursors.set(name, read);
    } else {
      this.cursors.delete(name);
      this.reads.get(name)?.splice(read, 1, payload);
    }
  }

  #setBegun(seen: number): void {
    this.#begun = seen;
    if (this.cancelIndex === null) this.#begunBeforeCancel = seen;
  }

  #getOrAddCall(
    kind: CallKind,
    entry: HistoryEntry,
    index: number,
    occurrence: number | null = null,
  ): StoredCall {
    const key = toKey(entry.name, occurrence);
    const { fingerprint, nonCancellable = false, seen = 0 } = entry;
    return this.calls.getOrInsertComputed(key, () => ({
      key,
      name: entry.name,
      kind,
      fingerprint,
      nonCancellable,
      index,
      seen,
      begun: this.#begun,
      tries: 0,
      isInBackoff: false,
      outcome: null,
    }));
  }
}
