import { MAX_HANDLERS, NamedSeries } from './named-series.ts';

type Counts<Outcome extends string> = { [Each in Outcome]: number };

/**
 * Counts how tasks or attempts ended, by handler or by another name, such as that of their queue.
 */
export class OutcomeCounts<Outcome extends string> extends NamedSeries<Counts<Outcome>> {
  readonly #zeroCounts: Readonly<Counts<Outcome>>;

  constructor(zeroCounts: { readonly [Each in Outcome]: 0 }, maxNames = MAX_HANDLERS) {
    super(maxNames);
    this.#zeroCounts = zeroCounts;
  }

  /** `handler` is null for a program. */
  count(outcome: Outcome, handler: string | null): void {
    this.getSeries(handler)[outcome] += 1;
  }

  protected createSeries(): Counts<Outcome> {
    return { ...this.#zeroCounts };
  }

  protected isAtZero(counts: Counts<Outcome>): boolean {
    return Object.values(counts).every((count) => count === 0);
  }
}
