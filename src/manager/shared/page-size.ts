/**
 * Limits the size of the pages in which the API lists things. A *view* is an item as the API
 * returns it. A view may contain compressed *payloads* (inputs and results), whose `length`
 * declares their expanded size.
 */
import type { SerializedValue } from '../../model/tasks/payload.ts';
import { decodeToJson, findHolders } from '../../shared/payload-holders.ts';
import { countCharacters, measureJson } from './json-size.ts';

/**
 * A page ends when it reaches this size. A thousand of the largest tasks would be a gigabyte, and
 * would delay heartbeats.
 */
export const MAX_PAGE_BYTES = 4 << 20;

/** The size of a view, with its payloads expanded, as its reader will hold them. */
export function measureView(view: unknown): number {
  let bytes = measureJson(view, Number.POSITIVE_INFINITY, countCharacters);
  for (const { payload } of findHolders(view)) {
    if (typeof payload === 'object') bytes += payload.length;
  }
  return bytes;
}

/**
 * Limits how many bytes of payloads a request may expand in order to compare inputs. As on a page,
 * the last item may exceed the limit.
 */
export class ExpansionBudget {
  #bytes = 0;

  get isSpent(): boolean {
    return this.#bytes >= MAX_PAGE_BYTES;
  }

  /**
   * Like `decodeToJson`. Charges the declared length, which bounds the work even if it is false.
   */
  decode(run: { payload?: SerializedValue }): void {
    this.#bytes += measureView(run);
    decodeToJson(run);
  }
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
