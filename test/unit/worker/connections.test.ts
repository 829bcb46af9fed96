import type {
  FromWorker,
  LeaderInfo,
  SocketEvents,
} from '../../../src/protocol/worker-messages.js';
import { ManagerConnections } from '../../../src/worker/connection/manager-connections.js';
import t from '../../exact-tap.js';
import { ManualClock, settle } from '../../manual-clock.js';
import { seededRandom } from '../../support/seeded-random.js';
import type { ConnectionEvent } from '../../../src/worker/connection/messages.js';

const A = 'http://a:1';
const B = 'http://b:1';
const C = 'http://c:1';

interface Opened {
  readonly address: string;
  readonly sent: FromWorker[];
  readonly events: SocketEvents;
  readonly cluster: string | null;
  closed: boolean;
}

/** Lines to fake managers that the test controls. */
function setUp(
  addresses: readonly string[] = [A, B, C],
  refused: ReadonlySet<string> = new Set(),
  slow: ReadonlySet<string> = new Set(),
) {
  const clock = new ManualClock();
  const sockets: Opened[] = [];
  const emitted: ConnectionEvent[] = [];
  let blockedMs = 0;
  const connections = new ManagerConnections({
    clock,
    random: seededRandom(1),
    emit: (event) => emitted.push(event),
    blockedMs: () => blockedMs,
    dial: (address, events, cluster) => {
      const opened: Opened = { address, sent: [], events, cluster, closed: false };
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
  const socket = (address: string): Opened =>
    sockets.filter((each) => each.address === address && !each.closed).at(-1) as Opened;
  return {
    clock,
    lines: connections,
    words: emitted,
    wires: sockets,
    wire: socket,
    leads: (address: string, event: LeaderInfo) =>
      socket(address).events.onText(JSON.stringify({ leader: event })),
    target: () => emitted.filter((event) => event.type === 'target').at(-1)?.address ?? null,
    hold: (ms: number) => {
      blockedMs = ms;
    },
  };
}

t.test(
  'a failover opens no connection: the new leader is reached over the existing connection',
  async (t) => {
    const { wires: sockets, wire: socket, leads, target } = setUp();
    await settle();
    t.same(
      sockets.map(({ address }) => address).sort(),
      [A, B, C],
      'there is a line to every manager before there is a leader',
    );
    t.same(socket(A).sent, [{ hello: true }]);
    leads(B, { term: 1, address: A, ready: false });
    t.equal(target(), null, 'a follower names the leader, which has not invited this worker yet');
    leads(A, { term: 1, address: A, ready: true });
    t.equal(target(), A);

    socket(A).events.onClosed('reset');
    t.equal(target(), null);
    leads(C, { term: 2, address: B, ready: false });
    t.equal(target(), null);
    leads(B, { term: 2, address: B, ready: true });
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
    const { clock, wires: sockets } = setUp([A], new Set(), new Set([A]));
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
    const { clock, lines: connections, wire: socket, wires: sockets } = setUp([A, B]);
    await settle();
    const cluster = { id: 'c', timeline: '2.new' };
    connections.handle({ type: 'addManagers', addresses: [C], cluster });
    connections.handle({ type: 'addManagers', addresses: [C], cluster });
    await settle();
    t.same(socket(A).sent, [{ hello: true }, { hello: true, cluster }]);
    t.same(socket(C).sent, [{ hello: true, cluster }]);
    socket(B).events.onClosed('reset');
    await clock.until(
      () => sockets.filter(({ address }) => address === B).length === 2,
      'another line',
      10_000,
    );
    await settle();
    t.same(socket(B).sent, [{ hello: true, cluster }]);
    t.equal(
      socket(B).cluster,
      'c',
      'even before the line opens, because an empty manager accepts no line',
    );
  },
);

t.test('the worker does not use a deposed manager that still claims to lead', async (t) => {
  const { leads, target } = setUp();
  await settle();
  leads(A, { term: 3, address: A, ready: true });
  leads(B, { term: 4, address: B, ready: true });
  leads(A, { term: 3, address: A, ready: true });
  t.equal(target(), B);
});

t.test('a worker that cannot reach the leader goes through a manager that can', async (t) => {
  const { clock, leads, target, wire: socket } = setUp([A, B], new Set([A]));
  await settle();
  leads(B, { term: 1, address: A, ready: false });
  await clock.advance(500);
  t.equal(target(), null, 'first the leader itself is tried');
  await clock.until(() => socket(B).sent.length === 2, 'the follower is asked again', 1600);
  t.equal(target(), null, 'an old answer is not enough: the leader may be dead');
  leads(B, { term: 1, address: A, ready: false });
  t.equal(target(), B);
});

t.test(
  "the leader's invitation ends calls to a silent old leader and over a detour, but not to the leader's other address",
  async (t) => {
    const cases: [what: string, word: LeaderInfo, ended: boolean][] = [
      ['an old leader', { term: 1, address: A, ready: true }, true],
      ['a detour', { term: 2, address: B, ready: false }, true],
      ['another address of the leader', { term: 2, address: B, ready: true }, false],
      ['a manager in a newer term', { term: 3, address: null, ready: false }, false],
    ];
    for (const [what, event, ended] of cases) {
      const { lines: connections, leads, words: emitted, wire: socket } = setUp();
      const broken = () => emitted.some(({ type }) => type === 'broken');
      await settle();
      leads(A, event);
      connections.handle({
        type: 'send',
        address: A,
        id: 1,
        text: '{"id":1}',
        timeoutMs: 6000,
        stream: true,
      });
      leads(B, { term: 2, address: B, ready: false });
      t.notOk(broken(), `${what}: the stream stays until the invitation`);
      leads(B, { term: 2, address: B, ready: true });
      t.same([broken(), socket(A).sent.some((message) => 'stop' in message)], [ended, ended], what);
    }
  },
);

t.test('a relay ends when its manager reports a new term', async (t) => {
  const { lines: connections, leads, words: emitted } = setUp([B], new Set([A, C]));
  const broken = () => emitted.some(({ type }) => type === 'broken');
  await settle();
  leads(B, { term: 1, address: A, ready: false });
  connections.handle({
    type: 'send',
    address: B,
    id: 1,
    text: '{"id":1}',
    timeoutMs: 6000,
    stream: true,
  });
  leads(B, { term: 1, address: A, ready: false });
  t.notOk(broken());
  leads(B, { term: 2, address: C, ready: false });
  t.ok(broken());
});

t.test(
  'a dead follower is dialled rarely, and at once when it is named as the leader',
  async (t) => {
    const dead = new Set([A]);
    const { clock, wires: sockets, leads, target } = setUp([A, B], dead);
    const dials = () => sockets.filter(({ address }) => address === A).length;
    const elapse = async (seconds: number): Promise<void> => {
      for (let second = 0; second < seconds; second += 1) {
        leads(B, { term: 1, address: B, ready: true });
        await clock.advance(1000);
      }
    };
    await settle();
    await elapse(3);
    t.equal(dials(), 1);
    await elapse(5);
    t.equal(dials(), 2);
    dead.clear();
    leads(B, { term: 2, address: A, ready: false });
    t.equal(dials(), 3);
    t.equal(target(), null, 'no detour, although the line has been closed for seconds');
  },
);

t.test(
  'heartbeats are sent even when the main loop is blocked, and report for how long',
  async (t) => {
    const { clock, lines: connections, wire: socket, leads, words: emitted, hold } = setUp([A]);
    await settle();
    leads(A, { term: 1, address: A, ready: true });
    connections.handle({
      type: 'heartbeat',
      config: { address: A, nodeId: 'n1', session: 7, intervalMs: 1000, silenceMs: 6000 },
    });
    const heartbeats = () => socket(A).sent.filter((message) => 'heartbeat' in message);
    await clock.advance(1000);
    t.same(heartbeats(), [{ heartbeat: { nodeId: 'n1', session: 7, blockedMs: 0 }, ack: 0 }]);
    hold(8000);
    await clock.advance(1000);
    t.same(heartbeats().at(-1), {
      heartbeat: { nodeId: 'n1', session: 7, blockedMs: 8000 },
      ack: 0,
    });
    connections.handle({ type: 'heartbeat', config: null });
    await clock.advance(3000);
    t.equal(heartbeats().length, 2);

    connections.handle({
      type: 'send',
      address: A,
      id: 5,
      text: '{"id":5}',
      timeoutMs: 60_000,
      stream: true,
    });
    connections.handle({
      type: 'heartbeat',
      config: { address: A, nodeId: 'n1', session: 8, intervalMs: 1000, silenceMs: 6000 },
    });
    await clock.until(
      () => emitted.some((event) => event.type === 'broken'),
      'a silent line is given up',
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
    const { clock, lines: connections, wire: socket, wires: sockets, leads } = setUp([A, B]);
    await settle();
    const asked = () => socket(B).sent.filter((message) => 'hello' in message).length;
    let answered = 0;
    const within = async (ms: number): Promise<number> => {
      const before = asked();
      for (const endMs = clock.nowMs() + ms; clock.nowMs() < endMs; await clock.advance(500)) {
        for (; answered < asked(); answered += 1) leads(B, { term: 1, address: A, ready: false });
        leads(A, { term: 1, address: A, ready: true });
      }
      return asked() - before;
    };
    const alone = await within(60_000);
    connections.handle({
      type: 'heartbeat',
      config: { address: A, nodeId: 'n1', session: 7, intervalMs: 1000, silenceMs: 6000 },
    });
    const registered = await within(60_000);
    t.ok(registered >= 3 && registered <= 6, `${registered} times`);
    t.ok(alone > 2 * registered, `${alone} times`);
    t.equal(sockets.length, 2, 'no line was closed');
  },
);

t.test(
  'calls are answered once, streams run until they end, and a broken connection fails pending calls',
  async (t) => {
    const { clock, lines: connections, wire: socket, words: emitted } = setUp([A]);
    const of = (id: number) =>
      emitted.filter(
        (event) => (event.type === 'text' || event.type === 'broken') && event.id === id,
      );
    connections.handle({
      type: 'send',
      address: A,
      id: 1,
      text: '{"id":1}',
      timeoutMs: 1000,
      stream: false,
    });
    t.match(of(1), [{ type: 'broken', sent: false }], 'the line is not open yet');
    await settle();
    for (const id of [2, 3, 4, 5])
      connections.handle({
        type: 'send',
        address: A,
        id,
        text: `{"id":${id}}`,
        timeoutMs: 1000,
        stream: id > 3,
      });
    const { events } = socket(A);
    events.onText('{"id":2,"response":{"x":1}}');
    events.onText('{"id":2,"response":{"x":2}}');
    t.same(of(2), [{ type: 'text', id: 2, text: '{"id":2,"response":{"x":1}}' }]);
    events.onText('{"id":4,"response":null}');
    events.onText('{"id":4,"update":{}}');
    await clock.advance(1000);
    t.match(of(3), [{ type: 'broken', sent: true, reason: 'no response within 1000 ms' }]);
    t.equal(of(4).length, 2, 'an open stream has no deadline');
    events.onText('{"id":4,"end":true}');
    events.onText('{"id":4,"update":{}}');
    t.equal(of(4).length, 3);
    connections.handle({
      type: 'send',
      address: A,
      id: 6,
      text: '{"id":6}',
      timeoutMs: 1000,
      stream: false,
    });
    events.onClosed('reset');
    t.match(of(6), [{ type: 'broken', sent: true, reason: 'reset' }]);
  },
);

t.test('a failed manager is retried, and an unresponsive connection is reopened', async (t) => {
  const { clock, lines: connections, wire: socket, wires: sockets, leads, target } = setUp([A]);
  await settle();
  leads(A, { term: 1, address: A, ready: true });
  connections.handle({ type: 'failed', address: A, status: 'takes no reports' });
  t.equal(target(), null);
  await clock.until(() => socket(A).sent.length === 2, 'asked again', 1000);
  leads(A, { term: 1, address: A, ready: true });
  t.equal(target(), A);
  await clock.until(
    () => sockets.length === 2,
    'nothing is heard any more: a new connection',
    30_000,
  );
});

t.test('heartbeats follow a new leader before the worker has registered there', async (t) => {
  const { clock, lines, wire, leads } = setUp();
  await settle();
  leads(A, { term: 1, address: A, ready: true });
  const config = { address: A, nodeId: 'n', session: 7, intervalMs: 1000, silenceMs: 6000 };
  lines.handle({ type: 'heartbeat', config });
  leads(C, { term: 2, address: B, ready: false });
  await clock.advance(1000);
  t.match(wire(B).sent.at(-1), { heartbeat: { nodeId: 'n', session: 7 } });
});

t.test('heartbeats go through a follower while the leader cannot be reached', async (t) => {
  const { clock, lines, wire, leads } = setUp([A, B, C], new Set([A]), new Set([B]));
  await settle();
  const config = { address: A, nodeId: 'n', session: 7, intervalMs: 1000, silenceMs: 6000 };
  lines.handle({ type: 'heartbeat', config });
  leads(C, { term: 2, address: B, ready: false });
  await clock.advance(1000);
  t.match(wire(C).sent.at(-1), { heartbeat: { nodeId: 'n', session: 7 } });
});

t.test('a worker that registers sends heartbeats, and does not claim its node yet', async (t) => {
  const { clock, lines, wire, leads } = setUp([A]);
  await settle();
  leads(A, { term: 1, address: A, ready: true });
  const heartbeat = { nodeId: 'n', session: 0, incarnation: 'i' };
  const config = { ...heartbeat, address: A, intervalMs: 1000, silenceMs: 6000 };
  lines.handle({ type: 'heartbeat', config });
  await clock.advance(1000);
  t.same(wire(A).sent, [{ hello: true }, { heartbeat: { ...heartbeat, blockedMs: 0 }, ack: 0 }]);
});

t.test("a connection keeps its place in a busy manager's queue, but not for ever", async (t) => {
  const { clock, wire } = setUp([A], new Set(), new Set([A]));
  const socket = wire(A);
  socket.events.onAccepted?.();
  await clock.advance(29_000);
  t.equal(socket.closed, false);
  await clock.advance(1000);
  t.equal(socket.closed, true);
});

t.test('a worker that was stalled reads its sockets before it closes them', async (t) => {
  const { clock, lines, wire, leads } = setUp([A]);
  await settle();
  const socket = wire(A);
  const config = { address: A, nodeId: 'n', session: 7, intervalMs: 1000, silenceMs: 6000 };
  lines.handle({ type: 'heartbeat', config });
  clock.jump(10_000);
  leads(A, { term: 1, address: A, ready: true });
  await settle();
  t.equal(socket.closed, false);
});

t.test(
  'behind one address a worker is relayed at once, and follows no weaker address',
  async (t) => {
    const secure = setUp(['https://proxy']);
    const refused = setUp([B], new Set([A]));
    const dropped = setUp([B], new Set(), new Set([A]));
    const leader = { term: 1, address: A, ready: false };
    await settle();
    secure.leads('https://proxy', leader);
    secure.lines.handle({ type: 'addManagers', addresses: [A, B], cluster: null });
    t.same([secure.target(), secure.wires.length], ['https://proxy', 1]);
    refused.leads(B, leader);
    await settle();
    t.equal(refused.target(), B);
    dropped.leads(B, leader);
    t.equal(dropped.target(), null, 'a leader that can be reached needs no relay');
    await dropped.clock.advance(100);
    dropped.leads(B, leader);
    t.equal(dropped.target(), B);
  },
);

t.test(
  'behind one address a worker leaves a manager that hangs or is cut off, within its lease',
  async (t) => {
    const address = 'https://proxy';
    for (const trouble of ['hangs', 'is cut off', 'sends a long message']) {
      const { clock, lines, leads, wire } = setUp([address]);
      await settle();
      const first = wire(address);
      const config = { address, nodeId: 'n', session: 1, intervalMs: 1500, silenceMs: 6000 };
      lines.handle({ type: 'heartbeat', config });
      leads(address, { term: 1, address: trouble === 'is cut off' ? null : A, ready: false });
      for (let step = 0; step < 4; step++) {
        await clock.advance(800);
        if (trouble !== 'hangs') first.events.onBytes?.();
      }
      t.equal(first.closed, trouble !== 'sends a long message', trouble);
    }
  },
);
