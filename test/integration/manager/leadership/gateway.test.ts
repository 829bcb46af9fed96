/**
 * `WorkerGateway`, the manager's end of its workers' connections, with fake handlers and sockets.
 * After an election, the gateway invites a few workers at a time to register, by telling them that
 * the leader is ready.
 */

import type { ApiHandlers } from '../../../../src/manager/api/api.ts';
import {
  ANONYMOUS_PEER,
  type GatewayOptions,
  MAX_INVITED,
  WorkerGateway,
} from '../../../../src/manager/api/workers/gateway.ts';
import { createInbox, createMessageBudget } from '../../../../src/manager/api/workers/inbox.ts';
import { WorkerRequests } from '../../../../src/manager/api/workers/requests.ts';
import { WorkQueue } from '../../../../src/manager/overload/work-queue.ts';
import { DEFAULT_LIMITS } from '../../../../src/manager/shared/config.ts';
import { ANONYMOUS, type Caller } from '../../../../src/manager/shared/roles.ts';
import { QuorateError } from '../../../../src/protocol/errors.ts';
import type { AssignmentUpdate } from '../../../../src/protocol/schemas/workers.ts';
import type { LeaderInfo } from '../../../../src/protocol/worker-messages.ts';
import t from '../../../support/exact-tap.ts';
import { memoryLogger } from '../../../support/manager/process-helpers.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';

const HEARTBEAT: AssignmentUpdate = { type: 'heartbeat', term: 1, revision: 2 };

function setUp(handlers: object = {}, options: Partial<GatewayOptions> = {}) {
  const clock = new ManualClock();
  let leader: LeaderInfo = { term: 0, address: null, ready: false };
  let onChange = (): void => {};
  const setLeader = (next: LeaderInfo): void => {
    leader = next;
    onChange();
  };

  const logger = memoryLogger();
  const gateway = new WorkerGateway({
    handlers: handlers as ApiHandlers,
    work: new WorkQueue(clock),
    checkCluster: () => {},
    leader: () => leader,
    managers: () => [],
    onLeaderChange: (listener) => {
      onChange = listener;
    },
    onWaiting: () => {},
    onHeartbeats: () => {},
    relay: async () => {
      throw new QuorateError('noLeader', 'nobody');
    },
    workerRequests: new WorkerRequests(clock),
    limits: DEFAULT_LIMITS,
    clock,
    logger,
    ...options,
  });
  t.teardown(() => gateway.close());

  /** Connects a worker. The test can `send` its messages, and look at what it has `received`. */
  const connect = (peer = ANONYMOUS_PEER) => {
    const received: Record<string, unknown>[] = [];
    const state = { closed: false, flushes: 0 };
    const connection = gateway.accept(
      {
        send: (text, written) => {
          received.push(JSON.parse(text) as Record<string, unknown>);
          written?.();
        },
        flush: () => {
          state.flushes += 1;
        },
        close: () => {
          state.closed = true;
          connection.closed();
        },
      },
      peer,
    );
    return {
      received,
      state,
      send: (message: unknown) => connection.onMessage(JSON.stringify(message)),
      connection,
    };
  };

  return { clock, gateway, setLeader, connect, logger };
}

const REGISTRATION = {
  params: {},
  query: {},
  body: { id: 'n', capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 }, incarnation: 'i', held: [] },
};

const FLEET_SIZE = 3 * MAX_INVITED;
/** The workers beyond `MAX_INVITED`, which must wait for their turn. */
const UNINVITED = 36;

t.test('the calls of a worker go first only while it rejoins, and keep their order', async (t) => {
  const { clock, setLeader, connect } = setUp({ watchAssignments: () => new Promise(() => {}) });
  setLeader({ term: 4, address: 'http://a:1', ready: true });
  await clock.advance(20);
  const { connection, send } = connect();

  const work = new WorkQueue(clock);
  const jobs: (() => void)[] = [];
  const added = t.capture(work, 'add', (_class, run) => void jobs.push(run));
  const receive = createInbox(connection, { send() {} }, work, createMessageBudget());
  /** Receives a message, and returns the class of work under which the inbox has queued it. */
  const classify = (message: object = { stop: 9 }): unknown => {
    receive(Buffer.from(JSON.stringify(message)));
    return added()[0]?.args[0];
  };
  const runJobs = (): void => {
    for (const run of jobs.splice(0)) run();
  };

  // The class `control` runs before `worker`. A worker is rejoining from the hello that names its
  // node until it watches its assignments. The default message stands for any ordinary message.
  t.equal(classify(), 'worker', 'a new worker must not overtake the reports of its predecessor');
  send({ hello: true, node: 'n' });
  t.equal(classify(), 'worker', 'an earlier message is still waiting');
  runJobs();

  const input = { params: { id: 'n' }, query: { session: 1 }, body: null };
  t.equal(classify({ id: 1, call: 'watchAssignments', input }), 'control');
  runJobs();
  t.equal(classify(), 'worker', 'the worker is back');
  t.equal(classify({ id: 2 ** 48, call: 'renewLeases' }), 'control', 'a renewal may overtake');
});

t.test(
  'a new leader invites its workers a few at a time, over their open connections',
  async (t) => {
    let mostAtOnce = 0;
    const { clock, setLeader, connect } = setUp({ registerNode: async () => ({ session: 1 }) });
    const workers = Array.from({ length: FLEET_SIZE }, connect);
    await clock.advance(200);
    t.ok(
      workers.every(({ received }) => received.length === 0),
      'nothing has changed',
    );

    setLeader({ term: 4, address: 'http://a:1', ready: true });
    const invited = () => workers.filter(({ received }) => received.length > 0);
    await clock.until(() => invited().length > 0, 'the first are invited', 100);

    // In each round, all invited workers register, which makes room for the next invitations.
    const registered = new Set<unknown>();
    let rounds = 0;
    while (registered.size < workers.length) {
      const open = invited().filter((worker) => !registered.has(worker));
      mostAtOnce = Math.max(mostAtOnce, open.length);
      rounds += 1;
      if (open.length === 0 || rounds > 1000) break;
      for (const worker of open) {
        registered.add(worker);
        worker.send({ id: 1, call: 'registerNode', input: REGISTRATION });
      }
      await settle();
    }

    t.equal(registered.size, FLEET_SIZE, 'all were invited without a pause');
    t.ok(mostAtOnce <= MAX_INVITED, `${mostAtOnce} at once`);
    t.match(workers.at(-1)?.received, [
      { leader: { term: 4, ready: true } },
      { id: 1, response: { session: 1 } },
    ]);

    // A busy worker does not delay the others. Each worker's third message is the new invitation.
    setLeader({ term: 5, address: 'http://a:1', ready: true });
    await clock.until(
      () => invited().filter(({ received }) => received.length === 3).length === FLEET_SIZE,
      'all are invited though none registers',
      30_000,
    );
  },
);

t.test(
  'a worker that asks before its turn gets a response, and keeps its connection and its place in the queue',
  async (t) => {
    const { clock, setLeader, connect } = setUp({ registerNode: async () => ({ session: 1 }) });
    setLeader({ term: 4, address: 'http://a:1', ready: true });
    await clock.advance(100);

    const workers = Array.from({ length: MAX_INVITED + UNINVITED }, () => connect());
    for (const { send } of workers) send({ hello: true });
    const listToldReady = (ready: boolean) =>
      workers.filter(
        ({ received }) =>
          received.length === 1 &&
          (received[0] as { readonly leader: LeaderInfo }).leader.ready === ready,
      );
    t.same([listToldReady(true).length, listToldReady(false).length], [MAX_INVITED, UNINVITED]);

    const [waiting] = listToldReady(false);
    for (const { send } of listToldReady(true))
      send({ id: 1, call: 'registerNode', input: REGISTRATION });
    await settle();
    t.match(
      waiting?.received,
      [{ leader: { ready: false } }, { leader: { ready: true } }],
      'its turn has come',
    );

    // A worker that registers without an invitation is told that the leader is ready.
    const late = connect();
    for (const { send } of Array.from({ length: MAX_INVITED }, () => connect()))
      send({ hello: true });
    late.send({ hello: true });
    late.send({ id: 1, call: 'registerNode', input: REGISTRATION });
    await settle();
    t.match(late.received, [
      { leader: { ready: false } },
      { leader: { ready: true } },
      { id: 1, response: { session: 1 } },
    ]);
  },
);

t.test(
  'slow registrations do not let more workers in, and workers waiting for their turn count as alive',
  async (t) => {
    const responders: (() => void)[] = [];
    const waited: string[] = [];
    const registerNode = () =>
      new Promise((resolve) => responders.push(() => resolve({ session: 1 })));
    const { clock, setLeader, connect } = setUp(
      { registerNode },
      { onWaiting: (node) => waited.push(node) },
    );
    const workers = Array.from({ length: MAX_INVITED + UNINVITED }, (_, index) => {
      const worker = connect();
      worker.send({ hello: true, node: `n${index}` });
      worker.received.length = 0;
      return worker;
    });

    setLeader({ term: 4, address: 'http://a:1', ready: true });
    const invited = () => workers.filter(({ received }) => received.length > 0);
    await clock.until(() => invited().length > 0, 'the first are invited', 100);

    for (const { send } of invited()) send({ id: 1, call: 'registerNode', input: REGISTRATION });
    await clock.advance(5000);
    t.equal(invited().length, MAX_INVITED);
    t.same(
      waited.slice(-UNINVITED),
      workers.flatMap((worker, index) => (worker.received.length === 0 ? [`n${index}`] : [])),
    );

    for (const respond of responders) respond();
    await settle();
    t.equal(invited().length, MAX_INVITED + UNINVITED);

    waited.length = 0;
    await clock.advance(1000);
    t.same(waited, []);
  },
);

t.test(
  'a connection carries API calls; errors are answered, and only a malformed message closes the connection',
  async (t) => {
    const seen: unknown[] = [];
    const { connect, logger } = setUp({
      getRegistration: async (input: unknown) => {
        seen.push(input);
        throw new QuorateError('nodeNotFound', 'there is no node n');
      },
      reportNode: async () => {
        throw new Error('a bug');
      },
    });
    const { received, send, state, connection } = connect();

    send({ id: 1, call: 'getRegistration', input: { params: { id: 'n' } } });
    send({ id: 2, call: 'submitTasks', input: {} });
    send({ id: 3, call: 'registerNode', input: { params: {}, query: {}, body: { id: 'n' } } });
    send({
      id: 4,
      call: 'reportNode',
      input: { params: { id: 'n' }, body: { session: 1, items: [] } },
    });
    send({ hello: true });
    await settle();

    const problems = Object.fromEntries(
      received
        .filter(({ id }) => id !== undefined)
        .map(({ id, problem }) => [id, (problem as { code: string }).code]),
    );
    t.same(problems, {
      1: 'nodeNotFound',
      2: 'invalidRequest',
      3: 'invalidRequest',
      4: 'internal',
    });
    t.match(
      received.find(({ leader }) => leader !== undefined),
      { leader: { term: 0, address: null, ready: false } },
    );
    t.match(logger.lines, [{ level: 'error', message: /reportNode failed: a bug/ }]);
    t.notOk(state.closed);

    connection.onMessage('{not json');
    t.ok(state.closed);

    const other = connect();
    other.send({ heartbeat: { nodeId: 'n' } });
    t.ok(other.state.closed);
  },
);

t.test(
  'a worker that is no longer authorized is told so, and its connection is closed',
  async (t) => {
    const { connect } = setUp({ registerNode: async () => ({ session: 1 }) });
    let rejection: QuorateError | null = null;
    const admit = (): Caller => {
      if (rejection !== null) throw rejection;
      return ANONYMOUS;
    };
    const { received, send, state } = connect({ caller: ANONYMOUS, admit });

    send({ id: 1, call: 'registerNode', input: REGISTRATION });
    await settle();

    rejection = new QuorateError('noLeader', 'nobody can tell');
    send({ id: 2, call: 'registerNode', input: REGISTRATION });
    await settle();
    t.notOk(state.closed);

    rejection = new QuorateError('certificateUntrusted', 'the authority was dropped');
    send({ id: 3, call: 'registerNode', input: REGISTRATION });
    await settle();
    t.match(received, [
      { id: 1, response: { session: 1 } },
      { id: 2, problem: { code: 'noLeader' } },
      { id: 3, problem: { code: 'certificateUntrusted' } },
    ]);
    t.ok(state.closed);
  },
);

t.test(
  'a worker of another cluster is not served, and the cluster that it names is passed on',
  async (t) => {
    const seen: unknown[] = [];
    const { connect } = setUp(
      {},
      {
        checkCluster: (cluster) => {
          seen.push(cluster);
          if (cluster.id !== 'c') throw new QuorateError('wrongCluster', 'this is cluster c');
        },
      },
    );
    const [ours, other] = [connect(), connect()];

    ours.send({ hello: true, cluster: { id: 'c', timeline: '2.x' } });

    // A malformed `cluster` is ignored.
    ours.send({ hello: true, cluster: 'c' });
    other.send({ hello: true, cluster: { id: 'd', timeline: '1.y' } });

    t.same(seen, [
      { id: 'c', timeline: '2.x' },
      { id: 'd', timeline: '1.y' },
    ]);
    t.match(
      [ours, other].map(({ state, received }) => [state.closed, received.length]),
      [
        [false, 2],
        [true, 1],
      ],
    );
    t.same(other.received, [{ wrongCluster: 'this is cluster c' }]);
  },
);

t.test(
  'streams: the leader serves them, a follower relays them, and a worker ends one by no longer reading',
  async (t) => {
    let signal: AbortSignal | null = null;
    async function* threeHeartbeats(): AsyncGenerator<AssignmentUpdate> {
      for (let index = 0; index < 3; index += 1) yield HEARTBEAT;
    }
    const relayed: unknown[] = [];
    const { connect, setLeader } = setUp(
      {
        watchAssignments: async (_input: unknown, context: { signal: AbortSignal }) => {
          signal = context.signal;
          return threeHeartbeats();
        },
      },
      {
        relay: async (input) => {
          relayed.push(input);
          return threeHeartbeats();
        },
      },
    );
    setLeader({ term: 1, address: 'http://a:1', ready: true });
    const watch = {
      id: 9,
      call: 'watchAssignments',
      input: { params: { id: 'n' }, query: { session: 3 }, body: null },
    };

    // The leader serves the stream itself.
    const first = connect();
    first.send(watch);
    await settle();
    t.same(first.received, [
      { id: 9, response: null },
      { id: 9, update: HEARTBEAT },
      { id: 9, update: HEARTBEAT },
      { id: 9, update: HEARTBEAT },
      { id: 9, end: true },
    ]);
    t.same(relayed, []);

    // The worker stops the stream with the id 9.
    first.send(watch);
    first.send({ stop: 9 });
    await settle();
    t.ok((signal as AbortSignal | null)?.aborted);

    // Another manager leads now.
    setLeader({ term: 1, address: 'http://b:1', ready: false });
    const second = connect();
    second.send(watch);
    await settle();
    t.equal(relayed.length, 1);
    t.same(second.received.at(-1), { id: 9, end: true });
  },
);

t.test(
  'an assignment is sent at once, or with the response to the report that caused it',
  async (t) => {
    let pushUpdate: (update: AssignmentUpdate) => void = () => {};
    let respond: (verdicts: object) => void = () => {};
    async function* stream() {
      for (;;)
        yield await new Promise<AssignmentUpdate>((resolve) => {
          pushUpdate = resolve;
        });
    }
    const reportNode = () =>
      new Promise((resolve) => {
        respond = resolve;
      });

    const { connect } = setUp({ watchAssignments: async () => stream(), reportNode });
    const { received, state, send } = connect();
    send({
      id: 1,
      call: 'watchAssignments',
      input: { params: { id: 'n' }, query: { session: 1 } },
    });
    await settle();

    // The update follows the response to the watch, and is flushed at once.
    pushUpdate(HEARTBEAT);
    await settle();
    t.match([received.length, state.flushes], [2, 1]);

    // While a report awaits its response, an update is written, but not flushed.
    send({
      id: 2,
      call: 'reportNode',
      input: { params: { id: 'n' }, body: { session: 1, items: [] } },
    });
    await settle();
    pushUpdate(HEARTBEAT);
    await settle();
    t.match([received.length, state.flushes], [3, 1], 'the response is due');

    // After that response, updates are flushed again.
    respond({});
    await settle();
    pushUpdate(HEARTBEAT);
    await settle();
    t.match([received.length, state.flushes], [5, 2]);
  },
);

t.test('a heartbeat confirms received messages, but never more than were sent', async (t) => {
  let received = 0;
  async function* threeHeartbeats(): AsyncGenerator<AssignmentUpdate> {
    for (let index = 0; index < 3; index += 1) yield HEARTBEAT;
  }
  const { connect, setLeader } = setUp({
    watchAssignments: async () =>
      Object.assign(threeHeartbeats(), { received: () => (received += 1) }),
  });
  setLeader({ term: 1, address: 'http://a:1', ready: true });
  const { send } = connect();
  send({
    id: 1,
    call: 'watchAssignments',
    input: { params: { id: 'n' }, query: { session: 3 }, body: null },
  });
  await settle();

  // `ack` is the total number of updates that the worker claims to have received. Three were sent.
  for (const [ack, expected] of [
    [0, 0],
    [2, 2],
    [2, 2],
    [9, 3],
  ]) {
    send({ heartbeat: { nodeId: 'n', session: 3, blockedMs: 0 }, ack });
    t.equal(received, expected);
  }
});

t.test('heartbeats from many connections are forwarded in one call', async (t) => {
  const calls: (readonly unknown[])[] = [];
  const { clock, connect } = setUp({}, { onHeartbeats: (heartbeats) => calls.push(heartbeats) });

  for (let session = 1; session <= 50; session += 1)
    connect().send({ heartbeat: { nodeId: `n${session}`, session, blockedMs: 0 } });
  await clock.advance(1000);

  t.equal(calls.length, 1);
  t.equal(calls[0]?.length, 50);
});

t.test('only the latest heartbeat of a connection is forwarded', async (t) => {
  const calls: (readonly unknown[])[] = [];
  const { clock, connect } = setUp({}, { onHeartbeats: (heartbeats) => calls.push(heartbeats) });
  const { send } = connect();
  const other = { nodeId: 'n', session: 2, blockedMs: 0 };

  connect().send({ heartbeat: other });
  for (const blockedMs of [1, 2, 3]) send({ heartbeat: { nodeId: 'n', session: 1, blockedMs } });
  await clock.advance(1000);

  t.strictSame(calls, [[other, { nodeId: 'n', session: 1, blockedMs: 3 }]]);
});
