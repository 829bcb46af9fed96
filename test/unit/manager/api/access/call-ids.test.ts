/** The id of a call (`x-quorate-call`) belongs to its token, even if another token uses it too. */
import t from '../../../../support/exact-tap.ts';
import { createToken, type Holder, revoke } from '../../../../support/manager/two-teams.ts';
import { ServiceCluster } from '../../../../support/services/service-cluster.ts';

const asTry = (holder: Holder, tryNumber: number) => ({
  ...holder,
  stamp: { term: null, call: { id: 'k3v9x2m7q8w4z6nd', tryNumber } },
});

t.test("a team cannot have another team's call refused as a late try", async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const a = await createToken(cluster, 'a', 'operate', { queues: ['a-*'] });
  const b = await createToken(cluster, 'b', 'operate', { queues: ['b-*'] });

  await cluster.call('pause', { body: { queue: 'a-jobs' } }, asTry(a, 99));
  await cluster.call('pause', { body: { queue: 'b-jobs' } }, asTry(b, 1));
  t.ok(cluster.state.paused.has('b-jobs'));
});

t.test('a later token with the same name does not get the result of a call', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const body = { name: 'b-shop', services: { web: { command: ['serve'] } } };
  const first = await createToken(cluster, 'ci', 'execute', { queues: ['b-*'] });
  await cluster.call('apply', { body }, asTry(first, 1));
  await revoke(cluster, first);

  const caller = { ...first.caller, token: 'another-id', queues: ['a-*'] };
  await t.rejects(cluster.call('apply', { body }, asTry({ caller }, 2)), {
    code: 'permissionDenied',
  });
});
