import { NamedSeries } from './named-series.ts';

/** The buckets for how long a task waits or runs, in seconds. */
export const TASK_BUCKETS = [0.01, 0.1, 0.5, 2, 10, 60, 300, 1800, 7200, 43_200];

interface Series {
  /** The number of observations in each bucket, not cumulative. The last has no upper bound. */
  readonly counts: number[];
  sum: number;
}

/**
 * The histogram `quorate_NAME`, with at most one label. It is exported once it is registered with a
 * page. It counts without prom-client, which a process loads only for its first scrape.
 */
export class Histogram extends NamedSeries<Series> {
  readonly name: string;
  readonly help: string;
  readonly #bounds: readonly number[];
  readonly #label: string | null;

  constructor(
    name: string,
    help: string,
    bounds: readonly number[],
    label: string | null = null,
    maxNames = Number.POSITIVE_INFINITY,
  ) {
    super(maxNames);
    this.name = `quorate_${name}`;
    this.help = help;
    this.#bounds = bounds;
    this.#label = label;
    if (label === null) this.getSeries('');
  }

  get labelNames(): string[] {
    return this.#label === null ? [] : [this.#label];
  }

  observe(value: number, labelValue: string | null = ''): void {
    const series = this.getSeries(labelValue);
    const bounds = this.#bounds;
    let bucket = 0;
    while (bucket < bounds.length && value > (bounds[bucket] as number)) bucket++;
    (series.counts[bucket] as number)++;
    series.sum += value;
  }

  /** The samples of Prometheus's text format, in which buckets are cumulative. */
  *samples(): Generator<{ metricName: string; labels: object; value: number }> {
    for (const [labelValue, { counts, sum }] of this.byName) {
      const labels = this.#label === null ? {} : { [this.#label]: labelValue };
      let total = 0;
      for (const [bucket, count] of counts.entries()) {
        total += count;
        const le = this.#bounds[bucket] ?? '+Inf';
        yield { metricName: `${this.name}_bucket`, labels: { le, ...labels }, value: total };
      }
      yield { metricName: `${this.name}_sum`, labels, value: sum };
      yield { metricName: `${this.name}_count`, labels, value: total };
    }
  }

  protected createSeries(): Series {
    return { counts: new Array<number>(this.#bounds.length + 1).fill(0), sum: 0 };
  }

  protected isAtZero({ counts }: Series): boolean {
    return counts.every((count) => count === 0);
  }
}
