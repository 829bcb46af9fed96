import { decodeConfiguration } from '../../../raft/codec.js';
import type { Configuration, Entry, SnapshotMeta } from '../../../raft/entry.js';
import type { LogIndex, Term } from '../../../raft/ids.js';
import { dirtyCount, markDurable, takeChanges } from '../../cluster/state/dirty-set.js';
import type { ClusterState } from '../../cluster/state/state.js';
import { getTextBudget, hasLargeBacklog } from '../../cluster/state/usage.js';
import type { Clock } from '../../shared/clock.js';
import { fraction, type Random } from '../../shared/random.js';
import { toFatalError } from '../shared/fatal-error.js';
import { SLICE_MS } from '../shared/work-queue.js';
import type { StateWrite } from './group-commit.js';
import { type AppliedLog, LogCompaction } from './log-compaction.js';

/** If more tasks have changed, they are written without waiting for flushIntervalMs. */
const MAX_DIRTY = 30_000;
/**
 * The same limit while the backlog grows. It is lower, because encoding these tasks blocks the
 * event loop. If tasks finish as fast as they arrive, waiting pays off: most finish before they are
 * ever written as pending.
 */
const MAX_BACKLOG = 6000;
/** The same for payloads, which stay in memory until they are written. */
const MAX_UNWRITTEN_BYTES = 4 << 20;
const MAX_UNWRITTEN_RECORDS = 10_000;
/**
 * The limit for payloads, new texts and finished tasks together on the only voter. A write is copied four times
 * on its way, and the allocator keeps the memory of the largest one in each thread.
 */
const MAX_LONE_WRITE_BYTES = 1 << 20;
/** With peers, finished tasks have a limit of their own, so that payloads keep their larger writes. */
const MAX_FINISHED_BYTES = 1.5 * (1 << 20);
/** The limit for the dropped texts that a write has to read back. */
const MAX_DIRTY_TEXT_BYTES = 8 << 20;
/** The most of those that it reads at once, for the packs that have changed during its slices. */
const MAX_LATE_TEXT_BYTES = 1 << 20;
const PACKS_PER_SLICE = 4;

/** Whether `apply` must wait for a write, which is then due, to keep the texts in memory bounded. */
export const hasTooManyTexts = (state: ClusterState): boolean =>
  state.tasks.texts.heldBytes > getTextBudget(state) ||
  state.tasks.dirtyTextBytes > 2 * MAX_DIRTY_TEXT_BYTES;

/** A random factor between 2/3 and 1. */
const randomShare = (random: Random): number => (2 + fraction(random)) / 3;

interface Waiter {
  readonly index: LogIndex;
  readonly resolve: () => void;
  readonly reject: (error: Error) => void;
}

/**
 * Decides when changes of the state are written to disk: at most `flushIntervalMs` after the first
 * of them. The log has them meanwhile, and a task that starts and finishes in between is written
 * only once.
 *
 * All managers apply the same entries at the same time. Each uses a random share of its limits, or
 * all would block to encode their changes at once, and no quorum would be left to commit new
 * entries.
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
  /** The share of both limits that counts until the next write. */
  #share: number;
  readonly #logCompaction: LogCompaction;
  /** When the first unwritten change was applied; null if all are written. */
  #firstUnwrittenAt: number | null = null;
  #urgent = false;
  /** How many packs that were dirty when the write became due remain to encode. Null until then. */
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
    this.#share = randomShare(random);
    this.#flushIntervalMs = flushIntervalMs;
    this.#logCompaction = new LogCompaction(logRetentionBytes);
    this.durable = applied;
    this.#configuration = applied.configuration;
    this.#changedIndex = applied.index;
    this.#logCompaction.resume(log);
  }

  get clean(): boolean {
    return this.#firstUnwrittenAt === null && this.#checkpoints.length === 0;
  }

  applied(entry: Entry): void {
    if (entry.kind === 'configuration') this.#configuration = decodeConfiguration(entry.data);
    this.#logCompaction.applied(entry, this.#configuration);
    if (entry.kind === 'noop') return;
    this.#changedIndex = entry.index;
    this.#firstUnwrittenAt ??= this.#clock.nowMs();
  }

  /** Returns the changes to write now, or null if no write is due. */
  take(state: ClusterState, index: LogIndex, term: Term): StateWrite | null {
    const checkpoint = this.#checkpoints.shift();
    if (checkpoint !== undefined) return checkpoint;
    if (this.#firstUnwrittenAt === null || this.#needsCheckpoint) return null;
    const due =
      this.#urgent ||
      this.#clock.nowMs() - this.#firstUnwrittenAt >= this.#flushIntervalMs * this.#share ||
      this.#overBudget(state);
    if (this.#packsToEncode === null && !due) return null;
    // This cannot put the write off for ever, because `hasTooManyTexts` then holds `apply`.
    const lateBytes = state.tasks.dirtyTextBytes - this.#countedTextBytes;
    if (this.#packsToEncode === null || lateBytes > MAX_LATE_TEXT_BYTES) {
      this.#countedTextBytes = state.tasks.dirtyTextBytes;
      this.#packsToEncode = state.tasks.dirtyPacks;
      this.encodeSlice(state);
    }
    return this.#packsToEncode > 0 ? null : this.#takeChanges(state, index, term);
  }

  /** Asks for a write of the state exactly as it is now. Apply must wait for `takeCheckpoint`. */
  requestCheckpoint(): void {
    this.#needsCheckpoint = true;
  }

  /**
   * Encodes a slice of a requested checkpoint. With the last one `needsCheckpoint` ends, which
   * does not wait for the disk.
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
    this.#share = randomShare(this.#random);
    return {
      changes,
      applied: { index, term, configuration: this.#configuration },
      durable: () => markDurable(state, writeSeq),
    };
  }

  /** Encodes more tasks for a write that is due. Returns whether there were any. */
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
    const bytes = state.payloads.unflushedBytes + state.finished.addedBytes + textBytes;
    return (
      textBytes > (getTextBudget(state) / 2) * this.#share ||
      state.tasks.dirtyTextBytes > MAX_DIRTY_TEXT_BYTES * this.#share ||
      (this.#configuration.voters.length === 1 && bytes > MAX_LONE_WRITE_BYTES) ||
      state.finished.addedBytes > MAX_FINISHED_BYTES * this.#share ||
      state.payloads.unflushedBytes > MAX_UNWRITTEN_BYTES * this.#share ||
      state.payloads.dirtyCount > MAX_UNWRITTEN_RECORDS * this.#share ||
      unfinished + finished > MAX_DIRTY * this.#share ||
      (unfinished > MAX_BACKLOG * this.#share && finished * 2 < unfinished)
    );
  }

  compaction(streaming: boolean): SnapshotMeta | null {
    return this.#logCompaction.due(this.durable, streaming);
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
    let kept = 0;
    for (const waiter of this.#waiters) {
      if (waiter.index <= this.durable.index) waiter.resolve();
      else this.#waiters[kept++] = waiter;
    }
    this.#waiters.length = kept;
    if (kept > 0) this.#urgent = true;
  }
}
