/**
 * This build restores and recovers a cluster of the previous release. The previous release must be able
 * to run the result, beside a manager of this build and with a worker that has never been restarted.
 */
import { join } from 'node:path';
import type { LocalManager } from '../../../src/cli/lib/processes/children.ts';
import { CLI } from '../../support/command.ts';
import { cli, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { LocalCluster } from '../../support/local-cluster.ts';
import { waitFor } from '../../support/wait.ts';
import { Machine } from './machine.ts';

t.setTimeout(0);

t.test(
  'the previous release runs the timelines that this build begins',
  { timeout: 0 },
  async (t) => {
    const folder = temporary(t);
    const old = new Machine(folder, 'old');
    const cluster = await LocalCluster.start({
      managers: 3,
      workers: ['w1'],
      workerArgs: ['--exec-user', `${process.getuid?.()}`],
      directory: folder,
      mainOf: () => old.main,
      plainText: 'the managers join again without tokens',
    });
    t.teardown(async () => void (await cluster.close()));

    const { client } = cluster;
    const [first, ...others] = cluster.places as [LocalManager, ...LocalManager[]];
    const succeed = async (...args: string[]) =>
      t.match(await cli(t, args, { managers: cluster.addresses }), { code: 0 }, args.join(' '));
    const run = { type: 'exec' as const, argv: ['true'] };

    const file = join(folder, 'old.backup');
    await client.cluster.pause();
    for (let count = 0; count < 20; count++) await client.submit({ id: `t${count}`, run });
    await succeed('backup', file);
    const { clusterVersion } = await client.cluster.get();

    const restore = ['restore', file, '--take-over', '--replace', '--name', first.name];
    let highestEpoch = 0;
    for (const [round, command] of [restore, restore, ['recover'], restore].entries()) {
      for (const child of cluster.managers.values()) await cluster.kill(child);
      await succeed(...command, '--data-dir', first.directory, '--yes');
      await cluster.startManager(first.serverId).ready;

      await client.submit({ id: `new${round}`, run });
      const waiting = await client.listTasks({ state: 'unfinished' });
      await client.cluster.resume();
      const ids = [`new${round}`, ...waiting.map(({ id }) => id)];
      const tasks = await Promise.all(ids.map((id) => client.waitFor(id, { timeout: '2m' })));
      const areNew = tasks.every(
        ({ state, epoch }) => state === 'succeeded' && epoch > highestEpoch,
      );
      t.ok(areNew, `all tasks have succeeded with epochs above ${highestEpoch}`);
      highestEpoch = Math.max(...tasks.map(({ epoch }) => epoch));

      // In the last two rounds, the other managers join again, and m2 runs this build.
      if (round < 2) continue;

      for (const { serverId, directory } of others) {
        await succeed('join', first.address, '--rejoin', '--data-dir', directory);
        await cluster.startManager(serverId, serverId === 2 ? CLI : old.main).ready;
      }

      const { outcome } = await waitFor('the digests of three managers', async () => {
        const verification = await client.cluster.verify();
        return (
          verification.managers.length === 3 &&
          verification.outcome !== 'incomplete' &&
          verification
        );
      });
      t.equal(outcome, 'consistent');
    }

    t.equal((await client.cluster.get()).clusterVersion.number, clusterVersion.number);
  },
);
