export const MAX_HANDLERS = 50;
/** These names cannot clash with a real name, because no real name has brackets. */
const PROGRAMS = '(programs)';
const OTHERS = '(others)';

/**
 * The series of a metric, by the value of a label such as `handler` or `queue`. The name null stands
 * for programs. All names beyond `maxNames` share the series `(others)`.
 */
export abstract class NamedSeries<Series> {
  readonly byName = new Map<string, Series>();
  readonly #maxNames: number;

  constructor(maxNames: number) {
    this.#maxNames = maxNames;
  }

  protected abstract createSeries(): Series;
  protected abstract isAtZero(series: Series): boolean;

  /** PERF: allocates nothing for a known name. */
  protected getSeries(name: string | null): Series {
    return this.byName.get(name ?? PROGRAMS) ?? this.#add(name ?? PROGRAMS);
  }

  /**
   * Starts a series at zero for each of these names, as far as there is room, and drops earlier
   * series that are still at zero. This is needed because Prometheus sees no increase in a series
   * that begins above zero.
   */
  declare(names: Iterable<string | null>): void {
    for (const [name, series] of this.byName) {
      if (this.isAtZero(series)) this.byName.delete(name);
    }

    for (const name of names) {
      this.getSeries(name);
      if (this.#isFull) break;
    }
    if (this.#isFull) this.#add(OTHERS);
  }

  get #isFull(): boolean {
    const { size } = this.byName;
    const realNames = this.byName.has(OTHERS) ? size - 1 : size;
    return realNames >= this.#maxNames;
  }

  /** Returns the series of `name`, or that of `(others)` if there is no room for another name. */
  #add(name: string): Series {
    const key = this.#isFull ? OTHERS : name;
    const series = this.byName.get(key) ?? this.createSeries();
    this.byName.set(key, series);
    return series;
  }
}
