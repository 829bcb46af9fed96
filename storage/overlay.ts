import type { Device, DeviceRecord, ReadView, ScanRange } from './device.ts';
import { stateKey } from './keys.ts';
import { encodeRecord } from './record.ts';
import type { StateChange } from './storage.ts';

/** A null value means that the key is deleted. */
type Change = readonly [key: Uint8Array, value: Uint8Array | null];

/** Reads a device as if changes of the state had been written to it. */
export class Overlay implements Pick<Device, 'get' | 'pages'> {
  readonly #device: Device;
  /** The changes, with one change for each key, sorted by key. */
  readonly #changes: readonly Change[];

  constructor(device: Device, generation: number, changes: readonly StateChange[]) {
    this.#device = device;
    // If a key is changed several times, the last change counts, as it does in a batch.
    const newest = new Map(changes.map(({ key, value }) => [key, value]));
    this.#changes = Array.from(newest, ([name, value]): Change => {
      const key = stateKey(generation, name);
      return [key, value && encodeRecord(key, value)];
    }).sort(([a], [b]) => Buffer.compare(a, b));
  }

  get(key: Uint8Array, view: ReadView | null): Uint8Array | undefined {
    const change = this.#changes.find(([changed]) => Buffer.compare(changed, key) === 0);
    return change === undefined ? this.#device.get(key, view) : (change[1] ?? undefined);
  }

  /** This supports only ranges that are in ascending order and have no limit. */
  async *pages(range: ScanRange, view: ReadView | null): AsyncGenerator<DeviceRecord[]> {
    const changes = this.#changes.filter(
      ([key]) => Buffer.compare(key, range.gte) >= 0 && Buffer.compare(key, range.lt) < 0,
    );

    // Both lists are sorted. Before each stored record, insert the changes up to its key.
    let next = 0;
    for await (const page of this.#device.pages(range, view)) {
      const merged: Change[] = [];
      for (const record of page) {
        let isReplaced = false;
        for (; next < changes.length; next++) {
          const change = changes[next] as Change;
          const order = Buffer.compare(change[0], record[0]);
          if (order > 0) break;
          merged.push(change);
          isReplaced = order === 0;
        }
        if (!isReplaced) merged.push(record);
      }
      yield merged.filter(isPresent);
    }

    yield changes.slice(next).filter(isPresent);
  }
}

const isPresent = (change: Change): change is DeviceRecord => change[1] !== null;
