/**
 * Sending a snapshot between two real disks, over a link that breaks or damages chunks.
 *
 * The storage's fixtures are `meta(index, term)`, `hard(term, vote, commit)` for Raft's hard state,
 * and `run(from, to, term)` for log entries. `state` reads all records.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { SnapshotMeta } from '../../../../../raft/entry.ts';
import {
  type LogIndex,
  type ServerId,
  serverId,
  type Term,
  term,
} from '../../../../../raft/ids.ts';
import type { InstallSnapshot } from '../../../../../raft/message.ts';
import { DEFAULT_PEER_LIMITS } from '../../../../../src/manager/peers/peer-context.ts';
import { createTcpTransport } from '../../../../../src/manager/peers/peers.ts';
import type { IncomingChunks, PeerTransport } from '../../../../../src/manager/peers/transport.ts';
import type { SnapshotHost } from '../../../../../src/manager/replica/snapshots/host.ts';
import { SnapshotReceiver } from '../../../../../src/manager/replica/snapshots/receiver.ts';
import { SnapshotSender } from '../../../../../src/manager/replica/snapshots/sender.ts';
import type { Logger } from '../../../../../src/shared/logger.ts';
import { openLevelStorage } from '../../../../../storage/level-storage.ts';
import { type SnapshotReader, type Storage, StorageError } from '../../../../../storage/storage.ts';
import t, { type Test } from '../../../../support/exact-tap.ts';
import { directoryOf, founded } from '../../../../support/manager/bootstrapped.ts';
import { ManualClock } from '../../../../support/manual-clock.ts';
import {
  batch,
  hard,
  meta,
  OPTIONS,
  put,
  run,
  state,
} from '../../../../support/storage/builders.ts';

t.setTimeout(120_000);

/** One manager's snapshots on a real disk. */
class Side {
  readonly clock = new ManualClock();
  /** For each outgoing stream that has ended, whether it has succeeded. */
  readonly sent: boolean[] = [];
  readonly installed: SnapshotMeta[] = [];
  readonly failed: StorageError[] = [];
  readonly logged: string[] = [];
  term: Term = term(4);
  commit = 0;
  readonly stats = { resumed: 0, installed: 0 };
  readonly sender: SnapshotSender;
  readonly receiver: SnapshotReceiver;
  readonly storage: Storage;

  constructor(id: number, storage: Storage, transport: PeerTransport) {
    this.storage = storage;
    const host: SnapshotHost = {
      stats: this.stats,
      hasSpace: () => true,
      isTooLargeFor: () => false,
      storage,
      transport,
      clock: this.clock,
      logger: { log: (_, message) => void this.logged.push(message), child: () => ({}) as never },
      self: serverId(id),
      getName: (server) => `m${server}`,
      status: () => ({
        alive: true,
        term: this.term,
        commit: this.commit as LogIndex,
        installing: false,
      }),
      firstIndex: () => 1 as LogIndex,
      sent: (_, ok) => {
        this.sent.push(ok);
      },
      install: (message: InstallSnapshot) => {
        this.installed.push(message.snapshot);
        return true;
      },
      diskFailed: (error) => {
        this.failed.push(error);
      },
    };
    this.sender = new SnapshotSender(host);
    this.receiver = new SnapshotReceiver(host);
  }
}

/** A link between two managers that can break after `breakAfter` chunks, or alter chunks. */
class Link implements PeerTransport {
  to: Side | null = null;
  breakAfter = Number.POSITIVE_INFINITY;
  change: (chunk: Uint8Array, number: number) => Uint8Array = (chunk) => chunk;
  /** For each stream, the sequence numbers of the chunks that it carried. */
  readonly streams: number[][] = [];

  async start(): Promise<void> {}
  send(): void {}
  sendHandoff(): void {}
  sendMachineStatus(): void {}
  sendWorkerHeartbeats(): void {}
  flush(): void {}
  silentMs(): number {
    return 0;
  }
  connectedMs(): number {
    return 0;
  }
  async close(): Promise<void> {}

  async sendSnapshot(_to: ServerId, inTerm: Term, reader: SnapshotReader): Promise<boolean> {
    const numbers: number[] = [];
    this.streams.push(numbers);
    let next = 1;
    const { breakAfter } = this;
    const link = this;

    async function* stream(): AsyncGenerator<Uint8Array> {
      // The first pass sends only chunk 0. The receiver then says where the second pass begins.
      for (const pass of [0, 1]) {
        for await (const chunk of reader.chunks(pass === 0 ? 0 : next)) {
          if (numbers.length >= breakAfter) throw new Error('the link broke');
          // A chunk has its sequence number at offset 8.
          numbers.push(Buffer.from(chunk).readUInt32BE(8));
          yield link.change(chunk, numbers.length - 1);
          if (pass === 0) break;
        }
      }
    }

    const incoming: IncomingChunks = {
      [Symbol.asyncIterator]: stream,
      resumeAt: (number) => {
        next = number;
      },
    };
    return (this.to as Side).receiver.receive(serverId(1), inTerm, reader.meta, incoming);
  }
}

/** A sender whose state has 2,000 records up to index 40, and an empty receiver. */
async function openPair(
  t: Test,
): Promise<{ from: Side; to: Side; link: Link; content: Record<string, string> }> {
  const path = mkdtempSync(join(tmpdir(), 'quorate-snapshots-'));
  const storages = await Promise.all(
    [1, 2].map((id) =>
      openLevelStorage({ ...OPTIONS, serverId: serverId(id), directory: join(path, String(id)) }),
    ),
  );
  t.teardown(async () => {
    for (const storage of storages) await storage.close();
    rmSync(path, { recursive: true, force: true });
  });

  const [source, target] = storages as Storage[] as [Storage, Storage];
  const changes = Array.from({ length: 2000 }, (_, index) =>
    put(`t/${String(index).padStart(4, '0')}`, `${index} `.repeat(150)),
  );
  await source.write(
    batch({
      hardState: hard(4, 0, 0),
      entries: run(1, 50, 4),
      state: changes,
      applied: meta(40, 4),
    }),
  );

  const link = new Link();
  const from = new Side(1, source, link);
  const to = new Side(2, target, new Link());
  link.to = to;
  return { from, to, link, content: await state(source) };
}

async function untilStreamsEnded(side: Side, count: number): Promise<void> {
  const deadline = performance.now() + 90_000;
  while (side.sent.length < count) {
    if (performance.now() > deadline)
      throw new Error(`${side.sent.length} of ${count} streams ended`);
    await new Promise((done) => setImmediate(done));
  }
}

t.test(
  'a broken stream resumes at the missing chunk of the same snapshot, and the state arrives complete',
  async (t) => {
    const { from, to, link, content } = await openPair(t);

    let stream = 0;
    for (const breakAfter of [3, 2, 1, Number.POSITIVE_INFINITY]) {
      link.breakAfter = breakAfter;
      from.sender.send(serverId(2), from.term);
      // Later writes do not change the snapshot.
      await from.storage.write(
        batch({ state: [put('t/0000', `later ${stream}`)], applied: meta(41 + stream, 4) }),
      );
      // Skip the backoff after the previous failure.
      from.clock.jump(10_000);
      stream += 1;
      await untilStreamsEnded(from, stream);
    }

    t.same(from.sent, [false, false, false, true]);
    const last = link.streams[3]?.at(-1) as number;
    t.ok(last > 3, `${last + 1} chunks`);
    t.same(
      link.streams,
      [[0, 1, 2], [0, 3], [0], [0, ...Array.from({ length: last - 3 }, (_, index) => index + 4)]],
      'each stream sends the first chunk, and then the missing ones',
    );
    t.equal(to.stats.resumed, 3);
    t.equal(to.logged.filter((message) => message.includes('could not be installed')).length, 3);
    t.same(to.installed, [meta(40, 4)]);

    await to.storage.write(batch({ hardState: hard(4, 0, 40), snapshot: meta(40, 4) }));
    t.same(await state(to.storage), content);
    t.equal(from.sender.sending, false, 'the snapshot is released');
  },
);

t.test('a transfer starts over after a timeout, a new leader or a damaged chunk', async (t) => {
  const { from, to, link } = await openPair(t);
  /** Sends one stream, and returns the numbers of the chunks that it has carried. */
  const sendSnapshot = async (breakAfter: number): Promise<number[]> => {
    link.breakAfter = breakAfter;
    from.clock.jump(10_000);
    from.sender.send(serverId(2), from.term);
    from.clock.jump(10_000);
    await untilStreamsEnded(from, link.streams.length === 0 ? 1 : from.sent.length + 1);
    return link.streams.at(-1) as number[];
  };

  t.same(await sendSnapshot(3), [0, 1, 2]);
  t.ok(from.sender.sending, 'the snapshot is kept for a retry');

  // The sender keeps its snapshot for 30 s, and the receiver keeps the chunks for 60 s.
  from.clock.jump(31_000);
  t.notOk(from.sender.sending, 'but not for long');
  await from.storage.write(batch({ state: [put('t/0000', 'later')], applied: meta(41, 4) }));
  t.same(await sendSnapshot(2), [0, 1], 'a new snapshot is sent from the start');
  t.equal(to.stats.resumed, 0);

  to.clock.jump(61_000);
  t.same(await sendSnapshot(3), [0, 1, 2], 'the receiver discarded its staged chunks');

  // This stream resumes, but its second chunk has a flipped bit.
  link.change = (chunk, number) => {
    if (number !== 1) return chunk;
    const copy = Uint8Array.from(chunk);
    copy[30] = (copy[30] as number) ^ 1;
    return copy;
  };
  await sendSnapshot(Number.POSITIVE_INFINITY);
  link.change = (chunk) => chunk;
  t.equal(to.stats.resumed, 1);
  t.same(await sendSnapshot(3), [0, 1, 2], 'a stream does not resume after a damaged chunk');

  from.term = term(5);
  to.term = term(5);
  await from.storage.write(
    batch({
      hardState: hard(5, 1, 0),
      entries: run(51, 51, 5),
      state: [put('t/0001', 'later')],
      applied: meta(42, 4),
    }),
  );
  const fresh = await sendSnapshot(2);
  t.same(fresh, [0, 1], 'a new leadership takes a new snapshot');

  to.term = term(6);
  await sendSnapshot(Number.POSITIVE_INFINITY);
  t.notOk(to.installed.length, 'a snapshot from an old leader is not installed');
});

t.test('a rejected snapshot is retried with a growing backoff, up to five seconds', async (t) => {
  const { from, link } = await openPair(t);
  link.breakAfter = 0;

  const pauses: number[] = [];
  for (let count = 1; count <= 9; count += 1) {
    // The second request of each round must not start another stream.
    const startedAt = from.clock.nowMs();
    from.sender.send(serverId(2), from.term);
    from.sender.send(serverId(2), from.term);
    while (from.sent.length < count) {
      await new Promise((done) => setTimeout(done, 1));
      // Opening the first snapshot takes real disk time, so the clock advances only during
      // backoffs.
      if (link.streams.length > 0 && link.streams.length < count) from.clock.jump(10);
    }
    pauses.push(from.clock.nowMs() - startedAt);
  }

  t.same(pauses.slice(0, 1), [0]);
  for (const [index, ms] of [100, 200, 400, 800, 1600, 3200, 5000, 5000].entries()) {
    const pause = pauses[index + 1] as number;
    t.ok(pause >= ms && pause <= ms + 60, `pause ${index + 1}: ${pause} ms`);
  }

  // Closing must also work while a send is under way.
  from.sender.send(serverId(2), term(9));
  from.term = term(9);
  from.sender.close();
});

t.test('an unreadable state stops the manager with storageDamaged', async (t) => {
  const { from, link } = await openPair(t);
  const { storage } = from;
  const broken = Object.assign(Object.create(storage) as Storage, {
    openSnapshot: async () => ({
      meta: meta(40, 4),
      // biome-ignore lint/correctness/useYield: it fails before it gives anything
      async *chunks() {
        throw new StorageError('storageDamaged', 'state record "a" does not match its checksum');
      },
      get: () => undefined,
      close: async () => {},
    }),
  });
  const side = new Side(1, broken, link);

  side.sender.send(serverId(2), side.term);
  await untilStreamsEnded(side, 1);
  t.match(side.failed, [{ code: 'storageDamaged' }]);
});

t.test(
  'over TCP, at most one window of chunks is in flight, and the stream resumes where the receiver asks',
  async (t) => {
    const CHUNK_BYTES = 100_000;
    const WINDOW = DEFAULT_PEER_LIMITS.snapshotWindow;
    const logger = { log: () => {}, child: () => logger } as unknown as Logger;
    const createTransport = (id: number, peer: string) =>
      createTcpTransport({
        clusterId: 'c',
        serverId: serverId(id),
        name: `m${id}`,
        start: { number: 1, nonce: 'w' },
        addresses: { peer: 'nowhere', api: 'http://nowhere' },
        members: directoryOf(founded(2, { peer: () => peer })),
        listen: { host: '127.0.0.1', port: 0 },
        logger,
      });

    // The sender has read `created` chunks, up to the number `last`, and the receiver has finished
    // `taken`. Each of the 60 chunks is filled with its number, which the receiver adds to `seen`.
    let created = 0;
    let taken = 0;
    let mostInFlight = 0;
    let last = 0;
    let release: () => void = () => {};
    const seen: number[] = [];
    let resumeFrom = 0;

    const receiver = createTransport(2, 'nowhere');
    await receiver.start({
      message: () => {},
      unreachable: () => {},
      refused: () => {},
      receiving: () => {},
      handoff: () => {},
      machineStatus: () => {},
      workerHeartbeats: () => {},
      snapshot: async (_from, _term, _meta, chunks) => {
        for await (const chunk of chunks) {
          seen.push(chunk[0] as number);
          if (seen.length === 1 && resumeFrom > 0) chunks.resumeAt(resumeFrom);
          else if (seen.length % 10 === 2) {
            // A slow disk: the whole window arrives before a write completes.
            await new Promise<void>((done) => {
              release = done;
            });
          }
          taken += 1;
        }
        return true;
      },
    });

    const sender = createTransport(1, `127.0.0.1:${receiver.address?.port}`);
    await sender.start({
      message: () => {},
      unreachable: () => {},
      refused: () => {},
      receiving: () => {},
      handoff: () => {},
      machineStatus: () => {},
      workerHeartbeats: () => {},
      snapshot: async () => false,
    });

    const reader: SnapshotReader = {
      meta: meta(40, 4),
      async *chunks(from = 0) {
        for (let index = from; index < 60; index += 1) {
          created += 1;
          mostInFlight = Math.max(mostInFlight, created - taken);
          last = index;
          yield new Uint8Array(CHUNK_BYTES).fill(index);
        }
      },
      close: async () => {},
    };

    // Complete the receiver's slow write whenever the sender has come to a stop.
    let before = -1;
    const pump = setInterval(() => {
      if (created === before && (created - taken > WINDOW / 2 || last === 59)) release();
      before = created;
    }, 30);
    t.teardown(async () => {
      clearInterval(pump);
      await sender.close();
      await receiver.close();
    });

    t.equal(await sender.sendSnapshot(serverId(2), term(4), reader), true);
    t.same(
      seen,
      Array.from({ length: 60 }, (_, index) => index),
    );
    t.ok(
      mostInFlight > WINDOW / 2 && mostInFlight <= WINDOW + 1,
      `at most ${mostInFlight} chunks, ${mostInFlight * CHUNK_BYTES} bytes, were in flight; the window is ${WINDOW}`,
    );

    // In a second transfer, the receiver asks to continue at chunk 55.
    seen.length = 0;
    created = 0;
    taken = 0;
    resumeFrom = 55;
    t.equal(await sender.sendSnapshot(serverId(2), term(4), reader), true);
    t.same(seen, [0, 55, 56, 57, 58, 59]);
    t.equal(created, 6, 'earlier chunks were not read');
  },
);
