/** Sweeps with the commands and workers of both releases, under a leader of each release. */
import { quorate } from '../../chaos/upgrade.ts';
import { temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { BUILDS, type Release, toMain, toOtherRelease } from './machine.ts';
import { startMixedCluster } from './mixed-cluster.ts';
import { SweepJob } from './sweep-job.ts';

t.setTimeout(0);

const RELEASES = ['old', 'new'] as const;

async function checkSweeps(t: Test): Promise<void> {
  const folder = temporary(t);
  const { cluster, verify, lead, changeManager, changeWorker } = await startMixedCluster(t, folder);
  const command = (release: Release, ...args: string[]) =>
    quorate({ main: toMain(BUILDS[release]) }, cluster, args);
  const sweeps: SweepJob[] = [];

  // Each node has the name of the release with which it begins.
  await Promise.all(RELEASES.map((release) => changeWorker(release, release)));

  const runSweeps = async (stage: string): Promise<void> => {
    for (const release of RELEASES) {
      const sweep = new SweepJob(folder, `${stage}-${release}`);
      sweeps.push(sweep);
      const result = await command(release, 'run', ...sweep.toArgs(...sweep.toOutputFlags()));
      t.match(result, { code: 0 }, `the ${release} command: ${stage}`);
      sweep.checkOutput(t);

      const nodes = (await cluster.client.workflows.listTasks(sweep.id)).map(
        ({ nodeId }) => nodeId,
      );
      t.same(new Set(nodes), new Set(RELEASES), 'both workers have run elements');
    }
    await verify(stage);
  };

  for (const id of [2, 3]) await changeManager(id, 'new');
  await lead(1);
  await runSweeps('old-leader');
  await lead(2);
  await runSweeps('new-leader');

  // Each worker now has files on its disk that the other release has collected.
  await Promise.all(RELEASES.map((node) => changeWorker(node, toOtherRelease(node))));
  for (const release of RELEASES)
    for (const sweep of sweeps) {
      const name = `again-${release}`;
      t.match(await command(release, 'wait', sweep.id, ...sweep.toOutputFlags(name)), { code: 0 });
      sweep.checkOutput(t, name);
    }
}

t.test('a sweep works in every mix of releases', { timeout: 0 }, checkSweeps);
