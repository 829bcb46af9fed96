import { randomBytes } from 'node:crypto';
import { Client } from '../../../src/client/client.js';
import { QuorateClient, QuorateError, WaitTimeoutError } from '../../../src/client/index.js';
import { Managers } from '../../../src/client/managers.js';
import { RETRYABLE_CODES } from '../../../src/client/retry.js';
import { SubmitBatcher } from '../../../src/client/submit-batcher.js';
import type { EncodedPayload } from '../../../src/model/payload.js';
import { errorToProblem, fieldError, problem } from '../../../src/protocol/errors.js';
import type { SubmitResult, TaskRequest } from '../../../src/protocol/schemas/tasks.js';
import { decodeValue } from '../../../src/shared/payload.js';
import t from '../../exact-tap.js';
import { ManualClock, settle } from '../../manual-clock.js';
import { seededRandom } from '../../support/seeded-random.js';
import { FakeCluster, refusal } from './fake-cluster.js';
import { estimateBytes, withPayload } from '../../../src/client/task-payloads.js';

const run = { type: 'exec' as const, argv: ['true'] };

function setUp(
  options: {
    readonly managers?: readonly string[];
    readonly requestTimeout?: number;
    readonly attemptTimeout?: number;
  } = {},
) {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  const client = new QuorateClient({
    managers: cluster.addresses,
    transport: cluster.port(),
    clock,
    random: seededRandom(1),
    ...options,
  });
  return { clock, cluster, client };
}

/** Tracks the outcome of a promise without awaiting it. */
function outcome<T>(promise: Promise<T>): {
  value: T | null;
  error: (Error & { code?: string }) | null;
  done: boolean;
} {
  const seen: { value: T | null; error: (Error & { code?: string }) | null; done: boolean } = {
    value: null,
    error: null,
    done: false,
  };
  promise.then(
    (value) => Object.assign(seen, { value, done: true }),
    (error) => Object.assign(seen, { error, done: true }),
  );
  return seen;
}

t.test('an input is serialized at the call, and sent exactly', async (t) => {
  const input = { id: 2n ** 63n + 1n, tiny: Number.MIN_VALUE, text: '"5e-324 '.repeat(500) };
  const request: TaskRequest = { id: 'a', run: { type: 'handler', name: 'work', input } };
  const expected = structuredClone(input);
  const { run } = withPayload(request) as { run: { input: unknown; payload: EncodedPayload } };
  input.text = 'changed';
  const each = {
    run: { type: 'handler', name: 'work' },
    array: { inputs: [{ a: 1 }, null] },
  } as const;
  t.same(withPayload(each).array, { payloads: ['{"a":1}', 'null'] });
  t.same(withPayload({ run: { ...each.run, input: 0 } }).run, { ...each.run, payload: '0' });
  t.same([run.input, run.payload.encoding, decodeValue(run.payload)], [undefined, 'br', expected]);
});

t.test(
  'submit: a burst becomes one ordered request; a few tasks are sent concurrently, and further ones are batched',
  async (t) => {
    const { clock, cluster, client } = setUp();
    const first = Promise.all(['a', 'b', 'c'].map((id) => client.submit({ id, run })));
    await settle();
    t.same(
      (await first).map(({ id, existing, error }) => [id, existing, error]),
      [
        ['a', false, null],
        ['b', false, null],
        ['c', false, null],
      ],
    );
    t.equal(cluster.count('submitTasks'), 1);
    t.same([...cluster.tasks.keys()], ['a', 'b', 'c']);

    cluster.intercept = ({ name }) =>
      name === 'submitTasks' ? refusal('overloaded', 'wait', 1000) : null;
    const slow = [client.submit({ id: 'd', run })];
    await settle();
    for (const id of ['e', 'f', 'g']) slow.push(client.submit({ id, run }));
    await settle();
    t.equal(cluster.count('submitTasks'), 3, 'one task in flight does not delay the next');
    for (const id of ['h', 'i']) {
      slow.push(client.submit({ id, run }));
      await settle();
    }
    t.equal(cluster.count('submitTasks'), 3, 'four are in flight, so the next ones are batched');
    cluster.intercept = () => null;
    await clock.advance(2500);
    t.same(
      (await Promise.all(slow)).map((result) => result.id),
      ['d', 'e', 'f', 'g', 'h', 'i'],
    );
    const bodies = cluster.calls
      .filter((call) => call.name === 'submitTasks')
      .map((call) => (call.input.body as TaskRequest[]).map((task) => task.id).join(''));
    t.same(bodies.slice(0, 3), ['abc', 'd', 'efg']);
    t.same(
      bodies.slice(3).sort(),
      ['d', 'efg', 'hi'],
      'each request is retried separately, and the batch is one request',
    );
  },
);

t.test('submit: callers that submit again immediately are batched again', async (t) => {
  const { cluster, client } = setUp();
  const caller = async (name: string): Promise<void> => {
    for (let at = 0; at < 20; at++)
      await (async () => client.submit({ id: `${name}-${at}`, run }))();
  };
  await Promise.all(Array.from({ length: 32 }, (_, at) => caller(`c${at}`)));
  t.equal(cluster.tasks.size, 640);
  t.ok(
    cluster.count('submitTasks') <= 21,
    `${cluster.count('submitTasks')} requests for 20 rounds of 32 callers`,
  );
});

t.test(
  'submit: a task without an id gets an increasing one, and keeps it across retries',
  async (t) => {
    const { clock, cluster, client } = setUp();
    let lost = 0;
    cluster.intercept = ({ name }) => (name === 'submitTasks' && lost++ === 0 ? 'lose' : null);
    const results = Promise.all(Array.from({ length: 50 }, () => client.submit({ run })));
    await clock.advance(6000);
    const ids = (await results).map((result) => result.id);
    t.ok(
      (await results).every((result) => result.existing),
      'the first request created the task, and the retry found it',
    );
    t.equal(cluster.tasks.size, 50, 'no duplicates');
    t.same([...ids].sort(), ids);
    t.match(ids[0], /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab]/);
  },
);

t.test(
  'submit: each caller gets its own outcome, and an invalid task does not fail the rest of its batch',
  async (t) => {
    const { cluster, client } = setUp();
    await client.submit({ id: 'taken', run });
    const joined = Array.from({ length: 40 }, (_, at) =>
      outcome(
        client.submit(
          at === 13
            ? { id: 't13', run, priority: 9999 }
            : at === 20
              ? { id: 'taken', run, priority: 2 }
              : { id: `t${at}`, run },
        ),
      ),
    );
    for (let round = 0; round < 20; round++) await settle();
    t.equal(joined.filter((each) => each.value !== null).length, 38);
    t.match(joined[13]?.error, {
      name: 'QuorateError',
      code: 'invalidRequest',
      message: /^task\.priority: expected/,
    });
    t.match(joined[20]?.error, { code: 'taskConflict' });
    t.equal(cluster.tasks.size, 39);
    t.ok(
      cluster.count('submitTasks') < 15,
      `bisecting took ${cluster.count('submitTasks')} requests`,
    );

    const many = client.submitMany([
      { id: 'm1', run },
      { id: 'm2', run, priority: 9999 },
      { id: 'taken', run, priority: 2 },
      { id: 'm3', run },
    ]);
    await t.rejects(many, {
      name: 'TasksRejectedError',
      code: 'invalidRequest',
      message: /^2 of 4 tasks were rejected\. The first, m2: task\.priority: expected/,
      results: [
        { id: 'm1', error: null },
        { id: 'm2', state: null, error: { code: 'invalidRequest' } },
        { id: 'taken', error: { code: 'taskConflict' } },
        { id: 'm3', error: null },
      ],
    });
    t.ok(cluster.tasks.has('m1') && cluster.tasks.has('m3'), 'the others were accepted');
    t.same(await client.submitMany([]), []);
    for (const [given, kind] of [
      [null, 'null'],
      [[], 'an array'],
      [7, 'number'],
      [undefined, 'undefined'],
    ] as const) {
      const error = {
        name: 'QuorateError',
        code: 'invalidRequest',
        message: `task: expected an object, got ${kind}`,
      };
      await t.rejects(client.submit(given as never), error);
      const mixed = client.submitMany([{ id: 'm4', run }, given as never]);
      await t.rejects(mixed, {
        name: 'TasksRejectedError',
        results: [{ id: 'm4', error: null }, { error: { code: 'invalidRequest' } }],
      });
    }
    await t.rejects(client.submitMany(null as never), {
      code: 'invalidRequest',
      message: 'tasks: expected an array, got null',
    });
  },
);

t.test('submitMany: sends requests of at most 1000 tasks and 4 MiB, in order', async (t) => {
  const { cluster, client } = setUp();
  const results = await client.submitMany(
    Array.from({ length: 2500 }, (_, at) => ({ id: `t${at}`, run })),
  );
  t.equal(results.length, 2500);
  t.same(
    results.map((result) => result.id),
    Array.from({ length: 2500 }, (_, at) => `t${at}`),
  );
  t.same(
    cluster.calls
      .filter((call) => call.name === 'submitTasks')
      .map((call) => (call.input.body as unknown[]).length),
    [1000, 1000, 500],
  );
  t.same([...cluster.tasks.keys()].slice(998, 1002), ['t998', 't999', 't1000', 't1001']);
  // 1 MiB in base64.
  const big = randomBytes(3 << 18);
  await client.submitMany(
    Array.from({ length: 7 }, (_, at) => ({
      id: `big${at}`,
      run: { type: 'handler' as const, name: 'h', input: big },
    })),
  );
  t.same(
    cluster.calls
      .filter((call) => call.name === 'submitTasks')
      .slice(3)
      .map((call) => (call.input.body as unknown[]).length),
    [3, 3, 1],
  );
  const circle: unknown[] = [];
  for (let at = 0; at < 10; at++) circle.push(circle);
  t.equal(estimateBytes({ run: circle } as never), 256, 'a circular task is left to its request');
});

t.test(
  'failover: after the leader is killed, a call is answered within tens of milliseconds of the election',
  async (t) => {
    for (const seed of [1, 2, 3, 4, 5]) {
      const clock = new ManualClock();
      const cluster = new FakeCluster(clock);
      const client = new QuorateClient({
        managers: cluster.addresses,
        transport: cluster.port(),
        clock,
        random: seededRandom(seed),
      });
      await client.submit({ id: 'before', run });
      cluster.kill('http://m1:1');
      // The others keep naming the dead leader for a while.
      cluster.leader = 'http://m1:1';
      const during = outcome(client.submit({ id: 'during', run }));
      const reading = outcome(client.getTask('before'));
      await clock.advance(400);
      cluster.leader = null;
      await clock.advance(500);
      t.notOk(during.done);
      t.ok(
        cluster.count('getLeader') < 300,
        `${cluster.count('getLeader')} leader lookups in 900 ms`,
      );
      cluster.elect('http://m3:1');
      const tookMs = await clock.until(
        () => during.done && reading.done,
        'the submit is answered',
        1000,
      );
      t.match(during.value, { id: 'during', error: null });
      t.match(reading.value, { id: 'before' });
      t.ok(tookMs <= 40, `${tookMs} ms after the election`);
      t.equal(
        cluster.calls.filter(
          (call) => call.address === 'http://m1:1' && call.name === 'submitTasks',
        ).length <= 4,
        true,
        'the dead leader is rarely retried',
      );
      await client.close();
    }
  },
);

t.test('failover: a half-open connection to a dead leader does not block the call', async (t) => {
  const { clock, cluster, client } = setUp({ attemptTimeout: 5000 });
  await client.submit({ id: 'before', run });
  cluster.frozen.add('http://m1:1');
  const during = outcome(client.submit({ id: 'during', run }));
  await clock.advance(600);
  cluster.elect('http://m2:1');
  const tookMs = await clock.until(() => during.done, 'answered', 4000);
  t.ok(tookMs < 1200, `${tookMs} ms, although one try may take 5000 ms`);
  t.match(during.value, { existing: false });
});

t.test(
  'when the whole cluster is down, a call fails within its time limit and lists what was tried',
  async (t) => {
    const { clock, cluster, client } = setUp({ requestTimeout: 3000 });
    for (const address of cluster.addresses) cluster.down.add(address);
    const submitted = outcome(client.submit({ id: 'x', run }));
    const tookMs = await clock.until(() => submitted.done, 'gives up', 10_000);
    t.ok(tookMs >= 2900 && tookMs <= 3500, `after ${tookMs} ms`);
    t.match(submitted.error, {
      code: 'noLeader',
      message: /POST \/v1\/tasks.*3000 ms.*http:\/\/m1:1.*ECONNREFUSED.*m2.*m3.*majority/,
    });

    cluster.down.clear();
    cluster.intercept = ({ name }) =>
      name === 'submitTasks' ? refusal('overloaded', 'full', 100) : null;
    const shed = outcome(client.submit({ id: 'x', run }));
    await clock.until(() => shed.done, 'gives up', 10_000);
    t.match(shed.error, { code: 'overloaded' });

    cluster.intercept = ({ name }) => (name === 'submitTasks' ? 'lose' : null);
    const unknown = outcome(client.submit({ id: 'y', run }));
    await clock.until(() => unknown.done, 'gives up', 10_000);
    t.match(unknown.error, { code: 'outcomeUnknown', message: /may have been carried out/ });
    const read = outcome(client.getTask('y'));
    await clock.until(() => read.done, 'read', 1000);
    t.match(read.value, { id: 'y' }, 'the task had been created');

    cluster.intercept = () => 'hang';
    const hung = outcome(client.getTask('y'));
    await clock.until(() => hung.done, 'gives up', 10_000);
    t.match(
      hung.error,
      { code: 'noLeader' },
      'a read changes nothing, so its outcome is never unknown',
    );
  },
);

t.test('submit: tasks of a request that met a change of leader are sent again', async (t) => {
  const { cluster, client } = setUp();
  const codes = ['taskConflict', 'noLeader', 'overloaded', 'outcomeUnknown'];
  const results = codes.map((code) => ({
    id: code,
    state: null,
    existing: false,
    revision: 0,
    error: { code, detail: '' },
  }));
  let times = 0;
  cluster.intercept = ({ name }) =>
    name === 'submitTasks' && times++ === 0 ? { kind: 'ok', response: { results } as never } : null;
  const settled = await Promise.allSettled(codes.map((id) => client.submit({ id, run })));
  t.same(
    settled.map(({ status }) => status),
    ['rejected', 'fulfilled', 'fulfilled', 'fulfilled'],
  );
  t.same([...cluster.tasks.keys()], codes.slice(1));
});

t.test('submitMany: a task is sent again after each error that a request would be', async (t) => {
  for (const code of RETRYABLE_CODES)
    for (const accepted of [1, 0]) {
      const { clock, cluster, client } = setUp();
      const results = ['a', 'b'].map((id, at) => ({
        id,
        state: null,
        existing: false,
        revision: 0,
        error: at < accepted ? null : { code, detail: '' },
      }));
      const responses = [{ kind: 'ok', response: { results } as never } as const];
      cluster.intercept = ({ name }) => (name === 'submitTasks' && responses.pop()) || null;
      const submitted = outcome(client.submitMany(results.map(({ id }) => ({ id, run }))));
      await clock.until(() => submitted.done, 'it ends', 1000);
      t.same([submitted.error, cluster.tasks.has('b')], [null, true], code);
    }
});

t.test('a lone run outlasts an outage, but not the replacement of its cluster', async (t) => {
  const { clock, cluster, client } = setUp();
  clock.pollMs = 100;
  const running = outcome(client.run('work', null, { id: 'a' }));
  await clock.advance(1000);
  for (const address of cluster.addresses) cluster.kill(address);
  await clock.advance(60_000);
  t.notOk(running.done);
  cluster.cluster = { id: 'other', timeline: '1.z' };
  cluster.down.clear();
  await clock.until(() => running.done, 'it ends', 60_000);
  t.match(running.error, { code: 'wrongCluster', taskId: 'a' });
});

t.test('a run whose submit has no response names the task that may exist', async (t) => {
  const { clock, cluster, client } = setUp({ requestTimeout: 1000 });
  cluster.intercept = ({ name }) => (name === 'submitTasks' ? 'lose' : null);
  const running = outcome(client.run('work'));
  await clock.until(() => running.done, 'it ends', 5000);
  t.match(running.error, { code: 'outcomeUnknown', taskId: [...cluster.tasks.keys()][0] });
});

t.test('a wait of the command line ends in an outage, but not after Ctrl-Z', async (t) => {
  const clock = new ManualClock();
  const cluster = new FakeCluster(clock);
  let stoppedMs = 0;
  const client = new Client(
    {
      managers: cluster.addresses,
      requestTimeout: 2000,
      transport: cluster.port(),
      clock: {
        nowMs: () => clock.nowMs() + stoppedMs,
        wallMs: () => clock.wallMs(),
        after: (ms, call) => clock.after(ms, call),
        soon: (call) => clock.soon(call),
      },
    },
    { waitsEndInOutage: true },
  );
  await client.submit({ id: 'a', run });
  cluster.intercept = ({ name }) => {
    if (name !== 'getTask' || stoppedMs > 0) return null;
    stoppedMs = 60_000;
    return { kind: 'unreachable', sent: true, reason: 'no response' };
  };
  const waiting = outcome(client.waitFor('a'));
  await clock.advance(1000);
  t.same([stoppedMs, waiting.done], [60_000, false]);
  for (const address of cluster.addresses) cluster.kill(address);
  await clock.until(() => waiting.done, 'it ends', 25_000);
  t.match(waiting.error, { code: 'noLeader', taskId: 'a' });
});

t.test('a permanent refusal is not retried', async (t) => {
  const { cluster, client } = setUp();
  await t.rejects(client.getTask('nobody'), { code: 'taskNotFound' });
  t.equal(cluster.count('getTask'), 1);
  cluster.intercept = ({ name }) => (name === 'listTasks' ? refusal('internal', 'broken') : null);
  await t.rejects(client.listTasks(), { code: 'internal', message: 'broken' });
  t.equal(cluster.count('listTasks'), 1);
});

t.test('cancel and removeNode succeed when their first answer was lost', async (t) => {
  const { clock, cluster, client } = setUp();
  await client.submit({ id: 'a', run });
  let times = 0;
  cluster.intercept = ({ name }) => (name === 'cancelTask' && times++ === 0 ? 'lose' : null);
  const cancelled = outcome(client.cancel('a', 'because'));
  await clock.until(() => cancelled.done, 'cancelled');
  t.match(cancelled.value, { state: 'cancelled' });
  await t.rejects(client.cancel('a'), { code: 'taskFinished' });
  cluster.nodes.set('n', {
    id: 'n',
    incarnation: 'i',
    session: 1,
    capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 },
    assigned: new Map(),
    stops: new Set(),
  });
  times = 0;
  cluster.intercept = ({ name }) => (name === 'removeNode' && times++ === 0 ? 'lose' : null);
  const removed = outcome(client.nodes.delete('n'));
  await clock.until(() => removed.done, 'removed');
  t.equal(removed.error, null);
  await t.rejects(client.nodes.delete('n'), { code: 'nodeNotFound' });
});

t.test('removing the leader succeeds even if its answer is lost', async (t) => {
  const { clock, cluster, client } = setUp();
  let times = 0;
  cluster.intercept = ({ name }) =>
    name !== 'removeManager'
      ? null
      : times++ === 0
        ? 'lose'
        : refusal('managerNotFound', 'no manager is called m1');
  const removed = outcome(client.managers.delete('m1'));
  await clock.until(() => removed.done, 'removed');
  t.equal(removed.error, null);
  await t.rejects(
    client.managers.delete('m1'),
    { code: 'managerNotFound' },
    'without an earlier try, an unknown manager is an error',
  );
});

t.test(
  'waitFor: waits across a failover until the task finishes, and respects its timeout and signal',
  async (t) => {
    const { clock, cluster, client } = setUp();
    await client.submit({ id: 'a', run });
    const task = cluster.tasks.get('a');
    if (task === undefined) throw new Error('not there');
    const waited = outcome(client.waitFor('a'));
    const limited = outcome(client.waitFor('a', { timeout: 3000 }));
    const aborter = new AbortController();
    const aborted = outcome(client.waitFor('a', { signal: aborter.signal }));
    await clock.advance(2000);
    aborter.abort();
    cluster.kill('http://m1:1');
    await clock.advance(500);
    t.equal(aborted.error?.name, 'AbortError');
    cluster.elect('http://m2:1');
    await clock.advance(3000);
    t.ok(limited.error instanceof WaitTimeoutError);
    t.match(limited.error, { code: 'waitTimeout', message: /after 3000 ms/ });
    t.notOk(waited.done);
    task.state = 'succeeded';
    await clock.until(() => waited.done, 'finished', 30_000);
    t.match(waited.value, { id: 'a', state: 'succeeded' });
    await t.rejects(client.waitFor('nobody'), { code: 'taskNotFound' });
  },
);

t.test('waitFor: waiters take turns when they outnumber the long polls', async (t) => {
  const { clock, cluster, client } = setUp();
  clock.pollMs = 100;
  await client.submitMany(Array.from({ length: 450 }, (_, at) => ({ id: `t${at}`, run })));
  const waiters = Array.from({ length: 450 }, (_, at) =>
    outcome(client.waitFor(`t${at}`, { timeout: 60_000 })),
  );
  await settle();
  t.equal(cluster.polling, 200);
  const last = cluster.tasks.get('t449');
  if (last === undefined) throw new Error('not there');
  last.state = 'succeeded';
  t.ok(
    (await clock.until(() => waiters[449]?.done === true, 'the last one had its turn', 60_000)) <
      25_000,
  );
  for (const task of cluster.tasks.values()) task.state = 'succeeded';
  await clock.until(
    () => waiters.every((each) => each.value !== null),
    'all have finished',
    60_000,
  );
  t.equal(cluster.polling, 0);
});

t.test(
  'waitFor: a queued waiter keeps its timeout and signal, and a shared signal leaks no listeners',
  async (t) => {
    const warnings: Error[] = [];
    const onWarning = (warning: Error) => warnings.push(warning);
    process.on('warning', onWarning);
    t.teardown(() => process.off('warning', onWarning));
    const { clock, cluster, client } = setUp();
    clock.pollMs = 100;
    await client.submit({ id: 'a', run });
    const many = new AbortController();
    const polling = Array.from({ length: 200 }, () =>
      outcome(client.waitFor('a', { signal: many.signal })),
    );
    await settle();
    t.equal(cluster.polling, 200);
    const limited = outcome(client.waitFor('a', { timeout: 300 }));
    const aborter = new AbortController();
    const aborted = outcome(client.waitFor('a', { signal: aborter.signal }));
    const next = Array.from({ length: 20 }, () =>
      outcome(client.waitFor('a', { signal: many.signal })),
    );
    await clock.advance(200);
    aborter.abort(new Error('mine'));
    await settle();
    t.match(aborted.error, { message: 'mine' });
    t.notOk(limited.done);
    await clock.advance(200);
    t.match(limited.error, { code: 'waitTimeout', task: null });
    many.abort();
    await clock.advance(100);
    t.ok([...polling, ...next].every((each) => each.error?.name === 'AbortError'));
    t.equal(cluster.polling, 0);
    const after = outcome(client.waitFor('a'));
    await settle();
    t.equal(cluster.polling, 1, 'no poll slot was leaked');
    await client.cancel('a');
    await clock.advance(100);
    t.match(after.value, { state: 'cancelled' });
    t.same(warnings, []);
  },
);

t.test(
  'cluster() asks the current leader, even if the previous one is still running',
  async (t) => {
    const { cluster, client } = setUp();
    await client.submit({ id: 'a', run });
    t.match(await client.cluster.get(), { role: 'leader', serverId: 1 });
    cluster.elect('http://m2:1');
    t.match(await client.cluster.get(), { role: 'leader', serverId: 2, term: 2 });
    t.match(await client.cluster.get(), { role: 'leader', serverId: 2 });
  },
);

t.test(
  'leader() and cluster() work without a leader, and one address is enough to discover the others',
  async (t) => {
    const { clock, cluster, client } = setUp({ managers: ['http://m1:1/'] });
    await client.submit({ id: 'a', run });
    await client.getTask('a');
    await settle();
    cluster.kill('http://m1:1');
    cluster.elect('http://m2:1');
    const after = outcome(client.getTask('a'));
    await clock.until(() => after.done, 'answered by one of the others', 2000);
    t.match(after.value, { id: 'a' });
    t.match(await client.cluster.getLeader(), { leader: { address: 'http://m2:1' }, term: 2 });
    for (const address of cluster.addresses) cluster.down.add(address);
    await t.rejects(client.cluster.getLeader(), { code: 'noLeader', message: /m1.*m2.*m3/ });
    await t.rejects(client.cluster.getAt('http://m1:1'), {
      code: 'noLeader',
      message: /ECONNREFUSED/,
    });
  },
);

t.test('close: rejects pending calls and stops all activity', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.elect(null);
  const submitted = outcome(client.submit({ id: 'a', run }));
  const read = outcome(client.getTask('a'));
  await clock.advance(500);
  const queued = outcome(client.submit({ id: 'b', run }));
  await client.close();
  await settle();
  for (const each of [submitted, read, queued]) t.match(each.error, { code: 'shuttingDown' });
  await t.rejects(client.submit({ id: 'c', run }), { code: 'shuttingDown' });
  await t.rejects(client.getTask('c'), { code: 'shuttingDown' });
  await t.rejects(client.cluster.getLeader(), { code: 'shuttingDown' });
  await t.rejects(client.cluster.getAt('http://m1:1'), { code: 'shuttingDown' });
  await clock.advance(5000);
  t.equal(clock.pending, 0);
});

t.test(
  'managers: the leader with the newest term is used, and a new cluster is accepted eventually',
  async (t) => {
    const clock = new ManualClock();
    const cluster = new FakeCluster(clock);
    const managers = new Managers({
      addresses: cluster.addresses,
      transport: cluster.port(),
      clock,
      random: seededRandom(3),
    });
    for (const address of [
      'foo',
      '127.0.0.1:7101',
      'ftp://h:1',
      'http://h:1/v1',
      'http://h:1?x',
      '',
    ]) {
      const error = {
        code: 'invalidConfig',
        message: /^managers: .* is not the base URL of a manager/,
      };
      t.throws(() => new QuorateClient({ managers: ['http://m1:1', address] }), error, address);
    }
    for (const managers of [undefined, null, 'http://m1:1'])
      t.throws(() => new QuorateClient({ managers } as never), {
        code: 'invalidConfig',
        message: /^managers: expected an array of base URLs/,
      });
    t.throws(() => new QuorateClient({ managers: ['http://me:secret@m1:1'] }), {
      code: 'invalidConfig',
      message: /^managers: [^@]*$/,
    });
    t.throws(
      () =>
        new Managers({ addresses: [], transport: cluster.port(), clock, random: seededRandom(3) }),
      TypeError,
    );
    cluster.term = 7;
    t.equal(await managers.find(1000), 'http://m1:1');
    cluster.elect('http://m2:1');
    await managers.check();
    t.equal(managers.target, 'http://m2:1', 'a newer term changes the target');
    cluster.term = 3;
    cluster.leader = 'http://m3:1';
    await managers.check();
    t.equal(managers.target, 'http://m2:1', 'an older one does not');
    managers.failed('http://m2:1', 'gone');
    const found = outcome(managers.find(null));
    await clock.advance(4000);
    t.notOk(found.done);
    await clock.advance(3000);
    t.equal(found.value, 'http://m3:1');
    managers.failed('http://m3:1', 'gone');
    cluster.elect(null);
    const nobody = outcome(managers.find(2000));
    await clock.advance(2000);
    t.equal(nobody.done && nobody.value, null);
    t.match(managers.summary(), /m1:1: knows no leader in term 4; .*m3:1/);
  },
);

t.test('a frozen manager does not slow down the search for the leader', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.frozen.add('http://m1:1');
  cluster.leader = null;
  const submitted = outcome(client.submit({ id: 'a', run }));
  await clock.advance(700);
  cluster.elect('http://m3:1');
  const tookMs = await clock.until(() => submitted.done, 'submitted', 1000);
  t.ok(tookMs <= 40, `${tookMs} ms`);
});

t.test('joiner: outcomes that do not match their tasks are given to no caller', async (t) => {
  const { clock, cluster } = setUp();
  cluster.intercept = ({ name }) =>
    name === 'submitTasks' ? { kind: 'ok', response: { results: [] } as never } : null;
  const managers = new Managers({
    addresses: cluster.addresses,
    transport: cluster.port(),
    clock,
    random: seededRandom(3),
  });
  const joiner = new SubmitBatcher({
    context: { transport: cluster.port(), managers, clock, random: seededRandom(4) },
    timeoutMs: 1000,
    attemptMs: 1000,
  });
  const seen: unknown[] = [];
  joiner.add({
    task: { id: 'a', run },
    bytes: 10,
    settle: (result: SubmitResult) => seen.push(result),
    fail: (error) => seen.push(error),
  });
  await settle();
  t.equal(seen.length, 1);
  t.ok(seen[0] instanceof QuorateError && seen[0].code === 'internal');
});

t.test(
  'a client stays with its cluster: it refuses other clusters and older timelines, and accepts a newer timeline',
  async (t) => {
    const { clock, cluster, client } = setUp();
    clock.pollMs = 100;
    await client.submit({ id: 'a', run });
    // The old leader restarts from a disk of the previous timeline, and claims to lead.
    cluster.cluster = { id: 'fake', timeline: '2.b' };
    cluster.kill('http://m1:1');
    cluster.elect('http://m2:1');
    const after = outcome(client.submit({ id: 'b', run }));
    await clock.until(() => after.done, 'the new timeline is followed', 5000);
    for (const timeline of [
      { id: 'fake', timeline: '1.a' },
      { id: 'other', timeline: '9.z' },
      { id: 'fake', timeline: '2.c' },
    ]) {
      for (const address of cluster.addresses) cluster.strangers.set(address, timeline);
      cluster.intercept = ({ name }) =>
        name === 'submitTasks' ? refusal('noLeader', 'moved') : null;
      const lost = outcome(client.submit({ id: `${timeline.id}-${timeline.timeline}`, run }));
      await clock.until(() => lost.done, 'it gives up', 60_000);
      t.match(lost.error, {
        code: 'noLeader',
        message: new RegExp(
          `belongs to cluster ${timeline.id} in timeline ${timeline.timeline}, not to fake in timeline 2.b`,
        ),
      });
      cluster.intercept = () => null;
      cluster.strangers.clear();
    }
  },
);

t.test(
  'an error that a retry cannot fix ends the operation at once, unless another manager answers',
  async (t) => {
    const { clock, cluster, client } = setUp();
    const lasting = problem('certificateUntrusted', 'it is of another cluster');
    const foreign = new Set(cluster.addresses);
    cluster.intercept = ({ address }) =>
      foreign.has(address)
        ? { kind: 'unreachable', sent: false, reason: lasting.detail, permanent: lasting }
        : null;
    cluster.down.add('http://m3:1');
    const tasks: readonly (() => Promise<unknown>)[] = [
      () => client.submit({ id: 'a', run }),
      () => client.getTask('a', { consistency: 'stale' }),
    ];
    for (const ask of tasks) {
      const asked = outcome(ask());
      const tookMs = await clock.until(() => asked.done, 'it ends', 60_000);
      t.ok(tookMs < 500, `${tookMs} ms`);
      t.match(asked.error, { code: 'certificateUntrusted', message: /of another cluster/ });
    }
    cluster.down.delete('http://m3:1');
    foreign.delete('http://m3:1');
    cluster.elect('http://m3:1');
    const taken = outcome(client.submit({ id: 'a', run }));
    await clock.until(() => taken.done, 'the one that answers takes it', 2000);
    t.equal(taken.error, null);
  },
);

t.test(
  'the error gives the last real cause, not the timeout of a try that had no time left',
  async (t) => {
    const { clock, cluster, client } = setUp({ requestTimeout: 3000 });
    cluster.elect(null);
    cluster.intercept = () =>
      clock.nowMs() < startedMs + 2900
        ? { kind: 'unreachable', sent: false, reason: 'connect ECONNREFUSED' }
        : 'hang';
    const startedMs = clock.nowMs();
    const asked = outcome(client.cancel('a'));
    await clock.until(() => asked.done, 'it gives up', 10_000);
    t.match(asked.error, {
      code: 'noLeader',
      message: /Last: \S+ connect ECONNREFUSED\. Managers: .*ECONNREFUSED/,
    });
    t.notMatch(asked.error?.message, /no response\b(?! that counts)/);
  },
);

t.test('the pauses after `overloaded` grow, and are never shorter than asked', async (t) => {
  const { cluster, client, clock } = setUp();
  const times: number[] = [];
  cluster.intercept = ({ name }) =>
    name === 'submitTasks' && times.push(clock.nowMs()) < 7 ? refusal('overloaded', '', 25) : null;
  const submit = outcome(client.submit({ id: 'x', run }));
  await clock.until(() => submit.done, 'the submit');
  const pauses = times.slice(1).map((at, index) => at - (times[index] as number));
  t.ok(Math.min(...pauses) >= 25 && (pauses[5] as number) >= 400, pauses.join());
});

t.test(
  'a client that was given only the leader outlives it, even if it only submits',
  async (t) => {
    const calls: Record<string, (client: QuorateClient) => Promise<unknown>> = {
      submit: (client) => client.submit({ run }),
      submitMany: (client) => client.submitMany([{ run }]),
    };
    for (const [name, call] of Object.entries(calls))
      for (const shedQuestions of [0, 1]) {
        const { clock, cluster, client } = setUp({ managers: ['http://m1:1'] });
        let questions = 0;
        cluster.intercept = (each) =>
          each.name === 'getCluster' && ++questions <= shedQuestions ? refusal('overloaded') : null;
        for (let round = 0; round < 3; round++) {
          await call(client);
          await clock.advance(10);
        }
        t.equal(questions, shedQuestions + 1, `${name}: it asks until it has the other addresses`);
        cluster.down.add('http://m1:1');
        cluster.leader = 'http://m2:1';
        cluster.term++;
        const submitted = outcome(client.submit({ id: 'after', run }));
        await clock.advance(5000);
        t.equal(submitted.value?.id, 'after', name);
        await client.close();
      }
  },
);

t.test('a submit that may have arrived is repeated only within the retry window', async (t) => {
  for (const [first, outageMs, code] of [
    ['lose', 40_000, undefined],
    ['lose', 70_000, 'outcomeUnknown'],
    [refusal('overloaded'), 70_000, undefined],
  ] as const) {
    const { clock, cluster, client } = setUp({ requestTimeout: 300_000 });
    let calls = 0;
    cluster.intercept = ({ name }) => {
      if (name !== 'submitTasks') return null;
      return calls++ === 0 ? first : refusal('overloaded');
    };
    const submit = outcome(client.submit({ run }));
    await clock.advance(outageMs);
    cluster.intercept = () => null;
    await clock.advance(10_000);
    t.same([submit.done, submit.error?.code], [true, code]);
  }
});

t.test('a caller who gives up still cancels at managers that know no callerId', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.intercept = ({ input }) => {
    const [field] = /callerId|unlessJoined/.exec(JSON.stringify(input.body)) ?? [];
    if (field === undefined) return null;
    return { kind: 'rejected', problem: errorToProblem(fieldError([0, field], 'unknown field')) };
  };
  const controller = new AbortController();
  const running = outcome(client.run('work', null, { id: 'a', signal: controller.signal }));

  await clock.until(() => cluster.tasks.has('a'), 'the task is submitted', 5000);
  controller.abort();
  await clock.until(() => running.done, 'the run has ended', 5000);

  t.equal(cluster.tasks.get('a')?.state, 'cancelled');
});

t.test(
  'a waiting call asks only the followers who leads, and later if the cluster is busy',
  async (t) => {
    for (const [isBusy, idleMs, firstCheckMs] of [
      [false, 0, 750],
      [true, 0, 3000],
      [true, 15_000, 750],
    ] as const) {
      const { clock, cluster, client } = setUp();
      const response = { id: 'a' } as never;
      cluster.intercept = ({ name }) =>
        name === 'getTask' ? { kind: 'ok', response, ...(isBusy && { isBusy }) } : null;
      await client.getTask('a');
      await clock.advance(idleMs + 100);
      cluster.calls.length = 0;
      const listProbed = (): string[] =>
        cluster.calls.filter(({ name }) => name === 'getLeader').map(({ address }) => address);

      cluster.frozen.add('http://m1:1');
      cluster.elect('http://m2:1');
      const read = outcome(client.getTask('a'));
      await clock.advance(firstCheckMs - 10);
      t.same(listProbed(), []);

      await clock.until(() => read.value !== null, 'the call moves to the new leader', 200);
      t.same(listProbed(), ['http://m2:1', 'http://m3:1']);
      await client.close();
    }
  },
);

t.test('the clients of a busy cluster do not flood its election with probes', async (t) => {
  const { clock, cluster, client } = setUp();
  cluster.intercept = ({ name }) => (name === 'submitTasks' ? refusal('overloaded') : null);
  const submit = outcome(client.submit({ run }));
  await clock.until(() => cluster.count('submitTasks') > 1, 'a rejection', 1000);

  cluster.intercept = () => null;
  cluster.kill('http://m1:1');
  await clock.advance(1000);
  t.ok(cluster.count('getLeader') <= 6, `${cluster.count('getLeader')} probes`);

  cluster.elect('http://m2:1');
  await clock.until(() => submit.value !== null, 'the submit succeeds', 2000);
});

t.test(
  'a submit with a short timeout ends with a refusal, not with an unknown outcome',
  async (t) => {
    const clock = new ManualClock();
    const cluster = new FakeCluster(clock);
    const port = cluster.port();
    const refusalMs = 600;
    const call: typeof port.call = async (address, name, input, options) => {
      if (name !== 'submitTasks') return port.call(address, name, input, options);
      await new Promise<void>((resolve) =>
        clock.after(Math.min(refusalMs, options.timeoutMs), resolve),
      );
      if (options.timeoutMs < refusalMs) return { kind: 'unreachable', sent: true, reason: 'late' };
      return { kind: 'rejected', problem: problem('overloaded', 'busy', 500) };
    };
    const transport = { ...port, call };
    const client = new QuorateClient({
      managers: cluster.addresses,
      transport,
      clock,
      requestTimeout: 1800,
    });

    const submit = outcome(client.submit({ run }));
    await clock.until(() => submit.done, 'the submit gives up', 2000);

    t.equal(submit.error?.code, 'overloaded');
  },
);

t.test('a silent manager gets no new connection for each probe', async (t) => {
  const { clock, cluster, client } = setUp({ requestTimeout: 4000 });
  for (const address of cluster.addresses) cluster.frozen.add(address);

  const read = outcome(client.getTask('a'));
  await clock.until(() => read.done, 'the call gives up', 5000);

  t.equal(cluster.count('getLeader'), 3);
  t.match(read.error?.message, /not reached \(no response within 1000 ms\)/);
});

t.test('no sign of overload: a read that is refused at once', async (t) => {
  const { clock, cluster, client } = setUp();
  await client.submit({ id: 'a', run });
  cluster.intercept = ({ name }) => (name === 'getTask' ? refusal('overloaded') : null);
  const read = outcome(client.getTask('a'));
  await settle();
  cluster.intercept = () => null;
  await clock.until(() => read.done, 'the read is repeated', 2000);

  cluster.kill('http://m1:1');
  cluster.elect('http://m2:1');
  const submit = outcome(client.submit({ run }));
  await clock.advance(50);

  t.ok(submit.value, 'the client fails over without a pause');
});

t.test('no sign of overload: a single slow follower', async (t) => {
  const isBusyWith = async (...slow: string[]): Promise<boolean> => {
    const clock = new ManualClock();
    const cluster = new FakeCluster(clock);
    const port = cluster.port();
    const call: typeof port.call = async (address, name, input, options) => {
      if (slow.includes(address)) await new Promise<void>((resolve) => clock.after(900, resolve));
      return port.call(address, name, input, options);
    };
    const managers = new Managers({
      addresses: cluster.addresses,
      transport: { ...port, call },
      clock,
      random: seededRandom(1),
    });

    void managers.check();
    await clock.advance(1000);
    return managers.isBusy;
  };

  t.equal(await isBusyWith('http://m2:1'), false);
  t.equal(await isBusyWith('http://m2:1', 'http://m3:1'), true, 'two slow followers are a sign');
  t.equal(await isBusyWith('http://m1:1'), true, 'and so is a slow leader');
});
