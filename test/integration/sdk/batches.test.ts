/** The rules of docs/guides/batches.md. e2e/tasks/batches.test.ts has those that need processes. */
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { transformSync } from 'esbuild';
import { z } from 'zod';
import * as quorate from '../../../src/index.ts';
import { createTestCluster } from '../../../src/testing/index.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { createGate } from '../../support/sdk/contract.ts';

const { batched, NonRetryableError, PostponeError, RetryAfterError } = quorate;

type Run = (inputs: string[], context: quorate.BatchContext) => unknown;
type TaskOptions = Omit<quorate.TaskRequest, 'run'>;

/**
 * Starts a handler with batches of four and a wait of ten seconds. Each item is a letter, which is
 * also the id of its task, and `calls` has the letters of each call.
 */
async function start(t: Test, run: Run = () => {}) {
  const cluster = await createTestCluster({ handlerWait: '20ms' });
  t.teardown(() => cluster.close());

  const calls: string[] = [];
  const insert = batched({
    size: 4,
    wait: '10s',
    input: z.string().regex(/[a-z]/),
    run(inputs, context) {
      calls.push(inputs.join(''));
      return run(inputs, context) as undefined;
    },
  });
  const worker = await cluster.startWorker({ handlers: { insert } });

  async function submit(letters: string, options: TaskOptions = {}): Promise<void> {
    await cluster.client.submitMany(
      [...letters].map((id) => ({
        id,
        run: { type: 'handler', name: 'insert', input: id },
        ...options,
      })),
    );
    await cluster.advance(0);
  }

  /** Groups the letters by their state and attempt, as in `{ 'succeeded 1': 'abc' }`. */
  async function getOutcomes(letters: string): Promise<Record<string, string>> {
    const outcomes: Record<string, string> = {};
    for (const id of letters) {
      const { state, attempt } = await cluster.client.getTask(id);
      const outcome = `${state} ${attempt}`;
      outcomes[outcome] = (outcomes[outcome] ?? '') + id;
    }
    return outcomes;
  }

  return { cluster, client: cluster.client, worker, calls, submit, getOutcomes };
}

const throwFor =
  (letter: string, error: Error): Run =>
  (inputs) => {
    if (inputs.includes(letter)) throw error;
  };

function throwOnce(error: Error): Run {
  const errors = [error];
  return () => {
    if (errors.length > 0) throw errors.pop();
  };
}

t.test('a full batch is sent at once, and the rest when its first item has waited', async (t) => {
  const { cluster, calls, submit } = await start(t);

  await submit('abcdefghi');
  await cluster.advance('9s');
  await submit('j');
  t.same(calls, ['abcd', 'efgh']);

  await cluster.advance('1s');
  t.same(calls, ['abcd', 'efgh', 'ij']);
});

t.test('a batch holds one queue and one group, and no invalid input', async (t) => {
  const seen: string[] = [];
  const { cluster, submit } = await start(t, (_, { queue, group, items }) => {
    seen.push(`${queue}/${group}: ${items.map((item) => item.taskId)}`);
  });

  // The input `1` is not a letter, so the handler's schema refuses it.
  await submit('a1b');
  await submit('cd', { group: 'acme' });
  await submit('e', { queue: 'other' });
  await cluster.advance('10s');

  t.same(seen, ['insert/: a,b', 'insert/acme: c,d', 'other/: e']);
});

t.test('each item gets its own result', async (t) => {
  const { client, submit } = await start(t, (inputs) => inputs.map((input) => input.toUpperCase()));
  await submit('abcd');
  for (const id of 'abcd') t.equal((await client.getTask(id)).result?.value, id.toUpperCase());
});

const FAILURES: Record<string, { run: Run; calls: string; outcomes: object }> = {
  'a throw costs each item an attempt, and the retries are batched again': {
    run: throwOnce(new Error('503')),
    calls: 'abcd abcd',
    outcomes: { 'succeeded 2': 'abcd' },
  },
  'a PostponeError postpones all items': {
    run: throwOnce(new PostponeError('5s')),
    calls: 'abcd abcd',
    outcomes: { 'succeeded 1': 'abcd' },
  },
  'a NonRetryableError fails only an item that was alone': {
    run: throwFor('c', new NonRetryableError('400')),
    calls: 'abcd abcd a b c d',
    outcomes: { 'succeeded 3': 'abd', 'failed 3': 'c' },
  },
  'a SkipError skips only an item that was alone': {
    run: throwFor('c', new quorate.SkipError()),
    calls: 'abcd abcd a b c d',
    outcomes: { 'succeeded 3': 'abd', 'cancelled 3': 'c' },
  },
  'the last attempt of each item runs alone': {
    run: throwFor('a', new Error('bad row')),
    calls: 'abcd abcd a b c d',
    outcomes: { 'failed 3': 'a', 'succeeded 3': 'bcd' },
  },
  'a RetryAfterError with another name does not multiply the calls': {
    run: throwFor('a', Object.assign(new RetryAfterError('429', '5s'), { name: 'Throttled' })),
    calls: 'abcd abcd abcd',
    outcomes: { 'failed 3': 'abcd' },
  },
  'a bad item fails alone even if RetryAfterErrors have used up the other attempts': {
    run(inputs, { items }) {
      if (items.some(({ attempt }) => attempt < 3)) throw new RetryAfterError('429', '5s');
      if (inputs.includes('a')) throw new Error('bad row');
    },
    calls: 'abcd abcd abcd a b c d',
    outcomes: { 'failed 3': 'a', 'succeeded 3': 'bcd' },
  },
  'a NonRetryableError among the results is final': {
    run: (inputs) => inputs.map((input) => (input === 'b' ? new NonRetryableError('400') : input)),
    calls: 'abcd',
    outcomes: { 'succeeded 1': 'acd', 'failed 1': 'b' },
  },
  'a RetryAfterError does not multiply the calls': {
    run: throwFor('a', new RetryAfterError('429', '5s')),
    calls: 'abcd abcd abcd',
    outcomes: { 'failed 3': 'abcd' },
  },
  'an Error among the results fails only its own item': {
    run: (inputs) => inputs.map((input) => (input === 'b' ? new Error('bad row') : input)),
    calls: 'abcd b b',
    outcomes: { 'succeeded 1': 'acd', 'failed 3': 'b' },
  },
};

for (const [title, expected] of Object.entries(FAILURES))
  t.test(title, async (t) => {
    const { cluster, calls, submit, getOutcomes } = await start(t, expected.run);
    await submit('abcd', { maxAttempts: 3 });
    await cluster.advance('1m');

    t.equal(calls.join(' '), expected.calls);
    t.same(await getOutcomes('abcd'), expected.outcomes);
  });

t.test('results that do not match the inputs are an error, and are not retried', async (t) => {
  for (const returned of [[1, 2, 3], { rowCount: 4 }]) {
    const { cluster, client, calls, submit } = await start(t, () => returned);
    await submit('abc');
    await t.rejects(client.run('insert', 'd'), {
      code: 'invalidBatchResult',
      message: /batch of 4/,
    });

    await cluster.advance('1m');
    t.same(calls, ['abcd']);
  }
});

t.test('an item with one attempt is never passed to run twice', async (t) => {
  const { cluster, calls, submit, getOutcomes } = await start(
    t,
    throwFor('a', new NonRetryableError('400')),
  );
  await submit('abc', { maxAttempts: 1 });
  await submit('d');
  await cluster.advance('1m');

  t.same(calls, ['abcd', 'd']);
  t.same(await getOutcomes('abcd'), { 'failed 1': 'abc', 'succeeded 2': 'd' });
});

t.test('an item that is cancelled before the call is left out', async (t) => {
  const { cluster, client, calls, submit, getOutcomes } = await start(t);
  await submit('abc');
  await client.cancel('b');
  await cluster.advance(0);
  t.same(await getOutcomes('b'), { 'cancelled 1': 'b' });

  await submit('de');
  t.same(calls, ['acde']);
});

t.test('an item that is cancelled during the call is left out of the retry', async (t) => {
  const { cluster, client, calls, submit } = await start(t, async (inputs): Promise<void> => {
    await cluster.sleep('1s');
    if (inputs.length === 4) throw new NonRetryableError('400');
  });
  await submit('abcd');
  await client.cancel('c');
  await cluster.advance('1m');

  t.same(calls, ['abcd', 'abd']);
});

t.test('a short timeout sends the batch early, and stops only its own item', async (t) => {
  let aborted: boolean[] = [];
  const { cluster, submit, getOutcomes } = await start(t, async (_, context): Promise<void> => {
    await cluster.sleep('2s');
    aborted = [context, ...context.items].map(({ signal }) => signal.aborted);
  });
  await submit('a', { timeout: '60s' });
  await submit('b', { timeout: '1s', maxAttempts: 1 });
  await cluster.advance('3s');

  t.same(aborted, [false, false, true], 'the signals of the call, of a and of b');
  t.same(await getOutcomes('ab'), { 'succeeded 1': 'a', 'failed 1': 'b' });
});

t.test('a stopped item is stuck only if the whole call ignores its signal', async (t) => {
  const { cluster, client, submit, getOutcomes } = await start(
    t,
    (): Promise<void> => cluster.sleep('15s'),
  );
  const listStuck = async (): Promise<string[]> =>
    (await client.listTasks()).filter(({ stuckAt }) => stuckAt > 0).map(({ id }) => id);

  await submit('abc', { stopTimeout: '2s' });
  await submit('d', { stopTimeout: '2s', timeout: '1s', maxAttempts: 1 });
  await client.cancel('a');
  await cluster.advance('10s');
  t.same(await listStuck(), [], 'neither the worker nor the leader blames a and d');

  for (const id of 'bc') await client.cancel(id);
  await cluster.advance('1s');
  t.same(await listStuck(), [], 'the call gets a whole stop timeout');

  await cluster.advance('2s');
  t.same((await listStuck()).sort(), [...'abcd']);

  await cluster.advance('3s');
  t.same(await getOutcomes('abcd'), { 'cancelled 1': 'abc', 'failed 1': 'd' });
});

/** Fills a worker with the items `victim` and `other`, and preempts `victim` in a call of 15 s. */
async function preemptItem(t: Test, { noticesStop = false } = {}) {
  const cluster = await createTestCluster({ handlerWait: '20ms' });
  t.teardown(() => cluster.close());
  const { client } = cluster;

  const insert = batched({
    size: 2,
    wait: '10s',
    async run(_: null[], { items }): Promise<undefined> {
      if (noticesStop) await Promise.race(items.map(({ signal }) => once(signal, 'abort')));
      await cluster.sleep('15s');
    },
  });
  await cluster.startWorker({ capacity: { slots: 2 }, handlers: { insert, urgent: () => 1 } });

  await client.submit('insert', null, { id: 'victim', stopTimeout: '2s', preemptible: true });
  await client.submit('insert', null, { id: 'other', stopTimeout: '2s' });
  await cluster.advance(0);
  await client.submit('urgent', null, { id: 'urgent', priority: 1 });
  await cluster.advance('10s');

  t.match(
    await client.getTask('victim'),
    { stuckAt: 0, progress: { message: /^stopped while its batch/ } },
    'neither the worker nor the leader blames the preempted item',
  );
  return { cluster, client };
}

t.test('a preempted item is not stuck, and succeeds with its call', async (t) => {
  const { cluster, client } = await preemptItem(t);
  await cluster.advance('7s');

  t.match(await client.getTask('victim'), {
    attempts: [{ outcome: 'succeeded' }],
    progress: { message: null },
  });
  t.match(await client.getTask('urgent'), { state: 'succeeded' });
});

t.test('a preempted item runs again if the call has noticed the stop', async (t) => {
  const { cluster, client } = await preemptItem(t, { noticesStop: true });
  await cluster.advance('9s');

  const { state, attempt, attempts } = await client.getTask('victim');
  t.same([state, attempt], ['running', 1]);
  t.match(attempts[0], { outcome: 'released', reason: /^preempted/ });
});

t.test('a preempted item is stuck if the whole call ignores its signal', async (t) => {
  const { cluster, client } = await preemptItem(t);
  await client.cancel('other');
  await cluster.advance('3s');

  t.ok((await client.getTask('victim')).stuckAt > 0);
});

t.test("the call's signal aborts when all items have stopped", async (t) => {
  let hasAborted = false;
  const { cluster, client, submit } = await start(t, async (_, { signal }) => {
    await once(signal, 'abort');
    hasAborted = true;
  });
  await submit('abcd');

  for (const id of 'abcd') {
    t.equal(hasAborted, false);
    await client.cancel(id);
    await cluster.advance(0);
  }
  t.equal(hasAborted, true);
});

t.test('a closing worker sends its open batches at once', async (t) => {
  const { cluster, worker, submit, getOutcomes } = await start(t);
  await submit('ab');

  void worker.close({ timeout: '1m' });
  await cluster.advance(0);
  t.same(await getOutcomes('ab'), { 'succeeded 1': 'ab' });
});

t.test('after a shutdown, a call counts only if it has not noticed its signal', async (t) => {
  for (const [noticesSignal, state] of [
    [true, 'pending'],
    [false, 'succeeded'],
  ] as const) {
    const gate = createGate();
    const { cluster, client, worker, submit } = await start(t, async (_, { signal }) => {
      await (noticesSignal ? once(signal, 'abort') : gate.opened);
    });
    await submit('abcd');

    void worker.close({ timeout: 0 });
    await cluster.advance(0);
    gate.open();
    await cluster.advance(0);
    t.equal((await client.getTask('d')).state, state);
  }
});

t.test('a worker that is lost with a batch loses no item', async (t) => {
  const { cluster, calls, submit, getOutcomes } = await start(t, async (): Promise<void> => {
    if (calls.length === 1) await cluster.loseWorker();
  });
  await submit('abcd');
  await cluster.advance('1m');

  t.same(calls, ['abcd', 'abcd']);
  t.same(await getOutcomes('abcd'), { 'succeeded 2': 'abcd' });
});

t.test('invalid options are refused', async (t) => {
  const changes = [
    { size: 0 },
    { size: 1.5 },
    { wait: undefined },
    { wait: '2d' },
    { run: 1 },
    { max: 1 },
  ];
  for (const change of changes)
    t.throws(() => batched({ size: 2, wait: 1, run() {}, ...change } as never), {
      code: 'invalidRequest',
      message: new RegExp(`^batched: .*${Object.keys(change)}`),
    });
});

t.test('a worker warns of too few slots, and refuses to hold only one item', async (t) => {
  const warnings: unknown[] = [];
  const logger: quorate.Logger = {
    log: (_level, message, fields) => void (/never be full/.test(message) && warnings.push(fields)),
    child: () => logger,
  };
  const cluster = await createTestCluster({ logger });
  t.teardown(() => cluster.close());
  const startWorker = ({ slots, concurrency }: { slots: number; concurrency: number }) =>
    cluster.startWorker({
      capacity: { slots },
      handlers: { insert: batched({ size: 4, wait: 1, concurrency, run() {} }) },
    });

  const worker = await startWorker({ slots: 4, concurrency: 4 });
  await startWorker({ slots: 3, concurrency: 4 });
  await worker.setSlots(2);
  t.match(warnings, [{ handler: 'insert', size: 4, maxItems: 3 }, { maxItems: 2 }]);

  await t.rejects(startWorker({ slots: 1, concurrency: 4 }), {
    message: /'insert', whose batches cannot form/,
  });
  await t.rejects(startWorker({ slots: 4, concurrency: 1 }), {
    message: /'insert', whose batches cannot form/,
  });
});

t.test("the guide's handler sends 1,000 rows in 15 requests, of which five fail", async (t) => {
  let requests = 0;
  const stored = new Set<string>();
  async function fetch(_url: string, { body }: { body: string }) {
    requests += 1;
    if (requests <= 5) return { ok: false, status: 503 };
    for (const { id } of JSON.parse(body)) stored.add(id);
    return { ok: true, status: 200 };
  }

  // Evaluate the guide's first code block, with this SDK and the fake `fetch`.
  const page = readFileSync(join(packageRoot(), 'docs/guides/batches.md'), 'utf8');
  const block = /```ts\n(.*?)```/s.exec(page)?.[1] ?? '';
  const { code } = transformSync(block, { loader: 'ts', format: 'cjs' });
  const handlers = new Function('require', 'fetch', `${code} return handlers;`)(
    () => quorate,
    fetch,
  );

  const cluster = await createTestCluster();
  t.teardown(() => cluster.close());
  await cluster.startWorker({ handlers, capacity: { slots: 200 } });
  await cluster.client.submitMany(
    Array(1000).fill({ run: { type: 'handler', name: 'index', input: 'text' } }),
  );
  await cluster.advance('1m');

  // Ten batches of 100 rows, and the five requests that failed.
  t.same({ requests, rows: stored.size }, { requests: 15, rows: 1000 });
});
