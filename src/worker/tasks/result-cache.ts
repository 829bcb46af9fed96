import type { HistoryEntry, HistoryPage } from '../../model/steps/history.ts';
import type { ResultsPage } from '../../protocol/schemas/workflows.ts';

const MAX_BYTES = 32 << 20;
const ENTRY_BYTES = 128;

/** An upper bound: V8 stores a text with two bytes for each character if one of them needs that. */
const sizeOf = (key: string, text: string): number => ENTRY_BYTES + 2 * (key.length + text.length);

interface CachedPage {
  /** The text of a page of results, or the entries of a page of a history. */
  readonly content: string | readonly HistoryEntry[];
  readonly bytes: number;
}

/**
 * Caches pages of history entries and of children's results, neither of which ever changes. Without
 * the cache, a handler that waits n times would fetch about n * n / 2 entries in its replays. Results
 * are kept as text, because their readers modify them while decoding them. Nobody modifies entries.
 *
 * The cache matters if runs are too old to be kept (kept-runs.ts). Without it, 100 children in turn
 * then take 1.8 times as long (bench/restate.ts, with both paths off).
 */
export class ResultCache {
  /** Oldest first. */
  #pages = new Map<string, CachedPage>();
  #bytes = 0;

  async get(key: string, fetch: () => Promise<ResultsPage>): Promise<ResultsPage> {
    const pages = this.#pages;
    const kept = pages.get(key)?.content;
    if (typeof kept === 'string') return JSON.parse(kept);
    const page = await fetch();
    const wasCleared = pages !== this.#pages;
    if (!wasCleared && !pages.has(key)) this.#add(key, JSON.stringify(page));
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
      entries.push(...(kept.content as readonly HistoryEntry[]));

    const page = await fetch(from + entries.length);
    const wasCleared = pages !== this.#pages;
    const hasNewEntries = page.entries.length > 0 && !pages.has(nextKey());
    if (hasNewEntries && !wasCleared) this.#add(nextKey(), page.entries);
    return { ...page, entries: entries.concat(page.entries) };
  }

  /** Empties the cache. Pages that are being fetched at this moment will not be cached either. */
  clear(): void {
    this.#pages = new Map();
    this.#bytes = 0;
  }

  #add(key: string, content: CachedPage['content']): void {
    const bytes = sizeOf(key, typeof content === 'string' ? content : JSON.stringify(content));
    this.#pages.set(key, { content, bytes });
    this.#bytes += bytes;
    for (const [oldest, page] of this.#pages) {
      if (this.#bytes <= MAX_BYTES) break;
      this.#pages.delete(oldest);
      this.#bytes -= page.bytes;
    }
  }
}
