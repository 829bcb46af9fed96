import { QuorateError } from '../protocol/errors.ts';

/**
 * The result of every `list` call. `await` gives an array of all items. `for await` gives them one
 * by one and holds only one page in memory. A `limit` in the filter ends both after that many
 * items. Nothing is requested until the list is awaited or iterated.
 */
export interface List<Item> extends Promise<Item[]>, AsyncIterable<Item> {}

interface ListOptions<Item> {
  readonly limit?: number | undefined;
  /** Identifies items that can appear on two pages. The array keeps the later version of each. */
  readonly keyOf?: ((item: Item) => string) | undefined;
}

/** `read` requests the pages. It is called once for the array, and once for each iteration. */
export function createList<Page, Item>(
  read: () => AsyncIterable<Page>,
  itemsOf: (page: Page) => readonly Item[],
  { limit, keyOf }: ListOptions<Item> = {},
): List<Item> {
  const open = (): AsyncIterable<Page> => {
    if (limit === undefined || (Number.isInteger(limit) && limit >= 1)) return read();
    const detail = `limit: expected an integer of at least 1, got ${limit}`;
    throw new QuorateError('invalidRequest', detail);
  };

  const collect = async (): Promise<Item[]> => {
    const found = new Map<string | number, Item>();
    for await (const page of open()) {
      for (const item of itemsOf(page)) {
        // Without `keyOf`, the position serves as the key, so that no item replaces another.
        found.set(keyOf?.(item) ?? found.size, item);
        if (found.size === limit) return [...found.values()];
      }
    }
    return [...found.values()];
  };

  let collected: Promise<Item[]> | undefined;
  const all = (): Promise<Item[]> => {
    collected ??= collect();
    return collected;
  };

  return {
    [Symbol.toStringTag]: 'List',
    // biome-ignore lint/suspicious/noThenProperty: a real promise would also load a list that is only iterated
    then: (onFulfilled, onRejected) => all().then(onFulfilled, onRejected),
    catch: (onRejected) => all().catch(onRejected),
    finally: (onFinally) => all().finally(onFinally),
    async *[Symbol.asyncIterator]() {
      let count = 0;
      for await (const page of open()) {
        for (const item of itemsOf(page)) {
          yield item;
          count++;
          if (count === limit) return;
        }
      }
    },
  };
}
