import type { ResultsPage } from '../../protocol/schemas/workflows.js';

const MAX_CHARS = 16 << 20;

/**
 * Pages of the results of children, which never change once a handler has seen them. Without it,
 * a handler that calls `runChildren` n times would make about n * n / 2 requests in its replays.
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
