/**
 * How the leader uses a worker's connection: placement, undelivered attempts, node takeover, and
 * leaving.
 *
 * `sim.register` also connects the worker, unless `reads` is false. On a `Watch`, `next` sends one
 * message to the worker, and `received` confirms one.
 */

import type { Watch } from '../../../../src/manager/leadership/assignments/watch.ts';
import { nodeId, session as toSession } from '../../../../src/model/ids.ts';
import t from '../../../support/exact-tap.ts';
import { VirtualCluster, type VirtualManager } from '../../../support/manager/virtual-cluster.ts';

const getTask = (manager: VirtualManager, id: string) =>
  manager.replica.state.tasks.get(id as never);

/** Opens a stream of assignments whose messages the worker must confirm, as on a WebSocket. */
const connectWorker = (manager: VirtualManager, id: string, session: number): Watch => {
  const watch = manager.replica.leadership?.watch(nodeId(id), toSession(session)) as Watch;
  watch.confirms = true;
  return watch;
};

t.test(
  'tasks are assigned only to connected workers, and as soon as a worker connects',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { reads: false }));

    await sim.wait(sim.submit(leader, { id: 'a' }));
    await sim.elapse(2000);
    t.equal(getTask(leader, 'a')?.status.state, 'pending');
    const reason = await sim.wait(sim.call(leader, 'explainTask', { params: { id: 'a' } }));
    t.match(reason, {
      unblock: [/Wait for the worker of node n1/],
      nodes: [{ nodeId: 'n1', fits: false, reasons: [{ code: 'nodeNotConnected' }] }],
    });

    connectWorker(leader, 'n1', session);
    await sim.until(() => getTask(leader, 'a')?.status.state === 'assigned', 'assigned', 100);
  },
);

const WAYS_TO_LOSE_NODE: Record<string, (sim: VirtualCluster) => Promise<unknown>> = {
  silence: (sim) =>
    sim.until(
      () => sim.leader.replica.state.nodes.get(nodeId('n1'))?.state === 'lost',
      'lost',
      20_000,
    ),
  restart: (sim) => sim.wait(sim.register(sim.leader, 'n1', { incarnation: 'i2', reads: false })),
  removed: (sim) => sim.wait(sim.call(sim.leader, 'removeNode', { params: { id: 'n1' } })),
};

t.test(
  'an attempt that never reached its worker does not count, however the node is lost',
  async (t) => {
    // Delivered means confirmed, or sent before the connection closed. Undelivered means sent on a
    // connection that stayed silent, or never sent.
    for (const [how, loseNode] of Object.entries(WAYS_TO_LOSE_NODE))
      for (const isDelivered of [false, true]) {
        const sim = await VirtualCluster.open();
        const { leader } = sim;
        const { session } = await sim.wait(sim.register(leader, 'n1', { reads: false }));
        const watch = connectWorker(leader, 'n1', session);
        await watch.next();

        await sim.wait(sim.submit(leader, { id: 'a', maxAttempts: 2 }));
        await sim.until(() => getTask(leader, 'a')?.status.state === 'assigned', 'assigned');
        t.match((await watch.next()).value, { type: 'change', start: [{ taskId: 'a' }] });
        // The previous message is confirmed, but not the one with the task.
        watch.received();
        if (isDelivered) watch.close();

        await loseNode(sim);

        t.match(
          getTask(leader, 'a')?.status,
          {
            state: 'pending',
            attempt: isDelivered ? 1 : 0,
            attempts: [{ outcome: isDelivered ? 'lost' : 'released' }],
          },
          `${how}, ${isDelivered ? 'delivered' : 'not delivered'}`,
        );
        sim.checkAll();
      }
  },
);

t.test(
  'a node with a connected worker cannot be taken by another worker, but its own worker can register again',
  async (t) => {
    const sim = await VirtualCluster.open();
    const { leader } = sim;

    // In an incarnation, the part before the dot identifies the worker, and the rest its start.
    const first = await sim.wait(sim.register(leader, 'n1', { incarnation: 'mine.1' }));

    t.equal(
      await sim.codeOf(sim.register(leader, 'n1', { incarnation: 'other.1' })),
      'nodeConflict',
    );

    const again = await sim.wait(sim.register(leader, 'n1', { incarnation: 'mine.2' }));
    t.ok(again.session > first.session);

    leader.replica.leadership?.watches.get(nodeId('n1'))?.close();
    const takeover = await sim.wait(sim.register(leader, 'n1', { incarnation: 'other.2' }));
    t.ok(takeover.session > again.session, 'it can be taken once its worker is gone');
  },
);

t.test('of two workers that register at once, the second waits for the first', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const register = (id: string, incarnation: string) =>
    sim.register(sim.leader, id, { incarnation, reads: false });
  const getError = (id: string, incarnation: string) =>
    sim.wait(register(id, incarnation).catch((error: unknown) => error));
  const mustWait = { code: 'nodeConflict', retryAfterMs: Number };

  const first = register('n1', 'first.1');
  t.match(await getError('n1', 'second.1'), mustWait, 'before the commit');
  await sim.wait(first);
  t.match(await getError('n1', 'second.1'), mustWait, 'before the first worker has connected');

  const { session } = await sim.wait(register('n1', 'first.2'));
  await connectWorker(sim.leader, 'n1', session).next();
  t.match(await getError('n1', 'second.1'), { code: 'nodeConflict', retryAfterMs: null });

  await sim.wait(register('n2', 'dies.1'));
  await t.resolves(sim.wait(register('n2', 'keyless')), 'a worker without a key does not wait');
  await sim.elapse(5000);
  await t.resolves(sim.wait(register('n2', 'second.1')), 'the first worker has never connected');
});

t.test('a worker that leaves is removed, but a draining node is remembered', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const { session } = await sim.wait(sim.register(leader, 'n1'));

  t.equal(
    await sim.codeOf(
      sim.call(leader, 'leaveNode', { params: { id: 'n1' }, body: { session: session + 1 } }),
    ),
    'sessionSuperseded',
  );

  await sim.wait(sim.call(leader, 'leaveNode', { params: { id: 'n1' }, body: { session } }));
  t.equal(leader.replica.state.nodes.size, 0);

  const second = await sim.wait(sim.register(leader, 'n2'));
  await sim.wait(sim.call(leader, 'drainNode', { params: { id: 'n2' } }));
  await sim.wait(
    sim.call(leader, 'leaveNode', { params: { id: 'n2' }, body: { session: second.session } }),
  );
  t.match(leader.replica.state.nodes.get(nodeId('n2')), { state: 'lost', draining: true });
});

t.test('a task whose handler no node has waits, and explain names the handler', async (t) => {
  const sim = await VirtualCluster.open();
  const { leader } = sim;
  const join = (id: string, handlers: string[], { programs = false, containers = false } = {}) =>
    sim.wait(
      sim.call(leader, 'registerNode', {
        body: {
          id,
          capabilities: { programs, containers, handlers },
          capacity: { cpuMillis: 0, memoryMiB: 0, slots: 10 },
          incarnation: 'i',
          held: [],
        },
      }),
    );

  // The only node can run none of the three tasks.
  const other = await join('other', ['crop']);
  connectWorker(leader, 'other', other.session);
  await sim.wait(sim.submit(leader, { id: 'a', run: { type: 'handler', name: 'resize' } }));
  await sim.wait(sim.submit(leader, { id: 'p', run: { type: 'exec', argv: ['true'] } }));
  await sim.wait(sim.submit(leader, { id: 'c', run: { type: 'container', image: 'alpine' } }));

  const explain = (id: string) => sim.wait(sim.call(leader, 'explainTask', { params: { id } }));
  t.match(await explain('a'), {
    summary: /No worker has the handler resize\./,
    unblock: ['Start a worker that has the handler resize.'],
    nodes: [{ nodeId: 'other', reasons: [{ code: 'handlerMissing' }] }],
  });
  t.match(await explain('p'), {
    unblock: [/--allow exec/],
    nodes: [{ reasons: [{ code: 'programsNotAllowed' }] }],
  });
  t.match(await explain('c'), {
    unblock: [/--allow container/],
    nodes: [{ reasons: [{ code: 'noContainers' }] }],
  });

  // A node with the handler joins, and leaves again.
  const able = await join('able', ['resize', 'crop']);
  connectWorker(leader, 'able', able.session);
  await sim.until(
    () => getTask(leader, 'a')?.status.nodeId === 'able',
    'the task goes to the node with the handler',
    1000,
  );

  await sim.wait(
    sim.call(leader, 'leaveNode', { params: { id: 'able' }, body: { session: able.session } }),
  );
  t.equal(getTask(leader, 'a')?.status.state, 'pending');
  t.match(await explain('a'), {
    summary: /No worker has the handler resize\./,
  });

  // Programs and containers each need their own capability.
  const programs = await join('programs', [], { programs: true });
  connectWorker(leader, 'programs', programs.session);
  await sim.until(
    () => getTask(leader, 'p')?.status.nodeId === 'programs',
    'programs go where they may run',
    1000,
  );
  t.equal(
    getTask(leader, 'c')?.status.state,
    'pending',
    'a node that runs programs does not thereby run containers',
  );

  const containers = await join('containers', [], { containers: true });
  connectWorker(leader, 'containers', containers.session);
  await sim.until(
    () => getTask(leader, 'c')?.status.nodeId === 'containers',
    'containers go where an engine answers',
    1000,
  );
  sim.checkAll();
});

t.test('a task with one attempt runs again only if it was never sent', async (t) => {
  for (const isSent of [false, true]) {
    const sim = await VirtualCluster.open();
    const { leader } = sim;
    const { session } = await sim.wait(sim.register(leader, 'n1', { reads: false }));
    const watch = connectWorker(leader, 'n1', session);
    await watch.next();
    await sim.wait(sim.submit(leader, { id: 'a', maxAttempts: 1 }));
    await sim.until(() => getTask(leader, 'a')?.status.state === 'assigned', 'assigned');

    if (isSent) await watch.next();
    await sim.elapse(15_000);

    t.match(await sim.wait(sim.call(leader, 'getTask', { params: { id: 'a' } })), {
      state: isSent ? 'failed' : 'pending',
      attempts: [{ outcome: isSent ? 'lost' : 'released' }],
    });
  }
});
