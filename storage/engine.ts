/*
 * Implements the storage port (storage.ts) on a key-value device (device.ts). A write takes these
 * steps:
 *
 * 1. plan-write.ts checks the batch, and works out which records change.
 * 2. The log entries, the state changes and a new *head* go into one synced batch. The head is the
 *    record that says where the log and the state stand (head.ts).
 * 3. In parallel, the batch's *position* goes into a separate file, as a synced *slot* or an
 *    unsynced *note*, so that a later start can notice lost batches (position.ts).
 * 4. The sweeper deletes the records that are no longer needed, in the background.
 *
 * The keys of state records begin with a *generation*. An incoming snapshot is *staged* under a new
 * generation, and becomes the live state when a head names that generation. After any failed write,
 * the engine refuses all further work.
 */

import type { Entry, SnapshotMeta } from '../raft/entry.ts';
import type { LogIndex } from '../raft/ids.ts';
import { type Deferral, type Device, type DeviceBatch, toRange } from './device.ts';
import { decodeHead, type Head, serializeHead } from './head.ts';
import { describeKey, generationEnd, HEAD_KEY, logKey, parseStateKey, stateKey } from './keys.ts';
import { Overlay } from './overlay.ts';
import { assert, planWrite, type WritePlan } from './plan-write.ts';
import {
  encodePosition,
  noteSuffices,
  type Position,
  SLOT_BYTES,
  settledPosition,
  withReach,
} from './position.ts';
import { formatErrorChain, readPages, verifyRecords } from './read.ts';
import {
  damaged,
  decodeLogRecord,
  decodeRecord,
  encodeRecord,
  RecordEncoder,
  toEntry,
} from './record.ts';
import { type EngineOptions, type OpenResult, openDevice } from './recover.ts';
import { ChunkReader, ChunkSource } from './snapshots.ts';
import { Stage } from './stage-snapshot.ts';
import {
  type KeyRange,
  type LocalSnapshot,
  type RecoveredState,
  type SnapshotOptions,
  type SnapshotSource,
  type SnapshotStage,
  type StateRange,
  type Storage,
  type StorageBatch,
  StorageError,
} from './storage.ts';
import { Sweeper } from './sweeper.ts';

const PAGE_BYTES = 256 << 10;

/**
 * Opens the storage on any device. Rejects with a StorageError if the device's data cannot be
 * trusted.
 */
export async function openStorage(
  device: Device,
  options: EngineOptions,
): Promise<Storage & Pick<Engine, 'untilSwept' | 'isUnderRepair'>> {
  const opened = await openDevice(device, options);
  const storage = new Engine(device, opened);
  await storage.begin();
  return storage;
}

class Engine implements Storage {
  readonly recovered: RecoveredState;
  readonly #device: Device;
  readonly #sweeper: Sweeper;
  #head: Head;
  #headHash: number;
  /** The number of the last position that was written, whether as a slot or as a note. */
  #slotSequence: number;
  /** The two slots are written in turn, so that a torn write leaves the other slot intact. */
  #nextSlot: 0 | 1;
  /**
   * The position in the newest slot, or null before begin(). Its `reach` limits which later
   * positions may be written as notes.
   */
  #newestSlot: Position | null = null;
  #nextGeneration: number;
  readonly #stages = new Set<Stage>();
  #pendingWrite: Promise<void> | null = null;
  #failure: StorageError | null = null;
  #closing: Promise<void> | null = null;
  readonly #encoder = new RecordEncoder();
  readonly #noteBuffer = new Uint8Array(SLOT_BYTES);

  constructor(device: Device, opened: OpenResult) {
    this.#device = device;
    this.#head = opened.head;
    this.#headHash = opened.headHash;
    this.#slotSequence = opened.slotSequence;
    this.#nextSlot = opened.nextSlot;
    this.#nextGeneration = opened.nextGeneration;

    const { identity, head, tail, configurations, damage } = opened;
    this.recovered = {
      identity,
      hardState: head.hardState,
      base: head.base,
      lastIndex: head.lastIndex,
      lastTerm: head.lastTerm,
      tail,
      configurations,
      logSizes: opened.logSizes,
      applied: head.applied,
      damage,
    };

    this.#sweeper = new Sweeper(device, (error) =>
      this.#recordFailure('Deleting old records failed', error),
    );
    // Delete what an earlier process has left: compacted entries, replaced states, and snapshots
    // that were staged but never became live.
    this.#sweeper.addLog(opened.oldestRecord, head.base.index + 1);
    this.#sweeper.addGenerations(1, head.generation);
    this.#sweeper.addGenerations(head.generation + 1, opened.nextGeneration);
  }

  /**
   * Writes the recovered position to a slot, before the first batch. Otherwise a slot that was left
   * by a write that a crash interrupted could refer to a lost batch, and a new batch would reuse
   * that batch's sequence number.
   */
  async begin(): Promise<void> {
    await this.#writeSlot(withReach(this.#getSettledPosition())).catch((error: unknown) => {
      throw this.#recordFailure('Writing the position file failed', error);
    });
    this.#sweeper.start();
  }

  write(batch: StorageBatch): Promise<void> {
    const failure = this.#unavailableError();
    if (failure !== null) return Promise.reject(failure);

    try {
      assert(this.#pendingWrite === null, 'one write at a time');
      const plan = planWrite(this.#head, batch, (index) => this.#recordAt(index));
      if (plan === null) return Promise.resolve();
      const stage = plan.snapshot === null ? null : this.#finishedStage(plan.snapshot);
      const done = this.#commit(batch, plan, stage);
      this.#pendingWrite = done;
      return done;
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** PERF: uses as few promises as possible, because each adds to the latency of a batch. */
  #commit(batch: StorageBatch, plan: WritePlan, stage: Stage | null): Promise<void> {
    const encoder = this.#encoder;
    const before = this.#head;
    const deviceBatch = this.#device.batch();

    const lastHash = this.#addLogChanges(deviceBatch, plan);
    if (plan.includeState) this.#addStateChanges(deviceBatch, batch);

    const head: Head = {
      sequence: before.sequence + 1,
      previousHash: this.#headHash,
      hardState: plan.hardState,
      base: plan.base,
      baseHash: plan.baseHash,
      lastIndex: plan.lastIndex,
      lastTerm: plan.lastTerm,
      lastHash,
      applied: plan.applied,
      generation: stage?.generation ?? before.generation,
      // The description of damage is kept only until its repair is complete.
      damage: plan.hardState.repair == null ? null : (before.damage ?? null),
    };
    deviceBatch.put(HEAD_KEY, encoder.encodeText(HEAD_KEY, serializeHead(head)));
    const headHash = encoder.checksum;

    // A crash may keep the position without its batch, so the position names the previous head too.
    const acknowledged = { sequence: before.sequence, hash: this.#headHash };
    const position = {
      ...settledPosition(head, headHash, this.#slotSequence + 1, this.#device.boot),
      acknowledged,
    };

    // The two writes run in parallel. A batch is acknowledged only when both have succeeded.
    // An async function also turns a synchronous throw of the device into a rejection.
    const write = async (): Promise<unknown> =>
      Promise.all([deviceBatch.write(true), this.#writePosition(position)]);
    return write().then(
      () => this.#onCommitted(head, headHash, plan, stage),
      (error: unknown) => {
        this.#pendingWrite = null;
        throw this.#recordFailure('Writing to the data directory failed', error);
      },
    );
  }

  /** Returns the checksum of the log's last record. */
  #addLogChanges(deviceBatch: DeviceBatch, plan: WritePlan): number {
    for (let index = plan.deleteFrom; index < plan.deleteTo; index += 1)
      deviceBatch.delete(logKey(index));

    let checksum = plan.hashBeforeNew;
    for (const entry of plan.entries) {
      const key = logKey(entry.index);
      deviceBatch.put(key, this.#encoder.encodeEntry(key, entry, checksum));
      checksum = this.#encoder.checksum;
    }
    return checksum;
  }

  #addStateChanges(deviceBatch: DeviceBatch, { state }: StorageBatch): void {
    for (const change of state) {
      const key = stateKey(this.#head.generation, change.key);
      if (change.value === null) deviceBatch.delete(key);
      else deviceBatch.put(key, this.#encoder.encode(key, change.value));
    }
  }

  #onCommitted(head: Head, headHash: number, plan: WritePlan, stage: Stage | null): void {
    const { generation } = this.#head;
    this.#pendingWrite = null;
    this.#head = head;
    this.#headHash = headHash;

    if (stage !== null) {
      stage.state = 'live';
      this.#stages.delete(stage);
      this.#sweeper.addGenerations(generation, generation + 1);
    }
    this.#sweeper.addLog(plan.sweepFrom, plan.sweepTo);
  }

  /**
   * Writes the position as a note if the newest slot allows that, and otherwise as a slot. PERF:
   * writing a synced slot for each batch would double the number of syncs (position.ts).
   */
  #writePosition(position: Position): Promise<void> {
    const slot = this.#newestSlot;
    if (slot === null || !noteSuffices(slot, position)) return this.#writeSlot(withReach(position));
    this.#slotSequence += 1;
    return this.#device.writeNote(
      encodePosition({ ...position, reach: slot.reach }, this.#noteBuffer),
    );
  }

  #writeSlot(position: Position): Promise<void> {
    const slotIndex = this.#nextSlot;
    this.#slotSequence += 1;
    this.#nextSlot = slotIndex === 0 ? 1 : 0;
    this.#newestSlot = position;
    return this.#device.writeSlot(slotIndex, encodePosition(position));
  }

  /** The position of the current head, with no write pending. */
  #getSettledPosition(): Position {
    return settledPosition(this.#head, this.#headHash, this.#slotSequence + 1, this.#device.boot);
  }

  #recordAt(index: number): { readonly term: number; readonly hash: number } {
    const key = logKey(index);
    return decodeLogRecord(key, this.#get(key) ?? this.#throwMissing(key));
  }

  #throwMissing(key: Uint8Array): never {
    throw damaged(`The ${describeKey(key)} is missing`);
  }

  #get(key: Uint8Array): Uint8Array | undefined {
    try {
      return this.#device.get(key, null);
    } catch (error) {
      if (error instanceof StorageError) throw error;
      throw damaged(`Reading the ${describeKey(key)} failed: ${formatErrorChain(error)}`, error);
    }
  }

  async readEntries(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]> {
    this.#assertUsable();
    const { base, lastIndex } = this.#head;
    const end = Math.min(to, lastIndex + 1);
    if (from <= base.index || from >= end) return [];

    const entries: Entry[] = [];
    let bytes = 0;
    let previousHash: number | null = null;
    const range = {
      ...toRange(logKey(from), logKey(end), Math.min(maxBytes, PAGE_BYTES)),
      limit: end - from,
    };

    const pages = readPages(this.#device.pages(range, null), `log entries ${from} to ${end - 1}`);
    for await (const page of pages) {
      for (const [key, value] of page) {
        const record = decodeLogRecord(key, value);
        const expected = from + entries.length;
        if (record.index !== expected)
          throw damaged(`Log entry ${expected} is missing: found entry ${record.index} instead`);
        if (previousHash !== null && record.previousHash !== previousHash)
          throw damaged(
            `Log entry ${expected} does not follow the entry before it: the hash chain is broken`,
          );

        if (entries.length > 0 && bytes + record.dataBytes > maxBytes) return entries;
        entries.push(toEntry(record));
        bytes += record.dataBytes;
        previousHash = record.hash;
      }
    }

    if (from + entries.length !== end)
      throw damaged(`Log entry ${from + entries.length} is missing`);
    return entries;
  }

  getState(key: string): Uint8Array | undefined {
    this.#assertUsable();
    const bytes = stateKey(this.#head.generation, key);
    const value = this.#get(bytes);
    return value === undefined ? undefined : decodeRecord(bytes, value);
  }

  scanState({ gte, lt, limit, reverse }: StateRange): AsyncIterable<readonly [string, Uint8Array]> {
    this.#assertUsable();
    const { generation } = this.#head;
    const range = toRange(stateKey(generation, gte), stateKey(generation, lt), PAGE_BYTES);
    return decodePages(this.#device.pages({ ...range, reverse, limit }, null));
  }

  async openSnapshot({ mapValue, overlay }: SnapshotOptions = {}): Promise<LocalSnapshot> {
    this.#assertUsable();
    const device = this.#device;
    const { clusterId, incarnation } = this.recovered.identity;

    const view = device.readView();
    // Read the head from the view and not from memory, because the view may already include the
    // pending batch.
    const head = decodeHead(device.get(HEAD_KEY, view) ?? this.#throwMissing(HEAD_KEY));
    const range = toRange(
      stateKey(head.generation, ''),
      generationEnd(head.generation),
      PAGE_BYTES,
    );

    // The same id always means the same state, because the incarnation identifies the directory,
    // and the sequence identifies a batch within that directory.
    const id = `${incarnation}/${head.sequence}`;
    const meta = overlay?.applied ?? head.applied;
    const records =
      overlay === undefined ? device : new Overlay(device, head.generation, overlay.changes);
    const source = new ChunkSource(
      { clusterId, meta, id },
      range,
      (gte) => this.#confirm(readPages(records.pages({ ...range, gte }, view), 'the state')),
      mapValue,
    );

    let closed: Promise<void> | null = null;
    return {
      meta,
      chunks: (from = 0) => source.chunks(from),
      get: (name) => {
        const key = stateKey(head.generation, name);
        const encoded = records.get(key, view);
        return encoded === undefined ? undefined : decodeRecord(key, encoded);
      },
      scan: ({ gte, lt }) => {
        const keys = { gte: stateKey(head.generation, gte), lt: stateKey(head.generation, lt) };
        const pages = records.pages({ ...range, ...keys }, view);
        const deferred = device.deferral?.range;
        const hasDeferredKeys = deferred != null && gte < deferred.lt && lt > deferred.gte;
        return decodePages(hasDeferredKeys ? this.#confirm(pages) : pages);
      },
      close: () => {
        closed ??= view.close();
        return closed;
      },
    };
  }

  /**
   * Passes the pages on, but ends only when all files have been verified, because a damaged file may
   * have hidden a record. Nobody uses a snapshot, a backup or a digest that has not reached its end.
   */
  async *#confirm<Page>(pages: AsyncIterable<Page>): AsyncGenerator<Page> {
    yield* pages;
    for await (const _ of this.#device.deferral?.verifyFiles() ?? []) this.#assertUsable();
  }

  verifyDeferred(): AsyncIterable<void> | null {
    const { deferral } = this.#device;
    return deferral?.range == null ? null : this.#verifyRange(deferral, deferral.range);
  }

  /**
   * The files come first, because LevelDB may abort on a damaged file. Intact files are not enough:
   * if a record was damaged after its table's check, and then copied by a compaction, only the
   * record's own checksum shows that.
   */
  async *#verifyRange(deferral: Deferral, { gte, lt }: KeyRange): AsyncGenerator<void> {
    yield* deferral.verifyFiles();

    const { generation } = this.#head;
    const range = toRange(stateKey(generation, gte), stateKey(generation, lt), PAGE_BYTES);
    // PERF: reading ahead would fill the pauses between the slices, because receiving a page of
    // small records takes longer than verifying it.
    yield* verifyRecords(this.#device, readPages(this.#device.pages(range, null), 'the state'));
    this.#assertUsable();
    deferral.markVerified();
  }

  /** Resolves when the compacted log entries and the replaced states have been deleted. */
  untilSwept(): Promise<void> {
    return this.#sweeper.untilIdle();
  }

  /** Whether acknowledged entries may be missing, until the other managers have restored them. */
  get isUnderRepair(): boolean {
    return this.#head.hardState.repair != null;
  }

  markSuspect(): void {
    this.#device.deferral?.markSuspect();
  }

  async stageSnapshot(meta: SnapshotMeta, source?: SnapshotSource): Promise<SnapshotStage> {
    this.#assertUsable();
    assert(
      meta.index > this.#head.applied.index,
      'a snapshot moves the state forward',
      meta.index,
      this.#head.applied.index,
    );

    const generation = this.#nextGeneration;
    this.#nextGeneration += 1;
    const stage = new Stage(
      meta,
      generation,
      new ChunkReader(source?.clusterId ?? this.recovered.identity.clusterId, meta, source),
      {
        write: (records) => this.#writeStaged(generation, records),
        assertUsable: () => this.#assertUsable(),
        drop: () => {
          this.#stages.delete(stage);
          this.#sweeper.addGenerations(generation, generation + 1);
        },
      },
    );
    this.#stages.add(stage);
    return stage;
  }

  #writeStaged(
    generation: number,
    records: readonly (readonly [string, Uint8Array])[],
  ): Promise<void> {
    const batch = this.#device.batch();
    for (const [name, value] of records) {
      const key = stateKey(generation, name);
      batch.put(key, encodeRecord(key, value));
    }
    // Each batch is synced: otherwise LevelDB may lose the end of one write-ahead file and keep a
    // later file.
    return batch.write(true).catch((error: unknown) => {
      throw this.#recordFailure('Writing a staged snapshot failed', error);
    });
  }

  #finishedStage(meta: SnapshotMeta): Stage {
    for (const stage of this.#stages) {
      const isSameSnapshot = stage.meta.index === meta.index && stage.meta.term === meta.term;
      if (stage.state === 'finished' && isSameSnapshot) return stage;
    }
    throw new Error(
      `storage: no finished snapshot is staged for index ${meta.index} of term ${meta.term}`,
    );
  }

  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    await this.#pendingWrite?.catch(() => undefined);
    await this.#sweeper.stop();
    try {
      // Record that no write is pending, so that the next open can detect the loss of even the last
      // batch.
      if (this.#failure === null) await this.#writeSlot(this.#getSettledPosition());
    } finally {
      await this.#device.close();
    }
  }

  #recordFailure(description: string, cause: unknown): StorageError {
    const reason = formatErrorChain(cause);
    // Node.js begins a message with its code, and LevelDB ends it with the reason.
    const advice = /^E[MN]FILE: |: Too many open files( in system)?$/.test(reason)
      ? 'Raise the limit of open files (ulimit -n)'
      : 'Repair the disk or free space';
    this.#failure ??= new StorageError(
      'storageWriteFailed',
      `${description}: ${reason}. The write may or may not be on disk, and this process must not write again. ${advice}, then start the manager again.`,
      { cause },
    );
    this.#sweeper.halt();
    return this.#failure;
  }

  #unavailableError(): StorageError | null {
    if (this.#closing !== null) return new StorageError('storageClosed', 'The storage was closed.');
    return this.#failure;
  }

  #assertUsable(): void {
    const failure = this.#unavailableError();
    if (failure !== null) throw failure;
  }
}

async function* decodePages(
  pages: AsyncIterable<readonly (readonly [Uint8Array, Uint8Array])[]>,
): AsyncGenerator<readonly [string, Uint8Array]> {
  for await (const page of readPages(pages, 'the state')) {
    for (const [key, value] of page) yield [parseStateKey(key), decodeRecord(key, value)];
  }
}
