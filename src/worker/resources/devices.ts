import type { DeviceCounts } from '../../model/model.js';
import type { Given } from './attempt-resources.js';

export type DeviceIds = Given['devices'];

/** stuck: something that outlived its attempt still uses the device. */
type State = 'free' | 'taken' | 'stuck';

/**
 * The devices of this node. The cluster counts them, and the worker chooses the ids, because only
 * the worker knows when the last process of an attempt is gone (docs/decisions/0023).
 */
export class Devices {
  readonly #states = new Map<string, Map<string, State>>();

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
  get offer(): DeviceIds {
    return Object.fromEntries(
      [...this.#states.keys()].map((kind) => [kind, this.#ids(kind, (state) => state !== 'stuck')]),
    );
  }

  /** Whether the node offers enough devices of each kind, free or taken. */
  offers(wanted: DeviceCounts): boolean {
    return Object.entries(wanted).every(
      ([kind, count]) => count <= this.#ids(kind, (state) => state !== 'stuck').length,
    );
  }

  /** Takes the wanted number of each kind, or returns null if not all of them are free. */
  take(wanted: DeviceCounts): DeviceIds | null {
    const taken = Object.entries(wanted).map(
      ([kind, count]) =>
        [kind, this.#ids(kind, (state) => state === 'free').slice(0, count)] as const,
    );
    if (taken.some(([kind, ids]) => ids.length < (wanted[kind] as number))) return null;
    const devices = Object.fromEntries(taken);
    this.mark(devices, 'taken');
    return devices;
  }

  mark(devices: DeviceIds, state: State): void {
    for (const [kind, ids] of Object.entries(devices))
      for (const id of ids) this.#states.get(kind)?.set(id, state);
  }

  #ids(kind: string, are: (state: State) => boolean): string[] {
    return [...(this.#states.get(kind) ?? [])].filter(([, state]) => are(state)).map(([id]) => id);
  }
}
