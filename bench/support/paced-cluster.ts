/**
 * Fills the data directory of a stopped manager at a pace for which nobody could wait, such as one
 * task a second for a week. The state machine, the writer of the state and the storage are the real
 * ones, and only their clock is made up.
 */
import type { Entry, SnapshotMeta } from '../../raft/entry.ts';
import { plus, writeSeq } from '../../raft/ids.ts';
import { encodeBatch } from '../../src/cluster/commands/command-batch.ts';
import type { ClusterState } from '../../src/cluster/state/state.ts';
import { StateMachine } from '../../src/manager/replica/state-machine.ts';
import { DEFAULT_LIMITS, DEFAULT_TIMING } from '../../src/manager/shared/config.ts';
import type { Command } from '../../src/model/command.ts';
import { systemClock } from '../../src/shared/clock.ts';
import { systemRandom } from '../../src/shared/random.ts';
import { openLevelStorage } from '../../storage/level-storage.ts';
import { readIdentity } from '../../storage/read-identity.ts';
import type { Storage } from '../../storage/storage.ts';

const TICK_MS = 100;
/** To save time, the writes of the state for this many entries go to the disk together. */
const ENTRIES_PER_BATCH = 5000;
const ALL_KEYS = { gte: '', lt: '~', limit: 0x7fff_ffff, reverse: false };

export class PacedCluster {
  readonly #storage: Storage;
  readonly #machine: StateMachine;
  #nowMs = 0;
  /** The entries and records that are not on disk yet. */
  #entries: Entry[] = [];
  readonly #changes = new Map<string, Uint8Array | null>();
  #applied: SnapshotMeta | null = null;

  private constructor(storage: Storage) {
    this.#storage = storage;
    const withChanges = {
      recovered: storage.recovered,
      scanState: storage.scanState.bind(storage),
      getState: (key: string) =>
        this.#changes.has(key) ? (this.#changes.get(key) ?? undefined) : storage.getState(key),
    };
    this.#machine = new StateMachine(
      withChanges as Storage,
      { ...systemClock, nowMs: () => this.#nowMs },
      systemRandom,
      DEFAULT_TIMING.flushIntervalMs,
      DEFAULT_LIMITS.logRetentionBytes,
    );
  }

  /** The directory must belong to a single manager that has stopped cleanly. */
  static async open(directory: string): Promise<PacedCluster> {
    const identity = await readIdentity(directory);
    if (identity === null) throw new Error(`no manager has run in ${directory}`);
    const storage = await openLevelStorage({
      ...identity,
      directory,
      maxTailBytes: 1 << 20,
      bootstrap: undefined as never,
      randomIncarnation: () => identity.incarnation,
    });

    const cluster = new PacedCluster(storage);
    const machine = cluster.#machine;
    await machine.restore();
    for (const entry of storage.recovered.tail) {
      if (entry.index > machine.index) machine.apply(entry, null);
    }
    cluster.#nowMs = machine.state.nowMs;
    return cluster;
  }

  get state(): ClusterState {
    return this.#machine.state;
  }

  /** Applies the commands as one entry of the log. */
  apply(commands: Command[]): void {
    const { index, term, state } = this.#machine;
    const batch = { at: this.#nowMs, commands, version: state.version.number };
    const entry: Entry = { index: plus(index, 1), term, kind: 'command', data: encodeBatch(batch) };
    this.#entries.push(entry);
    this.#machine.apply(entry, batch);
    this.#writeIfDue();
  }

  async elapse(ms: number): Promise<void> {
    const untilMs = this.#nowMs + ms;
    while (this.#nowMs < untilMs && !this.#machine.writer.clean) {
      this.#nowMs = Math.min(untilMs, this.#nowMs + TICK_MS);
      this.#writeIfDue();
    }
    this.#nowMs = untilMs;

    if (this.#entries.length >= ENTRIES_PER_BATCH) await this.#store();
  }

  /** Writes what is left, and returns all stored records. */
  async scan(): Promise<AsyncIterable<readonly [key: string, value: Uint8Array]>> {
    await this.#flush();
    return this.#storage.scanState(ALL_KEYS);
  }

  async close(): Promise<void> {
    await this.#flush();
    await this.#storage.close();
  }

  #writeIfDue(): void {
    const machine = this.#machine;
    while (machine.encodeSlice());
    const write = machine.takeWrite();
    if (write === null) return;

    for (const { key, value } of write.changes) this.#changes.set(key, value);
    machine.writer.written(write);
    this.#applied = write.applied;
  }

  async #flush(): Promise<void> {
    this.#machine.writer.writeSoon();
    while (!this.#machine.writer.clean) this.#writeIfDue();
    await this.#store();
  }

  async #store(): Promise<void> {
    const hardState = { ...this.#storage.recovered.hardState, commit: this.#machine.index };
    const entries = this.#entries;
    await this.#storage.write({
      writes: [{ seq: writeSeq(0), hardState, truncateFrom: null, entries, snapshot: null }],
      state: Array.from(this.#changes, ([key, value]) => ({ key, value })),
      applied: this.#applied,
      compact: this.#machine.takeCompaction(false),
    });
    this.#entries = [];
    this.#changes.clear();
    this.#applied = null;
  }
}
