/**
 * The executors of programs and of handlers, each called directly, without a worker.
 *
 * The arguments of an attempt's `stop` are the reason and the grace period in milliseconds.
 */
import { chmodSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { RUN_OPTIONS } from '../../../../src/model/task.ts';
import type { HandlerContext, Handlers } from '../../../../src/protocol/handlers.ts';
import type { Assignment } from '../../../../src/protocol/schemas/workers.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import { type Logger, silentLogger } from '../../../../src/shared/logger.ts';
import { StoppedError } from '../../../../src/worker/executors/errors.ts';
import { ExecExecutor } from '../../../../src/worker/executors/exec/exec.ts';
import type { ExecutorHooks } from '../../../../src/worker/executors/executor.ts';
import { getCurrentOwner } from '../../../../src/worker/executors/handler/current-attempt.ts';
import { createHandlerExecutor } from '../../../../src/worker/executors/handler/handler.ts';
import { AttemptOutput, OUTPUT_BYTES } from '../../../../src/worker/executors/output.ts';
import { MAX_SEGMENTS, OutputRing } from '../../../../src/worker/executors/output-ring.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { folder } from '../../../support/worker/programs.ts';

function assignment(run: Assignment['run'], more: Partial<Assignment> = {}): Assignment {
  return {
    taskId: 'task-1',
    epoch: 7,
    attempt: 2,
    run,
    ...RUN_OPTIONS,
    stopTimeout: 1000,
    ...more,
  };
}

const program = (
  argv: string[],
  env: Record<string, string> = {},
  cwd: string | null = null,
): Assignment => assignment({ type: 'exec', argv, env, cwd });
const sh = (script: string, env: Record<string, string> = {}): Assignment =>
  program(['/bin/sh', '-c', script], env);

/** Hooks for one attempt. */
const hooks = (): ExecutorHooks => ({ progress() {}, output: new AttemptOutput() });

function openExec(t: Test, environment?: { readonly [name: string]: string | undefined }) {
  const executor = new ExecExecutor({
    nodeId: 'node-9',
    clock: systemClock,
    logger: silentLogger,
    ...(environment === undefined ? {} : { environment }),
  });
  t.teardown(() => executor.close());
  return executor;
}

t.setTimeout(300_000);

t.test('exec: passes the environment, and returns the exit code and the output', async (t) => {
  const executor = openExec(t, {
    PATH: process.env['PATH'],
    HOME: '/home/x',
    CUDA_VISIBLE_DEVICES: '2',
    SECRET: 'do not pass on',
    LANG: 'C.UTF-8',
  });

  t.match(await executor.start(sh('echo grüße; exit 3'), hooks()).done, {
    state: 'failed',
    result: { exitCode: 3, output: 'grüße\n', error: 'exited with code 3' },
  });
  t.match(await executor.start(sh('kill -KILL $$'), hooks()).done, {
    state: 'failed',
    result: { exitCode: null, signal: 'SIGKILL', error: 'killed by SIGKILL' },
  });

  const { result } = await executor.start(
    program(['env'], { A: '1', PATH: process.env['PATH'] as string, QUORATE_EPOCH: 'forged' }, '/'),
    hooks(),
  ).done;
  const seen = Object.fromEntries(
    result.output
      .trim()
      .split('\n')
      .map((line) => line.split('=')),
  );
  t.match(seen, {
    A: '1',
    CUDA_VISIBLE_DEVICES: '2',
    HOME: '/home/x',
    LANG: 'C.UTF-8',
    QUORATE_TASK_ID: 'task-1',
    QUORATE_EPOCH: '7',
    QUORATE_ATTEMPT: '2',
    QUORATE_NODE_ID: 'node-9',
  });
  t.notOk('SECRET' in seen);

  t.match(await executor.start(program(['pwd'], {}, '/usr'), hooks()).done, {
    result: { output: '/usr\n' },
  });
  t.match(
    await executor.start(program(['cat']), hooks()).done,
    { state: 'succeeded', result: { output: '' } },
    'stdin is empty',
  );
  t.match(
    await executor.start(program(['echo', '$HOME; rm -rf "x"', '*']), hooks()).done,
    { result: { output: '$HOME; rm -rf "x" *\n' } },
    'there is no shell',
  );
});

t.test('exec: a program that cannot start fails with the reason', async (t) => {
  const executor = openExec(t);
  const dir = folder(t);
  const file = join(dir, 'no-program');
  writeFileSync(file, 'data');
  chmodSync(file, 0o644);
  const getStartError = async (what: Assignment): Promise<string | null> => {
    const end = await executor.start(what, hooks()).done;
    t.equal(end.state, 'failed');
    return end.result.error;
  };

  t.match(
    await getStartError(program(['no-such-program-here'])),
    /no-such-program-here: not found on this node \(ENOENT\)/,
  );
  t.match(await getStartError(program([file])), /\(EACCES\)/);
  t.match(
    await getStartError(program(['true'], {}, join(dir, 'absent'))),
    /working directory .*absent cannot be used \(ENOENT\)/,
  );
  t.match(await getStartError(program(['true'], {}, file)), /working directory .* \(ENOTDIR\)/);
  t.match(await getStartError(program(['true', 'a\0b'])), /cannot start true/);
  t.match(
    await getStartError(
      program(['true', ...Array.from({ length: 60 }, () => 'x'.repeat(120_000))]),
    ),
    /E2BIG|too long/,
  );
  t.match(
    await getStartError(assignment({ type: 'handler', name: 'h', input: null })),
    /cannot run/,
  );
});

/** The stream of each byte. `segments` are lengths, which alternate between stdout and stderr. */
const listStreams = (segments: readonly number[]): string[] =>
  segments.flatMap((length, turn) =>
    Array.from({ length }, () => (turn % 2 === 0 ? 'stdout' : 'stderr')),
  );

/** Whether the output consists of exactly these letters, each on its stream. */
function isOutputOf(
  { bytes, segments }: ReturnType<OutputRing['slice']>,
  expected: readonly [letter: string, stream: string][],
): boolean {
  return (
    bytes.toString() === expected.map(([letter]) => letter).join('') &&
    listStreams(segments).join() === expected.map(([, stream]) => stream).join()
  );
}

t.test('exec: keeps the last 64 KiB of output, cut at a character boundary', async (t) => {
  const executor = openExec(t);
  const { result } = await executor.start(
    sh('i=0; while [ $i -lt 30000 ]; do echo "line $i ü"; i=$((i+1)); done'),
    hooks(),
  ).done;

  t.equal(result.outputTruncated, true);
  t.ok(
    Buffer.byteLength(result.output) <= OUTPUT_BYTES &&
      Buffer.byteLength(result.output) > OUTPUT_BYTES - 4,
    `${Buffer.byteLength(result.output)} bytes`,
  );
  t.match(result.output, /line 29999 ü\n$/);
  t.notMatch(result.output, /\ufffd/);
});

t.test('an output ring keeps its last bytes, and knows their offset', async (t) => {
  const ring = new OutputRing(16);
  const text = (): string => ring.output().bytes.toString();
  const write = (content: string): void => ring.write('stdout', Buffer.from(content));
  t.same(ring.output(), { from: 0, bytes: Buffer.alloc(0), segments: [], marks: [] });

  write('0123456789');
  write('');
  t.same([text(), ring.output().from], ['0123456789', 0]);
  write('abcdef');
  t.same([text(), ring.output().from], ['0123456789abcdef', 0]);
  write('ghi');
  t.same([text(), ring.output().from], ['3456789abcdefghi', 3]);
  t.same([ring.begin, ring.total, ring.slice(5, 18).bytes.toString()], [3, 19, '56789abcdefgh']);

  write('漢字漢字漢字漢字');
  t.equal(text(), '字漢字漢字', 'a character that lost its first byte is dropped');
});

t.test('an output ring has the tail of any writes, and each byte keeps its stream', async (t) => {
  // The model has the last 100 letters. The writes vary in letter, length and stream.
  let model: [string, string][] = [];
  const ring = new OutputRing(100);
  for (let at = 0; at < 500; at++) {
    const chunk = String.fromCharCode(97 + (at % 26)).repeat((at * 7) % 230);
    const stream = at % 3 === 0 ? 'stderr' : 'stdout';
    model = [...model, ...[...chunk].map((letter): [string, string] => [letter, stream])].slice(
      -100,
    );
    ring.write(stream, Buffer.from(chunk));
    const output = ring.output();

    // Also compare a slice that omits a few bytes at each end.
    const [begin, end] = [ring.begin + (at % 7), ring.total - (at % 5)];
    if (begin < end) {
      const part = ring.slice(begin, end);
      const wanted = model.slice(
        begin - ring.total + model.length,
        end - ring.total + model.length,
      );
      if (!isOutputOf(part, wanted)) t.fail(`a part differs after ${at} writes`);
    }
    if (!isOutputOf(output, model)) t.fail(`differs after ${at} writes`);
  }
});

t.test('an output ring keeps a limited number of segments', async (t) => {
  // If the stream changes with every byte, the limit on segments decides how much is kept.
  const alternating = new OutputRing(1 << 16);
  for (let at = 0; at < 30_000; at++)
    alternating.write(at % 2 === 0 ? 'stdout' : 'stderr', Buffer.from(at % 2 === 0 ? 'o' : 'e'));
  const { from, bytes, segments: turns } = alternating.output();
  t.ok(
    turns.length <= MAX_SEGMENTS &&
      from + bytes.length === 30_000 &&
      bytes.length > MAX_SEGMENTS / 2 &&
      bytes.length === turns.reduce((sum, length) => sum + length, 0),
  );
  t.match(bytes.toString(), /^(oe)+$/, 'stdout stays stdout');
});

/** An executor of these handlers on a manual clock, which records its log and all progress. */
function openHandlers(table: Handlers) {
  const clock = new ManualClock();
  const logged: string[] = [];
  const logger: Logger = { log: (_level, message) => logged.push(message), child: () => logger };
  const executor = createHandlerExecutor({ handlers: table, clock, logger, maxBlockMs: 300_000 });
  const progress: unknown[] = [];
  const start = (name: string, input: unknown = null, more: Partial<Assignment> = {}) =>
    executor.start(assignment({ type: 'handler', name, input }, more), {
      ...hooks(),
      progress: (fraction, message, data) => progress.push([fraction, message, data]),
    });
  return { clock, logged, progress, start };
}

t.test('handler: receives its input and context, and returns a result', async (t) => {
  const seen: unknown[] = [];
  const { start, progress, clock } = openHandlers({
    echo: (input) => input,
    late: async (input, { taskId, epoch, attempt, log, progress: report }) => {
      log('begins');
      setImmediate(() => log('too late'));
      seen.push([taskId, epoch, attempt]);
      report(0.5, 'half');
      report(7);
      report(Number.NaN, 'x'.repeat(5000));
      return { got: input, at: new Date(0), nothing: undefined };
    },
    nothing: () => {},
    seven: async () => 7,
  });

  t.match(await start('echo', { a: [1, 'ü'] }).done, {
    state: 'succeeded',
    result: { payload: '{"a":[1,"ü"]}', exitCode: null, output: '', error: null },
  });

  const late = await start('late', 'in').done;
  t.strictSame(late.result.payload, '{"got":"in","at":"1970-01-01T00:00:00.000Z"}');
  t.equal(late.result.output, 'begins\n', 'its log is the output');
  t.same(seen, [['task-1', 7, 2]]);
  // Each entry is [fraction, message, data]. 7 is no fraction, so it counts as data.
  t.match(progress, [
    [0.5, 'half', undefined],
    [null, null, 7],
    [null, /^x{1024}$/, undefined],
  ]);

  t.equal((await start('nothing').done).result.payload, undefined);
  t.equal((await start('seven').done).result.payload, '7');
  t.equal(clock.pending, 0, 'no timers');
});

t.test('handler: exceptions, unknown names and non-JSON results fail the attempt', async (t) => {
  const circle: Record<string, unknown> = {};
  circle['self'] = circle;
  const { start } = openHandlers({
    sync: () => {
      throw new TypeError('not like this', { cause: new Error('because') });
    },
    async: async () => {
      throw 'a string';
    },
    weird: () => {
      throw Object.create(null);
    },
    circle: () => circle,
    big: () => 10n,
    fn: () => () => {},
    huge: () => 'x'.repeat((1 << 20) + 1),
    wide: () => '漢'.repeat(500_000),
    nan: () => Number.NaN,
    response: () => new Response(),
    map: () => new Map([[1, 2]]),
    set: () => ({ at: new Date(), rows: [{ ids: new Set([1]) }] }),
  });

  const expectFailure = async (name: string): Promise<string | null> => {
    const end = await start(name).done;
    t.equal(end.state, 'failed', name);
    return end.result.error;
  };

  t.equal(await expectFailure('sync'), 'TypeError: not like this, caused by Error: because');
  t.match(await expectFailure('async'), /threw a string/);
  t.match(await expectFailure('weird'), /cannot be described/);
  t.match(await expectFailure('circle'), /cannot be written as JSON: .*circular/);
  t.match(await expectFailure('big'), /BigInt/);
  t.match(await expectFailure('fn'), /it is a function/);
  // The sizes include two quotes, and 漢 takes three bytes.
  t.match(await expectFailure('huge'), /1048579 bytes of JSON; at most 1048576/);
  t.match(await expectFailure('wide'), /1500002 bytes/);
  t.match(await expectFailure('absent'), /handlerNotFound: .*'absent'; it has async, big, circle/);
  t.match(await expectFailure('toString'), /handlerNotFound/);

  t.equal((await start('nan').done).result.payload, 'null', 'NaN becomes null, as in JSON');
  t.equal((await start('response').done).state, 'succeeded');
  t.match(await expectFailure('map'), /value is an instance of Map/);
  t.match((await start('set').done).result, {
    error: /value.rows.0.ids is an instance of Set/,
    nonRetryable: true,
  });
});

t.test('handler: whatever it returns or throws ends only its own attempt', async (t) => {
  const hostile = (of: object = {}): object =>
    new Proxy(of, {
      get() {
        throw new Error('no look inside');
      },
      getPrototypeOf() {
        throw new Error('nor above');
      },
    });
  const deep = (levels: number): unknown => {
    let value: unknown = 1;
    for (let level = 0; level < levels; level++) value = level % 2 === 0 ? [value] : { in: value };
    return value;
  };

  const { start } = openHandlers({
    thenGetter: () => ({
      // biome-ignore lint/suspicious/noThenProperty: a thenable is what is tested
      get then() {
        throw new Error('no then here');
      },
    }),
    proxy: () => hostile(),
    promised: async () => ({ inside: hostile() }),
    thenThrows: () => ({
      // biome-ignore lint/suspicious/noThenProperty: a thenable is what is tested
      then() {
        throw new Error('not yet');
      },
    }),
    both: () => ({
      // biome-ignore lint/suspicious/noThenProperty: a thenable is what is tested
      then(returned: (value: unknown) => void, threw: (error: unknown) => void) {
        returned(1);
        threw(new Error('2'));
        throw new Error('3');
      },
    }),
    strangeReason: () => Promise.reject(hostile()),
    strangeCause: () => Promise.reject(new Error('odd', { cause: Object.create(null) })),
    getter: async () => ({
      get name() {
        throw new Error('no name');
      },
    }),
    toJson: async () => ({
      toJSON() {
        throw Object.create(null);
      },
    }),
    toJsonProxy: async () => ({
      toJSON() {
        throw hostile();
      },
    }),
    inner: async () => ({ count: [10n] }),
    endless: async () => deep(100_000),
    tooDeep: async () => deep(65),
    deepEnough: async () => deep(64),
  });

  const expectFailure = async (name: string): Promise<string | null> => {
    const end = await start(name).done;
    t.equal(end.state, 'failed', name);
    return end.result.error;
  };

  t.match(await expectFailure('thenGetter'), /no then here/);
  t.match(await expectFailure('proxy'), /no look inside/);
  t.match(await expectFailure('promised'), /cannot be written as JSON: Error: no look inside/);
  t.match(await expectFailure('thenThrows'), /not yet/);
  t.match(await expectFailure('strangeReason'), /cannot be described/);
  t.match(await expectFailure('strangeCause'), /Error: odd/);
  t.match(await expectFailure('getter'), /cannot be written as JSON: Error: no name/);
  t.match(await expectFailure('toJson'), /cannot be written as JSON: .*cannot be described/);
  t.match(await expectFailure('toJsonProxy'), /cannot be written as JSON: .*cannot be described/);
  t.match(await expectFailure('inner'), /BigInt/);
  // Up to Node 24 JSON.stringify runs out of stack here; Node 26 writes any depth.
  t.match(
    await expectFailure('endless'),
    /cannot be written as JSON: .*stack|nests deeper than 64 levels/,
  );
  t.match(await expectFailure('tooDeep'), /nests deeper than 64 levels/);

  t.match(await start('deepEnough').done, {
    state: 'succeeded',
    result: { payload: JSON.stringify(deep(64)) },
  });
  t.match(
    await start('both').done,
    { state: 'succeeded', result: { payload: '1' } },
    'the first outcome counts',
  );
});

t.test(
  'handler: stop aborts the signal with the reason, and an attempt that ignores it ends after the grace period',
  async (t) => {
    const reasons: unknown[] = [];
    const owners: unknown[] = [];
    let release: () => void = () => {};
    const { start, clock, logged, progress } = openHandlers({
      listens: (_input, { signal }) =>
        new Promise((_resolve, reject) => {
          signal.addEventListener('abort', () => {
            reasons.push(signal.reason);
            owners.push(getCurrentOwner()?.epoch);
            reject(signal.reason);
          });
        }),
      ignores: (_input, context: HandlerContext) =>
        new Promise((resolve) => {
          release = () => {
            context.progress(0.9);
            t.equal(
              context.signal.aborted,
              true,
              'a signal first accessed after the stop is aborted too',
            );
            resolve('too late');
          };
        }),
    });

    for (const [reason, state] of [
      ['cancelled', 'cancelled'],
      ['superseded', 'cancelled'],
      ['timeout', 'timedOut'],
      ['shutdown', 'released'],
    ] as const) {
      const attempt = start('listens', null, { timeout: 250 });
      attempt.stop(reason, 1000);
      t.equal((await attempt.done).state, state);
      const seen = reasons.pop();
      t.ok(seen instanceof StoppedError && seen.reason === reason);
      // 7 is the epoch of every assignment in this file.
      t.equal(owners.pop(), 7, 'an exception in an abort listener is attributed to this attempt');
    }
    t.equal(clock.pending, 0, 'the grace timers are gone');

    const ignores = start('ignores', null, { timeout: 250 });
    ignores.stop('timeout', 1000);
    let done = false;
    void ignores.done.then(() => {
      done = true;
    });

    await clock.advance(999);
    t.notOk(done);

    await clock.advance(1);
    await settle();
    t.ok(done);
    t.match(await ignores.done, { state: 'timedOut', result: { error: 'timed out after 250 ms' } });
    t.match(logged, [/ignores its signal/]);

    // After the attempt has ended, neither its progress nor another stop has any effect.
    release();
    await settle();
    t.same(progress, []);
    ignores.stop('cancelled', 0);
    t.equal(clock.pending, 0);
  },
);

t.test('handler: a second stop can shorten the grace period, but not extend it', async (t) => {
  for (const { first, secondGraceMs, remainingMs } of [
    { first: 'timeout', secondGraceMs: 1000, remainingMs: 400 },
    { first: 'preempted', secondGraceMs: 1000, remainingMs: 400 },
    { first: 'timeout', secondGraceMs: 100, remainingMs: 100 },
  ] as const) {
    const { start, clock } = openHandlers({ ignores: () => new Promise(() => {}) });
    const attempt = start('ignores');
    const hasEnded = () =>
      Promise.race([attempt.done.then(() => true), settle().then(() => false)]);

    attempt.stop(first, 1000);
    await clock.advance(600);
    attempt.stop('cancelled', secondGraceMs);

    await clock.advance(remainingMs - 1);
    t.notOk(await hasEnded());
    await clock.advance(1);
    t.ok(await hasEnded(), `${first}, and then a cancel with ${secondGraceMs} ms`);
  }
});
