/**
 * The size limit of the state. Each operation runs on a leader, a follower and a replica that
 * restarts.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned.
 */

import { stateBytes } from '../../../../src/cluster/state/usage.ts';
import { taskRetentionController } from '../../../../src/manager/leadership/controllers/retention.ts';
import { nodeId, scheduleId, taskId } from '../../../../src/model/ids.ts';
import { withOptions } from '../../../../src/model/tasks/spec.ts';
import {
  BLANK_SPEC,
  Cluster,
  handler,
  register,
  submit,
} from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';

/** Sets the limit of the state so that exactly `bytes` are free. */
const leaveSpace = (cluster: Cluster, bytes: number) =>
  cluster.one(
    { type: 'updateSettings', settings: { maxStateBytes: stateBytes(cluster.state) + bytes } },
    'ok',
  );
const cancel = (cluster: Cluster, id: string) =>
  cluster.one({ type: 'cancel', taskId: taskId(id), reason: '' }, 'ok');

t.test(
  'a full state rejects submits and retries; repeats, cancels, registrations and reports go on',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } });
    cluster.submit('b');
    leaveSpace(cluster, 0);

    cluster.one(submit('c'), 'stateFull');
    cluster.one(submit('b'), 'existing');
    cluster.one(
      submit('c', { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'ignore' } }),
      'existing',
    );
    cluster.one(
      submit('c', { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } }),
      'stateFull',
    );
    t.equal(cluster.stateOf('a'), 'pending', 'a rejected task replaces nothing');

    cancel(cluster, 'b');
    cluster.submit('c');
    cluster.one({ type: 'retry', taskId: taskId('b') }, 'stateFull');

    cluster.register('n');
    for (const id of Object.keys(cluster.place())) cluster.report(id, 'succeeded');
    t.equal(stateBytes(cluster.state), 0);
    cluster.one({ type: 'retry', taskId: taskId('b') }, 'ok');
  },
);

t.test('text counts in bytes, wherever it is in a task', async () => {
  const cluster = new Cluster();
  leaveSpace(cluster, 10_000);
  // Both texts have fewer than 10,000 characters. But one wide character makes a whole string take
  // at least two bytes per character.
  for (const text of ['語'.repeat(4000), `語${'x'.repeat(5000)}`]) {
    cluster.one(submit('a', { run: { type: 'exec', argv: [text] } }), 'stateFull');
    cluster.one(
      submit('a', { run: { type: 'container', image: 'i', env: { A: text } } }),
      'stateFull',
    );
    cluster.one(submit('a', { labels: { text } }), 'stateFull');
    cluster.one(
      submit('a', { constraints: [{ label: 'l', operator: 'in', values: [text] }] }),
      'stateFull',
    );
  }

  leaveSpace(cluster, 4000);
  cluster.one(submit('a', { run: { ...handler, input: `語${'x'.repeat(2000)}` } }), 'stateFull');
  cluster.submit('a', { run: { ...handler, input: 'x'.repeat(2000) } });
});

t.test('a unique key counts until it expires', async () => {
  const cluster = new Cluster();
  leaveSpace(cluster, 1000);
  cluster.submit('a', { unique: { key: 'k', ttl: 1000, maxWait: 0, onConflict: 'reject' } });
  cancel(cluster, 'a');

  cluster.one(submit('b'), 'stateFull');
  cluster.wait(1000).submit('b');
});

t.test('failed attempts do not make a full state grow', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { maxAttempts: 13, backoff: { delay: 0 } });
  leaveSpace(cluster, 0);

  const error = 'e'.repeat(60_000);
  for (let attempt = 1; attempt <= 13; attempt++) {
    cluster.place();
    cluster.report('a', 'failed', { error });
    // By no more than its status and one short attempt.
    t.ok(stateBytes(cluster.state) < cluster.state.settings.maxStateBytes + 750);
  }

  t.ok(cluster.task('a').status.result?.error === error, 'the final error is whole');
});

t.test('schedules count, and runs that do not fit stay due', async (t) => {
  const cluster = new Cluster();
  const id = scheduleId('s');
  const schedule = {
    id,
    trigger: { type: 'every', everyMs: 1000 },
    overlap: 'allow',
    catchUp: 'all',
    task: BLANK_SPEC,
  } as const;
  const runs = [0, 1].map((n) => ({ dueAt: cluster.at + 1000 * n, taskId: taskId(`s:${n}`) }));
  const { revision } = cluster.one({ type: 'upsertSchedule', schedule, dueAt: cluster.at }, 'ok');

  leaveSpace(cluster, 0);
  cluster.one({ type: 'upsertSchedule', schedule, dueAt: null }, 'ok');
  cluster.one(
    { type: 'upsertSchedule', schedule: { ...schedule, id: scheduleId('t') }, dueAt: cluster.at },
    'stateFull',
  );
  cluster.one(
    {
      type: 'upsertSchedule',
      schedule: { ...schedule, task: withOptions(BLANK_SPEC, { labels: { a: 'b' } }) },
      dueAt: null,
    },
    'stateFull',
  );

  const run = {
    type: 'runSchedule',
    id,
    revision,
    runs,
    missedRuns: 0,
    nextDueAt: cluster.at + 2000,
  } as const;
  cluster.wait(1000).one(run, 'stateFull');

  // This is room for only the first of the two runs.
  leaveSpace(cluster, 2000);
  cluster.one(run, 'scheduleRun');
  t.match(cluster.state.schedules.get(id), { submitted: 1, skipped: 0, dueAt: cluster.at });
});

t.test('nodes have a limit of their own, and a known node can always return', async () => {
  const cluster = new Cluster();
  leaveSpace(cluster, 0);
  // One such node fits into the limit for nodes, but two do not.
  const large = { labels: { text: 'x'.repeat(5 << 20) } };

  cluster.register('a', large);
  cluster.one(register('b', large), 'stateFull');
  cluster.register('a', large);

  cluster.one({ type: 'removeNode', nodeId: nodeId('a') }, 'ok');
  cluster.register('b', large);
});

t.test(
  'finished tasks are purged early if their index outgrows the heap, but not because of a low setting',
  async (t) => {
    const cluster = new Cluster();
    const host = {
      flags: () => [],
      lookup: cluster.leader.finished,
      config: { limits: { maxFinishedTasks: 100, taskRetentionMs: 1e9, retryWindowMs: 0 } },
    };
    const due = () => [
      ...taskRetentionController({ host } as never).reconcile(cluster.state, {
        cluster: cluster.at,
        monotonic: 0,
      }),
    ];

    cluster.submit('a');
    cancel(cluster, 'a');
    leaveSpace(cluster, 100);
    t.same(due(), []);

    cluster.one({ type: 'updateSettings', settings: { heapCapacityBytes: 100 } }, 'ok');
    t.match(due(), [{ commands: [{ type: 'purge', upTo: 1 }] }]);
  },
);

t.test('a frame of a stack counts little more than its texts', async (t) => {
  const frame = { functionName: 'resize', file: '/srv/a.js', line: 12, column: 3, isUser: true };
  const bytesWith = (count: number): number => {
    const cluster = new Cluster();
    cluster.register('n');
    cluster.submit('a');
    cluster.place();
    const frames = Array.from({ length: count }, () => frame);
    cluster.report('a', 'failed', {
      errors: [{ name: 'Error', message: 'no', code: null, frames }],
    });
    return stateBytes(cluster.state);
  };

  // Each frame counts 128 bytes, plus its function name and file.
  t.equal(bytesWith(11) - bytesWith(1), 10 * (128 + 'resize/srv/a.js'.length));
});
