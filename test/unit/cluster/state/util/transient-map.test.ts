import { TransientMap } from '../../../../../src/cluster/state/util/transient-map.ts';
import t from '../../../../support/exact-tap.ts';

// All empty TransientMaps use the same inner Map. Callers must not be able to notice that.
t.test(
  'transient maps share nothing, keep their order, and can be emptied during an iteration',
  async (t) => {
    const [map, other] = [new TransientMap<number, string>(), new TransientMap<number, string>()];
    for (const value of ['first use', 'second use']) {
      for (const key of [3, 1, 2]) map.set(key, value);
      t.same([map.size, map.get(1), other.size], [3, value, 0]);

      const seen: [key: number, left: number][] = [];
      for (const [key] of map) {
        map.delete(key);
        seen.push([key, map.size]);
      }
      t.equal(seen.join(' '), '3,2 1,1 2,0');
    }
  },
);
