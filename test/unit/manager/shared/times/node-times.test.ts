/** Which nodes count as slow. Uses virtual time. */

import { MAX_PAIRS, NodeTimes } from '../../../../../src/manager/shared/times/node-times.ts';
import { nodeId, taskId } from '../../../../../src/model/ids.ts';
import t from '../../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../../support/manager/virtual-cluster.ts';

type RunTimes = { readonly [node: string]: readonly number[] };

const repeat = (ms: number, count = 10): number[] => new Array(count).fill(ms);

function record(runTimes: RunTimes, times = new NodeTimes(), nowMs = 0): NodeTimes {
  for (const [node, durations] of Object.entries(runTimes)) {
    for (const ms of durations) times.addSuccess(nodeId(node), 'resize', ms, nowMs);
  }
  return times;
}

const compare = (times: NodeTimes, node: string, nowMs: number) =>
  times.compare(nodeId(node), nowMs, () => true);

const CASES: [name: string, runTimes: RunTimes, slow: string[]][] = [
  [
    'one of three nodes is 20 times as slow',
    { a: repeat(100), b: repeat(110), c: repeat(2000, 5) },
    ['c'],
  ],
  ['one of two nodes is slow', { a: repeat(100), b: repeat(300) }, ['b']],
  [
    'two of four nodes are slow',
    { a: repeat(90), b: repeat(99), c: repeat(900), d: repeat(990) },
    ['c', 'd'],
  ],
  [
    'one very fast node runs most tasks',
    { a: repeat(10, 1000), b: repeat(200), c: repeat(210) },
    [],
  ],
  ['a smaller machine takes twice as long', { a: repeat(100), b: repeat(200) }, []],
  ['the difference is a few milliseconds', { a: repeat(1), b: repeat(15) }, []],
  ['the node has had few runs', { a: repeat(100), b: repeat(2000, 4) }, []],
  ['the other nodes have had few runs', { a: repeat(100, 4), b: repeat(2000) }, []],
  ['no other node runs the handler', { a: repeat(2000) }, []],
  [
    'a node has got more of the large inputs',
    { a: [...repeat(60, 6), ...repeat(45_000, 4)], b: [...repeat(60, 4), ...repeat(45_000, 6)] },
    [],
  ],
  [
    'a node was slow only while it warmed up',
    { a: repeat(100), b: [...repeat(2000, 50), ...repeat(100)] },
    [],
  ],
];

for (const [name, runTimes, slow] of CASES)
  t.test(name, async (t) => {
    const times = record(runTimes);
    t.same(
      Object.keys(runTimes).filter((id) => compare(times, id, 0)[0]?.isSlow),
      slow,
    );
  });

t.test('a healthy node is compared with the other healthy node, not the slow one', async (t) => {
  const times = record({ a: repeat(100), b: repeat(110), c: repeat(2000) });
  const peerMedians = ['a', 'b', 'c'].map((id) => compare(times, id, 0)[0]?.peerMedianMs);
  t.same(peerMedians, [110, 100, 100]);
});

t.test('a node is not compared with what other nodes did a quarter of an hour ago', async (t) => {
  const times = record({ idle: repeat(100) });
  record({ busy: repeat(2000) }, times, 600_000);
  t.match(compare(times, 'busy', 600_000), [{ peerMedianMs: 100, isSlow: true }]);
  t.match(compare(times, 'busy', 900_000), [{ peerMedianMs: null, isSlow: false }]);
});

t.test('a node that turns slow is marked after nine runs, whatever it did before', async (t) => {
  const times = record({ a: repeat(100), b: repeat(100) });
  record({ a: repeat(100), b: repeat(100, 13) }, times, 300_000);
  record({ b: repeat(2000, 4) }, times, 599_000);

  record({ b: repeat(2000, 4) }, times, 600_000);
  t.match(compare(times, 'b', 600_000), [{ isSlow: false }]);
  record({ b: [2000] }, times, 601_000);
  t.match(compare(times, 'b', 601_000), [{ isSlow: true }]);
});

t.test('a period has limited room, and a large comparison is reused for a while', async (t) => {
  const times = new NodeTimes();
  for (let index = 0; index <= MAX_PAIRS; index++) record({ [`n${index}`]: [100] }, times);
  t.same(compare(times, `n${MAX_PAIRS}`, 0), []);

  record({ n0: [100] }, times, 1000);
  t.match(compare(times, 'n0', 1000), [{ count: 1 }]);
  t.match(compare(times, 'n0', 5000), [{ count: 2 }]);
});

t.test('the API marks a slow node, whatever has failed there, and raises no alert', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { state } = leader.replica;
  const sessions = new Map<string, number>();
  for (const id of ['fast', 'tired'])
    sessions.set(id, (await sim.wait(sim.register(leader, id, { slots: 10 }))).session);
  for (let index = 0; index < 20; index++) await sim.wait(sim.submit(leader, { id: `t${index}` }));
  await sim.until(() => state.tasks.get(taskId('t19'))?.status.nodeId != null, 'all are assigned');

  for (const [id, session] of sessions) {
    const tasks = [...(state.nodes.get(nodeId(id))?.assigned.values() ?? [])];
    const items = tasks.map((task, index) => ({
      taskId: task.id,
      epoch: task.status.epoch,
      ...(index < 4
        ? { state: 'failed', result: { nonRetryable: true }, ranMs: 1 }
        : { state: 'succeeded', ranMs: id === 'tired' ? 2000 : 100 }),
    }));
    await sim.wait(sim.report(leader, id, session, items));
  }

  const listNodes = async (query: object) =>
    (await sim.wait(sim.call(leader, 'listNodes', { query }))).nodes;
  t.match(await listNodes({ text: 'slow' }), [{ id: 'tired', slowHandlers: ['work'] }]);
  t.match(await listNodes({ order: '-state' }), [{ id: 'tired' }, { id: 'fast' }]);

  const { runTimes } = await sim.wait(sim.call(leader, 'getNode', { params: { id: 'tired' } }));
  t.same(runTimes, [
    { handler: 'work', count: 6, medianMs: 2000, peerMedianMs: 100, isSlow: true },
  ]);
  const { alerts } = await sim.wait(sim.call(leader, 'getAlerts', {}));
  t.same(
    alerts.filter(({ subject }) => subject === 'tired'),
    [],
  );

  await sim.wait(sim.call(leader, 'removeNode', { params: { id: 'fast' } }));
  t.same(await listNodes({ text: 'slow' }), [], 'a node that has left is no measure');
});
