/** Batched handlers in one real Python process. The worker's clock moves only when a test moves it. */
import { writeFileSync } from 'node:fs';
import { decodeValue } from '../../../../../../src/shared/payload.ts';
import type { ExecutionOutcome } from '../../../../../../src/worker/executors/executor.ts';
import { isAlive } from '../../../../../support/e2e/cluster.ts';
import t, { type Test } from '../../../../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../../../../support/linux.ts';
import { findPython, NEEDS_PYTHON, PYTHON } from '../../../../../support/python.ts';
import { waitFor } from '../../../../../support/wait.ts';
import { assignment } from '../../../../../support/worker/helpers.ts';
import { open, TASKS } from '../../../../../support/worker/process-pool.ts';

t.setTimeout(0);
const NEEDS = { skip: NEEDS_PYTHON.skip || NEEDS_LINUX.skip };

/** `together` gives each item the inputs of its call. `script` runs its first input as its body. */
const BATCHED = `${TASKS}
@batched(size=3, wait=2)
def together(inputs, context): return ["".join(inputs)] * len(inputs)
@batched(size=3, wait="1h")
def script(inputs, context): return evaluate(inputs[0], context)
@batched(size=12, wait="1h", concurrency=100)
def mirror(inputs, context): return inputs
`;

const summarize = ({ state, result }: ExecutionOutcome): unknown =>
  state === 'succeeded' ? decodeValue(result.payload ?? 'null') : (result.errors[0]?.code ?? state);

async function openBatched(t: Test, more = '', python = PYTHON) {
  const opened = open(t, { python }, { 'tasks.py': BATCHED + more });
  await opened.pool.handlers;
  const start = (code: string) => opened.start(code, 'script');
  return {
    ...opened,
    startScript: (code: string) => Promise.all([start(code), start(''), start('')]),
    runScript: (code: string) =>
      Promise.all([code, '', ''].map((input) => opened.run(input, 'script'))),
    join: async (input: string, fields = {}) =>
      summarize(await (await opened.start(input, 'together', {}, fields)).attempt.done),
  };
}

t.test('a batch is sent when it is full, after its wait, or in a drain', NEEDS, async (t) => {
  const { pool, join, clock, value } = await openBatched(t);
  const others = [
    join('x', { group: 'g' }),
    join('y', { queue: 'q' }),
    join('z', { secrets: ['S'] }),
  ];
  t.same(await Promise.all([join('a'), join('b'), join('c')]), ['abc', 'abc', 'abc']);

  clock.jump(1999);
  others.push(join('w', { group: 'g' }));
  t.equal(await value(1, 'echo'), 1, 'open batches occupy no process');
  clock.jump(1);
  t.same(await Promise.all(others), ['xw', 'y', 'z', 'xw']);

  const last = join('d');
  await value(1, 'echo');
  pool.drain();
  t.equal(await last, 'd');
});

t.test(
  'a due batch grows while the process is busy, and its items have not started',
  NEEDS,
  async (t) => {
    const { pool, join, clock, start } = await openBatched(t);
    const first = join('a');
    const busy = await start('context.wait_for_stop()');
    const cancelled = pool.reserve({
      ...assignment(99),
      run: { type: 'handler', name: 'together', input: null },
    });

    clock.jump(60_000);
    t.equal(
      await Promise.race([cancelled.ready, new Promise(setImmediate).then(() => 'waits')]),
      'waits',
    );
    cancelled.release();
    const second = join('b');

    busy.attempt.stop('cancelled', 5000);
    t.same([await first, await second], ['ab', 'ab']);
  },
);

t.test('an item that misses its call returns to the cluster', NEEDS, async (t) => {
  const { start, clock } = await openBatched(t);
  const items = await Promise.all(
    ['old', 'old', 'rotated'].map((KEY) => start('a', 'together', { KEY }, { secrets: ['KEY'] })),
  );
  clock.jump(100);
  const outcomes = await Promise.all(items.map(({ attempt }) => attempt.done));
  t.same(outcomes.map(summarize), ['aa', 'aa', 'released']);
  t.equal(outcomes[2]?.rejected, true);
});

t.test('a refused single call pauses the next one, and frees its process', NEEDS, async (t) => {
  const { start, clock } = await openBatched(t);
  const runAlone = async (code: string) =>
    summarize(await (await start(code, 'script', {}, { attempt: 3, maxAttempts: 3 })).attempt.done);

  t.equal(await runAlone('raise RetryAfterError("429", 5)'), 'released');
  t.equal(await runAlone('return [1]'), 'released');
  clock.jump(5000);
  t.equal(await runAlone('return [1]'), 1);
});

t.test('each item gets its own entry', NEEDS, async (t) => {
  const { runScript, value } = await openBatched(t);
  const invalid = Array(3).fill('invalidBatchResult');
  for (const [returned, expected] of [
    ['None', [null, null, null]],
    ['1, ValueError(), float("nan")', [1, 'failed', 'failed']],
    ['[SkipError(), PostponeError(1), {}]', ['skipped', 'released', {}]],
    ['[]', invalid],
    ['[1, 2, 3, 4]', invalid],
    ['"abc"', invalid],
    ['{0: 1, 1: 1, 2: 1}', invalid],
  ] as const)
    t.same((await runScript(`return ${returned}`)).map(summarize), expected, returned);

  const images = Array.from({ length: 12 }, (_, index) => Buffer.alloc(700_000, index));
  const mirrored = await Promise.all(images.map((image) => value(image, 'mirror')));
  t.ok(
    images.every((image, index) => image.equals(mirrored[index] as Uint8Array)),
    'beyond 8 MiB',
  );
});

const withNumpy = findPython('sklearn');
t.test(
  'a NumPy array has a row for each item',
  { skip: NEEDS.skip || (withNumpy === null && 'sklearn is not installed') },
  async (t) => {
    const { runScript } = await openBatched(t, 'import numpy', withNumpy as string);
    const run = async (returned: string) => (await runScript(`return ${returned}`)).map(summarize);
    t.same(await run('numpy.float32([[0.5], [numpy.nan], [2]])'), [[0.5], 'failed', [2]]);
    t.same(await run('numpy.arange(3)'), [0, 1, 2]);
    t.same(await run('numpy.zeros((2, 3))'), Array(3).fill('invalidBatchResult'));
  },
);

t.test('middleware wraps the call, and prints to the log of the first item', NEEDS, async (t) => {
  const middleware = '@middleware\ndef count(inputs, context): print(len(inputs)); yield';
  const { runScript } = await openBatched(t, middleware);
  const outcomes = await runScript('context.items[2].log("own")');
  t.same(
    outcomes.map(({ result }) => result.output),
    ['3\n', '', 'own\n'],
  );
});

t.test('middleware gets the id of the first task, but not its headers', NEEDS, async (t) => {
  const middleware = `@middleware
def report(inputs, context):
    context.log([context.task_id == context.items[0].task_id, context.attempt, hasattr(context, "headers")])
    yield`;
  const { runScript } = await openBatched(t, middleware);

  const outcomes = await runScript('return [1, 2, 3]');

  t.same(outcomes.map(summarize), [1, 2, 3]);
  t.equal(outcomes[0]?.result.output, '[True, 1, False]\n');
});

for (const concurrency of [1, 2])
  t.test(
    `a call goes on after one item has stopped, with ${concurrency} at once`,
    NEEDS,
    async (t) => {
      const { startScript, clock } = await openBatched(
        t,
        `set_process_concurrency(${concurrency})`,
      );
      const items = await startScript(`context.items[1].progress(0)
context.items[1].wait_for_stop()
return [[context.stop_reason, context.items[0].stop_reason]] * 3`);
      await items[1].untilProgress();

      items[0].attempt.stop('cancelled', 5000);
      clock.jump(60_000);
      items[1].attempt.stop('preempted', 5000);
      const outcomes = await Promise.all(items.map(({ attempt }) => attempt.done));
      t.same(
        outcomes.map(({ state }) => state),
        ['cancelled', 'released', 'succeeded'],
      );
      t.same(outcomes.map(summarize)[2], [null, 'cancelled']);
    },
  );

t.test('a process is replaced if its call ignores the stop of all items', NEEDS, async (t) => {
  const { startScript, clock, getPid } = await openBatched(t);
  const pid = await getPid();
  const items = await startScript('context.items[0].progress(0)\nwhile True: time.sleep(0.01)');
  await items[0].untilProgress();

  for (const { attempt } of items) attempt.stop('timeout', 5000);
  clock.jump(5000);
  for (const { attempt } of items) t.equal((await attempt.done).state, 'timedOut');
  t.equal(isAlive(pid), false);
  t.not(await getPid(), pid);
});

t.test('a process must give each item an outcome', NEEDS, async (t) => {
  const { runScript } = await openBatched(t);
  for (const fields of ['', ', item=3']) {
    const code = `os.write(4, context._attempt.encode("result", ""${fields})); time.sleep(600)`;
    t.same((await runScript(code)).map(summarize), Array(3).fill('protocolError'));
  }
});

t.test(
  'the declaration is checked, and gives the worker room for two batches',
  NEEDS,
  async (t) => {
    await t.rejects(openBatched(t, '@batched(size=0, wait=1)\ndef bad(inputs, context): pass'), {
      message: /handler 'bad': batched: size must be/,
    });

    const { pool, file, run, errors } = await openBatched(t);
    t.match(await pool.handlers, {
      concurrency: { echo: 1, together: 6, mirror: 100 },
      extraSlots: 112,
    });

    writeFileSync(file, BATCHED.replace('@batched(size=3, wait=2)', '@handler'));
    await run('os._exit(1)');
    t.match(await waitFor('the refusal', () => errors[0]), {
      error: /whether 'together' is batched/,
    });
  },
);
