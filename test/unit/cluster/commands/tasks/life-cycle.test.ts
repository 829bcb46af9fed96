/**
 * The life cycle of tasks. Each test runs on a leader, a follower and a replica that restarts after
 * every batch; see cluster/replicas.ts.
 *
 * `cluster.one(command, code)` applies a command and asserts the code of its outcome. `place()`
 * runs the scheduler, and returns the node of each task that it has assigned. `events` are those of
 * the latest batch, where `placeable` wakes the scheduler.
 *
 * Each assignment gets the next *epoch*, starting at 1, and the epoch 0 stands for a refusal. Each
 * registration of a node gets the next *session*. `reportAs(node, session, task, epoch, state)`
 * sends a report with any of these. `leader.take()` starts a write of the changed records, and
 * `leader.durable()` completes it.
 */

import { MAX_PAUSES } from '../../../../../src/cluster/commands/queues/pause.ts';
import { taskView, toAssignment } from '../../../../../src/cluster/queries/views.ts';
import { closePack } from '../../../../../src/cluster/state/tasks/finished.ts';
import { MAX_TOKENS, type Token } from '../../../../../src/model/access/credentials.ts';
import type { Command, Outcome, ReportItem } from '../../../../../src/model/command.ts';
import { epoch, nodeId, scheduleId, session, taskId } from '../../../../../src/model/ids.ts';
import { TASK_OPTIONS } from '../../../../../src/model/task.ts';
import { nextDueMs } from '../../../../../src/scheduler/timers.ts';
import {
  BLANK_SPEC,
  Cluster,
  item,
  readInline,
  submit,
} from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

const cancel = (id: string, reason = 'not needed any more'): Command => ({
  type: 'cancel',
  taskId: taskId(id),
  reason,
});
const listAttemptEnds = (cluster: Cluster, id: string) =>
  cluster
    .task(id)
    .status.attempts.map(({ epoch: attemptEpoch, nodeId: node, outcome }) => [
      attemptEpoch,
      node,
      outcome,
    ]);

t.test('a task is submitted, assigned, run and finished, and each step is visible', async (t) => {
  const cluster = new Cluster();
  t.same(cluster.submit('a'), { code: 'submitted', taskId: 'a', state: 'pending', revision: 1 });
  t.same(cluster.events, [{ type: 'placeable' }]);

  cluster.register('n', { capacity: { slots: 1 } });
  t.same(cluster.events, [{ type: 'nodeChanged', nodeId: 'n', session: 1 }, { type: 'placeable' }]);

  cluster.wait(5);
  t.same(cluster.place(), { a: 'n' });
  t.same(cluster.events, [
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
  t.same(cluster.node('n').used, { cpuMillis: 0, memoryMiB: 0, slots: 1 });
  t.same(JSON.parse(JSON.stringify(toAssignment(cluster.task('a'), readInline))), {
    taskId: 'a',
    epoch: 1,
    attempt: 1,
    run: { type: 'handler', name: 'work', input: null },
    timeout: 0,
    stopTimeout: 5000,
    maxAttempts: 3,
    logRetention: 0,
  });

  cluster.wait(5);
  t.equal(cluster.report('a', 'running'), 'accepted');
  t.same(cluster.events, [
    { type: 'started', taskId: 'a', epoch: 1, timeout: 0, stopTimeout: 5000 },
  ]);

  cluster.wait(5);
  t.equal(cluster.report('a', 'succeeded', { value: { rows: 3 } }), 'accepted');
  t.same(cluster.events, [
    {
      type: 'finished',
      kind: 'job',
      taskId: 'a',
      outcome: 'succeeded',
      handler: 'work',
      queue: 'work',
      group: '',
      nodeId: 'n',
      ranMs: 5,
    },
  ]);
  t.same(cluster.node('n').used, { cpuMillis: 0, memoryMiB: 0, slots: 0 });

  t.same(taskView(cluster.task('a'), readInline), {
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
      stdoutMasked: false,
      outputHasGap: false,
      outputOffset: 0,
      outputSegments: [],
      outputBase64: null,
      value: { rows: 3 },
      error: null,
      errors: [],
      nonRetryable: false,
    },
  });
  t.same(cluster.state.counts, {
    pending: 0,
    assigned: 0,
    running: 0,
    succeeded: 1,
    failed: 0,
    cancelled: 0,
  });
});

t.test('a fast handler reports only the end', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a');
  cluster.register('n');
  cluster.place();

  t.equal(cluster.report('a', 'succeeded'), 'accepted');
  t.equal(cluster.task('a').status.attempts[0]?.startedAt, null);
});

t.test(
  'progress is kept while the attempt runs, and a repeated report changes nothing',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a');
    cluster.register('n');
    cluster.place();
    const progress = (fraction: number | null, message: string | null): Command => ({
      type: 'report',
      nodeId: nodeId('n'),
      session: session(1),
      items: [
        { taskId: taskId('a'), epoch: epoch(1), state: 'running', progress: { fraction, message } },
      ],
    });

    cluster.one(progress(0.5, 'half'), 'reported');
    t.equal(cluster.stateOf('a'), 'running');
    t.same(cluster.task('a').status.progress, { fraction: 0.5, message: 'half' });

    const { revision } = cluster.task('a').status;
    cluster.one(progress(0.5, 'half'), 'reported');
    t.equal(cluster.report('a', 'running'), 'accepted');
    t.equal(cluster.task('a').status.revision, revision, 'repeating it changes nothing');

    cluster.one(progress(null, 'unsure'), 'reported');
    t.same(cluster.task('a').status.progress, { fraction: null, message: 'unsure' });
  },
);

t.test(
  'a repeated submit returns the same task, and a different task with its id is rejected',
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

    const cluster = new Cluster();
    cluster.submit('a', request);
    const checkResubmits = (state: string, where: string) => {
      const reordered = { ...request, run: { ...request.run, env: { A: '1', B: '2' } } };
      t.same(
        cluster.one(submit('a', reordered), 'existing'),
        { code: 'existing', taskId: 'a', state, revision: 1 },
        where,
      );
      for (const other of others)
        t.same(
          cluster.one(submit('a', { ...request, ...other }), 'taskConflict'),
          { code: 'taskConflict', taskId: 'a' },
          `${where}: ${JSON.stringify(other)}`,
        );
    };

    checkResubmits('pending', 'while alive');

    cluster.one(cancel('a'), 'ok');
    checkResubmits('cancelled', 'finished, not yet written down');

    cluster.leader.take();
    checkResubmits('cancelled', 'finished, being written');

    closePack(cluster.state.finished);
    cluster.leader.durable();
    t.equal(cluster.state.finished.unflushed.size, 0);
    checkResubmits('cancelled', 'finished, found in its record');
  },
);

t.test('handler input is compared as text, and a conflict says if only that differs', async (t) => {
  const cluster = new Cluster();
  const run = (input: unknown) => ({ run: { type: 'handler', name: 'x', input } as const });
  const input = JSON.parse('{"a":[1,{"b":null,"c":"d"}],"e":{"__proto__":1,"f":false}}');
  cluster.submit('a', run(input));

  t.equal(cluster.one(submit('a', run(input)), 'existing').state, 'pending');
  t.same(cluster.one(submit('a', { ...run(1), priority: 1 }), 'taskConflict'), {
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
    t.equal(cluster.one(submit('a', run(JSON.parse(other))), 'taskConflict').otherInputAt, 1);
  }
});

t.test('a key called __proto__ is a key like any other', async (t) => {
  const cluster = new Cluster();
  const run = (input: string) => ({
    run: { type: 'handler', name: 'x', input: JSON.parse(input) as unknown } as const,
  });
  cluster.submit('a', run('{"__proto__":{}}'));

  t.equal(cluster.one(submit('a', run('{"x":1}')), 'taskConflict').taskId, 'a');
  t.equal(cluster.one(submit('a', run('{"__proto__":{}}')), 'existing').taskId, 'a');
});

t.test('cancel ends a pending task at once', async (t) => {
  const cluster = new Cluster();
  t.same(cluster.one(cancel('a'), 'taskNotFound'), { code: 'taskNotFound', taskId: 'a' });

  cluster.submit('a');
  cluster.one(cancel('a'), 'ok');
  t.match(cluster.events, [{ type: 'finished', taskId: 'a' }]);
  t.equal(cluster.task('a').status.result?.error, 'not needed any more');
  t.equal(cluster.task('a').status.nodeId, null);
  t.same(cluster.one(cancel('a'), 'taskFinished'), {
    code: 'taskFinished',
    taskId: 'a',
    state: 'cancelled',
  });
});

t.test('cancel ends an assigned or running task through its worker', async (t) => {
  const cluster = new Cluster();
  for (const reportFirst of [false, true]) {
    const id = `running-${reportFirst}`;
    cluster.submit(id);
    cluster.register('n');
    cluster.place();
    if (reportFirst) cluster.report(id, 'running');

    cluster.one(cancel(id), 'ok');
    const attemptEpoch = cluster.task(id).status.epoch;
    t.same(cluster.events, [
      { type: 'stop', nodeId: 'n', taskId: id, epoch: attemptEpoch, reason: 'cancelled' },
    ]);
    t.equal(
      cluster.stateOf(id),
      reportFirst ? 'running' : 'assigned',
      'it ends only when its worker reports',
    );

    cluster.one(cancel(id), 'ok');
    t.same(cluster.events, [], 'a second cancel changes nothing');

    cluster.report(id, 'cancelled');
    t.equal(cluster.stateOf(id), 'cancelled');
    t.same(listAttemptEnds(cluster, id), [[attemptEpoch, 'n', 'cancelled']]);
    t.equal(cluster.task(id).status.attempts[0]?.reason, 'not needed any more');
  }
});

t.test(
  'an attempt that its worker returns does not count and causes no backoff, but uses up its epoch',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { maxAttempts: 2, backoff: { delay: 1000 } });
    cluster.register('n');

    // A task lists only its last 10 attempts, so 12 rounds push out the first one.
    for (let round = 1; round <= 12; round++) {
      t.same(cluster.place(), { a: 'n' });
      if (round % 2 === 0) cluster.report('a', 'running');
      t.equal(cluster.task('a').status.attempt, 1, 'still the first attempt');
      t.equal(cluster.report('a', 'released'), 'accepted');
      t.match(cluster.task('a').status, {
        state: 'pending',
        attempt: 0,
        backoffUntil: 0,
        nodeId: null,
        epoch: round,
      });
      t.equal(
        cluster.reportAs('n', cluster.node('n').session, 'a', round, 'released'),
        'accepted',
        'a repeated report',
      );
      t.equal(
        cluster.reportAs('n', cluster.node('n').session, 'a', round, 'succeeded'),
        'superseded',
      );
    }
    t.equal(
      cluster.reportAs('n', cluster.node('n').session, 'a', 1, 'released'),
      'superseded',
      'no longer in the attempt history',
    );

    t.same(cluster.place(), { a: 'n' });
    cluster.report('a', 'failed');
    t.match(
      cluster.task('a').status,
      { state: 'pending', attempt: 1, backoffUntil: cluster.state.nowMs + 1000 },
      'a failure counts as usual',
    );

    cluster.wait(1000).one({ type: 'tick' }, 'ok');
    t.same(cluster.place(), { a: 'n' });
    t.equal(cluster.task('a').status.attempt, 2);
    cluster.report('a', 'released');
    t.same(cluster.place(), { a: 'n' });
    cluster.report('a', 'failed');
    t.equal(cluster.stateOf('a'), 'failed');

    t.same(
      cluster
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
  const cases: [
    name: string,
    endAttempt: (cluster: Cluster) => void,
    taskState: string,
    attemptOutcome: string,
  ][] = [
    [
      'failed while it was stopped',
      (cluster) => void cluster.report('a', 'failed'),
      'cancelled',
      'failed',
    ],
    [
      'its timeout came first',
      (cluster) => void cluster.report('a', 'timedOut'),
      'cancelled',
      'timedOut',
    ],
    [
      'its worker returned it',
      (cluster) => void cluster.report('a', 'released'),
      'cancelled',
      'released',
    ],
    [
      'its work was done before the stop came',
      (cluster) => void cluster.report('a', 'succeeded', { value: 7 }),
      'succeeded',
      'succeeded',
    ],
    [
      'its node is lost',
      (cluster) =>
        void cluster.one(
          { type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'silent' },
          'ok',
        ),
      'cancelled',
      'lost',
    ],
    [
      'its node is removed',
      (cluster) => void cluster.one({ type: 'removeNode', nodeId: nodeId('n') }, 'ok'),
      'cancelled',
      'lost',
    ],
    [
      'its worker restarts',
      (cluster) => void cluster.register('n', { incarnation: 'second' }),
      'cancelled',
      'lost',
    ],
  ];

  for (const [name, endAttempt, state, end] of cases) {
    const cluster = new Cluster();
    cluster.submit('a');
    cluster.register('n');
    cluster.place();

    cluster.one(cancel('a', ''), 'ok');
    endAttempt(cluster);
    t.equal(cluster.stateOf('a'), state, name);
    t.equal(cluster.task('a').status.attempts[0]?.outcome, end, name);
    t.equal(cluster.task('a').status.attempts[0]?.reason, 'cancellation was requested', name);
  }
});

t.test(
  'a report that is not for the current attempt gets the right verdict and has no effect',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { backoff: { delay: 0 }, maxAttempts: 1000 });
    cluster.submit('b');
    cluster.register('m');
    cluster.register('n', { capacity: { slots: 0 } });
    t.same(cluster.place(), { a: 'm', b: 'm' });

    const verdictOf = (state: ReportItem['state'], attemptEpoch: number, node = 'm', id = 'a') =>
      cluster.reportAs(node, cluster.node(node).session, id, attemptEpoch, state);
    t.equal(verdictOf('running', 1, 'n'), 'unknown', 'the attempt of another node');
    t.equal(verdictOf('running', 3), 'unknown', 'an epoch that was never issued');
    t.equal(verdictOf('running', 2), 'unknown', 'the epoch of another task');
    t.equal(verdictOf('running', 1, 'm', 'nobody'), 'unknown', 'an unknown task');

    t.equal(verdictOf('failed', 1), 'accepted');
    t.equal(cluster.stateOf('a'), 'pending');
    t.equal(verdictOf('failed', 1), 'accepted', 'a report repeated because its answer was lost');
    t.equal(verdictOf('succeeded', 1), 'superseded', 'a result other than the accepted one');
    t.equal(verdictOf('running', 1), 'superseded', 'a late report for a finished attempt');
    t.equal(verdictOf('failed', 1, 'n'), 'unknown', 'the same report from another node');
    t.equal(cluster.task('a').status.attempt, 1, 'none of these counted as an attempt');

    cluster.place();
    t.equal(verdictOf('succeeded', 1), 'superseded', 'while the next attempt is on the same node');

    // Fail often enough to push the first attempt out of the 10 that a task lists.
    for (let tries = 2; tries <= 12; tries++) {
      t.equal(cluster.report('a', 'failed'), 'accepted');
      cluster.place();
    }
    t.equal(cluster.task('a').status.attempt, 13);
    t.equal(cluster.task('a').status.attempts.length, 10);
    t.equal(
      verdictOf('failed', 1),
      'superseded',
      'an attempt that is no longer in the history is superseded',
    );

    const last = cluster.task('a').status.epoch;
    t.equal(verdictOf('succeeded', last), 'accepted');
    const checkLateReports = (where: string): void => {
      t.equal(verdictOf('succeeded', last), 'accepted', `the accepted result again, ${where}`);
      t.equal(verdictOf('failed', last), 'superseded', where);
      t.equal(verdictOf('succeeded', last - 1), 'superseded', where);
      t.equal(verdictOf('succeeded', last, 'n'), 'unknown', where);
    };
    checkLateReports('in memory');
    cluster.leader.take();
    checkLateReports('being written');
    cluster.leader.durable();
    checkLateReports('in its record');
    t.equal(cluster.state.counts.succeeded, 1, 'completed once');
  },
);

t.test(
  'an attempt whose node was lost does not count when the node comes back with it',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { maxAttempts: 1 });
    cluster.register('n');
    cluster.place();

    cluster.one(
      { type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'silent' },
      'ok',
    );
    t.equal(cluster.stateOf('a'), 'failed');
    t.match(cluster.task('a').status.attempts[0], {
      outcome: 'lost',
      reason: 'node n was lost: silent',
    });
    t.match(
      cluster.task('a').status.result,
      { error: 'node n was lost: silent', exitCode: null },
      'an unsuccessful task has an error',
    );

    const { session: newSession, keep } = cluster.register('n', { held: [['a', 1]] });
    t.same(keep, []);
    t.equal(cluster.reportAs('n', newSession, 'a', 1, 'succeeded'), 'superseded');
    t.equal(cluster.stateOf('a'), 'failed');
  },
);

t.test('every unsuccessful task has an error, even if no result was reported', async (t) => {
  const cluster = new Cluster();
  const timed = { timeout: 10, maxAttempts: 1 };
  cluster.apply(
    submit('timed', timed),
    submit('silent', { maxAttempts: 1 }),
    submit('stopped'),
    submit('waits'),
    submit('unwanted'),
  );
  cluster.register('n', { capacity: { slots: 3 } });
  cluster.place();
  for (const id of ['timed', 'silent', 'stopped']) cluster.report(id, 'running');

  cluster.report('timed', 'timedOut');
  cluster.report('silent', 'failed');
  cluster.one({ type: 'cancel', taskId: taskId('stopped'), reason: 'too dear' }, 'ok');
  cluster.report('stopped', 'cancelled');
  cluster.one({ type: 'cancel', taskId: taskId('waits'), reason: '' }, 'ok');
  cluster.one({ type: 'cancel', taskId: taskId('unwanted'), reason: 'not needed' }, 'ok');

  t.strictSame(
    ['timed', 'silent', 'stopped', 'waits', 'unwanted'].map((id) => [
      cluster.stateOf(id),
      cluster.task(id).status.result?.error,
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
  const cluster = new Cluster();
  cluster.submit('a', { maxAttempts: 5 });
  cluster.register('n');
  cluster.place();

  cluster.report('a', 'failed', { error: 'invalid input', nonRetryable: true });
  t.match(cluster.task('a').status, {
    state: 'failed',
    attempt: 1,
    result: { error: 'invalid input' },
  });
});

t.test('reports count only with the current session of a node that is not lost', async (t) => {
  const cluster = new Cluster();
  cluster.submit('a');
  const reportSuccess = (ofSession: number): Command => ({
    type: 'report',
    nodeId: nodeId('n'),
    session: session(ofSession),
    items: [item('a', 1, 'succeeded')],
  });
  t.same(cluster.one(reportSuccess(1), 'nodeNotFound'), { code: 'nodeNotFound', nodeId: 'n' });

  cluster.register('n');
  cluster.place();
  cluster.register('n', { held: [['a', 1]] });
  t.same(cluster.one(reportSuccess(1), 'sessionSuperseded'), {
    code: 'sessionSuperseded',
    nodeId: 'n',
  });
  t.equal(cluster.stateOf('a'), 'assigned');

  cluster.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: session(2), reason: 'silent' },
    'ok',
  );
  cluster.one(reportSuccess(2), 'sessionSuperseded');
  t.equal(cluster.stateOf('a'), 'pending', 'a lost node must register before it can report');
});

t.test(
  'the backoff after attempt n is min(backoff x 2^(n-1), max), and never less than the first backoff',
  async (t) => {
    const table: [delay: number, maxDelay: number, expectedWaits: number[]][] = [
      [1000, 60_000, [1000, 2000, 4000, 8000, 16_000, 32_000, 60_000, 60_000]],
      [0, 60_000, [0, 0, 0]],
      [500, 100, [500, 500]],
      [7, 0, [7, 7]],
      [1, 86_400_000, [1, 2, 4]],
    ];
    for (const [backoffMs, backoffMaxMs, waits] of table) {
      for (const end of ['failed', 'timedOut', 'cancelled'] as const) {
        const cluster = new Cluster();
        cluster.register('n');
        cluster.submit('a', {
          backoff: { delay: backoffMs, maxDelay: backoffMaxMs },
          maxAttempts: waits.length + 1,
        });

        for (const wait of waits) {
          t.same(cluster.place(), { a: 'n' });
          cluster.report('a', end);
          t.equal(
            cluster.task('a').status.backoffUntil,
            wait === 0 ? 0 : cluster.at + wait,
            `${backoffMs}..${backoffMaxMs} after ${end}`,
          );
          t.equal(cluster.task('a').status.nodeId, null);
          if (wait === 0) continue;

          t.same(cluster.wait(wait - 1).place(), {}, 'not a millisecond before');
          t.same(
            cluster.one(
              { type: 'assign', pairs: [{ taskId: taskId('a'), nodeId: nodeId('n') }] },
              'assigned',
            ).epochs,
            [0],
            'an explicit assign is refused too',
          );
          cluster.wait(1).one({ type: 'tick' }, 'ok');
          t.same(cluster.events, [{ type: 'placeable' }]);
        }

        cluster.place();
        cluster.report('a', end, { error: 'broken' });
        t.equal(cluster.stateOf('a'), 'failed', 'no attempts left');
        t.equal(cluster.task('a').status.result?.error, 'broken');
        t.equal(cluster.task('a').status.attempts.at(-1)?.reason, 'broken');
      }
    }
  },
);

t.test('the backoff stays at its maximum, and only the latest attempts are kept', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', {
    backoff: { delay: 86_400_000, maxDelay: 86_400_000 },
    maxAttempts: 1000,
  });
  for (let attempt = 1; attempt < 40; attempt++) {
    cluster.place();
    cluster.report('a', 'failed', { exitCode: attempt });
    t.equal(cluster.task('a').status.backoffUntil, cluster.at + 86_400_000);
    cluster.wait(86_400_000).one({ type: 'tick' }, 'ok');
  }

  t.same(
    cluster
      .task('a')
      .status.attempts.map(({ reason }) => reason)
      .slice(0, 2),
    // The last 10 of the 39 attempts are kept.
    ['exit code 30', 'exit code 31'],
  );
});

t.test(
  'a lost attempt is retried at once, but a second loss in a row causes a backoff',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { maxAttempts: 2, maxLostAttempts: 3, backoff: { delay: 100 } });
    const loseAndExpect = (expected: { state: string; attempt: number; waitMs: number }): void => {
      const { state, attempt, waitMs } = expected;
      const { session: currentSession } = cluster.register('n');
      t.same(cluster.place(), { a: 'n' });
      cluster.one(
        { type: 'loseNode', nodeId: nodeId('n'), session: currentSession, reason: 'silent' },
        'ok',
      );
      t.equal(cluster.stateOf('a'), state);
      t.equal(cluster.task('a').status.attempt, attempt);
      t.equal(cluster.task('a').status.backoffUntil, waitMs === 0 ? 0 : cluster.at + waitMs);
      cluster.wait(waitMs).one({ type: 'tick' }, 'ok');
    };

    loseAndExpect({ state: 'pending', attempt: 1, waitMs: 0 });
    loseAndExpect({ state: 'pending', attempt: 2, waitMs: 200 });

    cluster.register('n');
    cluster.place();
    cluster.report('a', 'failed');
    cluster.wait(400).one({ type: 'tick' }, 'ok');

    // The failure has ended the run of losses. The fourth loss in all exceeds `maxLostAttempts`.
    loseAndExpect({ state: 'pending', attempt: 4, waitMs: 0 });
    loseAndExpect({ state: 'failed', attempt: 5, waitMs: 0 });
  },
);

t.test(
  'two workers competing for one node do not quickly use up the attempts of its tasks',
  async (t) => {
    const cluster = new Cluster();
    cluster.submit('a', { maxAttempts: 4, backoff: { delay: 1000 } });

    for (let at = 0; at < 50; at++) {
      cluster.wait(10).register('n', { incarnation: at % 2 === 0 ? 'one' : 'two' });
      cluster.place();
    }

    t.match(cluster.task('a').status, {
      state: 'pending',
      attempt: 2,
      attempts: [{ reason: 'the worker was restarted' }, { reason: 'the worker was restarted' }],
    });
    t.ok(cluster.task('a').status.backoffUntil > cluster.at, 'it waits out the flapping');
  },
);

t.test('a requeued task keeps its age, and is placed before tasks submitted later', async (t) => {
  const cluster = new Cluster();
  for (const id of ['a', 'b', 'c', 'd']) cluster.submit(id, { backoff: { delay: 10 } });
  cluster.submit('urgent', { priority: 1 });
  cluster.register('n', { capacity: { slots: 3 } });
  t.same(Object.keys(cluster.place()), ['urgent', 'a', 'b']);

  cluster.report('b', 'failed');
  cluster.report('a', 'failed');
  t.same(Object.keys(cluster.place()), ['c', 'd'], 'tasks in backoff do not block others');

  cluster.one(
    { type: 'loseNode', nodeId: nodeId('n'), session: session(1), reason: 'silent' },
    'ok',
  );
  cluster.wait(10).submit('e');
  cluster.register('n', { capacity: { slots: 100 } });
  t.same(Object.keys(cluster.place()), ['urgent', 'a', 'b', 'c', 'd', 'e']);
});

t.test('a timeout stops the attempt it was meant for, and no other', async (t) => {
  const cluster = new Cluster();
  const timeOut = (id: string, ofEpoch: number): Command => ({
    type: 'timeoutAttempt',
    taskId: taskId(id),
    epoch: epoch(ofEpoch),
  });
  cluster.one(timeOut('a', 1), 'stale');

  cluster.submit('a', { timeout: 50, backoff: { delay: 0 }, maxAttempts: 2 });
  cluster.submit('endless');
  cluster.one(timeOut('a', 0), 'stale');

  cluster.register('n');
  cluster.place();
  cluster.report('a', 'running');
  // Epoch 1 belongs to `a`, and epoch 2 to `endless`, which has no timeout.
  cluster.one(timeOut('endless', 2), 'stale');
  cluster.one(timeOut('a', 2), 'stale');

  cluster.one(timeOut('a', 1), 'ok');
  t.same(cluster.events, [{ type: 'stop', nodeId: 'n', taskId: 'a', epoch: 1, reason: 'timeout' }]);

  cluster.report('a', 'timedOut');
  cluster.one(timeOut('a', 1), 'stale');

  cluster.place();
  cluster.one(timeOut('a', 1), 'stale');
  cluster.one(timeOut('a', 3), 'ok');
  t.equal(cluster.task('a').status.stuckAt, cluster.at);
});

t.test(
  'an assign is checked again when applied: a pair that no longer fits gets epoch 0, and the others succeed',
  async (t) => {
    const cluster = new Cluster();
    for (const id of ['a', 'b', 'c', 'd']) cluster.submit(id);
    cluster.submit('wide', { resources: { slots: 3 } });
    cluster.submit('picky', { constraints: [{ label: 'gpu', operator: 'exists' }] });
    cluster.register('n', { capacity: { slots: 2 } });
    cluster.register('drained');
    cluster.register('lost');
    cluster.one({ type: 'setDraining', nodeId: nodeId('drained'), draining: true }, 'ok');
    cluster.one(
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
    const { epochs } = cluster.one(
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
    const cluster = new Cluster();
    const purge = (upTo: number): Command => ({ type: 'purge', upTo });
    for (const id of ['alive', 'fresh', 'written', 'underway']) cluster.submit(id);

    // The three tasks finish as numbers 1 to 3. Their names say how far their records have got.
    cluster.one(cancel('written'), 'ok');
    cluster.leader.take();
    cluster.leader.durable();
    cluster.one(cancel('underway'), 'ok');
    cluster.leader.take();
    cluster.one(cancel('fresh'), 'ok');
    t.equal(cluster.state.counts.cancelled, 3);

    cluster.one(purge(1), 'ok');
    t.equal(cluster.state.counts.cancelled, 2, 'the oldest only');
    cluster.one(cancel('written'), 'taskNotFound');
    cluster.one(cancel('underway'), 'taskFinished');

    cluster.one(purge(1), 'ok');
    t.equal(cluster.state.counts.cancelled, 2, 'once');

    cluster.one(purge(99), 'ok');
    t.equal(cluster.state.counts.cancelled, 0);
    t.equal(cluster.stateOf('alive'), 'pending');

    cluster.leader.durable();
    // The reused ids finish as numbers 4 to 6, and share one record, or "pack".
    for (const id of ['fresh', 'written', 'underway']) {
      cluster.one(cancel(id), 'taskNotFound');
      cluster.submit(id, { priority: 9 });
      cluster.one(cancel(id), 'ok');
    }
    cluster.leader.restart();
    t.equal(cluster.state.counts.cancelled, 3, 'tasks that finish later are not affected');
    t.equal(cluster.task('fresh').options.priority, 9);

    cluster.one(purge(5), 'ok');
    cluster.leader.restart();
    t.equal(cluster.state.counts.cancelled, 1, 'a task in a partly forgotten pack');
    cluster.one(cancel('written'), 'taskNotFound');
    t.equal(cluster.task('underway').options.priority, 9);

    cluster.one(purge(6), 'ok');
    cluster.leader.restart();
    t.same(
      [...cluster.leader.records.keys()].filter((key) => /^f/.test(key)),
      [],
      'the records are gone',
    );
  },
);

t.test('time never runs backwards', async (t) => {
  const cluster = new Cluster();
  cluster.register('n');
  cluster.submit('a', { backoff: { delay: 100 } });
  cluster.place();
  cluster.report('a', 'failed');
  cluster.wait(200).one({ type: 'tick' }, 'ok');

  cluster.wait(-1000).submit('b');
  t.equal(cluster.task('b').submitted.at, 1_000_200);
  t.same(Object.keys(cluster.place()), ['a', 'b'], 'an expired backoff stays expired');
});

t.test(
  'tokens: names are unique, their number is limited, and expired ones make room',
  async (t) => {
    const cluster = new Cluster();
    const put = (id: string, more: Partial<Token> = {}): Command => ({
      type: 'putToken',
      token: {
        id,
        name: `name-${id}`,
        role: 'read',
        hash: `hash-${id}`,
        createdAt: cluster.at,
        expiresAt: null,
        ...more,
      },
    });

    cluster.one(put('a'), 'ok');
    cluster.one(put('a'), 'ok');
    cluster.one(put('b', { name: 'name-a' }), 'tokenNameConflict');

    cluster.one(put('short', { expiresAt: cluster.at + 1 }), 'ok');
    for (let n = cluster.state.access.tokens.size; n < MAX_TOKENS; n += 1)
      cluster.one(put(`t${n}`), 'ok');
    cluster.one(put('c'), 'tooManyTokens');
    cluster.wait(1).one(put('c'), 'ok');

    cluster.one({ type: 'removeToken', id: 'a' }, 'ok');
    cluster.one({ type: 'removeToken', id: 'a' }, 'tokenNotFound');

    const before = [...cluster.state.access.tokens];
    cluster.leader.restart();
    t.same([...cluster.state.access.tokens], before, 'a restart changes nothing');
  },
);

t.test(
  'the last admin token cannot be revoked; one that expires within a day replaces it only if it lasts as long',
  async (t) => {
    const cluster = new Cluster();
    const day = 86_400_000;
    const put = (id: string, expiresAt: number | null, role: Token['role'] = 'admin') =>
      cluster.one(
        {
          type: 'putToken',
          token: { id, name: `name-${id}`, role, hash: '', createdAt: cluster.at, expiresAt },
        },
        'ok',
      );
    const remove = (id: string, code: Outcome['code']) =>
      cluster.one({ type: 'removeToken', id }, code);

    put('first', null);
    put('operator', null, 'operate');
    t.match(remove('first', 'lastAdmin'), { name: 'name-first' });

    put('short', cluster.at + day - 1);
    remove('first', 'lastAdmin');

    put('long', cluster.at + day);
    remove('first', 'ok');
    remove('long', 'lastAdmin');
    remove('short', 'ok');

    cluster.wait(day);
    remove('long', 'ok');
    remove('operator', 'ok');
  },
);

t.test(
  'a task that cannot meet its deadline is rejected, but a repeated submit still returns the same task',
  async (t) => {
    const cluster = new Cluster();
    const soon = cluster.at + 100;
    for (const deadline of ['startDeadline', 'deadline'] as const) {
      t.match(cluster.one(submit('late', { [deadline]: cluster.at }), 'deadlineExceeded'), {
        taskId: 'late',
        deadline,
      });
      cluster.one(submit('late', { [deadline]: soon, delay: 100 }), 'deadlineExceeded');
      cluster.one(submit(deadline, { [deadline]: soon, delay: 99 }), 'submitted');
    }

    cluster.wait(100);
    for (const deadline of ['startDeadline', 'deadline'])
      t.match(cluster.one(submit(deadline, { [deadline]: soon, delay: 99 }), 'existing'), {
        state: 'failed',
      });
    t.equal(cluster.state.tasks.size, 0);
  },
);

t.test('a taken unique key has its own outcome', async () => {
  const cluster = new Cluster();
  const unique = { key: 'k', ttl: 0, maxWait: 0, onConflict: 'reject' } as const;
  cluster.submit('a', { unique });
  cluster.one(submit('b', { unique }), 'uniqueConflict');
});

t.test('too many pauses have their own outcome', async (t) => {
  const cluster = new Cluster();
  const pauses = Array.from(
    { length: MAX_PAUSES + 1 },
    (_, at): Command => ({ type: 'pause', queue: `h${at}` }),
  );
  t.equal(cluster.apply(...pauses).at(-1)?.code, 'tooManyPauses');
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
  const cluster = new Cluster();
  const id = scheduleId('nightly');
  cluster.one({ type: 'pauseSchedule', id }, 'scheduleNotFound');

  const schedule = {
    id,
    trigger: { type: 'once', at: cluster.at + 5 },
    overlap: 'allow',
    catchUp: 'latest',
    task: { ...BLANK_SPEC },
  } as const;
  const { revision } = cluster.one(
    { type: 'upsertSchedule', schedule, dueAt: cluster.at + 5 },
    'ok',
  );

  const runs = [{ dueAt: cluster.at + 5, taskId: taskId('nightly:1') }];
  t.match(
    cluster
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
      | 'deploymentConflict'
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
      | 'invalidLimiter'
      | 'taskNotFinished'
      | 'taskNotPending'
      | 'outOfScope'
      | 'dependencyNotFound'
      | 'retryRejected'
      | 'retryDenied'
      | 'signalRejected'
      | 'notSleeping'
      | 'tooManyPausedGroups'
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
  // `Cluster.codes` has collected the outcome codes of all the tests above.
  t.same([...Cluster.codes].filter((code) => code in all).sort(), Object.keys(all).sort());
});

t.test(
  'runAt: a task is neither placed nor assigned early, even after restarts, and a retry also waits for its backoff',
  async (t) => {
    const cluster = new Cluster();
    cluster.register('n', { capacity: { slots: 1 } });
    const runAt = cluster.at + 1000;
    cluster.submit('late', { runAt, maxAttempts: 2 });
    t.same(cluster.events, [], 'nothing to place');

    cluster.submit('past', { runAt: cluster.at - 1 });
    t.same(cluster.place(), { past: 'n' }, 'a time in the past causes no wait');
    cluster.report('past', 'succeeded');

    cluster.one(submit('late', { runAt, maxAttempts: 2 }), 'existing');
    cluster.one(submit('late', { runAt: runAt + 1, maxAttempts: 2 }), 'taskConflict');

    cluster.wait(999).one({ type: 'tick' }, 'ok');
    t.equal(nextDueMs(cluster.state), runAt, 'the leader knows when the task is due');
    t.same(cluster.place(), {});
    t.same(
      cluster.one(
        { type: 'assign', pairs: [{ taskId: taskId('late'), nodeId: nodeId('n') }] },
        'assigned',
      ).epochs,
      [0],
    );

    cluster.submit('younger');
    cluster.wait(1).one({ type: 'tick' }, 'ok');
    t.same(cluster.events, [{ type: 'placeable' }]);
    t.same(cluster.place(), { late: 'n' }, 'in submission order, as usual');

    cluster.report('late', 'failed');
    t.equal(nextDueMs(cluster.state), cluster.at + 1000, 'the end of its backoff');
  },
);
