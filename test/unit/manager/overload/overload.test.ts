/**
 * What keeps a busy leader in office, and a failover cheap. Uses virtual time.
 *
 * A worker gets a *session* when it registers. In a registration, `held` lists the attempts that
 * the worker still has, and the response says which to `keep`. A node's lease lasts 6 s.
 */

import { MAX_NODES_WITH_HEARTBEATS } from '../../../../src/manager/leadership/assignments/watch.ts';
import { nodeId, taskId, session as toSession } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster } from '../../../support/manager/virtual-cluster.ts';

const NODE = { id: 'n1', capacity: { cpuMillis: 0, memoryMiB: 0, slots: 10 }, incarnation: 'i1' };

/** A cluster whose node runs a task, and the registration with which its worker would return. */
async function setUp() {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { session } = await sim.wait(sim.register(sim.leader, 'n1'));
  await sim.wait(sim.submit(sim.leader, { id: 'a' }));

  const attempt = {
    taskId: 'a',
    epoch: sim.leader.replica.state.tasks.get(taskId('a'))?.status.epoch,
  };
  const running = { ...attempt, state: 'running', progress: null };
  await sim.wait(sim.report(sim.leader, 'n1', session, [running]));
  return { sim, body: { ...NODE, session, held: [attempt] } };
}

t.test('a worker resumes its session at a new leader without a write', async (t) => {
  const { sim, body } = await setUp();
  sim.crash(sim.leader);
  await sim.until(() => sim.leading !== null, 'a new leader');
  await sim.elapse(500);
  const { lastIndex } = sim.leader.replica.status();

  const held = [...body.held, { taskId: 'gone', epoch: 99 }];
  const resumed = await sim.wait(sim.call(sim.leader, 'registerNode', { body: { ...body, held } }));

  t.same([resumed.session, resumed.keep], [body.session, body.held]);
  t.equal(sim.leader.replica.status().lastIndex, lastIndex);
});

t.test('a registration that changes anything gets a new session', async (t) => {
  const changes = [
    { labels: { zone: 'a' } },
    { capacity: { ...NODE.capacity, slots: 1 } },
    { secrets: ['KEY'] },
    { stopping: true },
    { held: [] },
    { session: 99 },
    // The request is the same, but the node's lease runs out first.
    null,
  ];
  for (const change of changes) {
    const { sim, body } = await setUp();
    if (change === null) await sim.elapse(7000);

    const input = { body: { ...body, ...change } };
    const { session } = await sim.wait(sim.call(sim.leader, 'registerNode', input));
    t.ok(session > body.session, JSON.stringify(change ?? 'a lost node'));
  }
});

t.test('a leader without a quorum resumes no session', async (t) => {
  const { sim, body } = await setUp();
  for (const follower of sim.followers) sim.crash(follower);
  t.equal(await sim.codeOf(sim.call(sim.leader, 'registerNode', { body })), 'noLeader');
});

t.test(
  'a leader sends heartbeats while a flood of messages keeps its timers waiting',
  async (t) => {
    const { sim } = await setUp();
    const { leader, followers } = sim;
    const { term } = leader.replica.status();

    // A paused process fires no timers, so only the arriving work can trigger heartbeats.
    leader.process.pause();
    for (let elapsedMs = 0; elapsedMs < 4900; elapsedMs += 20) {
      leader.replica.work.add('worker', () => {});
      await sim.elapse(20);
    }

    for (const { replica } of followers) t.equal(replica.status().term, term);
  },
);

t.test('a leader whose timers run late survives a pause, but not a hang', async (t) => {
  const { sim } = await setUp();
  const { leader, followers } = sim;
  const { term } = leader.replica.status();
  const getTerms = () => followers.map(({ replica }) => replica.status().term);

  // Its heartbeats are on time, so only its own report shows that it is overloaded.
  leader.process.pause();
  for (let elapsedMs = 0; elapsedMs < 700; elapsedMs += 20) {
    leader.replica.work.add('worker', () => {});
    await sim.elapse(20);
  }
  leader.process.resume();
  await sim.elapse(300);

  leader.process.pause();
  await sim.elapse(1500);

  // The followers of an overloaded leader tolerate 1.5 s of silence, but not 3 s.
  t.same(getTerms(), [term, term]);

  await sim.elapse(1500);
  t.ok(getTerms().every((later) => later > term));
});

t.test('leases do not count the time by which the leader runs late', async (t) => {
  const { sim } = await setUp();
  const { leader } = sim;
  const getState = () => leader.replica.state.nodes.get(nodeId('n1'))?.state;
  /** Lets `ms` pass, during which the leader is paused 95% of the time. */
  const runLate = async (ms: number): Promise<void> => {
    for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 200) {
      leader.process.pause();
      await sim.elapse(190);
      leader.process.resume();
      await sim.elapse(10);
    }
  };

  await runLate(10_000);
  t.equal(getState(), 'ready');

  await runLate(20_000);
  t.equal(getState(), 'lost', 'a dead worker is still found');
});

t.test('in a large fleet, only streams over HTTP get heartbeats', async (t) => {
  const sim = await VirtualCluster.open();
  const ids = Array.from({ length: MAX_NODES_WITH_HEARTBEATS + 1 }, (_, index) => `n${index}`);
  const nodes = await sim.wait(
    Promise.all(ids.map((id) => sim.register(sim.leader, id, { reads: false }))),
  );

  for (const [index, { id, session }] of nodes.slice(0, 2).entries()) {
    const watch = sim.leader.replica.leadership?.watch(nodeId(id), toSession(session));
    if (watch === undefined) throw new Error('nobody leads');
    // The first stream plays a WebSocket, and the second one plays HTTP.
    const isWebSocket = index === 0;
    watch.confirms = isWebSocket;
    // `quiet` in the first line announces that no heartbeats will follow.
    t.equal('quiet' in ((await watch.next()).value ?? {}), isWebSocket);

    const next = watch.next();
    await sim.elapse(2000);
    watch.close();
    t.equal((await next).value?.type, isWebSocket ? undefined : 'heartbeat');
  }
});

t.test('readers that one write wakes do not all continue in one iteration', async (t) => {
  const { sim } = await setUp();
  const { leader } = sim;
  const context = { forwarded: false, caller: null, signal: new AbortController().signal };
  const readers = {
    lists: async () => {
      await sim.call(leader, 'listTasks', { query: { state: 'running' } });
    },
    waits: async (id: string) => {
      await sim.call(leader, 'getTask', { params: { id }, query: { wait: 9000 } });
    },
    streams: async () => {
      const input = { params: {}, query: { type: 'task.cancelled' }, body: null };
      for await (const [line] of await leader.handlers.watchEvents(input, context))
        if (line?.type !== 'heartbeat') return;
    },
  };

  for (const [id, read] of Object.entries(readers)) {
    await sim.wait(sim.submit(leader, { id, delay: 60_000 }));
    let done = 0;
    let doneInFirstIteration = 0;
    const reading = Array.from({ length: 600 }, async () => {
      await read(id);
      done += 1;
      if (done > 1) return;

      // The first reader notes how many have continued before the event loop moves on.
      leader.process.clock.soon(() => {
        doneInFirstIteration = done;
      });
    });
    await sim.elapse(100);

    await sim.wait(sim.call(leader, 'cancelTask', { params: { id }, body: {} }));
    await sim.wait(Promise.all(reading));
    await sim.elapse(1);

    t.ok(
      doneInFirstIteration > 0 && doneInFirstIteration < reading.length / 2,
      `${id}: ${doneInFirstIteration}`,
    );
  }
});
