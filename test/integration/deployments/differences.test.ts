/** What `apply` and the list of versions show: only what differs, as it would be typed. */

import type { EncodedPayload } from '../../../src/model/tasks/payload.ts';
import { formatDifference } from '../../../src/model/text/differences.ts';
import { encodeValue } from '../../../src/shared/payload.ts';
import t from '../../support/exact-tap.ts';
import { ServiceCluster } from '../../support/services/service-cluster.ts';

async function applyAndDiff(cluster: ServiceCluster, body: object): Promise<string[]> {
  const { changes } = await cluster.call('apply', { body });
  return changes.flatMap(({ fields }) => fields.map(formatDifference));
}

t.test('a service shows no defaults, and its versions show the same differences', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const api = { command: ['serve'], ports: ['http'], update: { minHealthyTime: 90_000 } };
  t.strictSame(await applyAndDiff(cluster, { services: { api } }), [
    'command: (none) -> ["serve"]',
    'ports: (none) -> ["http"]',
    'update.minHealthyTime: (none) -> 90s',
  ]);

  const changed = {
    ...api,
    resources: { memory: '2GiB' },
    healthCheck: { http: '/', interval: '1m' },
    shutdownDelay: '3s',
  };
  const expected = [
    'resources.memory: (none) -> 2GiB',
    'healthCheck.http: (none) -> /',
    'healthCheck.interval: (none) -> 1m',
    'shutdownDelay: 10s -> 3s',
  ];
  t.strictSame(await applyAndDiff(cluster, { services: { api: changed } }), expected);

  const { versions } = await cluster.get('api');
  t.strictSame(
    versions.map(({ changes }) => changes.map(formatDifference)),
    [[], expected],
  );
});

t.test('a default that follows from other fields is not shown', async (t) => {
  const cluster = await ServiceCluster.withWorkers(1);
  const change = (api: object) =>
    applyAndDiff(cluster, { services: { api: { command: ['x'], ...api } } });
  await change({});

  const ports = [{ name: 'a', static: 8080 }, 'b'];
  t.strictSame(await change({ ports, healthCheck: { tcp: true } }), [
    'ports: (none) -> [{"name":"a","static":8080},"b"]',
    'healthCheck.tcp: (none) -> true',
  ]);
  t.strictSame(
    await change({ ports, healthCheck: { tcp: true, port: 'b' }, update: { maxSurge: 2 } }),
    ['healthCheck.port: a -> b', 'update.maxSurge: 0 -> 2'],
  );
});

t.test('a maxDelay that follows from the delay is not shown', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const backoff = (delay: string) => ({ backoff: { delay } });
  const apply = (delay: string) =>
    applyAndDiff(cluster, {
      queues: { q: { defaults: backoff(delay) } },
      schedules: {
        s: { every: '1h', task: { run: { type: 'handler', name: 'h' }, ...backoff(delay) } },
      },
    });

  t.notMatch((await apply('2m')).join(), /maxDelay/);
  t.strictSame(await apply('3m'), [
    'defaults.backoff.delay: 2m -> 3m',
    'task.backoff.delay: 2m -> 3m',
  ]);
});

t.test('a queue shows its durations as texts', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const mail = {
    retention: { failed: '7d' },
    defaults: { timeout: '30s', backoff: { delay: '2m', maxDelay: '1d' } },
  };
  t.strictSame((await applyAndDiff(cluster, { queues: { mail } })).sort(), [
    'defaults.backoff.delay: (none) -> 2m',
    'defaults.backoff.maxDelay: (none) -> 1d',
    'defaults.timeout: (none) -> 30s',
    'retention.failed: (none) -> 7d',
  ]);
});

t.test('a rate limit shows its burst only if that is not the default', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const change = (limit: object) =>
    applyAndDiff(cluster, { queues: { mail: { rateLimit: { per: '1m', ...limit } } } });

  t.strictSame(await change({ max: 10 }), [
    'rateLimit.max: (none) -> 10',
    'rateLimit.per: (none) -> 1m',
  ]);
  t.strictSame(await change({ max: 20 }), ['rateLimit.max: 10 -> 20']);
  t.strictSame(await change({ max: 20, burst: 5 }), ['rateLimit.burst: (none) -> 5']);
  t.strictSame(await change({ max: 20 }), ['rateLimit.burst: 5 -> (none)']);
});

t.test('a schedule shows the fields of its file, also those of a workflow', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const run = (word: string) => ({ type: 'exec', argv: [word] });
  const change = (nightly: object) => applyAndDiff(cluster, { schedules: { nightly } });

  await change({ every: '1h', task: { run: run('a') } });
  t.strictSame(
    await change({ every: '90m', overlap: 'skip', task: { run: run('a'), timeout: '5m' } }),
    ['every: 1h -> 90m', 'overlap: allow -> skip', 'task.timeout: 0 -> 5m'],
  );

  const [a, b] = ['a', 'b'].map((id) => ({ id, run: run(id) }));
  const withTasks = (...tasks: unknown[]) => change({ every: '1h', workflow: { tasks } });
  await withTasks(a, b);
  t.strictSame(await withTasks(a, b), []);
  t.strictSame(await withTasks(b, a), ['workflow.order: ["a","b"] -> ["b","a"]']);

  t.strictSame(
    await withTasks({ ...a, run: run('z') }, b, {
      id: 'c',
      run: run('c'),
      dependsOn: ['a'],
      timeout: '1h',
    }),
    [
      'workflow.tasks.a.run.argv: ["a"] -> ["z"]',
      'workflow.tasks.c.dependsOn: (none) -> ["a"]',
      'workflow.tasks.c.run.argv: (none) -> ["c"]',
      'workflow.tasks.c.timeout: (none) -> 1h',
    ],
  );
});

t.test('payloads are shown as values within a budget per request, else as headers', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const runOf = (value: unknown) => ({ type: 'handler', name: 'h', payload: encodeValue(value) });
  const text = 'x'.repeat(1e6);

  /**
   * Applies the schedules a and b, each with one large task for each number. Returns the tasks for
   * which `field` is shown: `bt2` stands for the task t2 of schedule b.
   */
  async function apply(field: string, ...numbers: number[]): Promise<string[]> {
    const tasks = numbers.map((n, index) => ({ id: `t${index}`, run: runOf({ n, text }) }));
    const schedule = { every: '1h', workflow: { tasks } };
    const { changes } = await cluster.call('apply', {
      body: { schedules: { a: schedule, b: schedule } },
    });

    const paths = changes.flatMap(({ id, fields }) => fields.map((each) => `${id}.${each.field}`));
    t.notOk(paths.some((path) => path.endsWith('.data')));
    return paths
      .filter((path) => path.endsWith(field))
      .map((path) => path.replace(/\..*(t\d).*/, '$1'));
  }

  // A decoded payload shows `input.n`, and any other `payload.sha256`. The budget lasts for five of
  // these six payloads.
  t.strictSame(await apply('payload.sha256', 1, 1, 1), ['bt2']);
  // Nothing has changed, so no field at all is shown.
  t.strictSame(await apply('', 1, 1, 1), []);
  t.strictSame(
    await apply('input.n', 1, 1, 2),
    ['at2', 'bt2'],
    'unchanged payloads use none of the budget',
  );
  // A change decodes both the old and the new payload, so schedule a spends the whole budget.
  t.strictSame(await apply('payload.sha256', 3, 3, 3), ['bt0', 'bt1', 'bt2']);
});

t.test('a payload of bytes is shown as its header', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const run = { type: 'handler', name: 'h', payload: encodeValue(Uint8Array.of(1, 2)) };
  t.strictSame(await applyAndDiff(cluster, { schedules: { c: { every: '1h', task: { run } } } }), [
    'every: (none) -> 1h',
    'task.run.type: (none) -> handler',
    'task.run.name: (none) -> h',
    'task.run.payload.type: (none) -> bytes',
    'task.run.payload.length: (none) -> 2',
    `task.run.payload.sha256: (none) -> "${(run.payload as EncodedPayload).sha256}"`,
  ]);
});
