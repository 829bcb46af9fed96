/** A manager with an empty disk replays the leader's log from its beginning, whoever has written it. */
import type { Child, LocalManager } from '../../../src/cli/lib/processes/children.ts';
import { CLI } from '../../support/command.ts';
import { cli, temporary } from '../../support/e2e/cluster.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { waitFor } from '../../support/wait.ts';
import { BUILDS, toMain } from './machine.ts';

t.setTimeout(0);

const OLD = toMain(BUILDS.old);
const MANAGERS = [1, 2, 3];

async function found(t: Test, main: string) {
  const cluster = await LocalCluster.start({
    managers: MANAGERS.length,
    workers: [],
    managerArgs: ['--replace-after', '2s'],
    directory: temporary(t),
    mainOf: () => main,
    plainText: 'the managers join again without tokens',
  });
  t.teardown(async () => void (await cluster.close()));
  await cluster.client.submit({ id: 'first', run: { type: 'exec', argv: ['true'] } });
  return cluster;
}

/** Gives a follower an empty disk, and starts that follower with the program `main`. */
async function rejoin(t: Test, cluster: LocalCluster, main: string) {
  const leader = await cluster.leader();
  const follower = cluster.places.find(({ serverId }) => serverId !== leader) as LocalManager;
  const { serverId: id, directory } = follower;
  await cluster.stopOne(cluster.managers.get(id) as Child);

  const args = ['join', cluster.addressOf(leader), '--rejoin', '--data-dir', directory];
  t.match(await cli(t, args), { code: 0 });
  return { id, child: cluster.startManager(id, main) };
}

async function restartAll(cluster: LocalCluster, main: string): Promise<void> {
  for (const id of MANAGERS) await cluster.kill(cluster.managers.get(id) as Child);
  await Promise.all(MANAGERS.map((id) => cluster.startManager(id, main).ready));
}

async function expectAgreement(t: Test, { client }: LocalCluster, what: string): Promise<void> {
  const { outcome } = await waitFor('the digests of three voters', async () => {
    const { managers } = await client.cluster.get();
    if (managers.length !== 3 || managers.some(({ role }) => role === 'learner')) return null;

    const verification = await client.cluster.verify();
    return verification.outcome !== 'incomplete' && verification;
  });
  t.equal(outcome, 'consistent', what);
}

t.test('the previous release founds a cluster', { timeout: 0 }, async (t) => {
  const cluster = await found(t, OLD);

  await (await rejoin(t, cluster, CLI)).child.ready;
  await expectAgreement(t, cluster, 'this build joins under the previous release');

  await restartAll(cluster, CLI);
  await (await rejoin(t, cluster, OLD)).child.ready;
  await expectAgreement(t, cluster, 'the previous release joins under this build');
});

t.test('this build founds a cluster', { timeout: 0 }, async (t) => {
  const cluster = await found(t, CLI);

  await (await rejoin(t, cluster, OLD)).child.ready;
  await expectAgreement(t, cluster, 'the previous release replays the log');
});
