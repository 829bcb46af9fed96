import { Counter, collectDefaultMetrics, Gauge, type Metric, Registry } from 'prom-client';
import type { Histogram } from './histogram.ts';

export type Sample = readonly [labels: { readonly [name: string]: string }, value: number];
/** Reads a metric without or with labels. An empty list exports no sample. */
type Source =
  | [read: () => number | [] | Promise<number>]
  | [labelNames: readonly string[], read: () => readonly Sample[]];

/**
 * The `process_*` and `nodejs_*` metrics. All pages share this registry, because the monitors
 * behind these metrics cannot be stopped.
 */
let processRegistry: Registry | null = null;

function createProcessRegistry(): Registry {
  const register = new Registry();
  // Sampling the event loop would wake an idle process 50 times a second. prom-client cannot turn
  // it off, so it gets an interval that never ends, and its metrics are removed.
  collectDefaultMetrics({ register, eventLoopMonitoringPrecision: 2 ** 31 - 1 });
  for (const kind of ['min', 'max', 'mean', 'stddev', 'p50', 'p90', 'p99'])
    register.removeSingleMetric(`nodejs_eventloop_lag_${kind}_seconds`);

  // These gauges are named like counters, which promtool rejects. Nothing is lost by removing them,
  // because each is the sum of the gauge with the same name without `_total`.
  for (const kind of ['handles', 'requests', 'resources'])
    register.removeSingleMetric(`nodejs_active_${kind}_total`);
  return register;
}

/**
 * The metrics of one manager or worker, kept separate from an application's global registry.
 * Counters and gauges are read at each scrape.
 */
export class MetricsPage {
  readonly #registry = new Registry();
  /** The metrics that every page has. They follow the page's own metrics, which matter more. */
  readonly #common: Registry;

  constructor(version: string) {
    processRegistry ??= createProcessRegistry();
    this.#common = Registry.merge([processRegistry]);
    new Gauge({
      name: 'quorate_build_info',
      help: 'Always 1, with the version as a label',
      labelNames: ['version'],
      registers: [this.#common],
    }).set({ version }, 1);
  }

  get #all(): Registry {
    return Registry.merge([this.#registry, this.#common]);
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  /** The text of all metrics, or of the one with this full name. */
  scrape(name?: string): Promise<string> {
    return name !== undefined ? this.#all.getSingleMetricAsString(name) : this.#all.metrics();
  }

  /** The text without the metrics of the process, which an application may export itself. */
  async scrapeOwn(): Promise<string> {
    const all = this.#all;
    const names = all.getMetricsAsArray().map(({ name }) => name);
    const own = names.filter((name) => name.startsWith('quorate_'));
    return `${(await Promise.all(own.map((name) => all.getSingleMetricAsString(name)))).join('\n\n')}\n`;
  }

  readonly counter = (name: string, help: string, ...source: Source): Counter =>
    new Counter(this.#configure(name, help, source));
  readonly gauge = (name: string, help: string, ...source: Source): Gauge =>
    new Gauge(this.#configure(name, help, source));
  /** `listNames` gives the values of the label whose series must begin at zero. */
  readonly register = (histogram: Histogram, listNames?: () => Iterable<string | null>): void => {
    const { name, help, labelNames } = histogram;
    // Our Histogram is not a class of prom-client, so this imitates the parts that a scrape uses.
    const definition = { name, help, labelNames, type: 'histogram' };
    const get = () => {
      if (listNames !== undefined) histogram.declare(listNames());
      return { ...definition, values: [...histogram.samples()] };
    };
    this.#registry.registerMetric({ ...definition, get } as unknown as Metric);
  };

  #configure(name: string, help: string, source: Source) {
    const [labelNames, read] = source.length === 1 ? [[], source[0]] : source;
    async function collect(this: Counter | Gauge): Promise<void> {
      // A Counter cannot be set, so each scrape clears the metric and adds the current values.
      const value = await read();
      this.reset();
      // Without labels, reset() leaves a sample of 0.
      this.remove({});
      if (typeof value === 'number') {
        this.inc(value);
      } else {
        for (const [labels, sampleValue] of value) this.inc(labels, sampleValue);
      }
    }
    return { name: `quorate_${name}`, help, labelNames, registers: [this.#registry], collect };
  }
}
