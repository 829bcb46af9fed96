/**
 * The life cycle of tasks. Each test runs on a leader, a follower and a replica that restarts after
 * every batch; see helpers.ts.
 */

import { MAX_PAUSES } from '../../../src/cluster/commands/pause.js';
import { taskView, toAssignment } from '../../../src/cluster/queries/views.js';
import { MAX_TOKENS, type Token } from '../../../src/model/access.js';
import type { Command, Outcome, ReportItem } from '../../../src/model/command.js';
import { epoch, nodeId, scheduleId, session, taskId } from '../../../src/model/ids.js';
import { TASK_OPTIONS } from '../../../src/model/model.js';
import { nextDueMs } from '../../../src/scheduler/timers.js';
import t from '../../exact-tap.js';
import { BLANK_SPEC, Cluster, item, readInline, submit } from './helpers.js';

const cancel = (id: string, reason = 'not needed any more'): Command => ({
  type: 'cancel',
  taskId: taskId(id),
  reason,
});
const ended = (c: Cluster, id: string) =>
  c.task(id).status.attempts.map(({ epoch: of, nodeId: on, outcome }) => [of, on, outcome]);

t.test('a task is submitted, assigned, run and finished, and each step is visible', async (t) => {
  const c = new Cluster();
  t.same(c.submit('a'), { code: 'submitted', taskId: 'a', state: 'pending', revision: 1 });
  t.same(c.events, [{ type: 'placeable' }]);
  c.register('n', { capacity: { slots: 1 } });
  t.same(c.events, [{ type: 'nodeChanged', nodeId: 'n', session: 1 }, { type: 'placeable' }]);
  c.wait(5);
  t.same(c.place(), { a: 'n' });
  t.same(c.events, [
    {
      type: 'assigned',
      kind: 'job',
      nodeId: 'n',
      taskId: 'a',
      epoch: 1,
      queue: 'work',
      waitedMs: 5,
    },
  ]);
  t.same(c.node('n').used, { cpuMillis: 0, memoryMiB: 0, slots: 1 });
  t.same(JSON.parse(JSON.stringify(toAssignment(c.task('a'), readInline))), {
    taskId: 'a',
    epoch: 1,
    attempt: 1,
    run: { type: 'handler', name: 'work', input: null },
    timeout: 0,
    stopTimeout: 5000,
    maxAttempts: 3,
    logRetention: 0,
  });
  c.wait(5);
  t.equal(c.report('a', 'running'), 'accepted');
  t.same(c.events, [{ type: 'started', taskId: 'a', epoch: 1, timeout: 0, stopTimeout: 5000 }]);
  c.wait(5);
  t.equal(c.report('a', 'succeeded', { value: { rows: 3 } }), 'accepted');
  t.same(c.events, [
    {
      type: 'finished',
      kind: 'job',
      taskId: 'a',
      outcome: 'succeeded',
      handler: 'work',
      queue: 'work',
      group: '',
      ranMs: 5,
    },
  ]);
  t.same(c.node('n').used, { cpuMillis: 0, memoryMiB: 0, slots: 0 });
  t.same(taskView(c.task('a'), readInline), {
    id: 'a',
    kind: 'job',
    state: 'succeeded',
    run: { type: 'handler', name: 'work', input: null },
    ...TASK_OPTIONS,
    queue: 'work',
    pendingReason: null,
    attempt: 1,
    epoch: 1,
    nodeId: 'n',
    cancelRequested: false,
    deadlineMissed: false,
    lostAttempts: 0,
    stuckAt: 0,
    evicted: false,
    revocation: null,
    rejections: [],
    replacedBy: null,
    backoffUntil: 0,
    quarantinedUntil: 0,
    retriedAt: 0,
    submittedAt: 1_000_000,
    finishedAt: 1_000_015,
    revision: 5,
    submittedRevision: 1,
    progress: null,
    attempts: [
      {
        attempt: 1,
        epoch: 1,
        nodeId: 'n',
        assignedAt: 1_000_005,
        startedAt: 1_000_010,
        finishedAt: 1_000_015,
        outcome: 'succeeded',
        reason: null,
        errors: [],
      },
    ],
    result: {
      exitCode: null,
      signal: null,
      output: '',
      outputTruncated: false,
      outputOffset: 0,
      outputSegments: [],
      outputBase64: null,
      value: { rows: 3 },
      error: null,
      errors: [],
      nonRetryable: false,
    },
  });
  t.same(c.state.counts, {
    pending: 0,
    assigned: 0,
    running: 0,
    succeeded: 1,
    failed: 0,
    cancelled: 0,
  });
});

t.test('a fast handler reports only the end', async (t) => {
  const c = new Cluster();
  c.submit('a');
  c.register('n');
  c.place();
  t.equal(c.report('a', 'succeeded'), 'accepted');
  t.equal(c.task('a').status.attempts[0]?.startedAt, null);
});

t.test(
  'progress is kept while the attempt runs, and a repeated report changes nothing',
  async (t) => {
    const c = new Cluster();
    c.submit('a');
    c.register('n');
    c.place();
    const progress = (fraction: number | null, message: string | null): Command => ({
      type: 'report',
      nodeId: nodeId('n'),
      session: session(1),
      items: [
        { taskId: taskId('a'), epoch: epoch(1), state: 'running', progress: { fraction, message } },
      ],
    });
    c.one(progress(0.5, 'half'), 'reported');
    t.equal(c.stateOf('a'), 'running');
    t.same(c.task('a').status.progress, { fraction: 0.5, message: 'half' });
    const { revision } = c.task('a').status;
    c.one(progress(0.5, 'half'), 'reported');
    t.equal(c.report('a', 'running'), 'accepted');
    t.equal(c.task('a').status.revision, revision, 'repeating it changes nothing');
    c.one(progress(null, 'unsure'), 'reported');
    t.same(c.task('a').status.progress, { fraction: null, message: 'unsure' });
  },
);

t.test(
  'a repeated submit returns the same task, and a different task with its id is rejected (P2)',
  async (t) => {
    const request = {
      run: { type: 'exec', argv: ['sh', '-c', 'true'], env: { B: '2', A: '1' }, cwd: '/tmp' },
      priority: 5,
      resources: { cpuMillis: 100, memoryMiB: 10, slots: 2 },
      constraints: [{ label: 'zone', operator: 'in', values: ['a', 'b'] }],
      maxAttempts: 2,
      backoff: { delay: 10, maxDelay: 20 },
      timeout: 30,
      stopTimeout: 40,
    } as const;
    const others = [
      { run: { ...request.run, argv: ['sh', '-c', 'false'] } },
      { run: { ...request.run, argv: ['sh', '-c'] } },
      { run: { ...request.run, env: { A: '1' } } },
      { run: { ...request.run, env: { A: '1', B: '3' } } },
      { run: { ...request.run, env: { A: '1', C: '2' } } },
      { run: { type: 'exec', argv: request.run.argv, env: request.run.env } },
      { run: { ...request.run, stopSignal: 'SIGINT' } },
      { run: { ...request.run, mergeOutput: true } },
      { run: { ...request.run, childTimeout: 0 } },
      { run: { type: 'handler', name: 'sh' } },
      { priority: 4 },
      { resources: { ...request.resources, cpuMillis: 101 } },
      { resources: { ...request.resources, memoryMiB: 11 } },
      { resources: { ...request.resources, slots: 1 } },
      { constraints: [] },
      { constraints: [{ label: 'zone', operator: 'in', values: ['a'] }] },
      { constraints: [{ label: 'zone', operator: 'notIn', values: ['a', 'b'] }] },
      { constraints: [{ label: 'zones', operator: 'in', values: ['a', 'b'] }] },
      { maxAttempts: 3 },
      { backoff: { delay: 11 } },
      { backoff: { maxDelay: 21 } },
      { timeout: 31 },
      { stopTimeout: 41 },
    ] as const;
    const c = new Cluster();
    c.submit('a', request);
    const again = (state: string, where: string) => {
      const reordered = { ...request, run: { ...request.run, env: { A: '1', B: '2' } } };
      t.same(
        c.one(submit('a', reordered), 'existing'),
        { code: 'existing', taskId: 'a', state, revision: 1 },
        where,
      );
      for (const other of others)
        t.same(
          c.one(submit('a', { ...request, ...other }), 'taskConflict'),
          { code: 'taskConflict', taskId: 'a' },
          `${where}: ${JSON.stringify(other)}`,
        );
    };
    again('pending', 'while alive');
    c.one(cancel('a'), 'ok');
    again('cancelled', 'finished, not yet written down');
    c.leader.take();
    again('cancelled', 'finished, being written');
    c.leader.durable();
    t.equal(c.state.finished.unflushed.size, 0);
    again('cancelled', 'finished, found in its record');
  },
);

t.test('handler input is compared as text, and a conflict says if only that differs', async (t) => {
  const c = new Cluster();
  const run = (input: unknown) => ({ run: { type: 'handler', name: 'x', input } as const });
  const input = JSON.parse('{"a":[1,{"b":null,"c":"d"}],"e":{"__proto__":1,"f":false}}');
  c.submit('a', run(input));
  t.equal(c.one(submit('a', run(input)), 'existing').state, 'pending');
  t.same(c.one(submit('a', { ...run(1), priority: 1 }), 'taskConflict'), {
    code: 'taskConflict',
    taskId: 'a',
  });
  for (const other of [
    '{"a":[1,{"b":null,"c":"d"}],"e":{"f":false}}',
    '{"a":[{"b":null,"c":"d"},1],"e":{"__proto__":1,"f":false}}',
    '{"a":[1,{"b":null,"c":"d","more":0}],"e":{"__proto__":1,"f":false}}',
    '{}',
    '[]',
    'null',
    '0',
  ]) {
    t.equal(c.one(submit('a', run(JSON.parse(other))), 'taskConflict').otherInputAt, 1);
  }
});

t.test('a key called __proto__ is a key like any other', async (t) => {
  const c = new Cluster();
  const run = (input: string) => ({
    run: { type: 'handler', name: 'x', input: JSON.parse(input) as unknown } as const,
  });
  c.submit('a', run('{"__proto__":{}}'));
  t.equal(c.one(submit('a', run('{"x":1}')), 'taskConflict').taskId, 'a');
  t.equal(c.one(submit('a', run('{"__proto__":{}}')), 'existing').taskId, 'a');
});

t.test(
  'cancel ends a pending task at once, and an assigned or running task through its worker',
  async (t) => {
    const c = new Cluster();
    t.same(c.one(cancel('a'), 'taskNotFound'), { code: 'taskNotFound', taskId: 'a' });
    c.submit('a');
    c.one(cancel('a'), 'ok');
    t.match(c.events, [{ type: 'finished', taskId: 'a' }]);
    t.equal(c.task('a').status.result?.error, 'not needed any more');
    t.equal(c.task('a').status.nodeId, null);
    t.same(c.one(cancel('a'), 'taskFinished'), {
      code: 'taskFinished',
      taskId: 'a',
      state: 'cancelled',
    });
    for (const reportFirst of [false, true]) {
      const id = `running-${reportFirst}`;
      c.submit(id);
      c.register('n');
      c.place();
      if (reportFirst) c.report(id, 'running');
      c.one(cancel(id), 'ok');
      const of = c.task(id).status.epoch;
      t.same(c.events, [{ type: 'stop', nodeId: 'n', taskId: id, epoch: of, reason: 'cancelled' }]);
      t.equal(
        c.stateOf(id),
        reportFirst ? 'running' : 'assigned',
        'it ends only when its worker reports',
      );
      c.one(cancel(id), 'ok');
      t.same(c.events, [], 'a second cancel changes nothing');
      c.report(id, 'cancelled');
      t.equal(c.stateOf(id), 'cancelled');
      t.same(ended(c, id), [[of, 'n', 'cancelled']]);
      t.equal(c.task(id).status.attempts[0]?.reason, 'not needed any more');
    }
  },
);

t.test(
  'an attempt that its worker returns does not count and causes no backoff, but uses up its epoch',
  async (t) => {
    const c = new Cluster();
    c.submit('a', { maxAttempts: 2, backoff: { delay: 1000 } });
    c.register('n');
    for (let round = 1; round <= 12; round++) {
      t.same(c.place(), { a: 'n' });
      if (round % 2 === 0) c.report('a', 'running');
      t.equal(c.task('a').status.attempt, 1, 'still the first attempt');
      t.equal(c.report('a', 'released'), 'accepted');
      t.match(c.task('a').status, {
        state: 'pending',
        attempt: 0,
        backoffUntil: 0,
        nodeId: null,
        epoch: round,
      });
      t.equal(
        c.reportAs('n', c.node('n').session, 'a', round, 'released'),
        'accepted',
        'a repeated report',
      );
      t.equal(c.reportAs('n', c.node('n').session, 'a', round, 'succeeded'), 'superseded');
    }
    t.equal(
      c.reportAs('n', c.node('n').session, 'a', 1, 'released'),
      'superseded',
      'no longer in the attempt history',
    );
    t.same(c.place(), { a: 'n' });
    c.report('a', 'failed');
    t.match(
      c.task('a').status,
      { state: 'pending', attempt: 1, backoffUntil: c.state.nowMs + 1000 },
      'a failure counts as usual',
    );
    c.wait(1000).one({ type: 'tick' }, 'ok');
    t.same(c.place(), { a: 'n' });
    t.equal(c.task('a').status.attempt, 2);
    c.report('a', 'released');
    t.same(c.place(), { a: 'n' });
    c.report('a', 'failed');
    t.equal(c.stateOf('a'), 'failed');
    t.same(
      c
        .task('a')
        .status.attempts.slice(-4)
        .map(({ attempt, outcome }) => [attempt, outcome]),
      [
        [1, 'released'],
        [1, 'failed'],
        [2, 'released'],
        [2, 'failed'],
      ],
    );
  },
);

t.test('the final state of a cancelled task depends on how its attempt ends', async (t) => {
  const cases: [string, (c: Cluster) => void, string, string][] = [
    ['failed while it was stopped', (c) => void c.report('a', 'failed'), 'cancelled', 'failed'],
    ['its timeout came first', (c) => void c.report('a', 'timedOut'), 'cancelled', 'timedOut'],
    ['its worker returned it', (c) => void c.report('a', 'released'), 'cancelled', 'released'],
    [
      'its work was done before the stop came',
      (c) => void c.report('a', 'succeeded', { value: 7 }),
      'succeeded',
      'succeeded',
    ],
    [
      'its node is lost',
      (c) =>
        void c.one(
          { type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'silent' },
          'ok',
        ),
      'cancelled',
      'lost',
    ],
    [
      'its node is removed',
      (c) => void c.one({ type: 'removeNode', nodeId: nodeId('n') }, 'ok'),
      'cancelled',
      'lost',
    ],
    [
      'its worker restarts',
      (c) => void c.register('n', { incarnation: 'second' }),
      'cancelled',
      'lost',
    ],
  ];
  for (const [name, then, state, end] of cases) {
    const c = new Cluster();
    c.submit('a');
    c.register('n');
    c.place();
    c.one(cancel('a', ''), 'ok');
    then(c);
    t.equal(c.stateOf('a'), state, name);
    t.equal(c.task('a').status.attempts[0]?.outcome, end, name);
    t.equal(c.task('a').status.attempts[0]?.reason, 'cancellation was requested', name);
  }
});

t.test(
  'a report that is not for the current attempt gets the right verdict and has no effect (P3)',
  async (t) => {
    const c = new Cluster();
    c.submit('a', { backoff: { delay: 0 }, maxAttempts: 1000 });
    c.submit('b');
    c.register('m');
    c.register('n', { capacity: { slots: 0 } });
    t.same(c.place(), { a: 'm', b: 'm' });
    const say = (state: ReportItem['state'], of: number, node = 'm', id = 'a') =>
      c.reportAs(node, c.node(node).session, id, of, state);
    t.equal(say('running', 1, 'n'), 'unknown', 'the attempt of another node');
    t.equal(say('running', 3), 'unknown', 'an epoch that was never issued');
    t.equal(say('running', 2), 'unknown', 'the epoch of another task');
    t.equal(say('running', 1, 'm', 'nobody'), 'unknown', 'an unknown task');
    t.equal(say('failed', 1), 'accepted');
    t.equal(c.stateOf('a'), 'pending');
    t.equal(say('failed', 1), 'accepted', 'a report repeated because its answer was lost');
    t.equal(say('succeeded', 1), 'superseded', 'a result other than the accepted one');
    t.equal(say('running', 1), 'superseded', 'a late report for a finished attempt');
    t.equal(say('failed', 1, 'n'), 'unknown', 'the same report from another node');
    t.equal(c.task('a').status.attempt, 1, 'none of these counted as an attempt');
    c.place();
    t.equal(say('succeeded', 1), 'superseded', 'while the next attempt is on the same node');
    for (let tries = 2; tries <= 12; tries++) {
      t.equal(c.report('a', 'failed'), 'accepted');
      c.place();
    }
    t.equal(c.task('a').status.attempt, 13);
    t.equal(c.task('a').status.attempts.length, 10);
    t.equal(
      say('failed', 1),
      'superseded',
      'an attempt that is no longer in the history is superseded',
    );
    const last = c.task('a').status.epoch;
    t.equal(say('succeeded', last), 'accepted');
    for (const where of ['in memory', 'being written', 'in its record']) {
      t.equal(say('succeeded', last), 'accepted', `the accepted result again, ${where}`);
      t.equal(say('failed', last), 'superseded', where);
      t.equal(say('succeeded', last - 1), 'superseded', where);
      t.equal(say('succeeded', last, 'n'), 'unknown', where);
      if (where === 'in memory') c.leader.take();
      else c.leader.durable();
    }
    t.equal(c.state.counts.succeeded, 1, 'completed once');
  },
);

t.test(
  'an attempt whose node was lost does not count when the node comes back with it',
  async (t) => {
    const c = new Cluster();
    c.submit('a', { maxAttempts: 1 });
    c.register('n');
    c.place();
    c.one({ type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'silent' }, 'ok');
    t.equal(c.stateOf('a'), 'failed');
    t.match(c.task('a').status.attempts[0], { outcome: 'lost', reason: 'node n was lost: silent' });
    t.match(
      c.task('a').status.result,
      { error: 'node n was lost: silent', exitCode: null },
      'an unsuccessful task has an error',
    );
    const { session: now, keep } = c.register('n', { held: [['a', 1]] });
    t.same(keep, []);
    t.equal(c.reportAs('n', now, 'a', 1, 'succeeded'), 'superseded');
    t.equal(c.stateOf('a'), 'failed');
  },
);

t.test('every unsuccessful task has an error, even if no result was reported', async (t) => {
  const c = new Cluster();
  const timed = { timeout: 10, maxAttempts: 1 };
  c.apply(
    submit('timed', timed),
    submit('silent', { maxAttempts: 1 }),
    submit('stopped'),
    submit('waits'),
    submit('unwanted'),
  );
  c.register('n', { capacity: { slots: 3 } });
  c.place();
  for (const id of ['timed', 'silent', 'stopped']) c.report(id, 'running');
  c.report('timed', 'timedOut');
  c.report('silent', 'failed');
  c.one({ type: 'cancel', taskId: taskId('stopped'), reason: 'too dear' }, 'ok');
  c.report('stopped', 'cancelled');
  c.one({ type: 'cancel', taskId: taskId('waits'), reason: '' }, 'ok');
  c.one({ type: 'cancel', taskId: taskId('unwanted'), reason: 'not needed' }, 'ok');
  t.strictSame(
    ['timed', 'silent', 'stopped', 'waits', 'unwanted'].map((id) => [
      c.stateOf(id),
      c.task(id).status.result?.error,
    ]),
    [
      ['failed', 'timedOut'],
      ['failed', 'failed'],
      ['cancelled', 'too dear'],
      ['cancelled', 'cancelled before it was started'],
      ['cancelled', 'not needed'],
    ],
  );
});

t.test('a failure marked as final is not retried', async (t) => {
  const c = new Cluster();
  c.submit('a', { maxAttempts: 5 });
  c.register('n');
  c.place();
  c.report('a', 'failed', { error: 'invalid input', nonRetryable: true });
  t.match(c.task('a').status, { state: 'failed', attempt: 1, result: { error: 'invalid input' } });
});

t.test('reports count only with the current session of a node that is not lost', async (t) => {
  const c = new Cluster();
  c.submit('a');
  const say = (under: number): Command => ({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(under),
    items: [item('a', 1, 'succeeded')],
  });
  t.same(c.one(say(1), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'n' });
  c.register('n');
  c.place();
  c.register('n', { held: [['a', 1]] });
  t.same(c.one(say(1), 'sessionSuperseded'), { code: 'sessionSuperseded', nodeId: 'n' });
  t.equal(c.stateOf('a'), 'assigned');
  c.one({ type: 'loseNode', nodeId: nodeId('n'), session: session(2), reason: 'silent' }, 'ok');
  c.one(say(2), 'sessionSuperseded');
  t.equal(c.stateOf('a'), 'pending', 'a lost node must register before it can report');
});

t.test(
  'the backoff after attempt n is min(backoff x 2^(n-1), max), and never less than the first backoff',
  async (t) => {
    const table: [number, number, number[]][] = [
      [1000, 60_000, [1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]],
      [0, 60_000, [0, 0, 0]],
      [500, 100, [500, 500]],
      [7, 0, [7, 7]],
      [1, 86_400_000, [1, 2, 4]],
    ];
    for (const [backoffMs, backoffMaxMs, waits] of table) {
      for (const end of ['failed', 'timedOut', 'cancelled'] as const) {
        const c = new Cluster();
        c.register('n');
        c.submit('a', {
          backoff: { delay: backoffMs, maxDelay: backoffMaxMs },
          maxAttempts: waits.length + 1,
        });
        for (const wait of waits) {
          t.same(c.place(), { a: 'n' });
          c.report('a', end);
          t.equal(
            c.task('a').status.backoffUntil,
            wait === 0 ? 0 : c.at + wait,
            `${backoffMs}..${backoffMaxMs} after ${end}`,
          );
          t.equal(c.task('a').status.nodeId, null);
          if (wait === 0) continue;
          t.same(c.wait(wait - 1).place(), {}, 'not a millisecond before');
          t.same(
            c.one(
              { type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('n') }] },
              'assigned',
            ).epochs,
            [0],
            'an explicit assign is refused too',
          );
          c.wait(1).one({ type: 'tick' }, 'ok');
          t.same(c.events, [{ type: 'placeable' }]);
        }
        c.place();
        c.report('a', end, { error: 'broken' });
        t.equal(c.stateOf('a'), 'failed', 'no attempts left');
        t.equal(c.task('a').status.result?.error, 'broken');
        t.equal(c.task('a').status.attempts.at(-1)?.reason, 'broken');
      }
    }
    const c = new Cluster();
    c.register('n');
    c.submit('a', { backoff: { delay: 86_400_000, maxDelay: 86_400_000 }, maxAttempts: 1000 });
    for (let n = 1; n < 40; n++) {
      c.place();
      c.report('a', 'failed', { exitCode: n });
      t.equal(c.task('a').status.backoffUntil, c.at + 86_400_000);
      c.wait(86_400_000).one({ type: 'tick' }, 'ok');
    }
    t.same(
      c
        .task('a')
        .status.attempts.map(({ reason }) => reason)
        .slice(0, 2),
      ['exit code 30', 'exit code 31'],
    );
  },
);

t.test(
  'a lost attempt is retried at once, but a second loss in a row causes a backoff',
  async (t) => {
    const c = new Cluster();
    c.submit('a', { maxAttempts: 2, maxLostAttempts: 3, backoff: { delay: 100 } });
    const lose = (state: string, n: number, waitMs: number): void => {
      const { session: of } = c.register('n');
      t.same(c.place(), { a: 'n' });
      c.one({ type: 'loseNode', nodeId: nodeId('n'), session: of, reason: 'silent' }, 'ok');
      t.equal(c.stateOf('a'), state);
      t.equal(c.task('a').status.attempt, n);
      t.equal(c.task('a').status.backoffUntil, waitMs === 0 ? 0 : c.at + waitMs);
      c.wait(waitMs).one({ type: 'tick' }, 'ok');
    };
    lose('pending', 1, 0);
    lose('pending', 2, 200);
    c.register('n');
    c.place();
    c.report('a', 'failed');
    c.wait(400).one({ type: 'tick' }, 'ok');
    lose('pending', 4, 0);
    lose('failed', 5, 0);
  },
);

t.test(
  'two workers competing for one node do not quickly use up the attempts of its tasks',
  async (t) => {
    const c = new Cluster();
    c.submit('a', { maxAttempts: 4, backoff: { delay: 1000 } });
    for (let at = 0; at < 50; at++) {
      c.wait(10).register('n', { incarnation: at % 2 === 0 ? 'one' : 'two' });
      c.place();
    }
    t.match(c.task('a').status, {
      state: 'pending',
      attempt: 2,
      attempts: [{ reason: 'the worker was restarted' }, { reason: 'the worker was restarted' }],
    });
    t.ok(c.task('a').status.backoffUntil > c.at, 'it waits out the flapping');
  },
);

t.test('a requeued task keeps its age, and is placed before tasks submitted later', async (t) => {
  const c = new Cluster();
  for (const id of ['a', 'b', 'c', 'd']) c.submit(id, { backoff: { delay: 10 } });
  c.submit('urgent', { priority: 1 });
  c.register('n', { capacity: { slots: 3 } });
  t.same(Object.keys(c.place()), ['urgent', 'a', 'b']);
  c.report('b', 'failed');
  c.report('a', 'failed');
  t.same(Object.keys(c.place()), ['c', 'd'], 'tasks in backoff do not block others');
  c.one({ type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'silent' }, 'ok');
  c.wait(10).submit('e');
  c.register('n', { capacity: { slots: 100 } });
  t.same(Object.keys(c.place()), ['urgent', 'a', 'b', 'c', 'd', 'e']);
});

t.test('a timeout stops the attempt it was meant for, and no other', async (t) => {
  const c = new Cluster();
  const over = (id: string, of: number): Command => ({
    type: 'timeoutAttempt',
    taskId: taskId(id),
    epoch: epoch(of),
  });
  c.one(over('a', 1), 'stale');
  c.submit('a', { timeout: 50, backoff: { delay: 0 }, maxAttempts: 2 });
  c.submit('endless');
  c.one(over('a', 0), 'stale');
  c.register('n');
  c.place();
  c.report('a', 'running');
  c.one(over('endless', 2), 'stale');
  c.one(over('a', 2), 'stale');
  c.one(over('a', 1), 'ok');
  t.same(c.events, [{ type: 'stop', nodeId: 'n', taskId: 'a', epoch: 1, reason: 'timeout' }]);
  c.report('a', 'timedOut');
  c.one(over('a', 1), 'stale');
  c.place();
  c.one(over('a', 1), 'stale');
  c.one(over('a', 3), 'ok');
  t.equal(c.task('a').status.stuckAt, c.at);
});

t.test(
  'an assign is checked again when applied: a pair that no longer fits gets epoch 0, and the others succeed',
  async (t) => {
    const c = new Cluster();
    for (const id of ['a', 'b', 'c', 'd']) c.submit(id);
    c.submit('wide', { resources: { slots: 3 } });
    c.submit('picky', { constraints: [{ label: 'gpu', operator: 'exists' }] });
    c.register('n', { capacity: { slots: 2 } });
    c.register('drained');
    c.register('lost');
    c.one({ type: 'setDraining', nodeId: nodeId('drained'), draining: true }, 'ok');
    c.one(
      { type: 'loseNode', nodeId: nodeId('lost'), session: session(3), reason: 'silent' },
      'ok',
    );
    const pairs = [
      ['a', 'n'],
      ['a', 'n'],
      ['nobody', 'n'],
      ['b', 'nowhere'],
      ['b', 'drained'],
      ['b', 'lost'],
      ['wide', 'n'],
      ['picky', 'n'],
      ['c', 'n'],
      ['d', 'n'],
    ] as const;
    const { epochs } = c.one(
      {
        type: 'assign',
        pairs: pairs.map(([task, node]) => ({ taskId: taskId(task), nodeId: nodeId(node) })),
      },
      'assigned',
    );
    t.same(epochs, [1, 0, 0, 0, 0, 0, 0, 0, 2, 0]);
  },
);

t.test(
  'finished tasks are purged in finishing order, and their ids can then be reused',
  async (t) => {
    const c = new Cluster();
    const forget = (upTo: number): Command => ({ type: 'purge', upTo });
    for (const id of ['alive', 'fresh', 'written', 'underway']) c.submit(id);
    c.one(cancel('written'), 'ok');
    c.leader.take();
    c.leader.durable();
    c.one(cancel('underway'), 'ok');
    c.leader.take();
    c.one(cancel('fresh'), 'ok');
    t.equal(c.state.counts.cancelled, 3);
    c.one(forget(1), 'ok');
    t.equal(c.state.counts.cancelled, 2, 'the oldest only');
    c.one(cancel('written'), 'taskNotFound');
    c.one(cancel('underway'), 'taskFinished');
    c.one(forget(1), 'ok');
    t.equal(c.state.counts.cancelled, 2, 'once');
    c.one(forget(99), 'ok');
    t.equal(c.state.counts.cancelled, 0);
    t.equal(c.stateOf('alive'), 'pending');
    c.leader.durable();
    for (const id of ['fresh', 'written', 'underway']) {
      c.one(cancel(id), 'taskNotFound');
      c.submit(id, { priority: 9 });
      c.one(cancel(id), 'ok');
    }
    c.leader.restart();
    t.equal(c.state.counts.cancelled, 3, 'tasks that finish later are not affected');
    t.equal(c.task('fresh').options.priority, 9);
    c.one(forget(5), 'ok');
    c.leader.restart();
    t.equal(c.state.counts.cancelled, 1, 'a task in a partly forgotten pack');
    c.one(cancel('written'), 'taskNotFound');
    t.equal(c.task('underway').options.priority, 9);
    c.one(forget(6), 'ok');
    c.leader.restart();
    t.same(
      [...c.leader.records.keys()].filter((key) => /^f/.test(key)),
      [],
      'the records are gone',
    );
  },
);

t.test('time never runs backwards', async (t) => {
  const c = new Cluster();
  c.register('n');
  c.submit('a', { backoff: { delay: 100 } });
  c.place();
  c.report('a', 'failed');
  c.wait(200).one({ type: 'tick' }, 'ok');
  c.wait(-1000).submit('b');
  t.equal(c.task('b').submitted.at, 1_000_200);
  t.same(Object.keys(c.place()), ['a', 'b'], 'an expired backoff stays expired');
});

t.test(
  'tokens: names are unique, their number is limited, and expired ones make room',
  async (t) => {
    const c = new Cluster();
    const put = (id: string, more: Partial<Token> = {}): Command => ({
      type: 'putToken',
      token: {
        id,
        name: `name-${id}`,
        role: 'read',
        hash: `hash-${id}`,
        createdAt: c.at,
        expiresAt: null,
        ...more,
      },
    });
    c.one(put('a'), 'ok');
    c.one(put('a'), 'ok');
    c.one(put('b', { name: 'name-a' }), 'tokenNameConflict');
    c.one(put('short', { expiresAt: c.at + 1 }), 'ok');
    for (let n = c.state.access.tokens.size; n < MAX_TOKENS; n += 1) c.one(put(`t${n}`), 'ok');
    c.one(put('c'), 'tooManyTokens');
    c.wait(1).one(put('c'), 'ok');
    c.one({ type: 'removeToken', id: 'a' }, 'ok');
    c.one({ type: 'removeToken', id: 'a' }, 'tokenNotFound');
    const before = [...c.state.access.tokens];
    c.leader.restart();
    t.same([...c.state.access.tokens], before, 'a restart changes nothing');
  },
);

t.test(
  'the last admin token cannot be revoked; one that expires within a day replaces it only if it lasts as long',
  async (t) => {
    const c = new Cluster();
    const day = 86_400_000;
    const put = (id: string, expiresAt: number | null, role: Token['role'] = 'admin') =>
      c.one(
        {
          type: 'putToken',
          token: { id, name: `name-${id}`, role, hash: '', createdAt: c.at, expiresAt },
        },
        'ok',
      );
    const remove = (id: string, code: Outcome['code']) => c.one({ type: 'removeToken', id }, code);
    put('first', null);
    put('operator', null, 'operate');
    t.match(remove('first', 'lastAdmin'), { name: 'name-first' });
    put('short', c.at + day - 1);
    remove('first', 'lastAdmin');
    put('long', c.at + day);
    remove('first', 'ok');
    remove('long', 'lastAdmin');
    remove('short', 'ok');
    c.wait(day);
    remove('long', 'ok');
    remove('operator', 'ok');
  },
);

t.test(
  'a task that cannot meet its deadline is rejected, but a repeated submit still returns the same task',
  async (t) => {
    const c = new Cluster();
    const soon = c.at + 100;
    for (const deadline of ['startDeadline', 'deadline'] as const) {
      t.match(c.one(submit('late', { [deadline]: c.at }), 'deadlineExceeded'), {
        taskId: 'late',
        deadline,
      });
      c.one(submit('late', { [deadline]: soon, delay: 100 }), 'deadlineExceeded');
      c.one(submit(deadline, { [deadline]: soon, delay: 99 }), 'submitted');
    }
    c.wait(100);
    for (const deadline of ['startDeadline', 'deadline'])
      t.match(c.one(submit(deadline, { [deadline]: soon, delay: 99 }), 'existing'), {
        state: 'failed',
      });
    t.equal(c.state.tasks.size, 0);
  },
);

t.test('a taken unique key and too many pauses have their own outcomes', async (t) => {
  const c = new Cluster();
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } as const;
  c.submit('a', { unique });
  c.one(submit('b', { unique }), 'uniqueConflict');
  const pauses = Array.from(
    { length: MAX_PAUSES + 1 },
    (_, at): Command => ({ type: 'pause', queue: `h${at}` }),
  );
  t.equal(c.apply(...pauses).at(-1)?.code, 'tooManyPauses');
});

t.test(
  'a caller limited to handlers cannot cancel a program, even one submitted in the same log entry',
  async (t) => {
    const program = submit('a', { run: { type: 'exec', argv: ['true'] } });
    const outcomes = new Cluster().apply(program, {
      type: 'cancel',
      taskId: taskId('a'),
      reason: '',
      handlersOnly: true,
    });
    t.match(outcomes, [{ code: 'submitted' }, { code: 'permissionDenied' }]);
  },
);

t.test('schedule commands have their own outcomes', async (t) => {
  const c = new Cluster();
  const id = scheduleId('nightly');
  c.one({ type: 'pauseSchedule', id }, 'scheduleNotFound');
  const schedule = {
    id,
    trigger: { type: 'once', at: c.at + 5 },
    overlap: 'allow',
    catchUp: 'latest',
    task: { ...BLANK_SPEC },
  } as const;
  const { revision } = c.one({ type: 'upsertSchedule', schedule, dueAt: c.at + 5 }, 'ok');
  const runs = [{ dueAt: c.at + 5, taskId: taskId('nightly:1') }];
  t.match(
    c
      .wait(5)
      .one(
        { type: 'runSchedule', id, revision, runs, missedRuns: 0, nextDueAt: null },
        'scheduleRun',
      ),
    { submitted: [{ id: 'nightly:1' }] },
  );
});

t.test('the tests have covered every outcome code', async (t) => {
  // Other files in this folder cover the excluded ones.
  const all: Record<
    Exclude<
      Outcome['code'],
      | 'nodeOwned'
      | 'credentialRevoked'
      | 'stateFull'
      | 'queueFull'
      | 'orderConflict'
      | 'serviceNotFound'
      | 'serviceConflict'
      | 'ownerConflict'
      | 'manifestRejected'
      | 'channelNotFound'
      | 'tooManyChannels'
      | 'secretNotFound'
      | 'secretUnset'
      | 'secretConflict'
      | 'volumeNotFound'
      | 'volumeConflict'
      | 'tooManyQueues'
      | 'tooManyGroupLimits'
      | 'haltNeedsOrder'
      | 'taskNotFinished'
      | 'taskNotPending'
      | 'outOfScope'
      | 'dependencyNotFound'
      | 'retryRejected'
      | 'signalRejected'
      | 'notSleeping'
    >,
    true
  > = {
    submitted: true,
    existing: true,
    taskConflict: true,
    deadlineExceeded: true,
    uniqueConflict: true,
    tooManyPauses: true,
    permissionDenied: true,
    registered: true,
    reported: true,
    sessionSuperseded: true,
    assigned: true,
    ok: true,
    taskNotFound: true,
    taskFinished: true,
    nodeNotFound: true,
    stale: true,
    scheduleNotFound: true,
    scheduleRun: true,
    lastAdmin: true,
    tokenNotFound: true,
    tokenNameConflict: true,
    tooManyTokens: true,
  };
  t.same([...Cluster.codes].filter((code) => code in all).sort(), Object.keys(all).sort());
});

t.test(
  'runAt: a task is neither placed nor assigned early, even after restarts, and a retry also waits for its backoff',
  async (t) => {
    const c = new Cluster();
    c.register('n', { capacity: { slots: 1 } });
    const runAt = c.at + 1000;
    c.submit('late', { runAt, maxAttempts: 2 });
    t.same(c.events, [], 'nothing to place');
    c.submit('past', { runAt: c.at - 1 });
    t.same(c.place(), { past: 'n' }, 'a time in the past causes no wait');
    c.report('past', 'succeeded');
    c.one(submit('late', { runAt, maxAttempts: 2 }), 'existing');
    c.one(submit('late', { runAt: runAt + 1, maxAttempts: 2 }), 'taskConflict');
    c.wait(999).one({ type: 'tick' }, 'ok');
    t.equal(nextDueMs(c.state), runAt, 'the leader knows when the task is due');
    t.same(c.place(), {});
    t.same(
      c.one(
        { type: 'assign', pairs: [{ taskId: taskId('late'), nodeId: nodeId('n') }] },
        'assigned',
      ).epochs,
      [0],
    );
    c.submit('younger');
    c.wait(1).one({ type: 'tick' }, 'ok');
    t.same(c.events, [{ type: 'placeable' }]);
    t.same(c.place(), { late: 'n' }, 'in submission order, as usual');
    c.report('late', 'failed');
    t.equal(nextDueMs(c.state), c.at + 1000, 'the end of its backoff');
  },
);
