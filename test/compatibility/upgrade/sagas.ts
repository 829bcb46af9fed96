/**
 * Three managers go up, back and up again, while sagas keep coming. The two workers run different
 * releases, and swap them after each of those changes.
 */
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { beginFamily, endFamily } from './families.ts';
import { failParcel, shipParcel } from './irreversible.ts';
import { importSdk, type Release, toOtherRelease } from './machine.ts';
import { MANAGERS, startMixedCluster } from './mixed-cluster.ts';
import { readSagaFile, SagaWorkload } from './saga-workload.ts';
import { repeat } from './workload.ts';

t.setTimeout(0);

async function checkSagas(t: Test): Promise<void> {
  const folder = temporary(t);
  const { cluster, workers, run, changeManager, changeWorker } = await startMixedCluster(t, folder);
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
    const families = await Promise.all(
      [...workers.keys()].map((node) => beginFamily(sagas, { parent: node, children: node })),
    );
    await change();
    await forEachWorker((node, release) => changeWorker(node, toOtherRelease(release)));
    await sagas.resume(t);
    for (const id of parcels) await failParcel(t, sagas, id);
    for (const family of families) await endFamily(t, sagas, family);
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

  await endFamily(t, sagas, await beginFamily(sagas, { parent: 'w1', children: 'w2' }));
  await endFamily(t, sagas, await beginFamily(sagas, { parent: 'w2', children: 'w1' }));

  const { count, errors } = await stopLoad();
  t.same(errors.slice(0, 10), [], `${errors.length} of ${count} rounds of submits have failed`);
  await sagas.judgeLoad(t);
  await verify();
  cluster.assertNobodyDied();
}

t.test('sagas continue across every change of release', { timeout: 0 }, checkSagas);
