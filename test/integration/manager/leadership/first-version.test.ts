import { logIndex, plus } from '../../../../raft/ids.ts';
import { chooseFirstVersion } from '../../../../src/cluster/commands/cluster-version.ts';
import { readBatch } from '../../../../src/manager/replica/apply-entry.ts';
import { getNewestVersion, OLDEST_PEER_VERSION, VERSIONS } from '../../../../src/model/versions.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { startMemoryManager } from '../../../../src/testing/memory-manager.ts';
import { submit } from '../../../support/cluster/replicas.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const NEWEST = getNewestVersion(VERSIONS);
const OLDEST = OLDEST_PEER_VERSION.number;

t.test('a new cluster takes the newest version that its managers know', async (t) => {
  const choose = (version: number | null) =>
    chooseFirstVersion([{ version, isConnected: version !== null }], VERSIONS);

  t.equal(choose(NEWEST), NEWEST);
  t.equal(choose(null), NEWEST, 'the peer has not reported its version yet');
  t.equal(choose(OLDEST), OLDEST);
  t.equal(choose(OLDEST - 1), OLDEST, 'the peer is too old');
});

t.test('without the version controller, a new cluster takes the oldest version', async (t) => {
  const sim = await VirtualCluster.open({ disabledControllers: ['version'] });
  await sim.wait(sim.leader.replica.propose([{ type: 'tick' }], 1));
  t.same(sim.leader.replica.state.version, OLDEST_PEER_VERSION);
});

t.test('a request that has waited for the first leader comes after the version', async (t) => {
  const { replica } = await startMemoryManager(systemClock, silentLogger);
  t.teardown(() => replica.stop());

  // The manager wins its election first, and begins to propose only after a write to its disk.
  await new Promise<void>((resolve) => replica.onLeaderChange(() => replica.isLeader && resolve()));
  t.equal(replica.leadership, null, 'the request will have to wait');
  await replica.propose([submit('early')], 1);

  const end = plus(replica.status().lastIndex, 1);
  const entries = await replica.storagePort.readEntries(logIndex(1), end, 1 << 20);
  const [first] = entries.filter(({ kind }) => kind === 'command').map(readBatch);
  t.match(first?.commands.slice(0, 2), [
    { type: 'setVersion', number: NEWEST },
    { type: 'submit' },
  ]);
});
