/** Generates the reference of metrics, and compares it with the committed page. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { Registry } from 'prom-client';
import t from '../support/exact-tap.ts';
import { InProcessCluster } from '../support/manager/in-process-cluster.ts';
import { packageRoot } from '../support/package-root.ts';
import { setUp } from '../support/worker/helpers.ts';
import { checkPage, formatTable } from './generated.ts';

t.setTimeout(120_000);

const INTRO = `# Metric reference

Managers and workers also export prom-client's standard process and Node.js metrics. [Monitoring](../operations/monitoring.md#prometheus) explains how to scrape them. The tables have the [stable](../stability.md) metrics. The internal metrics are only named here, and the output of \`/metrics\` describes them.`;

const RULES_AND_DASHBOARD = ['deploy/prometheus/quorate.rules.yml', 'deploy/grafana/quorate.json']
  .map((path) => readFileSync(join(packageRoot(), path), 'utf8'))
  .join('\n');

const AUTOSCALING_METRIC = 'quorate_queue_demand_tasks';

const isStable = ({ name }: Definition): boolean =>
  name === AUTOSCALING_METRIC ||
  new RegExp(`\\b${name}(_bucket|_sum|_count)?\\b`).test(RULES_AND_DASHBOARD);

type Definition = { name: string; type: string; help: string; labelNames: string[] };

/** Reads the registry that serves this address: a scrape omits the labels of empty metrics. */
async function describeMetrics(address: string): Promise<string> {
  const { metrics } = Registry.prototype;
  let definitions: Definition[] = [];
  Registry.prototype.metrics = function (this: Registry) {
    definitions = this.getMetricsAsArray() as unknown as Definition[];
    return metrics.call(this);
  };
  await (await fetch(`${address}/metrics`)).text();
  Registry.prototype.metrics = metrics;

  const ours = definitions.filter(({ name }) => name.startsWith('quorate_'));
  if (ours.length === 0) throw new Error(`${address} serves no metrics`);

  const rows = ours
    .filter(isStable)
    .map(({ name, type, labelNames, help }) => [`\`${name}\``, type, labelNames.join(', '), help]);
  const internalNames = ours.filter((each) => !isStable(each)).map(({ name }) => `\`${name}\``);
  const table = formatTable(['metric', 'type', 'labels', 'meaning'], rows.sort());
  return `${table}\n\nThe internal metrics are ${internalNames.sort().join(', ')}.`;
}

t.test(
  'docs/reference/metric-reference.md has the metrics of a running manager and worker',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 1);
    const managerTable = await describeMetrics(cluster.at(1).apiAddress).finally(() =>
      cluster.close(),
    );

    const { worker, clock } = await setUp(t, { listenMetrics: { host: '127.0.0.1', port: 0 } });
    worker.start().catch(() => {});
    await clock.until(() => worker.metricsPort !== null, 'it serves metrics', 20_000);
    const workerTable = await describeMetrics(`http://127.0.0.1:${worker.metricsPort}`);

    checkPage(
      t,
      'docs/reference/metric-reference.md',
      [INTRO, '## Managers', managerTable, '## Workers', workerTable].join('\n\n'),
    );
  },
);
