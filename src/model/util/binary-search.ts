/**
 * Counts the items at the beginning of a sorted list that match, by binary search. No matching item
 * may follow an item that does not match. The result is also where a new item belongs.
 */
export function countLeading<Item>(
  items: readonly Item[],
  matches: (item: Item) => boolean,
): number {
  return countLeadingIndexes(items.length, (index) => matches(items[index] as Item));
}

/** Like `countLeading`, for items that are not in an array. */
export function countLeadingIndexes(length: number, matches: (index: number) => boolean): number {
  let low = 0;
  let high = length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (matches(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
