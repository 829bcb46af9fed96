/**
 * The page /metrics of a real manager, and the Prometheus rules that we ship.
 *
 * `faultsOf` lists how a page breaks Prometheus' conventions. `promtool` runs Prometheus' own
 * checker.
 */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { MetricsPage } from '../../../../src/metrics/page.ts';
import t from '../../../support/exact-tap.ts';
import { InProcessCluster, tasks } from '../../../support/manager/in-process-cluster.ts';
import { DEPLOY, faultsOf, missingIn, promtool, RULES } from '../../../support/metric-rules.ts';
import { packageRoot } from '../../../support/package-root.ts';
import { containing } from '../../../support/pattern.ts';
import { slow } from '../../../support/slow.ts';

t.setTimeout(300_000);

t.test(
  '/metrics is valid for Prometheus: unique families, base units and bounded labels',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 1);
    await cluster.submit(1, tasks('a', 2));
    await cluster.ask(
      1,
      'cancelTask',
      { params: { id: 'a-1' }, query: {}, body: {} },
      ({ state }) => state === 'cancelled',
    );

    const text = await (await fetch(`${cluster.at(1).apiAddress}/metrics`)).text();
    await cluster.close();

    t.same(faultsOf(text), []);
    t.match(text, /^quorate_tasks\{state="pending"\} 1$/m);
    t.match(text, /^quorate_tasks_finished_total\{handler="noop",outcome="cancelled"\} 1$/m);
    t.match(text, /^quorate_http_request_duration_seconds_count\{route="submitTasks"\} 1$/m);
    t.match(text, /^quorate_raft_is_leader 1$/m);
    t.match(text, /^quorate_raft_campaigns_total\{reason="startup"\} 1$/m);
    t.match(text, /^quorate_raft_elections_won_total\{reason="electionTimeout"\} 0$/m);
    t.match(text, /^quorate_raft_step_downs_total\{reason="quorumLost"\} 0$/m);
    t.match(text, /^quorate_http_requests_total\{route="submitTasks",class="2xx"\} 1$/m);
    t.match(text, /^quorate_storage_write_duration_seconds_count [1-9]/m);
    for (const name of [
      'process_cpu_seconds_total',
      'process_resident_memory_bytes',
      'nodejs_heap_size_used_bytes',
      'quorate_event_loop_delay_seconds',
    ])
      t.match(text, new RegExp(`^${name} \\d`, 'm'));

    const offset = Number(/^quorate_clock_offset_seconds (\S+)$/m.exec(text)?.[1]);
    t.ok(
      Math.abs(offset) < 60,
      `a single manager's clock is the cluster's: the offset is ${offset} s`,
    );

    const [free, size] = ['free', 'size'].map((what) =>
      Number(new RegExp(`^quorate_storage_${what}_bytes (\\S+)$`, 'm').exec(text)?.[1]),
    ) as [number, number];
    t.ok(free > 0 && free <= size, `${free} of ${size} bytes are free`);

    promtool(t, ['check', 'metrics'], text);
    t.same(
      missingIn(text, (name) => !name.startsWith('quorate_worker_')),
      [],
      'every metric used in alerts, dashboard and documentation exists',
    );
  },
);

slow.test(
  'each alert fires and clears, stays quiet during planned work, and has an entry in the documentation',
  async (t) => {
    promtool(t, ['check', 'rules', RULES]);
    promtool(t, ['test', 'rules', join(DEPLOY, 'prometheus/quorate.test.yml')]);

    const rules = readFileSync(RULES, 'utf8');
    const alerts = [...rules.matchAll(/- alert: (\w+)/g)].map(([, name]) => name as string);
    // The first two rules lead to the entries of codes.
    const withOwnEntry = alerts.slice(2);
    const links = [...rules.matchAll(/runbook: docs\/operations\/alerts\.md#(\w+)/g)].map(
      ([, name]) => name,
    );
    t.same(links, ['noleader', ...withOwnEntry.map((name) => name.toLowerCase())]);

    const page = readFileSync(join(packageRoot(), 'docs/operations/alerts.md'), 'utf8');
    const entries = [...page.matchAll(/^### (Quorate\w+)$/gm)].map(([, name]) => name);
    t.same(entries, withOwnEntry);

    const tested = readFileSync(join(DEPLOY, 'prometheus/quorate.test.yml'), 'utf8');
    for (const name of alerts)
      t.match(tested, containing(`alertname="${name}"`), `${name} is tested`);
  },
);

t.test('our metric rules reject what promtool rejects', async (t) => {
  t.same(
    faultsOf(
      '# HELP quorate_a Late\n# TYPE quorate_a gauge\nquorate_a{quantile="1"} 1\n# TYPE quorate_b counter\nquorate_b 1\n',
    ),
    [
      'quorate_a{quantile="1"} 1: quantile is for a summary',
      'quorate_b: no help',
      'quorate_b: a counter, and only a counter, ends in _total',
    ],
  );
});

t.test('each scrape exports the current values, also when scrapes overlap', async (t) => {
  // The page is for the version '1'. A metric takes a name, a help text, and a function that reads
  // it.
  const page = new MetricsPage('1');
  let value: number | null = -2;
  page.counter('a_total', 'a', () => 3);
  page.gauge('b', 'b', () => value ?? []);
  page.gauge('c', 'c', ['kind'], () => (value === null ? [] : [[{ kind: 'x' }, value]]));
  const scrape = async () => (await page.scrape()).match(/^quorate_(a_total|b|c)\b.*/gm);

  for (const samples of await Promise.all([scrape(), scrape()]))
    t.same(samples, ['quorate_a_total 3', 'quorate_b -2', 'quorate_c{kind="x"} -2']);

  t.match(await page.scrape(), /^# HELP quorate_a_total /, 'the first metric begins the page');

  value = 0;
  t.same(await scrape(), ['quorate_a_total 3', 'quorate_b 0', 'quorate_c{kind="x"} 0']);

  value = null;
  t.same(await scrape(), ['quorate_a_total 3'], 'a missing value is not exported as 0');
});
