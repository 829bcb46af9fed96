import type { Device, DeviceRecord, ReadView } from '../../storage/device.js';

/**
 * The records of the disk. Keys are latin1 strings, which sort in the same order as their bytes.
 */
type Records = Map<string, Uint8Array>;
const toText = (key: Uint8Array): string => Buffer.from(key).toString('latin1');

/** An empty disk in memory. It cannot be opened again. */
export function createMemoryDevice(): Device {
  const current: Records = new Map();
  const views = new WeakMap<ReadView, Records>();
  const read = (view: ReadView | null): Records => (view && views.get(view)) ?? current;
  const done = async (): Promise<void> => {};

  return {
    identityBytes: null,
    slots: [null, null],
    note: null,
    boot: 0,
    damage: null,
    repaired: done,
    initialize: done,
    initialized: done,
    writeSlot: done,
    writeNote: done,
    close: done,
    batch() {
      const changes = new Map<string, Uint8Array | null>();
      return {
        put: (key, value) => changes.set(toText(key), new Uint8Array(value)),
        delete: (key) => changes.set(toText(key), null),
        async write() {
          for (const [key, value] of changes)
            if (value === null) current.delete(key);
            else current.set(key, value);
        },
      };
    },
    get: (key, view) => read(view).get(toText(key))?.slice(),
    pages({ gte, lt, reverse, limit, keysOnly }, view) {
      const [from, to] = [toText(gte), toText(lt)];
      const found = [...read(view)]
        .filter(([key]) => key >= from && key < to)
        .sort(([a], [b]) => (a < b === reverse ? 1 : -1))
        .slice(0, limit);
      return (async function* (): AsyncGenerator<DeviceRecord[]> {
        for (const [key, value] of found)
          yield [[Buffer.from(key, 'latin1'), value.slice(0, keysOnly ? 0 : undefined)]];
      })();
    },
    readView() {
      const view = { close: done };
      views.set(view, new Map(current));
      return view;
    },
  };
}
