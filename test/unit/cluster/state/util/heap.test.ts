import * as fc from 'fast-check';
import { Heap } from '../../../../../src/cluster/state/util/heap.ts';
import t from '../../../../support/exact-tap.ts';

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
      fc.record({ do: fc.constant('raiseTop' as const), by: fc.nat(20) }),
    );
    await fc.assert(
      fc.property(fc.array(operation, { maxLength: 60 }), (operations) => {
        const heap = new Heap<Item>(
          (a, b) => a.key < b.key,
          // The heap reports each new position of an item, and -1 when it removes the item.
          (item, index) => {
            item.index = index;
          },
        );
        const expected: Item[] = [];

        for (const step of operations) {
          if (step.do === 'push') {
            const item = { key: step.key, index: -1 };
            expected.push(item);
            heap.push(item);
          } else if (expected.length === 0) {
            if (heap.remove() !== undefined) return false;
          } else if (step.do === 'remove') {
            const [item] = expected.splice(step.at % expected.length, 1) as [Item];
            if (heap.remove(item.index) !== item || item.index !== -1) return false;
          } else {
            (heap.first as Item).key += step.by;
            heap.firstChanged();
          }

          if (heap.items.length !== expected.length) return false;
          if (expected.some((item) => heap.items[item.index] !== item)) return false;
          const keys = expected.map(({ key }) => key);
          const smallestKey = keys.length === 0 ? undefined : Math.min(...keys);
          if (heap.first?.key !== smallestKey) return false;
        }

        const sorted = expected.map(({ key }) => key).sort((a, b) => a - b);
        return sorted.every((key) => heap.remove()?.key === key) && heap.first === undefined;
      }),
      { numRuns: 500, seed: 1 },
    );
    t.pass();
  },
);
