/**
 * Nodes that fall silent or return, clock jumps, and the assignment stream. Uses virtual time.
 *
 * The test plays the workers: `sim.report` sends a report, or without items a heartbeat. A node is
 * lost after its lease of 6 s. If most nodes fall silent at once, the network is the likely cause,
 * so the *brake* gives them a second lease.
 */

import { computeSilentNodeAlerts } from '../../../../src/manager/alerts/nodes.ts';
import { nodeId, taskId } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';

const getNode = ({ replica }: VirtualManager, id: string) => replica.state.nodes.get(nodeId(id));
const getStatus = ({ replica }: VirtualManager, id: string) =>
  replica.state.tasks.get(taskId(id))?.status;

t.test(
  'when the wall clock jumps, cluster time advances evenly and no lease expires',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1'));
    const submitAndGetTime = async (id: string): Promise<number> => {
      await sim.wait(sim.submit(leader, { id }));
      return (await sim.wait(sim.call(leader, 'getTask', { params: { id } }))).submittedAt;
    };

    const startedAt = sim.scheduler.nowMs;
    const first = await submitAndGetTime('a');
    for (const byMs of [3_600_000, -7_200_000, 30 * 86_400_000]) {
      leader.process.jumpWall(byMs);
      await sim.elapse(1000);
      await sim.wait(sim.report(leader, 'n1', session));
    }

    const last = await submitAndGetTime('b');
    const passedMs = sim.scheduler.nowMs - startedAt;
    t.ok(
      Math.abs(last - first - passedMs) <= 20,
      `cluster time moved by ${last - first} ms in ${passedMs} ms`,
    );
    t.equal(getNode(leader, 'n1')?.state, 'ready');

    // A new leader whose clock is behind continues from the last cluster time.
    for (const manager of sim.managers)
      if (manager !== leader) manager.process.jumpWall(-86_400_000);
    sim.crash(leader);
    await sim.until(() => sim.leading !== null, 'a new leader');
    await sim.wait(sim.submit(sim.leader, { id: 'c' }));
    const later = (await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'c' } })))
      .submittedAt;
    t.ok(later >= last && later < last + 5000, `it never runs backwards: ${later - last} ms later`);
  },
);

t.test(
  'a node that falls silent is lost after its lease, and its tasks run elsewhere',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const firstNode = await sim.wait(sim.register(sim.leader, 'n1'));
    await sim.wait(sim.submit(sim.leader, { id: 'a' }));
    await sim.until(() => getStatus(sim.leader, 'a')?.nodeId === 'n1', 'assigned');
    const epoch = getStatus(sim.leader, 'a')?.epoch as number;

    const secondNode = await sim.wait(sim.register(sim.leader, 'n2'));
    const heartbeat = async (): Promise<void> => {
      await sim.wait(sim.report(sim.leader, 'n2', secondNode.session));
    };

    const silentSinceMs = sim.scheduler.nowMs;
    for (let index = 0; index < 5; index += 1) {
      await sim.elapse(1100);
      await heartbeat();
    }
    t.equal(getNode(sim.leader, 'n1')?.state, 'ready', 'not before its lease expired');

    await sim.until(() => getNode(sim.leader, 'n1')?.state === 'lost', 'n1 is lost', 3000);
    t.ok(sim.scheduler.nowMs - silentSinceMs < 6500);

    await sim.until(() => getStatus(sim.leader, 'a')?.nodeId === 'n2', 'it runs elsewhere');
    t.ok((getStatus(sim.leader, 'a')?.epoch as number) > epoch);

    t.equal(
      await sim.codeOf(sim.report(sim.leader, 'n1', firstNode.session)),
      'sessionSuperseded',
      'a lost node has to register again',
    );
    t.equal(await sim.codeOf(sim.report(sim.leader, 'nobody', 1)), 'nodeNotFound');

    const again = await sim.wait(
      sim.register(sim.leader, 'n1', { held: [{ taskId: 'a', epoch }] }),
    );
    t.same(again.keep, [], 'its attempts were reassigned');
    t.equal(getNode(sim.leader, 'n1')?.state, 'ready');
  },
);

t.test('a stall of the leader and its followers loses no node', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const { leader } = sim;
  await sim.wait(sim.register(leader, 'n1'));
  await sim.elapse(3000);

  // The other managers are paused too, so that they elect no new leader.
  for (const manager of sim.managers) manager.process.pause();
  await sim.elapse(60_000);
  for (const manager of sim.managers) manager.process.resume();
  await sim.elapse(2500);

  t.ok(sim.leading !== null);
  t.equal(
    getNode(sim.leader, 'n1')?.state,
    'ready',
    'a one-minute stall does not count as silence',
  );

  await sim.until(
    () => getNode(sim.leader, 'n1')?.state === 'lost',
    'but its own silence goes on counting',
    7000,
  );
});

t.test('after a stall of a single manager, a node has the rest of its lease', async (t) => {
  const sim = await VirtualCluster.open();
  await sim.wait(sim.register(sim.leader, 'n1'));
  await sim.elapse(4000);

  sim.leader.process.pause();
  await sim.elapse(30_000);
  sim.leader.process.resume();
  await sim.elapse(1500);

  t.equal(sim.leader.replica.leadership?.term, 1, 'the same leadership');
  t.equal(getNode(sim.leader, 'n1')?.state, 'ready');
  t.ok(sim.leader.replica.stats.stalls >= 1);

  await sim.until(() => getNode(sim.leader, 'n1')?.state === 'lost', 'the rest of its lease', 2000);
});

t.test(
  'the brake: when most nodes fall silent at once, none is lost yet and the cluster reports why',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const sessions = new Map<string, number>();
    for (let index = 1; index <= 10; index += 1)
      sessions.set(`n${index}`, (await sim.wait(sim.register(leader, `n${index}`))).session);
    const heartbeat = async (ids: string[]): Promise<void> => {
      for (const id of ids) await sim.wait(sim.report(leader, id, sessions.get(id) as number));
    };
    const all = [...sessions.keys()];
    await heartbeat(all);
    const lost = (): string[] =>
      [...leader.replica.state.nodes.values()]
        .filter(({ state }) => state === 'lost')
        .map(({ id }) => id as string);

    for (let index = 0; index < 8; index += 1) {
      await sim.elapse(1000);
      await heartbeat(all.slice(0, 4));
    }
    t.same(lost(), [], '6 of 10 are silent for 8 s');
    t.match((await sim.wait(sim.call(leader, 'getAlerts', {}))).alerts, [
      { code: 'nodesSilent', text: /6 of 10 nodes fell silent at once/ },
    ]);

    await heartbeat(all.slice(0, 8));
    await sim.elapse(1000);
    t.same(lost(), [], 'four have returned, and the other two still have time');

    for (let index = 0; index < 4; index += 1) {
      await sim.elapse(1000);
      await heartbeat(all.slice(0, 8));
    }
    t.same(lost(), ['n9', 'n10'], 'those two are lost after their second lease');
    t.match((await sim.wait(sim.call(leader, 'getAlerts', {}))).alerts, [{ code: 'nodeLost' }]);

    // Six of the remaining eight nodes fall silent, for more than two leases.
    for (let index = 0; index < 13; index += 1) {
      await sim.elapse(1000);
      await heartbeat(all.slice(0, 2));
    }
    t.equal(lost().length, 8, 'the brake holds for only one more lease');
  },
);

t.test(
  'the assignment stream merges changes, resends the full set to a slow reader, sends heartbeats, and ends with the new leader',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { slots: 20_000 }));
    const tryWatch = ({ handlers }: typeof leader, session: number) => {
      const input = { params: { id: 'n1' }, query: { session }, body: null };
      const context = { forwarded: false, caller: null, signal: new AbortController().signal };
      return sim.codeOf(handlers.watchAssignments(input, context));
    };

    // Only the leader serves the stream, and only for the current session.
    t.equal(await tryWatch(leader, session + 1), 'sessionSuperseded');
    t.equal(await tryWatch(sim.followers[0] as typeof leader, session), 'noLeader');

    // `step` reads one line, and `drain` keeps reading. The first line is the full set.
    const reader = await sim.watch(leader, 'n1', session);
    await sim.wait(reader.step());

    for (const id of ['a', 'b', 'c']) await sim.wait(sim.submit(leader, { id }));
    await sim.until(() => leader.replica.state.counts.assigned === 3, 'assigned');
    await sim.wait(
      sim.call(leader, 'cancelTask', { params: { id: 'b' }, body: { reason: 'no more' } }),
    );
    await sim.wait(reader.step());
    t.match(
      reader.lines[1],
      {
        type: 'change',
        start: [{ taskId: 'a' }, { taskId: 'b' }, { taskId: 'c' }],
        stop: [{ taskId: 'b', reason: 'cancelled' }],
      },
      'all changes are in one line',
    );

    // The reader falls far behind.
    const big = Array.from({ length: 6000 }, (_, index) => ({
      id: `x${index}`,
      run: { type: 'handler', name: 'x' },
    }));
    await sim.wait(sim.call(leader, 'submitTasks', { body: big }));
    await sim.until(() => leader.replica.state.counts.assigned === 6003, 'all assigned');
    await sim.wait(reader.step());
    const whole = reader.lines[2];
    t.equal(whole?.type, 'set', 'too many unread changes: the full set is sent again');
    t.equal(whole?.type === 'set' ? whole.assignments.length : 0, 6003);
    t.match(whole, { stop: [{ taskId: 'b', reason: 'cancelled' }] });

    // An idle stream has a heartbeat every 1.5 s.
    void reader.drain();
    await sim.elapse(1600);
    const heartbeats = reader.ofType('heartbeat');
    t.ok(heartbeats.length >= 1 && heartbeats.length <= 2, `${heartbeats.length} beats`);
    t.match(heartbeats[0], {
      term: leader.replica.leadership?.term,
      revision: leader.replica.state.revision,
    });

    // A second stream of the same session replaces the first.
    const second = await sim.watch(leader, 'n1', session);
    void second.drain();
    await sim.until(() => reader.done, 'the older watch ends');
    t.not(
      reader.lines.at(-1)?.type,
      'end',
      'it ends silently, because the new reader is the same worker',
    );

    // A stream ends when its node registers again, or is removed.
    const other = await sim.wait(sim.register(leader, 'n2'));
    const third = await sim.watch(leader, 'n2', other.session);
    void third.drain();
    await sim.wait(sim.register(leader, 'n2', { incarnation: 'i2' }));
    await sim.until(() => third.done, 'superseded');
    t.same(third.lines.at(-1), { type: 'end', reason: 'sessionSuperseded', leader: null });

    const gone = await sim.watch(leader, 'n2', getNode(leader, 'n2')?.session as number);
    void gone.drain();
    await sim.wait(sim.call(leader, 'removeNode', { params: { id: 'n2' } }));
    await sim.until(() => gone.done, 'removed');
    t.same(gone.lines.at(-1), { type: 'end', reason: 'nodeRemoved', leader: null });

    // A stream also ends when its leader loses the quorum.
    for (const manager of sim.followers) sim.network.cut(`m${manager.id}`, `m${leader.id}`);
    await sim.until(() => second.done, 'leadership moved');
    t.match(second.lines.at(-1), { type: 'end', reason: 'leadershipMoved' });
    t.equal(leader.replica.stats.watches, 0);

    // Check before the partition heals, because the old leader may then be elected again.
    await sim.until(() => sim.leading !== null && sim.leading !== leader, 'a new leader');
    sim.network.heal();
    const abandoned = await sim.watch(sim.leader, 'n1', session);
    await sim.wait(abandoned.step());
    t.equal(
      abandoned.lines[0]?.type === 'set' ? abandoned.lines[0].assignments.length : 0,
      6003,
      'the new leader knows the same set',
    );

    t.equal(sim.leader.replica.stats.watches, 1);
    abandoned.abort.abort();
    t.equal(sim.leader.replica.stats.watches, 0, 'a reader that went away leaves nothing behind');
  },
);

t.test(
  'the leader forgets long-lost nodes, but not nodes that are alive or have returned',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3, limits: { lostNodeRetentionMs: 60_000 } });
    const ids = (): string[] => [...sim.leader.replica.state.nodes.keys()];
    await sim.wait(sim.register(sim.leader, 'gone'));
    await sim.wait(sim.register(sim.leader, 'back'));
    let alive = await sim.wait(sim.register(sim.leader, 'alive'));
    const elapseWithHeartbeats = async (ms: number): Promise<void> => {
      for (let passedMs = 0; passedMs < ms; passedMs += 1000) {
        await sim.elapse(1000);
        await sim.wait(sim.report(sim.leader, 'alive', alive.session));
      }
    };

    await elapseWithHeartbeats(10_000);
    t.equal(getNode(sim.leader, 'gone')?.state, 'lost');
    await elapseWithHeartbeats(50_000);
    t.same(ids(), ['gone', 'back', 'alive'], 'not yet');

    await sim.wait(sim.register(sim.leader, 'back'));
    // The time of the loss is in the state, so a new leader knows it too.
    sim.crash(sim.leader);
    await sim.until(() => sim.leading !== null, 'a new leader');
    alive = await sim.wait(sim.register(sim.leader, 'alive'));
    await elapseWithHeartbeats(20_000);
    t.same(ids(), ['back', 'alive']);
    t.ok(
      sim.logged.some(
        ({ message, fields }) => /lost for too long/.test(message) && fields?.['first'] === 'gone',
      ),
    );

    // `back` has sent no heartbeat since its return, so it is forgotten too.
    await elapseWithHeartbeats(70_000);
    t.same(ids(), ['alive']);
    sim.checkAll();
  },
);

t.test('while the brake holds, no node is forgotten', async (t) => {
  const sim = await VirtualCluster.open({ limits: { lostNodeRetentionMs: 7000 } });
  const { leader } = sim;
  const hasOldNode = (): boolean => leader.replica.state.nodes.has('old' as never);
  await sim.wait(sim.register(leader, 'old'));
  const others = ['a', 'b', 'c', 'd', 'e'];
  const sessions: number[] = [];
  for (const id of others) sessions.push((await sim.wait(sim.register(leader, id))).session);
  const heartbeat = async (): Promise<void> => {
    for (const [index, id] of others.entries())
      await sim.wait(sim.report(leader, id, sessions[index] as number));
  };

  for (let index = 0; index < 7; index += 1) {
    await sim.elapse(1000);
    await heartbeat();
  }
  t.equal(getNode(leader, 'old')?.state, 'lost');

  const isBraking = (): boolean =>
    leader.replica.leadership !== null &&
    computeSilentNodeAlerts(leader.replica.leadership).length > 0;
  await sim.until(isBraking, 'the others fall silent', 7000);
  t.ok(hasOldNode());

  // Meanwhile its retention expires, and the leader sweeps the nodes.
  await sim.elapse(5500);
  t.ok(isBraking() && hasOldNode());

  await heartbeat();
  await sim.until(() => !hasOldNode(), 'forgotten afterwards', 7000);
});

t.test(
  'a worker registers only with its own cluster, and one that has seen a newer timeline stops a manager of the old timeline',
  async (t) => {
    // A timeline, written `NUMBER.NONCE`, is the history of a cluster since its last restore or
    // recovery. `over` is called when the manager learns that it must stop.
    const stopCodes: string[] = [];
    const sim = await VirtualCluster.open({ over: (code) => stopCodes.push(code) });
    const { leader } = sim;
    const register = (cluster?: { id: string; timeline: string }) =>
      sim.call(leader, 'registerNode', {
        body: {
          id: 'n1',
          capacity: { cpuMillis: 1000, memoryMiB: 100, slots: 1 },
          incarnation: 'i',
          held: [],
          ...(cluster === undefined ? {} : { cluster }),
        },
      });

    const { cluster } = (await sim.wait(register())) as {
      cluster: { id: string; timeline: string };
    };
    t.same(cluster, { id: 'virtual', timeline: '2.test' });

    t.equal(await sim.codeOf(register(cluster)), 'ok');
    t.equal(
      await sim.codeOf(register({ id: 'virtual', timeline: '1.old' })),
      'ok',
      'the worker learns of the new timeline',
    );

    t.equal(await sim.codeOf(register({ id: 'other', timeline: '2.test' })), 'wrongCluster');
    t.equal(
      await sim.codeOf(register({ id: 'virtual', timeline: '2.apart' })),
      'wrongCluster',
      'a timeline from a separate recovery is rejected',
    );
    t.same(stopCodes, []);

    t.equal(await sim.codeOf(register({ id: 'virtual', timeline: '3.new' })), 'staleTimeline');
    t.same(stopCodes, ['staleTimeline']);
  },
);

// A task is *poisonous* if it seems to kill its workers. If the manager has died too, the task is
// not blamed. A registration with a new `incarnation` plays a restart of the worker.
for (const { title, losses, endsManager } of [
  {
    title: 'a task is only lost at loss 11 if the only manager ends with its worker',
    losses: 11,
    endsManager: true,
  },
  {
    title: 'a task is poisonous at loss 3 if the only manager outlives its worker',
    losses: 3,
    endsManager: false,
  },
])
  t.test(title, async (t) => {
    const cluster = await VirtualCluster.open();
    const { leader } = cluster;
    const getTask = () => leader.replica.state.tasks.get(taskId('t'));
    await cluster.wait(cluster.register(leader, 'n1', { incarnation: 'key.0' }));
    await cluster.wait(cluster.submit(leader, { id: 't', backoff: { delay: 0 } }));

    for (let loss = 1; loss <= losses; loss++) {
      await cluster.until(() => getTask()?.status.state === 'assigned', `attempt ${loss} begins`);
      await cluster.elapse(100);
      // An earlier outage does not excuse a later crash.
      if (endsManager || loss === 1) {
        cluster.crash(leader);
        await cluster.wait(cluster.boot(leader));
        await cluster.until(() => cluster.leading !== null, 'the manager leads again');
        await cluster.elapse(10);
      }
      await cluster.wait(cluster.register(leader, 'n1', { incarnation: `key.${loss}` }));
    }

    const task = await cluster.wait(cluster.call(leader, 'getTask', { params: { id: 't' } }));
    t.match(task, {
      state: 'failed',
      attempt: losses,
      result: { error: endsManager ? 'the worker was restarted' : /^poisonous: / },
    });
  });
