import { execFile } from 'node:child_process';
import * as fs from 'node:fs';
import { dirname, join } from 'node:path';
import { syncDirectorySync } from '../../../system/sync.ts';
import { VOLUME_NAME_PATTERN } from '../../model/ids.ts';
import type { SetAsideCopy } from '../../model/node.ts';
import { MAX_SET_ASIDE_COPIES, VOLUME_ID_PATTERN, type VolumeRef } from '../../model/volume.ts';

const NAME = new RegExp(VOLUME_NAME_PATTERN);
const ID = new RegExp(VOLUME_ID_PATTERN);
/**
 * If a copy's path is taken, its id is cut to this length, to leave room for a suffix like `-2`.
 */
const MAX_ID_CHARS = 60;

/**
 * The data of replaced volumes, which may be the only copy of somebody's newest data. The whole
 * directory of such a volume is renamed to `.set-aside/NAME@ID`, so it can be renamed back.
 */
export class SetAsideCopies {
  readonly #path: string;
  readonly #onMeasured: () => void;
  /** The size of each copy by its path, or null if the size is not known. */
  readonly #sizes = new Map<string, number | null>();

  constructor(volumesPath: string, onMeasured: () => void) {
    this.#path = join(volumesPath, '.set-aside');
    this.#onMeasured = onMeasured;
  }

  getPath({ name, id }: VolumeRef): string {
    return join(this.#path, `${name}@${id}`);
  }

  /** Moves the directory of a volume here, and returns its new path. Throws the system's errors. */
  add(directory: string, { name, id }: VolumeRef): string {
    fs.mkdirSync(this.#path, { recursive: true, mode: 0o700 });
    let path = this.getPath({ name, id });
    for (let number = 2; fs.existsSync(path); number++)
      path = this.getPath({ name, id: `${id.slice(0, MAX_ID_CHARS)}-${number}` });

    fs.renameSync(directory, path);
    this.#sizes.delete(path);
    syncDirectorySync(this.#path);
    syncDirectorySync(dirname(directory));
    return path;
  }

  /**
   * Lists the copies, and begins to measure new ones. `onMeasured` is called when a size is known.
   */
  list(): SetAsideCopy[] {
    const entries = fs.existsSync(this.#path) ? fs.readdirSync(this.#path).sort() : [];
    return entries.slice(0, MAX_SET_ASIDE_COPIES).flatMap((entry) => {
      const [name = '', id = ''] = entry.split('@');
      const path = this.getPath({ name, id });
      const stats = NAME.test(name) && ID.test(id) && fs.lstatSync(path, { throwIfNoEntry: false });
      if (!stats) return [];

      if (!this.#sizes.has(path)) this.#measure(path);
      // The rename was the last change of the directory.
      const setAsideAt = Math.floor(stats.ctimeMs);
      return { name, id, path, bytes: this.#sizes.get(path) ?? null, setAsideAt };
    });
  }

  #measure(path: string): void {
    this.#sizes.set(path, null);
    execFile('du', ['-skx', path], (error, stdout) => {
      // If du cannot enter every directory, its total is too small, and a copy could look empty.
      if (error !== null) return;
      this.#sizes.set(path, 1024 * Number.parseInt(stdout, 10));
      this.#onMeasured();
    }).unref();
  }
}
