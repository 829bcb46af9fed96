/** Limits the number of series: further handlers share one name. No real name has brackets. */
const MAX_HANDLERS = 50;
const PROGRAMS = '(programs)';
const OTHERS = '(others)';

/** Counts how tasks ended, by handler. */
export class OutcomeCounts<Outcome extends string> {
  readonly byHandler = new Map<string, { [Each in Outcome]: number }>();
  readonly #zeroCounts: Readonly<{ [Each in Outcome]: number }>;

  constructor(zeroCounts: { readonly [Each in Outcome]: 0 }) {
    this.#zeroCounts = zeroCounts;
  }

  /** `handler` is null for a program. PERF: allocates nothing for a known handler. */
  count(outcome: Outcome, handler: string | null): void {
    const name = handler ?? PROGRAMS;
    (this.byHandler.get(name) ?? this.#add(name))[outcome] += 1;
  }

  #add(name: string): { [Each in Outcome]: number } {
    const key = this.byHandler.size < MAX_HANDLERS ? name : OTHERS;
    const counts = this.byHandler.get(key) ?? { ...this.#zeroCounts };
    this.byHandler.set(key, counts);
    return counts;
  }
}
