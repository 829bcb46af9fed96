/**
 * When finished tasks are purged, and what remains of them.
 *
 * Finished tasks are stored together in records called *packs*. During the *retry window*, a
 * repeated submit must still be recognized, so the id of a task is kept at least that long.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */

import type { SpecRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { findTask } from '../../../../../src/cluster/queries/views.ts';
import { readFinishedSlots } from '../../../../../src/cluster/state/comparable-records.ts';
import { taskRetentionController } from '../../../../../src/manager/leadership/controllers/retention.ts';
import { parseTimingAndLimits } from '../../../../../src/manager/numeric-options.ts';
import {
  type ClusterFlags,
  findDifferences,
} from '../../../../../src/manager/shared/cluster-flags.ts';
import {
  DEFAULT_LIMITS,
  DEFAULT_TASK_RETENTION_MS,
  type Limits,
} from '../../../../../src/manager/shared/config.ts';
import type { Command } from '../../../../../src/model/command.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import type { QueuePatch } from '../../../../../src/model/queue.ts';
import { Cluster, handler, item, submit } from '../../../../support/cluster/replicas.ts';
import { Story } from '../../../../support/cluster/story.ts';
import t from '../../../../support/exact-tap.ts';
import { containing } from '../../../../support/pattern.ts';

const WINDOW_MS = DEFAULT_LIMITS.retryWindowMs;
const HOUR_MS = 3_600_000;

function createCluster(settings: QueuePatch = {}): Cluster {
  const cluster = new Cluster();
  cluster.register('n', { capacity: { slots: 1000 } });
  cluster.one({ type: 'upsertQueue', merge: true, name: 'work', settings }, 'ok');
  return cluster;
}

/** Runs the tasks in this order. Those whose id begins with `bad` fail. */
function run(cluster: Cluster, ids: string[], request: Partial<SpecRequest> = {}): void {
  cluster.apply(...ids.map((id) => submit(id, { maxAttempts: 1, ...request })));
  cluster.place();

  const { id: nodeId, session } = cluster.node('n');
  const items = ids.map((id) =>
    item(id, cluster.task(id).status.epoch, id.startsWith('bad') ? 'failed' : 'succeeded', {
      value: `result of ${id}`,
    }),
  );
  cluster.one({ type: 'report', nodeId, session, items }, 'reported');
}

/** Applies one pass of the retention controller, as a new leader would make it. */
function sweep(cluster: Cluster, limits: Partial<Limits> = {}, others: ClusterFlags[] = []): void {
  const host = {
    flags: () => others.map((flags) => ({ isRunning: true, flags })),
    lookup: cluster.restarted.finished,
    config: { limits: { ...DEFAULT_LIMITS, ...limits } },
  };
  const controller = taskRetentionController({ host } as never);
  for (const { commands } of controller.reconcile(cluster.restarted.state, {
    cluster: cluster.at,
    monotonic: 0,
  }))
    cluster.apply(...commands);
}

const hasTask = (cluster: Cluster, id: string): boolean =>
  findTask(cluster.state, taskId(id), cluster.leader.finished) !== null;
const remove = (id: string): Command => ({
  type: 'deleteTask',
  taskId: taskId(id),
  retryWindowMs: WINDOW_MS,
});
const readPacks = (cluster: Cluster): string =>
  Buffer.concat(
    [...cluster.restarted.records]
      .filter(([key]) => key.startsWith('f/'))
      .map(([, value]) => value),
  ).toString();
const getCounts = (cluster: Cluster) =>
  Object.fromEntries(cluster.restarted.state.finished.byQueue);

t.test('successes push out neither a failure nor a quiet queue', async (t) => {
  const cluster = createCluster();
  run(cluster, ['quiet'], { queue: 'quiet' });
  run(cluster, ['bad', ...Array.from({ length: 150 }, (_, index) => `t${index}`)]);

  sweep(cluster.wait(WINDOW_MS), { maxFinishedTasks: 50 });
  // Of the 50 places, 48 are left for the newest successes, t102 to t149.
  t.same(getCounts(cluster), {
    quiet: { succeeded: 1, failed: 0, cancelled: 0 },
    work: { succeeded: 48, failed: 1, cancelled: 0 },
  });
  t.same([hasTask(cluster, 't101'), hasTask(cluster, 't102')], [false, true]);

  cluster.one({ type: 'retry', taskId: taskId('bad') }, 'ok');
  t.equal(getCounts(cluster).work?.failed, 0);
});

t.test(
  'a task whose undoing is outstanding outlasts every limit, until it is deleted',
  async (t) => {
    const cluster = new Story().start('owed').append('owed', { kind: 'undoable', name: 'charge' });
    cluster.accepts({ type: 'cancel', taskId: taskId('owed'), reason: '', force: true });
    cluster.report('owed', 'cancelled');

    /** Lets another task finish, and returns which of the two tasks outlast the next pass. */
    const listKept = (id: string, waitMs: number, limits: Partial<Limits> = {}): string[] => {
      sweep(cluster.start(id).end(id, 'succeeded').wait(waitMs), limits);
      return ['owed', id].filter((each) => hasTask(cluster, each));
    };
    t.same(listKept('too-old', 2 * DEFAULT_TASK_RETENTION_MS), ['owed']);
    t.same(listKept('too-many', WINDOW_MS, { maxFinishedTasks: 0 }), ['owed']);

    cluster.start('too-large').end('too-large', 'succeeded');
    sweep(cluster.accepts({ type: 'updateSettings', settings: { heapCapacityBytes: 100 } }));
    t.same([hasTask(cluster, 'owed'), hasTask(cluster, 'too-large')], [true, false]);

    t.notOk(hasTask(cluster.accepts(remove('owed')), 'owed'));
  },
);

t.test('each queue and outcome has its own retention, of at least the retry window', async (t) => {
  const cluster = createCluster({ retention: { succeeded: 0, failed: 720 * HOUR_MS } });
  run(cluster, ['good', 'bad']);
  run(cluster, ['other'], { queue: 'other' });
  const keptAfter = (ms: number): string[] => {
    sweep(cluster.wait(ms));
    return ['good', 'bad', 'other'].filter((id) => hasTask(cluster, id));
  };

  t.same(keptAfter(WINDOW_MS - 1), ['good', 'bad', 'other']);
  t.same(keptAfter(1), ['bad', 'other']);
  t.notMatch(readPacks(cluster), containing('good'));
  // By now the default retention, which applies to the queue `other`, has ended.
  t.same(keptAfter(200 * HOUR_MS), ['bad']);

  cluster.one(
    {
      type: 'upsertQueue',
      merge: true,
      name: 'work',
      settings: { retention: { failed: HOUR_MS } },
    },
    'ok',
  );
  t.same(keptAfter(0), []);
  t.same([readPacks(cluster), getCounts(cluster), cluster.state.finished.headBytes], ['', {}, 0]);
});

const WEEK_MS = DEFAULT_TASK_RETENTION_MS;
const names = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${index}`);
const listExisting = (cluster: Cluster, ids: string[]): string[] =>
  ids.filter((id) => hasTask(cluster, id));

t.test('a failure is kept until it is retried, unless a retention was set', async (t) => {
  const keptAfterYear = (flags: Record<string, string>, others: ClusterFlags[] = []): string[] => {
    const cluster = createCluster();
    run(cluster, ['good', 'bad']);
    sweep(cluster.wait(52 * WEEK_MS), parseTimingAndLimits(flags).limits, others);
    return listExisting(cluster, ['good', 'bad']);
  };

  t.same(keptAfterYear({}), ['bad']);
  t.same(keptAfterYear({ taskRetention: '7d' }), [], 'the default value, given explicitly');
  t.same(keptAfterYear({ taskRetention: '7d' }, [{ keepsFailures: 1 }]), ['bad'], 'not on a peer');

  const previousRelease = { taskRetentionMs: WEEK_MS };
  t.same(keptAfterYear({}, [previousRelease]), ['bad']);
  t.same(keptAfterYear({ taskRetention: '7d' }, [previousRelease]), []);
});

t.test('managers that disagree about keeping failures get one warning', async (t) => {
  const warn = (other: ClusterFlags) =>
    findDifferences(
      [{ taskRetentionMs: WEEK_MS, keepsFailures: 1 }, other].map(
        (flags, index) => ({ name: `m${index}`, flags }) as never,
      ),
    ).map(({ text }) => text);

  t.match(warn({ taskRetentionMs: WEEK_MS, keepsFailures: 0 }), [
    /--task-retention \(m0: not set, m1: set\)/,
  ]);
  t.equal(warn({ taskRetentionMs: HOUR_MS, keepsFailures: 0 }).length, 1);
  t.same(warn({ taskRetentionMs: WEEK_MS }), [], 'the previous release does not say');
});

t.test(
  'old failures fill a tenth of the limit, and the largest queue loses its oldest',
  async (t) => {
    const cluster = createCluster();
    run(cluster, ['bad-quiet'], { queue: 'quiet' });
    run(cluster, names('bad', 90));
    // These share a pack with old failures, and must not count as old.
    run(cluster.wait(WEEK_MS), names('bad-new', 20));
    run(cluster, names('good', 70));

    sweep(cluster.wait(WINDOW_MS), { maxFinishedTasks: 100 });
    t.same(listExisting(cluster, names('bad', 90)), names('bad', 90).slice(-9));
    t.same(getCounts(cluster), {
      quiet: { succeeded: 0, failed: 1, cancelled: 0 },
      work: { succeeded: 70, failed: 29, cancelled: 0 },
    });
  },
);

t.test('when the heap is full, only a tenth of failures goes last', async (t) => {
  const cluster = createCluster();
  run(cluster, names('bad', 12));
  run(cluster.wait(WINDOW_MS), names('good', 900));
  const fillHeap = (heapCapacityBytes: number): void => {
    cluster.one({ type: 'updateSettings', settings: { heapCapacityBytes } }, 'ok');
    sweep(cluster.wait(WINDOW_MS), { maxFinishedTasks: 100 });
  };

  fillHeap(cluster.state.finished.headBytes);
  t.same(getCounts(cluster), { work: { succeeded: 0, failed: 10, cancelled: 0 } });
  fillHeap(cluster.state.finished.headBytes);
  t.same(getCounts(cluster), {}, 'failures that fill the heap by themselves go too');
});

t.test('an old failure does not reappear when the later success expires', async (t) => {
  const cluster = createCluster({ retention: { succeeded: 0 } });
  run(cluster, ['bad']);

  cluster.one({ type: 'retry', taskId: taskId('bad') }, 'ok');
  cluster.place();
  cluster.report('bad', 'succeeded');

  sweep(cluster.wait(HOUR_MS));
  t.same([hasTask(cluster, 'bad'), readPacks(cluster)], [false, '']);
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
        const cluster = createCluster();
        const request = { run: program, labels: { who: 'private' }, maxAttempts: 1 };
        run(cluster, ['a'], request);
        run(cluster, ['b']);

        cluster.one(command, 'ok');
        t.same(
          [hasTask(cluster, 'a'), cluster.task('b').status.result?.value],
          [false, 'result of b'],
        );
        t.notMatch(readPacks(cluster), /private|result of a/);
        cluster.one(remove('a'), 'taskNotFound');

        cluster.wait(WINDOW_MS - 1).one({ type: 'purge', upTo: 1 }, 'ok');
        t.equal(cluster.one(submit('a', request), 'existing').state, 'succeeded');
        cluster.one(submit('a', { ...request, run: handler }), 'taskConflict');

        sweep(cluster.wait(1));
        cluster.submit('a', request);
        cluster.one(remove('a'), 'taskNotFinished');
      },
    );

t.test('a pack that changes during its write stays in memory until the next one', async (t) => {
  const cluster = createCluster();
  run(cluster, ['a', 'b']);

  // `take` starts a write, and `durable` completes it.
  cluster.leader.take();
  cluster.one(remove('a'), 'ok');
  cluster.leader.durable();
  t.same([hasTask(cluster, 'a'), hasTask(cluster, 'b')], [false, true]);
});

t.test('a task is kept while callers can join it', async (t) => {
  const cluster = createCluster({ retention: { succeeded: 0 } });
  run(cluster, ['a'], { unique: { key: 'k', ttl: HOUR_MS, maxWait: 0, onConflict: 'ignore' } });

  sweep(cluster.wait(HOUR_MS));
  t.ok(hasTask(cluster, 'a'));

  sweep(cluster.wait(WINDOW_MS));
  t.notOk(hasTask(cluster, 'a'));
});

t.test('history decides nothing: the same tasks start if each is deleted at its end', async (t) => {
  const getStarts = ({ isDeleting }: { isDeleting: boolean }): string[] => {
    const cluster = createCluster({ rateLimit: { max: 1, per: 1500, burst: 1 } });
    const starts: string[] = [];
    for (let iteration = 0; iteration < 16; iteration++) {
      const onConflict =
        (['reject', 'ignore', 'replace', 'coalesce'] as const)[iteration % 4] ?? 'reject';
      cluster.wait(1000).apply(
        submit(`t${iteration}`, {
          unique: { key: `k${iteration % 3}`, ttl: 4000, maxWait: 0, onConflict },
        }),
      );
      for (const id of Object.keys(cluster.place())) {
        starts.push(`${id} at ${iteration}`);
        cluster.report(id, 'succeeded');
        if (isDeleting) cluster.one(remove(id), 'ok');
      }
    }
    return starts;
  };

  const starts = getStarts({ isDeleting: false });
  // The limit and the keys must hold back some of the 16 tasks, or the comparison proves nothing.
  t.ok(starts.length > 4 && starts.length < 10);
  t.same(getStarts({ isDeleting: true }), starts);
});

t.test(
  'the digest of a finished task has the fields that the previous release hashes',
  async (t) => {
    const cluster = createCluster();
    run(cluster, ['bad']);
    const [, pack] = [...cluster.restarted.records].find(([key]) => key.startsWith('f/')) ?? [];
    const [[, , slot]] = readFinishedSlots(pack as Uint8Array) as [[number, string, object]];
    t.same(Object.keys(slot), ['kind', 'queue', 'state', 'finishedAt', 'heldUntil']);
  },
);
