/** Prometheus discovers managers and workers, and keeps them as targets during an election. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { InProcessCluster } from '../../../../support/manager/in-process-cluster.ts';
import { freePort } from '../../../../support/manager/process-helpers.ts';
import { waitUntil } from '../../../../support/wait.ts';

t.setTimeout(300_000);

interface Target {
  readonly targets: readonly string[];
  readonly labels: { readonly [name: string]: string };
}

const PATH = '/v1/prometheus/targets';

t.test(
  'the targets are all managers and the workers with metrics, with valid labels; without a leader the request fails instead of listing none',
  async (t) => {
    // The workers send no heartbeats, and must stay registered while Prometheus starts.
    const cluster = await InProcessCluster.open(t, 3, {
      lease: '10m',
      label: ['zone=a', 'rack.no=7'],
    });
    const getTargets = async (id: number): Promise<{ status: number; list: Target[] }> => {
      const response = await fetch(cluster.addressOf(id) + PATH);
      return { status: response.status, list: (await response.json()) as Target[] };
    };

    // Each manager lists all three managers.
    for (const id of [1, 2, 3]) {
      let last = await getTargets(id);
      await waitUntil(
        () => JSON.stringify(last),
        async () => {
          last = await getTargets(id);
          return last.status === 200;
        },
      );

      const clusterId = cluster.at(id).config.clusterId;
      t.same(
        last.list,
        [1, 2, 3].map((managerId) => ({
          targets: [cluster.addressOf(managerId).slice('http://'.length)],
          labels: {
            __scheme__: 'http',
            cluster: clusterId,
            component: 'manager',
            name: `m${managerId}`,
            label_zone: 'a',
            label_rack_no: '7',
          },
        })),
      );
    }

    // Register two workers, of which only w1 serves metrics.
    const page = createServer((_request, response) => response.end('up_and_running 1\n')).listen(
      0,
      '127.0.0.1',
    );
    await once(page, 'listening');
    t.teardown(() => page.close());

    const metrics = `127.0.0.1:${(page.address() as AddressInfo).port}`;
    const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
    for (const body of [{ id: 'w1', metrics, labels: { zone: 'b' } }, { id: 'w2' }])
      await cluster.ask(
        1,
        'registerNode',
        { params: {}, query: {}, body: { capacity, incarnation: 'i1', held: [], ...body } },
        () => true,
      );

    t.match((await getTargets(1)).list.slice(3), [
      {
        targets: [metrics],
        labels: { __scheme__: 'http', component: 'worker', name: 'w1', label_zone: 'b' },
      },
    ]);
    t.equal((await getTargets(1)).list.length, 4, 'a worker without metrics is not a target');

    await checkDiscovery(t, cluster);

    // Without a leader the request must fail, because an empty list would drop all targets.
    const survivor = cluster.follower;
    for (const id of [1, 2, 3]) if (id !== survivor) await cluster.stop(id);
    let alone = await getTargets(survivor);
    while (alone.status === 200) {
      t.equal(alone.list.length, 4, 'a successful answer lists all targets');
      alone = await getTargets(survivor);
    }
    t.match(alone, { status: 503, list: { code: 'noLeader' } });
    await cluster.close();
  },
);

/**
 * Uses a real Prometheus, if installed. Configured with two managers, it scrapes all three and the
 * worker, once each.
 */
async function checkDiscovery(t: Test, cluster: InProcessCluster): Promise<void> {
  if (spawnSync('prometheus', ['--version']).error !== undefined) {
    t.pass('Prometheus finds them', {
      skip: "NOT CHECKED: Debian's package prometheus is not installed",
    });
    return;
  }

  const urls = [1, 2]
    .map((id) => `      - url: ${cluster.addressOf(id)}${PATH}\n        refresh_interval: 1s\n`)
    .join('');
  const folder = t.testdir({
    'prometheus.yml': `scrape_configs:\n  - job_name: quorate\n    scrape_interval: 1s\n    http_sd_configs:\n${urls}`,
  });
  const address = `127.0.0.1:${await freePort()}`;
  const flags = [
    `--config.file=${join(folder, 'prometheus.yml')}`,
    `--storage.tsdb.path=${join(folder, 'data')}`,
    `--web.listen-address=${address}`,
  ];

  const prometheus = spawn('prometheus', flags, { stdio: 'ignore' });
  const ended = once(prometheus, 'exit');

  let seen = 'no answer';
  const areAllUp = async (): Promise<boolean> => {
    const response = await fetch(`http://${address}/api/v1/targets`).catch(() => null);
    if (response?.status !== 200) return false;
    const { data } = (await response.json()) as {
      data: { activeTargets: { labels: { name: string }; health: string }[] };
    };
    seen = data.activeTargets
      .map(({ labels, health }) => `${labels.name} ${health}`)
      .sort()
      .join(', ');
    return seen === 'm1 up, m2 up, m3 up, w1 up';
  };

  try {
    await waitUntil(() => `Prometheus to scrape each of them: ${seen}`, areAllUp);
    t.pass('Prometheus finds them');
  } finally {
    prometheus.kill();
    await ended;
  }
}
