/**
 * A bulk retry of sagas meets a failover between two slices. sdk/steps/sagas.test.ts has real
 * handlers.
 */

import { findTask } from '../../../../../../src/cluster/queries/views.ts';
import { MAX_SLICE_TASKS } from '../../../../../../src/manager/api/handlers/bulk/change.ts';
import { nodeId, session, taskId } from '../../../../../../src/model/ids.ts';
import { must } from '../../../../../../src/model/util/invariant.ts';
import { item } from '../../../../../support/cluster/replicas.ts';
import { children, type Entry, FINAL, times } from '../../../../../support/cluster/story.ts';
import t from '../../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../../support/manager/virtual-cluster.ts';

const run = { type: 'handler', name: 'work' } as const;
const BEGIN_REFUND: Entry = { kind: 'begin', name: 'refund', seen: 99, nonCancellable: true };

/**
 * Leaves two failed parents, each with a failed child. `refunded` has reacted to the failure of its
 * child, and `waiting` has not. A whole slice of cancelled tasks lies between parents and children.
 */
async function open() {
  const sim = await VirtualCluster.open({ managers: 3 });
  const call = <Name extends Parameters<typeof sim.call>[1]>(name: Name, body: object) =>
    sim.wait(sim.call(sim.leader, name, { body }));
  const getStatus = (id: string) => {
    const { state, finished } = sim.leader.replica;
    return must(findTask(state, taskId(id), finished), 'the task exists').status;
  };

  const node = await sim.wait(sim.register(sim.leader, 'n'));
  const report = async (id: string, state: 'running' | 'failed', fields = {}): Promise<void> => {
    await sim.until(() => getStatus(id).nodeId !== null, `the assignment of ${id}`);
    const items = [
      { ...item(id, getStatus(id).epoch, state, state === 'failed' ? FINAL : {}), ...fields },
    ];
    const from = { nodeId: nodeId('n'), session: session(node.session) };
    await sim.wait(sim.leader.replica.propose([{ type: 'report', ...from, items }], 0));
  };
  const append = (id: string, seq: number, entry: Entry) =>
    report(id, 'running', { write: { seq, entries: [entry], values: [] } });

  const parents = ['waiting', 'refunded'];
  await call(
    'submitTasks',
    parents.map((id) => ({ id, run })),
  );
  await call(
    'submitTasks',
    times(MAX_SLICE_TASKS, () => ({ run, queue: 'other', delay: '1h' })),
  );
  await call('cancelTasks', { filter: { queue: 'other' } });

  for (const id of parents) {
    await append(id, 1, children(id, `of-${id}`));
    await report(`of-${id}:0`, 'failed');
    if (id === 'refunded') await append(id, 2, BEGIN_REFUND);
    await report(id, 'failed');
  }
  // Without a running parent, only the bulk retry can run a child again.
  await call('pause', {});
  return { sim, getStatus };
}

const RETRIED_TASKS = [
  { fresh: false, expected: ['waiting', 'of-waiting:0'] },
  { fresh: true, expected: ['waiting', 'refunded'] },
];

for (const { fresh, expected } of RETRIED_TASKS) {
  t.test(`a new leader leaves out the same tasks, with fresh: ${fresh}`, async (t) => {
    const { sim, getStatus } = await open();
    const retry = (body: object) => sim.wait(sim.call(sim.leader, 'retryTasks', { body }));
    const listRetried = () =>
      ['waiting', 'refunded', 'of-waiting:0', 'of-refunded:0'].filter(
        (id) => getStatus(id).retriedAt > 0,
      );

    const request = { filter: { kind: 'job' }, fresh };
    const preview = await retry({ ...request, dryRun: true });
    const { cursor } = await retry({ ...request, cursor: preview.cursor });
    t.same(listRetried(), fresh ? expected : ['waiting'], 'the first slice has no child');

    sim.crash(sim.leader);
    await sim.until(() => sim.leading?.replica.leadership != null, 'a new leader');
    const result = await retry({ ...request, cursor });

    t.same(listRetried(), expected);
    t.match(result, { cursor: null, total: MAX_SLICE_TASKS + 4, changed: MAX_SLICE_TASKS + 2 });
    t.same(
      result.rejected.map(({ id }) => id),
      preview.leftOut,
    );
  });
}
