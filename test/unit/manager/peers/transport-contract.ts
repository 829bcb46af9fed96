/** One suite for every implementation of `PeerTransport`: TCP, TLS and the simulator's network. */
import type { SnapshotMeta } from '../../../../raft/entry.ts';
import {
  logIndex,
  NO_SERVER,
  type ServerId,
  serverId,
  type Term,
  term,
} from '../../../../raft/ids.ts';
import type { Message } from '../../../../raft/message.ts';
import type {
  HandoffState,
  MachineStatus,
  PeerTransport,
  TransportEvents,
} from '../../../../src/manager/peers/transport.ts';
import { session } from '../../../../src/model/ids.ts';
import type { WorkerHeartbeat } from '../../../../src/protocol/worker-messages.ts';
import type { SnapshotReader } from '../../../../storage/storage.ts';
import t from '../../../support/exact-tap.ts';

/** One network of servers 1, 2, 3: real sockets, or simulated ones. */
export interface TransportWorld {
  /** Creates a new transport for a server, as after a restart. The suite starts and closes it. */
  open(server: ServerId): PeerTransport;
  /**
   * Resolves when the condition holds, advancing time if it is virtual. Throws with `what` after
   * some seconds.
   */
  until(status: () => boolean, what: string): Promise<unknown>;
  /** Lets some time pass in which nothing should happen. */
  idle(): Promise<void>;
  close(): Promise<void>;
}

const A = serverId(1);
const B = serverId(2);
const C = serverId(3);
const META: SnapshotMeta = {
  index: logIndex(7),
  term: term(3),
  configuration: {
    voters: [A, B, C],
    outgoing: null,
    learners: [],
    next: null,
    book: '',
  },
};

/** Records what one server receives. */
class Inbox implements TransportEvents {
  readonly messages: Message[] = [];
  readonly unreached: ServerId[] = [];
  readonly handoffs: HandoffState[] = [];
  readonly machineStatuses: [ServerId, MachineStatus][] = [];
  readonly snapshots: {
    from: ServerId;
    term: Term;
    meta: SnapshotMeta;
    chunks: Uint8Array[];
    error: Error | null;
  }[] = [];
  takeSnapshot = true;
  /** Reject a snapshot after this many chunks. */
  maxChunks = Infinity;
  /** True while `send` runs, which must not emit events. */
  sending = false;
  reentered = false;

  message(message: Message): void {
    this.reentered ||= this.sending;
    this.messages.push(message);
  }

  handoff(handoff: HandoffState): void {
    this.handoffs.push(handoff);
  }

  machineStatus(from: ServerId, status: MachineStatus): void {
    this.machineStatuses.push([from, status]);
  }

  readonly heartbeats: WorkerHeartbeat[] = [];

  workerHeartbeats(heartbeats: readonly WorkerHeartbeat[]): void {
    this.heartbeats.push(...heartbeats);
  }

  readonly refusedBy = new Set<ServerId>();

  receiving(): void {}

  refused(server: ServerId): void {
    this.refusedBy.add(server);
  }

  unreachable(server: ServerId): void {
    this.reentered ||= this.sending;
    this.unreached.push(server);
  }

  async snapshot(
    from: ServerId,
    inTerm: Term,
    meta: SnapshotMeta,
    chunks: AsyncIterable<Uint8Array>,
  ): Promise<boolean> {
    const seen = {
      from,
      term: inTerm,
      meta,
      chunks: [] as Uint8Array[],
      error: null as Error | null,
    };
    this.snapshots.push(seen);
    try {
      for await (const chunk of chunks) {
        seen.chunks.push(chunk);
        if (seen.chunks.length >= this.maxChunks) return false;
      }
    } catch (error) {
      seen.error = error as Error;
      throw error;
    }
    return this.takeSnapshot;
  }
}

const heartbeat = (from: ServerId, to: ServerId, round: number): Message => ({
  type: 'heartbeat',
  from,
  to,
  term: term(1),
  commit: logIndex(0),
  commitTerm: term(0),
  round,
});

const rounds = (inbox: Inbox): number[] =>
  inbox.messages.map((message) => (message.type === 'heartbeat' ? message.round : -1));
const isIncreasing = (list: readonly number[]): boolean =>
  list.every((value, index) => index === 0 || value > (list[index - 1] as number));

function append(from: ServerId, to: ServerId, bytes: number): Message {
  const entries = [1, 2].map((index) => ({
    index: logIndex(index),
    term: term(1),
    kind: 'command' as const,
    data: new Uint8Array(bytes).fill(index),
  }));
  return {
    type: 'appendRequest',
    from,
    to,
    term: term(1),
    prevIndex: logIndex(0),
    prevTerm: term(0),
    commit: logIndex(0),
    entries,
  };
}

/**
 * A snapshot of `count` chunks. It can fail at a chunk, or wait for `hold` after its first chunk.
 */
function createReader(
  count: number,
  bytes: number,
  options: { failAfter?: number; hold?: Promise<void> } = {},
): SnapshotReader & { closed: boolean } {
  return {
    meta: META,
    closed: false,
    async *chunks(from = 0) {
      for (let index = from; index < count; index += 1) {
        if (index === options.failAfter) throw new Error('the disk is gone');
        if (index === 1 && options.hold !== undefined) await options.hold;
        yield new Uint8Array(bytes).fill(index);
      }
    },
    async close() {
      this.closed = true;
    },
  };
}

/** Tests the contract of Transport on any implementation. */
export function transportContract(name: string, newWorld: () => Promise<TransportWorld>): void {
  t.test(`transport contract: ${name}`, async (suite) => {
    /** Starts the first `count` servers. The others are created but not started. */
    async function startServers(count = 2) {
      const net = await newWorld();
      const [a, b, c] = [net.open(A), net.open(B), net.open(C)];
      const [inboxA, inboxB, inboxC] = [new Inbox(), new Inbox(), new Inbox()];
      const started = [
        { transport: a, inbox: inboxA },
        { transport: b, inbox: inboxB },
        { transport: c, inbox: inboxC },
      ].slice(0, count);
      for (const { transport, inbox } of started) await transport.start(inbox);

      const closeAll = async (): Promise<void> => {
        for (const { transport } of started) await transport.close();
        await net.close();
      };
      return { net, a, b, c, inboxA, inboxB, inboxC, closeAll };
    }

    /** Sends numbered heartbeats until one arrives, which shows that the link is up. */
    async function untilLinked(
      net: TransportWorld,
      from: PeerTransport,
      inbox: Inbox,
      message: (round: number) => Message,
    ): Promise<number> {
      let round = 0;
      let last = 0;
      const before = inbox.messages.length;
      await net.until(() => {
        round += 1;
        const sent = message(round);
        last = sent.type === 'heartbeat' ? sent.round : -1;
        from.send(sent);
        return inbox.messages.length > before;
      }, 'the first message arrives');
      await net.until(() => rounds(inbox).at(-1) === last, 'the last message sent arrives');
      return last;
    }

    await suite.test('messages arrive whole and in the order they were sent', async (t) => {
      const { net, a, b, inboxA, inboxB, closeAll } = await startServers();
      const first = await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));

      for (let index = 1; index <= 2000; index += 1) {
        a.send(heartbeat(A, B, first + index));
        if (index % 7 === 0) a.flush();
      }
      await net.until(() => rounds(inboxB).at(-1) === first + 2000, 'the last of 2000 messages');

      t.ok(isIncreasing(rounds(inboxB)), 'in order');
      t.same(
        rounds(inboxB).slice(-2000),
        Array.from({ length: 2000 }, (_, index) => first + 1 + index),
        'none is lost while the link is up',
      );

      await untilLinked(net, b, inboxA, (round) => heartbeat(B, A, round));
      t.ok(isIncreasing(rounds(inboxA)), 'in the other direction too');
      await closeAll();
    });

    await suite.test('entries arrive intact, in their own buffers', async (t) => {
      const { net, a, inboxB, closeAll } = await startServers();
      await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));

      for (const bytes of [0, 1, 300, 70_000, 3 << 20]) {
        const sent = append(A, B, bytes);
        a.send(sent);
        await net.until(
          () => inboxB.messages.at(-1)?.type === 'appendRequest',
          `an append of ${bytes} bytes`,
        );

        const actual = inboxB.messages.pop();
        t.ok(
          actual?.type === 'appendRequest' &&
            actual.entries.every(
              (entry, index) =>
                entry.data.length === bytes && entry.data.every((byte) => byte === index + 1),
            ),
          `${bytes} bytes`,
        );
      }
      await closeAll();
    });

    await suite.test(
      'a handoff arrives unchanged, and one to an unknown server is harmless',
      async (t) => {
        const { net, a, inboxB, closeAll } = await startServers();
        await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));
        const handoff: HandoffState = {
          term: term(3),
          at: 1_700_000_000_123,
          silent: [session(7), session(2 ** 40)],
          lagMs: 300,
        };

        a.sendHandoff(serverId(99), handoff);
        a.sendHandoff(B, handoff);

        await net.until(() => inboxB.handoffs.length === 1, 'the handoff');
        t.same(inboxB.handoffs, [handoff]);
        await closeAll();
        a.sendHandoff(B, handoff);
      },
    );

    await suite.test('the heartbeats of workers arrive unchanged', async (t) => {
      const { net, a, inboxB, closeAll } = await startServers();
      await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));
      const heartbeats = [
        { nodeId: 'n1', session: 7, blockedMs: 250 },
        { nodeId: 'n2', session: 0, blockedMs: 0, incarnation: 'i' },
      ];

      a.sendWorkerHeartbeats(NO_SERVER, heartbeats);
      a.sendWorkerHeartbeats(B, heartbeats);

      await net.until(() => inboxB.heartbeats.length > 0, 'the heartbeats');
      t.strictSame(inboxB.heartbeats, heartbeats);
      await closeAll();
    });

    await suite.test(
      'a message to an unknown server, or from a closed transport, is harmless',
      async (t) => {
        const { net, a, inboxA, closeAll } = await startServers(1);

        a.send(heartbeat(A, NO_SERVER, 1));
        a.send(heartbeat(A, serverId(99), 1));
        a.flush();
        await net.idle();
        t.same(inboxA.messages, []);

        await closeAll();
        a.send(heartbeat(A, B, 1));
        a.flush();
        t.equal(
          await a.sendSnapshot(B, term(1), createReader(1, 1)),
          false,
          'sending a snapshot fails too',
        );
        await a.close();
      },
    );

    await suite.test(
      'a peer that is down or dies is reported as unreachable, but never from within send',
      async (t) => {
        const { net, a, b, inboxA, inboxB, closeAll } = await startServers();
        await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));
        inboxA.unreached.length = 0;

        await b.close();
        await net.until(() => {
          inboxA.sending = true;
          a.send(heartbeat(A, B, 1));
          inboxA.sending = false;
          return inboxA.unreached.includes(B);
        }, 'unreachable after the peer died');

        inboxA.unreached.length = 0;
        await net.until(() => {
          inboxA.sending = true;
          a.send(heartbeat(A, B, 1));
          a.send(heartbeat(A, C, 1));
          inboxA.sending = false;
          return inboxA.unreached.includes(B) && inboxA.unreached.includes(C);
        }, 'unreachable again for later messages, also for a peer that never started');

        await net.until(() => inboxA.refusedBy.has(B), 'its closed port is reported');
        t.notOk(inboxA.reentered, 'send never emits events synchronously');
        await closeAll();
      },
    );

    await suite.test(
      'a restarted peer is found again, in both directions, within a second or so',
      async (t) => {
        const { net, a, b, inboxA, inboxB, closeAll } = await startServers();
        const last = await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));

        await b.close();
        await net.idle();
        const restarted = net.open(B);
        const inbox = new Inbox();
        await restarted.start(inbox);

        await untilLinked(net, a, inbox, (round) => heartbeat(A, B, last + round));
        await untilLinked(net, restarted, inboxA, (round) => heartbeat(B, A, round));
        t.ok(isIncreasing(rounds(inbox)), 'in order');
        await restarted.close();
        await closeAll();
      },
    );

    await suite.test('three servers do not mix their messages', async (t) => {
      const { net, b, c, inboxA, closeAll } = await startServers(3);
      await untilLinked(net, b, inboxA, (round) => heartbeat(B, A, round));
      inboxA.messages.length = 0;

      await untilLinked(net, c, inboxA, (round) => heartbeat(C, A, round));
      t.ok(inboxA.messages.every((message) => message.from === C));
      await closeAll();
    });

    await suite.test('a snapshot arrives whole and in order, alongside messages', async (t) => {
      const { net, a, inboxB, closeAll } = await startServers();
      await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));

      const source = createReader(60, 100_000);
      let response: boolean | null = null;
      const sending = a.sendSnapshot(B, term(3), source).then((ok) => {
        response = ok;
      });
      await net.until(() => response !== null, 'the answer to the snapshot');
      await sending;

      t.equal(response, true);
      const [actual] = inboxB.snapshots;
      t.match(actual, { from: A, term: 3, meta: META, error: null });
      t.same(
        actual?.chunks.map((chunk) => [chunk.length, chunk[0], chunk.at(-1)]),
        Array.from({ length: 60 }, (_, index) => [100_000, index, index]),
      );
      t.equal(source.closed, false, 'the caller still owns the reader');
      await closeAll();
    });

    await suite.test('an empty snapshot can be sent', async (t) => {
      const { net, a, inboxB, closeAll } = await startServers();

      let response: boolean | null = null;
      void a.sendSnapshot(B, term(3), createReader(0, 0)).then((ok) => {
        response = ok;
      });
      await net.until(() => response !== null, 'the answer');

      t.equal(response, true);
      t.same(inboxB.snapshots[0]?.chunks, []);
      await closeAll();
    });

    await suite.test(
      'sendSnapshot returns false if the snapshot is refused, at its end or midway',
      async (t) => {
        const { net, a, inboxB, closeAll } = await startServers();

        for (const reject of [
          (inbox: Inbox) => {
            inbox.takeSnapshot = false;
          },
          (inbox: Inbox) => {
            inbox.maxChunks = 3;
          },
        ]) {
          reject(inboxB);
          let response: boolean | null = null;
          void a.sendSnapshot(B, term(3), createReader(200, 10_000)).then((ok) => {
            response = ok;
          });
          await net.until(() => response !== null, 'the answer');
          t.equal(response, false);
        }
        t.equal(inboxB.snapshots[1]?.chunks.length, 3, 'no more is read than was asked for');

        const heartbeats = rounds(inboxB).length;
        await untilLinked(net, a, inboxB, (round) => heartbeat(A, B, round));
        t.ok(rounds(inboxB).length > heartbeats, 'messages still arrive');
        await closeAll();
      },
    );

    await suite.test(
      'if the source of a snapshot fails, the sender gets false and the receiver an error',
      async (t) => {
        const { net, a, inboxB, closeAll } = await startServers();

        let response: boolean | null = null;
        void a.sendSnapshot(B, term(3), createReader(20, 1000, { failAfter: 5 })).then((ok) => {
          response = ok;
        });
        await net.until(() => response !== null, 'the answer');

        t.equal(response, false);
        await net.until(
          () => inboxB.snapshots[0]?.error !== null,
          'the receiver sees the break, not an end',
        );
        t.ok((inboxB.snapshots[0]?.chunks.length ?? 0) <= 5);
        await closeAll();
      },
    );

    await suite.test(
      'a snapshot whose receiver or sender dies in the middle ends on both sides',
      async (t) => {
        for (const dies of ['receiver', 'sender'] as const) {
          const { net, a, b, inboxB, closeAll } = await startServers();
          let release: () => void = () => {};
          const hold = new Promise<void>((resolve) => {
            release = resolve;
          });

          let response: boolean | null = null;
          void a.sendSnapshot(B, term(3), createReader(100, 10_000, { hold })).then((ok) => {
            response = ok;
          });
          await net.until(() => inboxB.snapshots[0]?.chunks.length === 1, 'the first chunk');

          await ((dies === 'receiver' ? b : a) as PeerTransport).close();
          release();

          await net.until(
            () => response !== null && inboxB.snapshots[0]?.error !== null,
            `both sides know that the ${dies} died`,
          );
          t.equal(response, false);
          await closeAll();
        }
      },
    );

    await suite.test('sendSnapshot returns false if the peer is down', async (t) => {
      const { net, a, closeAll } = await startServers(1);

      let response: boolean | null = null;
      void a.sendSnapshot(C, term(3), createReader(1, 1)).then((ok) => {
        response = ok;
      });
      await net.until(() => response !== null, 'the answer');

      t.equal(response, false);
      await closeAll();
    });
  });
}
