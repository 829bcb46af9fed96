/** A count is exact while tasks change, and shows only what is in the caller's scope. */

import { ANY_TASK } from '../../../../../../src/cluster/queries/tasks/list.ts';
import { countTasks } from '../../../../../../src/manager/api/handlers/tasks/count.ts';
import { createListSource } from '../../../../../../src/manager/api/handlers/tasks/list.ts';
import { toTaskView } from '../../../../../../src/manager/api/handlers/tasks/view.ts';
import { ANONYMOUS } from '../../../../../../src/manager/shared/roles.ts';
import { EVERYTHING, type Scope, toScope } from '../../../../../../src/model/access/scope.ts';
import t from '../../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../../support/manager/virtual-cluster.ts';

const TASKS = 200;

async function open() {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const submit = (ids: string[], name = 'photo') =>
    sim.call(leader, 'submitTasks', {
      body: ids.map((id) => ({ id, run: { type: 'handler', name } })),
    });
  await sim.wait(submit(Array.from({ length: TASKS }, (_, index) => `t${index}`)));
  await sim.wait(submit(['other'], 'mail'));

  /** Counts with a clock that ends each page at once. `meanwhile` runs before each page. */
  async function count(
    { scope = EVERYTHING as Scope, onlyUnfinished = false, signal = new AbortController().signal },
    meanwhile = async (_page: number): Promise<unknown> => null,
  ) {
    const { replica } = leader;
    const { revision, queuedSeq, finishedSeq } = replica.state;
    await replica.flush();

    let nowMs = 0;
    let page = 0;
    const source = {
      ...createListSource(replica, {} as never),
      nowMs: () => (nowMs += 1000),
      yieldLoop: async () => void (await meanwhile(page++)),
    };
    const options = { filter: { ...ANY_TASK, scope }, onlyUnfinished };
    const start = { revision, queuedSeq, finishedSeq };
    return countTasks(source, options, start, signal);
  }
  return { sim, leader, submit, count };
}

for (const onlyUnfinished of [false, true])
  t.test(`tasks that end meanwhile count once, onlyUnfinished: ${onlyUnfinished}`, async (t) => {
    const { sim, leader, submit, count } = await open();
    const cancel = (id: string) => sim.call(leader, 'cancelTask', { params: { id }, body: {} });
    await sim.wait(cancel('t5'));

    const { counts } = await sim.wait(
      count({ onlyUnfinished }, async (pause) => {
        if (pause !== 6) return;
        // The count has passed the first task, and has not reached the last.
        await Promise.all([cancel('t0'), cancel(`t${TASKS - 1}`), submit(['later'])]);
        await leader.replica.flush();
      }),
    );
    t.equal(leader.replica.state.finishedSeq, 3, 'the tasks have ended during the count');
    t.match(counts, { pending: TASKS, cancelled: onlyUnfinished ? 0 : 1 });
  });

t.test('a limited token counts only its queues, and learns no other parent', async (t) => {
  const { sim, leader, count } = await open();
  t.equal((await sim.wait(count({ scope: toScope(['mail']) }))).total, 1);

  const child = await sim.wait(sim.call(leader, 'getTask', { params: { id: 'other' } }));
  const findParent = (queues: string[]) =>
    toTaskView(leader.replica, { ...ANONYMOUS, queues }, { ...child, parentId: 't0' } as never)
      .parentId;
  t.equal(findParent(['mail']), undefined);
  t.equal(findParent(['mail', 'photo']), 't0');
});

t.test('a stopping manager sends the caller on, and few counts run at once', async (t) => {
  const { sim, leader, count } = await open();
  await t.rejects(sim.wait(count({ signal: AbortSignal.abort() })), { code: 'shuttingDown' });

  const call = () => sim.call(leader, 'countTasks', { query: { consistency: 'stale' } });
  const outcomes = await sim.wait(Promise.allSettled(Array.from({ length: 9 }, call)));
  t.match(
    outcomes.filter(({ status }) => status === 'rejected'),
    [{ reason: { code: 'overloaded' } }],
  );
  t.equal((await sim.wait(call())).total, TASKS + 1);
});
