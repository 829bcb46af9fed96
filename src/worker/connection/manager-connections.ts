import type { Clock, Timer } from '../../clock.js';
import type { ClusterMark } from '../../protocol/timeline.js';
import type { Problem } from '../../protocol/errors.js';
import type {
  Ask,
  Dial,
  FromManager,
  FromWorker,
  LeaderWord,
  Told,
  Wire,
  WireEvents,
} from '../../protocol/worker-messages.js';
import { jitter, type Random } from '../../random.js';
import type { BeatOrder } from './port.js';

/** A message from the worker's main thread to its lines. */
export type Order =
  /**
   * More addresses of managers. `cluster` is the one that the worker has registered with, or null
   * if it did not change.
   */
  | {
      readonly type: 'learn';
      readonly addresses: readonly string[];
      readonly cluster: ClusterMark | null;
    }
  /**
   * `text` is a message with this id. `timeoutMs` limits the time until the first answer. With
   * `stream`, more answers follow.
   */
  | {
      readonly type: 'send';
      readonly address: string;
      readonly id: number;
      readonly text: string;
      readonly timeoutMs: number;
      readonly stream: boolean;
    }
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
  /**
   * No more answers will come for this id. If `sent` is false, the call did not reach the manager.
   */
  | {
      readonly type: 'broken';
      readonly id: number;
      readonly sent: boolean;
      readonly reason: string;
    }
  /** A question of a manager. */
  | { readonly type: 'ask'; readonly address: string; readonly ask: Ask }
  /**
   * The last status of each manager. `refusal` says why the managers refuse this worker for good,
   * or is null.
   */
  | { readonly type: 'summary'; readonly text: string; readonly refusal: Problem | null };

/** What is known of one manager, and the connection to it. */
interface Line {
  readonly address: string;
  wire: Wire | null;
  open: boolean;
  /**
   * The leader that this manager named last. null after the line was opened, and after this manager
   * failed.
   */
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
  /**
   * The term of the leader that the manager forwards this call to, or infinite if it does not
   * forward it.
   */
  readonly detourTerm: number;
}

/**
 * The timeout for connecting. It doubles each time it expires, because a manager answers late when
 * thousands of workers connect at once.
 */
const CONNECT_MS = 2000;
const CONNECT_MS_MAX = 16_000;
const RETRY_MS = 100;
/**
 * While another line is open, a manager that does not answer is dialled less often: its machine may
 * be gone.
 */
const RETRY_MS_MAX = 8000;
const RETRY_ALONE_MS_MAX = 1000;
const ASK_MS = 100;
/** A silent line is probed after this long. */
const PROBE_MS = 5000;
/**
 * Replaces PROBE_MS while the worker is registered, because each manager has thousands of spare
 * lines.
 */
const SPARE_PROBE_MS = 15_000;
const ANSWER_MS = 4000;
/**
 * After this long without a connection to the leader, the worker connects through another manager.
 */
const DETOUR_MS = 1500;
const ADDRESSES_MAX = 32;

/**
 * The connections of one worker. It keeps one open to each manager, so that it can register at once
 * when a manager becomes the leader. Runs in its own thread, and sends the heartbeats.
 */
export class Lines {
  readonly #dial: Dial;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #tell: (word: Word) => void;
  readonly #stillMs: () => number;
  readonly #lines = new Map<string, Line>();
  #beating: { readonly to: BeatOrder; timer: Timer } | null = null;
  #target: string | null = null;
  #cluster: ClusterMark | null = null;
  /** The node of the worker. Every manager is told, because each can have questions. */
  #node: string | null = null;
  #probing: Timer;
  #detour: Timer | null = null;
  #closed = false;

  /** `stillMs` returns for how long the worker's main loop has been blocked. */
  constructor(options: {
    readonly dial: Dial;
    readonly clock: Clock;
    readonly random: Random;
    readonly tell: (word: Word) => void;
    readonly stillMs: () => number;
  }) {
    this.#dial = options.dial;
    this.#clock = options.clock;
    this.#random = options.random;
    this.#tell = options.tell;
    this.#stillMs = options.stillMs;
    this.#probing = this.#clock.after(jitter(this.#random, PROBE_MS), () => this.#probe());
  }

  take(order: Order): void {
    if (this.#closed) return;
    switch (order.type) {
      case 'learn':
        this.#announceCluster(order.cluster);
        for (const address of order.addresses) this.#learn(address);
        return;
      case 'send':
        this.#send(order);
        return;
      case 'forget':
        this.#forget(order.address, order.id);
        return;
      case 'failed':
        this.#failed(order.address, order.said);
        return;
      case 'beat':
        this.#beat(order.to);
        return;
      case 'tell': {
        const line = this.#lines.get(order.address);
        if (line?.open === true) this.#say(line, order.told);
        return;
      }
      case 'close':
        this.#close();
    }
  }

  /** Tells every manager, because one that was cut off may still run in an old era. */
  #announceCluster(cluster: ClusterMark | null): void {
    if (cluster === null || (cluster.id === this.#cluster?.id && cluster.era === this.#cluster.era))
      return;
    this.#cluster = cluster;
    for (const line of this.#lines.values()) this.#askWhoLeads(line);
  }

  #learn(given: string): void {
    const address = given.replace(/\/+$/, '');
    if (this.#lines.has(address) || this.#lines.size >= ADDRESSES_MAX) return;
    const line: Line = {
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
      missedSinceMs: this.#clock.nowMs(),
      ledTerm: 0,
      calls: new Map(),
    };
    this.#lines.set(address, line);
    this.#connect(line);
  }

  /** A new leader is dialled at once, because it may have been restarted a moment ago. */
  #learnLeader(address: string, term: number): void {
    this.#learn(address);
    const line = this.#lines.get(address);
    if (line === undefined || term <= line.ledTerm) return;
    line.ledTerm = term;
    line.missedSinceMs = this.#clock.nowMs();
    line.retryMs = RETRY_MS;
    if (line.redial !== null) this.#connect(line);
  }

  #connect(line: Line): void {
    line.redial?.cancel();
    line.redial = null;
    if (this.#closed) return;
    const events: WireEvents = {
      onOpen: () => {
        late.cancel();
        line.open = true;
        line.refusal = null;
        line.got = 0;
        line.heardMs = this.#clock.nowMs();
        line.connectMs = CONNECT_MS;
        line.retryMs = RETRY_MS;
        this.#askWhoLeads(line);
      },
      onText: (text) => {
        line.heardMs = this.#clock.nowMs();
        this.#heard(line, text);
      },
      onClosed: (reason, lasting) => {
        late.cancel();
        line.refusal = lasting ?? null;
        this.#broken(line, reason);
      },
    };
    const wire = this.#dial(line.address, events, this.#cluster?.id ?? null);
    const late = this.#clock.after(line.connectMs, () => {
      line.connectMs = Math.min(CONNECT_MS_MAX, line.connectMs * 2);
      wire.close();
    });
    line.wire = wire;
  }

  #say(line: Line, message: FromWorker): void {
    line.wire?.send(JSON.stringify(message));
  }

  /** Asks the manager who leads. Closes the line if there is no answer. */
  #askWhoLeads(line: Line): void {
    const { wire } = line;
    if (wire === null || !line.open) return;
    const askedMs = this.#clock.nowMs();
    this.#say(line, {
      hello: true,
      ...(this.#cluster === null ? {} : { cluster: this.#cluster }),
      ...(this.#node === null ? {} : { node: this.#node }),
    });
    this.#clock.after(ANSWER_MS, () => {
      if (line.wire === wire && line.heardMs < askedMs) wire.close();
    });
  }

  #broken(line: Line, reason: string): void {
    const nowMs = this.#clock.nowMs();
    if (line.open) line.missedSinceMs = nowMs;
    line.wire = null;
    line.open = false;
    line.word = null;
    line.said = `not reached (${reason})`;
    this.#abandonCalls(line, reason);
    if (this.#closed) return;
    const alone = ![...this.#lines.values()].some((other) => other.open);
    const waitMs = Math.min(line.retryMs, alone ? RETRY_ALONE_MS_MAX : RETRY_MS_MAX);
    line.retryMs = Math.min(RETRY_MS_MAX, line.retryMs * (alone ? 2 : 4));
    line.redial = this.#clock.after(jitter(this.#random, waitMs), () =>
      this.#reconnect(line, RETRY_MS_MAX - waitMs),
    );
    this.#retarget();
  }

  #abandonCalls(line: Line, reason: string): void {
    for (const id of [...line.calls.keys()]) {
      this.#forget(line.address, id);
      this.#tell({ type: 'broken', id, sent: true, reason });
    }
  }

  /**
   * While the leader is reached over another line, this one is a spare, and waits up to `spareMs`
   * longer: after a failover, registering comes first.
   */
  #reconnect(line: Line, spareMs: number): void {
    if (this.#reachesLeader())
      line.redial = this.#clock.after(jitter(this.#random, spareMs), () => this.#connect(line));
    else this.#connect(line);
  }

  #reachesLeader(): boolean {
    const word = this.#bestInformed()?.word;
    return word != null && (word.ready || this.#lines.get(word.address as string)?.open === true);
  }

  /** PERF: answers for the main thread are not parsed here. */
  #heard(line: Line, text: string): void {
    const start = START.exec(text);
    if (start !== null) {
      const id = Number(start[1]);
      const call = line.calls.get(id);
      if (call === undefined) return;
      const key = start[2];
      if (key === 'line') line.got++;
      else call.timer.cancel();
      if (!call.stream || key === 'problem' || key === 'end') line.calls.delete(id);
      this.#tell({ type: 'text', id, text });
      return;
    }
    const message = JSON.parse(text) as Partial<
      Extract<FromManager, { readonly leader: unknown }> & Ask
    >;
    if (message.ask !== undefined)
      this.#tell({ type: 'ask', address: line.address, ask: message as Ask });
    if (message.leader === undefined) return;
    line.word = message.leader;
    const { term, address, ready } = message.leader;
    if (address !== null) this.#learnLeader(address, term);
    line.said = ready
      ? `leads term ${term}`
      : address === null
        ? `knows no leader in term ${term}`
        : `says ${address} leads term ${term}`;
    this.#retarget();
    // The manager may still wait for an old leader whose machine has died.
    if ([...line.calls.values()].some(({ detourTerm }) => detourTerm < term))
      this.#abandonCalls(line, line.said);
  }

  #send({ address, id, text, timeoutMs, stream }: Extract<Order, { readonly type: 'send' }>): void {
    const line = this.#lines.get(address);
    if (line === undefined || !line.open || line.wire === null) {
      this.#tell({ type: 'broken', id, sent: false, reason: line?.said ?? 'no such manager' });
      return;
    }
    const timer = this.#clock.after(timeoutMs, () => {
      line.calls.delete(id);
      this.#tell({
        type: 'broken',
        id,
        sent: true,
        reason: `no answer within ${Math.round(timeoutMs)} ms`,
      });
    });
    line.calls.set(id, {
      timer,
      stream,
      detourTerm: line.word?.ready === false ? line.word.term : Number.POSITIVE_INFINITY,
    });
    line.wire.send(text);
  }

  #forget(address: string, id: number): void {
    const line = this.#lines.get(address);
    const call = line?.calls.get(id);
    if (line === undefined || call === undefined) return;
    call.timer.cancel();
    line.calls.delete(id);
    if (line.open) this.#say(line, { stop: id });
  }

  /** Forgets which leader the manager named, and asks it again. */
  #failed(address: string, said: string): void {
    const line = this.#lines.get(address);
    if (line === undefined) return;
    line.word = null;
    line.said = said;
    this.#retarget();
    this.#clock.after(jitter(this.#random, ASK_MS), () => this.#askWhoLeads(line));
  }

  #beat(to: BeatOrder | null): void {
    this.#beating?.timer.cancel();
    this.#beating = null;
    if (to === null) return;
    if (this.#node !== to.nodeId) {
      this.#node = to.nodeId;
      for (const line of this.#lines.values()) this.#askWhoLeads(line);
    }
    const next = (): Timer => this.#clock.after(to.everyMs, send);
    const send = (): void => {
      if (this.#beating === null) return;
      this.#beating.timer = next();
      const line = this.#lines.get(to.address);
      if (line === undefined || !line.open) return;
      if (this.#clock.nowMs() - line.heardMs > to.silenceMs) line.wire?.close();
      else
        this.#say(line, {
          beat: { nodeId: to.nodeId, session: to.session, stillMs: Math.round(this.#stillMs()) },
          got: line.got,
        });
    };
    this.#beating = { to, timer: next() };
  }

  /** Checks the lines that have been silent. */
  #probe(): void {
    const nowMs = this.#clock.nowMs();
    const quietMs = (this.#beating === null ? PROBE_MS : SPARE_PROBE_MS) - PROBE_MS / 2;
    for (const line of this.#lines.values())
      if (nowMs - line.heardMs > quietMs) this.#askWhoLeads(line);
    this.#probing = this.#clock.after(jitter(this.#random, PROBE_MS), () => this.#probe());
  }

  #retarget(): void {
    const target = this.#closed ? null : this.#choose();
    this.#tell({
      type: 'summary',
      text: [...this.#lines.values()].map((line) => `${line.address}: ${line.said}`).join('; '),
      refusal: this.#refusal,
    });
    if (target === this.#target) return;
    this.#target = target;
    this.#tell({ type: 'target', address: target });
    const word = target === null ? null : this.#lines.get(target)?.word;
    if (word?.ready === true) this.#leaveOthers(word.term, `${target} leads term ${word.term}`);
  }

  /**
   * The leader invites this worker. Ends its calls to an older leader, whose machine may have died
   * without closing the line, and those that take a detour.
   */
  #leaveOthers(term: number, reason: string): void {
    for (const line of this.#lines.values()) {
      const { word } = line;
      if (word !== null && (word.term < term || (word.term === term && !word.ready)))
        this.#abandonCalls(line, reason);
    }
  }

  /**
   * A new worker stops when one manager refuses it for good and no other can be reached. A worker
   * that was registered before stops only when a majority refuses it.
   */
  get #refusal(): Problem | null {
    const lines = [...this.#lines.values()];
    const refusals = lines.flatMap(({ refusal }) => refusal ?? []);
    const enough = this.#cluster === null || 2 * refusals.length > lines.length;
    return enough && lines.every(({ open }) => !open) ? (refusals[0] ?? null) : null;
  }

  /**
   * Returns the manager that names the leader of the highest term, or null if none names a leader.
   * Prefers the leader itself.
   */
  #bestInformed(): Line | null {
    let newest: LeaderWord | null = null;
    let by: Line | null = null;
    for (const line of this.#lines.values()) {
      const { word } = line;
      if (
        word === null ||
        word.address === null ||
        (newest !== null && (word.term < newest.term || (word.term === newest.term && !word.ready)))
      )
        continue;
      newest = word;
      by = line;
    }
    return by;
  }

  /**
   * Chooses the leader of the highest known term. If it cannot be reached, chooses a manager that
   * forwards to it.
   */
  #choose(): string | null {
    this.#detour?.cancel();
    this.#detour = null;
    const by = this.#bestInformed();
    if (by?.word == null) return null;
    const newest = by.word;
    if (newest.ready) return by.address;
    const leader = this.#lines.get(newest.address as string);
    // The leader itself will say when it is ready.
    if (leader === undefined || leader.open) return null;
    // Only a recent answer justifies a detour. After the leader's death, thousands of workers would
    // otherwise take one.
    const detourAtMs = leader.missedSinceMs + DETOUR_MS;
    if (by.heardMs >= detourAtMs) return by.address;
    this.#detour = this.#clock.after(Math.max(1, detourAtMs - this.#clock.nowMs()), () =>
      this.#askWhoLeads(by),
    );
    return null;
  }

  #close(): void {
    this.#closed = true;
    this.#beat(null);
    this.#probing.cancel();
    this.#detour?.cancel();
    for (const line of this.#lines.values()) {
      line.redial?.cancel();
      line.wire?.close();
    }
  }
}

/** The beginning of an answer: the id of its call and its kind. */
const START = /^\{"id":(\d+),"(\w+)":/;
