/**
 * Handlers in real Python processes. The worker's clock moves only when a test moves it.
 *
 * `open` starts a pool of one process, whose default handler runs its input as Python code. `start`
 * begins an attempt, `run` also waits for its outcome, and `value` returns its result.
 * `untilProgress` waits for the first progress, and returns `[fraction, message, data]`. The
 * arguments of an attempt's `stop` are the reason and the grace period in milliseconds.
 */
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { getDefaultSlots } from '../../../src/worker/create-handlers.ts';
import { createOutcome, finishedAttempt } from '../../../src/worker/executors/executor.ts';
import { isAlive } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { settle } from '../../support/manual-clock.ts';
import { NEEDS_PYTHON } from '../../support/python.ts';
import { slow } from '../../support/slow.ts';
import { waitFor } from '../../support/wait.ts';
import { assignment, handler, started } from '../../support/worker/helpers.ts';
import { open, TASKS } from '../../support/worker/process-pool.ts';

t.test('inputs and results keep their values', NEEDS_PYTHON, async (t) => {
  const { value, run, getPid } = open(t);
  const pid = await getPid();

  const bytes = Uint8Array.from({ length: 1 << 20 }, (_, index) => index);
  t.equal(Buffer.compare((await value(bytes, 'echo')) as Uint8Array, bytes), 0);
  for (const input of [null, false, Buffer.alloc(0), { bytes: 'é😀\n\ud800', id: 2n ** 63n + 1n }])
    t.same(await value(input, 'echo'), input);

  t.same(
    await value(`import array, dataclasses, datetime, decimal
class Model:
  def model_dump(self, mode): return mode
return array.array("i", [1]), datetime.date(2020, 1, 2), decimal.Decimal("1.10"), Model(), dataclasses.make_dataclass("P", "x")(3)`),
    [[1], '2020-01-02', '1.10', 'json', { x: 3 }],
  );

  t.same(
    await value(`import datetime, enum
class Int64:
  def tolist(self): return 7
return [{Int64(): {datetime.date(2020, 1, 2): enum.Enum("Color", {"RED": "red"}).RED}}]`),
    [{ 7: { '2020-01-02': 'red' } }],
  );

  for (const [code, error] of [
    ['return {(1, 2): 3}', /cannot be written as JSON: keys must be/],
    ['yield 1', /does not run a generator: .*context\.emit/],
    ['async def chunks(): yield 1\nreturn chunks()', /does not run a generator/],
    ['return {1}', /cannot be written as JSON: it contains a value of the type set/],
    ['return float("nan")', /cannot be written as JSON/],
    ['return {"a": [1, {"b": float("nan")}]}', /JSON: value\.a\[1\]\.b is NaN/],
    ['return "x" * (1 << 20)', /at most 1048576/],
    ['return "x" * (9 << 20)', /result is too large/],
    ['context.progress("x" * 20000)', /the progress cannot be stored/],
  ] as const)
    t.match(await run(code), { state: 'failed', result: { error, nonRetryable: true } });
  t.equal(await getPid(), pid);
});

t.test('the context has the due time of a scheduled run', NEEDS_PYTHON, async (t) => {
  const { start, value } = open(t);
  const code = 'return context.scheduled_at';
  const { attempt } = await start(code, 'evaluate', {}, { scheduledAt: 1_800_000_000_000 });
  t.match(await attempt.done, { result: { payload: '1800000000000' } });
  t.equal(await value(code), null);
});

t.test('exceptions have their tracebacks, and steer retries', NEEDS_PYTHON, async (t) => {
  const { run, file, getPid } = open(t);
  const pid = await getPid();

  const { result } = await run('import json\ntry: json.loads("{")\nexcept ValueError: {}["a"]');
  const frames = [
    { functionName: 'body', file, line: 4, isUser: true },
    { functionName: 'evaluate' },
  ];
  t.match(result, {
    nonRetryable: false,
    errors: [{ name: 'KeyError', message: "'a'", frames }, { name: 'JSONDecodeError' }],
  });
  // The cause has three frames in the json library, and one in the handler.
  t.same(
    result.errors[1]?.frames?.map(({ isUser }) => isUser),
    [false, false, false, true],
  );

  const deep = await run(
    'import copy; value = sys\nfor _ in range(50): value = [value]\ncopy.deepcopy(value)',
  );
  t.match(deep.result.errors[0]?.frames?.slice(-2), frames, 'also below 100 frames of a library');

  for (const [code, outcome] of Object.entries({
    'raise NonRetryableError("no")': { result: { nonRetryable: true } },
    'raise SkipError()': { result: { nonRetryable: true, errors: [{ code: 'skipped' }] } },
    'raise PostponeError(1.5, queue=True)': {
      state: 'released',
      postpone: { delay: 1500, queue: true },
    },
    'raise RetryAfterError("busy", "120")': {
      result: { error: 'RetryAfterError: busy' },
      postpone: { delay: 120_000 },
    },
    'raise PostponeError("soon")': { result: { error: /PostponeError.*soon/ } },
    'sys.exit(0)': { result: { error: /the handler called sys.exit\(0\)/ } },
    'body(context)': { result: { error: /^RecursionError/ } },
  }))
    t.match(await run(code), { state: 'failed', ...outcome }, code);
  t.equal(await getPid(), pid);
});

/** A zombie has ended, but stays where nothing reaps orphans. */
function hasEnded(pid: number): boolean {
  try {
    return / Z /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'));
  } catch {
    return !isAlive(pid);
  }
}

for (const isolation of ['tree', 'group'] as const) {
  const needs = { skip: NEEDS_PYTHON.skip || (isolation === 'tree' && NEEDS_LINUX.skip) };

  t.test(`${isolation}: all output goes to the log of its own task`, needs, async (t) => {
    const { run } = open(t, { isolation }, { 'tasks.py': `${TASKS}print("loading")` });
    // Prints from Python (a line that looks like the protocol), from C, and from a shell.
    const native = `import ctypes; print('{"type":"result"}é'); ctypes.CDLL(None).printf(b"C"); os.system("cat; echo sh")`;
    t.equal((await run(native)).result.output, '{"type":"result"}é\nCsh\n');

    // Linux can enlarge a pipe (F_SETPIPE_SZ), so that one read does not empty it.
    await run('import fcntl; fcntl.fcntl(2, 1031, 1 << 20)');
    for (let index = 0; index < 10; index++) {
      const { result } = await run(`os.write(2, b"x" * 900000 + b"end${index}")`);
      t.equal(result.output.slice(-4), `end${index}`);
    }
  });

  t.test(`${isolation}: a crash fails only its attempt`, needs, async (t) => {
    const { run, value } = open(t, { isolation });
    for (const [code, error] of [
      // A forked child lives on, and keeps the pipes open.
      ['os.fork() or time.sleep(600); os._exit(0)', /exited with code 0/],
      ['os.kill(os.getpid(), 9)', /SIGKILL, perhaps for lack of memory/],
    ] as const) {
      const [crashed, next] = await Promise.all([run(`print("last"); ${code}`), value('return 1')]);
      t.match(crashed.result, { error, errors: [{ code: 'processExited' }], output: 'last\n' });
      t.equal(next, 1);
    }
  });

  t.test(
    `${isolation}: ignoring a stop kills the process and its descendants`,
    needs,
    async (t) => {
      const { start, clock, value } = open(t, { isolation });
      const { attempt, untilProgress } = await start(`import subprocess
child = subprocess.Popen(["sleep", "600"], start_new_session=${Number(isolation === 'tree')})
context.progress([os.getpid(), child.pid]); time.sleep(600)`);
      const pids = (await untilProgress())[2] as number[];

      attempt.stop('timeout', 5000);
      await clock.advance(4999);
      t.same(pids.map(hasEnded), [false, false]);

      clock.jump(1);
      t.equal((await attempt.done).state, 'timedOut');
      t.same(pids.map(hasEnded), [true, true]);
      t.equal(await value('return 1'), 1);
    },
  );
}

t.test(
  'a process ends with its supervisor',
  { skip: NEEDS_PYTHON.skip || NEEDS_LINUX.skip },
  async (t) => {
    const { run, getPid } = open(t, { isolation: 'tree' });
    const pid = await getPid();
    t.match((await run('os.kill(os.getppid(), 9); time.sleep(600)')).result.error, /supervisor/);
    await waitFor('its end', () => hasEnded(pid));
  },
);

t.test('a handler that obeys a stop keeps its process', NEEDS_PYTHON, async (t) => {
  const { start, getPid, value } = open(t);
  const pid = await getPid();
  const loop = await value(
    'import asyncio; await asyncio.sleep(0); return id(asyncio.get_running_loop())',
  );

  for (const code of [
    // A plain handler, an async handler, and an async handler that waits for a thread.
    'context.progress(0); context.wait_for_stop(); print(context.stop_reason)',
    'import asyncio; context.progress(0)\ntry: await asyncio.sleep(600)\nfinally: print(context.stop_reason)',
    'import asyncio; await asyncio.to_thread(lambda: (context.progress(0), context.wait_for_stop(), time.sleep(0.05), print("shutdown")))',
  ]) {
    const { attempt, untilProgress } = await start(code);
    await untilProgress();
    attempt.stop('shutdown', 5000);
    t.match(await attempt.done, { state: 'released', result: { output: 'shutdown\n' } }, code);
  }

  const { attempt } = await start('return 1');
  attempt.stop('shutdown', 5000);
  t.equal((await attempt.done).state, 'succeeded', 'work that has not seen the stop counts');

  // The next task sees no stop, and has the same event loop and process.
  t.equal(await value('return context.stop_reason'), null);
  t.equal(
    await value(
      'import asyncio; await asyncio.to_thread(int); return id(asyncio.get_running_loop())',
    ),
    loop,
  );
  t.equal(await getPid(), pid);
});

t.test('a line that breaks the protocol fails its attempt', async (t) => {
  // The program reads requests from descriptor 3, and answers on descriptor 4 with the output of
  // the script `program.next`. The attempts have the epochs 1, 2, 3 and so on.
  const program = `#!/bin/sh
echo '{"type":"ready","handlers":["evaluate"]}' >&4
while read -r line <&3; do . "$0.next" >&4; done`;
  const { run, file } = open(t, {}, { program });

  for (const [script, error] of [
    [`echo '{"type":"result","epoch":1,"bytes":"?"}'`, /not base64/],
    [`echo '{"type":"error","epoch":2}'`, /not an object with a "message"/],
    [`echo '{"type":"result","epoch":2}'`, /without the "epoch" of its "run"/],
    [`echo '{"type":"other"}'`, /unknown "type"/],
    ['echo null', /not an object/],
    ['echo hello; exit', /a line of 5 bytes that is not JSON/],
    ['cat /dev/zero', /a line of more than 8388608 bytes/],
  ] as const) {
    writeFileSync(`${file}.next`, script);
    t.match(await run(null), {
      state: 'failed',
      result: { error, errors: [{ code: 'protocolError' }] },
    });
  }
});

slow.test('a first start that fails says why', NEEDS_PYTHON, async (t) => {
  for (const [text, message] of [
    ['\nimport absent', /Traceback.*\n.*tasks.py", line 2.*No module named 'absent'$/s],
    ['', /has no function with @handler/],
    [`${TASKS}handler(echo)`, /two handlers have the name 'echo'/],
    [`${TASKS}handler(name="_a")(echo)`, /'_a' cannot be the name of a handler/],
  ] as const)
    await t.rejects(open(t, {}, { 'tasks.py': text }).pool.handlers, { message });
  await t.rejects(open(t, { python: '/absent' }).pool.handlers, {
    message: /cannot start \/absent: not found.*--python/,
  });
});

t.test(
  'a broken replacement withdraws its handlers, and is tried again with pauses',
  NEEDS_PYTHON,
  async (t) => {
    const { pool, file, clock, errors, getPid } = open(t, { maxTasksPerProcess: 2 });
    const info = await pool.handlers;
    const pid = await getPid();

    // The process ends after its second task, and its replacement cannot load the file.
    writeFileSync(file, 'raise OSError("no model")');
    t.equal(await getPid(), pid);
    const waiting = pool.reserve(assignment(0));
    await waitFor('the first failure', () => errors.length === 1);
    t.equal(isAlive(pid), false);

    clock.jump(1000);
    t.equal(await waiting.ready, 'no process was ready for its handler');
    t.same(info.concurrency, { echo: 0, evaluate: 0 });
    await waitFor('the second failure', () => errors.length === 2);
    t.match(errors, [{ pauseMs: 1000, error: /Traceback.*OSError: no model/s }, { pauseMs: 2000 }]);
    t.equal(clock.nextDueMs - clock.nowMs(), 2000);

    writeFileSync(file, TASKS);
    clock.jump(2000);
    await waitFor('the offer', () => info.concurrency['echo'] === 1);
    t.not(await getPid(), pid);
  },
);

t.test(
  'unused processes exit cleanly, and start again when they are needed',
  NEEDS_PYTHON,
  async (t) => {
    const { pool, getPid, value, file } = open(t);
    const pid = await getPid();
    await value('import atexit; atexit.register(open, __file__ + ".exited", "w")');

    pool.endIdle();
    await waitFor('its end', () => !isAlive(pid));
    t.doesNotThrow(() => rmSync(`${file}.exited`));

    const next = await getPid();
    await pool.close();
    t.equal(isAlive(next), false);
  },
);

slow.test(
  'a file in a package can use relative imports and multiprocessing',
  NEEDS_PYTHON,
  async (t) => {
    const files = {
      'app/tasks.py': `from .model import N\n${TASKS}`,
      'app/model.py': 'N = 4',
      'app/__init__.py': '',
    };
    const { value } = open(t, {}, files);

    for (const method of ['fork', 'spawn'])
      t.same(
        await value(
          `import multiprocessing\nwith multiprocessing.get_context("${method}").Pool(1) as pool: return pool.map(double, [N])`,
        ),
        [8],
      );
  },
);

t.test('options are checked, and the slots of all handlers add up', async (t) => {
  t.throws(() => open(t, { processes: 0 }), { message: /^processes: expected a whole number/ });
  t.throws(() => open(t, { threads: 2 }), { message: /^threads: these handlers run in processes/ });
  t.throws(() => open(t, { handlers: {} }), {
    message: /^processes: no handlers run in processes/,
  });

  const handlers = [{}, new URL('file:///a.py'), new URL('file:///a.js')];
  // 10 slots for the handlers in the main thread, 4 for Python, and 2 for the threads.
  t.equal(getDefaultSlots({ handlers, processes: 4, threads: 2 }), 16);
});

t.test('attempts that get their processes together keep their rate limit', async (t) => {
  let grant!: (refusal: null) => void;
  const ready = new Promise<null>((resolve) => {
    grant = resolve;
  });
  const start = () => finishedAttempt(createOutcome('succeeded', {}));
  const { clock, cluster } = await started(t, {
    executors: { handler: { start, reserve: () => ({ ready, start, release() {} }) } },
  });

  // `a` and `b` arrive a second apart, but get their processes at the same moment.
  const rateLimits = [{ key: 'api', max: 1, per: 1000, burst: 1 }];
  for (const id of ['a', 'b', 'c']) {
    if (id === 'c') grant(null);
    await settle();
    await clock.advance(1000);
    cluster.assign('n1', id, handler('now'), { rateLimits });
    await settle();
  }
  await clock.advance(1000);

  t.match(
    ['a', 'b', 'c'].flatMap((id) => cluster.ends(id)),
    [{ state: 'succeeded' }, { state: 'released', rejected: true }, { state: 'succeeded' }],
  );
});
