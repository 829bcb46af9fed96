/** The simulated links between managers: handshakes, Raft messages and streams of snapshots. */

import { decodeMessage, encodeMessage } from '../../../raft/codec.ts';
import type { SnapshotMeta } from '../../../raft/entry.ts';
import type { ServerId, Term } from '../../../raft/ids.ts';
import type { Message } from '../../../raft/message.ts';
import { type CheckContext, checkPeer } from '../../../src/manager/peers/check-peer.ts';
import type { BootRecord } from '../../../src/manager/peers/copied-disks.ts';
import { type Handshake, isFatal } from '../../../src/manager/peers/handshake.ts';
import type {
  HandoffState,
  IncomingChunks,
  MachineStatus,
  PeerTransport,
  TransportEvents,
} from '../../../src/manager/peers/transport.ts';
import type { WorkerHeartbeat } from '../../../src/protocol/worker-messages.ts';
import type { SnapshotReader } from '../../../storage/storage.ts';
import { deferred } from '../../support/simulated/deferred.ts';
import { fail } from '../../support/simulated/failure.ts';
import { SimRandom } from '../../support/simulated/random.ts';
import type { Process } from '../../support/simulated/scheduler.ts';
import type { Network } from './network.ts';

/** The current transport of each server. A restart replaces the previous one. */
export type TransportTable = Map<ServerId, SimTransport>;

/**
 * The peers that a stale copy of a disk reaches: the current managers, except where another stale
 * copy has the same server id.
 */
export class StalePeers extends Map<ServerId, SimTransport> {
  readonly now: TransportTable;

  constructor(now: TransportTable) {
    super();
    this.now = now;
  }

  override get(server: ServerId): SimTransport | undefined {
    return super.get(server) ?? this.now.get(server);
  }
}

const listTransports = (table: TransportTable): SimTransport[] => [
  ...table.values(),
  ...(table instanceof StalePeers ? table.now.values() : []),
];

/** A manager's identity, as its peers see it in the handshake. */
export interface Identity extends CheckContext {
  readonly start: BootRecord;
  card(): Handshake;
}

export interface TransportHooks {
  /** The manager at endpoint `by` has admitted this one. */
  letIn(by: string): void;
  /** Called before a message is sent, so that the checkers can inspect it. */
  sent(message: Message): void;
  snapshotSent(): void;
  snapshotTaken(): void;
  /** A snapshot stream resumed where an earlier one broke. */
  snapshotResumed(): void;
  /** Returns the message to deliver instead. Used for planted bugs. */
  onTheWire(message: Message): Message;
}

const CHUNK_TIMEOUT_MS = 8000;
const DIAL_MS = 1000;
/** The approximate lifetime of a silent connection. */
const CONNECTED_MS = 4000;

/** Messages between managers, as bytes through the real codec. */
export class SimTransport implements PeerTransport {
  readonly process: Process;
  readonly endpoint: string;
  readonly #network: Network;
  readonly #id: ServerId;
  readonly #table: TransportTable;
  readonly #hooks: TransportHooks;
  readonly #identity: Identity;
  /** The processes that this one has shaken hands with. */
  readonly #met = new Map<ServerId, SimTransport>();
  readonly #startedMs: number;
  readonly #unreachableReportedUntil = new Map<ServerId, number>();
  /** A separate random stream, so that briefings do not affect the draws for messages. */
  readonly #briefings: SimRandom;
  readonly #heardMs = new Map<ServerId, number>();
  events: TransportEvents | null = null;
  closed = false;

  constructor(
    network: Network,
    process: Process,
    endpoint: string,
    identity: Identity,
    table: TransportTable,
    hooks: TransportHooks,
  ) {
    this.#network = network;
    this.process = process;
    this.endpoint = endpoint;
    this.#id = identity.self;
    this.#identity = identity;
    this.#startedMs = network.scheduler.nowMs;
    this.#table = table;
    this.#hooks = hooks;
    this.#briefings = new SimRandom(identity.self, 'briefings');

    identity.boots.onChange(() => {
      for (const other of this.#met.values())
        if (!this.closed && other.process.alive && !network.isCut(endpoint, other.endpoint))
          other.#identity.boots.learn(identity.boots.seen);
    });
  }

  async start(events: TransportEvents): Promise<void> {
    this.events = events;
    this.#table.set(this.#id, this);
    this.#dial();
    // A killed process closes its connections. A machine that loses power does not.
    this.process.onEnd(() => {
      if (!this.#network.reportsDeaths) return;
      for (const other of this.#met.values())
        if (!this.#network.isCut(this.endpoint, other.endpoint)) other.reportRefused(this.#id);
    });
  }

  reportRefused(server: ServerId): void {
    this.process.at(this.#briefings.real(1, 8), 'refused', () => this.events?.refused(server));
  }

  /** Connects to every peer in the address book, even with nothing to send. */
  #dial(): void {
    if (this.closed) return;
    this.process.at(DIAL_MS, 'dial', () => this.#dial());

    const { members, self } = this.#identity;
    for (const { id } of members.managers) {
      if (id === self) continue;
      const known = this.#table.get(id);
      if (known !== undefined && this.#reaches(known)) this.#shakeHands(known);
      else this.#meetReplacement(members.getAddresses(id)?.peer);
    }
  }

  #reaches(target: SimTransport): boolean {
    return (
      target.process.alive && !target.closed && !this.#network.isCut(this.endpoint, target.endpoint)
    );
  }

  /**
   * A different server now listens at a known address. It checks the caller's identity before
   * reporting the mismatch.
   */
  #meetReplacement(peer: string | undefined): void {
    for (const other of listTransports(this.#table)) {
      if (other.#identity.card().addresses.peer !== peer || !this.#reaches(other)) continue;
      const [code = '', text = ''] = checkPeer(other.#identity, this.#identity.card()) ?? [];
      if (isFatal(code)) this.#identity.onRetired(code, text);
      return;
    }
  }

  async close(): Promise<void> {
    this.closed = true;
    this.events = null;
  }

  /** Messages are sent immediately, so there is nothing to flush. */
  flush(): void {}

  silentMs(server: ServerId): number {
    const sinceMs = this.#network.scheduler.nowMs - (this.#heardMs.get(server) ?? this.#startedMs);
    return sinceMs < CONNECTED_MS ? 0 : sinceMs;
  }

  connectedMs(server: ServerId): number {
    return this.silentMs(server) === 0 ? 1 : 0;
  }

  /**
   * The handshake, once per pair of processes. Each side checks the other by the production rules,
   * and shares the peer starts it has seen. A peer that has left the address book, or whose start
   * is not the latest, must repeat it. The handshake takes no virtual time.
   */
  #shakeHands(target: SimTransport): boolean {
    const [ours, theirs] = [this.#identity, target.#identity];
    if (
      this.#met.get(target.#id) === target &&
      mayStayConnected(ours, theirs) &&
      mayStayConnected(theirs, ours)
    )
      return true;

    for (const [host, guest, hooks, endpoint] of [
      [theirs, ours, this.#hooks, target.endpoint],
      [ours, theirs, target.#hooks, this.endpoint],
    ] as const) {
      const rejection = checkPeer(host, guest.card());
      if (rejection !== null) {
        const [code, text] = rejection;
        guest.log.log(
          `refused ${code}`,
          'warn',
          `server ${host.self} refuses this manager: ${text}`,
        );
        if (isFatal(code)) guest.onRetired(code, text);
        return false;
      }
      host.members.learnAddresses(guest.self, guest.card().addresses);
      hooks.letIn(endpoint);
    }

    this.#met.set(target.#id, target);
    target.#met.set(this.#id, this);
    theirs.boots.learn(ours.boots.seen);
    ours.boots.learn(theirs.boots.seen);
    return true;
  }

  send(message: Message): void {
    if (this.closed) return;
    this.#hooks.sent(message);

    const network = this.#network;
    const { random, faults } = network;
    const to = message.to;
    const bytes = concatenate(encodeMessage(this.#hooks.onTheWire(message)));
    network.scheduler.noteBytes(bytes);
    network.stats.messages++;

    const target = this.#table.get(to);
    if (target === undefined || !target.process.alive || target.closed) {
      this.#reportUnreachable(to, 1);
      return;
    }
    if (network.isCut(this.endpoint, target.endpoint)) {
      network.stats.cut++;
      // A socket notices late or never.
      if (random.chance(0.3)) this.#reportUnreachable(to, random.real(100, 3000));
      return;
    }
    if (!this.#shakeHands(target)) {
      this.#reportUnreachable(to, 1);
      return;
    }

    if (random.chance(faults.drop)) {
      network.stats.dropped++;
      if (random.chance(0.3)) this.#reportUnreachable(to, random.real(1, 500));
      return;
    }

    const copies = random.chance(faults.duplicate) ? 2 : 1;
    if (copies === 2) network.stats.duplicated++;
    for (let copy = 0; copy < copies; copy++) {
      const isOutOfOrder = copy > 0 || random.chance(faults.reorder);
      if (isOutOfOrder) network.stats.reordered++;
      const delayMs = isOutOfOrder
        ? network.latencyMs(this.endpoint, target.endpoint) + random.real(0, 300)
        : network.orderedDelayMs(this.endpoint, target.endpoint);

      target.process.at(delayMs, 'message', () => {
        if (network.isCut(this.endpoint, target.endpoint)) {
          network.stats.cut++;
          return;
        }
        if (target.events === null) return;
        target.#heardMs.set(this.#id, network.scheduler.nowMs);
        target.events.message(decodeMessage(bytes.slice()));
      });
    }
  }

  sendHandoff(to: ServerId, briefing: HandoffState): void {
    this.#sendJson(to, 'handoff', briefing, (events, text) => events.handoff(JSON.parse(text)));
  }

  sendMachineStatus(to: ServerId, condition: MachineStatus): void {
    this.#sendJson(to, 'condition', condition, (events, text) =>
      events.machineStatus(this.#id, JSON.parse(text)),
    );
  }

  sendWorkerHeartbeats(to: ServerId, heartbeats: readonly WorkerHeartbeat[]): void {
    this.#sendJson(to, 'heartbeats', heartbeats, (events, text) =>
      events.workerHeartbeats(JSON.parse(text)),
    );
  }

  /** Sends JSON, as over TCP, subject to the same faults as Raft messages. */
  #sendJson(
    to: ServerId,
    label: string,
    what: HandoffState | MachineStatus | readonly WorkerHeartbeat[],
    deliver: (events: TransportEvents, text: string) => void,
  ): void {
    const network = this.#network;
    const random = this.#briefings;
    const target = this.#table.get(to);
    if (
      this.closed ||
      target === undefined ||
      !target.process.alive ||
      network.isCut(this.endpoint, target.endpoint)
    )
      return;
    if (!this.#shakeHands(target) || random.chance(network.faults.drop)) return;

    const text = JSON.stringify(what);
    network.scheduler.note(text);
    const delayMs = 0.5 + (random.chance(network.faults.reorder) ? random.real(0, 300) : 0);
    target.process.at(delayMs, label, () => {
      if (network.isCut(this.endpoint, target.endpoint)) return;
      // A real link sends this when it reconnects after a partition. Simulated links never
      // reconnect.
      target.#identity.boots.learn(this.#identity.boots.seen);
      if (target.events === null) return;
      target.#heardMs.set(this.#id, network.scheduler.nowMs);
      deliver(target.events, text);
    });
  }

  #reportUnreachable(server: ServerId, delayMs: number): void {
    const now = this.#network.scheduler.nowMs;
    if ((this.#unreachableReportedUntil.get(server) ?? -1) > now) return;
    this.#unreachableReportedUntil.set(server, now + delayMs + 50);
    this.process.at(delayMs, 'unreachable', () => {
      this.events?.unreachable(server);
    });
  }

  async sendSnapshot(to: ServerId, term: Term, reader: SnapshotReader): Promise<boolean> {
    const network = this.#network;
    const target = this.#table.get(to);
    this.#hooks.snapshotSent();
    if (
      target === undefined ||
      !target.process.alive ||
      target.events === null ||
      !this.#shakeHands(target)
    )
      return false;

    const inbox = new ChunkInbox(target.process);
    const response = deferred<boolean>();
    let waiting: ((ok: boolean) => void) | null = null;

    /** Delivers one item. Resolves with true on arrival, or false if it was lost. */
    const carry = (label: string, deliver: () => void): Promise<boolean> =>
      new Promise((resolve) => {
        waiting = resolve;
        const timer = this.process.at(CHUNK_TIMEOUT_MS, 'chunkTimeout', () => resolve(false));
        if (
          network.isCut(this.endpoint, target.endpoint) ||
          network.random.chance(network.faults.drop / 4)
        )
          return;
        target.process.at(
          network.orderedDelayMs(this.endpoint, target.endpoint, 'snapshot') +
            network.random.real(0.2, 4),
          label,
          () => {
            if (network.isCut(this.endpoint, target.endpoint)) return;
            deliver();
            this.process.at(network.latencyMs(target.endpoint, this.endpoint), 'chunkTaken', () => {
              timer.cancel();
              resolve(true);
            });
          },
        );
      });

    const unsubscribe = target.process.onEnd(() => {
      this.process.at(1, 'snapshotReset', () => {
        waiting?.(false);
        response.resolve(false);
      });
    });
    const unsubscribeSender = this.process.onEnd(() => {
      target.process.at(1, 'snapshotReset', () => inbox.break('the sender died'));
    });

    const meta = JSON.parse(JSON.stringify(reader.meta)) as SnapshotMeta;
    try {
      const begun = await carry('snapshotBegin', () => {
        if (target.events === null) return;
        void target.events
          .snapshot(this.#id, term, meta, inbox)
          .then(
            (ok) => ok,
            () => false,
          )
          .then((ok) => {
            inbox.break('the receiver is done');
            if (!target.process.alive) return;
            if (ok) this.#hooks.snapshotTaken();
            this.process.at(
              network.latencyMs(target.endpoint, this.endpoint),
              'snapshotResult',
              () => {
                if (!network.isCut(target.endpoint, this.endpoint)) response.resolve(ok);
              },
            );
          });
      });
      if (!begun) return false;

      const carryChunk = async (chunk: Uint8Array): Promise<boolean> => {
        // Buffer.slice() returns a view, so it would damage the sender's copy too.
        const copy = new Uint8Array(chunk);
        if (copy.length > 0 && network.random.chance(network.faults.damage)) {
          network.stats.damaged++;
          const at = network.random.between(0, copy.length - 1);
          copy[at] = (copy[at] as number) ^ (1 << network.random.between(0, 7));
        }
        network.scheduler.noteBytes(copy);
        return carry('snapshotChunk', () => inbox.push(copy));
      };

      let next = 1;
      for (const pass of [0, 1]) {
        for await (const chunk of reader.chunks(pass === 0 ? 0 : next)) {
          if (response.settled) return await response.promise;
          if (!(await carryChunk(chunk))) return response.settled ? await response.promise : false;
          if (pass === 1) continue;

          // Send the first chunk alone. After inspecting it, the receiver may ask to resume at a
          // later chunk.
          const resume = deferred<number>();
          const timer = this.process.at(CHUNK_TIMEOUT_MS, 'chunkTimeout', () => resume.resolve(0));
          inbox.onFirstTaken((at) => {
            this.process.at(network.latencyMs(target.endpoint, this.endpoint), 'chunkTaken', () => {
              if (!network.isCut(target.endpoint, this.endpoint)) resume.resolve(at);
            });
          });
          next = await resume.promise;
          timer.cancel();
          if (next === 0) return response.settled ? await response.promise : false;
          if (next > 1) this.#hooks.snapshotResumed();
          break;
        }
      }

      if (!(await carry('snapshotEnd', () => inbox.end()))) return false;
      this.process.at(CHUNK_TIMEOUT_MS, 'snapshotTimeout', () => response.resolve(false));
      return await response.promise;
    } finally {
      unsubscribe();
      unsubscribeSender();
      target.process.at(network.latencyMs(this.endpoint, target.endpoint), 'snapshotClosed', () =>
        inbox.break('the sender closed the stream'),
      );
    }
  }
}

/** Whether an established connection may stay open. */
const mayStayConnected = (host: Identity, guest: Identity): boolean =>
  host.members.entry(guest.self) !== null && host.boots.check(guest.self, guest.start) === 'ok';

/** The receiving end of a snapshot stream. */
class ChunkInbox implements IncomingChunks {
  readonly #process: Process;
  readonly #chunks: Uint8Array[] = [];
  #ended = false;
  #broken: string | null = null;
  #wake: (() => void) | null = null;
  #resume = 1;
  #taken = 0;
  #firstTaken: ((next: number) => void) | null = null;

  constructor(process: Process) {
    this.#process = process;
  }

  push(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.#wake?.();
  }

  end(): void {
    this.#ended = true;
    this.#wake?.();
  }

  break(why: string): void {
    if (this.#ended) return;
    this.#broken ??= why;
    this.#wake?.();
    this.#reportFirstTaken();
  }

  resumeAt(next: number): void {
    this.#resume = next;
  }

  /**
   * Calls back once with the chunk to resume at, after the first chunk has been inspected. Passes 0
   * if it never will be.
   */
  onFirstTaken(call: (next: number) => void): void {
    this.#firstTaken = call;
    this.#reportFirstTaken();
  }

  #reportFirstTaken(): void {
    if (this.#firstTaken === null || (this.#taken === 0 && this.#broken === null)) return;
    this.#firstTaken(this.#taken > 0 ? this.#resume : 0);
    this.#firstTaken = null;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Uint8Array> {
    for (;;) {
      const chunk = this.#chunks.shift();
      if (chunk !== undefined) {
        yield chunk;
        this.#taken += 1;
        this.#reportFirstTaken();
        continue;
      }
      if (this.#ended) return;
      if (this.#broken !== null) throw new Error(`the snapshot stream broke: ${this.#broken}`);

      await new Promise<void>((resolve) => {
        const timer = this.#process.at(CHUNK_TIMEOUT_MS + 2000, 'chunkSilence', () => {
          this.#broken ??= 'silence';
          resolve();
        });
        this.#wake = () => {
          timer.cancel();
          resolve();
        };
      });
      this.#wake = null;
    }
  }
}

function concatenate(chunks: readonly Uint8Array[]): Uint8Array {
  let length = 0;
  for (const chunk of chunks) length += chunk.length;

  const out = new Uint8Array(length);
  let at = 0;
  for (const chunk of chunks) {
    out.set(chunk, at);
    at += chunk.length;
  }
  return out;
}

/** Checks that a message carries the id of its real sender. */
export function checkSender(message: Message, id: ServerId): void {
  if (message.from !== id)
    fail('transport', `server ${id} sent a ${message.type} in the name of ${message.from}`);
}
