/** `context.emit` and `@batched` on an embedded agent. python-batches.test.ts has the rules of time. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { startAgent } from '../../../src/agent/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_PYTHON, PYTHON } from '../../support/python.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const TASKS = `import asyncio, json, os
from quorate import *

@handler
def ping(input, context): pass

@handler
def speak(words, context):
    if context.attempt == 1:
        context.emit("withdrawn")
        os._exit(1)
    for word in words: context.emit(word)

@handler
async def hold(input, context):
    context.emit(input)
    await asyncio.Event().wait()

@handler
async def refused(input, context):
    deep = json.loads("[" * 65 + "]" * 65)
    for chunk in b"", deep, float("nan"), "x" * (1 << 20), "x" * (9 << 20), {"key": context.secrets["KEY"]}:
        try: context.emit(chunk)
        except QuorateError as error: context.emit(error.code)
    context.emit(object())

@handler
def unconfirmed(input, context):
    chunks = "before", context.secrets["KEY"], "after"
    os.write(4, b"".join(context._attempt.encode("emit", "", value=chunk) for chunk in chunks))

@handler
def translate(options, context):
    for page in range(context.get_checkpoint("page", 0), 3):
        context.emit(page)
        if (context.attempt, page) == (1, 1): os._exit(1)
        context.set_checkpoint("page", page + 1, **options)

@handler
async def atranslate(options, context):
    for page in range(await context.aget_checkpoint("page", 0), 3):
        context.emit(page)
        if (context.attempt, page) == (1, 1): raise Exception("cut off")
        await context.aset_checkpoint("page", page + 1, **options)

@handler
def megabyte(input, context): return "x" * 1_000_000

@handler
def add_up(method, context): return sum(len(each.value) for each in getattr(context, method)())

@handler
def endless(input, context):
    while True: context.emit("x" * 50_000)

@batched(size=8, wait="1h")
def price(rows, context):
    for row, item in zip(rows, context.items):
        row["price"] *= 100
        item.emit(item.attempt)
    if any(row.get("fault") == "crash" for row in rows): os._exit(1)
    if any(row.get("fault") == "raise" for row in rows): raise NonRetryableError("a bad row")
    return [row["price"] for row in rows]

@batched(size=3, wait="1h")
async def remember(inputs, context):
    if context.items[0].attempt > 1: return [await item.aget_checkpoint("input") for item in context.items]
    await asyncio.gather(*(item.aset_checkpoint("input", input) for input, item in zip(inputs, context.items)))
    raise RetryAfterError("later", 0)

@batched(size=6, wait="1h")
def count(inputs, context): return [len(inputs)] * len(inputs)
`;

for (const concurrency of [1, 4])
  t.test(`with ${concurrency} calls at once in a process`, NEEDS_PYTHON, async (t) => {
    const [folder, secretsDir] = [temporary(t), temporary(t)];
    const file = join(folder, 'tasks.py');
    writeFileSync(file, `${TASKS}set_process_concurrency(${concurrency})`);
    writeFileSync(join(secretsDir, 'KEY'), 'a "long" sécret value', { mode: 0o600 });
    const { client, worker, close } = await startAgent({
      dataDir: join(folder, 'data'),
      handlers: pathToFileURL(file),
      worker: { python: PYTHON, processes: 1, secrets: secretsDir },
      logger: silentLogger,
    });
    t.teardown(() => close({ timeout: 0 }));

    /** Runs a task, and returns its final chunks, its result or error code, and its failed attempts. */
    const run = async (name: string, input: unknown, options = {}) => {
      const { id } = await client.submit(name, input, { backoff: { delay: 1 }, ...options });
      const { state, result, attempts } = await client.waitFor(id);
      const chunks: unknown[] = [];
      for await (const event of client.stream(id)) {
        if (event.type === 'chunk') chunks.push(event.value);
      }

      const outcome = state === 'succeeded' ? result?.value : (result?.errors[0]?.code ?? state);
      const failures = attempts.filter((attempt) => attempt.outcome === 'failed').length;
      return { chunks, outcome, failures };
    };

    await t.test('a new attempt withdraws the chunks of a crashed process', async (t) => {
      for (const chunks of [['é\n', { a: [1] }, null], []])
        t.same(await run('speak', chunks), { chunks, outcome: null, failures: 1 });
    });

    await t.test('a checkpoint must say whether it keeps the chunks', async (t) => {
      for (const name of ['translate', 'atranslate']) {
        t.same((await run(name, { keep_chunks: true })).chunks, [0, 1, 2]);
        t.same((await run(name, { keep_chunks: false })).chunks, [1, 2]);
        t.match(await run(name, { keep_chunks: 'no' }), { outcome: 'invalidStep' });
      }
      t.same(await run('atranslate', {}), { chunks: [0], outcome: 'invalidStep', failures: 1 });
    });

    await t.test('results() has a limit, and stream_results() has none', async (t) => {
      await client.submit('megabyte', null, { id: 'most', array: { from: 1, to: 33 } });
      await client.submit('megabyte', null, { id: 'last' });
      const addUp = async (method: string, ...dependsOn: string[]) =>
        (await run('add_up', method, { dependsOn })).outcome;

      t.equal(await addUp('results', 'most'), 33_000_000);
      t.equal(await addUp('results', 'most', 'last'), 'resultsTooLarge');
      t.equal(await addUp('stream_results', 'most', 'last'), 34_000_000);
    });

    await t.test('a reader gets a chunk while the handler runs', async (t) => {
      const { id } = await client.submit('hold', 'early');
      const types: string[] = [];
      for await (const { type } of client.stream(id)) {
        types.push(type);
        if (type === 'chunk') await client.cancel(id);
      }
      t.same(types, ['chunk', 'end']);
    });

    await t.test('a refused chunk raises, and otherwise fails the task for good', async (t) => {
      const failed = { outcome: 'invalidChunk', failures: 1 };
      t.same(await run('refused', null, { secrets: ['KEY'] }), {
        chunks: Array(6).fill('invalidChunk'),
        ...failed,
      });
      t.same(await run('unconfirmed', null, { secrets: ['KEY'] }), {
        chunks: ['before'],
        ...failed,
      });

      const { outcome, failures } = await run('endless', null, { stopTimeout: '10m' });
      t.same([outcome, failures], ['checkpointsTooLarge', 1]);
    });

    // A crash fails all calls that share the process, so it can be isolated only with one call.
    for (const fault of concurrency === 1 ? ['raise', 'crash'] : ['raise'])
      await t.test(`a bad item fails alone: ${fault}`, async (t) => {
        const rows = [{ price: 5, fault }, ...Array(7).fill({ price: 5 })];
        const [bad, ...good] = await Promise.all(
          rows.map((row) => run('price', row, { maxAttempts: 2 })),
        );
        t.equal(bad?.outcome, fault === 'crash' ? 'processExited' : 'failed');
        t.same(good, Array(7).fill({ chunks: [2], outcome: 500, failures: 1 }));
      });

    await t.test('each item has its own checkpoints', async (t) => {
      t.same(await Promise.all([1, 2, 3].map((input) => client.run('remember', input))), [1, 2, 3]);
    });

    await t.test('a batch can be larger than the burst of a rate limit', async (t) => {
      await client.queues.update('count', { rateLimit: { max: 1, per: '200ms' } });
      const sizes = await Promise.all(Array.from({ length: 6 }, () => client.run('count', null)));
      t.same(sizes, Array(6).fill(6));
    });

    await t.test(
      'a closing worker gives waiting items back, without using up an attempt',
      async (t) => {
        const { id } = await client.submit('price', { price: 1 }, { maxAttempts: 1 });
        await waitFor(
          'the assignment',
          async () => (await client.getTask(id)).state === 'assigned',
        );
        // Assignments arrive in order, so the worker has the item when this later task has run.
        await client.run('ping', null);

        await worker.close({ timeout: '10m' });
        t.equal((await client.getTask(id)).state, 'pending');
      },
    );
  });
