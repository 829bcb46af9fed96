import type { ServerId } from '../../../raft/ids.js';
import type { Start } from '../../../storage/peer-book.js';

/**
 * Detects copies of a disk. Each start is durable before the manager connects to others, and a peer
 * accepts it only if its history contains the last start that the peer has seen
 * (docs/decisions/0027-disk-history.md).
 */
export type { Start };

/** How many starts a history keeps up to the newest one that a peer has confirmed. */
export const MAX_CONFIRMED_STARTS = 128;
/**
 * How many of the first, and of the last, starts it keeps after that one. So a crash loop does not
 * displace the starts that peers know.
 */
const MAX_UNCONFIRMED_STARTS = 16;
export const MAX_EARLIER_STARTS = MAX_CONFIRMED_STARTS + 2 * MAX_UNCONFIRMED_STARTS;

/**
 * Returns the start that follows `previous`. `confirmed` is the newest start of this disk that a
 * peer has reported back.
 */
export function startAfter(
  previous: Start | null,
  confirmed: Start | undefined,
  word: string,
): Start {
  if (previous === null) return { number: 1, word };
  const all = historyOf(previous);
  const known = all.filter(([number]) => number <= (confirmed?.number ?? 0));
  const later = all.slice(known.length);
  const kept = [
    ...known.slice(-MAX_CONFIRMED_STARTS),
    ...later.slice(0, MAX_UNCONFIRMED_STARTS),
    ...later.slice(-MAX_UNCONFIRMED_STARTS),
  ];
  return { number: previous.number + 1, word, earlier: Object.fromEntries(kept) };
}

/** Oldest first, including `start` itself. */
const historyOf = (start: Start): [number, string][] =>
  Object.entries({ ...start.earlier, [start.number]: start.word }).map(([number, word]) => [
    Number(number),
    word,
  ]);

const wordAt = (start: Start, number: number): string | undefined =>
  number === start.number ? start.word : start.earlier?.[number];

/** Whether two histories cannot belong to the same disk. */
function haveDiverged(a: Start, b: Start): boolean {
  if (a.word === TWO_DISKS || b.word === TWO_DISKS) return true;
  // A shared start implies a shared history before it.
  if (wordAt(b, a.number) === a.word) return false;
  return historyOf(a).some(([number, word]) => (wordAt(b, number) ?? word) !== word);
}

/** The newest start that was seen of each server. */
export type SeenStarts = ReadonlyMap<ServerId, Start>;

export interface StartBook {
  readonly seen: SeenStarts;
  /** Must be durable when it returns. */
  save(met: SeenStarts): void;
}

/**
 * Replaces the word once two copies of a disk were admitted. Each may lack what the other
 * acknowledged, so neither is accepted again.
 */
const TWO_DISKS = '';

/**
 * fine       the peer may connect
 *   older      its disk is an old copy: a newer start of this server was seen
 *   copied     its history differs from the one that was seen
 *   unproven its history no longer reaches the start that was seen: it may connect when another
 *     manager has reported a newer one
 *   connected  an earlier start still has a connection here: it may connect when that is closed
 */
export type StartVerdict = 'fine' | 'older' | 'copied' | 'unproven' | 'connected';

export class Starts {
  readonly #seen: Map<ServerId, Start>;
  readonly #connections = new Map<ServerId, number>();
  readonly #book: StartBook | null;
  readonly #listeners: ((outdated: readonly ServerId[]) => void)[] = [];

  constructor(book: StartBook | null = null) {
    this.#book = book;
    this.#seen = new Map(book?.seen);
  }

  get seen(): SeenStarts {
    return this.#seen;
  }

  /**
   * `call` runs after each change. `outdated` are servers whose connections here belong to an old
   * disk, and must be closed.
   */
  onChange(call: (outdated: readonly ServerId[]) => void): void {
    this.#listeners.push(call);
  }

  check(server: ServerId, start: Start): StartVerdict {
    const known = this.#seen.get(server);
    if (known === undefined) return 'fine';
    if (start.number < known.number) return 'older';
    if (haveDiverged(known, start)) return 'copied';
    if (wordAt(start, known.number) === undefined) return 'unproven';
    if (start.number === known.number) return 'fine';
    return (this.#connections.get(server) ?? 0) > 0 ? 'connected' : 'fine';
  }

  /**
   * Records a start that `check` has accepted. Throws if the book cannot save it; it still counts
   * until the process ends.
   */
  record(server: ServerId, start: Start): void {
    if (this.#seen.get(server)?.number === start.number) return;
    this.#seen.set(server, start);
    this.#changed([]);
  }

  /** Merges the starts that another manager has seen. Throws as `record` does. */
  learn(told: SeenStarts): void {
    const news: ServerId[] = [];
    for (const [server, start] of told) {
      const known = this.#seen.get(server);
      if (known?.word === TWO_DISKS) continue;
      const isNewer = known === undefined || start.number > known.number;
      const isOther = known !== undefined && haveDiverged(known, start);
      if (!isNewer && !isOther) continue;
      this.#seen.set(server, isOther ? { number: 0, word: TWO_DISKS } : start);
      news.push(server);
    }
    if (news.length > 0)
      this.#changed(news.filter((server) => (this.#connections.get(server) ?? 0) > 0));
  }

  /** Forgets removed servers, which are refused anyway. */
  forget(isOut: (server: ServerId) => boolean): void {
    for (const server of this.#seen.keys()) if (isOut(server)) this.#seen.delete(server);
  }

  #changed(outdated: readonly ServerId[]): void {
    for (const call of this.#listeners) call(outdated);
    this.#book?.save(this.#seen);
  }

  /**
   * Counts an open connection of a server's newest start. The returned function must be called when
   * it closes.
   */
  trackConnection(server: ServerId): () => void {
    const count = (by: number): void => {
      this.#connections.set(server, (this.#connections.get(server) ?? 0) + by);
    };
    count(1);
    let held = true;
    return () => {
      if (held) count(-1);
      held = false;
    };
  }
}
