/*
 * The shared options of the unfinished tasks. All tasks with equal options share one object. The
 * pool's content follows from the values alone, so its size is the same on all replicas and after a
 * restart. The default options are not in the pool.
 */

import { SHARED_OPTIONS, type SharedOptions } from '../../../model/task.ts';
import { nonDefaultFields } from '../../codec/fields.ts';
import { optionsBytes, optionsText } from '../sizes.ts';
import { StickyMap } from '../util/sticky-map.ts';

interface PoolEntry {
  /** The options that differ from the defaults, as JSON. */
  readonly key: string;
  readonly options: SharedOptions;
  readonly bytes: number;
  /** The number of unfinished tasks that have these options. It is deleted with the last one. */
  tasks: number;
}

export class OptionPool {
  /** The size of all entries (sizes.ts). */
  bytes = 0;
  /**
   * The length of the options' JSON, summed over all tasks as if none shared its options on disk.
   * `backlogBytes` (usage.ts) uses it to estimate how much is written when these tasks finish.
   */
  recordChars = 0;
  readonly #byKey = new StickyMap<string, PoolEntry>();
  readonly #byOptions = new Map<SharedOptions, PoolEntry>();
  /** PERF: caches the last key, because a submit needs the key of the same object twice. */
  #latest = { options: SHARED_OPTIONS as SharedOptions, key: '' };

  get size(): number {
    return this.#byOptions.size;
  }

  /** By how much new tasks with these options would increase `bytes`. */
  getAddedBytes(options: SharedOptions): number {
    const key = this.#getKey(options);
    return key === '' || this.#byKey.get(key) !== undefined ? 0 : optionsBytes(options);
  }

  /** Counts one more task with these options, and returns the object that the task must use. */
  acquire(options: SharedOptions): SharedOptions {
    const key = this.#getKey(options);
    if (key === '') return SHARED_OPTIONS;

    let entry = this.#byKey.get(key);
    if (entry === undefined) {
      // An option with its default value must be the very object in SHARED_OPTIONS, and not an
      // equal copy, because some code recognizes a default with `===`.
      entry = {
        key,
        options: {
          ...SHARED_OPTIONS,
          ...nonDefaultFields(SHARED_OPTIONS, options),
        } as SharedOptions,
        bytes: optionsBytes(options),
        tasks: 0,
      };
      this.#byKey.set(key, entry);
      this.#byOptions.set(entry.options, entry);
      this.bytes += entry.bytes;
    }

    entry.tasks++;
    this.recordChars += key.length;
    return entry.options;
  }

  /** `options` must have come from `acquire`. */
  release(options: SharedOptions): void {
    if (options === SHARED_OPTIONS) return;
    const entry = this.#byOptions.get(options) as PoolEntry;
    this.recordChars -= entry.key.length;
    entry.tasks--;
    if (entry.tasks > 0) return;

    this.#byKey.delete(entry.key);
    this.#byOptions.delete(options);
    this.bytes -= entry.bytes;
  }

  /** The key of these options in the pool, which is empty for the default options. */
  #getKey(options: SharedOptions): string {
    if (options === SHARED_OPTIONS) return '';
    if (options !== this.#latest.options) this.#latest = { options, key: optionsText(options) };
    return this.#latest.key;
  }
}
