/**
 * The size limit of the state. Each operation runs on a leader, a follower and a replica that restarts.
 */

import { stateBytes } from '../../../src/cluster/state/usage.js';
import { taskRetentionController } from '../../../src/manager/leadership/controllers/retention.js';
import { nodeId, scheduleId, taskId } from '../../../src/model/ids.js';
import { withOptions } from '../../../src/model/spec.js';
import t from '../../exact-tap.js';
import { BLANK_SPEC, Cluster, handler, register, submit } from './helpers.js';

const leaveSpace = (c: Cluster, bytes: number) =>
  c.one({ type: 'updateSettings', settings: { maxStateBytes: stateBytes(c.state) + bytes } }, 'ok');
const cancel = (c: Cluster, id: string) =>
  c.one({ type: 'cancel', taskId: taskId(id), reason: '' }, 'ok');

t.test(
  'a full state rejects submits and retries; repeats, cancels, registrations and reports go on',
  async (t) => {
    const c = new Cluster();
    c.submit('a', { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } });
    c.submit('b');
    leaveSpace(c, 0);
    c.one(submit('c'), 'stateFull');
    c.one(submit('b'), 'existing');
    c.one(
      submit('c', { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'ignore' } }),
      'existing',
    );
    c.one(
      submit('c', { unique: { key: 'k', ttl: 0, maxWait: 0, onConflict: 'replace' } }),
      'stateFull',
    );
    t.equal(c.stateOf('a'), 'pending', 'a rejected task replaces nothing');
    cancel(c, 'b');
    c.submit('c');
    c.one({ type: 'retry', taskId: taskId('b') }, 'stateFull');
    c.register('n');
    for (const id of Object.keys(c.place())) c.report(id, 'succeeded');
    t.equal(stateBytes(c.state), 0);
    c.one({ type: 'retry', taskId: taskId('b') }, 'ok');
  },
);

t.test('text counts in bytes, wherever it is in a task', async () => {
  const c = new Cluster();
  leaveSpace(c, 10_000);
  for (const text of ['語'.repeat(4000), `語${'x'.repeat(5000)}`]) {
    c.one(submit('a', { run: { type: 'exec', argv: [text] } }), 'stateFull');
    c.one(submit('a', { run: { type: 'container', image: 'i', env: { A: text } } }), 'stateFull');
    c.one(submit('a', { labels: { text } }), 'stateFull');
    c.one(
      submit('a', { constraints: [{ label: 'l', operator: 'in', values: [text] }] }),
      'stateFull',
    );
  }
  leaveSpace(c, 4000);
  c.one(submit('a', { run: { ...handler, input: `語${'x'.repeat(2000)}` } }), 'stateFull');
  c.submit('a', { run: { ...handler, input: 'x'.repeat(2000) } });
});

t.test('a unique key counts until it expires', async () => {
  const c = new Cluster();
  leaveSpace(c, 1000);
  c.submit('a', { unique: { key: 'k', ttl: 1000, maxWait: 0, onConflict: 'reject' } });
  cancel(c, 'a');
  c.one(submit('b'), 'stateFull');
  c.wait(1000).submit('b');
});

t.test('failed attempts do not make a full state grow', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.submit('a', { maxAttempts: 13, backoff: { delay: 0 } });
  leaveSpace(c, 0);
  const error = 'e'.repeat(60_000);
  for (let attempt = 1; attempt <= 13; attempt++) {
    c.place();
    c.report('a', 'failed', { error });
    // By no more than its status and one short attempt.
    t.ok(stateBytes(c.state) < c.state.settings.maxStateBytes + 750);
  }
  t.ok(c.task('a').status.result?.error === error, 'the final error is whole');
});

t.test('schedules count, and runs that do not fit stay due', async (t) => {
  const c = new Cluster();
  const id = scheduleId('s');
  const schedule = {
    id,
    trigger: { type: 'every', everyMs: 1000 },
    overlap: 'allow',
    catchUp: 'all',
    task: BLANK_SPEC,
  } as const;
  const runs = [0, 1].map((n) => ({ dueAt: c.at + 1000 * n, taskId: taskId(`s:${n}`) }));
  const { revision } = c.one({ type: 'upsertSchedule', schedule, dueAt: c.at }, 'ok');
  leaveSpace(c, 0);
  c.one({ type: 'upsertSchedule', schedule, dueAt: null }, 'ok');
  c.one(
    { type: 'upsertSchedule', schedule: { ...schedule, id: scheduleId('t') }, dueAt: c.at },
    'stateFull',
  );
  c.one(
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
    nextDueAt: c.at + 2000,
  } as const;
  c.wait(1000).one(run, 'stateFull');
  leaveSpace(c, 2000);
  c.one(run, 'scheduleRun');
  t.match(c.state.schedules.get(id), { submitted: 1, skipped: 0, dueAt: c.at });
});

t.test('nodes have a limit of their own, and a known node can always return', async () => {
  const c = new Cluster();
  leaveSpace(c, 0);
  const large = { labels: { text: 'x'.repeat(5 << 20) } };
  c.register('a', large);
  c.one(register('b', large), 'stateFull');
  c.register('a', large);
  c.one({ type: 'removeNode', nodeId: nodeId('a') }, 'ok');
  c.register('b', large);
});

t.test(
  'finished tasks are purged early if their index outgrows the heap, but not because of a low setting',
  async (t) => {
    const c = new Cluster();
    const host = {
      flags: () => [],
      storage: { getState: c.leader.finished },
      config: { limits: { maxFinishedTasks: 100, taskRetentionMs: 1e9, retryWindowMs: 0 } },
    };
    const due = () => [
      ...taskRetentionController({ host } as never).reconcile(c.state, {
        cluster: c.at,
        monotonic: 0,
      }),
    ];
    c.submit('a');
    cancel(c, 'a');
    leaveSpace(c, 100);
    t.same(due(), []);
    c.one({ type: 'updateSettings', settings: { heapCapacityBytes: 100 } }, 'ok');
    t.match(due(), [{ commands: [{ type: 'purge', upTo: 1 }] }]);
  },
);

t.test('a frame of a stack counts little more than its texts', async (t) => {
  const frame = { functionName: 'resize', file: '/srv/a.js', line: 12, column: 3, isUser: true };
  const bytesWith = (count: number): number => {
    const c = new Cluster();
    c.register('n');
    c.submit('a');
    c.place();
    const frames = Array.from({ length: count }, () => frame);
    c.report('a', 'failed', { errors: [{ name: 'Error', message: 'no', code: null, frames }] });
    return stateBytes(c.state);
  };
  t.equal(bytesWith(11) - bytesWith(1), 10 * (128 + 'resize/srv/a.js'.length));
});
