import { generationOf, toVolumeRef, type VolumeRef } from '../../model/volume.ts';

/**
 * Returns an odd generation that is derived from the writer's epoch, which rises across the whole
 * cluster. If two copies have diverged, the copy that was written last has the higher generation.
 */
const getOpenGeneration = (volume: VolumeRef, epoch: number): number =>
  2 * Math.max(epoch, Math.ceil(generationOf(volume) / 2)) + 1;

/** Returns the next even generation. */
const getClosedGeneration = (volume: VolumeRef): number =>
  2 * Math.floor(generationOf(volume) / 2) + 2;

/**
 * Counts the generations of volumes, by which the cluster recognizes an outdated copy. A volume's
 * generation is raised to an odd number before its first writer starts, and to the next even number
 * after its last writer has ended.
 *
 * A generation is reported only after it has been stored on the disk. The cluster is therefore
 * never ahead of the real volume, and cannot mistake it for an outdated copy.
 */
export class Generations {
  readonly #store: (volume: VolumeRef, expected: VolumeRef) => boolean;
  /** The volumes that have writers, by name and id. */
  readonly #open = new Map<string, { volume: VolumeRef; writers: number }>();
  readonly #unreported = new Map<string, VolumeRef>();

  /**
   * `store` writes a generation if the directory is still as `expected`, and says whether it did.
   */
  constructor(store: (volume: VolumeRef, expected: VolumeRef) => boolean) {
    this.#store = store;
  }

  /** `found` is what the disk has now. Returns the function to call when the writer has ended. */
  open(found: VolumeRef, epoch: number): () => void {
    const key = `${found.name}/${found.id}`;
    const entry = this.#open.getOrInsertComputed(key, () => {
      const volume = this.#raise(found, getOpenGeneration(found, epoch));
      return { volume, writers: 0 };
    });
    entry.writers++;

    return () => {
      entry.writers--;
      if (entry.writers > 0) return;
      this.#open.delete(key);
      this.#raise(entry.volume, getClosedGeneration(entry.volume));
    };
  }

  hasWriter(name: string): boolean {
    return [...this.#open.values()].some(({ volume }) => volume.name === name);
  }

  /** What the next report must carry, if anything. */
  listUnreported(): VolumeRef[] | undefined {
    return this.#unreported.size === 0 ? undefined : [...this.#unreported.values()];
  }

  acknowledge(reported: readonly VolumeRef[]): void {
    for (const volume of reported) {
      if (this.#unreported.get(volume.name) === volume) this.#unreported.delete(volume.name);
    }
  }

  /**
   * Drops the unreported generations after a directory was changed from outside. The next
   * registration will declare what is on the disk.
   */
  forget(): void {
    this.#unreported.clear();
  }

  #raise(before: VolumeRef, generation: number): VolumeRef {
    const volume = toVolumeRef({ ...before, generation });
    if (!this.#store(volume, before)) return before;
    this.#unreported.set(volume.name, volume);
    return volume;
  }
}
