import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { temporary } from '../../support/e2e/cluster.ts';
import type { Test } from '../../support/exact-tap.ts';
import { promtool } from '../../support/metric-rules.ts';
import { alerts, queries, rules } from './published.ts';

export const SCRAPE_MS = 30_000;

export interface Target {
  readonly component: 'manager' | 'worker';
  readonly name: string;
  /** Its /metrics, or null if it is down. */
  readonly page: string | null;
}

/** The sum of a query's series: exactly, within a range, or null if there must be none. */
type Expected = number | readonly [min: number, max: number] | null;

/** The alerts that no test has expected to fire, and the queries that none has expected above 0. */
export const untested = new Set([...alerts, ...queries.keys()]);
const published = rules + [...queries.values()].join('\n');

/** Collects scrapes and expectations. `verify` lets promtool evaluate them with the real rules. */
export class Recording {
  readonly #series = new Map<string, string[]>();
  readonly #checks: object[] = [];
  readonly #startMs: number;
  #scrapes = 0;

  /** `startMs` is the date of the first scrape. */
  constructor(startMs: number) {
    this.#startMs = startMs;
  }

  add(targets: readonly Target[]): void {
    for (const { component, name, page } of targets) {
      const own = `cluster="c",component="${component}",name="${name}",instance="${name}"`;
      const text = page === null ? 'up 0' : `up 1\n${page}`;
      for (const [, metric = '', labels = '', value = ''] of text.matchAll(
        /^(\w+)(?:\{(.*)\})? (\S+)$/gm,
      )) {
        if (!published.includes(metric)) continue;
        const key = `${metric}{${own},${labels}}`;
        const values = this.#series.get(key) ?? [];
        values[this.#scrapes] = value;
        this.#series.set(key, values);
      }
    }
    this.#scrapes += 1;
  }

  /**
   * Expects exactly these alerts to fire at the last scrape. A rule is named without its prefix, as
   * in `NoLeader`. `QuorateProblem` is named by its severity and code, as in `critical nodeLost`.
   */
  fires(...names: string[]): void {
    const samples = names.map((name) => {
      const [severity, code] = name.split(' ');
      untested.delete(code === undefined ? name : 'Problem');
      const labels =
        code === undefined
          ? `{alertname="Quorate${name}"}`
          : `{code="${code}",severity="${severity}"}`;
      return { labels, value: 1 };
    });

    const ofRules = 'group by (alertname) (ALERTS{alertstate="firing",code=""})';
    const ofCodes = 'group by (code, severity) (ALERTS{alertstate="firing",code!=""})';
    this.#expect(`${ofRules} or ${ofCodes}`, samples);
  }

  /** Expects that no alert has fired so far. */
  neverFired(): void {
    this.#expect('count_over_time(ALERTS{alertstate="firing"}[1d])');
  }

  /** Expects results of published queries at the last scrape. A failure prints the actual value. */
  shows(results: { readonly [name: string]: Expected }): void {
    for (const [name, expected] of Object.entries(results)) {
      if (!queries.has(name)) throw new Error(`no published query is named ${name}`);
      // A quantile without observations is NaN, which Grafana does not draw.
      const sum = `sum((${queries.get(name)}) > -Inf)`;
      if (expected === null) this.#expect(sum);
      else {
        const [min, max] = typeof expected === 'number' ? [expected, expected] : expected;
        if (min > 0) untested.delete(name);
        this.#expect(`${sum} < ${min} or ${sum} > ${max} or absent(${sum}) * NaN`);
      }
    }
  }

  verify(t: Test): void {
    const folder = temporary(t);
    // The clock of promtool starts in 1970.
    writeFileSync(
      join(folder, 'rules.yml'),
      rules.replaceAll('time()', `(time() + ${this.#startMs / 1000})`),
    );

    const interval = `${SCRAPE_MS}ms`;
    // Prometheus marks a series as stale when a scrape lacks it.
    const series = Array.from(this.#series, ([name, values]) => ({
      series: name,
      values: Array.from({ length: this.#scrapes }, (_, at) => values[at] ?? 'stale').join(' '),
    }));
    const tests = [{ interval, input_series: series, promql_expr_test: this.#checks }];

    const file = join(folder, 'test.yml');
    writeFileSync(
      file,
      JSON.stringify({ rule_files: ['rules.yml'], evaluation_interval: interval, tests }),
    );
    promtool(t, ['test', 'rules', file]);
  }

  #expect(expr: string, samples: object[] = []): void {
    const time = `${(this.#scrapes - 1) * SCRAPE_MS}ms`;
    this.#checks.push({ expr, eval_time: time, exp_samples: samples });
  }
}
