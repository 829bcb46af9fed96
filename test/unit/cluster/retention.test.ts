import type { SpecRequest } from '../../../src/cluster/commands/spec.js';
import { findTask } from '../../../src/cluster/queries/views.js';
import { taskRetentionController } from '../../../src/manager/leadership/controllers/retention.js';
import { DEFAULT_LIMITS, type Limits } from '../../../src/manager/shared/config.js';
import type { Command } from '../../../src/model/command.js';
import { taskId } from '../../../src/model/ids.js';
import type { QueuePatch } from '../../../src/model/queue.js';
import t from '../../exact-tap.js';
import { containing } from '../../pattern.js';
import { Cluster, handler, item, submit } from './helpers.js';

const WINDOW_MS = DEFAULT_LIMITS.retryWindowMs;
const HOUR_MS = 3_600_000;

function createCluster(settings: QueuePatch = {}): Cluster {
  const c = new Cluster();
  c.register('n', { capacity: { slots: 1000 } });
  c.one({ type: 'upsertQueue', merge: true, name: 'work', settings }, 'ok');
  return c;
}

/** Runs the tasks in this order. Those whose id begins with `bad` fail. */
function run(c: Cluster, ids: string[], request: Partial<SpecRequest> = {}): void {
  c.apply(...ids.map((id) => submit(id, { maxAttempts: 1, ...request })));
  c.place();
  const { id: nodeId, session } = c.node('n');
  const items = ids.map((id) =>
    item(id, c.task(id).status.epoch, id.startsWith('bad') ? 'failed' : 'succeeded', {
      value: `result of ${id}`,
    }),
  );
  c.one({ type: 'report', nodeId, session, items }, 'reported');
}

/** One pass of a new leader. */
function sweep(c: Cluster, limits: Partial<Limits> = {}): void {
  const host = {
    flags: () => [],
    storage: { getState: c.restarted.finished },
    config: { limits: { ...DEFAULT_LIMITS, ...limits } },
  };
  const controller = taskRetentionController({ host } as never);
  for (const { commands } of controller.reconcile(c.restarted.state, {
    cluster: c.at,
    monotonic: 0,
  }))
    c.apply(...commands);
}

const has = (c: Cluster, id: string): boolean =>
  findTask(c.state, taskId(id), c.leader.finished) !== null;
const remove = (id: string): Command => ({
  type: 'deleteTask',
  taskId: taskId(id),
  retryWindowMs: WINDOW_MS,
});
const readPacks = (c: Cluster): string =>
  Buffer.concat(
    [...c.restarted.records].filter(([key]) => key.startsWith('f/')).map(([, value]) => value),
  ).toString();
const getCounts = (c: Cluster) => Object.fromEntries(c.restarted.state.finished.byQueue);

t.test('successes push out neither a failure nor a quiet queue', async (t) => {
  const c = createCluster();
  run(c, ['quiet'], { queue: 'quiet' });
  run(c, ['bad', ...Array.from({ length: 150 }, (_, index) => `t${index}`)]);
  sweep(c.wait(WINDOW_MS), { maxFinishedTasks: 50 });
  t.same(getCounts(c), {
    quiet: { succeeded: 1, failed: 0, cancelled: 0 },
    work: { succeeded: 48, failed: 1, cancelled: 0 },
  });
  t.same([has(c, 't101'), has(c, 't102')], [false, true]);
  c.one({ type: 'retry', taskId: taskId('bad') }, 'ok');
  t.equal(getCounts(c).work?.failed, 0);
});

t.test('each queue and outcome has its own retention, of at least the retry window', async (t) => {
  const c = createCluster({ retention: { succeeded: 0, failed: 720 * HOUR_MS } });
  run(c, ['good', 'bad']);
  run(c, ['other'], { queue: 'other' });
  const keptAfter = (ms: number): string[] => {
    sweep(c.wait(ms));
    return ['good', 'bad', 'other'].filter((id) => has(c, id));
  };
  t.same(keptAfter(WINDOW_MS - 1), ['good', 'bad', 'other']);
  t.same(keptAfter(1), ['bad', 'other']);
  t.notMatch(readPacks(c), containing('good'));
  t.same(keptAfter(200 * HOUR_MS), ['bad']);
  c.one(
    {
      type: 'upsertQueue',
      merge: true,
      name: 'work',
      settings: { retention: { failed: HOUR_MS } },
    },
    'ok',
  );
  t.same(keptAfter(0), []);
  t.same([readPacks(c), getCounts(c), c.state.finished.headBytes], ['', {}, 0]);
});

t.test('an old failure does not reappear when the later success expires', async (t) => {
  const c = createCluster({ retention: { succeeded: 0 } });
  run(c, ['bad']);
  c.one({ type: 'retry', taskId: taskId('bad') }, 'ok');
  c.place();
  c.report('bad', 'succeeded');
  sweep(c.wait(HOUR_MS));
  t.same([has(c, 'bad'), readPacks(c)], [false, '']);
});

for (const command of [
  remove('a'),
  { type: 'purge', upTo: 0, seqs: [1], retryWindowMs: WINDOW_MS } as const,
])
  for (const program of [
    { ...handler, input: 'private' },
    { type: 'exec', argv: ['private'] },
    { type: 'container', image: 'private' },
  ] as const)
    t.test(
      `${command.type} drops the data of a ${program.type} task, and remembers its id`,
      async (t) => {
        const c = createCluster();
        const request = { run: program, labels: { who: 'private' }, maxAttempts: 1 };
        run(c, ['a'], request);
        run(c, ['b']);
        c.one(command, 'ok');
        t.same([has(c, 'a'), c.task('b').status.result?.value], [false, 'result of b']);
        t.notMatch(readPacks(c), /private|result of a/);
        c.one(remove('a'), 'taskNotFound');
        c.wait(WINDOW_MS - 1).one({ type: 'purge', upTo: 1 }, 'ok');
        t.equal(c.one(submit('a', request), 'existing').state, 'succeeded');
        c.one(submit('a', { ...request, run: handler }), 'taskConflict');
        sweep(c.wait(1));
        c.submit('a', request);
        c.one(remove('a'), 'taskNotFinished');
      },
    );

t.test('a pack that changes during its write stays in memory until the next one', async (t) => {
  const c = createCluster();
  run(c, ['a', 'b']);
  c.leader.take();
  c.one(remove('a'), 'ok');
  c.leader.durable();
  t.same([has(c, 'a'), has(c, 'b')], [false, true]);
});

t.test('a task is kept while callers can join it', async (t) => {
  const c = createCluster({ retention: { succeeded: 0 } });
  run(c, ['a'], { unique: { key: 'k', ttl: HOUR_MS, maxWait: 0, onConflict: 'ignore' } });
  sweep(c.wait(HOUR_MS));
  t.ok(has(c, 'a'));
  sweep(c.wait(WINDOW_MS));
  t.notOk(has(c, 'a'));
});

t.test('history decides nothing: the same tasks start if each is deleted at its end', async (t) => {
  const getStarts = (isDeleting: boolean): string[] => {
    const c = createCluster({ rateLimit: { max: 1, per: 1500, burst: 1 } });
    const starts: string[] = [];
    for (let iteration = 0; iteration < 16; iteration++) {
      const onConflict =
        (['reject', 'ignore', 'replace', 'coalesce'] as const)[iteration % 4] ?? 'reject';
      c.wait(1000).apply(
        submit(`t${iteration}`, {
          unique: { key: `k${iteration % 3}`, ttl: 4000, maxWait: 0, onConflict },
        }),
      );
      for (const id of Object.keys(c.place())) {
        starts.push(`${id} at ${iteration}`);
        c.report(id, 'succeeded');
        if (isDeleting) c.one(remove(id), 'ok');
      }
    }
    return starts;
  };
  const starts = getStarts(false);
  t.ok(starts.length > 4 && starts.length < 10);
  t.same(getStarts(true), starts);
});
