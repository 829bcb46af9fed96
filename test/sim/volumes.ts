import { isSameVolume, type VolumeRef } from '../../src/model/volume.js';
import type { VolumeStore } from '../../src/worker/resources/volume-store.js';
import type { World } from './world.js';

/** Until the cluster is healed, an empty disk stands in for each worker's own at times. */
const PERIOD_MS = 17_000;
const REPLACED_MS = 4000;

/** The volumes of one machine. Each directory has a path of its own, even if its name repeats. */
export class SimVolumes implements VolumeStore {
  readonly #world: World;
  readonly #nodeId: string;
  readonly #own = new Map<string, VolumeRef & { readonly path: string }>();
  #directories = 0;

  constructor(world: World, nodeId: string) {
    this.#world = world;
    this.#nodeId = nodeId;
  }

  get #isReplaced(): boolean {
    const { healthySinceMs, scheduler } = this.#world;
    return healthySinceMs === null && scheduler.nowMs % PERIOD_MS > PERIOD_MS - REPLACED_MS;
  }

  list(): VolumeRef[] {
    return this.#isReplaced ? [] : [...this.#own.values()].map(({ name, id }) => ({ name, id }));
  }

  find(volume: VolumeRef): string | null {
    const found = this.#own.get(volume.name);
    return found && isSameVolume(volume, found) && !this.#isReplaced ? found.path : null;
  }

  create(volume: VolumeRef): void {
    const path = `/${this.#nodeId}/${++this.#directories}`;
    if (this.#directories === 1 && this.#nodeId === 'w1') throw new Error('no space left');
    if (this.#own.has(volume.name) && !this.#isReplaced) throw new Error('it exists');
    this.#own.set(volume.name, { ...volume, path });
  }

  delete({ name }: VolumeRef): void {
    this.#own.delete(name);
  }
}
