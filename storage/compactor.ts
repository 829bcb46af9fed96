/*
 * LevelDB collects writes in a *write buffer* in memory, and then stores them in sorted files
 * called *tables*. The tables form *levels*, from the newest data in level 0 to the oldest in the
 * last level. A deleted record keeps its space until a *compaction* merges its table with the table
 * that has the deletion.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { END_KEY, HEAD_KEY, LOG } from './keys.ts';
import { toFileName } from './leveldb/log.ts';

/** Methods that the types of `level` omit, because browsers lack them. */
export interface Compactable {
  readonly status: string;
  compactRange(first: Uint8Array, last: Uint8Array): Promise<void>;
  del(key: Uint8Array): Promise<void>;
  getProperty(name: string): string;
}

interface KeyRange {
  first: Buffer;
  last: Buffer;
}

/**
 * How many bytes at the start of a key name the kind of its record, such as finished tasks.
 */
const KIND_BYTES = 7;
const ALL_KINDS = '';
const TABLES_PER_SLICE = 8;
/** LevelDB compacts level 1 until it is below this size. */
const LEVEL_1_BYTES = 10 << 20;
const LEVELS = 7;
const POLL_MS = 50;
/**
 * No record has this key. It lies within the key range of every write buffer, because it sorts
 * right after HEAD_KEY, which every batch writes.
 */
const UNUSED_KEY = Buffer.concat([HEAD_KEY, Uint8Array.of(0)]);
/** No record's key ends like this, because it is not valid UTF-8 and too long for the log. */
const UNUSED_SUFFIX = Buffer.of(0, 0xff);
const COUNTDOWN_BYTES = 6;

/**
 * Returns the space of deleted records to the file system. Left to itself, LevelDB would do that
 * only after many further writes. The compactor works on small ranges of keys, because LevelDB may
 * rewrite a whole level before it frees any file if it is given a large range.
 */
export class Compactor {
  /**
   * The number of open read views. Nothing is compacted while a view is open, because deleted
   * records that the view can still read would move to the last level and stay there.
   */
  openViews = 0;
  /** While an iterator is open, LevelDB keeps the files that a compaction has replaced. */
  readonly openIterators = new Set<object>();
  readonly #database: Compactable;
  /**
   * For each kind of record, the range of keys deleted since the last compaction of that kind
   * began.
   */
  readonly #deleted = new Map<string, KeyRange>();
  #isCompacting = false;
  /** Settles when the latest call of `run` or `rewriteAll` has ended. */
  #latestJob: Promise<unknown> = Promise.resolve();
  #countdown = 2 ** (8 * COUNTDOWN_BYTES);

  constructor(database: Compactable, isNew: boolean) {
    this.#database = database;
    // It is unknown what an earlier process has deleted, so the whole key range is marked.
    if (!isNew)
      this.#deleted.set(ALL_KINDS, { first: Buffer.from(HEAD_KEY), last: Buffer.from(END_KEY) });
  }

  /** Records a written deletion for the next compaction. The caller must not reuse `key`. */
  recordDeletion(key: Buffer): void {
    // All log entries are one kind, which is named by the first byte alone.
    const kind = key.toString('latin1', 0, key[0] === LOG ? 1 : KIND_BYTES);
    const range = this.#deleted.get(kind);
    if (range === undefined) this.#deleted.set(kind, { first: key, last: key });
    else if (key.compare(range.last) > 0) range.last = key;
    else if (key.compare(range.first) < 0) range.first = key;
  }

  /**
   * Returns a key that the next batch must delete, or null if no compaction is running. No record
   * has this key. It sorts after every record, and before each key that was returned earlier.
   *
   * LevelDB compacts level 0 in rounds, and each round rewrites all of level 1. If the last key of a
   * new table is at least as high as the key at which the previous round has stopped, LevelDB begins
   * another round. Under steady heavy writes, that is always the case. A countdown key gives each new
   * table a lower last key than the previous table has, so the rounds stop. This is how
   * LevelDB 1.20 behaves, which classic-level 3.0.0 contains.
   */
  takeCountdownKey(): Buffer | null {
    if (!this.#isCompacting) return null;

    this.#countdown--;
    const number = Buffer.alloc(COUNTDOWN_BYTES);
    number.writeUIntBE(this.#countdown, 0, COUNTDOWN_BYTES);
    return Buffer.concat([END_KEY, number]);
  }

  /** The free space that the next compaction needs: it rewrites levels 0 and 1 together. */
  pendingBytes(): number {
    return this.#levelBytes(0) + this.#levelBytes(1);
  }

  /** The size of all tables. */
  totalBytes(): number {
    let bytes = 0;
    for (let level = 0; level < LEVELS; level++) bytes += this.#levelBytes(level);
    return bytes;
  }

  /** Compacts the key ranges that have deletions. It stops when the database is closed. */
  run(): Promise<void> {
    return this.#enqueue(() => this.#compactDeleted());
  }

  /**
   * Rewrites every table, so that no deleted or overwritten value is left in the files. Resolves
   * with false if the database was closed before the end.
   */
  async rewriteAll(): Promise<boolean> {
    await this.#enqueue(async () => {
      // This also waits for the views that can still read the old values.
      await this.#flush();

      let first: Buffer = Buffer.from(HEAD_KEY);
      for (const last of this.#splitRange({ first, last: Buffer.from(END_KEY) })) {
        await this.#touchTables({ first, last });
        await this.#compact(first, last);
        first = last;
      }
      await this.#flush();
    });
    return this.#isOpen;
  }

  listTables(): { readonly name: string; readonly firstKey: Buffer }[] {
    // Each table is listed as ` NUMBER:BYTES['FIRST KEY' @ ...`.
    const tables = this.#property('sstables').matchAll(/^ (\d+):\d+\['(.*?)' @ /gm);
    return Array.from(tables, ([, number, firstKey = '']) => ({
      name: toFileName(Number(number), 'ldb'),
      firstKey: unescapeKey(firstKey),
    }));
  }

  #enqueue(job: () => Promise<void>): Promise<void> {
    const done = this.#latestJob.then(job);
    this.#latestJob = done.catch(() => {});
    return done;
  }

  /**
   * LevelDB rewrites a table of the last level only if a newer table overlaps it, although that
   * table may hold both a value and its deletion. So this deletes an unused key inside each table.
   */
  async #touchTables({ first, last }: KeyRange): Promise<void> {
    for (const { firstKey } of this.listTables()) {
      const key = Buffer.concat([firstKey, UNUSED_SUFFIX]);
      const isInRange = key.compare(first) >= 0 && key.compare(last) <= 0;
      if (isInRange && this.#isOpen) await this.#database.del(key);
    }
  }

  async #compactDeleted(): Promise<void> {
    if (this.#deleted.size === 0) return;

    for (const [kind, range] of [...this.#deleted]) {
      this.#deleted.delete(kind);
      let { first } = range;
      for (const last of this.#splitRange(range)) {
        await this.#compact(first, last);
        first = last;
      }
    }

    // LevelDB turns a write buffer into a table that holds both the values and their deletions. If
    // that table lands in the last level, LevelDB rewrites it only when a newer table overlaps it.
    // This last compaction also deletes the old files that an iterator kept open.
    await this.#flush();
  }

  /** Turns the write buffer into a table, and compacts that table. */
  async #flush(): Promise<void> {
    if (this.#isOpen) await this.#database.del(UNUSED_KEY);
    await this.#compact(UNUSED_KEY, UNUSED_KEY);
  }

  async #compact(first: Uint8Array, last: Uint8Array): Promise<void> {
    // Wait only for the iterators that are open now, so that a constant stream of reads cannot
    // prevent compaction.
    const earlier = [...this.openIterators];
    const isBlocked = (): boolean =>
      this.openViews > 0 ||
      earlier.some((iterator) => this.openIterators.has(iterator)) ||
      // Let LevelDB's automatic compactions shrink level 1 first, because manual compactions would
      // displace them.
      this.#levelBytes(1) > LEVEL_1_BYTES;

    while (this.#isOpen && isBlocked()) await sleep(POLL_MS);
    if (!this.#isOpen) return;

    this.#isCompacting = true;
    try {
      await this.#database.compactRange(first, last);
    } finally {
      this.#isCompacting = false;
    }
  }

  get #isOpen(): boolean {
    return this.#database.status === 'open';
  }

  /** Splits a range of keys into slices, and returns the last key of each slice. */
  #splitRange({ first, last }: KeyRange): Buffer[] {
    const inside = this.listTables()
      .map(({ firstKey }) => firstKey)
      .filter((key) => key.compare(first) > 0 && key.compare(last) < 0)
      .sort(Buffer.compare);
    return [...inside.filter((_, index) => (index + 1) % TABLES_PER_SLICE === 0), last];
  }

  /** The statistics have a row for each level in use: number, files, size in MiB. */
  #levelBytes(level: number): number {
    const row = new RegExp(`^ +${level} +\\d+ +(\\d+) `, 'm').exec(this.#property('stats'));
    const sizeMiB = Number(row?.[1] ?? 0);
    return sizeMiB * 2 ** 20;
  }

  #property(name: string): string {
    return this.#isOpen ? this.#database.getProperty(`leveldb.${name}`) : '';
  }
}

/** LevelDB prints the unprintable bytes of a key as \xNN. */
function unescapeKey(text: string): Buffer {
  const unescaped = text.replace(/\\x([0-9a-f]{2})/g, (_, hex: string) =>
    String.fromCharCode(Number.parseInt(hex, 16)),
  );
  return Buffer.from(unescaped, 'latin1');
}
