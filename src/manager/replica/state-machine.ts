import Denque from 'denque';
import type { Entry, SnapshotMeta } from '../../../raft/entry.ts';
import type { LogIndex, Term } from '../../../raft/ids.ts';
import type { Storage } from '../../../storage/storage.ts';
import type { Retention } from '../../cluster/state/events/log.ts';
import type { FinishedPreload } from '../../cluster/state/restore.ts';
import {
  type ApplyResult,
  type ClusterState,
  createState,
  type RecordLookup,
} from '../../cluster/state/state.ts';
import type { CommandBatch } from '../../model/command.ts';
import { VERSIONS, type Versions } from '../../model/versions.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Random } from '../../shared/random.ts';
import { QueueRecorder } from '../shared/queues/recorder.ts';
import { applyEntry, readBatch } from './apply-entry.ts';
import type { StateWrite } from './group-commit.ts';
import { type OnLoadProgress, requireSupportedVersion, restoreState } from './load-state.ts';
import { StateWriter } from './state-writer.ts';

const NOTHING: ApplyResult = { outcomes: [], events: [] };

/** The cluster's state in memory, and its position in the log. */
export class StateMachine {
  state: ClusterState;
  /** The index and the term of the last applied entry. */
  index: LogIndex;
  term: Term;
  entriesApplied = 0;
  commandsApplied = 0;
  /** The snapshot being installed, until it is in memory. Committed entries wait meanwhile. */
  replacing: SnapshotMeta | null = null;
  /** Committed entries that are not applied yet. */
  readonly queued = new Denque<Entry>();
  readonly writer: StateWriter;
  /**
   * The recorder is replaced when a snapshot is installed, because this manager has not seen the
   * entries that the snapshot covers.
   */
  recorder = new QueueRecorder();
  /** Looks up persisted finished tasks. `findTask` also finds those that are not written yet. */
  readonly finished: RecordLookup;
  readonly #storage: Storage;
  readonly #createEmptyState: () => ClusterState;
  readonly #versions: Versions;
  readonly #onLoadProgress: OnLoadProgress | undefined;

  constructor(
    storage: Storage,
    clock: Clock,
    random: Random,
    flushIntervalMs: number,
    logRetentionBytes: number,
    {
      eventRetention,
      versions = VERSIONS,
      onLoadProgress,
    }: {
      readonly eventRetention?: Retention | undefined;
      readonly versions?: Versions | undefined;
      readonly onLoadProgress?: OnLoadProgress | undefined;
    } = {},
  ) {
    const { applied } = storage.recovered;
    this.#storage = storage;
    this.#versions = versions;
    this.#onLoadProgress = onLoadProgress;
    this.finished = (key) => storage.getState(key);
    this.#createEmptyState = () => createState(eventRetention, this.finished);
    this.state = this.#createEmptyState();
    this.index = applied.index;
    this.term = applied.term;
    this.writer = new StateWriter(
      clock,
      random,
      flushIntervalMs,
      logRetentionBytes,
      applied,
      storage.recovered,
    );
  }

  /** Loads the state from disk. */
  async restore(preload?: FinishedPreload): Promise<void> {
    const finished = preload?.take();
    const preloaded = finished && { finished, lookup: this.finished };
    this.state = await restoreState(
      this.#storage,
      this.#createEmptyState(),
      this.#versions,
      preloaded,
      this.#onLoadProgress,
    );
  }

  /**
   * Applies the next entry. `batch` is the entry's decoded content, or null if the entry still
   * needs decoding. An entry without commands has no outcomes and no events. Throws a TooOldError
   * if a newer build wrote the entry, or a FatalError.
   */
  apply(entry: Entry, batch: CommandBatch | null): ApplyResult {
    if (entry.index !== this.index + 1)
      throw new Error(`entries are applied in order: applied ${this.index}, got ${entry.index}`);

    this.index = entry.index;
    this.term = entry.term;
    this.writer.applied(entry);
    if (entry.kind !== 'command') return NOTHING;

    const decoded = batch ?? readBatch(entry);
    this.entriesApplied += 1;
    this.commandsApplied += decoded.commands.length;

    const { version } = this.state;
    // The recorder samples the backlogs of the queues, and must do so before the batch changes
    // them.
    this.recorder.advance(this.state, decoded.at);
    const applied = applyEntry(this.state, entry.index, decoded, this.finished);
    this.recorder.record(applied.events);

    if (this.state.version !== version) requireSupportedVersion(this.state, this.#versions);
    // The managers compare their states at a `verify` command, so this exact state must be written.
    if (decoded.commands.some(({ type }) => type === 'verify')) this.writer.requestCheckpoint();
    return applied;
  }

  /**
   * Returns null while a snapshot is being installed, because the old state must not overwrite the
   * snapshot.
   */
  takeWrite(): StateWrite | null {
    return this.replacing === null ? this.writer.take(this.state, this.index, this.term) : null;
  }

  /**
   * Encodes some of the changed tasks for the next write, and returns whether there were any.
   * Encodes nothing while a snapshot is being installed, because encoding may read the inputs of
   * tasks back from disk, and the snapshot's records may lack those of the old state.
   */
  encodeSlice(): boolean {
    return this.replacing === null && this.writer.encodeSlice(this.state);
  }

  /** How far to compact the log now, if at all. `streaming`: a snapshot is being sent to a peer. */
  takeCompaction(streaming: boolean): SnapshotMeta | null {
    return this.replacing === null ? this.writer.compaction(streaming) : null;
  }

  /** Loads the installed snapshot into memory. */
  async replace(meta: SnapshotMeta): Promise<void> {
    await this.restore();
    this.recorder = new QueueRecorder();
    this.index = meta.index;
    this.term = meta.term;
    this.replacing = null;
    this.writer.replaced(meta);
    // Drop the waiting entries that the snapshot already covers.
    while ((this.queued.peekFront()?.index ?? Number.POSITIVE_INFINITY) <= meta.index)
      this.queued.shift();
  }
}
