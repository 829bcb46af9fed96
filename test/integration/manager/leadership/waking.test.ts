/** When a suspended task is assigned again, in which batch, and to which node. */
import t from '../../../support/exact-tap.ts';
import { readLoggedCommands } from '../../../support/manager/logged-commands.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

async function open(slots: Record<string, number> = { a: 8 }) {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { replica } = sim.leader;
  const sessions = new Map<string, number>();
  const register = async (id: string, count: number) =>
    sessions.set(id, (await sim.wait(sim.register(sim.leader, id, { slots: count }))).session);
  for (const [id, count] of Object.entries(slots)) await register(id, count);

  const status = (id: string) => replica.state.tasks.get(id as never)!.status;
  const call = (name: Parameters<typeof sim.call>[1], input: object) =>
    sim.call(sim.leader, name, input) as Promise<unknown>;
  const report = (taskId: string, fields: object) => {
    const { nodeId, epoch } = status(taskId);
    return sim.report(sim.leader, nodeId!, sessions.get(nodeId!)!, [{ taskId, epoch, ...fields }]);
  };

  /** Starts a task, which finishes some steps and begins a wait named `go`. */
  async function begin(id: string, wait: object = { kind: 'wait' }, steps = 40, options = {}) {
    await sim.wait(sim.submit(sim.leader, { id, ...options }));
    const entries = [
      ...Array.from({ length: steps }, (_, index) => ({ kind: 'step', name: `s${index}` })),
      { name: 'go', ...wait },
    ];
    const write = { seq: 1, entries, values: [] };
    await sim.wait(report(id, { state: 'running', progress: null, write }));
    return { suspend: { length: entries.length }, state: 'released', result: {} };
  }
  const suspend = async (...values: Parameters<typeof begin>) =>
    sim.wait(report(values[0], await begin(...values)));

  const signal = (id: string) => call('signalTask', { params: { id }, body: { name: 'go' } });
  const assigned = async (id: string) => {
    await sim.until(() => status(id).state === 'assigned', `${id} is assigned`);
    return status(id).nodeId;
  };
  const countEntries = async (work: () => Promise<unknown>) => {
    const { lastIndex } = replica.status();
    await work();
    return replica.status().lastIndex - lastIndex;
  };
  const occupy = async (count: number) => {
    for (let index = 0; index < count; index++) await sim.wait(sim.submit(sim.leader, {}));
  };

  const helpers = { register, status, call, report, begin, suspend, signal, assigned };
  return { sim, replica, ...helpers, countEntries, occupy };
}

t.test('a sleep ends on time, wherever it falls between two ticks', async (t) => {
  const { sim, replica, status, suspend, assigned, countEntries } = await open();
  for (const delay of [20, 33, 47, 61, 1234, 5678]) {
    const id = `sleeps-${delay}`;
    await suspend(id, { kind: 'sleep', delay });
    const endsAt = replica.state.histories.dueAt;

    t.equal(await countEntries(() => assigned(id)), 1, 'the tick also assigns the task');
    const lateMs = status(id).attempts.at(-1)!.assignedAt - endsAt;
    t.ok(lateMs >= 0 && lateMs <= 2, `a sleep of ${delay} ms is ${lateMs} ms late`);
  }
  sim.checkAll();
});

t.test('many sleeps add at most one tick in 10 ms', async (t) => {
  const { sim, suspend, assigned } = await open({ a: 100 });
  const endsAt = sim.scheduler.nowMs + 3000;
  for (let index = 0; index < 100; index++) {
    const delay = Math.round(endsAt + index - sim.scheduler.nowMs);
    await suspend(`t${index}`, { kind: 'sleep', delay }, 0);
  }

  const countTicks = async () =>
    (await sim.wait(readLoggedCommands(sim.leader.replica))).filter(({ type }) => type === 'tick')
      .length;
  const before = await countTicks();
  await assigned('t99');
  const ticks = (await countTicks()) - before;
  // The replica's own ticks add up to three.
  t.ok(ticks >= 8 && ticks <= 11 + 3, `${ticks} ticks in 100 ms`);
});

t.test('a lone task is assigned in the batch that wakes it', async (t) => {
  const { sim, status, call, report, begin, suspend, signal, countEntries } = await open();
  await suspend('signalled');
  await suspend('woken', { kind: 'sleep', delay: 60_000 });
  const wakes: Record<string, () => Promise<unknown>> = {
    signalled: () => signal('signalled'),
    woken: () => call('wakeTask', { params: { id: 'woken' }, body: { name: 'go' } }),
  };
  for (const [id, wake] of Object.entries(wakes))
    t.same([await countEntries(() => sim.wait(wake())), status(id).state], [1, 'assigned'], id);

  const suspension = await begin('short', { kind: 'sleep', delay: 1 });
  await sim.elapse(2);
  const entries = await countEntries(() => sim.wait(report('short', suspension)));
  t.same([entries, status('short').state], [1, 'assigned'], 'a sleep that is over already');
  sim.checkAll();
});

t.test('a woken task does not take the slot of a more urgent task', async (t) => {
  const urgent = { id: 'urgent', priority: 9 };
  type Cluster = Awaited<ReturnType<typeof open>>;
  const stories: Record<string, (cluster: Cluster) => Promise<unknown>> = {
    'that waits for the slot of a short sleep': async ({ sim, begin, report }) => {
      const suspension = await begin('task', { kind: 'sleep', delay: 1 });
      await sim.wait(sim.submit(sim.leader, urgent));
      await sim.wait(report('task', suspension));
    },
    'that is submitted with the signal': async ({ sim, suspend, signal }) => {
      await suspend('task');
      await sim.wait(Promise.all([signal('task'), sim.submit(sim.leader, urgent)]));
    },
    'that is signalled too': async ({ sim, suspend, signal }) => {
      await suspend('task');
      await suspend('urgent', undefined, 1, urgent);
      await sim.wait(Promise.all([signal('task'), signal('urgent')]));
    },
    'whose delay ends before the sleep': async ({ sim, replica, suspend }) => {
      await suspend('task', { kind: 'sleep', delay: 500 });
      const runAt = new Date(replica.state.histories.dueAt).toISOString();
      await sim.wait(sim.submit(sim.leader, { ...urgent, runAt } as never));
    },
  };

  for (const [name, play] of Object.entries(stories)) {
    const cluster = await open({ a: 1 });
    await play(cluster);
    await cluster.assigned('urgent');
    t.equal(cluster.status('task').state, 'pending', name);
  }
});

t.test('a woken task does not overtake an urgent task at the limit of their queue', async (t) => {
  const { sim, status, call, report, begin, assigned } = await open();
  await sim.wait(call('upsertQueue', { params: { id: 'work' }, body: { concurrency: 1 } }));
  const suspension = await begin('task', { kind: 'sleep', delay: 1 });
  await sim.wait(sim.submit(sim.leader, { id: 'urgent', priority: 9 }));
  await sim.elapse(100);

  await sim.wait(report('task', suspension));
  await assigned('urgent');
  t.equal(status('task').state, 'pending');
});

t.test('a lone woken task obeys a pause, and starts when the pause ends', async (t) => {
  const { sim, status, call, suspend, signal, assigned } = await open();
  await suspend('task');
  await sim.wait(call('pause', { body: { queue: 'work' } }));
  await sim.wait(signal('task'));
  await sim.elapse(2000);
  t.equal(status('task').state, 'pending');

  await sim.wait(call('resume', { body: { queue: 'work' } }));
  t.equal(await assigned('task'), 'a');
});

t.test('a long handler returns to its node, unless that node is much busier', async (t) => {
  for (const [steps, load, nodeId] of [
    [40, 2, 'a'],
    [40, 3, 'new'],
    [5, 1, 'new'],
  ] as const) {
    const { sim, register, suspend, signal, assigned, occupy } = await open();
    await suspend('task', undefined, steps);
    await occupy(load);
    await register('new', 8);

    await sim.wait(signal('task'));
    t.equal(await assigned('task'), nodeId, `${steps} steps, and ${load} of 8 slots in use`);
  }
});

t.test('tasks that wake together spread to a new worker', async (t) => {
  const { sim, register, suspend, signal, assigned } = await open();
  const ids = Array.from({ length: 8 }, (_, index) => `t${index}`);
  for (const id of ids) await suspend(id);
  await register('new', 8);

  await sim.wait(Promise.all(ids.map(signal)));
  const nodeIds = [];
  for (const id of ids) nodeIds.push(await assigned(id));
  t.equal(nodeIds.filter((id) => id === 'new').length, 3);
});
