import { type DeclaredVolume, isSameVolume, type VolumeRef } from '../../../src/model/volume.ts';
import type { VolumeStore } from '../../../src/worker/volumes/volume-store.ts';
import type { World } from '../world/world.ts';

/** Until the cluster is healed, an empty disk stands in for each worker's own at times. */
const PERIOD_MS = 17_000;
const REPLACED_MS = 4000;
/** Before that, the disk is a snapshot from the time when each volume was created. */
const SET_BACK_MS = 3000;

/** The volumes of one machine. Each directory has a path of its own, even if its name repeats. */
export class SimVolumes implements VolumeStore {
  readonly #world: World;
  readonly #nodeId: string;
  readonly #own = new Map<string, DeclaredVolume & { readonly path: string }>();
  #directories = 0;

  constructor(world: World, nodeId: string) {
    this.#world = world;
    this.#nodeId = nodeId;
  }

  get #isReplaced(): boolean {
    const { healthySinceMs, scheduler } = this.#world;
    return healthySinceMs === null && scheduler.nowMs % PERIOD_MS > PERIOD_MS - REPLACED_MS;
  }

  /** The cluster can tell a snapshot from the data only if it has heard of an earlier writer. */
  #isSetBack({ id }: VolumeRef): boolean {
    const { healthySinceMs, scheduler, oracle } = this.#world;
    const isTime = scheduler.nowMs % PERIOD_MS > PERIOD_MS - REPLACED_MS - SET_BACK_MS;
    return healthySinceMs === null && isTime && oracle.rollouts.reopenedVolumes.has(id);
  }

  list(): DeclaredVolume[] {
    return [...this.#own.keys()].flatMap((name) => this.read(name) ?? []);
  }

  read(name: string): DeclaredVolume | null {
    const found = this.#own.get(name);
    if (found === undefined || this.#isReplaced) return null;
    const { path: _, ...volume } = found;
    return this.#isSetBack(volume) ? { ...volume, generation: 0 } : volume;
  }

  mark(volume: DeclaredVolume): void {
    if (!this.#isSetBack(volume)) Object.assign(this.#own.get(volume.name) ?? {}, volume);
  }

  find(volume: VolumeRef): string | null {
    const found = this.#own.get(volume.name);
    if (found === undefined || !isSameVolume(volume, found) || this.#isReplaced) return null;
    return this.#isSetBack(volume) ? `${found.path}.snapshot` : found.path;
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

  setAside(volume: VolumeRef): void {
    this.delete(volume);
  }

  deleteCopy(): void {}
}

/** What each machine measures. */
export const USAGE = {
  cpuMillis: 100,
  totalCpuMillis: 4000,
  memoryMiB: 512,
  totalMemoryMiB: 2048,
  disks: { volumes: { freeMiB: 500, totalMiB: 1000 } },
};
