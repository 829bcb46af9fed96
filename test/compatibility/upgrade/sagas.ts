/**
 * Three managers go up, back, up again and through `upgrade finish`, while sagas keep coming. The two
 * workers run different releases, and swap them after each of those changes.
 */
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.js';
import { quorate } from '../../chaos/upgrade.js';
import { temporary } from '../../support/e2e/cluster.js';
import t, { type Test } from '../../support/exact-tap.js';
import { LocalCluster } from '../../support/local-cluster.js';
import { failParcel, shipParcel } from './irreversible.js';
import { importSdk, Machine, type Release, toOtherRelease } from './machine.js';
import { readSagaFile, SagaWorkload } from './saga-workload.js';
import { repeat } from './workload.js';

t.setTimeout(0);

const MANAGERS = [1, 2, 3];

async function startCluster(t: Test, folder: string) {
  const machines = new Map<string, Machine>();
  const getMachine = (name: string): Machine => {
    if (!machines.has(name)) machines.set(name, new Machine(folder, `machine of ${name}`));
    return machines.get(name) as Machine;
  };
  const cluster = await LocalCluster.start({
    managers: MANAGERS.length,
    workers: [],
    directory: folder,
    mainOf: (name) => getMachine(name).main,
    onLog(name, line) {
      // Half of the sagas fail on purpose.
      if (!line.includes('a handler failed')) t.comment(`${name}: ${line}`);
    },
  });
  t.teardown(async () => void (await cluster.close()));

  const run = async (...args: string[]): Promise<string> => {
    const { code, stdout, stderr } = await quorate(getMachine('manager 1'), cluster, args);
    if (code !== 0) throw new Error(`quorate ${args.join(' ')} has failed: ${stdout}${stderr}`);
    return stdout;
  };
  const stop = async (child: Child | undefined): Promise<void> => {
    if (child) t.ok((await cluster.stopOne(child)).clean, `${child.name} stops cleanly`);
  };
  /** The release of each worker, by its node. */
  const workers = new Map<string, Release>();

  return {
    cluster,
    workers,
    run,
    async changeManager(id: number, release: Release): Promise<void> {
      await run('managers', 'ok-to-stop', `m${id}`, '--wait', '5m');
      getMachine(`manager ${id}`).install(release);
      await stop(cluster.managers.get(id));
      await cluster.startManager(id).ready;
    },
    async changeWorker(node: string, release: Release): Promise<void> {
      const machine = getMachine(`worker ${node}`);
      machine.install(release);
      await stop(cluster.workers.get(node));
      const handlers = join(machine.folder, 'saga-handlers.js');
      const flags = ['--handlers', handlers, '--slots', '20', '--drain-timeout', '1s'];
      await cluster.startWorker(node, flags).ready;
      workers.set(node, release);
    },
  };
}

async function checkSagas(t: Test): Promise<void> {
  const folder = temporary(t);
  const { cluster, workers, run, changeManager, changeWorker } = await startCluster(t, folder);
  await Promise.all([changeWorker('w1', 'old'), changeWorker('w2', 'new')]);
  const forEachWorker = (action: (node: string, release: Release) => Promise<void>) =>
    Promise.all([...workers].map(([node, release]) => action(node, release)));

  // Clients are upgraded last, so the old client must be able to do everything.
  const { QuorateClient } = await importSdk('old');
  const client = new QuorateClient({ managers: cluster.addresses, ...cluster.credentials });
  t.teardown(() => client.close());
  const sagas = new SagaWorkload(client, () => readSagaFile(folder));
  const stopLoad = repeat(t, 250, () => sagas.addLoad());

  const cross = async (what: string, change: () => Promise<unknown>): Promise<void> => {
    t.comment(`at ${process.uptime().toFixed()} s: ${what}`);
    await forEachWorker((node, release) => sagas.begin(release, node));
    const parcels = await Promise.all([...workers.keys()].map((node) => shipParcel(sagas, node)));
    await change();
    await forEachWorker((node, release) => changeWorker(node, toOtherRelease(release)));
    await sagas.resume(t);
    for (const id of parcels) await failParcel(t, sagas, id);
  };
  const verify = async (): Promise<void> =>
    void t.match(JSON.parse(await run('verify', '--json')), { outcome: 'consistent' });

  for (const release of ['new', 'old', 'new'] as const)
    await cross(`the managers change to the ${release} release`, async () => {
      const leader = await cluster.leader();
      for (const id of MANAGERS.filter((id) => id !== leader)) await changeManager(id, release);
      // The leader and its followers have now applied the same sagas with different releases.
      await verify();
      await changeManager(leader, release);
    });

  await cross('the upgrade is finished', () => run('upgrade', 'finish'));

  const { count, errors } = await stopLoad();
  t.same(errors.slice(0, 10), [], `${errors.length} of ${count} rounds of submits have failed`);
  await sagas.judgeLoad(t);
  await verify();
  cluster.assertNobodyDied();
}

t.test('sagas continue across every change of release', { timeout: 0 }, checkSagas);
