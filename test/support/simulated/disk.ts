import { PAYLOAD_RANGE } from '../../../src/cluster/codec/records.ts';
import type { Clock } from '../../../src/shared/clock.ts';
import { fraction, type Random } from '../../../src/shared/random.ts';
import { MAX_UNVERIFIED_STARTS } from '../../../storage/deferred-tables.ts';
import type {
  Deferral,
  Device,
  DeviceBatch,
  DeviceRecord,
  ReadView,
  ScanRange,
} from '../../../storage/device.ts';
import { openStorage } from '../../../storage/engine.ts';
import { decodeHead, headHash } from '../../../storage/head.ts';
import { stateKey } from '../../../storage/keys.ts';
import { decodePosition, isHeadConsistent, newestPosition } from '../../../storage/position.ts';
import { isRecordIntact } from '../../../storage/record.ts';
import type { EngineOptions } from '../../../storage/recover.ts';
import { type KeyRange, type Storage, StorageError } from '../../../storage/storage.ts';

export interface SimDiskOptions {
  readonly clock: Clock;
  readonly random: Random;
  /**
   * Virtual milliseconds that a synced batch takes; `bytes` are its keys and values. Default: 1.
   */
  readonly writeMs?: (bytes: number, random: Random) => number;
}

/**
 * The simulated disk: one manager's data directory, in memory. It holds encoded bytes and survives
 * crashes. The production storage engine runs on it unchanged, so a restart decodes everything
 * again. Only LevelDB and the file system are simulated:
 *
 * - A batch is atomic. The seed decides whether a batch in flight survives a crash, and separately
 *   whether its slot or note does.
 * - If the whole machine crashes, the note may be torn or revert to any older value.
 * - A crash may lose the latest unsynced batches, until a later synced batch completes.
 * - A start defers the check of the payloads whenever there are any, although LevelDB does so only
 *   if they fill a table.
 * - Reads take no virtual time. Writes take `writeMs`.
 */
export class SimDisk {
  readonly #options: SimDiskOptions;
  readonly #image = new Image();
  #device: SimDevice | null = null;
  /** The keys and values of the records in which a bit was flipped. */
  readonly #flipped: [string, Uint8Array][] = [];
  /** Synced batches since the disk was made. */
  syncCount = 0;

  constructor(options: SimDiskOptions) {
    this.#options = options;
  }

  /**
   * Like openLevelStorage, without a directory. The previous user must have closed the disk or
   * crashed.
   */
  async open(options: EngineOptions): Promise<Storage> {
    if (this.#device?.alive === true)
      throw new StorageError('storageLocked', 'sim disk: in use by another process');

    const device = new SimDevice(this.#image, this.#options, options.deferrable, () => {
      this.syncCount += 1;
    });
    this.#device = device;
    try {
      return await openStorage(device, options);
    } catch (error) {
      await device.close();
      throw error;
    }
  }

  /**
   * Crashes the process that has the disk open. Its calls never settle, and each batch in flight
   * survives entirely or not at all. `of` selects whether the machine crashes too. By default the
   * seed decides.
   */
  crash(
    of: 'process' | 'machine' = fraction(this.#options.random) < 0.5 ? 'process' : 'machine',
  ): void {
    this.#device?.crash(of);
    this.#device = null;
  }

  /**
   * Makes the next synced batch fail with EIO. Depending on the seed, the batch may still reach the
   * disk.
   */
  failNextWrite(): void {
    this.#image.failNext = true;
  }

  /** Crashes the machine halfway through the next slot write. The write never settles. */
  dieInNextSlot(): void {
    this.#image.dieInSlot = true;
  }

  /** While full, every batch fails with ENOSPC and leaves nothing. */
  setFull(full: boolean): void {
    this.#image.full = full;
  }

  /**
   * Clears all faults for future writes. Writes already in flight still stall or fail, as on a
   * faulty disk.
   */
  heal(): void {
    this.#image.full = false;
    this.#device?.heal(this.#image.failNext);
    this.#image.failNext = false;
  }

  /**
   * Whether a write from before the heal is still in flight, or has failed and its process has not
   * exited yet.
   */
  get healing(): boolean {
    return this.#device?.healing ?? false;
  }

  /** Bytes of keys and values on the disk. */
  get bytes(): number {
    let sum = 0;
    for (const [key, value] of this.#image.records) sum += key.length + value.byteLength;
    return sum;
  }

  /**
   * Silently flips one bit in a random value whose key starts with `keyStart`, as can happen in
   * LevelDB's table files. The disk must be closed.
   */
  flipBit(keyStart = ''): string {
    if (this.#device?.alive === true)
      throw new Error('sim disk: close the disk before flipping bits');

    const { random } = this.#options;
    const keys = this.#image.keys.filter((one) => one.startsWith(keyStart));
    const key = keys[random.uint32() % keys.length] as string;

    const value = new Uint8Array(this.#image.records.get(key) as Uint8Array);
    const bit = random.uint32() % (value.byteLength * 8);
    value[bit >> 3] = (value[bit >> 3] as number) ^ (1 << (bit & 7));
    this.#image.records.set(key, value);
    this.#flipped.push([key, value]);
    return `bit ${bit} of ${JSON.stringify(key)}`;
  }

  /** Whether a payload of the live state has a flipped bit, which a start may not have noticed. */
  get hasRottenPayload(): boolean {
    return this.#flipped.some(
      ([key, value]) =>
        this.#image.records.get(key) === value && key.startsWith(this.#image.payloadPrefix),
    );
  }

  /**
   * Deletes a random record whose key starts with `keyStart` ('l' for the log), or reverts it to
   * its value in `copy`. The disk must be closed.
   */
  lose(keyStart: string, copy: unknown = null): string {
    if (this.#device?.alive === true)
      throw new Error('sim disk: close the disk before losing records');

    const old = (copy as Saved | null)?.records ?? new Map<string, Uint8Array>();
    const keys = this.#image.keys.filter(
      (key) =>
        key.startsWith(keyStart) &&
        (copy === null || !haveSameBytes(old.get(key), this.#image.records.get(key))),
    );
    const key = keys[this.#options.random.uint32() % keys.length] as string;
    this.#image.apply([{ key, value: old.get(key) ?? null }]);
    return `${copy === null ? 'lost' : 'back to old'}: ${JSON.stringify(key)}`;
  }

  /** Like `lose`, but while the disk is open. Returns null if no record matches. */
  loseUnderWay(keyStart: string, copy: unknown = null): string | null {
    const device = this.#device;
    this.#device = null;
    try {
      return this.#image.keys.some((key) => key.startsWith(keyStart))
        ? this.lose(keyStart, copy)
        : null;
    } finally {
      this.#device = device;
    }
  }

  /**
   * Rolls the database back to `copy` or damages one record, at random. Returns a description, or
   * null if an ordinary crash could have left the old copy. The disk must be closed.
   */
  damage(copy: unknown): string | null {
    if (this.#device?.alive === true)
      throw new Error('sim disk: close the disk before damaging it');

    const { random } = this.#options;
    // A crash may have torn a slot. Damaging the head too would be a double fault: the latest vote
    // is lost and the directory is refused for good.
    const torn = this.#image.slots.some((slot) => slot !== null && decodePosition(slot) === null);
    if (copy !== null && fraction(random) < 0.3 && !torn) {
      const now = this.copy();
      this.restore(copy, 'database');
      const encoded = this.#image.records.get('h');
      const newest = newestPosition(this.#image);
      if (
        encoded !== undefined &&
        newest !== null &&
        !isHeadConsistent(decodeHead(encoded), headHash(encoded), newest, this.#image)
      )
        return 'an old copy of the database was put back';
      this.restore(now);
      return null;
    }

    // The first letter of a key names its table. The log ('l') is three times as likely as another.
    const starts = (torn ? ['l', 'l', 'l', 's'] : ['l', 'l', 'l', 's', 'h', 'i']).filter((start) =>
      this.#image.keys.some((key) => key.startsWith(start)),
    );
    const start = starts[random.uint32() % starts.length];
    if (start === undefined) return null;
    const { payloadPrefix, keys } = this.#image;
    const hasPayloads = keys.some((key) => key.startsWith(payloadPrefix));
    if (start === 's' && hasPayloads && fraction(random) < 0.7) return this.flipBit(payloadPrefix);
    return fraction(random) < 0.6 || start === 's' ? this.flipBit(start) : this.lose(start);
  }

  /**
   * Makes one of the two slots, or the note, unreadable. Defaults to the first slot that has been
   * written.
   */
  spoilSlot(place: 0 | 1 | 'note' = this.#image.slots[0] !== null ? 0 : 1): void {
    const { slots } = this.#image;
    const bytes = new Uint8Array(
      (place === 'note' ? this.#image.note : slots[place]) as Uint8Array,
    );
    bytes[20] = (bytes[20] as number) ^ 1;
    if (place === 'note') this.#image.note = bytes;
    else slots[place] = bytes;
  }

  /** Returns the disk's current contents, for a later `restore`. */
  copy(): unknown {
    return this.#image.save();
  }

  /**
   * Restores a result of `copy`. `parts` selects the parts of the data directory to restore. The
   * disk must be closed.
   */
  restore(copy: unknown, parts: 'all' | 'database' | 'position' = 'all'): void {
    if (this.#device?.alive === true)
      throw new Error('sim disk: close the disk before restoring it');
    this.#image.load(copy as Saved, parts);
  }
}

const haveSameBytes = (a: Uint8Array | undefined, b: Uint8Array | undefined): boolean =>
  a !== undefined && b !== undefined && Buffer.compare(a, b) === 0;

interface Saved {
  readonly records: ReadonlyMap<string, Uint8Array>;
  readonly slots: readonly [Uint8Array | null, Uint8Array | null];
  readonly note: Uint8Array | null;
  readonly stamp: Uint8Array | null;
  readonly booted: boolean;
  readonly boot: number;
}

/** The maximum number of older values that the note can revert to. */
const MAX_NOTES = 100;

/**
 * The contents of the medium. Keys are byte strings (one character per byte), so JavaScript's
 * string order is byte order.
 */
class Image {
  records = new Map<string, Uint8Array>();
  slots: [Uint8Array | null, Uint8Array | null] = [null, null];
  /** The note in the page cache, and the older values that the medium may hold instead. */
  note: Uint8Array | null = null;
  notes: (Uint8Array | null)[] = [];
  boot = 1;
  stamp: Uint8Array | null = null;
  booted = false;
  full = false;
  failNext = false;
  dieInSlot = false;
  /** The starts since the last complete check. */
  unverifiedStarts = 0;
  #keys: string[] = [];
  /** A read view shares #keys and the records, so the next change must copy both first. */
  #shared = false;

  get keys(): readonly string[] {
    return this.#keys;
  }

  /** The beginning of the keys of live payloads. A damaged head counts as the first generation. */
  get payloadPrefix(): string {
    const head = this.records.get('h');
    const isReadable = head !== undefined && isRecordIntact(Buffer.from('h'), head);
    return getName(stateKey(isReadable ? decodeHead(head).generation : 1, PAYLOAD_RANGE.gte));
  }

  share(): { readonly keys: readonly string[]; readonly records: ReadonlyMap<string, Uint8Array> } {
    this.#shared = true;
    return { keys: this.#keys, records: this.records };
  }

  /** Simulates a reboot of the machine. */
  reboot(random: Random): void {
    this.boot += 1;
    this.notes.push(this.note);
    const dice = fraction(random);
    const kept = this.notes[random.uint32() % this.notes.length] ?? null;
    if (dice < 0.6) this.note = kept;
    else if (dice < 0.7 && this.note !== null) this.note = tear(this.note, kept);
    this.notes = [];
  }

  /** Returns the operations that undo the change. */
  apply(operations: readonly Operation[]): Operation[] {
    if (this.#shared) {
      this.#keys = this.#keys.slice();
      this.records = new Map(this.records);
      this.#shared = false;
    }

    const undo: Operation[] = [];
    for (const { key, value } of operations) {
      const old = this.records.get(key);
      undo.push({ key, value: old ?? null });
      if (value !== null) {
        if (old === undefined) this.#keys.splice(lowerBound(this.#keys, key), 0, key);
        this.records.set(key, value);
      } else if (old !== undefined) {
        this.#keys.splice(lowerBound(this.#keys, key), 1);
        this.records.delete(key);
      }
    }
    return undo.reverse();
  }

  save(): Saved {
    return {
      records: new Map(this.records),
      slots: [this.slots[0], this.slots[1]],
      note: this.note,
      stamp: this.stamp,
      booted: this.booted,
      boot: this.boot,
    };
  }

  load(saved: Saved, parts: 'all' | 'database' | 'position'): void {
    if (parts !== 'position') {
      this.records = new Map(saved.records);
      this.#keys = [...this.records.keys()].sort();
      this.#shared = false;
    }
    if (parts !== 'database') {
      this.slots = [saved.slots[0], saved.slots[1]];
      this.note = saved.note;
      this.notes = [];
      this.stamp = saved.stamp;
      this.booted = saved.booted;
      // A copy restored to another disk runs on a different machine, or on a later boot of the same
      // one.
      this.boot = Math.max(this.boot, saved.boot);
    }
  }
}

interface Operation {
  readonly key: string;
  readonly value: Uint8Array | null;
}

function lowerBound(keys: readonly string[], key: string): number {
  let low = 0;
  let high = keys.length;
  // Most new keys go to the end of their table. Checking the last key first avoids the search for
  // the last table.
  if (high > 0 && (keys[high - 1] as string) < key) return high;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if ((keys[middle] as string) < key) low = middle + 1;
    else high = middle;
  }
  return low;
}

const getName = (key: Uint8Array): string =>
  Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1');

const systemError = (code: string): Error =>
  Object.assign(new Error(`${code}: simulated`), { code });

interface InFlight {
  readonly operations: readonly Operation[];
  readonly sync: boolean;
  /** The write was already set to fail when the disk was healed. */
  fails: boolean;
}

/** Counts the starts like storage/deferred-tables.ts. The simulated disk has no files to verify. */
function createDeferral(image: Image, deferrable: KeyRange | undefined): Deferral {
  const { payloadPrefix } = image;
  const defers =
    deferrable !== undefined &&
    image.unverifiedStarts < MAX_UNVERIFIED_STARTS &&
    image.keys.some((key) => key.startsWith(payloadPrefix));
  if (defers) image.unverifiedStarts += 1;

  let isSuspect = false;
  return {
    range: defers ? deferrable : null,
    verifyFiles: () => toAsync([]),
    markVerified() {
      if (!isSuspect) image.unverifiedStarts = 0;
    },
    markSuspect() {
      isSuspect = true;
      image.unverifiedStarts = MAX_UNVERIFIED_STARTS;
    },
  };
}

class SimDevice implements Device {
  readonly deferral: Deferral;
  readonly #image: Image;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #writeMs: (bytes: number, random: Random) => number;
  readonly #synced: () => void;
  alive = true;
  /** Batches in flight, oldest first. */
  readonly #inFlight: InFlight[] = [];
  /** The number of batches in flight that were issued before the heal. */
  #unhealed = 0;
  /**
   * The previous value of a slot written while a batch is in flight. A crash may restore it until
   * the batch completes.
   */
  #slotInDoubt: { readonly place: 0 | 1; readonly before: Uint8Array | null } | null = null;
  #noteInDoubt: { readonly before: Uint8Array | null } | null = null;
  /** Undo lists for unsynced batches that a crash may still lose. */
  #volatile: Operation[][] = [];
  #freeAtMs = 0;

  constructor(
    image: Image,
    options: SimDiskOptions,
    deferrable: KeyRange | undefined,
    synced: () => void,
  ) {
    this.deferral = createDeferral(image, deferrable);
    this.#image = image;
    this.#clock = options.clock;
    this.#random = options.random;
    this.#writeMs = options.writeMs ?? (() => 1);
    this.#synced = synced;
  }

  get identityBytes(): Uint8Array | null {
    return this.#image.booted ? this.#image.stamp : null;
  }

  get slots(): readonly [Uint8Array | null, Uint8Array | null] {
    return this.#image.slots;
  }

  get note(): Uint8Array | null {
    return this.#image.note;
  }

  get boot(): number {
    return this.#image.boot;
  }

  readonly damage = null;
  async repaired(): Promise<void> {}

  async initialize(stamp: Uint8Array): Promise<void> {
    this.#image.stamp = new Uint8Array(stamp);
    this.#image.slots = [null, null];
    this.#image.note = null;
    this.#image.notes = [];
  }

  async initialized(): Promise<void> {
    this.#image.booted = true;
  }

  get healing(): boolean {
    return this.#unhealed > 0;
  }

  heal(failNext: boolean): void {
    this.#unhealed = this.#inFlight.length;
    const next = this.#inFlight.find((item) => item.sync);
    if (failNext && next !== undefined) next.fails = true;
  }

  batch(): DeviceBatch {
    const operations: Operation[] = [];
    let bytes = 0;
    return {
      put: (key, value) => {
        bytes += key.byteLength + value.byteLength;
        operations.push({ key: getName(key), value: new Uint8Array(value) });
      },
      delete: (key) => {
        bytes += key.byteLength;
        operations.push({ key: getName(key), value: null });
      },
      write: (sync) => this.#write(operations, bytes, sync),
    };
  }

  #write(operations: readonly Operation[], bytes: number, sync: boolean): Promise<void> {
    const item: InFlight = { operations, sync, fails: false };
    this.#inFlight.push(item);
    // There is one write-ahead log, so batches complete in order.
    this.#freeAtMs = Math.max(
      this.#freeAtMs,
      this.#clock.nowMs() + this.#writeMs(bytes, this.#random),
    );

    return new Promise((done, failed) => {
      this.#clock.after(this.#freeAtMs - this.#clock.nowMs(), () => {
        // A dead process gets no completion. crash() has already decided whether the batch
        // survived.
        if (!this.alive) return;

        this.#inFlight.shift();
        if (this.#image.full) return failed(systemError('ENOSPC'));
        if (item.fails || (this.#image.failNext && sync)) {
          if (!item.fails) this.#image.failNext = false;
          if (fraction(this.#random) < 0.5) this.#image.apply(operations);
          return failed(systemError('EIO'));
        }

        if (this.#unhealed > 0) this.#unhealed -= 1;
        const undo = this.#image.apply(operations);
        if (sync) {
          this.#volatile = [];
          this.#slotInDoubt = null;
          this.#noteInDoubt = null;
          this.#synced();
        } else {
          this.#volatile.push(undo);
        }
        done();
      });
    });
  }

  /**
   * Takes no time: a slot is written in parallel with a batch, and their order matters only in a
   * crash.
   */
  async writeSlot(place: 0 | 1, bytes: Uint8Array): Promise<void> {
    if (!this.alive) return never();
    const before = this.#image.slots[place];
    if (this.#inFlight.some((item) => item.sync)) this.#slotInDoubt = { place, before };
    this.#image.slots[place] = new Uint8Array(bytes);
    if (!this.#image.dieInSlot) return;

    this.#image.dieInSlot = false;
    this.#slotInDoubt = null;
    this.#image.slots[place] = tear(bytes, before);
    this.crash('machine');
    return never();
  }

  async writeNote(bytes: Uint8Array): Promise<void> {
    if (!this.alive) return never();
    const image = this.#image;
    if (this.#inFlight.some((item) => item.sync)) this.#noteInDoubt = { before: image.note };
    image.notes.push(image.note);
    if (image.notes.length > MAX_NOTES) image.notes.shift();
    image.note = new Uint8Array(bytes);
  }

  get(key: Uint8Array, view: ReadView | null): Uint8Array | undefined {
    this.#assertAlive();
    const value = (view === null ? this.#image.records : (view as SimReadView).records).get(
      getName(key),
    );
    return value === undefined ? undefined : new Uint8Array(value);
  }

  pages(range: ScanRange, view: ReadView | null): AsyncIterable<readonly DeviceRecord[]> {
    this.#assertAlive();
    // Without a view, read everything at once. Sharing the whole disk for a few records would
    // make the next write copy it.
    if (view === null) return toAsync([...readPages(this.#image, range)]);
    return toAsync(readPages(view as SimReadView, range));
  }

  readView(): ReadView {
    this.#assertAlive();
    return new SimReadView(this.#image.share());
  }

  async close(): Promise<void> {
    this.alive = false;
  }

  #assertAlive(): void {
    if (!this.alive) throw new Error('sim disk: used after a crash or a close');
  }

  crash(of: 'process' | 'machine'): void {
    if (!this.alive) return;
    this.alive = false;

    // Unsynced batches are lost from the end.
    while (this.#volatile.length > 0 && fraction(this.#random) < 0.5)
      this.#image.apply(this.#volatile.pop() as Operation[]);

    const slot = this.#slotInDoubt;
    if (slot !== null && fraction(this.#random) < 0.5) {
      const torn = fraction(this.#random) < 0.5;
      this.#image.slots[slot.place] = torn
        ? tear(this.#image.slots[slot.place] as Uint8Array, slot.before)
        : slot.before;
    }

    const note = this.#noteInDoubt;
    if (note !== null && fraction(this.#random) < 0.5) this.#image.note = note.before;
    if (of === 'machine') this.#image.reboot(this.#random);

    // A later batch never survives without the earlier ones.
    for (const { operations } of this.#inFlight) {
      if (this.#image.full || fraction(this.#random) < 0.5) break;
      this.#image.apply(operations);
    }
  }
}

/** Simulates a torn write: half new bytes, half old. */
function tear(after: Uint8Array, before: Uint8Array | null): Uint8Array {
  const torn = before === null ? new Uint8Array(after.byteLength) : new Uint8Array(before);
  torn.set(after.subarray(0, after.byteLength >> 1));
  return torn;
}

const never = (): Promise<never> => new Promise(() => {});

class SimReadView implements ReadView {
  readonly keys: readonly string[];
  readonly records: ReadonlyMap<string, Uint8Array>;

  constructor(shared: {
    readonly keys: readonly string[];
    readonly records: ReadonlyMap<string, Uint8Array>;
  }) {
    this.keys = shared.keys;
    this.records = shared.records;
  }

  async close(): Promise<void> {}
}

async function* toAsync<T>(items: Iterable<T>): AsyncGenerator<T> {
  yield* items;
}

function* readPages(
  source: { readonly keys: readonly string[]; readonly records: ReadonlyMap<string, Uint8Array> },
  range: ScanRange,
): Generator<readonly DeviceRecord[]> {
  const low = lowerBound(source.keys, getName(range.gte));
  const high = lowerBound(source.keys, getName(range.lt));
  let left = range.limit;
  let page: DeviceRecord[] = [];
  let bytes = 0;

  for (let step = 0; step < high - low && left > 0; step += 1, left -= 1) {
    const name = source.keys[range.reverse ? high - 1 - step : low + step] as string;
    const value = range.keysOnly
      ? new Uint8Array(0)
      : new Uint8Array(source.records.get(name) as Uint8Array);
    page.push([Buffer.from(name, 'latin1'), value]);
    bytes += name.length + value.byteLength;

    if (bytes >= range.pageBytes) {
      yield page;
      page = [];
      bytes = 0;
    }
  }
  if (page.length > 0) yield page;
}
