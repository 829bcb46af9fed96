/**
 * Each handler adds a series for each outcome. After this many handlers, all others share one name.
 * The names with brackets cannot be those of handlers.
 */
const HANDLERS_MAX = 50;
const PROGRAMS = '(programs)';
const OTHERS = '(others)';

/** Counts how tasks ended, by handler. */
export class EndCounts<Outcome extends string> {
  readonly byHandler = new Map<string, { [Each in Outcome]: number }>();
  readonly #none: Readonly<{ [Each in Outcome]: number }>;

  constructor(none: { readonly [Each in Outcome]: 0 }) {
    this.#none = none;
  }

  /** `handler` is null for a program. PERF: allocates nothing for a known handler. */
  count(outcome: Outcome, handler: string | null): void {
    const name = handler ?? PROGRAMS;
    (this.byHandler.get(name) ?? this.#added(name))[outcome] += 1;
  }

  #added(name: string): { [Each in Outcome]: number } {
    const as = this.byHandler.size < HANDLERS_MAX ? name : OTHERS;
    const counts = this.byHandler.get(as) ?? { ...this.#none };
    this.byHandler.set(as, counts);
    return counts;
  }
}
