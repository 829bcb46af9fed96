/**
 * What the SDK promises, on `quorate-cluster/testing` (test-cluster.test.ts) and a real cluster
 * (e2e/tasks/sdk.test.ts).
 */

import { z } from 'zod';
import {
  defineHandlers,
  type Handlers,
  NonRetryableError,
  PostponeError,
  type QuorateClient,
  type QuorateClientOptions,
  type TasksRejectedError,
  type Worker,
  withMiddleware,
} from '../../../src/index.ts';
import { MAX_JSON_DEPTH } from '../../../src/model/task.ts';
import type { Test } from '../exact-tap.ts';

export interface Subject {
  createClient(options?: Pick<QuorateClientOptions, 'handlers' | 'middleware'>): QuorateClient;
  startWorker(options: { handlers: Handlers }): Promise<Worker>;
  /** Lets time pass until the promise has settled. */
  wait<Value>(promise: Promise<Value>): Promise<Value>;
}

/** A promise, `opened`, that resolves when the test calls `open`. */
export function createGate() {
  let open = (): void => {};
  const opened = new Promise<void>((resolve) => {
    open = resolve;
  });
  return { open, opened };
}

const untilAborted = (signal: AbortSignal) =>
  new Promise((resolve) => signal.addEventListener('abort', resolve));
const task = (name: string, input: unknown) => ({ run: { type: 'handler', name, input } }) as const;

export async function sdkContract(
  t: Test,
  { createClient, startWorker, wait }: Subject,
): Promise<void> {
  const client = createClient();
  const serve = (handlers: Handlers) => startWorker({ handlers });
  await serve({ echo: (input) => input });

  await t.test('bytes and large values are inputs and results', async (t) => {
    const large = { rows: Array.from({ length: 1000 }, (_, row) => `row ${row}`) };
    t.same(await client.run('echo', large), large);
    for (const input of [Uint8Array.of(0, 255, 9, 10), new Uint8Array(5000)])
      t.same(await client.run('echo', input), Buffer.from(input));

    await serve({ collect: async (_, { results }) => (await results())[0]?.value });
    await client.run('echo', Buffer.from('a'), { id: 'bytes' });
    t.same(await client.run('collect', null, { dependsOn: ['bytes'] }), Buffer.of(97));

    const array = { inputs: [Uint8Array.of(1)] };
    await client.submit('echo', undefined, { id: 'each', array });
    t.same((await client.waitFor('each:0')).result?.value, Buffer.of(1));
  });

  await t.test('the context is a plain object', async (t) => {
    await serve({
      spread(_, context) {
        const { signal, taskId, log, headers } = { ...context };
        log('a line');
        return [signal.aborted, taskId, headers];
      },
    });

    t.same(await client.run('spread', null, { id: 's', headers: { a: 'b' } }), [
      false,
      's',
      { a: 'b' },
    ]);

    const lines: string[] = [];
    for await (const { bytes } of client.logs('s')) lines.push(String(bytes));
    t.same(lines, ['a line\n']);
  });

  await t.test(
    'progress before the first await reaches the caller, and so does later progress',
    async (t) => {
      const gates = [createGate(), createGate()];
      const seen: unknown[] = [];
      await serve({
        async steps(_, { progress }) {
          for (const [index, { opened }] of gates.entries()) {
            progress(index / 2, 'step');
            await opened;
          }
        },
      });

      await client.run('steps', null, {
        onProgress: ({ fraction }) => {
          seen.push(fraction);
          gates[seen.length - 1]?.open();
        },
      });
      t.same(seen, [0, 0.5]);
    },
  );

  await t.test(
    'progress can be any JSON value, and one that cannot be stored throws',
    async (t) => {
      const gate = createGate();
      const nest = (levels: number): object => (levels === 1 ? [] : [nest(levels - 1)]);
      const data = { nodes: ['a', null], value: 2 ** 60, deep: nest(MAX_JSON_DEPTH - 1) };
      await serve({
        async reports(_, { progress }) {
          progress(data, 'two nodes');
          await gate.opened;
        },
        long: (_, { progress }) => progress('x'.repeat(16 << 10)),
        deep: (_, { progress }) => progress(nest(MAX_JSON_DEPTH + 1)),
        notJson: (_, { progress }) => progress({ at: new Date() }),
      });

      const seen: unknown[] = [];
      await client.run('reports', null, {
        onProgress: (progress) => {
          seen.push(progress);
          gate.open();
        },
      });
      t.same(seen, [{ fraction: null, message: 'two nodes', data }]);

      for (const name of ['long', 'deep', 'notJson'])
        await t.rejects(client.run(name, null), { code: 'invalidProgress', task: { attempt: 1 } });
    },
  );

  await t.test('a step streams JSON values, and leaves the progress alone', async (t) => {
    const gate = createGate();
    const halvesOfEmoji = ['\ud83d', '\ude00'];
    const objects = [{ payload: '1' }, JSON.parse('{"__proto__":{"a":1}}')];
    const chunks = ['', 'a\n\t\0', null, 0, 2 ** 60, [], ...halvesOfEmoji, ...objects];
    const result = 'large '.repeat(1000);
    await serve({
      streams: (_, { step, progress }) =>
        step('answer', async ({ emit }) => {
          progress(0.5, 'thinking');
          for (const chunk of chunks) emit(chunk);
          await gate.opened;
          return result;
        }),
    });
    const { id } = await client.submit('streams', null);

    const received: unknown[] = [];
    for await (const event of client.stream(id)) {
      gate.open();
      if (event.type === 'chunk') received.push(event.value);
      if (event.type === 'end') received.push(event.task.progress, event.task.result?.value);
    }

    const progress = { fraction: 0.5, message: 'thinking' };
    t.equal(JSON.stringify(received), JSON.stringify([...chunks, progress, result]));
    t.match(await client.listCheckpoints(id), { length: 1 });
  });

  await t.test('the context has the time of the submit, the queue, group and labels', async (t) => {
    await serve({
      about: (_, { submittedAt, queue, group, labels }) => ({ submittedAt, queue, group, labels }),
    });
    const given = { queue: 'other', group: 'ann', labels: { team: 'red' } };

    for (const [options, expected] of [
      [given, given],
      [{}, { queue: 'about', group: '', labels: {} }],
    ] as const) {
      const { id } = await client.submit('about', null, options);
      const { submittedAt, result } = await client.waitFor(id);
      t.same(result?.value, { submittedAt, ...expected });
    }
  });

  await t.test('the context has the priority, also after it was changed', async (t) => {
    await serve({ urgency: (_, { priority }) => priority });
    t.equal(await client.run('urgency', null), 0);
    t.equal(await client.run('urgency', null, { priority: -3 }), -3);

    const { id } = await client.submit('urgency', null, { priority: 1, delay: '1h' });
    await client.updateTask(id, { priority: 7, runAt: 'now' });
    t.equal((await client.waitFor(id)).result?.value, 7);
  });

  await t.test('a paused worker takes no task, not even one without slots', async (t) => {
    const worker = await serve({ held: () => 'ran' });
    await worker.pause();

    const { id } = await client.submit('held', null, { resources: { slots: 0 } });
    t.match(await client.nodes.get(worker.nodeId), { state: 'ready', paused: true });
    t.match(await client.explain(id), { unblock: [/^Call worker\.resume\(\) on node /] });

    await worker.resume();
    t.equal((await client.waitFor(id)).result?.value, 'ran');
  });

  await t.test('a result that cannot be stored fails once', async (t) => {
    const circle: unknown[] = [];
    circle.push(circle);
    await serve({ circular: () => circle, large: () => 'x'.repeat(2 << 20) });

    for (const name of ['circular', 'large']) {
      const { id } = await client.submit(name, null, { backoff: { delay: 0 } });
      t.match(await client.waitFor(id), { state: 'failed', attempt: 1 }, name);
    }
  });

  await t.test('an input that JSON would change is rejected with its path', async (t) => {
    const circle: unknown[] = [];
    circle.push(circle);
    const message = /input\.list\[0\].* is /;

    for (const value of [
      new Date(),
      new Map(),
      new Set(),
      1n,
      Number.NaN,
      undefined,
      Buffer.of(1),
      circle,
    ]) {
      const input = { list: [value] };
      await t.rejects(client.submit('echo', input), { code: 'invalidInput', message });
      await t.rejects(client.submitMany([task('echo', input)]), { message });
      await t.rejects(
        client.schedules.upsert('never', { every: '1h', task: { name: 'echo', input } }),
        { message },
      );
    }

    class Order {
      id = 1;
      note = undefined;
    }
    t.strictSame(await client.run('echo', new Order()), { id: 1 });
    const large = { id: 1, text: '語\t'.repeat(5000) };
    t.strictSame(await client.run('echo', large), large);
  });

  await t.test('submitMany checks each input against its schema', async (t) => {
    const handlers = defineHandlers({ echo: { input: z.object({ to: z.string() }), run() {} } });
    const results = await createClient({ handlers })
      .submitMany([task('echo', { to: 1 }), task('echo', { to: 'a' })])
      .catch((error: TasksRejectedError) => error.results);
    t.match(results, [{ error: { detail: /'echo' is not valid: to:/ } }, { error: null }]);
  });

  await t.test('an unknown option is named', async (t) => {
    const wrong = { timeuot: 1 } as object;
    const worker = await serve({});

    for (const call of [
      () => createClient(wrong),
      () => startWorker({ handlers: {}, ...wrong }),
      () => serve({ odd: { input: z.null(), run() {}, ...wrong } }),
      () => worker.close(wrong),
      () => worker.on('timeuot' as never, () => {}),
      () => worker.off('timeuot' as never, () => {}),
      () => new PostponeError(1, wrong),
      () => Reflect.apply(client.submit, client, [task('echo', 1), wrong]),
      () => Reflect.apply(client.submitMany, client, [[task('echo', 1)], wrong]),
      () => client.run('echo', null, wrong),
      () =>
        client.schedules.upsert('never', {
          every: '1h',
          ...wrong,
          task: { name: 'echo', input: null },
        }),
      () => client.waitFor('s', wrong),
      () => client.getTask('s', wrong),
      () => client.logs('s', wrong),
      () => client.events(wrong).next(),
      () => client.listTasks(wrong),
    ])
      await t.rejects(
        async () => call(),
        { code: 'invalidRequest', message: /timeuot/ },
        `${call}`,
      );
  });

  await t.test('handlers and middleware of the wrong shape are rejected at once', async (t) => {
    class Service {
      resize() {}
    }
    for (const [handlers, message] of [
      [async () => {}, /^handlers: expected a plain object/],
      ['./processor.js', /^handlers: expected a plain object/],
      [new Service(), /^handlers: expected a plain object/],
      [new Map([['resize', () => {}]]), /^handlers: expected a plain object/],
      [{ resize: undefined }, /^handler 'resize': expected a function/],
      [{ resize: { input: z.null() } }, /^handler 'resize': expected a function/],
      [{ resize: { input: { type: 'null' }, run() {} } }, /^handler 'resize': input must be/],
    ] as const)
      await t.rejects(serve(handlers as never), { code: 'invalidRequest', message });

    for (const middleware of [() => {}, [undefined]])
      t.throws(() => createClient({ middleware } as never), /middleware: expected an array/);
  });

  await t.test('filters take dates', async (t) => {
    const { id } = await client.submit('dated', null);
    for (const [date, expected] of [
      [new Date(0), [id]],
      [new Date('2100-01-01'), []],
    ] as const) {
      const filter = { handler: 'dated', since: date };
      for (const items of [
        client.listTasks(filter),
        client.listAuditEvents(filter),
        client.events({ ...filter, follow: false }),
      ]) {
        const ids = new Set<string>();
        for await (const item of items) ids.add(item.id);
        t.same([...ids], expected);
      }
    }
  });

  await t.test('computed delays and dates are accepted', async (t) => {
    const runAt = new Date('2100-01-01');
    for (const [options, stored] of [
      [{ delay: 1.5 }, { delay: 2 }],
      [{ delay: -5 }, { delay: 0 }],
      [{ timeout: 0.2 }, { timeout: 1 }],
      [{ runAt }, { runAt: runAt.getTime() }],
      [{ backoff: { delay: '1m' } }, { backoff: { maxDelay: 3_600_000 } }],
    ] as const) {
      const { id } = await client.submit('nobody', null, options);
      t.match(await client.getTask(id), stored);
    }
  });

  await t.test(
    'a repeated submit may have other headers, and a schedule takes new ones',
    async (t) => {
      for (const trace of ['a', 'b']) {
        const headers = { trace };
        t.match(await client.submit('nobody', 1, { id: 'twice', headers }), {
          existing: trace === 'b',
        });
        t.match(
          await client.schedules.upsert('rare', {
            every: '9d',
            task: { name: 'nobody', input: 1, headers },
          }),
          {
            task: { headers },
          },
        );
      }
    },
  );

  await t.test('pages are full, even if a search takes several requests', async (t) => {
    // The five matches lie behind more tasks than one request scans.
    await client.submitMany(
      Array.from({ length: 4105 }, (_, i) => task('nobody', i < 4100 ? 0 : 'needle')),
    );

    const filter = { text: 'needle', limit: 2 };
    t.same((await client.scanTasks(filter)).tasks, []);
    t.equal((await client.getTaskPage(filter)).tasks.length, 2);
    t.equal((await client.listTasks(filter)).length, 2);

    const ids: string[] = [];
    for await (const { id } of client.listTasks({ text: 'needle' })) ids.push(id);
    t.same([ids.length, new Set(ids).size], [5, 5]);
    t.equal((await client.listTasks({ limit: 1001 })).length, 1001, 'a limit can exceed a page');
  });

  await t.test('every list is an array when awaited, and can be iterated', async (t) => {
    for (const list of [
      client.listTasks({ limit: 3 }),
      client.listAuditEvents({ limit: 3 }),
      client.listCheckpoints('s'),
      client.queues.list(),
      client.schedules.list(),
      client.workflows.list(),
      client.services.list(),
      client.volumes.list(),
      client.nodes.list(),
      client.managers.list(),
    ]) {
      let count = 0;
      for await (const _ of list) count++;
      t.equal((await list).length, count);
    }
  });

  await t.test('a missing queue name does not pause all queues', async (t) => {
    await t.rejects(client.queues.pause(undefined as never), { code: 'invalidRequest' });
  });

  await t.test(
    'middleware wraps submits and attempts, and keeps the order of submitMany',
    async (t) => {
      const seen: unknown[] = [];
      await serve(
        withMiddleware((_, { headers }, next) => next({ tenant: headers['tenant'] }))
          .use((_, { tenant }, next) =>
            next().catch((error) => {
              seen.push(`${tenant} ${error.code}`);
              throw error;
            }),
          )
          .defineHandlers({
            wrapped: { input: z.number(), run: (n, { tenant }) => seen.push(`${tenant} ${n}`) },
          }),
      );

      // The middleware delays earlier tasks for longer, so they reach `next` in reverse order.
      let pauses = 9;
      const tagging = createClient({
        middleware: [
          async (task, next) => {
            pauses -= 3;
            for (let left = pauses; left > 0; left--) await Promise.resolve();
            return next({ ...task, headers: { tenant: 'a' } });
          },
        ],
      });

      const submitted = await tagging.submitMany([1, 2, 'x'].map((n) => task('wrapped', n)));
      for (const { id } of submitted) await client.waitFor(id);
      t.same(seen, ['a 1', 'a 2', 'a invalidInput']);
    },
  );

  await t.test(
    'a handler that completes while its worker closes counts; one that gave up runs again',
    async (t) => {
      const [started, stopped] = [createGate(), createGate()];
      const handlers = defineHandlers({
        completes: () => stopped.opened,
        checkedEarlier: (_, { signal }) => signal.aborted || stopped.opened,
        polls: (_, { signal }) => stopped.opened.then(() => signal.aborted),
        pollsLate: (_, context) => stopped.opened.then(() => context.signal.aborted),
        throws: (_, { signal }) => stopped.opened.then(() => signal.throwIfAborted()),
        derives: (_, { signal }) => untilAborted(AbortSignal.any([signal])),
        listens(_, { signal }) {
          started.open();
          return untilAborted(signal).then(() => stopped.open());
        },
      });
      const worker = await serve(handlers);
      const ids = Object.keys(handlers);
      for (const id of ids) await client.submit(id, null, { id });
      await started.opened;

      await wait(worker.close({ timeout: 10 }));

      // Only the first two handlers finish without noticing that their signal has aborted.
      for (const [index, id] of ids.entries())
        t.equal(
          (await client.getTask(id)).attempts[0]?.outcome,
          index < 2 ? 'succeeded' : 'released',
          id,
        );
    },
  );

  await t.test("events follow the cluster's decision, with the input and the Error", async (t) => {
    const errors = { soft: new RangeError('soft'), hard: new NonRetryableError('hard') };
    const worker = await serve({
      moody(kind: 'soft' | 'hard' | 'fine') {
        if (kind !== 'fine') throw errors[kind];
      },
    });

    const seen: unknown[] = [];
    worker.on('succeeded', ({ input }) => seen.push(input));
    for (const name of ['retrying', 'failed'] as const)
      worker.on(name, ({ input, error }) =>
        seen.push([name, input, error === errors[input as 'soft']]),
      );

    for (const kind of ['hard', 'soft', 'fine'])
      await wait(
        client.run('moody', kind, { maxAttempts: 2, backoff: { delay: 10 } }).catch(() => {}),
      );
    await wait(worker.close());

    t.same(seen, [
      ['failed', 'hard', true],
      ['retrying', 'soft', true],
      ['failed', 'soft', true],
      'fine',
    ]);
  });

  await t.test('timeouts, cancels, unique keys, schedules and the event stream', async (t) => {
    const started = createGate();
    await serve({
      hang(_, { signal }) {
        started.open();
        return untilAborted(signal);
      },
    });
    const { id } = await client.submit('hang', null, { unique: 'key' });
    await started.opened;

    await t.rejects(client.submit('hang', null, { unique: 'key' }), { code: 'uniqueConflict' });
    await client.cancel(id);
    t.match(await client.waitFor(id), { state: 'cancelled' });

    await t.rejects(wait(client.run('hang', null, { timeout: 20, maxAttempts: 1 })), {
      code: 'timedOut',
    });

    await serve({ tick() {} });
    await client.schedules.upsert('often', { every: '1s', task: { name: 'tick', input: null } });
    const events = client.events({ since: 0, handler: 'tick', types: ['task.succeeded'] });
    t.match(await wait(events.next()), { value: { id: /^often:/ } });
    await events.return();
    await client.schedules.delete('often');
  });

  await t.test('a rate limit spaces the starts', async (t) => {
    await client.queues.upsert('slow', { rateLimit: { max: 1, per: 100 } });
    const submitted = await client.submitMany(
      [1, 2].map((n) => ({ ...task('echo', n), queue: 'slow' })),
    );
    const finished = await wait(Promise.all(submitted.map(({ id }) => client.waitFor(id))));

    const [first = 0, second = 0] = finished.map(({ attempts }) => attempts[0]?.assignedAt);
    t.ok(second - first >= 100, `${second - first} ms apart`);
  });
}
