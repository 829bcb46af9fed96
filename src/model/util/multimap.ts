/** Helpers for maps. If a key has several items, the key is deleted with its last item. */

export function addTo<Key, Item>(sets: Map<Key, Set<Item>>, key: Key, item: Item): void {
  const set = sets.get(key);
  if (set === undefined) sets.set(key, new Set<Item>().add(item));
  else set.add(item);
}

export function deleteFrom<Key, Item>(sets: Map<Key, Set<Item>>, key: Key, item: Item): void {
  const set = sets.get(key);
  if (set === undefined) return;

  const wasPresent = set.delete(item);
  if (wasPresent && set.size === 0) sets.delete(key);
}

/** Adds `amount` to the sum of a key. The key is deleted when its sum becomes 0. */
export function addToSum<Key>(sums: Map<Key, number>, key: Key, amount: number): void {
  if (amount === 0) return;
  const sum = (sums.get(key) ?? 0) + amount;
  if (sum === 0) sums.delete(key);
  else sums.set(key, sum);
}
