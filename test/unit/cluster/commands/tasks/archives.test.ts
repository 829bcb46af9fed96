/** integration/manager/api/archives.test.ts has the rules. These tests are about the records. */
import { PAYLOAD_RANGE, payloadKey } from '../../../../../src/cluster/codec/records.ts';
import { specFromRequest } from '../../../../../src/cluster/commands/tasks/spec.ts';
import { reconcile } from '../../../../../src/cluster/salvage/reconcile.ts';
import { Records } from '../../../../../src/cluster/salvage/records.ts';
import { acceptArchive } from '../../../../../src/manager/tasks/archives.ts';
import { taskId } from '../../../../../src/model/ids.ts';
import { Cluster } from '../../../../support/cluster/replicas.ts';
import t from '../../../../support/exact-tap.ts';

/** Each batch checks that a follower and a restarted replica have the same state. */
function createCluster(): Cluster {
  const cluster = new Cluster();
  for (const id of ['pending', 'cancelled', 'damaged']) {
    const input = acceptArchive(Buffer.from(id).toString('base64'));
    const run = { type: 'exec', argv: ['true'], archiveSha256: input.sha256 } as const;
    const task = { ...specFromRequest({ run }, taskId(id)), input };
    cluster.one({ type: 'submit', task, ...(id === 'pending' && { callerId: 'me' }) }, 'submitted');
  }
  cluster.apply({ type: 'cancel', taskId: taskId('cancelled'), reason: '' });
  return cluster;
}

t.test('a restart counts the archives as before', async (t) => {
  const { state, restarted } = createCluster();
  const { unfinishedBytes, finishedBytes } = state.archives;
  t.ok(unfinishedBytes > 0 && finishedBytes > 0);
  t.match(restarted.state.archives, { unfinishedBytes, finishedBytes });
});

t.test('a salvage keeps the archives that it can read', async (t) => {
  const { state, follower } = createCluster();
  const records = new Records();
  for (const [key, value] of follower.records) records.set(key, value);
  records.set(payloadKey(3), Buffer.from('noise'));

  reconcile(records, state.revision);
  t.same(records.keys({ gte: 'ta/', lt: 'ta0' }).sort(), ['ta/cancelled', 'ta/pending']);
  t.same(records.keys(PAYLOAD_RANGE).sort(), [payloadKey(1), payloadKey(2)]);
});
