/** What `assign` allows to be prefetched, and what the loss of such a task costs. */
import { nodeView } from '../../../src/cluster/queries/views.js';
import { nodeId, taskId } from '../../../src/model/ids.js';
import { HANDED_BACK } from '../../../src/model/prefetch.js';
import t from '../../exact-tap.js';
import { Cluster } from './helpers.js';

type Request = Parameters<Cluster['submit']>[1];
const CAPABILITIES = { programs: true, handlers: ['work'], features: ['prefetch'] };

let starts = 0;
/** Starts the worker of a node with one slot. A second call is a restart after a crash. */
const start = (c: Cluster, options: Parameters<Cluster['register']>[1] = {}) =>
  c.register('n', {
    capacity: { slots: 1 },
    capabilities: CAPABILITIES,
    devices: { gpu: ['0'] },
    incarnation: `worker.${++starts}`,
    ...options,
  });

function withFullNode(options: Parameters<typeof start>[1] = {}, first: Request = {}): Cluster {
  const c = new Cluster();
  start(c, options);
  c.submit('first', first);
  c.place();
  return c;
}

function prefetch(c: Cluster, id: string): boolean {
  c.apply({
    type: 'assign',
    pairs: [{ taskId: taskId(id), nodeId: nodeId('n'), prefetched: true }],
  });
  return c.stateOf(id) === 'assigned';
}

t.test('a node gets at most 16 tasks beyond its slots, which do not show as used', async (t) => {
  const c = withFullNode();
  const accepted = Array.from({ length: 17 }, (_, n) => {
    c.submit(`task-${n}`);
    return prefetch(c, `task-${n}`);
  });
  t.same(accepted, [...Array(16).fill(true), false]);
  t.match(nodeView(c.node('n')), { used: { slots: 1 }, prefetched: 16, tasks: 17 });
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
    const c = withFullNode();
    c.submit('task', request);
    t.equal(prefetch(c, 'task'), false, name);
  }
  const c = withFullNode();
  c.submit('task', { deadline: soon + 3_600_000 });
  t.equal(prefetch(c, 'task'), true, 'a distant deadline');
});

t.test('a task under a limit of its queue or group is not prefetched', async (t) => {
  const rateLimit = { max: 100, per: 1000, burst: null };
  const limits = [
    { ordered: true },
    { concurrency: 100 },
    { rateLimit },
    { perGroup: { concurrency: 100 } },
    { perGroup: { rateLimit } },
  ];
  for (const settings of [...limits, { weight: 2 }]) {
    const c = withFullNode();
    c.one({ type: 'upsertQueue', name: 'q', settings, merge: false }, 'ok');
    c.submit('task', { queue: 'q', group: 'g' });
    t.equal(prefetch(c, 'task'), 'weight' in settings, JSON.stringify(settings));
  }
});

t.test(
  'a node must declare the feature, and have no preemptible job or limit for the handler',
  async (t) => {
    const limited = { ...CAPABILITIES, concurrency: { work: 1 } };
    const clusters = {
      'no feature': withFullNode({ capabilities: { ...CAPABILITIES, features: [] } }),
      'a preemptible job': withFullNode({}, { preemptible: true }),
      'a limit below its slots': withFullNode({ capabilities: limited, capacity: { slots: 2 } }),
      'a limit that equals its slots': withFullNode({ capabilities: limited }),
    };
    for (const [name, c] of Object.entries(clusters)) {
      c.submit('task');
      t.equal(prefetch(c, 'task'), name === 'a limit that equals its slots', name);
    }
  },
);

t.test(
  'a task that was handed back keeps its place and attempts, and is not prefetched again',
  async (t) => {
    const c = withFullNode();
    for (const id of ['a', 'b']) c.submit(id);
    prefetch(c, 'a');
    c.report('a', 'released');
    t.match(c.task('a').status, { state: 'pending', attempt: 0, prefetch: null });
    t.equal(prefetch(c, 'a'), false);
    c.report('first', 'succeeded');
    t.same(c.place(), { a: 'n' });
  },
);

t.test('the loss of a prefetched task is recorded, but does not count', async (t) => {
  const c = withFullNode({}, { priority: -1 });
  c.submit('task', { maxLostAttempts: 1 });
  prefetch(c, 'task');
  start(c);
  t.match(c.task('task').status, {
    state: 'pending',
    lostAttempts: 1,
    attempts: [{ outcome: 'lost', reason: /prefetched, so this loss does not count$/ }],
  });
  const failedAttempts = c.events.filter(({ type }) => type === 'tried');
  t.equal(failedAttempts.length, 1, 'only the task that had the slot has a failed attempt');
  t.same(c.place(), { task: 'n' });
  start(c);
  t.match(c.task('task').status, { state: 'pending', backoffUntil: 0, quarantinedUntil: 0 });
  t.same(c.place(), { task: 'n' });
  start(c);
  t.equal(c.stateOf('task'), 'failed');
});

t.test('once its start is reported, the loss of a prefetched task counts', async (t) => {
  const c = withFullNode({}, { priority: -1 });
  c.submit('task', { maxLostAttempts: 1 });
  prefetch(c, 'task');
  c.report('task', 'running');
  start(c);
  t.same(c.place(), { task: 'n' });
  start(c);
  t.equal(c.stateOf('task'), 'failed');
});

t.test('a hand-back does not restart unique.maxWait', async (t) => {
  const unique = { key: 'k', ttl: 0, maxWait: 5000, onConflict: 'coalesce' } as const;
  for (const error of [HANDED_BACK, 'the worker shut down']) {
    const c = withFullNode();
    c.submit('a', { unique });
    const since = c.task('a').status.debouncedSince;
    t.equal(prefetch(c, 'a'), true);
    c.wait(100).report('a', 'released', { error });
    c.submit('b', { unique, delay: 1000 });
    t.equal(c.task('b').status.debouncedSince === since, error === HANDED_BACK, error);
  }
});

t.test('no task is prefetched past one that was planned first, but did not fit', async (t) => {
  const c = withFullNode();
  for (const id of ['urgent', 'later']) c.submit(id);
  c.apply({
    type: 'assign',
    pairs: [
      { taskId: taskId('urgent'), nodeId: nodeId('n') },
      { taskId: taskId('later'), nodeId: nodeId('n'), prefetched: true },
    ],
  });
  t.same([c.stateOf('urgent'), c.stateOf('later')], ['pending', 'pending']);
});

function withMarkedTask(c = withFullNode()): Cluster {
  c.submit('task');
  prefetch(c, 'task');
  c.one({ type: 'cancel', taskId: taskId('task'), reason: 'emptied', unlessStarted: true }, 'ok');
  return c;
}

t.test('a marked task is cancelled if it is handed back or lost', async (t) => {
  for (const end of [(c: Cluster) => c.report('task', 'released', { error: HANDED_BACK }), start]) {
    const c = withMarkedTask();
    t.match(c.task('task').status, { state: 'assigned', cancelRequested: false });
    end(c);
    t.match(c.task('task').status, { state: 'cancelled', result: { error: 'emptied' } });
    const count = (type: string) => c.events.filter((event) => event.type === type).length;
    t.equal(count('handedBack'), end === start ? 0 : 1);
  }
});

t.test('a marked task that has started is like any running task', async (t) => {
  const ends: [(c: Cluster) => unknown, string][] = [
    [(c) => c.report('task', 'succeeded'), 'succeeded'],
    [(c) => c.report('task', 'failed'), 'pending'],
    [(c) => [c.report('task', 'running'), start(c)], 'pending'],
  ];
  for (const [end, state] of ends) {
    const c = withMarkedTask();
    end(c);
    t.match(c.task('task').status, { state, prefetchCancel: null });
  }
  const c = withMarkedTask();
  c.report('task', 'running');
  c.one({ type: 'cancel', taskId: taskId('task'), reason: '', unlessStarted: true }, 'stale');
});

t.test(
  'before cluster version 5, every cancel asks the worker to stop, as for 0.7.0',
  async (t) => {
    const c = withFullNode();
    for (const { state } of [c.leader, c.follower, c.restarted])
      state.version = { number: 4, release: '0.7.0', next: null };
    t.match(withMarkedTask(c).task('task').status, { cancelRequested: true, prefetchCancel: null });
  },
);
