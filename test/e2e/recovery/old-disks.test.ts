/**
 * The majority is lost and the cluster is recovered from a survivor. Then the two old disks start
 * again, and reach each other and the workers but not the survivor. They form a quorum of the
 * previous timeline, and can learn of the new timeline only from a worker.
 *
 * A timeline is one history of the cluster, and each recovery begins a new timeline.
 */
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { serverId } from '../../../raft/ids.ts';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { QuorateClient } from '../../../src/client/index.ts';
import { PeerStore } from '../../../storage/peer-book.ts';
import { Links } from '../../chaos/links.ts';
import { sameRevision } from '../../support/demo/evidence.ts';
import { cli, TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const ROUNDS = Number(process.env['ROUNDS'] ?? '1');
const EXIT_CODE_NO_RESTART = 78;

for (let round = 0; round < ROUNDS; round += 1) {
  const survivor = (round % 3) + 1;
  const others = [1, 2, 3].filter((id) => id !== survivor);

  t.test(
    `old disks that are cut off from the survivor m${survivor} run nothing, and stop`,
    async (t) => {
      // The managers talk to each other through these links, which the test can cut.
      const links = new Links();
      t.teardown(() => links.close());
      const cluster = await TestCluster.start(t, {
        workers: ['w1'],
        wire: (places) => links.lay(places),
      });
      const { client, local } = cluster;
      const digest = (id: string) => ({
        id,
        run: { type: 'handler' as const, name: 'digest', input: { text: id } },
      });

      await client.submit(digest('before'));
      await client.waitFor('before');
      await waitFor('the survivor to hold everything', () => sameRevision(local));
      for (const child of [...local.managers.values()]) await local.kill(child);

      const { directory } = local.places[survivor - 1] as (typeof local.places)[number];
      t.match(await cli(t, ['recover', '--data-dir', directory, '--yes']), {
        code: 0,
        stdout: /Timeline 2\.\w+ has begun/,
      });
      links.cut(survivor);
      await local.startManager(survivor).ready;
      await client.submit(digest('new'));
      await client.waitFor('new');

      // While the worker is frozen, the old managers cannot learn of the new timeline. They elect a
      // leader and accept work.
      const worker = local.workers.get('w1') as Child;
      worker.signal('SIGSTOP');
      const old = others.map((id) => local.startManager(id));
      const unaware = new QuorateClient({
        managers: others.map((id) => local.addressOf(id)),
        ...local.credentials,
        requestTimeout: 60_000,
      });
      t.teardown(() => unaware.close());
      await unaware.submit(digest('old'));
      worker.signal('SIGCONT');

      for (const child of old)
        t.equal(
          (await child.exited).code,
          EXIT_CODE_NO_RESTART,
          `${child.name} stops for good${child.lastLines()}`,
        );
      await client.submit(digest('later'));
      await client.waitFor('later');
      t.strictSame(cluster.begun(), ['before', 'new', 'later'], 'nothing ran for the old timeline');
    },
  );
}

t.test(
  'an old copy of a disk is rejected at every restart, and no acknowledged task is lost',
  async (t) => {
    const { client, local } = await TestCluster.start(t, { workers: [] });
    const manager = (id: number): Child => local.managers.get(id) as Child;
    const [, m2, m3] = local.places.map(({ directory }) => directory) as [string, string, string];
    const copy = join(temporary(t), 'copy');

    const restoreCopy = (): void => {
      rmSync(m3, { recursive: true });
      cpSync(copy, m3, { recursive: true });
    };
    const expectRejection = async (what: string): Promise<void> => {
      const child = manager(3);
      t.equal(
        (await waitFor(`m3 to exit ${what}`, () => child.exit)).code,
        EXIT_CODE_NO_RESTART,
        what,
      );
      t.match(child.lastLines(), /diskCopied.*manager m3/);
    };

    // m3 starts again after its disk was copied. Then only m1 and m3 store a task.
    await local.stopOne(manager(3));
    cpSync(m3, copy, { recursive: true });
    await local.startManager(3).ready;
    // Each manager remembers how often its peers have started. That number gives an old copy away.
    await waitFor(
      'm2 to see the new start',
      () => new PeerStore(m2).seen.get(serverId(3))?.number === 2,
    );

    await local.kill(manager(2));
    await client.submit({ id: 'acknowledged', run: { type: 'handler', name: 'digest' } });
    for (const id of [1, 3]) await local.kill(manager(id));

    // If m2 accepted the old copy of m3, the two would form a majority without that task.
    restoreCopy();
    await local.startManager(2).ready;
    // From here on, m3 is started again whenever it exits, as under a supervisor.
    local.restartOnExit = true;
    local.startManager(3);
    await expectRejection('at its first start');
    await expectRejection('at its second start');
    await local.kill(manager(2));
    await expectRejection('without a peer');
    local.restartOnExit = false;
    await local.kill(manager(3));

    // This time the old copy first starts alone, which raises its own number of starts.
    restoreCopy();
    await local.startManager(3).ready;
    await local.kill(manager(3));
    await local.startManager(2).ready;
    local.startManager(3);
    await expectRejection('after a start that met no peer');

    await local.startManager(1).ready;
    t.match(await client.getTask('acknowledged'), { state: 'pending' });
  },
);
