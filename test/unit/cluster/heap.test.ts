import fc from 'fast-check';
import { Heap } from '../../../src/cluster/state/heap.js';
import t from '../../exact-tap.js';

interface Item {
  key: number;
  index: number;
}

t.test(
  'the heap agrees with a sorted list under random pushes, removals and updates of the top',
  async (t) => {
    const operation = fc.oneof(
      fc.record({ do: fc.constant('push' as const), key: fc.nat(20) }),
      fc.record({ do: fc.constant('remove' as const), at: fc.nat() }),
      fc.record({ do: fc.constant('later' as const), by: fc.nat(20) }),
    );
    fc.assert(
      fc.property(fc.array(operation, { maxLength: 60 }), (operations) => {
        const heap = new Heap<Item>(
          (a, b) => a.key < b.key,
          (item, index) => {
            item.index = index;
          },
        );
        const held: Item[] = [];
        for (const one of operations) {
          if (one.do === 'push') {
            const item = { key: one.key, index: -1 };
            held.push(item);
            heap.push(item);
          } else if (held.length === 0) {
            if (heap.remove() !== undefined) return false;
          } else if (one.do === 'remove') {
            const [item] = held.splice(one.at % held.length, 1) as [Item];
            if (heap.remove(item.index) !== item || item.index !== -1) return false;
          } else {
            (heap.first as Item).key += one.by;
            heap.firstChanged();
          }
          if (
            heap.items.length !== held.length ||
            held.some((item) => heap.items[item.index] !== item)
          )
            return false;
          if (
            heap.first?.key !==
            (held.length === 0 ? undefined : Math.min(...held.map(({ key }) => key)))
          )
            return false;
        }
        const sorted = held.map(({ key }) => key).sort((a, b) => a - b);
        return sorted.every((key) => heap.remove()?.key === key) && heap.first === undefined;
      }),
      { numRuns: 500, seed: 1 },
    );
    t.pass();
  },
);
