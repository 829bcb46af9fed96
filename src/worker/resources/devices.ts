import type { DeviceCounts } from '../../model/task.ts';
import type { AttemptResources } from './attempt-resources.ts';

export type DeviceIds = AttemptResources['devices'];

/** stuck: something that outlived its attempt still uses the device. */
type DeviceState = 'free' | 'taken' | 'stuck';

/**
 * The devices of this node. The cluster counts them, and the worker chooses the ids, because only
 * the worker knows when the last process of an attempt is gone
 * (docs/decisions/tasks.md#the-worker).
 */
export class Devices {
  readonly #states = new Map<string, Map<string, DeviceState>>();

  constructor(devices: DeviceIds = {}) {
    for (const [kind, ids] of Object.entries(devices)) this.add(kind, ids);
  }

  add(kind: string, ids: readonly string[]): void {
    this.#states.set(kind, new Map(ids.map((id) => [id, 'free'])));
  }

  has(kind: string): boolean {
    return this.#states.has(kind);
  }

  /** The devices that the cluster can assign. */
  get allocatable(): DeviceIds {
    return Object.fromEntries(
      [...this.#states.keys()].map((kind) => [kind, this.#ids(kind, (state) => state !== 'stuck')]),
    );
  }

  /** Whether the node offers enough devices of each kind, free or taken. */
  canSatisfy(requested: DeviceCounts): boolean {
    return Object.entries(requested).every(
      ([kind, count]) => count <= this.#ids(kind, (state) => state !== 'stuck').length,
    );
  }

  /** Takes the wanted number of each kind, or returns null if not all of them are free. */
  allocate(requested: DeviceCounts): DeviceIds | null {
    const taken = Object.entries(requested).map(
      ([kind, count]) =>
        [kind, this.#ids(kind, (state) => state === 'free').slice(0, count)] as const,
    );
    if (taken.some(([kind, ids]) => ids.length < (requested[kind] as number))) return null;
    const devices = Object.fromEntries(taken);
    this.mark(devices, 'taken');
    return devices;
  }

  /** Ignores ids that this worker does not offer, which an adopted container may have. */
  mark(devices: DeviceIds, state: DeviceState): void {
    for (const [kind, ids] of Object.entries(devices)) {
      for (const id of ids) {
        if (this.#states.get(kind)?.has(id)) this.#states.get(kind)?.set(id, state);
      }
    }
  }

  #ids(kind: string, matches: (state: DeviceState) => boolean): string[] {
    return [...(this.#states.get(kind) ?? [])]
      .filter(([, state]) => matches(state))
      .map(([id]) => id);
  }
}
