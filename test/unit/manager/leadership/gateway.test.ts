import { ANONYMOUS, type Caller } from '../../../../src/manager/api/access/roles.js';
import type { ApiHandlers } from '../../../../src/manager/api/api.js';
import {
  ANONYMOUS_PEER,
  type GatewayOptions,
  MAX_INVITED,
  WorkerGateway,
} from '../../../../src/manager/api/workers/gateway.js';
import { createInbox, createMessageBudget } from '../../../../src/manager/api/workers/inbox.js';
import { WorkerRequests } from '../../../../src/manager/api/workers/requests.js';
import { DEFAULT_LIMITS } from '../../../../src/manager/shared/config.js';
import { WorkQueue } from '../../../../src/manager/shared/work-queue.js';
import { QuorateError } from '../../../../src/protocol/errors.js';
import type { AssignmentUpdate } from '../../../../src/protocol/schemas/workers.js';
import type { LeaderInfo } from '../../../../src/protocol/worker-messages.js';
import t from '../../../exact-tap.js';
import { ManualClock, settle } from '../../../manual-clock.js';
import { memoryLogger } from '../process-helpers.js';

const HEARTBEAT: AssignmentUpdate = { type: 'heartbeat', term: 1, revision: 2 };

function setUp(handlers: object = {}, options: Partial<GatewayOptions> = {}) {
  const clock = new ManualClock();
  let leader: LeaderInfo = { term: 0, address: null, ready: false };
  let onChange = (): void => {};
  const leading = {
    set word(next: LeaderInfo) {
      leader = next;
      onChange();
    },
  };
  const logger = memoryLogger();
  const server = new WorkerGateway({
    handlers: handlers as ApiHandlers,
    work: new WorkQueue(clock),
    checkCluster: () => {},
    leader: () => leader,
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
  t.teardown(() => server.close());
  const connect = (visitor = ANONYMOUS_PEER) => {
    const received: Record<string, unknown>[] = [];
    const state = { closed: false, flushes: 0 };
    const line = server.accept(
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
          line.closed();
        },
      },
      visitor,
    );
    return {
      heard: received,
      state,
      say: (message: unknown) => line.onMessage(JSON.stringify(message)),
      line,
    };
  };
  return { clock, server, leading, connect, logger };
}

const register = {
  params: {},
  query: {},
  body: { id: 'n', capacity: { cpuMillis: 1, memoryMiB: 1, slots: 1 }, incarnation: 'i', held: [] },
};

const FLEET = 3 * MAX_INVITED;

t.test('the calls of a worker go first only while it rejoins, and keep their order', async (t) => {
  const { clock, leading, connect } = setUp({ watchAssignments: () => new Promise(() => {}) });
  leading.word = { term: 4, address: 'http://a:1', ready: true };
  await clock.advance(20);
  const { line, say } = connect();
  const work = new WorkQueue(clock);
  const jobs: (() => void)[] = [];
  const added = t.capture(work, 'add', (_class, run) => void jobs.push(run));
  const receive = createInbox(line, { send() {} }, work, createMessageBudget());
  const classify = (message: object = { stop: 9 }): unknown => {
    receive(Buffer.from(JSON.stringify(message)));
    return added()[0]?.args[0];
  };
  const runJobs = (): void => {
    for (const run of jobs.splice(0)) run();
  };

  t.equal(classify(), 'worker', 'a new worker must not overtake the reports of its predecessor');
  say({ hello: true, node: 'n' });
  t.equal(classify(), 'worker', 'an earlier message is still waiting');
  runJobs();

  const input = { params: { id: 'n' }, query: { session: 1 }, body: null };
  t.equal(classify({ id: 1, call: 'watchAssignments', input }), 'control');
  runJobs();
  t.equal(classify(), 'worker', 'the worker is back');
  t.equal(classify({ id: 2 ** 48, call: 'renewLeases' }), 'control', 'a renewal may overtake');
});

t.test('a new leader invites its workers a few at a time, over their open lines', async (t) => {
  let most = 0;
  const { clock, leading, connect } = setUp({ registerNode: async () => ({ session: 1 }) });
  const workers = Array.from({ length: FLEET }, connect);
  await clock.advance(200);
  t.ok(
    workers.every(({ heard: received }) => received.length === 0),
    'nothing has changed',
  );
  leading.word = { term: 4, address: 'http://a:1', ready: true };
  const invited = () => workers.filter(({ heard: received }) => received.length > 0);
  await clock.until(() => invited().length > 0, 'the first are invited', 100);
  const registered = new Set<unknown>();
  let rounds = 0;
  while (registered.size < workers.length) {
    const open = invited().filter((worker) => !registered.has(worker));
    most = Math.max(most, open.length);
    if (open.length === 0 || ++rounds > 1000) break;
    for (const worker of open) {
      registered.add(worker);
      worker.say({ id: 1, call: 'registerNode', input: register });
    }
    await settle();
  }
  t.equal(registered.size, FLEET, 'all were invited without a pause');
  t.ok(most <= MAX_INVITED, `${most} at once`);
  t.match(workers.at(-1)?.heard, [
    { leader: { term: 4, ready: true } },
    { id: 1, response: { session: 1 } },
  ]);

  // A busy worker does not delay the others.
  leading.word = { term: 5, address: 'http://a:1', ready: true };
  await clock.until(
    () => invited().filter(({ heard: received }) => received.length === 3).length === FLEET,
    'all are invited though none registers',
    30_000,
  );
});

t.test(
  'a worker that asks before its turn gets a response, and keeps its connection and its place in the queue',
  async (t) => {
    const { clock, leading, connect } = setUp({ registerNode: async () => ({ session: 1 }) });
    leading.word = { term: 4, address: 'http://a:1', ready: true };
    await clock.advance(100);
    const workers = Array.from({ length: MAX_INVITED + 36 }, () => connect());
    for (const { say } of workers) say({ hello: true });
    const reported = (ready: boolean) =>
      workers.filter(
        ({ heard: received }) =>
          received.length === 1 &&
          (received[0] as { readonly leader: LeaderInfo }).leader.ready === ready,
      );
    t.same([reported(true).length, reported(false).length], [MAX_INVITED, 36]);
    const [waiting] = reported(false);
    for (const { say } of reported(true)) say({ id: 1, call: 'registerNode', input: register });
    await settle();
    t.match(
      waiting?.heard,
      [{ leader: { ready: false } }, { leader: { ready: true } }],
      'its turn has come',
    );

    // A worker that registers without an invitation is told that the leader is ready.
    const late = connect();
    for (const { say } of Array.from({ length: MAX_INVITED }, () => connect()))
      say({ hello: true });
    late.say({ hello: true });
    late.say({ id: 1, call: 'registerNode', input: register });
    await settle();
    t.match(late.heard, [
      { leader: { ready: false } },
      { leader: { ready: true } },
      { id: 1, response: { session: 1 } },
    ]);
  },
);

t.test(
  'slow registrations do not let more workers in, and workers waiting for their turn count as alive',
  async (t) => {
    const responses: (() => void)[] = [];
    const waited: string[] = [];
    const registerNode = () =>
      new Promise((resolve) => responses.push(() => resolve({ session: 1 })));
    const { clock, leading, connect } = setUp(
      { registerNode },
      { onWaiting: (node) => waited.push(node) },
    );
    const workers = Array.from({ length: MAX_INVITED + 36 }, (_, at) => {
      const worker = connect();
      worker.say({ hello: true, node: `n${at}` });
      worker.heard.length = 0;
      return worker;
    });
    leading.word = { term: 4, address: 'http://a:1', ready: true };
    const invited = () => workers.filter(({ heard: received }) => received.length > 0);
    await clock.until(() => invited().length > 0, 'the first are invited', 100);
    for (const { say } of invited()) say({ id: 1, call: 'registerNode', input: register });
    await clock.advance(5000);
    t.equal(invited().length, MAX_INVITED);
    t.same(
      waited.slice(-36),
      workers.flatMap((worker, at) => (worker.heard.length === 0 ? [`n${at}`] : [])),
    );
    for (const response of responses) response();
    await settle();
    t.equal(invited().length, MAX_INVITED + 36);
    waited.length = 0;
    await clock.advance(1000);
    t.same(waited, []);
  },
);

t.test(
  'a line carries API calls; errors are answered, and only a malformed message closes the line',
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
    const { heard: received, say, state, line } = connect();
    say({ id: 1, call: 'getRegistration', input: { params: { id: 'n' } } });
    say({ id: 2, call: 'submitTasks', input: {} });
    say({ id: 3, call: 'registerNode', input: { params: {}, query: {}, body: { id: 'n' } } });
    say({
      id: 4,
      call: 'reportNode',
      input: { params: { id: 'n' }, body: { session: 1, items: [] } },
    });
    say({ hello: true });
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
    line.onMessage('{not json');
    t.ok(state.closed);
    const other = connect();
    other.say({ heartbeat: { nodeId: 'n' } });
    t.ok(other.state.closed);
  },
);

t.test('a worker that is no longer authorized is told so, and its line is closed', async (t) => {
  const { connect } = setUp({ registerNode: async () => ({ session: 1 }) });
  let rejection: QuorateError | null = null;
  const admit = (): Caller => {
    if (rejection !== null) throw rejection;
    return ANONYMOUS;
  };
  const { heard: received, say, state } = connect({ caller: ANONYMOUS, admit });
  say({ id: 1, call: 'registerNode', input: register });
  await settle();
  rejection = new QuorateError('noLeader', 'nobody can tell');
  say({ id: 2, call: 'registerNode', input: register });
  await settle();
  t.notOk(state.closed);
  rejection = new QuorateError('certificateUntrusted', 'the authority was dropped');
  say({ id: 3, call: 'registerNode', input: register });
  await settle();
  t.match(received, [
    { id: 1, response: { session: 1 } },
    { id: 2, problem: { code: 'noLeader' } },
    { id: 3, problem: { code: 'certificateUntrusted' } },
  ]);
  t.ok(state.closed);
});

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
    ours.say({ hello: true, cluster: { id: 'c', timeline: '2.x' } });
    ours.say({ hello: true, cluster: 'c' });
    other.say({ hello: true, cluster: { id: 'd', timeline: '1.y' } });
    t.same(seen, [
      { id: 'c', timeline: '2.x' },
      { id: 'd', timeline: '1.y' },
    ]);
    t.match(
      [ours, other].map(({ state, heard: received }) => [state.closed, received.length]),
      [
        [false, 2],
        [true, 0],
      ],
    );
  },
);

t.test(
  'streams: the leader serves them, a follower relays them, and a worker ends one by no longer reading',
  async (t) => {
    let signal: AbortSignal | null = null;
    async function* endless(): AsyncGenerator<AssignmentUpdate> {
      for (let at = 0; at < 3; at += 1) yield HEARTBEAT;
    }
    const relayed: unknown[] = [];
    const { connect, leading } = setUp(
      {
        watchAssignments: async (_input: unknown, context: { signal: AbortSignal }) => {
          signal = context.signal;
          return endless();
        },
      },
      {
        relay: async (input) => {
          relayed.push(input);
          return endless();
        },
      },
    );
    leading.word = { term: 1, address: 'http://a:1', ready: true };
    const watch = {
      id: 9,
      call: 'watchAssignments',
      input: { params: { id: 'n' }, query: { session: 3 }, body: null },
    };
    const first = connect();
    first.say(watch);
    await settle();
    t.same(first.heard, [
      { id: 9, response: null },
      { id: 9, update: HEARTBEAT },
      { id: 9, update: HEARTBEAT },
      { id: 9, update: HEARTBEAT },
      { id: 9, end: true },
    ]);
    t.same(relayed, []);
    first.say(watch);
    first.say({ stop: 9 });
    await settle();
    t.ok((signal as AbortSignal | null)?.aborted);
    leading.word = { term: 1, address: 'http://b:1', ready: false };
    const second = connect();
    second.say(watch);
    await settle();
    t.equal(relayed.length, 1);
    t.same(second.heard.at(-1), { id: 9, end: true });
  },
);

t.test(
  'an assignment is sent at once, or with the response to the report that caused it',
  async (t) => {
    let give: (line: AssignmentUpdate) => void = () => {};
    let response: (verdicts: object) => void = () => {};
    async function* stream() {
      for (;;)
        yield await new Promise<AssignmentUpdate>((resolve) => {
          give = resolve;
        });
    }
    const reportNode = () =>
      new Promise((resolve) => {
        response = resolve;
      });
    const { connect } = setUp({ watchAssignments: async () => stream(), reportNode });
    const { heard: received, state, say } = connect();
    say({ id: 1, call: 'watchAssignments', input: { params: { id: 'n' }, query: { session: 1 } } });
    await settle();
    give(HEARTBEAT);
    await settle();
    t.match([received.length, state.flushes], [2, 1]);
    say({
      id: 2,
      call: 'reportNode',
      input: { params: { id: 'n' }, body: { session: 1, items: [] } },
    });
    await settle();
    give(HEARTBEAT);
    await settle();
    t.match([received.length, state.flushes], [3, 1], 'the response is due');
    response({});
    await settle();
    give(HEARTBEAT);
    await settle();
    t.match([received.length, state.flushes], [5, 2]);
  },
);

t.test('a heartbeat confirms received messages, but never more than were sent', async (t) => {
  let received = 0;
  async function* three(): AsyncGenerator<AssignmentUpdate> {
    for (let at = 0; at < 3; at += 1) yield HEARTBEAT;
  }
  const { connect, leading } = setUp({
    watchAssignments: async () => Object.assign(three(), { received: () => (received += 1) }),
  });
  leading.word = { term: 1, address: 'http://a:1', ready: true };
  const { say } = connect();
  say({
    id: 1,
    call: 'watchAssignments',
    input: { params: { id: 'n' }, query: { session: 3 }, body: null },
  });
  await settle();
  for (const [ack, expected] of [
    [0, 0],
    [2, 2],
    [2, 2],
    [9, 3],
  ]) {
    say({ heartbeat: { nodeId: 'n', session: 3, blockedMs: 0 }, ack });
    t.equal(received, expected);
  }
});

t.test('heartbeats from many lines are forwarded in one call', async (t) => {
  const calls: (readonly unknown[])[] = [];
  const { clock, connect } = setUp({}, { onHeartbeats: (heartbeats) => calls.push(heartbeats) });
  for (let session = 1; session <= 50; session += 1)
    connect().say({ heartbeat: { nodeId: `n${session}`, session, blockedMs: 0 } });
  await clock.advance(1000);
  t.equal(calls.length, 1);
  t.equal(calls[0]?.length, 50);
});

t.test('only the latest heartbeat of a connection is forwarded', async (t) => {
  const calls: (readonly unknown[])[] = [];
  const { clock, connect } = setUp({}, { onHeartbeats: (heartbeats) => calls.push(heartbeats) });
  const { say } = connect();
  const other = { nodeId: 'n', session: 2, blockedMs: 0 };
  connect().say({ heartbeat: other });
  for (const blockedMs of [1, 2, 3]) say({ heartbeat: { nodeId: 'n', session: 1, blockedMs } });
  await clock.advance(1000);
  t.strictSame(calls, [[other, { nodeId: 'n', session: 1, blockedMs: 3 }]]);
});
