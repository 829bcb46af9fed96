/** A real worker that is restarted within its lease, after clean exits and after kills. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { must } from '../../../src/model/invariant.js';
import t from '../../exact-tap.js';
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

t.test('idle workers share the time for which they delay process.exit(0)', async (t) => {
  const cluster = await TestCluster.start(t, { managers: 1, workers: [] });
  const main = join(temporary(t), 'three-workers.mjs');
  // The program counts the long waits that a worker asks for when most of the shared 2 s are gone.
  writeFileSync(
    main,
    `import { Worker } from '${new URL('../../../src/worker/index.js', import.meta.url)}';
    const { QUORATE_MANAGERS, QUORATE_TOKEN: token } = process.env;
    const options = { managers: QUORATE_MANAGERS.split(','), token, dataDir: null };
    for (const nodeId of ['a', 'b', 'c'])
      await new Worker({ ...options, nodeId, handlers: { idle() {} } }).start();

    process.on('SIGHUP', () => {
      const { wait } = Atomics;
      let waitedMs = 0;
      let lateWaits = 0;
      Atomics.wait = (array, index, value, timeoutMs) => {
        if (waitedMs > 1500 && timeoutMs > 1000) lateWaits++;
        const startedAt = performance.now();
        wait(array, index, value, timeoutMs);
        waitedMs += performance.now() - startedAt;
      };
      process.on('exit', () => console.log('late waits:', lateWaits));
      process.exit(0);
    });
    console.log('started');`,
  );
  const application = startCli(t, [], { main, managers: cluster.local.addresses });
  await waitFor(
    'the workers start',
    () => /started/.test(application.stdout()),
    application.stderr,
  );

  const leader = must(cluster.local.managers.get(1), 'the manager exists');
  leader.signal('SIGSTOP');
  application.process.kill('SIGHUP');
  const { stdout } = await application.done.finally(() => leader.signal('SIGCONT'));
  t.match(stdout, /^late waits: 0$/m);
});
