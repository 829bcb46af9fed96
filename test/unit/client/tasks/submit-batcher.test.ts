/**
 * How the client batches and retries submits, against a fake cluster in virtual time.
 *
 * `setUp` gives a client of three fake managers, of which m1 leads. `track` shows a promise's
 * outcome without awaiting it. `clock.until` advances time up to a limit, and returns how long it
 * took. `cluster.intercept` decides the fate of each call: a result, 'hang', 'lose' (it is
 * executed, but its answer is lost), or null to let it pass. `settle` runs all pending promise
 * callbacks.
 */

import { randomBytes } from 'node:crypto';
import { QuorateClient, QuorateError } from '../../../../src/client/index.ts';
import { Managers } from '../../../../src/client/managers/find-leader.ts';
import { estimateBytes, withPayload } from '../../../../src/client/tasks/payloads.ts';
import { SubmitBatcher } from '../../../../src/client/tasks/submit-batcher.ts';
import type { EncodedPayload } from '../../../../src/model/tasks/payload.ts';
import { problem } from '../../../../src/protocol/errors.ts';
import { RETRYABLE_CODES } from '../../../../src/protocol/repeats.ts';
import type { SubmitResult, TaskRequest } from '../../../../src/protocol/schemas/task-requests.ts';
import { decodeValue } from '../../../../src/shared/payload.ts';
import { FakeCluster, INVALID_PRIORITY, refusal } from '../../../support/client/fake-cluster.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { seededRandom } from '../../../support/seeded-random.ts';
import { run, setUp, track } from '../helpers.ts';

t.test('an input is serialized at the call, and sent exactly', async (t) => {
  const input = { id: 2n ** 63n + 1n, tiny: Number.MIN_VALUE, text: '"5e-324 '.repeat(500) };
  const request: TaskRequest = { id: 'a', run: { type: 'handler', name: 'work', input } };
  const expected = structuredClone(input);
  const { run } = withPayload(request) as { run: { input: unknown; payload: EncodedPayload } };
  input.text = 'changed';

  // An input of this size is compressed with Brotli.
  t.same([run.input, run.payload.encoding, decodeValue(run.payload)], [undefined, 'br', expected]);
});

t.test('small inputs are sent as JSON texts, also those of an array', async (t) => {
  const arrayTask = {
    run: { type: 'handler', name: 'work' },
    array: { inputs: [{ a: 1 }, null] },
  } as const;
  t.same(withPayload(arrayTask).array, { payloads: ['{"a":1}', 'null'] });
  t.same(withPayload({ run: { ...arrayTask.run, input: 0 } }).run, {
    ...arrayTask.run,
    payload: '0',
  });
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

    // These refusals keep the next requests in flight for a second.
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
    // The wrapper adds the promise hops of an application's own async function.
    for (let i = 0; i < 20; i++) await (async () => client.submit({ id: `${name}-${i}`, run }))();
  };

  await Promise.all(Array.from({ length: 32 }, (_, i) => caller(`c${i}`)));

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
    // A UUID of version 7, which sorts by time.
    t.match(ids[0], /^[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[89ab]/);
  },
);

t.test(
  'submit: each caller gets its own outcome, and an invalid task does not fail the rest of its batch',
  async (t) => {
    const { cluster, client } = setUp();
    await client.submit({ id: 'taken', run });
    const createTask = (index: number): TaskRequest => {
      if (index === 13) return { id: 't13', run, priority: INVALID_PRIORITY };
      if (index === 20) return { id: 'taken', run, priority: 2 };
      return { id: `t${index}`, run };
    };

    const submits = Array.from({ length: 40 }, (_, index) =>
      track(client.submit(createTask(index))),
    );
    for (let round = 0; round < 20; round++) await settle();

    t.equal(submits.filter((submit) => submit.value !== null).length, 38);
    t.match(submits[13]?.error, {
      name: 'QuorateError',
      code: 'invalidRequest',
      message: /^task\.priority: expected/,
    });
    t.match(submits[20]?.error, { code: 'taskConflict' });
    // The 38 accepted tasks, and `taken`.
    t.equal(cluster.tasks.size, 39);
    t.ok(
      cluster.count('submitTasks') < 15,
      `bisecting took ${cluster.count('submitTasks')} requests`,
    );
  },
);

t.test(
  'submitMany: the error lists the outcome of each task, and valid tasks are accepted',
  async (t) => {
    const { cluster, client } = setUp();
    await client.submit({ id: 'taken', run });

    const many = client.submitMany([
      { id: 'm1', run },
      { id: 'm2', run, priority: INVALID_PRIORITY },
      { id: 'taken', run, priority: 2 },
      { id: 'm3', run },
    ]);
    await t.rejects(many, {
      name: 'TasksRejectedError',
      code: 'invalidRequest',
      message: /^2 of 4 tasks were rejected\. The first, at index 1: task\.priority: expected/,
      results: [
        { id: 'm1', error: null },
        { id: 'm2', state: null, error: { code: 'invalidRequest' } },
        { id: 'taken', error: { code: 'taskConflict' } },
        { id: 'm3', error: null },
      ],
    });
    t.ok(cluster.tasks.has('m1') && cluster.tasks.has('m3'), 'the others were accepted');
  },
);

t.test('an empty list is accepted, and arguments of the wrong type are refused', async (t) => {
  const { client } = setUp();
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
});

t.test('submitMany: sends requests of at most 1000 tasks and 4 MiB, in order', async (t) => {
  const { cluster, client } = setUp();

  const results = await client.submitMany(
    Array.from({ length: 2500 }, (_, i) => ({ id: `t${i}`, run })),
  );
  t.equal(results.length, 2500);
  t.same(
    results.map((result) => result.id),
    Array.from({ length: 2500 }, (_, i) => `t${i}`),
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
    Array.from({ length: 7 }, (_, i) => ({
      id: `big${i}`,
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
});

t.test('the size of a circular task gets a fixed estimate', async (t) => {
  const circle: unknown[] = [];
  for (let i = 0; i < 10; i++) circle.push(circle);
  t.equal(estimateBytes({ run: circle } as never), 256, 'a circular task is left to its request');
});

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

t.test(
  'submitMany: a single task is retried after the same errors as a whole request',
  async (t) => {
    // The first response accepts this many of the two tasks, and rejects the rest with `code`.
    for (const code of RETRYABLE_CODES)
      for (const accepted of [1, 0]) {
        const { clock, cluster, client } = setUp();
        const results = ['a', 'b'].map((id, i) => ({
          id,
          state: null,
          existing: false,
          revision: 0,
          error: i < accepted ? null : { code, detail: '' },
        }));
        const responses = [{ kind: 'ok', response: { results } as never } as const];
        cluster.intercept = ({ name }) => (name === 'submitTasks' && responses.pop()) || null;

        const submitted = track(client.submitMany(results.map(({ id }) => ({ id, run }))));
        await clock.until(() => submitted.done, 'it ends', 1000);
        t.same([submitted.error, cluster.tasks.has('b')], [null, true], code);
      }
  },
);

t.test('batcher: outcomes that do not match their tasks are given to no caller', async (t) => {
  const { clock, cluster } = setUp();
  cluster.intercept = ({ name }) =>
    name === 'submitTasks' ? { kind: 'ok', response: { results: [] } as never } : null;
  const managers = new Managers({
    addresses: cluster.addresses,
    transport: cluster.port(),
    clock,
    random: seededRandom(3),
  });
  const batcher = new SubmitBatcher({
    context: { transport: cluster.port(), managers, clock, random: seededRandom(4) },
    timeoutMs: 1000,
    attemptMs: 1000,
  });

  const seen: unknown[] = [];
  batcher.add({
    task: { id: 'a', run },
    bytes: 10,
    settle: (result: SubmitResult) => seen.push(result),
    fail: (error) => seen.push(error),
  });
  await settle();

  t.equal(seen.length, 1);
  t.ok(seen[0] instanceof QuorateError && seen[0].code === 'internal');
});

t.test('a submit that may have arrived is repeated only within the retry window', async (t) => {
  // The fake cluster announces a retry window of 60 s.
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

    const submit = track(client.submit({ run }));
    await clock.advance(outageMs);
    cluster.intercept = () => null;
    await clock.advance(10_000);

    t.same([submit.done, submit.error?.code], [true, code]);
  }
});

t.test(
  'a submit with a short timeout ends with a refusal, not with an unknown outcome',
  async (t) => {
    const clock = new ManualClock();
    const cluster = new FakeCluster(clock);
    const port = cluster.port();
    // A refusal takes this long. A last try with less time left would end with an unknown outcome.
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

    const submit = track(client.submit({ run }));
    await clock.until(() => submit.done, 'the submit gives up', 2000);

    t.equal(submit.error?.code, 'overloaded');
  },
);
