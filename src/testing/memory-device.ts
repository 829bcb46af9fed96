import type { Device, DeviceRecord, ReadView } from '../../storage/device.ts';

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
  const doNothing = async (): Promise<void> => {};

  return {
    identityBytes: null,
    slots: [null, null],
    note: null,
    boot: 0,
    damage: null,
    repaired: doNothing,
    initialize: doNothing,
    initialized: doNothing,
    writeSlot: doNothing,
    writeNote: doNothing,
    close: doNothing,
    batch() {
      const changes = new Map<string, Uint8Array | null>();
      return {
        put: (key, value) => changes.set(toText(key), new Uint8Array(value)),
        delete: (key) => changes.set(toText(key), null),
        async write() {
          for (const [key, value] of changes) {
            if (value === null) current.delete(key);
            else current.set(key, value);
          }
        },
      };
    },
    get: (key, view) => read(view).get(toText(key))?.slice(),
    pages({ gte, lt, reverse, limit, keysOnly }, view) {
      const [from, to] = [toText(gte), toText(lt)];
      const inRange = [...read(view)].filter(([key]) => key >= from && key < to);
      inRange.sort(([a], [b]) => (a < b ? -1 : 1));
      if (reverse) inRange.reverse();
      const found = inRange.slice(0, limit);

      // Each record is a page of its own.
      return (async function* (): AsyncGenerator<DeviceRecord[]> {
        for (const [key, value] of found)
          yield [[Buffer.from(key, 'latin1'), value.slice(0, keysOnly ? 0 : undefined)]];
      })();
    },
    readView() {
      const view = { close: doNothing };
      views.set(view, new Map(current));
      return view;
    },
  };
}
