/**
 * The rules of the new cluster version stay off until the upgrade is finished, and a task keeps the
 * rules under which it began. One worker of each release runs throughout, and drains move the tasks
 * between the two. So the new worker still has its kept runs when their tasks come back.
 */
import { QuorateClient } from '../../../src/client/index.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { type Release, toOtherRelease } from './machine.ts';
import { MANAGERS, startMixedCluster } from './mixed-cluster.ts';
import { useNewFeatures } from './new-features.ts';
import { readValueFile, ValueWorkload } from './value-workload.ts';

t.setTimeout(0);

async function checkRules(t: Test): Promise<void> {
  const folder = temporary(t);
  const { cluster, run, verify, lead, changeManager, changeWorker } = await startMixedCluster(
    t,
    folder,
  );
  const { client } = cluster;
  const values = new ValueWorkload(client, () => readValueFile(folder));

  // Each node has the name of its release.
  await Promise.all([changeWorker('old', 'old'), changeWorker('new', 'new')]);
  const moveTo = async (release: Release): Promise<void> => {
    await client.nodes.drain(toOtherRelease(release));
    await client.nodes.undrain(release);
  };

  /** The tasks visit the old worker, and return to the new worker. More tasks begin on each. */
  const visitBoth = async (rulesOfNew: Release): Promise<void> => {
    for (const release of ['old', 'new'] as const) {
      await moveTo(release);
      await values.advance(t, release);
      await values.begin(release, release === 'new' ? rulesOfNew : 'old');
    }
  };

  // An old follower would refuse a new option itself, so this client calls a new manager.
  const newClient = new QuorateClient({ managers: [cluster.addressOf(2)], ...cluster.credentials });
  t.teardown(() => newClient.close());
  const useFeatures = (name: string, isFinished: boolean) =>
    useNewFeatures({ t, client: newClient, node: 'new', name, isFinished });

  await visitBoth('old');

  for (const id of [2, 3]) await changeManager(id, 'new');
  await lead(2);
  await values.advanceKeptRuns(t);
  await visitBoth('old');
  await useFeatures('early', false);
  await verify('an old follower has applied the commands of a new leader');

  await lead(1);
  await values.advance(t, 'new');
  await changeManager(2, 'old');
  await verify('the old release has read the records of the new release');
  await changeManager(3, 'old');
  await visitBoth('old');
  await verify('all managers have gone back');

  for (const id of MANAGERS) await changeManager(id, 'new');
  await values.advanceKeptRuns(t);
  await run('upgrade', 'finish');
  await values.advance(t, 'new');
  await visitBoth('new');
  await values.advanceKeptRuns(t);
  await useFeatures('late', true);
  await verify('the upgrade is finished');

  for (const id of MANAGERS) await changeManager(id, 'new');
  await visitBoth('new');
  await values.finish(t);
  await verify('the managers have read the records of the new cluster version');
}

t.test('the new rules begin when the upgrade is finished', { timeout: 0 }, checkRules);
