import { ResultCache } from '../../../../src/worker/tasks/result-cache.ts';
import t from '../../../support/exact-tap.ts';

t.test('a page is fetched once, until it is evicted or the cache is cleared', async (t) => {
  const cache = new ResultCache();
  let fetched = '';
  const get = (key: string, chars = 1) =>
    cache.get(key, async () => {
      fetched += key;
      return { results: [], cursor: 'x'.repeat(chars) };
    });

  // Each caller gets its own copy of a page.
  (await get('a')).cursor = 'changed';
  t.equal((await get('a')).cursor, 'x');

  // Two such pages exceed the 32 MiB of the cache, at two bytes a character, so `a` is evicted.
  for (const key of 'bcca') await get(key, 9 << 20);
  t.equal(fetched, 'abca');

  // A page whose fetch began before `clear` is not cached either.
  const inFlight = get('d');
  cache.clear();
  await inFlight;
  for (const key of 'ad') await get(key);
  t.equal(fetched, 'abcadad');
});
