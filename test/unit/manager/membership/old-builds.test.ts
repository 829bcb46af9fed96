/** Managers whose releases cannot share a cluster are refused before either changes anything. */

import { createJoinIntent } from '../../../../src/manager/bootstrap/join-intent.ts';
import { getNewestVersion, VERSIONS } from '../../../../src/model/versions.ts';
import type { Transport } from '../../../../src/protocol/transport.ts';
import { VERSION_11 } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';
import { SimRandom } from '../../../support/simulated/random.ts';

const TOO_OLD = { code: 'invalidRequest', message: /older than Quorate 0\.15\.0.*#skip-releases/ };

const join = (sim: VirtualCluster, build: object) => {
  const addresses = { peer: 'm4:7201', api: 'http://m4:7101' };
  const manager = { clusterId: 'virtual', name: 'm4', key: 'k', labels: {}, ...addresses };
  return sim.wait(sim.call(sim.leader, 'joinCluster', { body: { ...manager, ...build } }));
};

t.test('0.14.0 is not admitted, even if the cluster still has its version', async (t) => {
  const sim = await VirtualCluster.open({ version: VERSION_11 });

  await t.rejects(join(sim, { maxVersion: 11 }), TOO_OLD);
  await t.resolves(join(sim, { maxVersion: 12 }));
});

t.test('a build that does not know the cluster version is not admitted', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const refusal = { code: 'invalidRequest', message: /Start Quorate 0\.99\.0 or a newer/ };
  const newest = getNewestVersion(VERSIONS);
  const { state } = sim.leader.replica;
  await sim.wait(sim.leader.replica.propose([{ type: 'tick' }], 1));
  const { version } = state;

  await t.rejects(join(sim, {}), TOO_OLD);
  state.version = { number: newest + 1, release: '0.99.0', next: null };
  await t.rejects(join(sim, { maxVersion: newest }), refusal);
  state.version = version;
  t.equal(sim.leader.replica.members.managers.length, 3);

  await t.resolves(join(sim, { maxVersion: newest }));
});

t.test('this build does not prepare to join a cluster of an unsupported release', async (t) => {
  const response = { name: 'm1', clusterId: 'old', version: '0.14.0' };
  const transport = { call: async () => ({ kind: 'ok', response }) } as unknown as Transport;

  await t.rejects(createJoinIntent(transport, 'http://m1:7101', new SimRandom(1)), {
    code: 'invalidRequest',
    message: /m1 at http:\/\/m1:7101 runs Quorate 0\.14\.0.*#skip-releases/,
  });
});
