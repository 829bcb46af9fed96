/*
 * After a week, most of a database consists of steps, inputs and results, and a start loads none of
 * them. So a start may *defer* the check of one range of state keys, and the manager verifies that
 * range while it serves (`Storage.verifyDeferred`). This file keeps track of the LevelDB tables that
 * hold nothing but such keys.
 *
 * - A damaged table can hide a record, or show an older value with a valid checksum. So before a
 *   record is read, each table that may hold the record is verified.
 * - LevelDB compacts a table without verifying it. A damaged record can vanish that way, and the new
 *   table is intact. So each table gets a hard link before LevelDB is opened, and is verified through
 *   that link. If the process ends too early, the next start verifies the links that are left.
 * - A repair works only at a start that verifies everything first. The file UNVERIFIED counts the
 *   starts since the last complete check, and nothing is deferred once the count has reached its
 *   limit. Damage raises the count to that limit at once. The count also catches a process that
 *   never lives long enough for the check, and one that LevelDB aborts while it compacts a damaged
 *   table.
 */

import { randomUUID } from 'node:crypto';
import { linkSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Deferral } from './device.ts';
import { parseGeneration, STATE, stateKey } from './keys.ts';
import { parseLinkName, toLinkName } from './leveldb/links.ts';
import type { TableInfo } from './leveldb/log.ts';
import { findBlockDamage } from './leveldb/table.ts';
import { allocatePages, findTableDamage, readInto } from './leveldb-files.ts';
import { finish, formatErrorChain } from './read.ts';
import { damaged } from './record.ts';
import type { KeyRange } from './storage.ts';

/** The file is inside LevelDB's folder, so that it is moved or replaced together with the tables. */
export const UNVERIFIED = 'UNVERIFIED';
/** How many starts in a row may end before their check does. */
export const MAX_UNVERIFIED_STARTS = 5;

const isMissing = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'ENOENT';

export class DeferredTables implements Deferral {
  range: KeyRange | null;
  readonly #path: string;
  readonly #unverifiedStarts: number;
  /** The tables that have not been verified yet, by file name. A damaged table stays here. */
  readonly #tables = new Map<string, TableInfo>();
  /** All tables that the database had at this start, whether they are deferred or not. */
  readonly #liveTables = new Set<string>();
  /** The link of each table that still has to be verified. */
  readonly #links = new Map<string, string>();
  /** The links that earlier starts have left. */
  #oldLinks: string[] = [];
  #isSuspect = false;

  /** `path` is LevelDB's folder. `range` has the keys whose check the caller would like to defer. */
  constructor(path: string, range: KeyRange | null) {
    this.#path = path;
    this.#unverifiedStarts = this.#readCount();
    this.range = this.#unverifiedStarts < MAX_UNVERIFIED_STARTS ? range : null;
  }

  /** Takes over the check of a table if all its keys are in the range. Returns whether it did. */
  readonly defer = (name: string, table: TableInfo): boolean => {
    const { smallest, largest } = table;
    this.#liveTables.add(name);
    if (this.range === null || smallest.key[0] !== STATE) return false;

    const generation = parseGeneration(smallest.key);
    const isInRange =
      smallest.key.compare(stateKey(generation, this.range.gte)) >= 0 &&
      largest.key.compare(stateKey(generation, this.range.lt)) < 0;
    if (isInRange) this.#tables.set(name, table);
    return isInRange;
  };

  /**
   * Counts this start, and links its tables. Call this before LevelDB is opened. Nothing is deferred
   * if the range is too small to fill a table, or if the count or a link cannot be written, as on a
   * full disk. Throws `storageDamaged`.
   */
  async begin(): Promise<void> {
    this.#verifyOldLinks();

    const canDefer =
      this.#tables.size > 0 && this.#linkTables() && this.#writeCount(this.#unverifiedStarts + 1);
    if (canDefer) return;
    this.range = null;
    this.#removeLinks();
    await finish(this.verifyFiles());
  }

  /** Call this once LevelDB is open. Until then, the old links may belong to a running manager. */
  removeOldLinks(): void {
    for (const link of this.#oldLinks.splice(0)) this.#remove(link);
  }

  /** Takes back what `begin` has done, for a start that has found the database in use. */
  cancel(): void {
    this.#removeLinks();
    if (this.range !== null) this.#writeCount(this.#unverifiedStarts);
  }

  /** Verifies the tables that were compacted before an earlier start could check them. */
  #verifyOldLinks(): void {
    this.#oldLinks = readdirSync(this.#path).filter((name) => parseLinkName(name) !== null);

    for (const link of this.#oldLinks) {
      const name = parseLinkName(link) as string;
      if (this.#liveTables.has(name)) continue;

      let damage: string | null;
      try {
        damage = findBlockDamage(readFileSync(join(this.#path, link)));
      } catch (error) {
        // A running manager deletes each link that it has verified.
        damage = isMissing(error) ? null : formatErrorChain(error);
      }
      if (damage !== null) this.#fail(`table file ${name}, which LevelDB has compacted: ${damage}`);
    }
  }

  /** The links need no sync, because LevelDB syncs its folder before it deletes a table. */
  #linkTables(): boolean {
    const startId = randomUUID();
    try {
      for (const name of this.#tables.keys()) {
        const link = toLinkName(name, startId);
        linkSync(join(this.#path, name), join(this.#path, link));
        this.#links.set(name, link);
      }
      return true;
    } catch {
      return false;
    }
  }

  #removeLinks(): void {
    for (const link of this.#links.values()) this.#remove(link);
    this.#links.clear();
  }

  #getPath(name: string): string {
    return join(this.#path, this.#links.get(name) ?? name);
  }

  /** Verifies the tables that may hold this key. Throws `storageDamaged`. */
  verifyKey(key: Uint8Array): void {
    for (const [name, { smallest, largest, bytes }] of this.#tables) {
      if (smallest.key.compare(key) > 0 || largest.key.compare(key) < 0) continue;
      let damage: string | null;
      try {
        const content = readFileSync(this.#getPath(name));
        damage = findTableDamage(name, bytes, content, content.length);
      } catch (error) {
        damage = this.#explainReadError(name, error);
      }
      this.#conclude(name, damage);
    }
  }

  async *verifyFiles(): AsyncGenerator<void> {
    const buffer = allocatePages(this.#tables.values());
    for (const [name, { bytes }] of this.#tables) {
      const content = buffer.subarray(0, bytes);
      const damage = await readInto(this.#getPath(name), content).then(
        (size) => findTableDamage(name, bytes, content, size),
        (error: unknown) => this.#explainReadError(name, error),
      );
      this.#conclude(name, damage);
      yield;
    }
  }

  markVerified(): void {
    if (!this.#isSuspect) this.#remove(UNVERIFIED);
  }

  markSuspect(): void {
    this.#isSuspect = true;
    this.#writeCount(MAX_UNVERIFIED_STARTS);
  }

  #conclude(name: string, damage: string | null): void {
    // Another reader may have verified the table and deleted its link in the meantime.
    if (!this.#tables.has(name)) return;
    if (damage !== null) this.#fail(damage);

    const link = this.#links.get(name);
    if (link !== undefined) this.#remove(link);
    this.#links.delete(name);
    this.#tables.delete(name);
  }

  /**
   * A table without a link is read before LevelDB is opened. If that table is gone, a running
   * manager has compacted it, and this start is about to find the database in use.
   */
  #explainReadError(name: string, error: unknown): string | null {
    if (!this.#links.has(name) && isMissing(error)) return null;
    return `table file ${name} cannot be read: ${formatErrorChain(error)}`;
  }

  #fail(damage: string): never {
    this.markSuspect();
    throw damaged(`The database in ${this.#path} is damaged: ${damage}`);
  }

  #remove(name: string): void {
    try {
      rmSync(join(this.#path, name), { force: true });
    } catch {
      // A count or link that stays only slows a later start down, which is no reason to stop.
    }
  }

  /** Returns NaN for a count that cannot be read, so that nothing is deferred. */
  #readCount(): number {
    try {
      return Number.parseInt(readFileSync(join(this.#path, UNVERIFIED), 'latin1'), 10);
    } catch (error) {
      return isMissing(error) ? 0 : Number.NaN;
    }
  }

  /** The file is not synced. If a power cut loses the count, the next check finds the damage again. */
  #writeCount(count: number): boolean {
    try {
      writeFileSync(join(this.#path, UNVERIFIED), `${count}\n`);
      return true;
    } catch {
      return false;
    }
  }
}
