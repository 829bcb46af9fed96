/**
 * Counts the items at the beginning of a sorted list that match, by binary search. No matching item
 * may follow an item that does not match. The result is also where a new item belongs.
 */
export function countLeading<Item>(
  items: readonly Item[],
  matches: (item: Item) => boolean,
): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (matches(items[middle] as Item)) low = middle + 1;
    else high = middle;
  }
  return low;
}
