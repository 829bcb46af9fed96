import type { Clock, Timer } from '../../clock.js';
import type { ClusterMark } from '../../protocol/era.js';
import type { Problem } from '../../protocol/errors.js';
import type { Ask, Dial, FromManager, FromWorker, LeaderWord, Told, Wire, WireEvents } from '../../protocol/line.js';
import { jitter, type Random } from '../../random.js';
import type { BeatOrder } from './line-port.js';

/** A message from the worker's main thread to its lines. */
export type Order =
  /** More addresses of managers. `cluster` is the one that the worker has registered with, or null if it did not change. */
  | { readonly type: 'learn'; readonly addresses: readonly string[]; readonly cluster: ClusterMark | null }
  /** `text` is a message with this id. `timeoutMs` limits the time until the first answer. With `stream`, more answers follow. */
  | { readonly type: 'send'; readonly address: string; readonly id: number; readonly text: string; readonly timeoutMs: number; readonly stream: boolean }
  /** The answer of this call, or the rest of this stream, is not needed any more. */
  | { readonly type: 'forget'; readonly address: string; readonly id: number }
  | { readonly type: 'failed'; readonly address: string; readonly said: string }
  | { readonly type: 'beat'; readonly to: BeatOrder | null }
  /** Answers an `ask` of this manager. */
  | { readonly type: 'tell'; readonly address: string; readonly told: Told }
  | { readonly type: 'close' };

/** A message from the lines to the worker's main thread. */
export type Word =
  /** The manager with which the worker can register now, or null. */
  | { readonly type: 'target'; readonly address: string | null }
  /** The unparsed answer of a manager to the call with this id. */
  | { readonly type: 'text'; readonly id: number; readonly text: string }
  /** No more answers will come for this id. If `sent` is false, the call did not reach the manager. */
  | { readonly type: 'broken'; readonly id: number; readonly sent: boolean; readonly reason: string }
  /** A question of a manager. */
  | { readonly type: 'ask'; readonly address: string; readonly ask: Ask }
  /** The last status of each manager. `refusal` says why the managers refuse this worker for good, or is null. */
  | { readonly type: 'summary'; readonly text: string; readonly refusal: Problem | null };

/** What is known of one manager, and the connection to it. */
interface Seat {
  readonly address: string;
  wire: Wire | null;
  open: boolean;
  /** The leader that this manager named last. null after the line was opened, and after this manager failed. */
  word: LeaderWord | null;
  said: string;
  /** Why this manager refuses this worker for good, or null. */
  refusal: Problem | null;
  heardMs: number;
  /** The number of assignment lines that arrived over this connection. */
  got: number;
  connectMs: number;
  /** The pause before the next try to connect, without jitter. */
  retryMs: number;
  /** The timer of that pause, or null while there is a wire. */
  redial: Timer | null;
  /** When the line closed, or when this manager became the leader if that was later. */
  missedSinceMs: number;
  /** The last term in which this manager was named as the leader, or 0. */
  ledTerm: number;
  /** Open streams, and calls without an answer. */
  readonly calls: Map<number, Call>;
}
interface Call {
  readonly timer: Timer;
  readonly stream: boolean;
  /** The term of the leader that the manager forwards this call to, or infinite if it does not forward it. */
  readonly detourTerm: number;
}

/** The timeout for connecting. It doubles each time it expires, because a manager answers late when thousands of workers connect at once. */
const CONNECT_MS = 2000;
const CONNECT_MS_MAX = 16_000;
const RETRY_MS = 100;
/** While another line is open, a manager that does not answer is dialled less often: its machine may be gone. */
const RETRY_MS_MAX = 8000;
const RETRY_ALONE_MS_MAX = 1000;
const ASK_MS = 100;
/** A silent line is probed after this long. */
const PROBE_MS = 5000;
/** Replaces PROBE_MS while the worker is registered, because each manager has thousands of spare lines. */
const SPARE_PROBE_MS = 15_000;
const ANSWER_MS = 4000;
/** After this long without a connection to the leader, the worker connects through another manager. */
const DETOUR_MS = 1500;
const ADDRESSES_MAX = 32;

/**
 * The connections of one worker. It keeps one open to each manager, so that it can register at once when a manager becomes the leader. Runs in its own thread, and
 * sends the heartbeats.
 */
export class Lines {
  private readonly dial: Dial;
  private readonly clock: Clock;
  private readonly random: Random;
  private readonly tell: (word: Word) => void;
  private readonly stillMs: () => number;
  private readonly seats = new Map<string, Seat>();
  private beating: { readonly to: BeatOrder; timer: Timer } | null = null;
  private target: string | null = null;
  private cluster: ClusterMark | null = null;
  /** The node of the worker. Every manager is told, because each can have questions. */
  private node: string | null = null;
  private probing: Timer;
  private detour: Timer | null = null;
  private closed = false;

  /** `stillMs` returns for how long the worker's main loop has been blocked. */
  constructor(options: {
    readonly dial: Dial;
    readonly clock: Clock;
    readonly random: Random;
    readonly tell: (word: Word) => void;
    readonly stillMs: () => number;
  }) {
    this.dial = options.dial;
    this.clock = options.clock;
    this.random = options.random;
    this.tell = options.tell;
    this.stillMs = options.stillMs;
    this.probing = this.clock.after(jitter(this.random, PROBE_MS), () => this.probe());
  }

  take(order: Order): void {
    if (this.closed) return;
    switch (order.type) {
      case 'learn':
        this.belongs(order.cluster);
        for (const address of order.addresses) this.learn(address);
        return;
      case 'send':
        this.send(order);
        return;
      case 'forget':
        this.forget(order.address, order.id);
        return;
      case 'failed':
        this.failed(order.address, order.said);
        return;
      case 'beat':
        this.beat(order.to);
        return;
      case 'tell': {
        const seat = this.seats.get(order.address);
        if (seat?.open === true) this.say(seat, order.told);
        return;
      }
      case 'close':
        this.close();
    }
  }

  /** Tells every manager, because one that was cut off may still run in an old era. */
  private belongs(cluster: ClusterMark | null): void {
    if (cluster === null || (cluster.id === this.cluster?.id && cluster.era === this.cluster.era)) return;
    this.cluster = cluster;
    for (const seat of this.seats.values()) this.ask(seat);
  }

  private learn(given: string): void {
    const address = given.replace(/\/+$/, '');
    if (this.seats.has(address) || this.seats.size >= ADDRESSES_MAX) return;
    const seat: Seat = {
      address,
      wire: null,
      open: false,
      word: null,
      said: 'not reached yet',
      refusal: null,
      heardMs: 0,
      got: 0,
      connectMs: CONNECT_MS,
      retryMs: RETRY_MS,
      redial: null,
      missedSinceMs: this.clock.nowMs(),
      ledTerm: 0,
      calls: new Map(),
    };
    this.seats.set(address, seat);
    this.connect(seat);
  }

  /** A new leader is dialled at once, because it may have been restarted a moment ago. */
  private learnLeader(address: string, term: number): void {
    this.learn(address);
    const seat = this.seats.get(address);
    if (seat === undefined || term <= seat.ledTerm) return;
    seat.ledTerm = term;
    seat.missedSinceMs = this.clock.nowMs();
    seat.retryMs = RETRY_MS;
    if (seat.redial !== null) this.connect(seat);
  }

  private connect(seat: Seat): void {
    seat.redial?.cancel();
    seat.redial = null;
    if (this.closed) return;
    const events: WireEvents = {
      onOpen: () => {
        late.cancel();
        seat.open = true;
        seat.refusal = null;
        seat.got = 0;
        seat.heardMs = this.clock.nowMs();
        seat.connectMs = CONNECT_MS;
        seat.retryMs = RETRY_MS;
        this.ask(seat);
      },
      onText: (text) => {
        seat.heardMs = this.clock.nowMs();
        this.heard(seat, text);
      },
      onClosed: (reason, lasting) => {
        late.cancel();
        seat.refusal = lasting ?? null;
        this.broken(seat, reason);
      },
    };
    const wire = this.dial(seat.address, events, this.cluster?.id ?? null);
    const late = this.clock.after(seat.connectMs, () => {
      seat.connectMs = Math.min(CONNECT_MS_MAX, seat.connectMs * 2);
      wire.close();
    });
    seat.wire = wire;
  }

  private say(seat: Seat, message: FromWorker): void {
    seat.wire?.send(JSON.stringify(message));
  }

  /** Asks the manager who leads. Closes the line if there is no answer. */
  private ask(seat: Seat): void {
    const { wire } = seat;
    if (wire === null || !seat.open) return;
    const askedMs = this.clock.nowMs();
    this.say(seat, { hello: true, ...(this.cluster === null ? {} : { cluster: this.cluster }), ...(this.node === null ? {} : { node: this.node }) });
    this.clock.after(ANSWER_MS, () => {
      if (seat.wire === wire && seat.heardMs < askedMs) wire.close();
    });
  }

  private broken(seat: Seat, reason: string): void {
    const nowMs = this.clock.nowMs();
    if (seat.open) seat.missedSinceMs = nowMs;
    seat.wire = null;
    seat.open = false;
    seat.word = null;
    seat.said = `not reached (${reason})`;
    this.abandonCalls(seat, reason);
    if (this.closed) return;
    const alone = ![...this.seats.values()].some((other) => other.open);
    const waitMs = Math.min(seat.retryMs, alone ? RETRY_ALONE_MS_MAX : RETRY_MS_MAX);
    seat.retryMs = Math.min(RETRY_MS_MAX, seat.retryMs * (alone ? 2 : 4));
    seat.redial = this.clock.after(jitter(this.random, waitMs), () => this.reconnect(seat, RETRY_MS_MAX - waitMs));
    this.aim();
  }

  private abandonCalls(seat: Seat, reason: string): void {
    for (const id of [...seat.calls.keys()]) {
      this.forget(seat.address, id);
      this.tell({ type: 'broken', id, sent: true, reason });
    }
  }

  /** While the leader is reached over another line, this one is a spare, and waits up to `spareMs` longer: after a failover, registering comes first. */
  private reconnect(seat: Seat, spareMs: number): void {
    if (this.reachesLeader()) seat.redial = this.clock.after(jitter(this.random, spareMs), () => this.connect(seat));
    else this.connect(seat);
  }

  private reachesLeader(): boolean {
    const word = this.bestInformed()?.word;
    return word != null && (word.ready || this.seats.get(word.address as string)?.open === true);
  }

  /** PERF: answers for the main thread are not parsed here. */
  private heard(seat: Seat, text: string): void {
    const start = START.exec(text);
    if (start !== null) {
      const id = Number(start[1]);
      const call = seat.calls.get(id);
      if (call === undefined) return;
      const key = start[2];
      if (key === 'line') seat.got++;
      else call.timer.cancel();
      if (!call.stream || key === 'problem' || key === 'end') seat.calls.delete(id);
      this.tell({ type: 'text', id, text });
      return;
    }
    const message = JSON.parse(text) as Partial<Extract<FromManager, { readonly leader: unknown }> & Ask>;
    if (message.ask !== undefined) this.tell({ type: 'ask', address: seat.address, ask: message as Ask });
    if (message.leader === undefined) return;
    seat.word = message.leader;
    const { term, address, ready } = message.leader;
    if (address !== null) this.learnLeader(address, term);
    seat.said = ready ? `leads term ${term}` : address === null ? `knows no leader in term ${term}` : `says ${address} leads term ${term}`;
    this.aim();
    // The manager may still wait for an old leader whose machine has died.
    if ([...seat.calls.values()].some(({ detourTerm }) => detourTerm < term)) this.abandonCalls(seat, seat.said);
  }

  private send({ address, id, text, timeoutMs, stream }: Extract<Order, { readonly type: 'send' }>): void {
    const seat = this.seats.get(address);
    if (seat === undefined || !seat.open || seat.wire === null) {
      this.tell({ type: 'broken', id, sent: false, reason: seat?.said ?? 'no such manager' });
      return;
    }
    const timer = this.clock.after(timeoutMs, () => {
      seat.calls.delete(id);
      this.tell({ type: 'broken', id, sent: true, reason: `no answer within ${Math.round(timeoutMs)} ms` });
    });
    seat.calls.set(id, { timer, stream, detourTerm: seat.word?.ready === false ? seat.word.term : Number.POSITIVE_INFINITY });
    seat.wire.send(text);
  }

  private forget(address: string, id: number): void {
    const seat = this.seats.get(address);
    const call = seat?.calls.get(id);
    if (seat === undefined || call === undefined) return;
    call.timer.cancel();
    seat.calls.delete(id);
    if (seat.open) this.say(seat, { stop: id });
  }

  /** Forgets which leader the manager named, and asks it again. */
  private failed(address: string, said: string): void {
    const seat = this.seats.get(address);
    if (seat === undefined) return;
    seat.word = null;
    seat.said = said;
    this.aim();
    this.clock.after(jitter(this.random, ASK_MS), () => this.ask(seat));
  }

  private beat(to: BeatOrder | null): void {
    this.beating?.timer.cancel();
    this.beating = null;
    if (to === null) return;
    if (this.node !== to.nodeId) {
      this.node = to.nodeId;
      for (const seat of this.seats.values()) this.ask(seat);
    }
    const next = (): Timer => this.clock.after(to.everyMs, send);
    const send = (): void => {
      if (this.beating === null) return;
      this.beating.timer = next();
      const seat = this.seats.get(to.address);
      if (seat === undefined || !seat.open) return;
      if (this.clock.nowMs() - seat.heardMs > to.silenceMs) seat.wire?.close();
      else this.say(seat, { beat: { nodeId: to.nodeId, session: to.session, stillMs: Math.round(this.stillMs()) }, got: seat.got });
    };
    this.beating = { to, timer: next() };
  }

  /** Checks the lines that have been silent. */
  private probe(): void {
    const nowMs = this.clock.nowMs();
    const quietMs = (this.beating === null ? PROBE_MS : SPARE_PROBE_MS) - PROBE_MS / 2;
    for (const seat of this.seats.values()) if (nowMs - seat.heardMs > quietMs) this.ask(seat);
    this.probing = this.clock.after(jitter(this.random, PROBE_MS), () => this.probe());
  }

  private aim(): void {
    const target = this.closed ? null : this.choose();
    this.tell({ type: 'summary', text: [...this.seats.values()].map((seat) => `${seat.address}: ${seat.said}`).join('; '), refusal: this.refusal });
    if (target === this.target) return;
    this.target = target;
    this.tell({ type: 'target', address: target });
    const word = target === null ? null : this.seats.get(target)?.word;
    if (word?.ready === true) this.leaveOthers(word.term, `${target} leads term ${word.term}`);
  }

  /** The leader invites this worker. Ends its calls to an older leader, whose machine may have died without closing the line, and those that take a detour. */
  private leaveOthers(term: number, reason: string): void {
    for (const seat of this.seats.values()) {
      const { word } = seat;
      if (word !== null && (word.term < term || (word.term === term && !word.ready))) this.abandonCalls(seat, reason);
    }
  }

  /**
   * A new worker stops when one manager refuses it for good and no other can be reached. A worker that was registered before stops only when a majority refuses it.
   */
  private get refusal(): Problem | null {
    const seats = [...this.seats.values()];
    const refusals = seats.flatMap(({ refusal }) => refusal ?? []);
    const enough = this.cluster === null || 2 * refusals.length > seats.length;
    return enough && seats.every(({ open }) => !open) ? (refusals[0] ?? null) : null;
  }

  /** Returns the manager that names the leader of the highest term, or null if none names a leader. Prefers the leader itself. */
  private bestInformed(): Seat | null {
    let newest: LeaderWord | null = null;
    let by: Seat | null = null;
    for (const seat of this.seats.values()) {
      const { word } = seat;
      if (word === null || word.address === null || (newest !== null && (word.term < newest.term || (word.term === newest.term && !word.ready)))) continue;
      newest = word;
      by = seat;
    }
    return by;
  }

  /** Chooses the leader of the highest known term. If it cannot be reached, chooses a manager that forwards to it. */
  private choose(): string | null {
    this.detour?.cancel();
    this.detour = null;
    const by = this.bestInformed();
    if (by?.word == null) return null;
    const newest = by.word;
    if (newest.ready) return by.address;
    const leader = this.seats.get(newest.address as string);
    // The leader itself will say when it is ready.
    if (leader === undefined || leader.open) return null;
    // Only a recent answer justifies a detour. After the leader's death, thousands of workers would otherwise take one.
    const detourAtMs = leader.missedSinceMs + DETOUR_MS;
    if (by.heardMs >= detourAtMs) return by.address;
    this.detour = this.clock.after(Math.max(1, detourAtMs - this.clock.nowMs()), () => this.ask(by));
    return null;
  }

  private close(): void {
    this.closed = true;
    this.beat(null);
    this.probing.cancel();
    this.detour?.cancel();
    for (const seat of this.seats.values()) {
      seat.redial?.cancel();
      seat.wire?.close();
    }
  }
}

/** The beginning of an answer: the id of its call and its kind. */
const START = /^\{"id":(\d+),"(\w+)":/;
