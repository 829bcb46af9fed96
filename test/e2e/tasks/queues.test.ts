/**
 * Queues through the SDK, the API, the command line and Prometheus, on real managers with TLS.
 *
 * The tests share one cluster, and the first three build on each other's queue `mail`.
 */

import type { QueueOptions } from '../../../src/client/index.ts';
import { Worker } from '../../../src/worker/index.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { containing } from '../../support/pattern.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);
const cluster = await TestCluster.start(t, { workers: [] });
const { client, local } = cluster;

t.test('invalid settings are rejected with their field, and change nothing', async (t) => {
  const { settings } = await client.queues.upsert('mail', {
    concurrency: 50,
    rateLimit: { max: 100, per: '1s', burst: 10 },
    perGroup: { concurrency: 2 },
    retention: { succeeded: '1h', failed: '30d' },
    defaults: { maxAttempts: 8, timeout: '30s' },
  });
  t.match(settings, {
    rateLimit: { per: 1000 },
    retention: { succeeded: 3_600_000 },
    defaults: { timeout: 30_000 },
  });
  for (const [options, message] of [
    [{ concurrency: 0 }, /concurrency.* from 1 to/],
    [{ concurrency: Number.NaN }, /concurrency is NaN/],
    [{ concurency: 1 }, /concurency/],
    [{ weight: 0 }, /weight.* from 0.001/],
    [{ rateLimit: { max: 1 } }, /rateLimit.*per/],
    [{ rateLimit: { max: 1, per: 0 } }, /rateLimit.per: 0 is out of range/],
    [
      { perGroup: { rateLimit: { max: 1, per: '1y' } } },
      /perGroup.rateLimit.per: "1y" is not a valid duration/,
    ],
    [{ perGroup: { concurrency: 1.5 } }, /perGroup.concurrency.*integer/],
    [{ retention: { failed: 'long' } }, /retention.failed: "long" is not a valid duration/],
    [{ retention: { failed: -1 } }, /retention.failed.* from 1s to 36500d, or 0/],
    [
      { defaults: { backoff: { delay: 'soon' } } },
      /defaults.backoff.delay: "soon" is not a valid duration/,
    ],
    [{ defaults: { unique: 'k' } }, /defaults.*unique/],
  ] as const)
    await t.rejects(client.queues.upsert('mail', options as QueueOptions), {
      code: 'invalidRequest',
      message,
    });
  t.strictSame((await client.queues.get('mail')).settings, settings);
});

t.test('the command line sets, shows and filters; a full queue rejects', async (t) => {
  const cli = async (line: string) => (await cluster.cli(...line.split(' '))).stdout;
  t.match(
    await cli(
      'queues set mail --concurrency none --group-rate-limit 5/m,burst=2 --max-pending 2 --ordered',
    ),
    /limits +100 per 1.*, burst 10\nper group +concurrency 2; 5 per 1m.*, burst 2\nordered +yes/,
  );

  // This task and the schedule's first run fill the queue, so the next run is skipped.
  await cli('submit --id a --queue mail --group acme -- true');
  await client.schedules.upsert('s', {
    every: '1s',
    task: { name: 'other', input: null, queue: 'mail', group: 'cron' },
  });
  await waitFor('a skipped run', async () => (await client.schedules.get('s')).skipped > 0);
  await client.schedules.delete('s');
  await t.rejects(client.submit('mail', null), {
    code: 'queueFull',
    message: /queue mail .* maxPending of 2/,
  });
  t.match(JSON.parse(await cli('tasks --queue mail --group cron --json')), {
    queue: 'mail',
    maxAttempts: 8,
  });
  t.match(await client.queues.get('mail'), { pendingReasons: { noSuchNode: 2 }, groups: 2 });
  t.equal(await cli('tasks --queue mail --pending-reason paused --json'), '');

  const typo = await cluster.cli('queues', 'pause', 'maill');
  t.match(
    typo.stderr,
    /^warning: the queue maill has no tasks; did you mean mail\? .* resume maill$/m,
  );
  await cli('queues resume maill');

  t.notOk((await cluster.cli('queues', 'pause', 'mail')).stderr.includes('has no tasks'));
  t.match(await cli('queues'), /^mail +paused +0 +2 +0 +0 .* paused( by .*)?$/m);
  t.match(await cli('tasks --queue mail --pending-reason paused'), /^a +/m);
  t.match(
    await cli('queues mail'),
    /^held back by +paused.*\nthroughput +[\d.]+ a minute in the last /m,
  );

  // A reset removes the limits, but not the pause.
  t.match(await client.queues.reset('mail'), { paused: true, settings: { maxPending: null } });
  await client.cancel((await client.submit('mail', null)).id);
  t.match(
    await cli('queues mail --history 24h'),
    /^FROM \(15m EACH\) +SUCCEEDED.*CANCELLED +FAILED ATTEMPTS\n.*\d +[1-9]\d* +0\n$/s,
  );
});

t.test('resume names the paused queue whose limit still holds the tasks back', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const { client } = cluster;
  await client.queues.upsert('ses', { concurrency: 1 });
  await client.queues.upsert('receipts', { limitedBy: 'ses' });
  await client.queues.pause('ses');
  await client.queues.pause('receipts');
  const resume = (...flags: string[]) => cluster.cli('queues', 'resume', 'receipts', ...flags);

  const stdout = /^state +paused$.*^held back by +queue ses is paused$/ms;
  t.match(await resume(), { code: 0, stdout }, 'without tasks');
  await client.submit('receipt', null, { queue: 'receipts', group: 'acme' });
  t.match(await resume(), { code: 0, stdout });
  t.match(await resume('--group', 'acme'), {
    stdout: /^held back by +queue ses is paused$/m,
    stderr: '',
  });

  t.match(await cluster.cli('queues', 'ses'), {
    stdout:
      /^in use +0 of 1 running, 1 waiting, with the tasks of its sharers$.*^SHARER .*^receipts +0 +0 +1 .*queue ses is paused$/ms,
  });
  const paused = await cluster.cli('queues', 'pause', 'ses', '--group', 'acme');
  t.match(paused, { code: 0, stdout: /^backlog +1$/m, stderr: '' });
  t.match(await resume('--group', 'acme'), {
    stdout: /^state +paused in queue ses$/m,
    stderr: /still paused.*quorate queues resume ses --group acme\n$/,
  });
});

t.test('lists have pages, and metrics have bounded labels', async (t) => {
  await client.submitMany(
    Array.from({ length: 120 }, (_, n) => ({
      run: { type: 'handler', name: `h${n}` },
      delay: '7d',
    })),
  );

  // The 121st queue is `mail`, from the tests above. Only 100 queues get a label of their own.
  t.equal((await client.queues.list()).length, 121);

  const text = await waitFor("the leader's metrics", async () => {
    const pages = await Promise.all(
      local.addresses.map(async (address) => (await cluster.fetch(`${address}/metrics`)).text()),
    );
    return pages.find((page) => page.includes('quorate_queue_tasks{'));
  });
  t.match(text, containing('quorate_queue_pending_tasks{queue="mail",reason="paused"} 2\n'));
  t.match(text, containing('quorate_queue_tasks{queue="(others)",state="pending"} 21\n'));
  t.match(text, containing('quorate_queue_oldest_due_age_seconds{queue="(others)"} 0\n'));
  t.equal(text.match(/^quorate_queue_demand_tasks\{queue="h\d+"\} 0$/gm)?.length, 120);
});

t.test('limits and order hold across two workers and a failover', async (t) => {
  const started: number[] = [];
  let open = (): void => {};
  const gate = new Promise<void>((resolve) => {
    open = resolve;
  });
  const work = async (n: number) => {
    started.push(n);
    await gate;
  };

  for (const nodeId of ['w1', 'w2']) {
    const worker = new Worker({
      nodeId,
      managers: local.addresses,
      ...local.credentials,
      dataDir: null,
      handlers: { work },
    });
    t.teardown(() => worker.close());
    await worker.start();
  }

  await client.queues.upsert('work', { concurrency: 2, ordered: true });
  const inputs = Array.from({ length: 30 }, (_, n) => n);
  await client.submitMany(
    inputs.map((input) => ({
      id: `s${input}`,
      group: `g${input % 3}`,
      run: { type: 'handler', name: 'work', input },
    })),
  );
  await waitFor('two starts', () => started.length >= 2);

  // Two of the 30 tasks run, and the next leader holds the others back too.
  await cluster.killLeader();
  t.match(await client.queues.get('work'), { pendingReasons: { limit: 28 } });

  // Even with a higher limit, each of the three ordered groups runs only one task.
  await client.queues.update('work', { concurrency: 9 });
  await waitFor('the third group', () => started.includes(2));
  t.match((await client.explain('s3')).summary, /\bs0\b/, 'explain names the task ahead');
  t.equal(new Set(started).size, 3);

  open();
  await waitFor('all tasks', async () => (await client.queues.get('work')).counts.succeeded === 30);
  // The sort is stable, so it keeps the order within each group.
  const byGroup = (list: number[]) => [...new Set(list)].sort((a, b) => (a % 3) - (b % 3));
  t.same(byGroup(started), byGroup(inputs));
});

t.test('--group narrows a pause, a limit and a reset to one tenant', async (t) => {
  const queues = (line: string) => cluster.cli('queues', ...line.split(' '));
  await client.queues.upsert('tenants', { concurrency: 8 });
  for (const group of ['acme', 'globex'])
    await client.submit('export', null, { queue: 'tenants', group });

  t.match(await queues('pause tenants --group acme'), { code: 0, stdout: /^state +paused since/m });
  t.match(await queues('set tenants --group acme --rate-limit 5/1s'), { code: 0 });
  t.match(await queues('--group acme set tenants --concurrency 1'), { code: 0 });
  const limits = { concurrency: 1, rateLimit: { max: 5, per: 1000 } };
  t.match(await client.queues.get('tenants'), {
    paused: false,
    pausedGroups: ['acme'],
    pendingReasons: { paused: 1 },
    settings: { concurrency: 8, groupLimits: { acme: limits } },
  });
  t.match((await queues('tenants')).stdout, /^paused group +"acme"$/m);

  const before = (await client.queues.get('tenants')).settings;
  for (const line of [
    'set tenants --group acme --weight 2 --concurrency 3',
    'set tenants --group acme',
    'pause tenants --group=',
    'resume tenants --group acme --after t1',
    'reset tenants --groups',
  ])
    t.match(await queues(line), { code: 2 }, line);
  t.match(await client.queues.get('tenants'), { paused: false, settings: before });

  t.match((await queues('pause tenants --group acne')).stderr, /^warning: this group has no/);
  await queues('reset tenants --group acme');
  await queues('resume tenants --group acme');
  t.match(await client.queues.get('tenants'), {
    pausedGroups: ['acne'],
    settings: { concurrency: 8, groupLimits: {} },
  });
});
