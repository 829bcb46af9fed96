/*
 * A deleted or overwritten record stays in LevelDB's files until a compaction rewrites its table,
 * which may never happen on a quiet cluster. An *erasure* rewrites every table. The file ERASED
 * records the last complete erasure, so that a restart neither forgets an erasure nor repeats it.
 */

import * as fsp from 'node:fs/promises';
import { join } from 'node:path';
import type { Compactor } from './compactor.ts';
import type { Deferral } from './device.ts';
import { type DataDirectory, dropQuarantine, TAILS } from './directory.ts';
import { writeFileDurably } from './files.ts';
import { findBlockDamage } from './leveldb/table.ts';
import { finish } from './read.ts';
import { damaged } from './record.ts';

/** The file is inside LevelDB's folder, so that it is moved or replaced together with the tables. */
const ERASED = 'ERASED';

export interface Erasure {
  /** Identifies the deletions that the erasure has covered. */
  readonly revision: number;
  /** When it began, as Unix time in milliseconds. */
  readonly at: number;
}

export interface Erasable {
  /** Resolves with null if no erasure is recorded. */
  readLast(): Promise<Erasure | null>;
  /**
   * Removes from the files all that was deleted or overwritten before the call. Records nothing if
   * the storage is closed meanwhile. Rejects with `storageDamaged`, with an error of the file system,
   * or because the storage is under repair.
   */
  erase(erasure: Erasure): Promise<void>;
}

interface OpenStorage {
  readonly isUnderRepair: boolean;
  /** Resolves when compacted log entries and replaced states have been deleted. */
  untilSwept(): Promise<void>;
}

export class LevelEraser implements Erasable {
  readonly #directory: DataDirectory;
  readonly #path: string;
  readonly #compactor: Compactor;
  readonly #deferral: Deferral;
  readonly #storage: OpenStorage;

  constructor(
    directory: DataDirectory,
    compactor: Compactor,
    deferral: Deferral,
    storage: OpenStorage,
  ) {
    this.#directory = directory;
    this.#path = directory.databasePath;
    this.#compactor = compactor;
    this.#deferral = deferral;
    this.#storage = storage;
  }

  async readLast(): Promise<Erasure | null> {
    // A record that cannot be read only costs one more erasure.
    const text = await fsp.readFile(join(this.#path, ERASED), 'latin1').catch(() => '');
    const [, revision, at] = /^(\d+) (\d+)\n$/.exec(text) ?? [];
    return revision === undefined ? null : { revision: Number(revision), at: Number(at) };
  }

  async erase({ revision, at }: Erasure): Promise<void> {
    // Until then, the damaged files may have the only copy of an acknowledged entry.
    if (this.#storage.isUnderRepair) throw new Error('the repair of this disk is not finished');

    await this.#storage.untilSwept();
    // This also deletes the hard links, which would keep the old tables on the disk.
    await finish(this.#deferral.verifyFiles());
    await this.#verifyTables();

    await dropQuarantine(this.#directory);
    await fsp.rm(join(this.#directory.path, TAILS), { recursive: true, force: true });
    if (await this.#compactor.rewriteAll())
      await writeFileDurably(join(this.#path, ERASED), `${revision} ${Math.floor(at)}\n`);
  }

  /** LevelDB compacts without verifying, and would turn a damaged table into an intact one. */
  async #verifyTables(): Promise<void> {
    for (const { name } of this.#compactor.listTables()) {
      const content = await fsp
        .readFile(join(this.#path, name))
        .catch((error: NodeJS.ErrnoException) => {
          // LevelDB has compacted the table by itself in the meantime.
          if (error.code === 'ENOENT') return null;
          throw error;
        });
      const damage = content && findBlockDamage(content);
      if (damage === null) continue;

      this.#deferral.markSuspect();
      throw damaged(`The database in ${this.#path} is damaged: table file ${name}: ${damage}`);
    }
  }
}
