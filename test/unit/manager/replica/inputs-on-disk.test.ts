/**
 * Managers whose backlog is large enough for its texts to leave memory. Uses virtual time.
 *
 * The *texts* of a task are its input, labels and headers, and `heldBytes` counts those in memory.
 * On disk, several tasks share a record, called a *pack*, whose key begins with `t/`.
 */

import { getTextBudget } from '../../../../src/cluster/state/usage.ts';
import t from '../../../support/exact-tap.ts';
import {
  VirtualCluster,
  type VirtualClusterOptions,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';

const TASKS = Array.from({ length: 800 }, (_, n) => ({
  id: `t${n}`,
  run: { type: 'handler', name: 'work', input: `<${n}>`.padEnd(2000, '.') },
  labels: { half: `${n % 2}` },
  headers: { trace: `${n}` },
}));

/** How many records the 800 tasks take on disk. */
const PACKS = 51;

/** Opens a cluster whose state may have only 8 MiB, so that `TASKS` is a large backlog. */
async function open(options: VirtualClusterOptions = {}) {
  const sim = await VirtualCluster.open(options);
  await sim.wait(sim.call(sim.leader, 'updateSettings', { body: { maxStateBytes: 8 << 20 } }));
  return sim;
}

/** Submits the tasks in log entries of 50, and waits until they are written. */
async function fill(sim: VirtualCluster): Promise<void> {
  for (let from = 0; from < TASKS.length; from += 50)
    await sim.wait(sim.call(sim.leader, 'submitTasks', { body: TASKS.slice(from, from + 50) }));
  await sim.elapse(3000);
}

t.test('a list uses the packs that it scans, and a bulk cancel reads each once', async (t) => {
  const sim = await open();
  await fill(sim);
  const { leader } = sim;
  const { storagePort: storage, state } = leader.replica;
  t.equal(state.tasks.texts.heldBytes, 0);

  // Record the reads of single packs. A scan does not go through `getState`.
  const read: string[] = [];
  const getState = storage.getState.bind(storage);
  storage.getState = (key) => {
    if (key.startsWith('t/')) read.push(key);
    return getState(key);
  };
  const list = async (query: object) =>
    (await sim.wait(sim.call(leader, 'listTasks', { query }))).tasks;

  t.match(await list({ text: '<777>' }), [TASKS[777]]);
  t.match(await list({ label: 'half=1', limit: 2 }), [TASKS[1], TASKS[3]]);
  t.same(read, []);

  for (let page = {}; state.tasks.size > 0;) {
    const body = { filter: { state: 'pending' }, ...page };
    page = { cursor: (await sim.wait(sim.call(leader, 'cancelTasks', { body }))).cursor };
  }
  t.match(await list({ text: '<5>' }), [{ ...TASKS[5], state: 'cancelled' }]);
  t.ok(read.length <= PACKS, `${read.length} reads`);
});

t.test('a follower with a slow disk holds no more texts than the limit counts', async (t) => {
  let slowId = 0;
  const sim = await open({ managers: 3, writeMs: (id) => (id === slowId ? 200 : 1) });
  const { id, replica } = sim.followers[0] as VirtualManager;
  slowId = id;
  const { state } = replica;
  const { texts } = state.tasks;

  // The texts take the most memory just before some are dropped.
  let mostBytes = 0;
  const drop = texts.dropAndSetBudget.bind(texts);
  texts.dropAndSetBudget = (maxBytes) => {
    mostBytes = Math.max(mostBytes, texts.heldBytes);
    drop(maxBytes);
  };

  await fill(sim);
  t.equal(state.tasks.size, TASKS.length);
  const excess = mostBytes - getTextBudget(state);
  // An entry has 50 tasks, each with less than 2,400 bytes of texts.
  t.ok(excess > 0 && excess <= 50 * 2400, `${excess} bytes are at most one entry`);
});

t.test('a manager that cannot read a pack stops, and one with a snapshot serves it', async (t) => {
  const sim = await open({ managers: 3, limits: { logRetentionBytes: 1 } });
  const { leader } = sim;
  const follower = sim.followers[0] as VirtualManager;

  sim.crash(follower);
  await fill(sim);
  await sim.wait(sim.boot(follower));
  await sim.until(() => follower.replica.stats.snapshots.installed === 1, 'it has a snapshot');

  // The leader's disk loses its packs. The error names the invariant that this breaks.
  leader.replica.storagePort.getState = () => undefined;
  t.equal(await sim.codeOf(sim.call(leader, 'getTask', { params: { id: 't4' } })), 'shuttingDown');
  t.match(leader.fatal?.message, /a task without its texts has a record/);

  sim.crash(leader);
  await sim.until(() => sim.leading !== null, 'another manager leads');
  t.equal(follower.replica.state.tasks.texts.heldBytes, 0);
  const input = { params: { id: 't4' }, query: { consistency: 'stale' } };
  t.match(await sim.wait(sim.call(follower, 'getTask', input)), TASKS[4]);
});
