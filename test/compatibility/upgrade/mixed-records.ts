/**
 * Both releases write the same records, so managers can be mixed and can go back at any time. One
 * worker of each release runs throughout, and drains move the tasks between the two. So the new
 * worker still has its kept runs when their tasks come back.
 */
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { type Release, toOtherRelease } from './machine.ts';
import { MANAGERS, startMixedCluster } from './mixed-cluster.ts';
import { useRecentFeatures } from './recent-features.ts';
import { readValueFile, ValueWorkload } from './value-workload.ts';

t.setTimeout(0);

async function checkRecords(t: Test): Promise<void> {
  const folder = temporary(t);
  const { cluster, verify, lead, changeManager, changeWorker } = await startMixedCluster(t, folder);
  const { client } = cluster;
  const values = new ValueWorkload(client, () => readValueFile(folder));

  // Each node has the name of its release.
  await Promise.all([changeWorker('old', 'old'), changeWorker('new', 'new')]);
  const moveTo = async (release: Release): Promise<void> => {
    await client.nodes.drain(toOtherRelease(release));
    await client.nodes.undrain(release);
  };

  /** The tasks visit the old worker, and return to the new worker. More tasks begin on each. */
  const visitBoth = async (): Promise<void> => {
    for (const release of ['old', 'new'] as const) {
      await moveTo(release);
      await values.advance(t, release);
      await values.begin(release);
    }
  };

  await visitBoth();

  for (const id of [2, 3]) await changeManager(id, 'new');
  await lead(2);
  await values.advanceKeptRuns(t);
  await visitBoth();
  await useRecentFeatures({ t, client, node: 'new', name: 'mixed' });
  await verify('an old follower has applied the commands of a new leader');

  await lead(1);
  await values.advance(t, 'new');
  await changeManager(2, 'old');
  await verify('the old release has read the records of the new release');
  await changeManager(3, 'old');
  await visitBoth();
  await verify('all managers have gone back');

  for (const id of MANAGERS) await changeManager(id, 'new');
  await values.advanceKeptRuns(t);
  await visitBoth();
  await values.finish(t);
  await verify('all managers have been upgraded again');
}

t.test('both releases write and read the same records', { timeout: 0 }, checkRecords);
