/** The worker's own metrics and health endpoints. */
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { silentLogger } from '../../../src/shared/logger.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { settle } from '../../support/manual-clock.ts';
import { faultsOf, missingIn, promtool } from '../../support/metric-rules.ts';
import { waitUntil } from '../../support/wait.ts';
import { handler, setUp } from '../../support/worker/helpers.ts';

const listenMetrics = { host: '127.0.0.1', port: 0 };

t.test(
  "a worker's metrics show whether it is registered, and count its finished attempts",
  async (t) => {
    const { clock, cluster, worker } = await setUp(t, { listenMetrics });
    const ready = worker.start();
    await clock.until(() => cluster.open > 0, 'the stream is open', 20_000);
    await ready;

    const [registration] = cluster.calls.filter(({ name }) => name === 'registerNode');
    t.match(
      registration,
      { input: { body: { metrics: `127.0.0.1:${worker.metricsPort}` } } },
      'it registers its metrics address',
    );

    const base = `http://127.0.0.1:${worker.metricsPort}`;
    const ask = (path: string, method = 'GET'): Promise<Response> => fetch(base + path, { method });
    t.equal((await ask('/healthz')).status, 200);
    t.equal((await ask('/readyz')).status, 200);
    t.equal((await ask('/v1/tasks')).status, 404);
    t.equal((await ask('/metrics', 'POST')).status, 405);
    const withBody = await fetch(base, { method: 'POST', body: 'x' });
    t.equal(withBody.headers.get('connection'), 'close', 'it reads no body');

    // Two attempts succeed at once, one fails, and one keeps running.
    for (const id of ['a', 'b']) cluster.assign('n1', id, handler('now'));
    cluster.assign('n1', 'c', handler('nobody-has-it'));
    cluster.assign('n1', 'd', handler('hold'));
    await settle();

    const text = await (await ask('/metrics')).text();
    // The page is well formed, and has every worker metric that the alerts, dashboard and docs use.
    t.same(faultsOf(text), []);
    promtool(t, ['check', 'metrics'], text);
    t.same(
      missingIn(text, (name) => name.startsWith('quorate_worker_')),
      [],
    );

    t.match(text, /^quorate_worker_attempts_total\{handler="now",outcome="succeeded"\} 2$/m);
    t.match(text, /^quorate_worker_attempts_total\{handler="nobody-has-it",outcome="failed"\} 1$/m);
    t.match(text, /^quorate_worker_running 1$/m);
    t.match(text, /^quorate_worker_slots 10$/m);
    t.match(text, /^quorate_worker_log_bytes 0$/m);
    t.match(text, /^quorate_worker_run_duration_seconds_count\{handler="now"\} 2$/m);
    t.match(text, /^quorate_worker_run_duration_seconds_count\{handler="nobody-has-it"\} 1$/m);
    // A handler that has not finished yet has a series too, so that its first run is an increase.
    t.match(text, /^quorate_worker_run_duration_seconds_count\{handler="hold"\} 0$/m);

    const stopped = worker.close({ timeout: 0, stopTimeout: 0 });
    await clock.advance(30_000);
    await stopped;
    await t.rejects(
      ask('/healthz'),
      { message: 'fetch failed' },
      'a worker that was stopped serves nothing',
    );
  },
);

t.test('a worker without a leader is healthy but not ready', async (t) => {
  const { worker, clock, cluster } = await setUp(t, { listenMetrics });
  cluster.leader = null;
  worker.start().catch(() => {});
  await clock.until(() => worker.metricsPort !== null, 'it serves', 20_000);

  t.equal((await fetch(`http://127.0.0.1:${worker.metricsPort}/healthz`)).status, 200);
  const response = await fetch(`http://127.0.0.1:${worker.metricsPort}/readyz`);
  t.match([response.status, await response.json()], [503, { code: 'notReady' }]);
});

t.test('a worker that waits to learn its cluster answers probes meanwhile', async (t) => {
  const cluster = await InProcessCluster.open(t);
  const options = { dataDir: temporary(t), logger: silentLogger, handlers: {} };
  const first = cluster.closing(new Worker({ ...options, managers: [cluster.addressOf(1)] }));
  await first.start();
  await first.close();

  const deadAddress = `http://127.0.0.1:${await freePort()}`;
  const moved = cluster.closing(new Worker({ ...options, managers: [deadAddress], listenMetrics }));
  moved.start().catch(() => {});
  await waitUntil('the worker serves its metrics', () => moved.metricsPort !== null);

  const ask = (path: string) => fetch(`http://127.0.0.1:${moved.metricsPort}${path}`);
  t.equal((await ask('/healthz')).status, 200);
  t.equal((await ask('/readyz')).status, 503);
  t.match(await (await ask('/metrics')).text(), /^quorate_worker_registered 0$/m);
});

t.test('a metrics address that is invalid or in use stops the worker with a reason', async (t) => {
  const other = createServer().listen(0, '127.0.0.1');
  await new Promise((resolve) => other.once('listening', resolve));
  t.teardown(() => other.close());
  const { port } = other.address() as AddressInfo;

  for (const [badPort, reason] of [
    [port, /cannot be served on 127\.0\.0\.1:\d+ \(.*EADDRINUSE.*choose another address/],
    [99_999, /cannot be served on 127\.0\.0\.1:99999 \(.*65536.*choose another address/],
  ] as const) {
    const { worker } = await setUp(t, { listenMetrics: { ...listenMetrics, port: badPort } });
    await t.rejects(worker.start(), { message: reason });
    t.match((await worker.failed).message, reason);
  }
});

t.test(
  'an address as a text is refused, because it would open a port on all addresses',
  async (t) => {
    const options = { managers: ['127.0.0.1:1'], listenMetrics: '127.0.0.1:9464' as never };
    t.throws(() => new Worker(options), { message: /^listenMetrics: expected an object/ });
  },
);
