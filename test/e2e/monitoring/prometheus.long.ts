/**
 * A real Prometheus with the rules in deploy/ discovers the whole cluster through one manager, and
 * alerts when the leader is killed. It also sees the first failures of a handler, and has data for
 * every panel of the Grafana dashboard. No alert names a worker or manager that has left.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Child, freePort } from '../../../src/cli/lib/processes/children.ts';
import { startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { DASHBOARD, RULES } from '../../support/metric-rules.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const installed = spawnSync('prometheus', ['--version']).error === undefined;

function listQueries(): { title: string; expr: string }[] {
  const { panels } = JSON.parse(readFileSync(DASHBOARD, 'utf8')) as {
    panels: { title: string; targets?: { expr: string }[] }[];
  };
  return panels.flatMap(({ title, targets = [] }) => targets.map(({ expr }) => ({ title, expr })));
}

t.test(
  'an alert fires when the leader is killed, and clears when it is back',
  { skip: installed ? false : "NOT CHECKED: Debian's package prometheus is not installed" },
  async (t) => {
    const cluster = await TestCluster.start(t, {
      plainText: 'page-commands.test.ts covers monitoring with TLS',
      workerArgs: ['--listen-metrics', '127.0.0.1:0'],
    });
    const folder = temporary(t);
    // The same rules, with shorter delays.
    writeFileSync(
      join(folder, 'rules.yml'),
      readFileSync(RULES, 'utf8')
        .replaceAll(/for: \d+[mh]/g, 'for: 3s')
        .replaceAll('[2m]', '[3s]'),
    );
    const urls = cluster.local.addresses
      .map(
        (address) => `      - { url: '${address}/v1/prometheus/targets', refresh_interval: 1s }\n`,
      )
      .join('');
    writeFileSync(
      join(folder, 'prometheus.yml'),
      `global: { scrape_interval: 1s, evaluation_interval: 1s }\nrule_files: [rules.yml]\nscrape_configs:\n  - job_name: quorate\n    http_sd_configs:\n${urls}`,
    );

    const listenAddress = `127.0.0.1:${await freePort(new Set(), null)}`;
    const prometheus = spawn(
      'prometheus',
      [
        `--config.file=${folder}/prometheus.yml`,
        `--storage.tsdb.path=${folder}/data`,
        `--web.listen-address=${listenAddress}`,
      ],
      {
        stdio: 'ignore',
      },
    );
    const ended = once(prometheus, 'exit');
    t.teardown(async () => {
      prometheus.kill();
      await ended;
    });

    const ask = async <Data>(path: string): Promise<Data | null> => {
      const response = await fetch(`http://${listenAddress}/api/v1/${path}`).catch(() => null);
      return response?.ok === true ? ((await response.json()) as { data: Data }).data : null;
    };

    // The latest answer of Prometheus, which a wait shows if it times out.
    let seen = '';
    const targets = async (): Promise<string> => {
      const data = await ask<{
        activeTargets: { labels: { name: string; component: string }; health: string }[];
      }>('targets');
      seen = (data?.activeTargets ?? [])
        .map(({ labels, health }) => `${labels.component} ${labels.name} ${health}`)
        .sort()
        .join(', ');
      return seen;
    };

    const firing = async (): Promise<string> => {
      const data = await ask<{
        alerts: { labels: Record<string, string>; state: string }[];
      }>('alerts');
      const alerts = (data?.alerts ?? []).filter(({ state }) => state === 'firing');
      seen = alerts
        .map(
          ({ labels }) =>
            `${labels.code ?? labels.alertname} ${labels.subject ?? labels.name ?? ''}`,
        )
        .sort()
        .join(', ');
      return seen;
    };

    const all = 'manager m1 up, manager m2 up, manager m3 up, worker w1 up, worker w2 up';
    await waitFor(
      'Prometheus to scrape all five',
      async () => (await targets()) === all,
      () => seen,
    );
    // The alert about missing targets fires if their discovery was slow.
    await waitFor(
      'all to be well',
      async () => (await firing()) === '',
      () => seen,
    );

    // The alert follows the death and the return of the leader.
    const { serverId } = await cluster.killLeader();
    await waitFor(
      'the alert',
      async () =>
        (await firing()) === `QuorateManagerDown m${serverId}, managerSilent m${serverId}`,
      () => seen,
    );

    await cluster.restart(serverId);
    await waitFor(
      'the alert to clear',
      async () => (await firing()) === '',
      () => seen,
    );
    t.equal(await targets(), all);

    // A new worker has the handler `work`, which fails.
    const handlers = join(import.meta.dirname, '../../support/e2e/faulty-worker.ts');
    startCli(t, ['worker', '--handlers', handlers, '--listen-metrics', '127.0.0.1:0'], {
      managers: cluster.local.addresses,
      env: { FAULT: 'broken' },
    });
    const untilQuery = (query: string, expected: number) =>
      waitFor(
        `${query} to be ${expected}`,
        async () => {
          const path = `query?query=${encodeURIComponent(query)}`;
          const data = await ask<{ result: { value: [number, string] }[] }>(path);
          seen = JSON.stringify(data);
          return Number(data?.result[0]?.value[1]) === expected;
        },
        () => seen,
      );

    // The counters must exist at 0, on all three managers, or the first failure is no increase.
    const finished = 'quorate_tasks_finished_total{handler="work",outcome="failed"}';
    const attempts = 'quorate_worker_attempts_total{handler="work",outcome="failed"}';
    await untilQuery(`count(${finished} == 0)`, 3);
    await untilQuery(attempts, 0);
    await untilQuery('quorate_queue_tasks{queue="work",state="failed"}', 0);

    await cluster.client.submit('work', { gate: join(folder, 'gate') }, { maxAttempts: 1 });
    // Prometheus extrapolates an increase, so only its sign is exact.
    for (const series of [finished, attempts])
      await untilQuery(`sum(increase(${series}[5m])) > bool 0`, 1);

    // A crash, a service and a failing schedule give the remaining panels their data.
    await cluster.local.kill(cluster.local.workers.get('w1') as Child);
    cluster.local.startWorker('w1');
    await untilQuery('max(quorate_node_crashes_total{node="w1"})', 1);

    const { client } = cluster;
    const run = (program: string) => ({ type: 'exec' as const, argv: [program] });
    await client.services.upsert('sleeper', { command: ['sleep', '600'] });
    await client.schedules.upsert('broken', {
      every: '1s',
      task: { run: run('false'), maxAttempts: 1 },
    });

    const { clusterId } = await client.cluster.get();
    for (const { title, expr } of listQueries()) {
      const query = expr.replaceAll('$cluster', clusterId).replaceAll(/\$__\w*interval/g, '1m');
      await waitFor(
        `data for "${title}": ${query}`,
        async () => {
          const path = `query?query=${encodeURIComponent(query)}`;
          const data = await ask<{ result: { value: [number, string] }[] }>(path);
          seen = JSON.stringify(data);
          if (data?.result.some(({ value }) => Number.isFinite(Number(value[1])))) return true;
          // A rate needs events after the first scrape of its series.
          await client.submit({ run: run('true') });
          await client.getTask('missing').catch(() => {});
          return false;
        },
        () => seen,
      );
      t.pass(`"${title}" has data`);
    }

    // Prometheus keeps the last list of the dead manager, so it goes on scraping what has left.
    const untilDown = (expected: string) =>
      waitFor(
        `the alerts about dead processes to be "${expected}"`,
        async () =>
          ((await firing()).match(/Quorate(Manager|Worker)Down \w+/g) ?? []).join() === expected,
        () => seen,
      );

    const dead = `m${(await cluster.killLeader()).serverId}`;
    await cluster.local.stopOne(cluster.local.workers.get('w1') as Child);
    await untilQuery('max(up{name="w1"})', 0);
    // If the stopped worker raised an alert, that alert would fire before the killed worker's alert.
    await cluster.killWorker('w2');
    await untilDown(`QuorateManagerDown ${dead},QuorateWorkerDown w2`);

    await client.managers.delete(dead);
    await untilDown('QuorateWorkerDown w2');
    t.match(
      await targets(),
      new RegExp(`manager ${dead} down.*worker w1 down`),
      'both are still scraped',
    );
  },
);
