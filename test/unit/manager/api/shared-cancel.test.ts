/** A caller that gives up must not cancel a task for which another caller is waiting. */
import { taskId } from '../../../../src/model/ids.js';
import t from '../../../exact-tap.js';
import { submit } from '../../cluster/helpers.js';
import { ServiceCluster } from '../../services/helpers.js';

t.test('a leader that has yet to apply the upgrade spares a shared task', async (t) => {
  const cluster = await ServiceCluster.withWorkers(0);
  const { replica } = cluster.sim.leader;
  const submits = ['ann', 'bob'].map((callerId) => ({ ...submit('shared'), callerId }));
  await cluster.sim.wait(replica.propose(submits, 1));

  // This imitates a new leader, which shows the old version until it has waited for its log.
  const { version } = replica.state;
  const read = replica.read.bind(replica);
  replica.state.version = { ...version, number: 5 };
  replica.read = (...args) => {
    replica.state.version = version;
    return read(...args);
  };

  await cluster.call('cancelTask', { params: { id: 'shared' }, body: { unlessJoined: true } });

  t.equal(replica.state.tasks.get(taskId('shared'))?.status.state, 'pending');
});
