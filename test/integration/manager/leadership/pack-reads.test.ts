/**
 * Pending tasks are stored in packs, and changing a task means reading its pack. If a command
 * touches tasks that are scattered over many packs, the leader divides it into several batches.
 */

import { logIndex, term } from '../../../../raft/ids.ts';
import { plainConfiguration } from '../../../../raft/membership.ts';
import { findTask } from '../../../../src/cluster/queries/views.ts';
import { StateWriter } from '../../../../src/manager/replica/state-writer.ts';
import { taskId } from '../../../../src/model/ids.ts';
import type { Task } from '../../../../src/model/task.ts';
import t from '../../../support/exact-tap.ts';
import { succeeded, VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const DUE_COUNT = 150;
/** One batch may read at most this many packs, each of which has 16 tasks with `input`. */
const MAX_PER_BATCH = 60;
const input = 'x'.repeat(2000);

/** Submits a backlog in which every 17th task is due, so that no two due tasks share a pack. */
async function open() {
  const sim = await VirtualCluster.open({ managers: 1 });
  const { leader } = sim;
  const { replica } = leader;
  await sim.wait(
    replica.propose([{ type: 'updateSettings', settings: { maxStateBytes: 32 << 20 } }], 1),
  );

  const body = Array.from({ length: 17 * DUE_COUNT }, (_, index) => ({
    id: `t${index}`,
    run: { type: 'handler', name: 'work', input },
    ...(index % 17 === 0 ? { queue: 'rare' } : { delay: '1d' }),
  }));
  await sim.wait(sim.call(leader, 'submitTasks', { body }));
  await sim.wait(replica.flush());

  const getDueTasks = () =>
    Array.from(
      { length: DUE_COUNT },
      (_, n) => findTask(replica.state, taskId(`t${17 * n}`), replica.finished) as Task,
    );
  /** Whether all have this state, and no batch (one `revision`) has changed too many of them. */
  const isDivided = (state: string): boolean =>
    getDueTasks().every(
      ({ status }, _, all) =>
        status.state === state &&
        all.filter((other) => other.status.revision === status.revision).length <= MAX_PER_BATCH,
    );
  return { sim, leader, getDueTasks, isDivided };
}

t.test('assignments and reports are divided', async (t) => {
  const { sim, leader, getDueTasks, isDivided } = await open();

  const { session } = await sim.wait(sim.register(leader, 'n', { slots: DUE_COUNT }));
  await sim.elapse(30);
  t.ok(isDivided('assigned'));

  const items = getDueTasks().map(({ id, status }) => succeeded(id, status.epoch));
  await sim.wait(sim.report(leader, 'n', session, items));
  t.ok(isDivided('succeeded'));
});

t.test('single cancels are divided', async (t) => {
  const { sim, leader, getDueTasks, isDivided } = await open();

  const cancel = ({ id }: Task) => sim.call(leader, 'cancelTask', { params: { id }, body: {} });
  await sim.wait(Promise.all(getDueTasks().map(cancel)));

  t.ok(isDivided('cancelled'));
});

t.test('a cancel by filter is divided', async (t) => {
  const { sim, leader, isDivided } = await open();

  let cursor: string | null = null;
  do {
    const body: object = { filter: { queue: 'rare' }, requestId: 'r', ...(cursor && { cursor }) };
    ({ cursor } = await sim.wait(sim.call(leader, 'cancelTasks', { body })));
  } while (cursor !== null);

  t.ok(isDivided('cancelled'));
});

t.test('packs that change while a write is encoded are read in slices too', async (t) => {
  const { sim, leader, getDueTasks } = await open();
  const { state } = leader.replica;
  let nowMs = 0;
  // Each look at this clock ends a slice.
  const clock = { ...leader.process.clock, nowMs: () => 100 * nowMs++ };
  const position = { index: logIndex(1), term: term(1) };
  const writer = new StateWriter(clock, sim.random, 0, 1 << 20, {
    ...position,
    configuration: plainConfiguration([]),
  });
  /** Returns the next write, or null while its packs are still being encoded. */
  const take = () => writer.take(state, position.index, position.term);
  writer.applied({ ...position, kind: 'command', data: new Uint8Array() });

  // A write begins with ten changed packs.
  for (const task of getDueTasks().slice(0, 10)) state.tasks.markDirty(task);
  t.equal(take(), null);

  // Meanwhile all packs change. The last `take` would have to read any that the slices leave over.
  for (const task of getDueTasks()) state.tasks.markDirty(task);
  let readAtOnce: number;
  do {
    writer.encodeSlice(state);
    readAtOnce = state.tasks.dirtyPacks;
  } while (take() === null);

  t.equal(readAtOnce, 0);
});
