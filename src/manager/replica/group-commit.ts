import type { WriteRequest } from '../../../raft/effects.ts';
import type { SnapshotMeta } from '../../../raft/entry.ts';
import type { WriteSeq } from '../../../raft/ids.ts';
import type { StateChange, Storage } from '../../../storage/storage.ts';
import { Histogram } from '../../metrics/histogram.ts';
import type { Clock } from '../../shared/clock.ts';

/** Changed records of the state, and the log position of the state that contains them. */
export interface StateWrite {
  readonly changes: readonly StateChange[];
  readonly applied: SnapshotMeta;
  /** Whether `applied` is a `verify` entry, at which the stored state is hashed. */
  readonly isCheckpoint?: true;
  /** Must be called when the changes are durable. */
  readonly durable: () => void;
}

export interface GroupCommitHost {
  /** Null if no state write is due. Not called for a batch that installs a snapshot. */
  takeState(): StateWrite | null;
  /** The position up to which the log should be deleted, or null if no compaction is due. */
  takeCompaction(): SnapshotMeta | null;
  /**
   * Called when a batch is durable, including all writes up to `seq`. An argument is null if the
   * batch did not contain that part.
   */
  written(
    seq: WriteSeq | null,
    snapshot: SnapshotMeta | null,
    state: StateWrite | null,
    compacted: SnapshotMeta | null,
  ): void;
  writeStarted(): void;
  /** Called once. Nothing is written after a failed write. */
  writeFailed(error: unknown): void;
}

/**
 * Combines Raft's write requests, changes of the state and a compaction of the log into one synced
 * batch. Only one batch is written at a time, and whatever arrives meanwhile joins the next batch.
 * Nothing is written after a failure (rule R4 in raft/README.md).
 */
export class GroupCommit {
  readonly stats = { writes: 0, entries: 0, entryBytes: 0 };
  readonly seconds = new Histogram(
    'storage_write_duration_seconds',
    'How long synced writes to the data directory took',
    [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10],
  );
  readonly #storage: Storage;
  readonly #clock: Clock;
  readonly #host: GroupCommitHost;
  #queue: WriteRequest[] = [];
  #writing: Promise<void> | null = null;
  #closed = false;
  /** The callers of `forceWrite` that wait for the next batch. */
  readonly #forced: (() => void)[] = [];

  constructor(storage: Storage, clock: Clock, host: GroupCommitHost) {
    this.#storage = storage;
    this.#clock = clock;
    this.#host = host;
  }

  push(request: WriteRequest): void {
    if (!this.#closed) this.#queue.push(request);
  }

  get busy(): boolean {
    return this.#writing !== null;
  }

  /** Makes the next batch reach the disk even if it is empty. Resolves when it is durable. */
  forceWrite(): Promise<void> {
    return new Promise((resolve) => {
      this.#forced.push(resolve);
    });
  }

  /** Starts the next write if none is in progress and there is something to write. */
  startWrite(): void {
    if (this.#closed || this.#writing !== null) return;

    const requests = this.#queue;
    let snapshot: SnapshotMeta | null = null;
    for (const request of requests) if (request.snapshot !== null) snapshot = request.snapshot;
    // A snapshot replaces the state, so changes of the old state must not be written with it.
    const state = snapshot === null ? this.#host.takeState() : null;
    const compact = snapshot === null ? this.#host.takeCompaction() : null;
    const isEmpty = requests.length === 0 && state === null && compact === null;
    if (isEmpty && this.#forced.length === 0) return;

    const forced = this.#forced.splice(0);
    this.#queue = [];
    const seq = requests.at(-1)?.seq ?? null;
    const batch = {
      writes: requests,
      state: state === null ? [] : state.changes,
      applied: state === null ? null : state.applied,
      compact,
      force: forced.length > 0,
    };

    this.#host.writeStarted();
    const startedAt = this.#clock.nowMs();
    this.#writing = this.#storage.write(batch).then(
      () => {
        this.seconds.observe((this.#clock.nowMs() - startedAt) / 1000);
        this.#writing = null;
        for (const resolve of forced) resolve();
        this.#count(requests);
        if (!this.#closed) this.#host.written(seq, snapshot, state, compact);
      },
      (error: unknown) => {
        this.#writing = null;
        const wasOpen = !this.#closed;
        this.#closed = true;
        if (wasOpen) this.#host.writeFailed(error);
      },
    );
  }

  /** Starts no further write. Resolves when the current one has ended. */
  async close(): Promise<void> {
    this.#closed = true;
    this.#queue = [];
    if (this.#writing !== null) await this.#writing;
  }

  #count(requests: readonly WriteRequest[]): void {
    const stats = this.stats;
    stats.writes += 1;
    for (const request of requests) {
      stats.entries += request.entries.length;
      for (const entry of request.entries) stats.entryBytes += entry.data.length;
    }
  }
}
