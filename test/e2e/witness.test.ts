import t from '../exact-tap.js';
import { TestCluster, waitFor } from './cluster.js';

t.setTimeout(0);

const WITNESS = 3;

t.test(
  'a witness alone serves no cluster data, and it keeps the role of its first start',
  async (t) => {
    const cluster = await TestCluster.start(t, { witnesses: [WITNESS], workers: [] });
    const { local } = cluster;
    await cluster.client.submit({
      id: 'a',
      run: { type: 'handler', name: 'digest', input: { text: 'a' } },
    });
    for (const serverId of [1, 2])
      await local.kill(
        local.managers.get(serverId) as NonNullable<ReturnType<typeof local.managers.get>>,
      );
    const witness = local.addressOf(WITNESS);
    await waitFor(
      'it to notice',
      async () => (await cluster.fetch(`${witness}/readyz`)).status === 503,
    );
    for (const path of [
      'tasks?consistency=stale',
      'tasks/a?consistency=stale',
      'tasks/a',
      'nodes?consistency=stale',
      'nodes/n',
      'cluster',
    ])
      t.match(
        await (await cluster.fetch(`${witness}/v1/${path}`)).json(),
        { status: 503, code: 'noLeader' },
        path,
      );
    t.match(await (await cluster.fetch(`${witness}/v1/leader`)).json(), { leader: null });
    t.equal((await cluster.fetch(`${witness}/healthz`)).status, 200);
    t.equal((await cluster.fetch(`${witness}/v1/openapi.json`)).status, 200);
    t.equal((await cluster.cli('status')).code, 3);

    // Wait for both: a process that is signalled before it has installed its handlers is killed.
    await Promise.all([1, 2].map((serverId) => local.startManager(serverId).ready));
    await local.leader();
    t.match(await cluster.client.getTask('a'), { id: 'a', state: 'pending' });
    t.strictSame(await cluster.stop(), []);
  },
);
