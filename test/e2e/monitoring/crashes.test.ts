/** A real worker that is restarted within its lease, after clean exits and after kills. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../../src/model/invariant.js';
import t, { type Test } from '../../exact-tap.js';
import { startCli, TestCluster, temporary, waitFor } from '../cluster.js';

t.setTimeout(300_000);

/** The flags of this application choose how it ends without waiting for its worker to close. */
const APPLICATION = join(import.meta.dirname, '../sdk-worker.js');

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

/** A blocking wait of a worker. */
interface Wait {
  readonly timeoutMs: number;
  /** How long the earlier waits have blocked the process. */
  readonly waitedMs: number;
}

/**
 * Freezes the leader, and sends a signal to an application with three workers. The application's
 * listener, or else the handler of a busy worker, then calls `process.exit(0)`. Returns the waits
 * before and after that call.
 */
async function exitWithFrozenLeader(t: Test, signal: NodeJS.Signals, load: 'idle' | 'busy') {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const main = join(temporary(t), 'three-workers.mjs');
  writeFileSync(
    main,
    `import { Worker } from '${new URL('../../../src/worker/index.js', import.meta.url)}';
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
    let waitedMs = 0;
    Atomics.wait = (array, index, value, timeoutMs) => {
      waits.push({ timeoutMs, waitedMs });
      const startedAt = performance.now();
      wait(array, index, value, timeoutMs);
      waitedMs += performance.now() - startedAt;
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
  return JSON.parse(lastLine) as { beforeListener: Wait[]; atExit: Wait[] };
}

/** How long the workers were prepared to block the process. A slow machine does not raise this. */
const getPlannedMs = (waits: readonly Wait[]): number =>
  Math.floor(Math.max(0, ...waits.map(({ waitedMs, timeoutMs }) => waitedMs + timeoutMs)));

t.test('idle workers share the time for which they delay process.exit(0)', async (t) => {
  const { atExit } = await exitWithFrozenLeader(t, 'SIGHUP', 'idle');
  t.ok(atExit.length > 0, 'the workers try to announce their shutdown');
  t.ok(getPlannedMs(atExit) <= 1000, JSON.stringify(atExit));
});

t.test('a worker whose handler ends the process takes more time for its last report', async (t) => {
  const { atExit } = await exitWithFrozenLeader(t, 'SIGHUP', 'busy');
  t.ok(
    atExit.some(({ timeoutMs }) => timeoutMs > 1000),
    JSON.stringify(atExit),
  );
});

t.test("the application's listener for SIGINT runs before pm2 would kill it", async (t) => {
  const { beforeListener, atExit } = await exitWithFrozenLeader(t, 'SIGINT', 'idle');
  t.ok(beforeListener.length > 0, 'the workers try to announce their shutdown');
  t.ok(getPlannedMs(beforeListener) <= 1000, JSON.stringify(beforeListener));
  t.same(atExit, [], 'the exit does not wait for the same leader again');
});
