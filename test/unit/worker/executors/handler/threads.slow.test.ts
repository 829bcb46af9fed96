/**
 * Handlers in threads have the same interface, and are isolated from each other.
 *
 * Of the handlers in thread-handlers.ts, `tell` reports progress, logs a word, and returns its
 * input and context. `given` returns its devices and secrets. `holds` waits for an abort, and
 * `block` loops for ever. The arguments of an attempt's `stop` are the reason and the grace period
 * in milliseconds.
 */

import { formatErrorChain } from '../../../../../src/model/tasks/error-text.ts';
import type { EncodedPayload } from '../../../../../src/model/tasks/payload.ts';
import type { Assignment } from '../../../../../src/protocol/schemas/workers.ts';
import { type Clock, systemClock } from '../../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../../src/shared/logger.ts';
import { decodeValue, encodeValue } from '../../../../../src/shared/payload.ts';
import type {
  ExecutionOutcome,
  RunningAttempt,
} from '../../../../../src/worker/executors/executor.ts';
import { HandlerThreads } from '../../../../../src/worker/executors/handler/threads.ts';
import { AttemptOutput } from '../../../../../src/worker/executors/output.ts';
import type { AttemptResources } from '../../../../../src/worker/resources/attempt-resources.ts';
import { Worker } from '../../../../../src/worker/worker.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../../support/manual-clock.ts';
import { assignment, handler } from '../../../../support/worker/helpers.ts';

const MODULE = new URL('./thread-handlers.ts', import.meta.url);

/** A pool of threads. `start` begins an attempt, and `run` also waits for its outcome. */
function open(t: Test, threads: number, module = MODULE, clock: Clock = systemClock) {
  const executor = new HandlerThreads({
    module,
    threads,
    clock,
    logger: silentLogger,
  });
  t.teardown(() => executor.close());

  let epoch = 0;
  const progress: unknown[] = [];
  /** Resolves when the attempt has got its thread. */
  const start = async (
    name: string,
    more: Partial<Assignment> = {},
    resources?: AttemptResources,
  ): Promise<RunningAttempt> => {
    const assigned = { ...assignment(++epoch), run: handler(name, { x: 1 }), ...more };
    const reservation = executor.reserve(assigned);
    await reservation.ready;
    const attempt = reservation.start(
      assigned,
      { progress: (...report) => progress.push(report), output: new AttemptOutput() },
      resources,
    );
    void attempt.done.then(reservation.release);
    return attempt;
  };
  const run = async (...values: Parameters<typeof start>): Promise<ExecutionOutcome> =>
    (await start(...values)).done;
  return { executor, start, progress, run };
}

t.test('a thread decodes its input, and encodes its result', async (t) => {
  const threads = open(t, 1);
  const input = 'large '.repeat(1000);
  const payload = encodeValue(input) as EncodedPayload;
  const run = (payload: EncodedPayload) =>
    threads.run('tell', { run: { type: 'handler', name: 'tell', input: null, payload } });

  t.match(decodeValue((await run(payload)).result.payload as EncodedPayload), { input });
  // The compressed payload claims a wrong length.
  t.match(await run({ ...payload, length: 1 }), {
    state: 'failed',
    result: { nonRetryable: true, error: /^invalidPayload: / },
  });
});

t.test('a handler gets the same input and context in a thread as in the main thread', async (t) => {
  const { executor, start, run, progress } = open(t, 2);
  t.same((await executor.handlers).names.slice(0, 2), ['tell', 'throws']);

  const provided = { devices: { gpu: ['1'] }, secrets: { TOKEN: 'x' } };
  const attempt = await start('given', {}, provided);
  t.match(await attempt.done, {
    state: 'succeeded',
    result: { payload: JSON.stringify(provided) },
  });

  const value = { input: { x: 1 }, taskId: 't2', epoch: 2, attempt: 1, aborted: false };
  t.match(await run('tell'), {
    state: 'succeeded',
    result: { payload: JSON.stringify(value), output: 'grüße\n' },
  });
  t.same(progress, [[0.5, 'half way']]);

  t.match(await run('throws'), {
    state: 'failed',
    result: {
      error: 'TypeError: wrong input',
      errors: [{ frames: { 0: { file: /thread-handlers\.[jt]s$/ } } }],
    },
  });
  t.match(await run('nobody'), { state: 'failed', result: { error: /^handlerNotFound/ } });
});

t.test('a faulty handler ends only its own attempt', async (t) => {
  const { start, run } = open(t, 2);
  const bystander = await start('holds');

  for (const [name, error] of [
    ['exit', /^Error: the handler called process\.exit\(3\).*thread-handlers\.[jt]s/s],
    // This handler throws from a microtask, outside its own promise.
    ['microtask', /^Error: out of place/],
  ] as const) {
    const { state, result } = await run(name);
    t.equal(state, 'failed', name);
    t.match(formatErrorChain(result), error, name);
    t.match(
      await run('tell'),
      { state: 'succeeded' },
      `its thread is available again after ${name}`,
    );
  }

  bystander.stop('cancelled', 60_000);
  t.match(await bystander.done, { state: 'cancelled' });
});

t.test(
  'if leftovers of an attempt kill its thread, the next attempt there is returned and does not count',
  async (t) => {
    const { run } = open(t, 1);
    // The handler returns, but leaves a timer that calls process.exit during the next attempt.
    t.match(await run('exitsLater'), { state: 'succeeded' });

    t.match(await run('holds'), {
      state: 'released',
      result: { error: /an earlier task ended the thread: .*process\.exit\(3\)/ },
    });
    t.match(await run('tell'), { state: 'succeeded' });
  },
);

t.test(
  'the thread of a handler that does not stop is terminated after the grace period',
  async (t) => {
    const { start, run } = open(t, 2);
    const bystander = await start('holds');

    const blocks = await start('block', { timeout: 50 });
    blocks.stop('timeout', 50);
    t.match(await blocks.done, {
      state: 'timedOut',
      result: { error: /^timed out after 50 ms, and its thread was ended/ },
    });

    t.match(await run('tell'), { state: 'succeeded' });
    bystander.stop('shutdown', 60_000);
    t.match(await bystander.done, { state: 'released' }, 'the other attempt survived');
  },
);

t.test('a second stop does not extend the grace period', async (t) => {
  const clock = new ManualClock();
  const blocks = await open(t, 1, MODULE, clock).start('block');

  blocks.stop('timeout', 1000);
  await clock.advance(600);
  blocks.stop('cancelled', 1000);
  await clock.advance(400);
  t.equal(clock.pending, 0, 'the grace period is over');

  await clock.advance(1000);
  t.match(await blocks.done, { state: 'timedOut' });
});

t.test('attempts wait when all threads are busy', async (t) => {
  const { executor, start, run } = open(t, 1);
  const first = await start('holds');
  let hasStarted = false;
  const second = start('tell').finally(() => {
    hasStarted = true;
  });

  const third = executor.reserve(assignment(99));
  third.release();
  await settle();
  t.notOk(hasStarted);

  first.stop('timeout', 60_000);
  t.match(await first.done, { state: 'timedOut' });
  t.match(await (await second).done, { state: 'succeeded' });
  t.match(
    await run('tell'),
    { state: 'succeeded' },
    'a reservation that was given up holds nothing',
  );
});

t.test('an invalid module and invalid options are rejected', async (t) => {
  await t.rejects(
    open(t, 1, new URL('./nowhere.js', import.meta.url)).executor.handlers,
    /could not be loaded: .*nowhere/,
  );
  await t.rejects(
    open(t, 1, new URL('../../../../support/worker/helpers.ts', import.meta.url)).executor.handlers,
    /not defineHandlers/,
  );

  const managers = ['http://127.0.0.1:1'];
  t.throws(
    () => new Worker({ nodeId: 'n', managers, handlers: {}, threads: 2 }),
    /as the URL of their module/,
  );
  t.throws(
    () => new Worker({ nodeId: 'n', managers, handlers: MODULE, threads: 0 }),
    /whole number/,
  );
});

t.test('a thread passes on progress data and a postponement, but no secret', async (t) => {
  const { start, run, progress } = open(t, 1);
  // `busy` reports these fields and its secrets as progress, and throws a RetryAfterError of 1 s.
  const about = { submittedAt: 7, queue: 'q', group: 'g', labels: { team: 'red' } };
  t.match(await run('busy', about), {
    state: 'failed',
    postpone: { delay: 1000, queue: false, group: true },
  });

  const leaking = await start('busy', {}, { devices: {}, secrets: { TOKEN: 'hunter2-hunter2' } });
  t.match(await leaking.done, { result: { error: /contains the secret TOKEN/ } });
  t.same(progress, [[null, null, { ...about, secrets: {} }]]);
});
