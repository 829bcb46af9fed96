/**
 * A leader reassigns a slot in the batch that frees it, and assigns a new task in the batch that
 * submits it.
 *
 * A *batch* is a group of commands that commit together. Each batch gives the state a new
 * `revision`, so changes with the same revision come from the same batch.
 */
import t from '../../../support/exact-tap.ts';
import { readLoggedCommands } from '../../../support/manager/logged-commands.ts';
import type { VirtualManager } from '../../../support/manager/virtual-cluster.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const getTask = (manager: VirtualManager, id: string) =>
  manager.replica.state.tasks.get(id as never);

/** Returns the items of a report which says that these tasks have succeeded. */
const successesOf = (manager: VirtualManager, ...ids: string[]) =>
  ids.map((taskId) => ({
    taskId,
    epoch: getTask(manager, taskId)?.status.epoch,
    state: 'succeeded',
  }));

t.test(
  'a task that fits is assigned in the batch that submits it, and reaches its worker after one commit',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 2, reads: false }));
    const reader = await sim.watch(leader, 'n1', session);
    void reader.drain();
    await sim.until(() => reader.lines.at(-1)?.type === 'set', 'the worker gets its full set');

    const { lastIndex } = leader.replica.status();
    const { revision, state } = await sim.wait(sim.submit(leader, { id: 'a' }));
    t.equal(state, 'pending', 'the response shows the state at submission');
    t.match(getTask(leader, 'a')?.status, { state: 'assigned', revision });
    t.equal(leader.replica.status().lastIndex, lastIndex + 1);

    await sim.until(() => reader.ofType('change').length > 0, 'the worker gets the change');
    t.match(reader.ofType('change')[0], { revision, start: [{ taskId: 'a' }], stop: [] });

    const again = await sim.wait(sim.submit(leader, { id: 'a' }));
    t.match(
      [again.existing, getTask(leader, 'a')?.status.revision],
      [true, revision],
      'a repeated submit changes nothing',
    );

    await sim.wait(Promise.all(['b', 'c'].map((id) => sim.submit(leader, { id }))));
    t.same(
      ['b', 'c'].map((id) => getTask(leader, id)?.status.state),
      ['assigned', 'pending'],
      'only one fitted',
    );
    sim.checkAll();
  },
);

t.test(
  'a slot freed by a report gets its next task in the same commit, on every manager',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 2 }));
    for (const id of ['a', 'b', 'c', 'd', 'e']) await sim.wait(sim.submit(leader, { id }));
    await sim.until(() => getTask(leader, 'b')?.status.state === 'assigned', 'two are assigned');
    const reader = await sim.watch(leader, 'n1', session);
    void reader.drain();
    await sim.until(() => reader.lines.at(-1)?.type === 'set', 'the worker gets its full set');

    const { lastIndex } = leader.replica.status();
    const { revision } = await sim.wait(
      sim.report(leader, 'n1', session, successesOf(leader, 'a', 'b')),
    );
    for (const id of ['c', 'd'])
      t.match(
        getTask(leader, id)?.status,
        { state: 'assigned', revision },
        `${id} was assigned by the batch of the report`,
      );

    await sim.until(
      () => sim.followers.every((manager) => getTask(manager, 'd')?.status.revision === revision),
      'the followers have the assignments',
    );
    const commands = await sim.wait(readLoggedCommands(leader.replica, lastIndex));
    const pairs = commands.flatMap((command) => (command.type === 'assign' ? command.pairs : []));
    t.equal(pairs.length, 2, 'no other batch has assigned anything');

    await sim.until(() => reader.ofType('change').length > 0, 'the worker gets the change');
    t.match(reader.ofType('change')[0], {
      revision,
      start: [{ taskId: 'c' }, { taskId: 'd' }],
      stop: [],
    });

    await sim.wait(sim.report(leader, 'n1', session, successesOf(leader, 'c', 'd')));
    t.match(getTask(leader, 'e')?.status, { state: 'assigned' });
    const lastReport = await sim.wait(sim.report(leader, 'n1', session, successesOf(leader, 'e')));
    t.equal(lastReport.verdicts[0], 'accepted');
    sim.checkAll();
  },
);

t.test(
  'when reports arrive faster than commits, each slot is assigned once, in backlog order',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3, writeMs: () => 5 });
    const { leader } = sim;
    const nodes = ['n1', 'n2', 'n3', 'n4'];
    const sessions = new Map<string, number>();
    for (const id of nodes)
      sessions.set(id, (await sim.wait(sim.register(leader, id, { slots: 1 }))).session);
    const ids = Array.from({ length: 12 }, (_, index) => `t${String(index).padStart(2, '0')}`);
    await sim.wait(Promise.all(ids.map((id) => sim.submit(leader, { id }))));
    await sim.until(() => leader.replica.state.counts.assigned === 4, 'every slot has one');

    const reports: Promise<unknown>[] = [];
    for (const id of nodes) {
      const held = [...(leader.replica.state.nodes.get(id as never)?.assigned.keys() ?? [])];
      reports.push(
        sim.report(leader, id, sessions.get(id) as number, successesOf(leader, ...held)),
      );
      await sim.elapse(1);
    }
    await sim.wait(Promise.all(reports));

    const { state } = leader.replica;
    t.same(state.counts, {
      pending: 4,
      assigned: 4,
      running: 0,
      succeeded: 4,
      failed: 0,
      cancelled: 0,
    });
    t.same(
      ids.filter((id) => getTask(leader, id)?.status.state === 'assigned'),
      ids.slice(4, 8),
    );
    t.equal(
      new Set(ids.slice(4, 8).map((id) => getTask(leader, id)?.status.revision)).size > 1,
      true,
      'by more than one batch',
    );
    sim.checkAll();
  },
);

t.test('when a report is in flight twice, its slot is assigned once', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3, writeMs: () => 5 });
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 1 }));
  for (const id of ['a', 'b', 'c']) await sim.wait(sim.submit(leader, { id }));
  await sim.until(() => getTask(leader, 'a')?.status.state === 'assigned', 'assigned');

  const items = successesOf(leader, 'a');
  const first = sim.report(leader, 'n1', session, items);
  await sim.elapse(1);
  const second = sim.report(leader, 'n1', session, items);
  const responses = await sim.wait(Promise.all([first, second]));

  t.same(
    responses.map(({ verdicts }) => verdicts),
    [['accepted'], ['accepted']],
  );
  t.equal(getTask(leader, 'b')?.status.state, 'assigned');
  t.equal(getTask(leader, 'c')?.status.state, 'pending');

  await sim.wait(sim.report(leader, 'n1', session, successesOf(leader, 'b')));
  t.equal(getTask(leader, 'c')?.status.state, 'assigned');
  sim.checkAll();
});
