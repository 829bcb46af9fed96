/** Submits that wait for the results of their tasks, in virtual time. */
import { taskId } from '../../../../../../src/model/ids.ts';
import t from '../../../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../../../support/manager/virtual-cluster.ts';

/** Lets one report end the waits of all callers. Returns how many of them took a turn. */
async function countTurns(callers: number): Promise<number> {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { work, waiters } = leader.replica;
  const { session } = await sim.wait(sim.register(leader, 'n1'));

  const ids = Array.from({ length: callers }, (_, index) => `t${index}`);
  const run = { type: 'handler', name: 'work' };
  const results = ids.map((id) =>
    sim.call(leader, 'submitTask', { query: { wait: 500 }, body: { id, run } }),
  );
  const getEpoch = (id: string) => leader.replica.state.tasks.get(taskId(id))?.status.epoch ?? 0;
  const isAssigned = (id: string) => getEpoch(id) > 0;
  await sim.until(() => waiters.finished.size === callers && ids.every(isAssigned), 'all wait');

  let turns = 0;
  const takeTurn = work.yield.bind(work);
  work.yield = (workClass) => {
    if (workClass === 'request') turns += 1;
    return takeTurn(workClass);
  };

  const items = ids.map((id) => succeeded(id, getEpoch(id)));
  await sim.wait(sim.report(leader, 'n1', session, items));
  for (const { state } of await sim.wait(Promise.all(results)))
    if (state !== 'succeeded') throw new Error(`a caller got a task that is ${state}`);
  return turns;
}

t.test('a lone caller gets its result without a turn in the work queue', async (t) => {
  t.equal(await countTurns(1), 0);
});

t.test('if one entry ends many waits, all callers but the first take turns', async (t) => {
  t.equal(await countTurns(5), 4);
});
