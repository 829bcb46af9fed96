/**
 * What `assign` allows to be prefetched, and what the loss of such a task costs.
 *
 * A *prefetched* task is assigned to a full node, where it waits for the next free slot. The worker
 * may *hand it back* without having started it.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */
import { nodeView } from '../../../../../src/cluster/queries/views.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import type { QueuePatch } from '../../../../../src/model/queue.ts';
import { HANDED_BACK } from '../../../../../src/model/tasks/prefetch.ts';
import { Cluster } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

type Request = Parameters<Cluster['submit']>[1];
const CAPABILITIES = { programs: true, handlers: ['work'], features: ['prefetch'] };

let starts = 0;
/** Starts the worker of a node with one slot. A second call is a restart after a crash. */
const startWorker = (cluster: Cluster, options: Parameters<Cluster['register']>[1] = {}) =>
  cluster.register('n', {
    capacity: { slots: 1 },
    capabilities: CAPABILITIES,
    devices: { gpu: ['0'] },
    incarnation: `worker.${++starts}`,
    ...options,
  });

/** The only slot of the node is taken by the task `first`. */
function withFullNode(
  options: Parameters<typeof startWorker>[1] = {},
  first: Request = {},
): Cluster {
  const cluster = new Cluster();
  startWorker(cluster, options);
  cluster.submit('first', first);
  cluster.place();
  return cluster;
}

/** Tries to assign the task ahead of a free slot, and returns whether that was accepted. */
function prefetch(cluster: Cluster, id: string): boolean {
  cluster.apply({
    type: 'assign',
    pairs: [{ taskId: taskId(id), nodeId: nodeId('n'), prefetched: true }],
  });
  return cluster.stateOf(id) === 'assigned';
}

t.test('a node gets at most 16 tasks beyond its slots, which do not show as used', async (t) => {
  const cluster = withFullNode();
  const accepted = Array.from({ length: 17 }, (_, n) => {
    cluster.submit(`task-${n}`);
    return prefetch(cluster, `task-${n}`);
  });
  t.same(accepted, [...Array(16).fill(true), false]);
  t.match(nodeView(cluster.node('n')), { used: { slots: 1 }, prefetched: 16, tasks: 17 });
});

t.test('a task is not prefetched if waiting or running twice would break a promise', async (t) => {
  const soon = withFullNode().at + 5000;
  const refused: Record<string, Request> = {
    'one attempt': { maxAttempts: 1 },
    'no lost attempts': { maxLostAttempts: 0 },
    exclusive: { exclusive: true },
    preemptible: { preemptible: true },
    CPU: { resources: { cpuMillis: 1 } },
    memory: { resources: { memoryMiB: 1 } },
    device: { devices: { gpu: 1 } },
    deadline: { deadline: soon },
    startDeadline: { startDeadline: soon },
    program: { run: { type: 'exec', argv: ['true'] } },
  };

  for (const [name, request] of Object.entries(refused)) {
    const cluster = withFullNode();
    cluster.submit('task', request);
    t.equal(prefetch(cluster, 'task'), false, name);
  }

  const cluster = withFullNode();
  cluster.submit('task', { deadline: soon + 3_600_000 });
  t.equal(prefetch(cluster, 'task'), true, 'a distant deadline');
});

t.test('a task under a limit of its queue or group is not prefetched', async (t) => {
  const rateLimit = { max: 100, per: 1000, burst: null };
  const limits = [
    { ordered: true },
    { concurrency: 100 },
    { rateLimit },
    { perGroup: { concurrency: 100 } },
    { perGroup: { rateLimit } },
    { limitedBy: 'ses' },
  ];

  const canPrefetchUnder = (settings: QueuePatch): boolean => {
    const cluster = withFullNode();
    cluster.one({ type: 'upsertQueue', name: 'ses', settings: { rateLimit }, merge: false }, 'ok');
    cluster.one({ type: 'upsertQueue', name: 'q', settings, merge: false }, 'ok');
    cluster.submit('task', { queue: 'q', group: 'g' });
    return prefetch(cluster, 'task');
  };

  for (const limit of limits) t.equal(canPrefetchUnder(limit), false, JSON.stringify(limit));
  t.equal(canPrefetchUnder({ weight: 2 }), true, 'a weight is no limit');
});

t.test(
  'a node must declare the feature, and have no preemptible job or limit for the handler',
  async (t) => {
    const limited = { ...CAPABILITIES, concurrency: { work: 1 } };
    const clusters = {
      'no feature': withFullNode({ capabilities: { ...CAPABILITIES, features: [] } }),
      'a preemptible job': withFullNode({}, { preemptible: true }),
      'a limit below its slots': withFullNode({ capabilities: limited, capacity: { slots: 2 } }),
    };

    for (const [name, cluster] of Object.entries(clusters)) {
      cluster.submit('task');
      t.equal(prefetch(cluster, 'task'), false, name);
    }
  },
);

t.test('a limit for the handler that equals the slots does not prevent a prefetch', async (t) => {
  const cluster = withFullNode({ capabilities: { ...CAPABILITIES, concurrency: { work: 1 } } });
  cluster.submit('task');
  t.equal(prefetch(cluster, 'task'), true);
});

t.test(
  'a task that was handed back keeps its place and attempts, and is not prefetched again',
  async (t) => {
    const cluster = withFullNode();
    for (const id of ['a', 'b']) cluster.submit(id);
    prefetch(cluster, 'a');

    cluster.report('a', 'released');
    t.match(cluster.task('a').status, { state: 'pending', attempt: 0, prefetch: null });
    t.equal(prefetch(cluster, 'a'), false);

    cluster.report('first', 'succeeded');
    t.same(cluster.place(), { a: 'n' });
  },
);

t.test('the loss of a prefetched task is recorded, but does not count', async (t) => {
  const cluster = withFullNode({}, { priority: -1 });
  cluster.submit('task', { maxLostAttempts: 1 });
  prefetch(cluster, 'task');

  startWorker(cluster);
  t.match(cluster.task('task').status, {
    state: 'pending',
    lostAttempts: 1,
    attempts: [{ outcome: 'lost', reason: /prefetched, so this loss does not count$/ }],
  });
  const failedAttempts = cluster.events.filter(({ type }) => type === 'tried');
  t.equal(failedAttempts.length, 1, 'only the task that had the slot has a failed attempt');

  // The second loss is the first that counts, and the third exceeds `maxLostAttempts`.
  t.same(cluster.place(), { task: 'n' });
  startWorker(cluster);
  t.match(cluster.task('task').status, { state: 'pending', backoffUntil: 0, quarantinedUntil: 0 });

  t.same(cluster.place(), { task: 'n' });
  startWorker(cluster);
  t.equal(cluster.stateOf('task'), 'failed');
});

t.test('once its start is reported, the loss of a prefetched task counts', async (t) => {
  const cluster = withFullNode({}, { priority: -1 });
  cluster.submit('task', { maxLostAttempts: 1 });
  prefetch(cluster, 'task');
  cluster.report('task', 'running');

  startWorker(cluster);
  t.same(cluster.place(), { task: 'n' });
  startWorker(cluster);
  t.equal(cluster.stateOf('task'), 'failed');
});

t.test('a hand-back does not restart unique.maxWait', async (t) => {
  const unique = { key: 'k', ttl: 0, maxWait: 5000, onConflict: 'coalesce' } as const;
  for (const { error, keepsWaitStart } of [
    { error: HANDED_BACK, keepsWaitStart: true },
    { error: 'the worker shut down', keepsWaitStart: false },
  ]) {
    const cluster = withFullNode();
    cluster.submit('a', { unique });
    const since = cluster.task('a').status.debouncedSince;
    t.equal(prefetch(cluster, 'a'), true);

    cluster.wait(100).report('a', 'released', { error });
    cluster.submit('b', { unique, delay: 1000 });
    t.equal(cluster.task('b').status.debouncedSince === since, keepsWaitStart, error);
  }
});

t.test('no task is prefetched past one that was planned first, but did not fit', async (t) => {
  const cluster = withFullNode();
  for (const id of ['urgent', 'later']) cluster.submit(id);

  cluster.apply({
    type: 'assign',
    pairs: [
      { taskId: taskId('urgent'), nodeId: nodeId('n') },
      { taskId: taskId('later'), nodeId: nodeId('n'), prefetched: true },
    ],
  });
  t.same([cluster.stateOf('urgent'), cluster.stateOf('later')], ['pending', 'pending']);
});

/** Adds a prefetched task that is marked: it is to be cancelled unless it has started. */
function withMarkedTask(cluster = withFullNode()): Cluster {
  cluster.submit('task');
  prefetch(cluster, 'task');
  cluster.one(
    { type: 'cancel', taskId: taskId('task'), reason: 'emptied', unlessStarted: true },
    'ok',
  );
  return cluster;
}

t.test('a marked task is cancelled if it is handed back or lost', async (t) => {
  const handBack = (cluster: Cluster) => cluster.report('task', 'released', { error: HANDED_BACK });
  const crashWorker = (cluster: Cluster) => startWorker(cluster);

  for (const { end, handBacks } of [
    { end: handBack, handBacks: 1 },
    { end: crashWorker, handBacks: 0 },
  ]) {
    const cluster = withMarkedTask();
    t.match(cluster.task('task').status, { state: 'assigned', cancelRequested: false });

    end(cluster);
    t.match(cluster.task('task').status, { state: 'cancelled', result: { error: 'emptied' } });
    const count = (type: string) => cluster.events.filter((event) => event.type === type).length;
    t.equal(count('handedBack'), handBacks);
  }
});

t.test('a marked task that has started is like any running task', async (t) => {
  const ends: [(cluster: Cluster) => unknown, string][] = [
    [(cluster) => cluster.report('task', 'succeeded'), 'succeeded'],
    [(cluster) => cluster.report('task', 'failed'), 'pending'],
    [(cluster) => [cluster.report('task', 'running'), startWorker(cluster)], 'pending'],
  ];
  for (const [end, state] of ends) {
    const cluster = withMarkedTask();
    end(cluster);
    t.match(cluster.task('task').status, { state, prefetchCancel: null });
  }
});

t.test('a task cannot be marked again once it has started', async () => {
  const cluster = withMarkedTask();
  cluster.report('task', 'running');
  cluster.one({ type: 'cancel', taskId: taskId('task'), reason: '', unlessStarted: true }, 'stale');
});
