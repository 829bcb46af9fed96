/*
 * After a week, most of a database consists of steps, inputs and results, and a start loads none of
 * them. So a start may *defer* the check of one range of state keys, and the manager verifies that
 * range while it serves (`Storage.verifyDeferred`). This file keeps track of the LevelDB tables that
 * hold nothing but such keys.
 *
 * - A damaged table can hide a record, or show an older value with a valid checksum. So before a
 *   record is read, each table that may hold the record is verified.
 * - A repair works only at a start that verifies everything first. The file UNVERIFIED counts the
 *   starts since the last complete check, and nothing is deferred once the count has reached its
 *   limit. Damage raises the count to that limit at once. The count also catches a process that
 *   never lives long enough for the check, and one that LevelDB aborts while it compacts a damaged
 *   table.
 *
 * The reasons are in docs/decisions/disks.md#checks-after-the-start.
 */

import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Deferral } from './device.js';
import { parseGeneration, STATE, stateKey } from './keys.js';
import type { TableInfo } from './leveldb/log.js';
import { allocatePages, findTableDamage, readInto } from './leveldb-files.js';
import { finish, formatErrorChain } from './read.js';
import { damaged } from './record.js';
import type { KeyRange } from './storage.js';

/** The file is inside LevelDB's folder, so that it is moved or replaced together with the tables. */
export const UNVERIFIED = 'UNVERIFIED';
/** How many starts in a row may end before their check does. */
export const MAX_UNVERIFIED_STARTS = 5;

export class DeferredTables implements Deferral {
  range: KeyRange | null;
  readonly #path: string;
  readonly #unverifiedStarts: number;
  /** The tables that have not been verified yet, by file name. A damaged table stays here. */
  readonly #tables = new Map<string, TableInfo>();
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
    if (this.range === null || smallest.key[0] !== STATE) return false;

    const generation = parseGeneration(smallest.key);
    const isInRange =
      smallest.key.compare(stateKey(generation, this.range.gte)) >= 0 &&
      largest.key.compare(stateKey(generation, this.range.lt)) < 0;
    if (isInRange) this.#tables.set(name, table);
    return isInRange;
  };

  /**
   * Counts this start. Call this before LevelDB is opened. Nothing is deferred if the range is too
   * small to fill a table, or if the start cannot be counted, as on a full disk.
   */
  async begin(): Promise<void> {
    if (this.#tables.size > 0 && this.#writeCount(this.#unverifiedStarts + 1)) return;
    this.range = null;
    await finish(this.verifyFiles());
  }

  /** Takes back the count of `begin`, for a start that has found the database in use. */
  cancel(): void {
    if (this.range !== null) this.#writeCount(this.#unverifiedStarts);
  }

  /** Verifies the tables that may hold this key. Throws `storageDamaged`. */
  verifyKey(key: Uint8Array): void {
    for (const [name, { smallest, largest, bytes }] of this.#tables) {
      if (smallest.key.compare(key) > 0 || largest.key.compare(key) < 0) continue;
      let damage: string | null;
      try {
        const content = readFileSync(join(this.#path, name));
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
      const damage = await readInto(join(this.#path, name), content).then(
        (size) => findTableDamage(name, bytes, content, size),
        (error: unknown) => this.#explainReadError(name, error),
      );
      this.#conclude(name, damage);
      yield;
    }
  }

  markVerified(): void {
    if (this.#isSuspect) return;
    try {
      rmSync(join(this.#path, UNVERIFIED), { force: true });
    } catch {
      // A count that stays only slows a later start down, which is no reason to stop the manager.
    }
  }

  markSuspect(): void {
    this.#isSuspect = true;
    this.#writeCount(MAX_UNVERIFIED_STARTS);
  }

  #conclude(name: string, damage: string | null): void {
    if (damage !== null) {
      this.markSuspect();
      throw damaged(`The database in ${this.#path} is damaged: ${damage}`);
    }
    this.#tables.delete(name);
  }

  /** A table that is gone was compacted. The check of the records covers the tables that replace it. */
  #explainReadError(name: string, error: unknown): string | null {
    if (!existsSync(join(this.#path, name))) return null;
    return `table file ${name} cannot be read: ${formatErrorChain(error)}`;
  }

  /** Returns NaN for a count that cannot be read, so that nothing is deferred. */
  #readCount(): number {
    try {
      return Number.parseInt(readFileSync(join(this.#path, UNVERIFIED), 'latin1'), 10);
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === 'ENOENT' ? 0 : Number.NaN;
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
