import { measureJson } from './json-size.js';
import { findHolders } from '../../payload.js';

/**
 * A page ends when it reaches this size. A thousand of the largest tasks would be a gigabyte, and
 * would delay heartbeats.
 */
export const MAX_PAGE_BYTES = 4 << 20;

/** The size of a view, with its payloads expanded, as its reader will hold them. */
export function measureView(view: unknown): number {
  let bytes = measureJson(view, Number.POSITIVE_INFINITY);
  for (const { payload } of findHolders(view)) bytes += payload?.length ?? 0;
  return bytes;
}

/** Returns the views of the first items: `limit` of them, or fewer if the page is full. */
export function takePage<Item, View>(
  items: readonly Item[],
  limit: number,
  toView: (item: Item) => View,
): View[] {
  const views: View[] = [];
  let bytes = 0;
  for (const item of items) {
    if (views.length >= limit || bytes >= MAX_PAGE_BYTES) break;
    const view = toView(item);
    views.push(view);
    bytes += measureView(view);
  }
  return views;
}
