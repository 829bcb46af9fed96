/**
 * Submitting, reading, listing, cancelling, retrying and forgetting tasks through the API handlers.
 * Uses virtual time.
 */

import type { LogIndex } from '../../../../raft/ids.js';
import type { Storage } from '../../../../storage/storage.js';
import t from '../../../exact-tap.js';
import { slow } from '../../../slow.js';
import { Reader, running, succeeded, VirtualCluster } from '../helpers.js';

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

    const submitted = await sim.wait(sim.submit(leader, { id: 'a' }));
    t.match(submitted, { id: 'a', state: 'pending', existing: false, error: null });
    t.match(
      await sim.wait(sim.submit(leader, { id: 'a' })),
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
    const epoch = start?.epoch as number;
    const report = await sim.wait(
      sim.report(leader, 'n1', session, [running('a', epoch), succeeded('zzz', 7)]),
    );
    t.same(report.verdicts, ['accepted', 'unknown']);
    t.equal(
      (await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } }))).state,
      'running',
    );
    const wait = sim.call(leader, 'getTask', { params: { id: 'a' }, query: { wait: 30_000 } });
    await sim.elapse(100);
    await sim.wait(sim.report(leader, 'n1', session, [succeeded('a', epoch, { x: 1 })]));
    t.match(
      await sim.wait(wait, 100),
      { state: 'succeeded', result: { value: { x: 1 } } },
      'the long poll ends when the task finishes',
    );
    t.same(
      (await sim.wait(sim.report(leader, 'n1', session, [succeeded('a', epoch, { x: 1 })])))
        .verdicts,
      ['accepted'],
      'a repeated report is accepted again',
    );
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

    await sim.wait(leader.replica.stop());
    t.same(reader.lines.at(-1), { type: 'end', reason: 'shuttingDown', leader: null });
    t.equal(await sim.codeOf(sim.submit(leader)), 'shuttingDown');
    sim.crash(leader);
    await sim.wait(sim.boot(leader));
    await sim.until(() => sim.leading !== null, 'it leads again');
    t.match(
      await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } })),
      { state: 'succeeded', epoch },
      'it survives a restart',
    );
    t.equal(leader.replica.stats.entriesApplied, 0, 'a clean stop leaves nothing to replay');
  },
);

t.test('result fields that a report omits default to null, empty or false', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1'));
  const reply: [string, unknown, object][] = [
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
  for (const [id] of reply) await sim.wait(sim.submit(leader, { id }));
  await sim.until(
    () =>
      reply.every(
        ([id]) => leader.replica.state.tasks.get(id as never)?.status.state === 'assigned',
      ),
    'assigned',
  );
  const items = reply.map(([taskId, result]) => ({
    taskId,
    epoch: leader.replica.state.tasks.get(taskId as never)?.status.epoch,
    state: 'succeeded',
    ...(result === undefined ? {} : { result }),
  }));
  t.ok(
    (await sim.wait(sim.report(leader, 'n1', session, items))).verdicts.every(
      (verdict) => verdict === 'accepted',
    ),
  );
  for (const [id, , whole] of reply) {
    const { result } = await sim.wait(sim.call(leader, 'getTask', { params: { id } }));
    t.same(
      result,
      {
        exitCode: null,
        signal: null,
        output: '',
        outputTruncated: false,
        outputOffset: 0,
        outputSegments: [],
        outputBase64: null,
        value: null,
        error: null,
        errors: [],
        nonRetryable: false,
        ...whole,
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
    let deep: unknown = 1;
    for (let level = 0; level < 65; level += 1) deep = [deep];
    const reply: [string, object, object][] = [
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
    for (const [id] of reply) await sim.wait(sim.submit(leader, { id }));
    const getEpoch = (id: string) => leader.replica.state.tasks.get(id as never)?.status.epoch;
    await sim.until(
      () =>
        reply.every(
          ([id]) => leader.replica.state.tasks.get(id as never)?.status.state === 'assigned',
        ),
      'assigned',
    );
    const items = reply.map(([taskId, result]) => ({
      taskId,
      epoch: getEpoch(taskId),
      state: 'succeeded',
      result,
    }));
    await sim.wait(sim.report(leader, 'n1', session, items));
    for (const [id, , result] of reply)
      t.match(
        await sim.wait(sim.call(leader, 'getTask', { params: { id } })),
        { state: 'succeeded', result },
        id,
      );
    sim.checkAll();
  },
);

t.test(
  'concurrent proposals share entries and writes and keep their order, and an array gets one response',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const before = leader.replica.stats;
    const single = Array.from({ length: 500 }, (_, at) => sim.submit(leader, { id: `s${at}` }));
    const results = await sim.wait(Promise.all(single));
    const after = leader.replica.stats;
    t.ok(
      after.proposals.batches - before.proposals.batches <= 3,
      `500 submits in ${after.proposals.batches - before.proposals.batches} blocks`,
    );
    t.ok(
      after.storage.writes - before.storage.writes <= 4,
      `and ${after.storage.writes - before.storage.writes} writes`,
    );
    t.ok(results.every((result, at) => result.id === `s${at}`));
    const seqs = results.map(
      ({ id }) => leader.replica.state.tasks.get(id as never)?.queuedSeq ?? 0,
    );
    t.ok(
      seqs.every((seq, at) => at === 0 || seq > (seqs[at - 1] as number)),
      'the log keeps the order of arrival',
    );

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
    t.equal(
      await sim.codeOf(
        sim.submit(leader, { run: { type: 'handler', name: 'x', input: nest(65) } }),
      ),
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

    const many = (await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: Array.from({ length: 10_000 }, (_, at) => ({
          id: `k${at}`,
          run: { type: 'handler', name: 'x' },
        })),
      }),
    )) as { results: { id: string; error: unknown }[] };
    t.ok(
      many.results.length === 10_000 &&
        many.results.every((result, at) => result.id === `k${at}` && result.error === null),
    );
  },
);

t.test(
  'lists: a page of large tasks ends after a few megabytes, and the next page continues',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const large = 'x'.repeat(900_000);
    const ids = Array.from({ length: 12 }, (_, at) => `l${at}`);
    for (const id of ids)
      await sim.wait(sim.submit(leader, { id, run: { type: 'handler', name: 'x', input: large } }));
    const pages = async (query: Record<string, unknown>): Promise<string[][]> => {
      const seen: string[][] = [];
      let cursor: string | null = null;
      do {
        const page: { tasks: { id: string }[]; cursor: string | null } = await sim.wait(
          sim.call(leader, 'listTasks', {
            query: { limit: 1000, ...query, ...(cursor === null ? {} : { cursor }) },
          }),
        );
        seen.push(page.tasks.map(({ id }) => id));
        ({ cursor } = page);
      } while (cursor !== null);
      return seen;
    };
    const bounded = async (
      query: Record<string, unknown>,
      expected: readonly string[],
    ): Promise<void> => {
      const seen = await pages(query);
      t.same(seen.flat(), expected, JSON.stringify(query));
      t.same(
        seen.slice(0, 2).map((page) => page.length),
        [5, 5],
        'five are over 4 MiB',
      );
    };
    await bounded({}, ids);
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 30 }));
    await sim.until(() => leader.replica.state.counts.assigned === 12, 'assigned');
    await bounded({ state: 'assigned' }, ids);
    const assigned = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    for (const task of assigned)
      await sim.wait(sim.report(leader, 'n1', session, [succeeded(task.id, task.status.epoch)]));
    await bounded({ state: 'succeeded' }, assigned.map((task) => task.id as string).reverse());
    await bounded({}, assigned.map((task) => task.id as string).reverse());
  },
);

t.test(
  'lists: unfinished tasks come in submission order, then finished ones newest first; filters apply, and results are current',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 30 }));
    const ids = Array.from({ length: 100 }, (_, at) => `t${String(at).padStart(3, '0')}`);
    await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: [...ids].reverse().map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    await sim.until(() => leader.replica.state.counts.assigned === 30, 'assigned');
    const assigned = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    const ended = assigned.slice(0, 12);
    for (const task of ended)
      await sim.wait(sim.report(leader, 'n1', session, [succeeded(task.id, task.status.epoch)]));
    const [follower] = sim.followers as [typeof leader];
    const collect = async (
      query: Record<string, unknown>,
    ): Promise<{ ids: string[]; pages: number }> => {
      const seen: string[] = [];
      let cursor: string | null = null;
      let pages = 0;
      do {
        const page: { tasks: { id: string }[]; cursor: string | null } = await sim.wait(
          sim.call(follower, 'listTasks', {
            query: { ...query, ...(cursor === null ? {} : { cursor }) },
          }),
        );
        seen.push(...page.tasks.map(({ id }) => id));
        ({ cursor } = page);
        pages += 1;
      } while (cursor !== null);
      return { ids: seen, pages };
    };
    const finishedIds = ended.map((task) => task.id as string);
    // Submitted in reverse.
    const alive = [...ids].reverse().filter((id) => !finishedIds.includes(id));
    const everything = await collect({ limit: 7 });
    t.same(everything.ids, [...alive, ...[...finishedIds].reverse()]);
    t.same((await collect({ limit: 5, state: 'succeeded' })).ids, [...finishedIds].reverse());
    t.same(
      (await collect({ limit: 5, state: 'pending' })).ids,
      alive.filter((id) => leader.replica.state.tasks.get(id as never)?.status.state === 'pending'),
    );
    t.same(
      (await collect({ limit: 5, state: 'assigned' })).ids,
      alive.filter(
        (id) => leader.replica.state.tasks.get(id as never)?.status.state === 'assigned',
      ),
    );
    t.same((await collect({ limit: 4, nodeId: 'n1' })).ids.length, 42);
    t.same((await collect({ nodeId: 'n1', state: 'running' })).ids, []);
    t.equal(
      await sim.codeOf(sim.call(leader, 'listTasks', { query: { cursor: '2.test:garbage' } })),
      'invalidRequest',
    );
    await sim.wait(sim.submit(leader, { id: 'zzz' }));
    t.ok(
      (await collect({ state: 'pending', limit: 1000 })).ids.includes('zzz'),
      'an acknowledged task is in the next list, on any manager',
    );
    t.match(await sim.wait(sim.call(leader, 'explainTask', { params: { id: 'zzz' } })), {
      state: 'pending',
    });
    t.match(await sim.wait(sim.call(follower, 'drainNode', { params: { id: 'n1' } })), {
      state: 'draining',
    });
    t.match(await sim.wait(sim.call(follower, 'undrainNode', { params: { id: 'n1' } })), {
      state: 'ready',
    });
    t.equal(
      await sim.codeOf(sim.call(leader, 'drainNode', { params: { id: 'nope' } })),
      'nodeNotFound',
    );
    for (let at = 2; at <= 9; at += 1) await sim.wait(sim.register(leader, `n${at}`));
    const first = await sim.wait(sim.call(follower, 'listNodes', { query: { limit: 5 } }));
    const second = await sim.wait(
      sim.call(follower, 'listNodes', { query: { limit: 5, cursor: first.cursor } }),
    );
    t.same(
      [...first.nodes, ...second.nodes].map(({ id }) => id),
      ['n1', 'n2', 'n3', 'n4', 'n5', 'n6', 'n7', 'n8', 'n9'],
    );
    t.equal(second.cursor, null);
    for (const cursor of ['zz', '', 'n:', '2.test:n:\u0000\u00ff', '2.test:a:5', '2.test'])
      t.equal(
        await sim.codeOf(sim.call(follower, 'listNodes', { query: { cursor } })),
        'invalidRequest',
        JSON.stringify(cursor),
      );
  },
);

t.test(
  'a cluster that is being bootstrapped accepts no work until it has three voters',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { members } = sim.leader.replica;
    const reported = (index: number, minVoters: number): void => {
      members.learn({
        index: index as LogIndex,
        text: JSON.stringify({ ...members.book, minVoters }),
      });
    };
    reported(1, 3);
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'a' })), 'notBootstrapped');
    t.equal(await sim.codeOf(sim.register(sim.leader, 'n1')), 'notBootstrapped');
    t.equal(sim.leader.replica.state.tasks.size, 0);
    t.match((await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts, [
      { code: 'bootstrapping', text: /bootstrapping.*until 3 managers have joined as voters/ },
    ]);
    reported(2, 0);
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'a' })), 'ok');
  },
);

t.test('a cursor is valid for one timeline only', async (t) => {
  const sim = await VirtualCluster.open();
  const responses = async (place: string, name: 'listTasks' | 'listNodes'): Promise<string[]> => {
    const codes: string[] = [];
    for (const timeline of ['2.test', '1.test', '2.other', '3.test'])
      codes.push(
        await sim.codeOf(sim.call(sim.leader, name, { query: { cursor: `${timeline}:${place}` } })),
      );
    return codes;
  };
  const expected = ['ok', 'cursorExpired', 'cursorExpired', 'staleTimeline'];
  t.same(await responses('a:7:7', 'listTasks'), expected);
  t.same(await responses('n0:n1', 'listNodes'), expected);
});

t.test(
  'a task that could never run is rejected on submit, and the error names the field',
  async (t) => {
    const sim = await VirtualCluster.open();
    const exec = (more: object) => ({ run: { type: 'exec', argv: ['true'], ...more } });
    const handler = { run: { type: 'handler', name: 'x' } };
    const cases: [object, RegExp | null][] = [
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
    const body = cases.map(([request], at) => ({ id: `t${at}`, ...request }));
    const response = await sim.wait(sim.call(sim.leader, 'submitTasks', { body: body as never }));
    const results = (response as { results: { error: { code: string; detail: string } | null }[] })
      .results;
    for (const [at, [, detail]] of cases.entries()) {
      if (detail === null) t.equal(results[at]?.error, null);
      else t.match(results[at]?.error, { code: 'invalidRequest', detail });
    }
  },
);

t.test(
  'cancel ends a pending task at once and a running one through its worker, is idempotent, and is rejected for a finished task',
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
      body: Array.from({ length: 3000 }, (_, at) => ({
        id: `t${at}`,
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
    while (task()?.status.stuckAt === 0) {
      if (sim.scheduler.nowMs - startedAt > 12_000) break;
      await heartbeat();
    }
    const tookMs = sim.scheduler.nowMs - startedAt;
    t.ok(tookMs >= 8000 && tookMs < 9500, `timeout + grace + 5 s: ended after ${tookMs} ms`);
    t.equal(task()?.status.state, 'running');
    t.match(reader.ofType('change').at(-1), { stop: [{ taskId: 'a', reason: 'timeout' }] });
    const epoch = task()?.status.epoch as number;
    const { decisions } = await sim.wait(
      sim.report(sim.leader, 'n1', session, [{ taskId: 'a', epoch, state: 'timedOut' }]),
    );
    t.same(decisions, [{ epoch, state: 'pending' }]);
    await sim.until(() => task()?.status.state === 'assigned', 'tried again', 6000);
    t.ok(sim.scheduler.nowMs - startedAt - tookMs >= 1900, 'not before its backoff is over');
    t.ok(sim.leader.replica.stats.leadership?.ticks === 1);
  },
);

t.test(
  'a task that finishes during a listing appears exactly once, whether or not it has been persisted',
  async (t) => {
    let writes = 0;
    const sim = await VirtualCluster.open({
      managers: 3,
      writeMs: () => [1, 4, 2, 6, 3, 0.5, 0.25][writes++ % 7] as number,
    });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 40 }));
    const ids = Array.from({ length: 40 }, (_, at) => `t${at}`);
    await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: ids.map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    await sim.until(() => leader.replica.state.counts.assigned === 40, 'assigned');
    const lists: ReturnType<typeof sim.call<'listTasks'>>[] = [];
    for (const task of [
      ...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? []),
    ]) {
      const { epoch } = task.status;
      void sim.report(leader, 'n1', session, [succeeded(task.id, epoch)]);
      for (const query of [{}, { nodeId: 'n1' }])
        lists.push(sim.call(leader, 'listTasks', { query }));
      await sim.elapse(1.3);
    }
    for (const list of lists)
      t.same((await sim.wait(list)).tasks.map(({ id }) => id).sort(), [...ids].sort());
    t.equal(
      (await sim.wait(sim.call(leader, 'listTasks', { query: { state: 'succeeded' } }))).tasks
        .length,
      40,
    );
  },
);

t.test(
  'a task listed as alive is not listed again if it finishes during the same page',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 40 }));
    const ids = Array.from({ length: 40 }, (_, at) => `t${at}`);
    await sim.wait(
      sim.call(leader, 'submitTasks', {
        body: ids.map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
      }),
    );
    await sim.until(() => leader.replica.state.counts.assigned === 40, 'assigned');
    await sim.wait(leader.replica.flush());
    const storage: Storage = leader.replica.storagePort;
    const scan = storage.scanState.bind(storage);
    let scans = 0;
    let resume = (): void => {};
    const held = new Promise<void>((resolve) => {
      resume = resolve;
    });
    storage.scanState = async function* (range) {
      yield* scan(range);
      // The unfinished tasks have been read, and all but their last group listed.
      if (++scans === 1) await held;
    };
    const list = sim.call(leader, 'listTasks', { query: { consistency: 'stale' } });
    await sim.until(() => scans === 1, 'the alive ones were read');
    const [first] = [...(leader.replica.state.nodes.get('n1' as never)?.assigned.values() ?? [])];
    if (first === undefined) throw new Error('nothing is assigned');
    await sim.wait(sim.report(leader, 'n1', session, [succeeded(first.id, first.status.epoch)]));
    t.equal(leader.replica.state.counts.succeeded, 1);
    resume();
    const { tasks } = await sim.wait(list);
    t.same(tasks.map(({ id }) => id).sort(), [...ids].sort());
    t.match(
      tasks.find(({ id }) => id === first.id),
      { state: 'assigned' },
      'it has the state in which it was listed',
    );
  },
);

t.test('large arrays and long lists are split into bounded pieces', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  await sim.wait(sim.register(leader, 'n1', { slots: 1100 }));
  const before = leader.replica.stats.proposals;
  const big = Array.from({ length: 60 }, (_, at) => ({
    id: `b${at}`,
    run: { type: 'handler', name: 'x', input: 'x'.repeat(100_000) },
  }));
  await sim.wait(sim.call(leader, 'submitTasks', { body: big }));
  const after = leader.replica.stats.proposals;
  t.ok(after.batches - before.batches >= 6, `6 MB in ${after.batches - before.batches} entries`);
  await sim.wait(
    sim.call(leader, 'submitTasks', {
      body: Array.from({ length: 1040 }, (_, at) => ({
        id: `k${at}`,
        run: { type: 'handler', name: 'x' },
      })),
    }),
  );
  await sim.until(() => leader.replica.state.counts.assigned === 1100, 'all assigned');
  await sim.wait(
    sim.call(leader, 'submitTasks', {
      body: ['y', 'z'].map((id) => ({ id, run: { type: 'handler', name: 'x' } })),
    }),
  );
  const page = await sim.wait(sim.call(leader, 'listTasks', { query: { state: 'pending' } }));
  t.same(
    page.tasks.map(({ id }) => id),
    ['y', 'z'],
    'a filter finds a match after a thousand other tasks',
  );
});

slow.test(
  'a stale list makes progress through thousands of records whose tasks have finished since they were written',
  async (t) => {
    const sim = await VirtualCluster.open({ timing: { flushIntervalMs: 3_600_000 } });
    const { leader } = sim;
    const ids = Array.from({ length: 4200 }, (_, at) => `t${at}`);
    const submit = (of: readonly string[]) =>
      sim.wait(
        sim.call(leader, 'submitTasks', {
          body: of.map((id) => ({ id, run: { type: 'handler' as const, name: 'x' } })),
        }),
      );
    for (let at = 0; at < ids.length; at += 1000) await submit(ids.slice(at, at + 1000));
    await submit(['last']);
    await sim.wait(leader.replica.flush());
    const cancelled = ids.map((id) => sim.call(leader, 'cancelTask', { params: { id }, body: {} }));
    for (const call of cancelled) await sim.wait(call);
    const found: string[] = [];
    let cursor: string | null = null;
    let pages = 0;
    do {
      const page: {
        readonly tasks: readonly { readonly id: string }[];
        readonly cursor: string | null;
      } = await sim.wait(
        sim.call(leader, 'listTasks', {
          query: { consistency: 'stale', ...(cursor === null ? {} : { cursor }) },
        }),
      );
      t.not(page.cursor, cursor, 'every page advances the cursor');
      cursor = page.cursor;
      found.push(...page.tasks.map(({ id }) => id));
      pages += 1;
    } while (cursor !== null && pages < 100);
    t.same(found.sort(), [...ids, 'last'].sort());
  },
);

function nest(levels: number): unknown {
  let value: unknown = 1;
  for (let at = 0; at < levels; at += 1) value = [value];
  return value;
}
void Reader;
