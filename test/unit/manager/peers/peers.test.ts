/**
 * The TCP transport between managers. Server 1 is a real transport, and the test plays its peers on
 * raw sockets, so that it can send what no real manager would.
 *
 * A connection begins with the PREAMBLE (QUORATE and a version byte) and a `hello` frame, which
 * gets a `welcome` or a `rejection`. A hello has the sender's address `book` of all managers, and
 * its `start`: a counter and a random nonce, which reveal a disk that was rolled back or copied.
 * The book names the *timeline*, whose number rises with each recovery. Here the timeline has the
 * number 2 and the nonce `test`.
 */

import { mkdtemp, rm, writeFile } from 'node:fs/promises';
import { connect, createServer, type Server, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import * as fc from 'fast-check';
import { encodeMessage } from '../../../../raft/codec.ts';
import { logIndex, type ServerId, serverId, term } from '../../../../raft/ids.ts';
import type { Message } from '../../../../raft/message.ts';
import { Members } from '../../../../src/manager/membership/known-managers.ts';
import {
  encodeFrameHeader,
  FrameReader,
  type FrameType,
  PREAMBLE,
} from '../../../../src/manager/peers/frames.ts';
import {
  createTcpTransport,
  type TcpTransport,
  type TcpTransportOptions,
} from '../../../../src/manager/peers/peers.ts';
import type { TransportEvents } from '../../../../src/manager/peers/transport.ts';
import type { Endpoint } from '../../../../src/manager/shared/config.ts';
import { getNewestVersion, VERSIONS } from '../../../../src/model/versions.ts';
import { PeerStore } from '../../../../storage/peer-book.ts';
import t from '../../../support/exact-tap.ts';
import { directoryOf, founded } from '../../../support/manager/bootstrapped.ts';
import { frame, freePort, memoryLogger } from '../../../support/manager/process-helpers.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { waitUntil } from '../../../support/wait.ts';
import { tcpWorld } from './tcp-world.ts';
import { transportContract } from './transport-contract.ts';

t.setTimeout(300_000);

const SERVER_1 = serverId(1);
const SERVER_2 = serverId(2);

const SELF = { clusterId: 'c', addresses: { peer: '127.0.0.1:1', api: 'http://127.0.0.1:2' } };

transportContract('TCP', tcpWorld);

const noEvents: TransportEvents = {
  message() {},
  unreachable() {},
  refused() {},
  receiving() {},
  handoff() {},
  machineStatus() {},
  workerHeartbeats() {},
  snapshot: async () => false,
};

const heartbeat = (from: number, to: number): Message => ({
  type: 'heartbeat',
  commitTerm: term(0),
  from: serverId(from),
  to: serverId(to),
  term: term(1),
  commit: logIndex(0),
  round: 1,
});

const json = (value: unknown): Buffer => Buffer.from(JSON.stringify(value));
const BOOK = { index: 0, text: founded(3).bootstrap.book };

/** The nonces of the starts 1 to 6 of server 2's disk. */
const HISTORY = ['a', 'b', 'd', 'four', 'five', 'six'];
const startOf = (number: number, nonce: string) => ({
  number,
  nonce,
  earlier: Object.fromEntries(
    HISTORY.slice(0, number - 1).map((earlierNonce, index) => [index + 1, earlierNonce]),
  ),
});
const HANDSHAKE = {
  maxVersion: getNewestVersion(VERSIONS),
  clusterId: 'c',
  serverId: 2,
  name: 'm2',
  start: { number: 5, nonce: 'five' },
  addresses: { peer: 'm2:7100', api: 'http://m2' },
  book: BOOK,
};
const HELLO = { ...HANDSHAKE, purpose: 'messages', to: 1 };

/** The first bytes that server 2 sends on a connection, with these fields of its hello changed. */
const greeting = (fields: object = {}): Buffer =>
  Buffer.concat([PREAMBLE, frame('hello', json({ ...HELLO, ...fields }))]);

/** Only server 2 is reachable, on this loopback port. */
const reaching = (port: number) =>
  directoryOf(founded(3, { peer: (id) => (id === 2 ? `127.0.0.1:${port}` : 'nowhere') }));

/** Starts server 1, and collects what it receives. */
async function startServer(
  options: Partial<TcpTransportOptions> = {},
  events: Partial<TransportEvents> = {},
): Promise<{
  transport: TcpTransport;
  logger: ReturnType<typeof memoryLogger>;
  messages: Message[];
}> {
  const logger = memoryLogger();
  const messages: Message[] = [];
  const transport = createTcpTransport({
    ...SELF,
    serverId: SERVER_1,
    name: 'm1',
    start: { number: 1, nonce: 'one' },
    members: directoryOf(founded(3, { peer: () => 'nowhere' })),
    listen: { host: '127.0.0.1', port: 0 },
    logger,
    ...options,
  });
  await transport.start({
    ...noEvents,
    message: (message) => {
      messages.push(message);
    },
    ...events,
  });
  return { transport, logger, messages };
}

/** A raw connection that writes `bytes`, and collects the frames that come back. */
class RawPeer {
  readonly socket: Socket;
  readonly frames: { type: FrameType; payload: Uint8Array }[] = [];
  ended = false;
  keepalives = 0;
  readonly #reader = new FrameReader(1 << 20);

  constructor(endpoint: Endpoint | null, bytes: Uint8Array | null = null) {
    this.socket = connect(endpoint?.port ?? 0, endpoint?.host);
    this.socket.on('data', (data: Uint8Array) => {
      this.#reader.push(data, (type, payload) => {
        // A keepalive can come at any time, even before the response to a hello.
        if (type === 'keepalive') this.keepalives++;
        else this.frames.push({ type, payload });
      });
    });
    this.socket.on('error', () => {});
    this.socket.on('close', () => {
      this.ended = true;
    });
    if (bytes !== null) this.socket.write(bytes);
  }

  /** The type and the fields of the first frame that has come back. */
  answer(): unknown {
    const [first] = this.frames;
    if (first === undefined) return undefined;
    return { type: first.type, ...JSON.parse(Buffer.from(first.payload).toString()) };
  }
}

t.test(
  'each handshake rejection has a code, says what to do, is counted, and is logged once',
  async (t) => {
    const { transport, logger, messages } = await startServer();
    const cases: [string, Uint8Array][] = [
      ['badMagic', Buffer.from('GET /v1/tasks HTTP/1.1\r\nhost: x\r\n\r\n')],
      ['version', Buffer.concat([PREAMBLE.subarray(0, 7), Uint8Array.of(200)])],
      // Lower versions of the protocol are refused too.
      ['version', Buffer.concat([Buffer.from('QUORATE\x03'), frame('hello', json(HELLO))])],
      ['version', Buffer.concat([Buffer.from('QUORATE\x02'), frame('hello', json(HELLO))])],
      ['wrongCluster', greeting({ clusterId: 'other' })],
      ['wrongServer', greeting({ to: 3 })],
      ['unknownPeer', greeting({ serverId: 9 })],
      [
        'timelineConflict',
        greeting({ book: { index: 9, text: BOOK.text.replace('"test"', '"apart"') } }),
      ],
      [
        'staleTimeline',
        greeting({
          book: { index: 9, text: BOOK.text.replace('"number":2', '"number":1') },
        }),
      ],
      ['badHello', greeting({ start: undefined })],
      ['badHello', greeting({ book: { index: 1, text: '[' } })],
      ['badHello', greeting({ addresses: { peer: 'a' } })],
      ['badHello', greeting({ serverId: '2' })],
      ['badHello', greeting({ clusterId: 'a b' })],
      ['badHello', Buffer.concat([PREAMBLE, frame('hello', json([HELLO]))])],
      ['badHello', Buffer.concat([PREAMBLE, frame('message', ...encodeMessage(heartbeat(2, 1)))])],
      ['badHello', Buffer.concat([PREAMBLE, frame('hello', Buffer.from('{"purpose'))])],
    ];

    const expected = new Map<string, number>();
    for (const [code, bytes] of cases) {
      const raw = new RawPeer(transport.address, bytes);
      await waitUntil(`${code}: the connection ends`, () => raw.ended);
      t.match(raw.answer(), { type: 'rejection', code, text: /.{10}/ }, code);
      expected.set(code, (expected.get(code) ?? 0) + 1);
    }

    // A frame has four bytes of length, four of checksum, one for its type, and then the payload.
    for (const [code, bytes] of [
      [
        'frameTooLarge',
        Buffer.concat([PREAMBLE, encodeFrameHeader('hello', [new Uint8Array(30_000)])]),
      ],
      ['frameChecksum', Buffer.concat([PREAMBLE, Buffer.from([0, 0, 0, 1, 0, 0, 0, 0, 1, 7])])],
      ['frameType', Buffer.concat([PREAMBLE, Buffer.from([0, 0, 0, 1, 0, 0, 0, 0, 77, 7])])],
    ] as [string, Uint8Array][]) {
      const raw = new RawPeer(transport.address, bytes);
      await waitUntil(`${code}: the connection ends`, () => raw.ended);
      t.equal(raw.frames.length, 0, 'no response to garbage');
      expected.set(code, 1);
    }

    t.same(new Map(Object.entries(transport.stats.rejected)), expected, 'counted by reason');
    for (const code of expected.keys())
      t.equal(
        logger.lines.filter((line) => line.fields['code'] === code).length,
        1,
        `${code}: logged only once`,
      );
    t.equal(messages.length, 0);

    const good = new RawPeer(
      transport.address,
      Buffer.concat([greeting(), frame('message', ...encodeMessage(heartbeat(2, 1)))]),
    );
    await waitUntil(
      'after all that, a real peer is taken, its first message too',
      () => messages.length === 1 && good.frames.length > 0,
    );
    t.match(good.answer(), {
      type: 'welcome',
      clusterId: 'c',
      serverId: 1,
      name: 'm1',
      start: { number: 1 },
    });

    good.socket.destroy();
    await transport.close();
  },
);

t.test(
  'a peer that impersonates another or sends a malformed message is disconnected',
  async (t) => {
    for (const [code, bytes] of [
      ['wrongSender', frame('message', ...encodeMessage(heartbeat(3, 1)))],
      ['wrongSender', frame('message', ...encodeMessage(heartbeat(2, 3)))],
      ['badMessage', frame('message', Buffer.from('nonsense'))],
      ['badMessage', frame('message')],
      ['unexpectedFrame', frame('hello', json(HELLO))],
      ['unexpectedFrame', frame('snapshotChunk', new Uint8Array(4))],
    ] as [string, Buffer][]) {
      const { transport, messages } = await startServer();

      const raw = new RawPeer(
        transport.address,
        Buffer.concat([greeting(), bytes, frame('message', ...encodeMessage(heartbeat(2, 1)))]),
      );

      await waitUntil(`${code}: the connection ends`, () => raw.ended);
      t.same(transport.stats.rejected, { [code]: 1 });
      t.equal(messages.length, 0, 'nothing after it is read');
      await transport.close();
    }
  },
);

t.test('random bytes on the peer port do no harm', async (t) => {
  const { transport, messages } = await startServer({ limits: { handshakeMs: 300 } });
  const garbage = fc.uint8Array({ minLength: 1, maxLength: 400 });

  await fc.assert(
    fc.property(
      fc.oneof(
        garbage,
        garbage.map((tail) => Buffer.concat([PREAMBLE, tail])),
        garbage.map((tail) => Buffer.concat([PREAMBLE, frame('hello', tail)])),
        garbage.map((tail) => Buffer.concat([greeting(), tail])),
        garbage.map((tail) => Buffer.concat([greeting(), frame('message', tail)])),
        garbage.map((tail) =>
          Buffer.concat([
            PREAMBLE,
            frame('hello', json({ ...HELLO, purpose: 'snapshot' })),
            frame('snapshotStart', tail),
          ]),
        ),
      ),
      async (bytes) => {
        const raw = new RawPeer(transport.address);
        raw.socket.end(bytes);
        await waitUntil('the connection ends', () => raw.ended);
      },
    ),
    { numRuns: Number(process.env['GARBAGE'] ?? 300) },
  );
  t.equal(messages.length, 0);

  const good = new RawPeer(
    transport.address,
    Buffer.concat([greeting(), frame('message', ...encodeMessage(heartbeat(2, 1)))]),
  );
  await waitUntil('a real peer is still taken', () => messages.length === 1);
  good.socket.destroy();
  await transport.close();
});

t.test('connections that send no handshake are closed, and their number is limited', async (t) => {
  const clock = new ManualClock();
  const { transport } = await startServer({
    clock,
    limits: { handshakeMs: 200, maxHandshakes: 5 },
  });
  const silent = [...Array(5)].map(() => new RawPeer(transport.address));
  const slow = silent[0] as RawPeer;
  slow.socket.write(PREAMBLE.subarray(0, 3));
  await waitUntil('five are connected', () => silent.every((raw) => !raw.socket.connecting));

  const sixth = new RawPeer(transport.address);
  await waitUntil('the sixth is refused at once', () => sixth.ended);
  t.equal(transport.stats.rejected['tooManyHandshakes'], 1);

  await clock.advance(199);
  t.equal(transport.stats.rejected['handshakeTimeout'], undefined);
  t.notOk(slow.ended);

  await clock.advance(1);
  await waitUntil('the others after the handshake time', () => silent.every((raw) => raw.ended));
  t.equal(transport.stats.rejected['handshakeTimeout'], 5);
  await transport.close();
});

t.test('a silent incoming link is closed, even if TCP reports no error', async () => {
  const { transport } = await startServer({ limits: { keepaliveMs: 20 } });
  const raw = new RawPeer(transport.address, greeting());
  await waitUntil('we hear keepalives', () => raw.keepalives > 1);
  await waitUntil('and are cut off, since we send none', () => raw.ended);
  await transport.close();
});

t.test('a silent outgoing link is closed too', async (t) => {
  // The transport dials a server that welcomes it, and then stays silent.
  let received = 0;
  const mute: Server = createServer((socket) => {
    socket.on('error', () => {});
    socket.on('data', () => {
      received += 1;
    });
    socket.write(Buffer.concat([PREAMBLE, frame('welcome', json(HANDSHAKE))]));
  });
  await new Promise<void>((resolve) => {
    mute.listen(0, '127.0.0.1', resolve);
  });
  const port = (mute.address() as { port: number }).port;

  const lost: ServerId[] = [];
  const dialler = await startServer(
    { members: reaching(port), limits: { keepaliveMs: 20 } },
    {
      unreachable: (id) => {
        lost.push(id);
      },
    },
  );

  await waitUntil('linked', () => dialler.transport.peersConnected === 1);
  await waitUntil('the dialler finds out too', () => lost.includes(SERVER_2));
  t.ok(received > 0);

  await dialler.transport.close();
  await new Promise<void>((resolve) => {
    mute.close(() => resolve());
  });
});

/**
 * The response that server 2 gets for this start. Retries until the connection of its previous
 * start has closed.
 */
async function responseTo(transport: TcpTransport, number: number, nonce: string): Promise<string> {
  let reply = '';
  await waitUntil('the connection of the previous start to close', async () => {
    const raw = new RawPeer(transport.address, greeting({ start: startOf(number, nonce) }));
    await waitUntil('an answer', () => raw.frames.length > 0);
    const { type, code } = raw.answer() as { type: string; code?: string };
    raw.socket.destroy();
    reply = code ?? type;
    return reply !== 'stillConnected';
  });
  return reply;
}

t.test(
  'a second process of the same server is rejected while the first is connected',
  async (t) => {
    const { transport } = await startServer();
    const first = new RawPeer(transport.address, greeting());
    await waitUntil('the first is in', () => first.frames.length === 1);

    const second = new RawPeer(transport.address, greeting({ start: startOf(6, 'six') }));
    await waitUntil('a later start is refused while the first lives', () => second.ended);
    t.match(second.answer(), { type: 'rejection', code: 'stillConnected' });
    t.notOk(first.ended);

    first.socket.destroy();
    t.equal(
      await responseTo(transport, 6, 'six'),
      'welcome',
      'it is accepted once the first is gone',
    );
    await transport.close();
  },
);

t.test(
  'a disk that was copied or rolled back is rejected, even after the rejecting manager restarts',
  async (t) => {
    const directory = await mkdtemp(join(tmpdir(), 'quorate-peers-'));
    t.teardown(() => rm(directory, { recursive: true, force: true }));
    /**
     * Restarts server 1 on the same directory, and returns its response to each of these starts.
     */
    const responses = async (...starts: [number, string][]): Promise<string[]> => {
      const bootStore = new PeerStore(directory);
      const { transport } = await startServer({ bootStore });
      const list: string[] = [];
      for (const [number, nonce] of starts) list.push(await responseTo(transport, number, nonce));
      await transport.close();
      await bootStore.flush();
      return list;
    };

    // After start 2 with the nonce b, start 1 is a rollback, and start 2 with another nonce a copy.
    t.same(await responses([1, 'a'], [1, 'a'], [2, 'b'], [1, 'a'], [2, 'c'], [2, 'b']), [
      'welcome',
      'welcome',
      'welcome',
      'diskRolledBack',
      'diskCopied',
      'welcome',
    ]);

    t.same(await responses([1, 'a'], [2, 'c'], [3, 'd'], [2, 'b']), [
      'diskRolledBack',
      'diskCopied',
      'welcome',
      'diskRolledBack',
    ]);
    t.same([...new PeerStore(directory).seen], [[SERVER_2, startOf(3, 'd')]]);

    await writeFile(join(directory, 'peers'), 'dust');
    t.match(new PeerStore(directory).damage, /peers cannot be read/);
    t.same(
      await responses([2, 'b'], [3, 'd'], [2, 'b']),
      ['welcome', 'welcome', 'diskRolledBack'],
      'after the file was damaged, tracking starts over',
    );
    t.equal(new PeerStore(directory).damage, null);

    // The store writes at once, and syncs in the background.
    const store = new PeerStore(directory, t.threw);
    store.save(new Map([[SERVER_2, startOf(4, 'e')]]));
    t.equal(
      new PeerStore(directory).seen.get(SERVER_2)?.number,
      4,
      'a boot counts before it is synced',
    );
    store.saveRejection({ code: 'diskCopied', text: 'a copy' });
    await store.flush();
    t.ok(new PeerStore(directory).rejection, 'a late sync does not undo a newer write');
  },
);

t.test(
  'managers share the starts that they have seen, so one that was down also disconnects an old copy of a disk',
  async (t) => {
    const { transport } = await startServer();
    const old = new RawPeer(transport.address, greeting());
    await waitUntil('it is let in', () => old.frames.length === 1);

    // Server 2 is connected with its start 5, but server 3 reports that it has seen start 6.
    const third = { ...HELLO, serverId: 3, name: 'm3', start: { number: 1, nonce: 'one' } };
    const other = new RawPeer(
      transport.address,
      Buffer.concat([
        PREAMBLE,
        frame('hello', json(third)),
        frame('boots', json({ 2: { number: 6, nonce: 'six' } })),
      ]),
    );
    await waitUntil('the connection of the old copy to end', () => old.ended);

    t.notOk(other.ended);
    t.equal(await responseTo(transport, 5, 'five'), 'diskRolledBack');
    t.equal(await responseTo(transport, 6, 'six'), 'welcome');

    other.socket.write(frame('boots', json({ 2: { number: 'six' } })));
    await waitUntil('unreadable input closes the connection', () => other.ended);
    await transport.close();
  },
);

t.test(
  'a removed server is told so, and a server of a newer timeline tells an older one to stop',
  async (t) => {
    const bookWith = (change: object): string =>
      JSON.stringify({ ...JSON.parse(BOOK.text), ...change });

    // In the book of server 1, server 2 has been removed.
    const stopCodes: string[] = [];
    const { transport } = await startServer({
      members: new Members(
        {
          index: logIndex(9),
          text: bookWith({
            nextId: 5,
            managers: JSON.parse(BOOK.text).managers.filter(
              (manager: { id: number }) => manager.id !== 2,
            ),
          }),
        },
        () => {},
      ),
      onRetired: (code) => stopCodes.push(code),
    });

    const sendHello = async (fields: object): Promise<unknown> => {
      const raw = new RawPeer(transport.address, greeting(fields));
      await waitUntil('the connection ends', () => raw.ended);
      return raw.answer();
    };

    t.match(await sendHello({}), {
      code: 'managerRemoved',
      text: /manager m2 is no longer a member of the cluster: it was removed.*quorate join --rejoin/,
    });
    t.match(await sendHello({ name: 'm3' }), {
      code: 'managerRemoved',
      text: /its name belongs to another disk/,
    });
    t.match(
      await sendHello({
        serverId: 3,
        book: { index: 1, text: bookWith({ timeline: { number: 1, nonce: 'old' } }) },
      }),
      { code: 'staleTimeline' },
    );

    // Whatever book the removed server shows, it can neither return nor stop server 1.
    for (const [text, code] of [
      [bookWith({ nextId: 5 }), 'managerRemoved'],
      [bookWith({ nextId: 5, managers: [] }), 'managerRemoved'],
      [bookWith({ timeline: { number: 3, nonce: 'new' } }), 'timelineConflict'],
      ['{}', 'badHello'],
    ])
      t.match(await sendHello({ book: { index: 1e9, text } }), { code }, 'a forged book');
    t.same(stopCodes, []);

    // Server 3 is a member, so its newer timeline counts.
    t.match(
      await sendHello({
        serverId: 3,
        book: { index: 1, text: bookWith({ timeline: { number: 3, nonce: 'new' } }) },
      }),
      { code: 'timelineConflict' },
    );
    t.same(stopCodes, ['staleTimeline'], 'this manager has to stop');
    await transport.close();
  },
);

t.test('a peer that cannot be reached is logged after 5 s, and then rarely', async (t) => {
  const port = await freePort();
  const clock = new ManualClock();
  const { transport, logger } = await startServer({ members: reaching(port), clock });
  const countWarnings = () => logger.lines.filter(({ level }) => level === 'warn').length;
  const failAgainAfter = async (ms: number): Promise<void> => {
    const earlier = transport.getDialFailure?.(SERVER_2);
    clock.jump(ms);
    await waitUntil('another attempt', () => transport.getDialFailure?.(SERVER_2) !== earlier);
  };

  await waitUntil('the first attempt', () => transport.getDialFailure?.(SERVER_2) !== null);
  t.equal(countWarnings(), 0, 'the peer may be restarting');
  await failAgainAfter(5000);
  t.equal(
    logger.lines.at(-1)?.message,
    `no connection to manager m2 at 127.0.0.1:${port}: the connection was refused`,
  );
  await failAgainAfter(60_000);
  t.equal(countWarnings(), 1);
  await failAgainAfter(300_000);
  t.equal(countWarnings(), 2);
  await transport.close();
});

t.test('a dialler that reaches the wrong peer logs it, and keeps retrying', async (t) => {
  for (const [code, response] of [
    ['wrongServer', frame('welcome', json({ ...HANDSHAKE, serverId: 3 }))],
    ['wrongCluster', frame('welcome', json({ ...HANDSHAKE, clusterId: 'd' }))],
    ['badWelcome', frame('welcome', json({}))],
    ['badWelcome', frame('welcome', json({ ...HANDSHAKE, start: 1 }))],
    ['unknownPeer', frame('rejection', json({ code: 'unknownPeer', text: 'who are you' }))],
    ['frameTooLarge', encodeFrameHeader('welcome', [new Uint8Array(100_000)])],
  ] as [string, Uint8Array][]) {
    let dialled = 0;
    const other = createServer((socket) => {
      dialled += 1;
      socket.on('error', () => {}).resume();
      socket.end(Buffer.concat([PREAMBLE, response]));
    });
    await new Promise<void>((resolve) => {
      other.listen(0, '127.0.0.1', resolve);
    });
    const port = (other.address() as { port: number }).port;

    const { transport, logger } = await startServer({
      members: reaching(port),
      limits: { rejectedBackoffMs: 30, maxBackoffMs: 30 },
    });
    await waitUntil(`${code}: dialled again`, () => dialled >= 3);

    t.equal(transport.peersConnected, 0);
    t.equal(
      logger.lines.filter((line) => line.fields['code'] === code).length,
      1,
      `${code}: logged once`,
    );

    await transport.close();
    await new Promise<void>((resolve) => {
      other.close(() => resolve());
    });
  }
});

t.test(
  'a full send queue drops messages, reports the peer as unreachable, and stays within its limit',
  async (t) => {
    const sockets: Socket[] = [];
    const stuck = createServer((socket) => {
      sockets.push(socket.on('error', () => {}));
      socket.once('data', () => {
        socket.write(Buffer.concat([PREAMBLE, frame('welcome', json(HANDSHAKE))]));
        socket.pause();
      });
    });
    await new Promise<void>((resolve) => {
      stuck.listen(0, '127.0.0.1', resolve);
    });
    const port = (stuck.address() as { port: number }).port;

    const lost: ServerId[] = [];
    const { transport } = await startServer(
      { members: reaching(port), limits: { maxQueueBytes: 1 << 20 } },
      {
        unreachable: (id) => {
          lost.push(id);
        },
      },
    );
    await waitUntil('linked', () => transport.peersConnected === 1);

    const data = new Uint8Array(256 << 10);
    const big: Message = {
      type: 'appendRequest',
      from: SERVER_1,
      to: SERVER_2,
      term: term(1),
      prevIndex: logIndex(0),
      prevTerm: term(0),
      commit: logIndex(0),
      entries: [{ index: logIndex(1), term: term(1), kind: 'command', data }],
    };
    for (let index = 0; index < 400; index += 1) {
      transport.send(big);
      if (index % 10 === 0) await delay(1);
    }

    t.ok(
      transport.stats.messagesDropped > 300,
      `dropped ${transport.stats.messagesDropped} of 400`,
    );
    t.ok(lost.includes(SERVER_2));

    await transport.close();
    for (const socket of sockets) socket.destroy();
    await new Promise<void>((resolve) => {
      stuck.close(() => resolve());
    });
  },
);

t.test('a long message is reported while it arrives', async (t) => {
  const clock = new ManualClock();
  const senders: ServerId[] = [];
  const { transport } = await startServer({ clock }, { receiving: (from) => senders.push(from) });
  t.teardown(() => transport.close());

  const raw = new RawPeer(transport.address, greeting());
  raw.socket.write(encodeFrameHeader('message', [new Uint8Array(32 << 20)]));
  await waitUntil('a report', () => {
    clock.set(clock.nowMs() + 50);
    raw.socket.write(new Uint8Array(4000));
    return senders.length > 0;
  });

  t.equal(senders[0], SERVER_2);
});
