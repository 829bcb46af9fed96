/*
 * `apply` changes the state only in memory. This file writes those changes in three steps:
 *
 * 1. A write becomes due, because the changes are old enough or exceed one of the limits below.
 * 2. The changed packs (records with several tasks each) are encoded in slices, between other work.
 * 3. `take` hands the changes to the next synced batch, and `written` reports them as durable.
 *
 * The *texts* of a task are its input, labels and headers. With a large backlog, they are dropped
 * from memory once they are on disk. A *checkpoint* is a write of the state at exactly one log
 * entry, which lets the managers compare their states (verifier.ts).
 */
import { decodeConfiguration } from '../../../raft/codec.ts';
import type { Configuration, Entry, SnapshotMeta } from '../../../raft/entry.ts';
import type { LogIndex, Term } from '../../../raft/ids.ts';
import { dirtyCount, markDurable, takeChanges } from '../../cluster/state/dirty-set.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { getTextBudget, hasLargeBacklog } from '../../cluster/state/usage.ts';
import type { Clock } from '../../shared/clock.ts';
import { fraction, type Random } from '../../shared/random.ts';
import { SLICE_MS } from '../overload/work-queue.ts';
import { toFatalError } from '../shared/fatal-error.ts';
import type { StateWrite } from './group-commit.ts';
import { type AppliedLog, LogCompaction } from './log-compaction.ts';

/**
 * If more than this many tasks have changed, they are written without waiting for flushIntervalMs.
 */
const MAX_DIRTY = 30_000;
/**
 * The same limit while the backlog grows. It is lower, because encoding these tasks blocks the
 * event loop. If tasks finish as fast as they arrive, waiting pays off: most finish before they are
 * ever written as pending.
 */
const MAX_BACKLOG = 6000;
/** The corresponding limits for payloads, which stay in memory until they are written. */
const MAX_UNWRITTEN_BYTES = 4 << 20;
const MAX_UNWRITTEN_RECORDS = 10_000;
/**
 * If this manager is the only voter, a write is due when payloads, new texts and finished tasks
 * together exceed this size. A write is copied four times on its way to the disk, and in each
 * thread the allocator keeps as much memory as the largest write needed.
 */
const MAX_LONE_WRITE_BYTES = 1 << 20;
/**
 * On a manager with peers, finished tasks have this separate limit, so that payloads can still be
 * written in larger batches.
 */
const MAX_FINISHED_BYTES = 1.5 * (1 << 20);
/**
 * The limit for new or retried tasks with long arguments. Without it, the retry of an array of 2,000
 * such tasks would become one write of 160 MB, for which the log would have to wait.
 */
const MAX_LARGE_TASK_BYTES = 16 << 20;
/**
 * To encode a changed pack, a write must read back the texts that were dropped from memory. A write
 * is due when those texts exceed this size.
 */
const MAX_DIRTY_TEXT_BYTES = 8 << 20;
/**
 * Packs can change while a write is being encoded in slices. If the dropped texts of those packs
 * exceed this size, the packs are encoded in slices too, instead of all at once.
 */
const MAX_LATE_TEXT_BYTES = 1 << 20;
const PACKS_PER_SLICE = 4;

/**
 * Returns whether `apply` must wait for a write, in order to limit the memory that texts take.
 * Whenever this is true, a write is already due.
 */
export const hasTooManyTexts = (state: ClusterState): boolean =>
  state.tasks.texts.heldBytes > getTextBudget(state) ||
  state.tasks.dirtyTextBytes > 2 * MAX_DIRTY_TEXT_BYTES;

/** A random factor between 2/3 and 1. */
const drawLimitFactor = (random: Random): number => (2 + fraction(random)) / 3;

interface Waiter {
  readonly index: LogIndex;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/**
 * Decides when changes of the state are written to disk, which is at most `flushIntervalMs` after
 * the first unwritten change. Until then the changes are safe in the log. Thanks to the delay, a
 * task that starts and finishes between two writes is written only once.
 *
 * All managers apply the same entries at the same time, so each manager scales its limits by a
 * random factor. Otherwise all managers would block at the same moment to encode their changes, and
 * no quorum would be left to commit new entries.
 */
export class StateWriter {
  /** The log position of the persisted state. */
  durable: SnapshotMeta;
  /** The configuration at the position of the state in memory. */
  #configuration: Configuration;
  /** The last applied entry that needs a write. Noops may have been applied after it. */
  #changedIndex: LogIndex;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #flushIntervalMs: number;
  /** The random factor that scales the interval and the size limits until the next write. */
  #limitFactor: number;
  readonly #logCompaction: LogCompaction;
  /** When the first unwritten change was applied; null if all are written. */
  #firstUnwrittenAt: number | null = null;
  /** Makes the next write due at once, because somebody is waiting for it. */
  #urgent = false;
  /**
   * Of the packs that were dirty when the write became due, how many still have to be encoded. Null
   * while no write is due.
   */
  #packsToEncode: number | null = null;
  /** `dirtyTextBytes` when `#packsToEncode` was counted. */
  #countedTextBytes = 0;
  /** Set from `requestCheckpoint` until its changes are taken. */
  #needsCheckpoint = false;
  /** Checkpoints that wait for the disk. They are written in order, before any later change. */
  readonly #checkpoints: StateWrite[] = [];
  readonly #waiters: Waiter[] = [];

  constructor(
    clock: Clock,
    random: Random,
    flushIntervalMs: number,
    logRetentionBytes: number,
    applied: SnapshotMeta,
    log: AppliedLog = { base: applied, configurations: [], logSizes: [] },
  ) {
    this.#clock = clock;
    this.#random = random;
    this.#limitFactor = drawLimitFactor(random);
    this.#flushIntervalMs = flushIntervalMs;
    this.#logCompaction = new LogCompaction(logRetentionBytes);
    this.durable = applied;
    this.#configuration = applied.configuration;
    this.#changedIndex = applied.index;
    this.#logCompaction.resume(log);
  }

  /** Whether all changes have been taken for writing. The last write may not be durable yet. */
  get clean(): boolean {
    return this.#firstUnwrittenAt === null && this.#checkpoints.length === 0;
  }

  /** Called for each entry that is applied. */
  applied(entry: Entry): void {
    if (entry.kind === 'configuration') this.#configuration = decodeConfiguration(entry.data);
    this.#logCompaction.applied(entry, this.#configuration);
    if (entry.kind === 'noop') return;
    this.#changedIndex = entry.index;
    this.#firstUnwrittenAt ??= this.#clock.nowMs();
  }

  /**
   * Returns the changes to write now. Returns null if no write is due, or if the packs of a due
   * write are still being encoded.
   */
  take(state: ClusterState, index: LogIndex, term: Term): StateWrite | null {
    const checkpoint = this.#checkpoints.shift();
    if (checkpoint !== undefined) return checkpoint;
    if (this.#firstUnwrittenAt === null || this.#needsCheckpoint) return null;

    const due =
      this.#urgent ||
      this.#clock.nowMs() - this.#firstUnwrittenAt >= this.#flushIntervalMs * this.#limitFactor ||
      this.#overBudget(state);
    const isEncoding = this.#packsToEncode !== null;
    if (!isEncoding && !due) return null;

    const remainingPacks = this.#ensureEncoding(state);
    return remainingPacks > 0 ? null : this.#takeChanges(state, index, term);
  }

  /** Begins to encode a due write, unless that has begun. Returns how many packs remain. */
  #ensureEncoding(state: ClusterState): number {
    // If many more texts have become dirty during the slices, count the packs again. That cannot
    // postpone the write for ever, because `hasTooManyTexts` will eventually pause `apply`.
    const lateBytes = state.tasks.dirtyTextBytes - this.#countedTextBytes;
    if (this.#packsToEncode === null || lateBytes > MAX_LATE_TEXT_BYTES) {
      this.#countedTextBytes = state.tasks.dirtyTextBytes;
      this.#packsToEncode = state.tasks.dirtyPacks;
      this.encodeSlice(state);
    }

    return this.#packsToEncode;
  }

  /** Asks for a write of the state exactly as it is now. Apply must wait for `takeCheckpoint`. */
  requestCheckpoint(): void {
    this.#needsCheckpoint = true;
  }

  /**
   * Encodes one slice of a requested checkpoint. After the last slice, `needsCheckpoint` becomes
   * false, so `apply` can continue before the checkpoint is on disk.
   */
  takeCheckpoint(state: ClusterState, index: LogIndex, term: Term): void {
    this.#packsToEncode = state.tasks.dirtyPacks;
    this.encodeSlice(state);
    if (this.#packsToEncode > 0) return;
    this.#needsCheckpoint = false;
    this.#checkpoints.push({ ...this.#takeChanges(state, index, term), isCheckpoint: true });
  }

  get needsCheckpoint(): boolean {
    return this.#needsCheckpoint;
  }

  #takeChanges(state: ClusterState, index: LogIndex, term: Term): StateWrite {
    this.#packsToEncode = null;
    const { changes, writeSeq } = this.#encode(() => takeChanges(state));

    this.#firstUnwrittenAt = null;
    this.#urgent = false;
    this.#limitFactor = drawLimitFactor(this.#random);
    return {
      changes,
      applied: { index, term, configuration: this.#configuration },
      durable: () => markDurable(state, writeSeq),
    };
  }

  /**
   * Encodes more packs for a write that is due, and lowers `#packsToEncode`, possibly below 0.
   * Returns whether there were any.
   */
  encodeSlice({ tasks }: ClusterState): boolean {
    if (this.#packsToEncode === null || this.#packsToEncode <= 0) return false;

    const deadline = this.#clock.nowMs() + SLICE_MS;
    do {
      this.#encode(() => tasks.encodeDirty(PACKS_PER_SLICE));
      this.#packsToEncode -= PACKS_PER_SLICE;
    } while (this.#packsToEncode > 0 && this.#clock.nowMs() < deadline);
    return true;
  }

  /** Throws a FatalError that names the entries whose changes are not written yet. */
  #encode<T>(work: () => T): T {
    try {
      return work();
    } catch (error) {
      const what = `the state cannot be written after log entries ${this.durable.index + 1} to ${this.#changedIndex}`;
      throw toFatalError('stateEncodingFailed', what, error);
    }
  }

  #overBudget(state: ClusterState): boolean {
    const { unfinished, finished } = dirtyCount(state);
    const textBytes = hasLargeBacklog(state) ? state.tasks.texts.heldBytes : 0;
    const writeBytes = state.payloads.unflushedBytes + state.finished.addedBytes + textBytes;

    const factor = this.#limitFactor;

    const hasManyTexts =
      textBytes > (getTextBudget(state) / 2) * factor ||
      state.tasks.dirtyTextBytes > MAX_DIRTY_TEXT_BYTES * factor;
    const hasManyPayloads =
      state.payloads.unflushedBytes > MAX_UNWRITTEN_BYTES * factor ||
      state.payloads.dirtyCount > MAX_UNWRITTEN_RECORDS * factor;
    const hasManyTasks =
      state.finished.addedBytes > MAX_FINISHED_BYTES * factor ||
      state.tasks.addedLargeBytes > MAX_LARGE_TASK_BYTES * factor ||
      unfinished + finished > MAX_DIRTY * factor;
    const isBacklogGrowing = unfinished > MAX_BACKLOG * factor && finished * 2 < unfinished;
    const isLargeLoneWrite =
      this.#configuration.voters.length === 1 && writeBytes > MAX_LONE_WRITE_BYTES;

    return hasManyTexts || hasManyPayloads || hasManyTasks || isBacklogGrowing || isLargeLoneWrite;
  }

  /** How far to compact the log now, if at all. `streaming`: a snapshot is being sent to a peer. */
  compaction(streaming: boolean): SnapshotMeta | null {
    return this.#logCompaction.due(this.durable, streaming);
  }

  requestCompaction(position: SnapshotMeta): void {
    this.#logCompaction.request(position);
  }

  written(write: StateWrite): void {
    write.durable();
    this.durable = write.applied;
    this.#resolveWaiters();
  }

  /** The state was replaced by the snapshot `meta`, which is durable. */
  replaced(meta: SnapshotMeta): void {
    this.durable = meta;
    this.#configuration = meta.configuration;
    this.#changedIndex = meta.index;
    this.#needsCheckpoint = false;
    this.#checkpoints.length = 0;
    this.#packsToEncode = null;
    this.#firstUnwrittenAt = null;
    this.#logCompaction.begin(meta);
    this.#resolveWaiters();
  }

  /** Makes the next write due at once. */
  writeSoon(): void {
    this.#urgent = true;
  }

  /** Resolves when everything applied before the call is in the persisted state. */
  wait(): Promise<void> {
    if (this.durable.index >= this.#changedIndex) return Promise.resolve();
    return new Promise((resolve, reject) => {
      this.#waiters.push({ index: this.#changedIndex, resolve, reject });
      this.#urgent = true;
    });
  }

  rejectAll(error: Error): void {
    for (const waiter of this.#waiters.splice(0)) waiter.reject(error);
  }

  #resolveWaiters(): void {
    for (const waiter of this.#waiters.splice(0)) {
      if (waiter.index <= this.durable.index) waiter.resolve();
      else this.#waiters.push(waiter);
    }
    // The remaining callers wait for changes that came after this write was taken.
    if (this.#waiters.length > 0) this.#urgent = true;
  }
}
