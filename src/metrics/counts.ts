/**
 * Limits the number of series: any further handlers are counted together as `(others)`. That name
 * cannot clash, because no real name has brackets.
 */
const MAX_HANDLERS = 50;
const PROGRAMS = '(programs)';
const OTHERS = '(others)';

/**
 * Counts how tasks or attempts ended, by handler or by another name, such as that of their queue.
 */
export class OutcomeCounts<Outcome extends string> {
  readonly byName = new Map<string, { [Each in Outcome]: number }>();
  readonly #zeroCounts: Readonly<{ [Each in Outcome]: number }>;
  readonly #maxNames: number;

  constructor(zeroCounts: { readonly [Each in Outcome]: 0 }, maxNames = MAX_HANDLERS) {
    this.#maxNames = maxNames;
    this.#zeroCounts = zeroCounts;
  }

  /** `handler` is null for a program. PERF: allocates nothing for a known handler. */
  count(outcome: Outcome, handler: string | null): void {
    const name = handler ?? PROGRAMS;
    const counts = this.byName.get(name) ?? this.#add(name);
    counts[outcome] += 1;
  }

  /**
   * Starts a series at zero for each of these handlers, as far as there is room, and drops earlier
   * series that are still at zero. This is needed because Prometheus sees no increase in a series
   * that begins above zero.
   */
  declare(handlers: Iterable<string | null>): void {
    for (const [name, counts] of this.byName) {
      if (Object.values(counts).every((count) => count === 0)) this.byName.delete(name);
    }

    for (const handler of handlers) {
      if (!this.byName.has(handler ?? PROGRAMS)) this.#add(handler ?? PROGRAMS);
      if (this.#isFull) break;
    }
    if (this.#isFull) this.#add(OTHERS);
  }

  get #isFull(): boolean {
    const { size } = this.byName;
    const realNames = this.byName.has(OTHERS) ? size - 1 : size;
    return realNames >= this.#maxNames;
  }

  /** Returns the counts of `name`, or those of `(others)` if there is no room for another name. */
  #add(name: string): { [Each in Outcome]: number } {
    const key = this.#isFull ? OTHERS : name;
    const counts = this.byName.get(key) ?? { ...this.#zeroCounts };
    this.byName.set(key, counts);
    return counts;
  }
}
