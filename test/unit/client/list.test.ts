import { createList } from '../../../src/client/list.ts';
import t from '../../support/exact-tap.ts';

/** A list of four pages. `seen.requests` counts the pages that have been read. */
function setUp(options: Parameters<typeof createList<string[], string>>[2] = {}) {
  const seen = { requests: 0 };
  async function* read() {
    for (const page of [['a', 'b'], [], ['A', 'c'], ['d']]) {
      seen.requests++;
      yield page;
    }
  }
  return { seen, list: createList(read, (page) => page, options) };
}

t.test('an awaited list has all pages, and reads them once', async (t) => {
  const { seen, list } = setUp();
  t.equal(seen.requests, 0);
  t.strictSame(await list, ['a', 'b', 'A', 'c', 'd']);
  await list;
  t.equal(seen.requests, 4);
});

t.test('an iteration requests no page beyond its limit', async (t) => {
  const { seen, list } = setUp({ limit: 2 });
  const items: string[] = [];
  for await (const item of list) items.push(item);
  t.strictSame([items, seen.requests], [['a', 'b'], 1]);
});

t.test('an item on two pages is in the array once, in its later version', async (t) => {
  const { list } = setUp({ limit: 3, keyOf: (item) => item.toLowerCase() });
  t.strictSame(await list, ['A', 'b', 'c']);
});

t.test('a limit that would never be reached is rejected', async (t) => {
  for (const limit of [0, -1, 1000.5, Number.NaN, '5' as never])
    await t.rejects(setUp({ limit }).list, { code: 'invalidRequest', message: /^limit: / });
});
