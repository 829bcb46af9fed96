/** A real worker that is restarted within its lease, after clean exits and after kills. */
import { mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../../src/model/util/invariant.ts';
import { startCli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(300_000);

/** The flags of this application choose how it ends without waiting for its worker to close. */
const APPLICATION = join(import.meta.dirname, '../../support/e2e/sdk-worker.ts');

t.test('kills of an idle worker raise an alert, and its clean exits do not', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const env = { QUORATE_DATA_DIR: temporary(t) };
  const findNode = async () => (await cluster.client.nodes.list())[0];

  const startWorker = async (flag: string) => {
    const previous = (await findNode())?.incarnation;
    const managers = cluster.local.addresses;
    const started = startCli(t, [flag], { main: APPLICATION, managers, env });
    const isRegistered = async () => (await findNode())?.incarnation !== previous;
    await waitFor('the worker registers', isRegistered, started.stderr);
    // A finished task shows that the worker has heard that it is registered.
    await cluster.client.run('untilThere', { file: APPLICATION });
    return started;
  };
  let worker = await startWorker('--exit');
  const restartWorker = async (signal: NodeJS.Signals, nextFlag = '--exit') => {
    worker.process.kill(signal);
    await worker.done;
    worker = await startWorker(nextFlag);
  };

  await restartWorker('SIGTERM', '--raise');
  t.equal((await findNode())?.crashes, undefined, 'after process.exit()');
  await restartWorker('SIGTERM', '--close-and-exit');
  t.equal((await findNode())?.crashes, undefined, 'after a signal that was raised again');
  await restartWorker('SIGHUP');
  t.equal((await findNode())?.crashes, undefined, 'after an exit during close()');

  for (let kills = 0; kills < 3; kills++) await restartWorker('SIGKILL');
  const details = await cluster.cli('nodes', 'images-1');
  t.match(details.stdout, /CRASHES.*\nimages-1 +ready, crashing +0 +3 /);
  t.match(details.stdout, /The worker has crashed 3 times/);

  const status = await cluster.cli('status');
  t.match(status.stdout, /\[nodeCrashLooping\]: The worker of node images-1 keeps crashing/);
  const metrics = await cluster.fetch(`${cluster.local.addressOf(1)}/metrics`);
  t.match(await metrics.text(), /^quorate_node_crashes_total\{node="images-1"\} 3$/m);
});

/**
 * Freezes the leader, and sends a signal to an application with three workers. The application's
 * listener, or else the handler of a busy worker, then calls `process.exit(0)`. Returns the longest
 * time, in milliseconds, for which each blocking wait before and after that call was allowed to last.
 */
async function exitWithFrozenLeader(t: Test, signal: NodeJS.Signals, load: 'idle' | 'busy') {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const main = join(temporary(t), 'three-workers.mjs');
  writeFileSync(
    main,
    `import { Worker } from '${new URL('../../../src/worker/index.ts', import.meta.url)}';
    const { QUORATE_MANAGERS, QUORATE_TOKEN: token } = process.env;
    const options = { managers: QUORATE_MANAGERS.split(','), token, dataDir: null };
    let markBusy;
    const busy = new Promise((resolve) => (markBusy = resolve));
    let exit = () => process.exit(0);
    async function quit() {
      markBusy();
      await new Promise((resolve) => (exit = resolve));
      process.exit(0);
    }
    for (const nodeId of ['a', 'b', 'c'])
      await new Worker({ ...options, nodeId, handlers: { quit } }).start();
    if (${load === 'busy'}) await busy;

    const { wait } = Atomics;
    const waits = [];
    Atomics.wait = (array, index, value, timeoutMs) => {
      waits.push(timeoutMs);
      wait(array, index, value, timeoutMs);
    };

    process.on('${signal}', () => {
      const beforeListener = waits.splice(0);
      process.on('exit', () => console.log(JSON.stringify({ beforeListener, atExit: waits })));
      exit();
    });
    console.log('started');`,
  );
  const application = startCli(t, [], { main, managers: cluster.local.addresses });
  if (load === 'busy') await cluster.client.submit('quit');
  await waitFor(
    'the workers start',
    () => /started/.test(application.stdout()),
    application.stderr,
  );

  const leader = must(cluster.local.managers.get(1), 'the manager exists');
  leader.signal('SIGSTOP');
  application.process.kill(signal);
  const { stdout } = await application.done.finally(() => leader.signal('SIGCONT'));
  const lastLine = must(stdout.trim().split('\n').at(-1), 'the application has printed its waits');
  return JSON.parse(lastLine) as { beforeListener: number[]; atExit: number[] };
}

t.test('a worker whose handler ends the process takes more time for its last report', async (t) => {
  const { atExit } = await exitWithFrozenLeader(t, 'SIGHUP', 'busy');
  t.ok(
    atExit.some((timeoutMs) => timeoutMs > 1000),
    JSON.stringify(atExit),
  );
});

t.test("a frozen leader delays neither the application's listener nor an idle exit", async (t) => {
  const { beforeListener, atExit } = await exitWithFrozenLeader(t, 'SIGINT', 'idle');
  t.ok(Math.max(...beforeListener) <= 5, `before the listener: ${beforeListener}`);
  t.ok(Math.max(...atExit) <= 250, `at the exit: ${atExit}`);
});

t.test('a shutdown of which the leader has heard nothing is no crash', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const dataDir = temporary(t);
  const main = join(temporary(t), 'unheard.mjs');
  writeFileSync(
    main,
    `import { inspect } from 'node:util';
    import { Worker } from '${new URL('../../../src/worker/index.ts', import.meta.url)}';
    const { QUORATE_MANAGERS, QUORATE_TOKEN: token } = process.env;
    const managers = QUORATE_MANAGERS.split(',');
    const worker = new Worker({ managers, token, dataDir: ${JSON.stringify(dataDir)}, handlers: { work() {} } });
    const ending = process.argv[2];
    if (ending === 'early exit') {
      // This process has read the note, but it exits instead of sending its registration.
      const { postMessage } = MessagePort.prototype;
      MessagePort.prototype.postMessage = function (...args) {
        if (inspect(args[0], { depth: 9 }).includes('registerNode')) process.exit(0);
        else postMessage.apply(this, args);
      };
    }
    await worker.start();

    // From now on, nothing reaches the thread that has the connections.
    MessagePort.prototype.postMessage = () => {};
    const raise = () => process.kill(process.pid, 'SIGTERM');
    if (ending === 'exit') process.exit(0);
    if (ending === 'signal') {
      process.once('SIGTERM', raise);
      raise();
    } else if (ending === 'signal-exit') {
      const { onExit } = await import('${import.meta.resolve('signal-exit')}');
      onExit(() => {});
      raise();
    } else {
      if (ending === 'close') void worker.close();
      process.kill(process.pid, 'SIGKILL');
    }`,
  );
  const managers = cluster.local.addresses;
  const countCrashesBefore = async (ending: string) => {
    const { code, stderr } = await startCli(t, [ending], { main, managers }).done;
    t.not(code, 1, stderr || `the ${ending} throws no error`);
    const [node] = await cluster.client.nodes.list();
    return must(node, 'the worker has registered').crashes?.count ?? 0;
  };

  // signal-exit kills the process at once. On a very busy machine, the leader may then miss the
  // worker's announcement, and charge its tasks an attempt unless it is back within its lease.
  for (const ending of ['signal', 'signal-exit', 'exit', 'early exit', 'close', 'kill'])
    t.equal(await countCrashesBefore(ending), 0, `before the ${ending}`);
  t.equal(await countCrashesBefore('kill'), 1, 'an old note does not excuse a later kill');

  // A power cut can leave a file that has its length, but not its content.
  const files = readdirSync(dataDir, { recursive: true, encoding: 'utf8' });
  const note = must(
    files.find((file) => file.endsWith('stopped')),
    'the note exists',
  );
  writeFileSync(join(dataDir, note), Buffer.alloc(54));
  t.equal(await countCrashesBefore('exit'), 2, 'a damaged note is ignored');

  rmSync(join(dataDir, note));
  mkdirSync(join(dataDir, note));
  const { code, stderr } = await startCli(t, ['exit'], { main, managers }).done;
  t.equal(code, 0, 'a note that cannot be written does not disturb the exit');
  t.notMatch(stderr, /EISDIR/);
});

for (const flag of ['--exit', '--close-and-fail'])
  t.test(`an idle worker that exits for good has stopped on purpose: ${flag}`, async (t) => {
    const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
    const env = { QUORATE_DATA_DIR: temporary(t) };
    const managers = cluster.local.addresses;
    const worker = startCli(t, [flag], { main: APPLICATION, managers, env });
    await cluster.client.run('untilThere', { file: APPLICATION });

    worker.process.kill(flag === '--exit' ? 'SIGTERM' : 'SIGHUP');
    await worker.done;
    const isStopping = async () => (await cluster.client.nodes.get('images-1')).stopping;
    await waitFor('the announcement arrives', isStopping, worker.stderr);
  });
