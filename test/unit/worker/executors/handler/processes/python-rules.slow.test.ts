/**
 * How Python processes find their package, stop, and run many tasks. See also processes.test.ts.
 *
 * `open` starts a pool of one process, whose default handler runs its input as Python code. `start`
 * begins an attempt, `run` also waits for its outcome, and `value` returns its result.
 * `untilProgress` waits for the first progress, and returns `[fraction, message, data]`. The
 * arguments of an attempt's `stop` are the reason and the grace period in milliseconds.
 */
import { cpSync, existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { WorkerOutput } from '../../../../../../src/worker/executors/handler/processes/worker-output.ts';
import { isAlive, temporary } from '../../../../../support/e2e/cluster.ts';
import t, { type Test } from '../../../../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../../../../support/linux.ts';
import { packageRoot } from '../../../../../support/package-root.ts';
import { containing } from '../../../../../support/pattern.ts';
import { NEEDS_PYTHON, PYTHON } from '../../../../../support/python.ts';
import { waitFor } from '../../../../../support/wait.ts';
import { open, TASKS } from '../../../../../support/worker/process-pool.ts';

t.setTimeout(0);
const NEEDS = { skip: NEEDS_PYTHON.skip || NEEDS_LINUX.skip };

t.test(
  'an installed package is used if its version fits, and a copied module never is',
  NEEDS,
  async (t) => {
    const [copied, installed] = [temporary(t), temporary(t)];
    const python = join(copied, 'python');
    const script = `#!/bin/sh\nPYTHONPATH=${copied}:${installed} exec '${PYTHON}' "$@"`;
    writeFileSync(python, script, { mode: 0o755 });
    writeFileSync(join(copied, 'quorate.py'), 'raise OSError("the copy")');
    /**
     * Returns the file from which `quorate` was imported, after a spawned child has imported it
     * too.
     */
    const locate = () =>
      open(t, { python }).value(`import multiprocessing, concurrent.futures as futures
with futures.ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool: pool.submit(double, 1).result()
return sys.modules["quorate"].__file__`);

    // Without an installed package, the worker provides its own in a temporary directory.
    t.match(await locate(), /quorate-handlers-/);

    cpSync(join(packageRoot(), 'dist/python'), installed, { recursive: true });
    const file = join(installed, 'quorate/__init__.py');
    t.equal(await locate(), file);

    const source = readFileSync(file, 'utf8');
    for (const version of ['0.14', '99.0']) {
      writeFileSync(file, source.replace(/__version__ = "\d+\.\d+/, `__version__ = "${version}`));
      const message = new RegExp(`quorate ${version} in .* does not fit this worker`);
      await t.rejects(locate(), { message });
    }
  },
);

t.test("the worker's own files hide no module of the application", NEEDS, async (t) => {
  const files = { 'tasks.py': TASKS, 'quorate_worker.py': 'NAME = "own"' };
  t.equal(await open(t, {}, files).value('from quorate_worker import NAME; return NAME'), 'own');
});

for (const isolation of ['tree', 'group'] as const) {
  t.test(`${isolation}: only the worker stops a process`, NEEDS, async (t) => {
    // The handler survives SIGINT (2) and SIGTERM (15) to itself and to its supervisor, if any. Its
    // children still die of them, which Python reports as negative exit codes.
    const code = `import multiprocessing, subprocess
for number in 2, 15:
  for pid in os.getpid(), ${isolation === 'tree' ? 'os.getppid()' : ''}: os.kill(pid, number)
child = subprocess.Popen(["sleep", "600"]); child.send_signal(2)
forked = multiprocessing.get_context("fork").Process(target=time.sleep, args=[600])
forked.start(); forked.terminate(); forked.join()
return child.wait(), forked.exitcode`;
    t.same(await open(t, { isolation }).value(code), [-2, -15]);
  });

  t.test(`${isolation}: only a timeout or cancel interrupts a handler`, NEEDS, async (t) => {
    const { start, clock } = open(t, { isolation });
    const stubborn = `while True:\n    try: await asyncio.sleep(600)\n    except asyncio.CancelledError: pass`;
    for (const [reason, state, wait] of [
      ['timeout', 'timedOut', 'os.read(os.pipe()[0], 1)'],
      ['cancelled', 'cancelled', stubborn],
      ['shutdown', 'released', 'time.sleep(600)'],
      ['preempted', 'released', 'time.sleep(600)'],
    ] as const) {
      const { attempt, untilProgress } = await start(`import asyncio
try:
  context.progress([os.getpid()])
  ${wait}
except KeyboardInterrupt as error: print(isinstance(error, StoppedError), error.reason, file=sys.stderr)`);
      const [pid] = (await untilProgress())[2] as [number];

      attempt.stop(reason, 5000);
      // The state S shows that the process is blocked. Then the grace period ends.
      await waitFor('its sleep', () => / S /.test(readFileSync(`/proc/${pid}/stat`, 'utf8')));
      clock.jump(5000);

      // An interrupted handler prints its stack and the reason. A released handler is just killed.
      const output =
        state === 'released' ? '' : new RegExp(`tasks.py", line.*True ${reason}\n$`, 's');
      t.match(await attempt.done, { state, result: { output } });
      t.equal(isAlive(pid), false);
    }
  });
}

t.test('a handler that ignores the interrupt is killed a second later', NEEDS, async (t) => {
  const { start, clock, file } = open(t);
  const { attempt, untilProgress } = await start(`try:
  context.progress(0)
  while True: pass
finally: open(__file__ + ".seen", "w"); time.sleep(600)`);
  await untilProgress();

  attempt.stop('timeout', 5000);
  clock.jump(5000);
  await waitFor('the interrupt', () => existsSync(`${file}.seen`));

  clock.jump(1000);
  t.equal((await attempt.done).state, 'timedOut');
});

t.test('an interrupted handler can report its last progress', NEEDS, async (t) => {
  const { start, clock } = open(t);
  const { attempt, progress, untilProgress } = await start(`try:
  context.progress(0)
  while True: time.sleep(0.01)
finally: context.progress(0.75)`);
  await untilProgress();

  attempt.stop('timeout', 5000);
  clock.jump(5000);
  await attempt.done;
  t.same(progress.at(-1), [0.75, null]);
});

t.test('a stop waits for the threads of an executor that the handler has set', NEEDS, async (t) => {
  const { attempt, untilProgress } = await open(t).start(`import asyncio, concurrent.futures
loop = asyncio.get_running_loop()
loop.set_default_executor(concurrent.futures.ThreadPoolExecutor(1, "own"))
def work():
  context.progress(0); context.wait_for_stop()
  for _ in range(20): asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result()
  context.log(sys.modules["threading"].current_thread().name)
await asyncio.to_thread(work)`);
  await untilProgress();

  attempt.stop('timeout', 5000);
  t.equal((await attempt.done).result.output, 'own_0\n');
});

t.test('the event loop runs between tasks', NEEDS, async (t) => {
  const { value, lines } = open(t);
  const pid = await value(`import asyncio; await asyncio.sleep(0)
asyncio.get_running_loop().add_signal_handler(1, print, "idle"); return os.getpid()`);

  process.kill(pid as number, 'SIGHUP');
  await waitFor('the callback', () => lines.includes('idle'));
  t.equal(await value('import asyncio; return asyncio.run(asyncio.sleep(0, 1))'), 1);
});

t.test('tasks run on a loop that queues its stops, as uvloop does', NEEDS, async (t) => {
  const text = `${TASKS}import asyncio
class Loop(asyncio.SelectorEventLoop):
    def stop(self): self.call_soon(super().stop)
asyncio.set_event_loop(Loop())
`;
  const { value } = open(t, {}, { 'tasks.py': text });
  for (const n of [1, 2, 3]) t.equal(await value(`return await asyncio.sleep(0.01, ${n})`), n);
});

for (const concurrency of [1, 2])
  t.test(`middleware wraps each task, with ${concurrency} at once`, NEEDS, async (t) => {
    const text = `${TASKS}set_process_concurrency(${concurrency})
import contextvars
name = contextvars.ContextVar("name")
@middleware
def outer(input, context):
    try: yield
    except KeyError: raise NonRetryableError("mapped")
    finally: print("outer")
@middleware
def inner(input, context):
    name.set(context.handler)
    yield
    print("inner")
@handler
async def awaited(input, context): print(name.get())
`;
    const { run } = open(t, {}, { 'tasks.py': text });

    t.equal((await run('print(name.get())')).result.output, 'evaluate\ninner\nouter\n');
    t.equal((await run(null, 'awaited')).result.output, 'awaited\ninner\nouter\n');
    // This raises a KeyError, which the outer middleware maps.
    t.match((await run('await {}[1]')).result, { nonRetryable: true, output: 'outer\n' });
  });

t.test('async middleware needs async handlers', NEEDS, async (t) => {
  const text = `from quorate import *
@middleware
async def around(input, context):
    yield
    print("after")
@handler
async def awaited(input, context): pass
`;

  t.equal((await open(t, {}, { 'a.py': text }).run(null, 'awaited')).result.output, 'after\n');
  await t.rejects(open(t, {}, { 'a.py': text + TASKS }).pool.handlers, {
    message: /cannot wrap the plain function 'echo'/,
  });
});

/**
 * Handlers for a process that runs four tasks at once. `plain` and `awaited` print their input
 * before and after all four have met. `waits` runs until `release`, and `ignores` ignores a stop.
 */
const CONCURRENT_TASKS = `${TASKS}import asyncio, logging, threading
logging.basicConfig(format="%(message)s")
set_process_concurrency(4)
all_four = threading.Barrier(4)
@handler
def plain(input, context):
    print(input); all_four.wait(); logging.warning(input)
@handler
async def awaited(input, context):
    print(input); await asyncio.to_thread(all_four.wait); logging.warning(input)
@handler
async def waits(input, context):
    context.progress(0)
    while not os.path.exists(__file__ + ".go"): await asyncio.sleep(0.01)
@handler
async def ignores(input, context): await asyncio.to_thread(lambda: (context.progress(0), time.sleep(600)))
`;

function openConcurrent(t: Test, options = {}) {
  const opened = open(t, options, { 'tasks.py': CONCURRENT_TASKS });
  const begin = async (name: string) => {
    const { attempt, untilProgress } = await opened.start(null, name);
    await untilProgress();
    return attempt;
  };
  return { ...opened, begin, release: () => writeFileSync(`${opened.file}.go`, '') };
}

t.test('tasks in one process keep their logs and stops apart', NEEDS, async (t) => {
  const { run, pool, begin, lines } = openConcurrent(t);
  t.match(await pool.handlers, { extraSlots: 3, concurrency: { plain: 4 } });

  const outcomes = await Promise.all(
    ['plain', 'awaited', 'plain', 'awaited'].map((name, n) => run(n, name)),
  );
  t.same(
    outcomes.map(({ result }) => result.output),
    ['0\n0\n', '1\n1\n', '2\n2\n', '3\n3\n'],
  );

  // Native output belongs to no task, so it goes to the worker's log. Earlier secrets stay masked.
  await run('global kept; kept = context.secrets["KEY"]', 'evaluate', { KEY: 'first-secret' });
  await run('os.system("echo native " + kept)', 'evaluate', { KEY: 'other-secret' });
  t.same(lines, ['native ***']);

  // Neither a stop nor sys.exit ends a neighbouring task, but the end of the process does.
  const [stopped, neighbour] = [await begin('waits'), await begin('waits')];
  stopped.stop('cancelled', 5000);
  t.equal((await stopped.done).state, 'cancelled');
  t.match((await run('await sys.exit(3)')).result.error, containing('sys.exit(3)'));

  await run('os._exit(1)');
  t.match((await neighbour.done).result.errors, [{ code: 'processExited' }]);
});

t.test('a process whose handler ignores a stop is killed after the others', NEEDS, async (t) => {
  const { begin, release, clock, getPid } = openConcurrent(t);
  const pid = await getPid();
  const [ignoring, neighbour] = [await begin('ignores'), await begin('waits')];

  ignoring.stop('timeout', 5000);
  clock.jump(5000);
  t.not(await getPid(), pid, 'new tasks go to its successor');
  // `leftover` is null unless the attempt's code is still running.
  t.not(ignoring.leftover?.(), null);

  release();
  t.same([(await neighbour.done).state, (await ignoring.done).state], ['succeeded', 'timedOut']);
  t.equal(isAlive(pid), false);
});

t.test(
  'a process that reaches maxTasksPerProcess still finishes its running tasks',
  NEEDS,
  async (t) => {
    const { begin, release, getPid } = openConcurrent(t, { maxTasksPerProcess: 2 });
    const long = await begin('waits');
    const pids = await Promise.all([1, 2, 3, 4, 5].map(getPid));
    // Six tasks, including the long task, at two for each process.
    t.equal(new Set(pids).size, 3);

    release();
    t.equal((await long.done).state, 'succeeded');
    await waitFor('its end', () => !isAlive(pids[0] as number));
  },
);

t.test("a secret is masked in the worker's log across chunks and new secrets", async (t) => {
  const parts: string[] = [];
  const output = new WorkerOutput((_, text) => parts.push(text));
  output.addSecrets({ KEY: 'first-secret' });
  output.write('stdout', Buffer.from('a first-'));
  output.addSecrets({ KEY: 'other-secret' });
  output.write('stdout', Buffer.from('secret other-secret f'));
  output.end();
  t.equal(parts.join(''), 'a *** *** f');
});
