import assert from 'node:assert/strict';
import { StickyMap } from '../../../../../src/cluster/state/util/sticky-map.ts';
import t from '../../../../support/exact-tap.ts';
import { seededRandom } from '../../../../support/seeded-random.ts';

// For speed, a StickyMap keeps deleted keys for a while. Callers must not be able to notice that.
t.test('a sticky map has the content of a Map, whatever comes and goes', async (t) => {
  const random = seededRandom(1);
  const [map, expected] = [new StickyMap<number, object>(), new Map<number, object>()];

  for (let iteration = 0; iteration < 10_000; iteration++) {
    const key = random.uint32() % 1000;
    assert.equal(map.get(key), expected.get(key));
    const value = random.uint32() % 2 === 0 ? { iteration } : null;
    for (const target of [map, expected])
      if (value === null) target.delete(key);
      else target.set(key, value);
    assert.equal(map.size, expected.size);
  }

  t.ok([...expected.values()].every((value) => [...map.values()].includes(value)));
  t.equal([...map.values()].length, expected.size);
});
