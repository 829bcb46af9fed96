import type { HistoryEntry, HistoryPage } from '../../model/history.js';
import type { ResultsPage } from '../../protocol/schemas/workflows.js';

const MAX_CHARS = 16 << 20;

/**
 * Pages of history entries and of the results of children, neither of which ever changes. Without
 * it, a handler that waits n times would fetch about n * n / 2 of them in its replays.
 * Pages are kept as text, because their readers decode them in place.
 */
export class ResultCache {
  /** Oldest first. */
  #pages = new Map<string, string>();
  #chars = 0;

  async get(key: string, fetch: () => Promise<ResultsPage>): Promise<ResultsPage> {
    const pages = this.#pages;
    const kept = pages.get(key);
    if (kept !== undefined) return JSON.parse(kept);
    const page = await fetch();
    if (pages === this.#pages && !pages.has(key)) this.#add(key, JSON.stringify(page));
    return page;
  }

  /** Returns the entries of the history `key` from index `from`, and fetches only the new ones. */
  async getHistory(
    key: string,
    from: number,
    fetch: (from: number) => Promise<HistoryPage>,
  ): Promise<HistoryPage> {
    const pages = this.#pages;
    const entries: HistoryEntry[] = [];
    const nextKey = (): string => `${key} ${from + entries.length}`;
    for (let kept = pages.get(nextKey()); kept !== undefined; kept = pages.get(nextKey()))
      entries.push(...JSON.parse(kept));
    const page = await fetch(from + entries.length);
    if (page.entries.length > 0 && pages === this.#pages && !pages.has(nextKey()))
      this.#add(nextKey(), JSON.stringify(page.entries));
    return { ...page, entries: entries.concat(page.entries) };
  }

  /** Also keeps out the pages that are being fetched. */
  clear(): void {
    this.#pages = new Map();
    this.#chars = 0;
  }

  #add(key: string, text: string): void {
    this.#pages.set(key, text);
    this.#chars += key.length + text.length;
    for (const [oldest, { length }] of this.#pages) {
      if (this.#chars <= MAX_CHARS) break;
      this.#pages.delete(oldest);
      this.#chars -= oldest.length + length;
    }
  }
}
