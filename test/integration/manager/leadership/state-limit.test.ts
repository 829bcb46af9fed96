/** The size limit of the state in a cluster on virtual time. */

import { ParseBudget } from '../../../../src/manager/api/http/parse-budget.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const MEBI = 1 << 20;
const runOf = (bytes: number) => ({ type: 'exec', argv: ['x'.repeat(bytes)] }) as const;

t.test(
  'the smallest heap sets the limit, also while its manager is down and the others restart',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const getSettledLimit = async (): Promise<number> => {
      await sim.elapse(5000);
      return (await sim.wait(sim.call(sim.leader, 'getSettings', {}))).stateLimitBytes;
    };
    const restart = async (id: number, heapCapacityBytes: number): Promise<void> => {
      if (sim.manager(id).up) sim.crash(sim.manager(id));
      Object.assign(sim.manager(id).config, { heapCapacityBytes });
      await sim.wait(sim.boot(sim.manager(id)));
    };

    await restart(3, 8 * MEBI);
    t.equal(await getSettledLimit(), 8 * MEBI);

    sim.crash(sim.manager(3));
    for (const id of [1, 2]) await restart(id, 2048 * MEBI);
    t.equal(await getSettledLimit(), 8 * MEBI);

    // Now the default limit is lower than any heap. A higher setting is capped by the heaps.
    await restart(3, 4096 * MEBI);
    t.equal(await getSettledLimit(), 1024 * MEBI);
    t.match(
      await sim.wait(sim.call(sim.leader, 'updateSettings', { body: { maxStateBytes: 2 ** 40 } })),
      { stateLimitBytes: 2048 * MEBI },
    );
  },
);

t.test('a due schedule waits for space without writing to the log', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  await sim.wait(sim.call(leader, 'updateSettings', { body: { maxStateBytes: MEBI } }));
  await sim.wait(
    sim.call(leader, 'upsertSchedule', {
      body: { id: 's', every: '2s', task: { run: runOf(300_000) } },
    }),
  );

  // The schedule (300 kB) and one task (600 kB) leave no room for anything else of that size.
  const body = ['a', 'b'].map((id) => ({ id, run: runOf(600_000) }));
  t.match(await sim.wait(sim.call(leader, 'submitTasks', { body })), {
    results: [{ error: null }, { error: { code: 'stateFull' } }],
  });
  t.equal(
    await sim.codeOf(
      sim.call(leader, 'upsertSchedule', {
        body: { id: 't', every: '2s', task: { run: runOf(300_000) } },
      }),
    ),
    'stateFull',
  );

  const { state } = leader.replica;
  const { revision } = state;
  await sim.elapse(5000);
  t.equal(state.revision, revision);

  await sim.wait(sim.call(leader, 'cancelTask', { params: { id: 'a' }, body: {} }));
  await sim.until(() => state.counts.pending === 1, 'the schedule to run');
});

t.test('parsed bodies share a budget, in which objects count more than text', async (t) => {
  const budget = new ParseBudget(MEBI);
  const objects = `[${'{},'.repeat(33_000)}0]`;
  t.match(budget.reserve(Buffer.from(objects)), { code: 'bodyTooLarge' });

  // Twice as many bytes fit if they are one string. `reserve` returns the amount, or an error.
  const text = Buffer.from(JSON.stringify(`"${objects}${objects}`));
  const reserved = budget.reserve(text) as number;
  t.match(budget.reserve(text), { code: 'overloaded' });

  budget.release(reserved);
  t.type(budget.reserve(text), 'number');
});
