/**
 * The majority is lost and the cluster is recovered from a survivor. Then the two old disks start again, and reach each other and the workers but not the
 * survivor. They form a quorum of the previous era, and can learn of the new era only from a worker.
 */
import t from 'tap';
import { sameRevision } from '../../bench/demo/evidence.js';
import { QuorateClient } from '../../src/client/index.js';
import type { Child } from '../../src/cli/local/children.js';
import { Links } from '../chaos/links.js';
import { cli, TestCluster, waitFor } from './cluster.js';

t.setTimeout(0);

const ROUNDS = Number(process.env['ROUNDS'] ?? '1');
const OUT = 78;

for (let round = 0; round < ROUNDS; round += 1) {
  const survivor = (round % 3) + 1;
  const others = [1, 2, 3].filter((id) => id !== survivor);

  t.test(`old disks that are cut off from the survivor m${survivor} run nothing, and stop`, async (t) => {
    const links = new Links();
    t.teardown(() => links.close());
    const cluster = await TestCluster.start(t, { workers: ['w1'], wire: (places) => links.lay(places) });
    const { client, local } = cluster;
    const digest = (id: string) => ({ id, run: { type: 'handler' as const, name: 'digest', input: { text: id } } });
    await client.submit(digest('before'));
    await client.waitFor('before');
    await waitFor('the survivor to hold everything', () => sameRevision(local));
    for (const child of [...local.managers.values()]) await local.kill(child);

    const { directory } = local.places[survivor - 1] as (typeof local.places)[number];
    t.match(await cli(t, ['recover', '--data', directory, '--yes']), { code: 0, stdout: /Era 2\.\w+ has begun/ });
    links.cut(survivor);
    await local.startManager(survivor).ready;
    await client.submit(digest('new'));
    await client.waitFor('new');

    // While the worker is frozen, the old managers cannot learn of the new era. They elect a leader and accept work.
    const worker = local.workers.get('w1') as Child;
    worker.signal('SIGSTOP');
    const old = others.map((id) => local.startManager(id));
    const unaware = new QuorateClient({ managers: others.map((id) => local.addressOf(id)), ...local.credentials, timeoutMs: 60_000 });
    t.teardown(() => unaware.close());
    await unaware.submit(digest('old'));
    worker.signal('SIGCONT');

    for (const child of old) t.equal((await child.exited).code, OUT, `${child.name} stops for good${child.lastLines()}`);
    await client.submit(digest('later'));
    await client.waitFor('later');
    t.strictSame(cluster.begun(), ['before', 'new', 'later'], 'nothing ran for the old era');
  });
}
