/**
 * Submitting, reading, cancelling, retrying and forgetting tasks through the API handlers.
 * Uses virtual time.
 *
 * The test plays the workers: `sim.report` sends a report, or without items a heartbeat. An *epoch*
 * is the number that identifies an attempt, and rises with each assignment. `sim.checkAll` checks
 * the invariants of the state.
 */

import type { LogIndex } from '../../../../../../raft/ids.ts';
import t from '../../../../../support/exact-tap.ts';
import { readLoggedCommands } from '../../../../../support/manager/logged-commands.ts';
import {
  running,
  succeeded,
  VirtualCluster,
} from '../../../../../support/manager/virtual-cluster.ts';

t.test(
  'one manager: a task is submitted, assigned over the stream, reported, and read back',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const { session, heartbeatMs, leaseMs, managers } = await sim.wait(sim.register(leader, 'n1'));
    t.same([heartbeatMs, leaseMs, managers], [1500, 6000, ['http://m1']]);

    const reader = await sim.watch(leader, 'n1', session);
    void reader.drain();
    await sim.until(() => reader.lines.length === 1, 'the first line');
    t.match(
      reader.lines[0],
      { type: 'set', term: 1, assignments: [], stop: [] },
      'the stream starts with the full set',
    );

    // A client submits the task, and the worker gets the assignment.
    const submitted = await sim.wait(sim.submit(leader, { id: 'a' }));
    t.match(submitted, { id: 'a', state: 'pending', existing: false, error: null });
    const repeatedSubmit = await sim.wait(sim.submit(leader, { id: 'a' }));
    t.match(
      repeatedSubmit,
      { id: 'a', existing: true, revision: submitted.revision },
      'a repeated submit returns the same task',
    );
    t.equal(await sim.codeOf(sim.submit(leader, { id: 'a', priority: 3 })), 'taskConflict');

    await sim.until(() => reader.ofType('change').length > 0, 'an assignment');
    const start = reader.ofType('change')[0]?.start[0];
    t.match(start, {
      taskId: 'a',
      attempt: 1,
      run: { type: 'handler', name: 'work', input: null },
    });

    // The worker reports the start. Each item of a report gets its own verdict.
    const epoch = start?.epoch as number;
    const report = await sim.wait(
      sim.report(leader, 'n1', session, [running('a', epoch), succeeded('zzz', 7)]),
    );
    t.same(report.verdicts, ['accepted', 'unknown']);
    const started = await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } }));
    t.equal(started.state, 'running');

    // The task finishes while a client waits for it.
    const longPoll = sim.call(leader, 'getTask', { params: { id: 'a' }, query: { wait: 30_000 } });
    await sim.elapse(100);
    await sim.wait(sim.report(leader, 'n1', session, [succeeded('a', epoch, { x: 1 })]));
    t.match(
      await sim.wait(longPoll, 100),
      { state: 'succeeded', result: { value: { x: 1 } } },
      'the long poll ends when the task finishes',
    );

    const repeatedReport = await sim.wait(
      sim.report(leader, 'n1', session, [succeeded('a', epoch, { x: 1 })]),
    );
    t.same(repeatedReport.verdicts, ['accepted'], 'a repeated report is accepted again');

    t.match(await sim.wait(sim.call(leader, 'getCluster', {})), {
      role: 'leader',
      tasks: { succeeded: 1, pending: 0 },
      nodes: { ready: 1 },
      managers: [{ serverId: 1 }],
    });
    t.equal(
      await sim.codeOf(sim.call(leader, 'getTask', { params: { id: 'none' } })),
      'taskNotFound',
    );
    sim.checkAll();

    // The manager stops, and starts again.
    await sim.wait(leader.replica.stop());
    t.same(reader.lines.at(-1), { type: 'end', reason: 'shuttingDown', leader: null });
    t.equal(await sim.codeOf(sim.submit(leader)), 'shuttingDown');

    sim.crash(leader);
    await sim.wait(sim.boot(leader));
    await sim.until(() => sim.leading !== null, 'it leads again');
    const afterRestart = await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } }));
    t.match(afterRestart, { state: 'succeeded', epoch }, 'it survives a restart');
    t.equal(leader.replica.stats.entriesApplied, 0, 'a clean stop leaves nothing to replay');
  },
);

t.test('result fields that a report omits default to null, empty or false', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1'));
  const cases: [id: string, reported: unknown, expected: object][] = [
    ['bare', undefined, {}],
    ['empty', {}, {}],
    ['output', { output: 'x' }, { output: 'x' }],
    ['code', { exitCode: 3, outputTruncated: true }, { exitCode: 3, outputTruncated: true }],
    [
      'rest',
      { signal: 'SIGTERM', value: false, error: '' },
      { signal: 'SIGTERM', value: false, error: '' },
    ],
  ];

  for (const [id] of cases) await sim.wait(sim.submit(leader, { id }));
  await sim.until(
    () =>
      cases.every(
        ([id]) => leader.replica.state.tasks.get(id as never)?.status.state === 'assigned',
      ),
    'assigned',
  );

  const items = cases.map(([taskId, result]) => ({
    taskId,
    epoch: leader.replica.state.tasks.get(taskId as never)?.status.epoch,
    state: 'succeeded',
    ...(result === undefined ? {} : { result }),
  }));
  const report = await sim.wait(sim.report(leader, 'n1', session, items));
  t.ok(report.verdicts.every((verdict) => verdict === 'accepted'));

  for (const [id, , expected] of cases) {
    const { result } = await sim.wait(sim.call(leader, 'getTask', { params: { id } }));
    t.same(
      result,
      {
        exitCode: null,
        signal: null,
        output: '',
        outputTruncated: false,
        stdoutMasked: false,
        outputHasGap: false,
        outputOffset: 0,
        outputSegments: [],
        outputBase64: null,
        value: null,
        error: null,
        errors: [],
        nonRetryable: false,
        ...expected,
      },
      id,
    );
  }
});

t.test(
  'a value that the log cannot hold is dropped from the result with a note, and the task still finishes',
  async (t) => {
    const sim = await VirtualCluster.open({ limits: { maxTaskBytes: 1000 } });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1'));
    const deep = nest(65);
    const cases: [id: string, reported: object, expected: object][] = [
      ['fits', { value: 'x'.repeat(900) }, { value: 'x'.repeat(900), error: null }],
      ['digits', { value: new Array(400).fill(1) }, { value: new Array(400).fill(1), error: null }],
      [
        'large',
        { value: 'x'.repeat(1001), output: 'kept' },
        {
          value: null,
          output: 'kept',
          error: /value of this result was dropped: it is larger than 1000 bytes/,
        },
      ],
      ['deep', { value: deep }, { value: null, error: /dropped: it nests deeper than 64 levels/ }],
      [
        'number',
        { value: [Number.POSITIVE_INFINITY] },
        { value: null, error: /dropped: it .*a number too large for JSON/ },
      ],
      ['own', { value: deep, error: 'its own' }, { value: null, error: 'its own' }],
    ];

    for (const [id] of cases) await sim.wait(sim.submit(leader, { id }));
    const getEpoch = (id: string) => leader.replica.state.tasks.get(id as never)?.status.epoch;
    await sim.until(
      () =>
        cases.every(
          ([id]) => leader.replica.state.tasks.get(id as never)?.status.state === 'assigned',
        ),
      'assigned',
    );

    const items = cases.map(([taskId, result]) => ({
      taskId,
      epoch: getEpoch(taskId),
      state: 'succeeded',
      result,
    }));
    await sim.wait(sim.report(leader, 'n1', session, items));

    for (const [id, , result] of cases)
      t.match(
        await sim.wait(sim.call(leader, 'getTask', { params: { id } })),
        { state: 'succeeded', result },
        id,
      );
    sim.checkAll();
  },
);

t.test('concurrent proposals share entries and writes and keep their order', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  const before = leader.replica.stats;
  const { lastIndex } = leader.replica.status();

  const single = Array.from({ length: 500 }, (_, index) => sim.submit(leader, { id: `s${index}` }));
  const results = await sim.wait(Promise.all(single));

  const after = leader.replica.stats;
  const batches = leader.replica.status().lastIndex - lastIndex;
  const writes = after.storage.writes - before.storage.writes;
  t.ok(batches <= 3, `500 submits in ${batches} blocks`);
  t.ok(writes <= 4, `and ${writes} writes`);

  t.ok(results.every((result, index) => result.id === `s${index}`));

  // `queuedSeq` numbers the tasks in the order in which their submits were applied.
  const seqs = results.map(({ id }) => leader.replica.state.tasks.get(id as never)?.queuedSeq ?? 0);
  t.ok(
    seqs.every((seq, index) => index === 0 || seq > (seqs[index - 1] as number)),
    'the log keeps the order of arrival',
  );
});

t.test('each task of a batch is accepted or rejected by itself', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  await sim.wait(sim.submit(leader, { id: 's0' }));

  // An input may nest 64 levels deep, and a task may take 1 MiB.
  const body = [
    { id: 'm1', run: { type: 'handler', name: 'x' } },
    { id: 's0', run: { type: 'exec', argv: ['true'] } },
    { run: { type: 'handler', name: 'x' } },
    { id: 'deep', run: { type: 'handler', name: 'x', input: nest(65) } },
    { id: 'infinite', run: { type: 'handler', name: 'x', input: [JSON.parse('1e999')] } },
    { id: 'large', run: { type: 'handler', name: 'x', input: 'x'.repeat(1 << 20) } },
    { id: 'm1', run: { type: 'handler', name: 'x' } },
    { id: 'fine', run: { type: 'handler', name: 'x', input: nest(64) } },
    {
      id: 'proto',
      run: JSON.parse(
        '{"type":"handler","name":"x","input":{"__proto__":{"polluted":true},"constructor":1}}',
      ),
    },
  ];
  const response = (await sim.wait(sim.call(leader, 'submitTasks', { body }))) as {
    results: { id: string; existing: boolean; error: { code: string } | null }[];
  };

  t.same(
    response.results.map(({ error }) => error?.code ?? 'ok'),
    [
      'ok',
      'taskConflict',
      'ok',
      'invalidRequest',
      'invalidRequest',
      'bodyTooLarge',
      'ok',
      'ok',
      'ok',
    ],
  );
  t.equal(response.results[6]?.existing, true);
  t.match(response.results[2]?.id, /^[0-9a-f]{8}-[0-9a-f]{4}-7/, 'a generated id is a UUID v7');

  // A single submit has the same limits.
  t.equal(
    await sim.codeOf(sim.submit(leader, { run: { type: 'handler', name: 'x', input: nest(65) } })),
    'invalidRequest',
  );
  t.equal(
    await sim.codeOf(
      sim.submit(leader, {
        run: { type: 'handler', name: 'x', input: '\u0001'.repeat(400_000) },
      }),
    ),
    'bodyTooLarge',
    'escapes count towards the size',
  );

  const view = await sim.wait(
    sim.call(sim.followers[0] as never, 'getTask', { params: { id: 'proto' } }),
  );
  t.equal(
    JSON.stringify(view.run),
    '{"type":"handler","name":"x","input":{"__proto__":{"polluted":true},"constructor":1}}',
    '__proto__ is an ordinary key',
  );
  t.equal(({} as { polluted?: boolean }).polluted, undefined);
});

t.test('a batch of 10,000 tasks gets one response, in the order of the request', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;

  const many = (await sim.wait(
    sim.call(leader, 'submitTasks', {
      body: Array.from({ length: 10_000 }, (_, index) => ({
        id: `k${index}`,
        run: { type: 'handler', name: 'x' },
      })),
    }),
  )) as { results: { id: string; error: unknown }[] };
  t.ok(
    many.results.length === 10_000 &&
      many.results.every((result, index) => result.id === `k${index}` && result.error === null),
  );
});

t.test(
  'a cluster that is being bootstrapped accepts no work until it has three voters',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { members } = sim.leader.replica;
    /** Pretends that the log entry at `index` has set how many voters the cluster waits for. */
    const setMinVoters = (index: number, minVoters: number): void => {
      members.learn({
        index: index as LogIndex,
        text: JSON.stringify({ ...members.book, minVoters }),
      });
    };

    setMinVoters(1, 3);
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'a' })), 'notBootstrapped');
    t.equal(await sim.codeOf(sim.register(sim.leader, 'n1')), 'notBootstrapped');
    t.equal(sim.leader.replica.state.tasks.size, 0);
    t.match((await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts, [
      { code: 'bootstrapping', text: /bootstrapping.*until 3 managers have joined as voters/ },
    ]);

    setMinVoters(2, 0);
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'a' })), 'ok');
  },
);

t.test(
  'a task that could never run is rejected on submit, and the error names the field',
  async (t) => {
    const sim = await VirtualCluster.open();
    const exec = (more: object) => ({ run: { type: 'exec', argv: ['true'], ...more } });
    const handler = { run: { type: 'handler', name: 'x' } };
    const cases: [request: object, error: RegExp | null][] = [
      [exec({ argv: [''] }), /run\.argv\[0\]: it is empty/],
      [exec({ argv: ['a', 'b\0c'] }), /run\.argv\[1\]: it contains a NUL/],
      [exec({ cwd: '/tmp\0' }), /run\.cwd: it contains a NUL/],
      [exec({ env: { A: 'fine', B: '\0' } }), /run\.env\.B: it contains a NUL/],
      [exec({ argv: ['printf', '', '%s\n'], env: { A: '' } }), null],
      [
        {
          ...handler,
          constraints: [
            { label: 'a', operator: 'exists' },
            { label: 'zone', operator: 'in' },
          ],
        },
        /constraints\[1\]\.values: it is missing or empty: in compares/,
      ],
      [
        { ...handler, constraints: [{ label: 'zone', operator: 'notIn', values: [] }] },
        /constraints\[0\]\.values: it is missing or empty: notIn/,
      ],
      [{ ...handler, constraints: [{ label: 'zone', operator: 'notExists' }] }, null],
      [
        { ...handler, runAt: 1_790_000_000 },
        /runAt: 1790000000 is not a valid time: give milliseconds since 1970 \(seconds are too few\)/,
      ],
      ...[
        '2026-12-24T18:00:00',
        '2026-12-24',
        'tomorrow',
        '',
        '2026-02-30T00:00:00Z',
        '2026-12-24T25:00:00Z',
        '1969-12-24T18:00:00Z',
      ].map((runAt): [object, RegExp] => [
        { ...handler, runAt },
        /runAt: .* or a time with its offset/,
      ]),
      [
        { ...handler, delay: '90' },
        /delay: "90" is not a valid duration: give milliseconds, or a text like 90s/,
      ],
      [{ ...handler, delay: `${'9'.repeat(60)}d` }, /delay: "9+d" .* at most 36500d/],
      [{ ...handler, delay: '1h30m' }, null],
      [
        { ...handler, unique: { key: 'k', ttl: 'soon' } },
        /unique\.ttl: "soon" is not a valid duration: give milliseconds/,
      ],
      [{ ...handler, startDeadline: 'soon' }, /startDeadline: "soon" is not a valid time/],
      [{ ...handler, deadline: 1 }, /deadline: 1 is not a valid time/],
      [
        { ...handler, runAt: 1_790_000_000_000, startDeadline: 1_790_000_000_000 },
        /startDeadline: it is not after runAt/,
      ],
      [
        { ...handler, runAt: '2096-12-24T18:00:00Z', deadline: '2096-12-24T18:00:00+01:00' },
        /deadline: it is not after runAt/,
      ],
      ...[
        0,
        1_790_000_000_000,
        '2026-12-24T18:00:00+01:00',
        '2024-02-29T23:59Z',
        '2026-12-24T18:00:00.5-03:30',
      ].map((runAt): [object, null] => [{ ...handler, runAt }, null]),
    ];

    const body = cases.map(([request], index) => ({ id: `t${index}`, ...request }));
    const response = await sim.wait(sim.call(sim.leader, 'submitTasks', { body: body as never }));

    const results = (response as { results: { error: { code: string; detail: string } | null }[] })
      .results;
    for (const [index, [, detail]] of cases.entries()) {
      if (detail === null) t.equal(results[index]?.error, null);
      else t.match(results[index]?.error, { code: 'invalidRequest', detail });
    }
  },
);

t.test(
  'cancel ends a pending task at once, is idempotent, and is rejected for a finished task',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;

    await sim.wait(sim.submit(leader, { id: 'p' }));
    t.match(await sim.wait(sim.call(leader, 'cancelTask', { params: { id: 'p' }, body: {} })), {
      state: 'cancelled',
    });
    t.match(await sim.wait(sim.call(leader, 'cancelTask', { params: { id: 'p' }, body: {} })), {
      state: 'cancelled',
    });

    t.equal(
      await sim.codeOf(sim.call(leader, 'cancelTask', { params: { id: 'q' }, body: {} })),
      'taskNotFound',
    );

    const { session } = await sim.wait(sim.register(leader, 'n1'));
    await sim.wait(sim.submit(leader, { id: 'r' }));
    await sim.until(
      () => leader.replica.state.tasks.get('r' as never)?.status.state === 'assigned',
      'assigned',
    );

    const epoch = leader.replica.state.tasks.get('r' as never)?.status.epoch as number;
    await sim.wait(sim.report(leader, 'n1', session, [succeeded('r', epoch)]));
    t.equal(
      await sim.codeOf(sim.call(leader, 'cancelTask', { params: { id: 'r' }, body: {} })),
      'taskFinished',
    );
  },
);

t.test('retention: finished tasks are forgotten by count and by age, oldest first', async (t) => {
  const sim = await VirtualCluster.open({
    limits: { maxFinishedTasks: 500, retryWindowMs: 0, taskRetentionMs: 60_000 },
  });
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 4000 }));
  await sim.wait(
    sim.call(leader, 'submitTasks', {
      body: Array.from({ length: 3000 }, (_, index) => ({
        id: `t${index}`,
        run: { type: 'handler', name: 'x' },
      })),
    }),
  );
  await sim.until(() => leader.replica.state.counts.assigned === 3000, 'assigned');

  const tasks = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
  await sim.wait(
    sim.report(
      leader,
      'n1',
      session,
      tasks.map((task) => succeeded(task.id, task.status.epoch)),
    ),
  );

  await sim.until(
    () => leader.replica.state.counts.succeeded === 500,
    `down to 500, not below: ${leader.replica.state.counts.succeeded}`,
    30_000,
  );
  await sim.elapse(12_000);
  t.equal(leader.replica.state.counts.succeeded, 500);
  t.equal(
    await sim.codeOf(sim.call(leader, 'getTask', { params: { id: tasks[0]?.id as string } })),
    'taskNotFound',
    'the oldest went first',
  );
  t.equal(
    await sim.codeOf(sim.call(leader, 'getTask', { params: { id: tasks.at(-1)?.id as string } })),
    'ok',
  );

  await sim.until(() => leader.replica.state.counts.succeeded === 0, 'age', 70_000);
  await sim.wait(leader.replica.flush());
  const left = await sim.wait(sim.call(leader, 'listTasks', { query: {} }));
  t.same(left.tasks, []);
  sim.checkAll();
});

t.test(
  'the leader marks an attempt as stuck that its worker does not end, and the retry waits for its backoff',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
    await sim.wait(
      sim.submit(sim.leader, {
        id: 'a',
        timeout: 2000,
        stopTimeout: 1000,
        maxAttempts: 2,
        backoff: { delay: 3000 },
      }),
    );
    const task = () => sim.leader.replica.state.tasks.get('a' as never);
    await sim.until(() => task()?.status.state === 'assigned', 'assigned');

    const reader = await sim.watch(sim.leader, 'n1', session);
    void reader.drain();
    await sim.wait(
      sim.report(sim.leader, 'n1', session, [running('a', task()?.status.epoch as number)]),
    );

    const startedAt = sim.scheduler.nowMs;
    const heartbeat = async (): Promise<void> => {
      await sim.elapse(1000);
      await sim.wait(sim.report(sim.leader, 'n1', session));
    };

    // The worker stays alive, but ignores the timeout. `stuckAt` is 0 until the leader marks it.
    while (task()?.status.stuckAt === 0) {
      if (sim.scheduler.nowMs - startedAt > 12_000) break;
      await heartbeat();
    }

    const tookMs = sim.scheduler.nowMs - startedAt;
    t.ok(tookMs >= 8000 && tookMs < 9500, `timeout + grace + 5 s: ended after ${tookMs} ms`);
    t.equal(task()?.status.state, 'running');
    t.match(reader.ofType('change').at(-1), { stop: [{ taskId: 'a', reason: 'timeout' }] });

    // The worker finally ends the attempt.
    const epoch = task()?.status.epoch as number;
    const { decisions } = await sim.wait(
      sim.report(sim.leader, 'n1', session, [{ taskId: 'a', epoch, state: 'timedOut' }]),
    );
    t.same(decisions, [{ epoch, state: 'pending' }]);

    await sim.until(() => task()?.status.state === 'assigned', 'tried again', 6000);
    t.ok(sim.scheduler.nowMs - startedAt - tookMs >= 1900, 'not before its backoff is over');
    const commands = await sim.wait(readLoggedCommands(sim.leader.replica));
    const ticks = commands.filter(({ type }) => type === 'tick');
    t.equal(ticks.length, 1, 'one tick command has ended the backoff');
  },
);

/** Returns a number inside `levels` nested arrays. */
function nest(levels: number): unknown {
  let value: unknown = 1;
  for (let index = 0; index < levels; index += 1) value = [value];
  return value;
}
