/**
 * A worker keeps a connection to every manager, and sends its calls to one of them, the "target".
 * The managers announce who leads, and the leader invites the worker with `ready: true`.
 *
 * A follower can relay calls to a leader that the worker cannot reach (a *detour*). The worker
 * sends `hello` to ask a manager who leads, and the event `broken` says that a call has failed.
 * `settle` lets the fake sockets open.
 */

import { OLDEST_PEER_VERSION } from '../../../../src/model/versions.ts';
import type {
  FromWorker,
  LeaderInfo,
  SocketEvents,
} from '../../../../src/protocol/worker-messages.ts';
import { ManagerConnections } from '../../../../src/worker/connection/manager-connections.ts';
import type { ConnectionEvent } from '../../../../src/worker/connection/messages.ts';
import t from '../../../support/exact-tap.ts';
import { ManualClock, settle } from '../../../support/manual-clock.ts';
import { seededRandom } from '../../../support/seeded-random.ts';

const A = 'http://a:1';
const B = 'http://b:1';
const C = 'http://c:1';

interface FakeSocket {
  readonly address: string;
  readonly sent: FromWorker[];
  readonly events: SocketEvents;
  readonly cluster: string | null;
  closed: boolean;
}

/**
 * Connects to fake managers. A `refused` manager closes each socket, and a `slow` one never opens
 * it.
 */
function setUp(
  addresses: readonly string[] = [A, B, C],
  { refused = new Set<string>(), slow = new Set<string>() } = {},
) {
  const clock = new ManualClock();
  const sockets: FakeSocket[] = [];
  const emitted: ConnectionEvent[] = [];
  let blockedMs = 0;
  const connections = new ManagerConnections({
    clock,
    random: seededRandom(1),
    emit: (event) => emitted.push(event),
    blockedMs: () => blockedMs,
    dial: (address, events, cluster) => {
      const opened: FakeSocket = { address, sent: [], events, cluster, closed: false };
      sockets.push(opened);
      const close = (reason: string): void => {
        if (opened.closed) return;
        opened.closed = true;
        setImmediate(() => events.onClosed(reason));
      };
      if (refused.has(address)) close('connection refused');
      else if (!slow.has(address)) setImmediate(() => events.onOpen());
      return {
        send: (text) => opened.sent.push(JSON.parse(text) as FromWorker),
        close: () => close('closed'),
      };
    },
  });
  connections.handle({ type: 'addManagers', addresses, cluster: null });

  const socketTo = (address: string): FakeSocket =>
    sockets.filter((opened) => opened.address === address && !opened.closed).at(-1) as FakeSocket;
  return {
    clock,
    connections,
    emitted,
    sockets,
    socketTo,
    /** The manager at `address` tells the worker who leads. */
    announce: (address: string, event: LeaderInfo) =>
      socketTo(address).events.onText(
        JSON.stringify({ leader: event, release: OLDEST_PEER_VERSION.release }),
      ),
    target: () => emitted.filter((event) => event.type === 'target').at(-1)?.address ?? null,
    /** Sends a call to a manager. With `stream`, updates may follow its response. */
    send: (address: string, id: number, options: { timeoutMs: number; stream: boolean }) =>
      connections.handle({ type: 'send', address, id, text: `{"id":${id}}`, ...options }),
    blockMainLoop: (ms: number) => {
      blockedMs = ms;
    },
  };
}

t.test(
  'a failover opens no connection: the new leader is reached over the existing connection',
  async (t) => {
    const { sockets, socketTo, announce, target } = setUp();
    await settle();
    t.same(
      sockets.map(({ address }) => address).sort(),
      [A, B, C],
      'there is a connection to every manager before there is a leader',
    );
    t.same(socketTo(A).sent, [{ hello: true, readsZstd: true }]);

    announce(B, { term: 1, address: A, ready: false });
    t.equal(target(), null, 'a follower names the leader, which has not invited this worker yet');

    announce(A, { term: 1, address: A, ready: true });
    t.equal(target(), A);

    socketTo(A).events.onClosed('reset');
    t.equal(target(), null);

    announce(C, { term: 2, address: B, ready: false });
    t.equal(target(), null);
    announce(B, { term: 2, address: B, ready: true });
    t.equal(target(), B);
    t.equal(
      sockets.filter(({ address }) => address === B).length,
      1,
      'no new connection was opened',
    );
  },
);

t.test(
  'a manager that is slow to open a connection is given more time with each try',
  async (t) => {
    const { clock, sockets } = setUp([A], { slow: new Set([A]) });
    const triedMs: number[] = [];
    const tookMs: number[] = [];

    for (let tries = 1; tries <= 5; tries += 1) {
      await clock.until(() => sockets.length === tries, `try ${tries}`, 10_000);
      triedMs.push(clock.nowMs());
      await clock.until(
        () => sockets[tries - 1]?.closed === true,
        `the end of try ${tries}`,
        20_000,
      );
      tookMs.push(Math.round((clock.nowMs() - (triedMs.at(-1) as number)) / 1000) * 1000);
    }
    t.same(tookMs, [2000, 4000, 8000, 16_000, 16_000]);
  },
);

t.test(
  'the worker tells every manager its cluster, including a manager that restarts',
  async (t) => {
    const { clock, connections, socketTo, sockets } = setUp([A, B]);
    await settle();

    const cluster = { id: 'c', timeline: '2.new' };
    connections.handle({ type: 'addManagers', addresses: [C], cluster });
    connections.handle({ type: 'addManagers', addresses: [C], cluster });
    await settle();
    t.same(socketTo(A).sent, [
      { hello: true, readsZstd: true },
      { hello: true, readsZstd: true, cluster },
    ]);
    t.same(socketTo(C).sent, [{ hello: true, readsZstd: true, cluster }]);

    socketTo(B).events.onClosed('reset');
    await clock.until(
      () => sockets.filter(({ address }) => address === B).length === 2,
      'another connection',
      10_000,
    );
    await settle();
    t.same(socketTo(B).sent, [{ hello: true, readsZstd: true, cluster }]);
    t.equal(
      socketTo(B).cluster,
      'c',
      'even before the connection opens, because an empty manager accepts no connection',
    );
  },
);

t.test('the worker does not use a deposed manager that still claims to lead', async (t) => {
  const { announce, target } = setUp();
  await settle();

  announce(A, { term: 3, address: A, ready: true });
  announce(B, { term: 4, address: B, ready: true });
  announce(A, { term: 3, address: A, ready: true });
  t.equal(target(), B);
});

t.test('a worker that cannot reach the leader goes through a manager that can', async (t) => {
  const { clock, announce, target, socketTo } = setUp([A, B], { refused: new Set([A]) });
  await settle();
  announce(B, { term: 1, address: A, ready: false });
  await clock.advance(500);
  t.equal(target(), null, 'first the leader itself is tried');

  // After 1.5 s, the worker sends the follower a second `hello`.
  await clock.until(() => socketTo(B).sent.length === 2, 'the follower is asked again', 1600);
  t.equal(target(), null, 'an old answer is not enough: the leader may be dead');

  announce(B, { term: 1, address: A, ready: false });
  t.equal(target(), B);
});

t.test(
  "the leader's invitation ends calls to a silent old leader and over a detour, but not to the leader's other address",
  async (t) => {
    const cases: [what: string, announcement: LeaderInfo, ended: boolean][] = [
      ['an old leader', { term: 1, address: A, ready: true }, true],
      ['a detour', { term: 2, address: B, ready: false }, true],
      ['another address of the leader', { term: 2, address: B, ready: true }, false],
      ['a manager in a newer term', { term: 3, address: null, ready: false }, false],
    ];

    for (const [what, event, ended] of cases) {
      const { send, announce, emitted, socketTo } = setUp();
      const broken = () => emitted.some(({ type }) => type === 'broken');
      await settle();
      announce(A, event);
      send(A, 1, { timeoutMs: 6000, stream: true });

      announce(B, { term: 2, address: B, ready: false });
      t.notOk(broken(), `${what}: the stream stays until the invitation`);

      announce(B, { term: 2, address: B, ready: true });
      t.same(
        [broken(), socketTo(A).sent.some((message) => 'stop' in message)],
        [ended, ended],
        what,
      );
    }
  },
);

t.test('a relay ends when its manager reports a new term', async (t) => {
  const { send, announce, emitted } = setUp([B], { refused: new Set([A, C]) });
  const broken = () => emitted.some(({ type }) => type === 'broken');
  await settle();
  announce(B, { term: 1, address: A, ready: false });
  send(B, 1, { timeoutMs: 6000, stream: true });

  announce(B, { term: 1, address: A, ready: false });
  t.notOk(broken());

  announce(B, { term: 2, address: C, ready: false });
  t.ok(broken());
});

t.test(
  'a dead follower is dialled rarely, and at once when it is named as the leader',
  async (t) => {
    const dead = new Set([A]);
    const { clock, sockets, announce, target } = setUp([A, B], { refused: dead });
    const dials = () => sockets.filter(({ address }) => address === A).length;
    const elapse = async (seconds: number): Promise<void> => {
      for (let second = 0; second < seconds; second += 1) {
        announce(B, { term: 1, address: B, ready: true });
        await clock.advance(1000);
      }
    };

    await settle();
    await elapse(3);
    t.equal(dials(), 1);

    // While another manager is connected, the pause between two dials is up to 8 s.
    await elapse(5);
    t.equal(dials(), 2);

    dead.clear();
    announce(B, { term: 2, address: A, ready: false });
    t.equal(dials(), 3);
    t.equal(target(), null, 'no detour, although the connection has been closed for seconds');
  },
);

t.test(
  'heartbeats are sent even when the main loop is blocked, and report for how long',
  async (t) => {
    const { clock, connections, socketTo, announce, emitted, send, blockMainLoop } = setUp([A]);
    await settle();
    announce(A, { term: 1, address: A, ready: true });
    connections.handle({
      type: 'heartbeat',
      config: { address: A, nodeId: 'n1', session: 7, intervalMs: 1000, silenceMs: 6000 },
    });

    const heartbeats = () => socketTo(A).sent.filter((message) => 'heartbeat' in message);
    await clock.advance(1000);
    t.same(heartbeats(), [{ heartbeat: { nodeId: 'n1', session: 7, blockedMs: 0 }, ack: 0 }]);

    blockMainLoop(8000);
    await clock.advance(1000);
    t.same(heartbeats().at(-1), {
      heartbeat: { nodeId: 'n1', session: 7, blockedMs: 8000 },
      ack: 0,
    });

    connections.handle({ type: 'heartbeat', config: null });
    await clock.advance(3000);
    t.equal(heartbeats().length, 2);

    // If the manager answers no heartbeat, the worker closes the connection and ends its streams.
    send(A, 5, { timeoutMs: 60_000, stream: true });
    connections.handle({
      type: 'heartbeat',
      config: { address: A, nodeId: 'n1', session: 8, intervalMs: 1000, silenceMs: 6000 },
    });

    await clock.until(
      () => emitted.some((event) => event.type === 'broken'),
      'a silent connection is given up',
      20_000,
    );
    t.match(
      emitted.find((event) => event.type === 'broken'),
      { id: 5, sent: true },
    );
  },
);

t.test(
  'an idle connection is probed periodically, and more often while the worker is not registered',
  async (t) => {
    const { clock, connections, socketTo, sockets, announce } = setUp([A, B]);
    await settle();

    const asked = () => socketTo(B).sent.filter((message) => 'hello' in message).length;
    let answered = 0;
    /** Counts the `hello` messages to the follower B during `ms`, and answers each of them. */
    const countProbes = async (ms: number): Promise<number> => {
      const before = asked();
      for (const endMs = clock.nowMs() + ms; clock.nowMs() < endMs; await clock.advance(500)) {
        for (; answered < asked(); answered += 1)
          announce(B, { term: 1, address: A, ready: false });
        announce(A, { term: 1, address: A, ready: true });
      }
      return asked() - before;
    };

    const unregistered = await countProbes(60_000);

    connections.handle({
      type: 'heartbeat',
      config: { address: A, nodeId: 'n1', session: 7, intervalMs: 1000, silenceMs: 6000 },
    });
    const registered = await countProbes(60_000);

    // A registered worker probes about every 15 s, and an unregistered worker every 5 s.
    t.ok(registered >= 3 && registered <= 6, `${registered} times`);
    t.ok(unregistered > 2 * registered, `${unregistered} times`);
    t.equal(sockets.length, 2, 'no connection was closed');
  },
);

t.test(
  'calls are answered once, streams run until they end, and a broken connection fails pending calls',
  async (t) => {
    const { clock, send, socketTo, emitted } = setUp([A]);
    const eventsOf = (id: number) =>
      emitted.filter(
        (event) => (event.type === 'text' || event.type === 'broken') && event.id === id,
      );

    send(A, 1, { timeoutMs: 1000, stream: false });
    t.match(eventsOf(1), [{ type: 'broken', sent: false }], 'the connection is not open yet');

    await settle();
    // 2 and 3 are plain calls, and 4 and 5 are streams. Only 2 and 4 get a response.
    for (const id of [2, 3, 4, 5]) send(A, id, { timeoutMs: 1000, stream: id > 3 });

    const { events } = socketTo(A);
    events.onText('{"id":2,"response":{"x":1}}');
    events.onText('{"id":2,"response":{"x":2}}');
    t.same(eventsOf(2), [{ type: 'text', id: 2, text: '{"id":2,"response":{"x":1}}' }]);

    events.onText('{"id":4,"response":null}');
    events.onText('{"id":4,"update":{}}');
    await clock.advance(1000);
    t.match(eventsOf(3), [{ type: 'broken', sent: true, reason: 'no response within 1000 ms' }]);
    t.equal(eventsOf(4).length, 2, 'an open stream has no deadline');

    events.onText('{"id":4,"end":true}');
    events.onText('{"id":4,"update":{}}');
    t.equal(eventsOf(4).length, 3);

    send(A, 6, { timeoutMs: 1000, stream: false });
    events.onClosed('reset');
    t.match(eventsOf(6), [{ type: 'broken', sent: true, reason: 'reset' }]);
  },
);

t.test('a failed manager is retried, and an unresponsive connection is reopened', async (t) => {
  const { clock, connections, socketTo, sockets, announce, target } = setUp([A]);
  await settle();
  announce(A, { term: 1, address: A, ready: true });

  connections.handle({ type: 'failed', address: A, status: 'takes no reports' });
  t.equal(target(), null);

  await clock.until(() => socketTo(A).sent.length === 2, 'asked again', 1000);
  announce(A, { term: 1, address: A, ready: true });
  t.equal(target(), A);

  await clock.until(
    () => sockets.length === 2,
    'nothing is heard any more: a new connection',
    30_000,
  );
});

t.test('heartbeats follow a new leader before the worker has registered there', async (t) => {
  const { clock, connections, socketTo, announce } = setUp();
  await settle();
  announce(A, { term: 1, address: A, ready: true });
  const config = { address: A, nodeId: 'n', session: 7, intervalMs: 1000, silenceMs: 6000 };
  connections.handle({ type: 'heartbeat', config });

  announce(C, { term: 2, address: B, ready: false });
  await clock.advance(1000);
  t.match(socketTo(B).sent.at(-1), { heartbeat: { nodeId: 'n', session: 7 } });
});

t.test('heartbeats go through a follower while the leader cannot be reached', async (t) => {
  const { clock, connections, socketTo, announce } = setUp([A, B, C], {
    refused: new Set([A]),
    slow: new Set([B]),
  });
  await settle();
  const config = { address: A, nodeId: 'n', session: 7, intervalMs: 1000, silenceMs: 6000 };
  connections.handle({ type: 'heartbeat', config });

  announce(C, { term: 2, address: B, ready: false });
  await clock.advance(1000);
  t.match(socketTo(C).sent.at(-1), { heartbeat: { nodeId: 'n', session: 7 } });
});

t.test('a worker that registers sends heartbeats, and does not claim its node yet', async (t) => {
  const { clock, connections, socketTo, announce } = setUp([A]);
  await settle();
  announce(A, { term: 1, address: A, ready: true });

  // Session 0 means that the worker has not registered yet.
  const heartbeat = { nodeId: 'n', session: 0, incarnation: 'i' };
  const config = { ...heartbeat, address: A, intervalMs: 1000, silenceMs: 6000 };
  connections.handle({ type: 'heartbeat', config });
  await clock.advance(1000);
  t.same(socketTo(A).sent, [
    { hello: true, readsZstd: true },
    { heartbeat: { ...heartbeat, blockedMs: 0 }, ack: 0 },
  ]);
});

t.test("a connection keeps its place in a busy manager's queue, but not for ever", async (t) => {
  const { clock, socketTo } = setUp([A], { slow: new Set([A]) });
  const socket = socketTo(A);
  // The manager's machine accepts the connection, but the manager does not answer yet.
  socket.events.onAccepted?.();

  await clock.advance(29_000);
  t.equal(socket.closed, false);

  await clock.advance(1000);
  t.equal(socket.closed, true);
});

t.test('a worker that was stalled reads its sockets before it closes them', async (t) => {
  const { clock, connections, socketTo, announce } = setUp([A]);
  await settle();
  const socket = socketTo(A);
  const config = { address: A, nodeId: 'n', session: 7, intervalMs: 1000, silenceMs: 6000 };
  connections.handle({ type: 'heartbeat', config });

  // The timers of ten seconds fire at once, before the waiting message is read.
  clock.jump(10_000);
  announce(A, { term: 1, address: A, ready: true });
  await settle();
  t.equal(socket.closed, false);
});

t.test(
  'behind a proxy, a worker is relayed at once, and does not change from HTTPS to HTTP',
  async (t) => {
    const secure = setUp(['https://proxy']);
    const refused = setUp([B], { refused: new Set([A]) });
    const dropped = setUp([B], { slow: new Set([A]) });
    const leader = { term: 1, address: A, ready: false };
    await settle();

    secure.announce('https://proxy', leader);
    secure.connections.handle({ type: 'addManagers', addresses: [A, B], cluster: null });
    t.same([secure.target(), secure.sockets.length], ['https://proxy', 1]);

    refused.announce(B, leader);
    await settle();
    t.equal(refused.target(), B);

    dropped.announce(B, leader);
    t.equal(dropped.target(), null, 'a leader that can be reached needs no relay');
    await dropped.clock.advance(100);
    dropped.announce(B, leader);
    t.equal(dropped.target(), B);
  },
);

t.test(
  'behind a proxy, a worker leaves a manager that hangs or is cut off, within its lease',
  async (t) => {
    const address = 'https://proxy';
    for (const { trouble, leader, sendsBytes, isLeft } of [
      { trouble: 'hangs', leader: A, sendsBytes: false, isLeft: true },
      { trouble: 'is cut off', leader: null, sendsBytes: true, isLeft: true },
      { trouble: 'sends a long message', leader: A, sendsBytes: true, isLeft: false },
    ]) {
      const { clock, connections, announce, socketTo } = setUp([address]);
      await settle();
      const first = socketTo(address);
      const config = { address, nodeId: 'n', session: 1, intervalMs: 1500, silenceMs: 6000 };
      connections.handle({ type: 'heartbeat', config });

      announce(address, { term: 1, address: leader, ready: false });
      for (let step = 0; step < 4; step++) {
        await clock.advance(800);
        if (sendsBytes) first.events.onBytes?.();
      }
      t.equal(first.closed, isLeft, trouble);
    }
  },
);

for (const release of [undefined, '0.2.0', '0.14.0'])
  t.test(`the worker does not register with a manager of the release ${release}`, async (t) => {
    const { socketTo, emitted, target } = setUp([A]);
    await settle();

    const leader = { term: 1, address: A, ready: true };
    socketTo(A).events.onText(JSON.stringify({ leader, release }));
    await settle();

    t.equal(target(), null);
    t.match(emitted.filter(({ type }) => type === 'summary').at(-1), {
      permanentError: { code: 'managerTooOld', detail: /Upgrade the managers first/ },
    });
  });

t.test('a worker backs off from managers that close the connection at its hello', async (t) => {
  for (const [response, maxConnections, status] of [
    [{ wrongCluster: 'this is cluster b' }, 25, /another cluster.*Restart this worker/],
    // A proxy that closes the connection gives no reason.
    [null, 125, /not reached \(closed\)/],
  ] as const) {
    const { clock, sockets, socketTo, emitted } = setUp([A]);
    const getSummary = () => emitted.findLast((event) => event.type === 'summary')?.text;

    for (let elapsedMs = 0; elapsedMs < 60_000; elapsedMs += 50) {
      await clock.advance(50);
      const socket = socketTo(A);
      if (socket === undefined) continue;
      if (response !== null) socket.events.onText(JSON.stringify(response));
      socket.closed = true;
      socket.events.onClosed('closed');
    }

    t.ok(sockets.length <= maxConnections, `${sockets.length} connections in a minute`);
    t.match(getSummary(), status);
  }
});
