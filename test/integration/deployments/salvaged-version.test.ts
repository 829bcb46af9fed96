/** A salvage that has lost the cluster's version must not replay the log under older rules. */
import { logIndex } from '../../../raft/ids.ts';
import { META_KEY } from '../../../src/cluster/codec/records.ts';
import { decodeBatch } from '../../../src/cluster/commands/command-batch.ts';
import { salvageState } from '../../../src/manager/bootstrap/salvage-state.ts';
import { scheduleId } from '../../../src/model/ids.ts';
import { OLDEST_DATA_VERSION } from '../../../src/model/versions.ts';
import type { Remains } from '../../../storage/salvage.ts';
import { PRUNE, release, runs, Shop } from '../../support/deployments/shop.ts';
import t from '../../support/exact-tap.ts';
import { VirtualCluster } from '../../support/manager/virtual-cluster.ts';

/** The disk of a leader whose unfinished deployment will prune the schedule `shop.report`. */
async function readDisk() {
  const shop = await Shop.open(release('v1'));
  await shop.apply({ services: { web: runs('slow') } }, PRUNE);
  return readLeaderDisk(shop.cluster.sim);
}

async function readLeaderDisk(sim: VirtualCluster) {
  const { state } = sim.leader.replica;
  await sim.wait(sim.leader.replica.flush());

  const storage = sim.leader.replica.storagePort;
  const lastIndex = state.revision;
  const log = await sim.wait(storage.readEntries(logIndex(1), logIndex(lastIndex + 1), 1e9));
  const records: Remains['records'] = new Map();
  const allKeys = { gte: '', lt: '~', limit: 1e9, reverse: false };
  for await (const [key, value] of storage.scanState(allKeys)) records.set(key, () => value);

  return { log, records, lastIndex, version: state.version };
}

const salvage = (remains: Pick<Remains, 'lastIndex'> & Partial<Remains>) =>
  salvageState({
    identity: null,
    records: new Map(),
    head: null,
    batches: [],
    entries: new Map(),
    hasUnknownEnd: false,
    term: 1,
    hasLostRecords: () => false,
    findings: [],
    ...remains,
  });

t.test('without any trace of the version, the oldest supported version is assumed', async (t) => {
  const { records, lastIndex } = await readDisk();
  records.delete(META_KEY);

  const { state } = await salvage({ records, lastIndex, hasLostRecords: () => true });

  t.same(state.version, OLDEST_DATA_VERSION);
});

t.test('a deployment in the log shows the version, if the first command is lost', async (t) => {
  const { log, lastIndex, version } = await readDisk();
  const surviving = log.filter(
    ({ kind, data }) => kind !== 'command' || decodeBatch(data).commands[0]?.type !== 'setVersion',
  );
  const entries = new Map(surviving.map((entry) => [entry.index, () => entry]));

  const { state } = await salvage({ entries, lastIndex });

  t.same(state.version, version);
  t.ok(
    state.schedules.get(scheduleId('shop.report')),
    'the schedule stays until the deployment has succeeded',
  );
});

t.test('any later entry shows the version, in a cluster without deployments', async (t) => {
  const sim = await VirtualCluster.open({ managers: 1 });
  for (const id of ['first', 'last']) await sim.wait(sim.submit(sim.leader, { id }));
  const { log, records, lastIndex, version } = await readLeaderDisk(sim);
  const entries = new Map(log.slice(-1).map((entry) => [entry.index, () => entry]));

  const replayed = await salvage({ entries, lastIndex });
  t.same(replayed.state.version, version, 'the entry is replayed');
  t.equal(replayed.state.tasks.size, 1);

  records.delete(META_KEY);
  const applied = await salvage({ records, entries, lastIndex, hasLostRecords: () => true });
  t.same(applied.state.version, version, 'the records already include the entry');
});
