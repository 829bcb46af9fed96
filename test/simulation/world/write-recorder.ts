/**
 * Records what each manager writes to its disk, so that the checkers know what is durable, and what
 * a restart must find.
 */

import type { Entry, HardState, SnapshotMeta } from '../../../raft/entry.ts';
import type { LogIndex } from '../../../raft/ids.ts';
import type {
  LocalSnapshot,
  RecoveredState,
  SnapshotOptions,
  SnapshotStage,
  Storage,
  StorageBatch,
} from '../../../storage/storage.ts';
import { fail } from '../../support/simulated/failure.ts';

/** Identifies an entry to the checkers: its index, term and content hash. */
export interface Mark {
  readonly index: number;
  readonly term: number;
  readonly hash: number;
  readonly entry: Entry;
}

const marks = new WeakMap<Entry, Mark>();
export function getMark(entry: Entry): Mark {
  let mark = marks.get(entry);
  if (mark === undefined) {
    let a = 0x811c9dc5;
    let b = entry.kind.length;
    for (let at = 0; at < entry.data.length; at++) {
      a = Math.imul(a ^ (entry.data[at] as number), 0x01000193);
      b = Math.imul(b ^ a, 0x85ebca6b);
    }
    mark = {
      index: entry.index,
      term: entry.term,
      hash: (a >>> 0) * 0x20_0000 + ((b >>> 0) & 0x1f_ffff),
      entry,
    };
    marks.set(entry, mark);
  }
  return mark;
}

/** A manager's disk as seen through the storage port: the log, the vote and the applied index. */
export class DiskView {
  hardState: HardState;
  base: { index: number; term: number };
  applied: number;
  /** log[i] has index base.index + 1 + i */
  log: Mark[] = [];

  constructor(hardState: HardState, base: { index: number; term: number }, applied: number) {
    this.hardState = hardState;
    this.base = base;
    this.applied = applied;
  }

  get lastIndex(): number {
    return this.base.index + this.log.length;
  }

  get lastTerm(): number {
    return this.log[this.log.length - 1]?.term ?? this.base.term;
  }

  at(index: number): Mark | undefined {
    return this.log[index - this.base.index - 1];
  }

  /**
   * Whether this disk counts towards a quorum for the entry: it holds the entry, or a state that
   * includes it.
   */
  holds(mark: { index: number; term: number; hash: number }): boolean {
    if (mark.index <= this.base.index) return true;
    const own = this.at(mark.index);
    return own !== undefined && own.term === mark.term && own.hash === mark.hash;
  }

  clone(): DiskView {
    const copy = new DiskView(this.hardState, this.base, this.applied);
    copy.log = this.log.slice();
    return copy;
  }

  put(batch: StorageBatch): void {
    for (const order of batch.writes) {
      if (order.hardState !== null) this.hardState = order.hardState;
      if (order.snapshot !== null) {
        this.rebase(order.snapshot);
        this.applied = Math.max(this.applied, order.snapshot.index);
      }
      if (order.truncateFrom !== null)
        this.log.length = Math.min(
          this.log.length,
          Math.max(0, order.truncateFrom - this.base.index - 1),
        );
      for (const entry of order.entries) {
        if (entry.index !== this.lastIndex + 1)
          fail(
            'storage port',
            `a write appends entry ${entry.index}, but the log ends at ${this.lastIndex}`,
          );
        this.log.push(getMark(entry));
      }
    }

    if (batch.applied !== null) this.applied = Math.max(this.applied, batch.applied.index);
    if (batch.compact !== null) this.rebase(batch.compact);
  }

  rebase(meta: { readonly index: LogIndex; readonly term: number }): void {
    if (meta.index <= this.base.index) return;
    const own = this.at(meta.index);
    this.log =
      own !== undefined && own.term === meta.term
        ? this.log.slice(meta.index - this.base.index)
        : [];
    this.base = { index: meta.index, term: meta.term };
  }

  /** Describes how `recovered` differs from this view, or returns null if they match. */
  difference(recovered: RecoveredState): string | null {
    const reported = recovered.hardState;
    if (reported.term !== this.hardState.term || reported.vote !== this.hardState.vote)
      return `term ${reported.term} vote ${reported.vote}, not term ${this.hardState.term} vote ${this.hardState.vote}`;
    if (recovered.lastIndex !== this.lastIndex || recovered.lastTerm !== this.lastTerm)
      return `last entry ${recovered.lastIndex}/${recovered.lastTerm}, not ${this.lastIndex}/${this.lastTerm}`;
    if (recovered.base.index !== this.base.index)
      return `base ${recovered.base.index}, not ${this.base.index}`;
    if (recovered.applied.index !== this.applied)
      return `applied ${recovered.applied.index}, not ${this.applied}`;

    for (const entry of recovered.tail) {
      const own = this.at(entry.index);
      const mark = getMark(entry);
      if (own === undefined || own.term !== mark.term || own.hash !== mark.hash)
        return `a different entry at index ${entry.index}`;
    }
    return null;
  }
}

/** Tracks a manager's disk across restarts: the acknowledged writes and the batch in flight. */
export class DiskRecord {
  /** The acknowledged writes, which must survive. Null before the first boot. */
  durable: DiskView | null = null;
  /** The acknowledged writes plus those in flight. */
  issued: DiskView | null = null;
  underWay: StorageBatch | null = null;
  /**
   * The contents before each damage. Until the disk is repaired, they still count as acknowledged
   * and the manager must not vote.
   */
  lost: DiskView[] = [];
  /** It was damaged while it was closed. */
  damaged = false;

  /** Marks the disk as damaged, so acknowledged writes may be missing. */
  damage(): void {
    if (this.durable !== null) this.lost.push(this.durable.clone());
    this.damaged = true;
  }

  /**
   * Checks a damaged disk that reopened with `entries`. It must still have its latest term and
   * vote. It must also either hold its whole log after the applied index, or report an upper bound
   * on the lost entries.
   */
  openedDamaged(recovered: RecoveredState, entries: readonly Entry[], name: string): boolean {
    const before = this.durable as DiskView;
    const withInFlight = before.clone();
    if (this.underWay !== null) withInFlight.put(this.underWay);

    const { hardState } = recovered;
    const end = [before, withInFlight].find(
      (view) => view.hardState.term === hardState.term && view.hardState.vote === hardState.vote,
    );
    if (end === undefined)
      fail(
        'disk',
        `${name} was damaged, and reopened with term ${hardState.term} vote ${hardState.vote}, not ${before.hardState.term} ${before.hardState.vote}`,
      );

    const repair = hardState.repair ?? null;
    const isComplete = [before, withInFlight].some(
      (view) =>
        view.lastIndex === recovered.lastIndex &&
        view.lastTerm === recovered.lastTerm &&
        view.applied === recovered.applied.index,
    );
    if (repair === null && !isComplete)
      fail(
        'disk',
        `${name} was damaged and holds ${recovered.lastIndex} of ${before.lastIndex} entries, but reports no need for repair`,
      );
    if (
      repair !== null &&
      (repair.index < Math.min(before.lastIndex, withInFlight.lastIndex) ||
        repair.term < Math.min(before.lastTerm, withInFlight.lastTerm))
    )
      fail(
        'disk',
        `${name} was damaged and requests repair only up to entry ${repair.index} of term ${repair.term}, but it had entry ${before.lastIndex} of term ${before.lastTerm}`,
      );

    const view = new DiskView(hardState, recovered.base, recovered.applied.index);
    for (const entry of entries) view.log.push(getMark(entry));
    this.durable = view;
    this.issued = view.clone();
    this.underWay = null;
    this.damaged = false;
    this.forgetLostIfRepaired();
    return repair !== null;
  }

  /** Forgets the lost contents once the disk is repaired. Called after every durable write. */
  forgetLostIfRepaired(): void {
    if (this.lost.length > 0 && !this.damaged && (this.durable?.hardState.repair ?? null) === null)
      this.lost = [];
  }

  /**
   * Checks that a reopened disk holds every acknowledged write, with or without the batch in
   * flight. Otherwise the disk lied, and no guarantee above it can hold. `lenient` accepts the
   * contents anyway, so that the other checkers get to detect a planted bug.
   */
  opened(recovered: RecoveredState, lenient: boolean, name: string): void {
    let view = this.durable;
    if (view === null)
      view = new DiskView(recovered.hardState, recovered.base, recovered.applied.index);
    let difference = view.difference(recovered);

    if (difference !== null && this.underWay !== null) {
      const withInFlight = view.clone();
      withInFlight.put(this.underWay);
      const other = withInFlight.difference(recovered);
      if (other === null) {
        view = withInFlight;
        difference = null;
      } else difference = `${difference}; assuming the batch in flight survived: ${other}`;
    }

    if (difference !== null) {
      if (!lenient) fail('disk', `${name} reopened with ${difference}`);
      const all = view.clone();
      if (this.underWay !== null) all.put(this.underWay);
      const log = all.log.filter(
        (mark) => mark.index <= recovered.lastIndex && mark.index > recovered.base.index,
      );
      view = new DiskView(recovered.hardState, recovered.base, recovered.applied.index);
      for (const mark of log) if (mark.index === view.lastIndex + 1) view.log.push(mark);
    }

    this.durable = view;
    this.issued = view.clone();
    this.underWay = null;
  }
}

export interface TapHooks {
  /** Called before a batch is passed to the disk. */
  issued(batch: StorageBatch): void;
  durable(batch: StorageBatch): void;
}

/** Sits between a manager and its disk, and records all writes without changing them. */
export class TappedStorage implements Storage {
  readonly recovered: RecoveredState;
  readonly #inner: Storage;
  readonly #record: DiskRecord;
  readonly #hooks: TapHooks;

  constructor(inner: Storage, record: DiskRecord, hooks: TapHooks) {
    this.recovered = inner.recovered;
    this.#inner = inner;
    this.#record = record;
    this.#hooks = hooks;
  }

  async write(batch: StorageBatch): Promise<void> {
    if (this.#record.underWay !== null)
      fail('storage port', 'a write was issued while another was in flight');

    // Copy the arrays, because the caller may reuse them.
    const kept: StorageBatch = {
      writes: [...batch.writes],
      state: [...batch.state],
      applied: batch.applied,
      compact: batch.compact,
    };
    this.#hooks.issued(kept);
    this.#record.underWay = kept;
    this.#record.issued?.put(kept);

    await this.#inner.write(batch);
    this.#record.underWay = null;
    this.#record.durable?.put(kept);
    this.#record.forgetLostIfRepaired();
    this.#hooks.durable(kept);
  }

  readEntries(from: LogIndex, to: LogIndex, maxBytes: number): Promise<Entry[]> {
    return this.#inner.readEntries(from, to, maxBytes);
  }

  getState(key: string): Uint8Array | undefined {
    return this.#inner.getState(key);
  }

  scanState(range: {
    readonly gte: string;
    readonly lt: string;
    readonly limit: number;
    readonly reverse: boolean;
  }): AsyncIterable<readonly [string, Uint8Array]> {
    return this.#inner.scanState(range);
  }

  openSnapshot(options?: SnapshotOptions): Promise<LocalSnapshot> {
    return this.#inner.openSnapshot(options);
  }

  stageSnapshot(meta: SnapshotMeta): Promise<SnapshotStage> {
    return this.#inner.stageSnapshot(meta);
  }

  verifyDeferred(): AsyncIterable<void> | null {
    return this.#inner.verifyDeferred();
  }

  markSuspect(): void {
    this.#inner.markSuspect();
  }

  close(): Promise<void> {
    return this.#inner.close();
  }
}
