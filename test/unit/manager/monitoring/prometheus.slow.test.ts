/** Prometheus discovers managers and workers, and keeps them as targets during an election. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import t from '../../../exact-tap.js';
import { InProcessCluster } from '../in-process.js';
import { freePort, until } from '../process-helpers.js';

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
    const trio = await InProcessCluster.open(t, 3, {
      lease: '10m',
      label: ['zone=a', 'rack.no=7'],
    });
    const requested = async (id: number): Promise<{ status: number; list: Target[] }> => {
      const response = await fetch(trio.addressOf(id) + PATH);
      return { status: response.status, list: (await response.json()) as Target[] };
    };
    for (const id of [1, 2, 3]) {
      let last = await requested(id);
      await until(
        async () => {
          last = await requested(id);
          return last.status === 200;
        },
        () => JSON.stringify(last),
      );
      const cluster = trio.at(id).config.clusterId;
      t.same(
        last.list,
        [1, 2, 3].map((each) => ({
          targets: [trio.addressOf(each).slice('http://'.length)],
          labels: {
            __scheme__: 'http',
            cluster,
            component: 'manager',
            name: `m${each}`,
            label_zone: 'a',
            label_rack_no: '7',
          },
        })),
      );
    }

    const page = createServer((_request, response) => response.end('up_and_running 1\n')).listen(
      0,
      '127.0.0.1',
    );
    await once(page, 'listening');
    t.teardown(() => page.close());
    const metrics = `127.0.0.1:${(page.address() as AddressInfo).port}`;
    const capacity = { cpuMillis: 0, memoryMiB: 0, slots: 1 };
    for (const body of [{ id: 'w1', metrics, labels: { zone: 'b' } }, { id: 'w2' }])
      await trio.ask(
        1,
        'registerNode',
        { params: {}, query: {}, body: { capacity, incarnation: 'i1', held: [], ...body } },
        () => true,
      );
    t.match((await requested(1)).list.slice(3), [
      {
        targets: [metrics],
        labels: { __scheme__: 'http', component: 'worker', name: 'w1', label_zone: 'b' },
      },
    ]);
    t.equal((await requested(1)).list.length, 4, 'a worker without metrics is not a target');

    await discovered(t, trio);

    const left = trio.follower;
    for (const id of [1, 2, 3]) if (id !== left) await trio.stop(id);
    let alone = await requested(left);
    while (alone.status === 200) {
      t.equal(alone.list.length, 4, 'a successful answer lists all targets');
      alone = await requested(left);
    }
    t.match(alone, { status: 503, list: { code: 'noLeader' } });
    await trio.close();
  },
);

/**
 * Uses a real Prometheus, if installed. Configured with two managers, it scrapes all three and the
 * worker, once each.
 */
async function discovered(t: Tap.Test, trio: InProcessCluster): Promise<void> {
  if (spawnSync('prometheus', ['--version']).error !== undefined) {
    t.pass('Prometheus finds them', {
      skip: "NOT CHECKED: Debian's package prometheus is not installed",
    });
    return;
  }
  const urls = [1, 2]
    .map((id) => `      - url: ${trio.addressOf(id)}${PATH}\n        refresh_interval: 1s\n`)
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
  const up = async (): Promise<boolean> => {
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
    await until(up, () => `Prometheus to scrape each of them: ${seen}`);
    t.pass('Prometheus finds them');
  } finally {
    prometheus.kill();
    await ended;
  }
}

declare namespace Tap {
  type Test = Parameters<Exclude<Parameters<typeof t.test>[0], string>>[0];
}
