import type { TSchema } from 'typebox';
import type { Clock, Timer } from '../../../clock.js';
import type { Logger } from '../../../logger.js';
import type { ClusterRef } from '../../../protocol/timeline.js';
import { ERROR_STATUS, isPermanent, problem, QuorateError } from '../../../protocol/errors.js';
import { type RequestInput, type Contract, contracts } from '../../../protocol/http.js';
import {
  type Heartbeat,
  WORKER_ROUTES,
  type LeaderInfo,
  type WorkerRoute,
  type Socket,
} from '../../../protocol/worker-messages.js';
import type { AssignmentUpdate } from '../../../protocol/worker-schemas.js';
import { serializeUpdate } from '../../leadership/assignment-update.js';
import { LimitedLog } from '../../shared/log-limit.js';
import { reauthorizePeriodically } from '../access/reauthorize.js';
import { type Caller, refuseOtherNode } from '../access/roles.js';
import type { CallContext, Handlers } from '../api.js';
import { problemOf } from '../http/errors.js';
import { compileValidator, type Validator } from '../http/validate.js';
import type { Questions } from './requests.js';

export interface LinesOptions {
  readonly handlers: Handlers;
  /** Called with the cluster that a worker belongs to. Throws if that is not this one. */
  readonly meet: (cluster: ClusterRef) => void;
  /**
   * The identity under which this manager forwards heartbeats. Without one, it uses that of one of
   * the workers.
   */
  readonly self?: Caller | null;
  /** Who leads, as this manager knows it now. `ready`: it leads itself, and takes registrations. */
  readonly leader: () => LeaderInfo;
  /**
   * Called repeatedly for each node whose worker waits for this leader's invitation to register.
   */
  readonly waits: (nodeId: string) => void;
  /**
   * Opens the leader's stream for a worker that cannot reach the leader. Rejects if the leader
   * refuses.
   */
  readonly relay: (
    input: RequestInput<'watchAssignments'>,
    signal: AbortSignal,
    caller: Caller | null,
  ) => Promise<AsyncIterable<AssignmentUpdate>>;
  readonly isWitness?: boolean;
  /** What this manager asks the workers. */
  readonly questions: Questions;
  readonly limits: { readonly maxBodyBytes: number; readonly maxWorkers: number };
  readonly clock: Clock;
  readonly logger: Logger;
}

/** How often this manager checks whether the leadership has moved. */
const LOOK_MS = 20;
/**
 * At most this many lines are notified of a new leader in one pass of the event loop, which takes 2
 * ms.
 */
const TOLD_AT_ONCE = 200;
/**
 * At most this many workers are invited or registering. More would block the event loop. With
 * fewer, a busy leader needs many round trips for a large fleet.
 */
export const INVITED_MAX = 1024;
/**
 * An invited worker that does not register within this time (its main loop may be busy) makes room
 * for the next.
 */
const INVITED_MS = 250;
const WAITS_MS = 250;
/** Heartbeats are gathered for this long. A follower passes them on in one call. */
const BEATS_MS = 100;
/**
 * A witness asks the leader about each worker, so it checks at most 200 idle connections per
 * second.
 */
const WITNESS_BATCH_SIZE = 10;

/** The leader's own streams (leadership/watches.ts) track which lines the worker has received. */
type Lines = AsyncIterable<AssignmentUpdate> & { confirms?: boolean; received?(): void };

interface Line {
  readonly wire: Socket;
  readonly visitor: Visitor;
  /** The streams that are open, by the worker's number. */
  readonly streams: Map<number, AbortController>;
  /**
   * The stream of each unconfirmed assignment line, oldest first. `confirmed` counts the lines
   * before them.
   */
  readonly sent: Lines[];
  confirmed: number;
  /** Calls that are not answered yet. */
  calls: number;
  /** The term in which a worker registered over this line. */
  registeredTerm: number;
  /** The node that its worker serves, or null until the worker names it. */
  node: string | null;
}

/**
 * The worker behind a line. `admit` checks its credentials again, and throws or rejects if they are
 * no longer valid.
 */
export interface Visitor {
  readonly caller: Caller | null;
  readonly admit: (() => Caller | Promise<Caller>) | null;
}
/** The visitor of a cluster without authentication. */
export const ANYWAY: Visitor = { caller: null, admit: null };

/** The owner of an accepted wire calls these for its events. */
export interface AcceptedLine {
  heard(text: string): void;
  closed(): void;
}

/**
 * The managers' end of the workers' lines. A new leader invites the workers whose lines it holds,
 * some at a time; each registers over the line that is there.
 */
export class LineServer {
  readonly #options: LinesOptions;
  readonly #clock: Clock;
  readonly #log: LimitedLog;
  readonly #validators = new Map<WorkerRoute, Validator>();
  readonly #lines = new Set<Line>();
  /** Lines that must still be told who leads. */
  readonly #waiting = new Set<Line>();
  readonly #invited = new Map<Line, number>();
  /**
   * Lines whose registration is under way. They count against INVITED_MAX however long it takes.
   */
  readonly #registering = new Set<Line>();
  #waitsAtMs = 0;
  #word: LeaderInfo = { term: 0, address: null, ready: false };
  #beats: Heartbeat[] = [];
  #telling = false;
  #looking: Timer;
  #over = false;
  readonly #reauthorization: Timer;

  constructor(options: LinesOptions) {
    this.#options = options;
    this.#clock = options.clock;
    this.#log = new LimitedLog(options.logger, options.clock);
    for (const name of WORKER_ROUTES) this.#validators.set(name, inputValidator(contracts[name]));
    this.#reauthorization = reauthorizePeriodically(
      this.#clock,
      this.#lines,
      (line) => this.#recheck(line),
      options.isWitness === true ? WITNESS_BATCH_SIZE : undefined,
    );
    this.#looking = this.#clock.after(LOOK_MS, () => this.#look());
  }

  get size(): number {
    return this.#lines.size;
  }

  accept(wire: Socket, visitor: Visitor = ANYWAY): AcceptedLine {
    const line: Line = {
      wire,
      visitor,
      streams: new Map(),
      sent: [],
      confirmed: 0,
      calls: 0,
      registeredTerm: -1,
      node: null,
    };
    if (this.#over) wire.close();
    else this.#lines.add(line);
    return {
      heard: (text) => this.#heard(line, text),
      closed: () => this.#closed(line),
    };
  }

  close(): void {
    this.#over = true;
    this.#looking.cancel();
    this.#reauthorization.cancel();
    for (const { wire } of this.#lines) wire.close();
  }

  #closed(line: Line): void {
    this.#lines.delete(line);
    this.#waiting.delete(line);
    this.#invited.delete(line);
    this.#registering.delete(line);
    if (line.node !== null) this.#options.questions.closed(line.node, line.wire);
    for (const stream of line.streams.values()) stream.abort();
    line.streams.clear();
  }

  #look(): void {
    this.#looking = this.#clock.after(LOOK_MS, () => this.#look());
    const word = this.#options.leader();
    if (
      word.term !== this.#word.term ||
      word.address !== this.#word.address ||
      word.ready !== this.#word.ready
    ) {
      this.#word = word;
      this.#invited.clear();
      for (const line of this.#lines) this.#waiting.add(line);
    }
    const nowMs = this.#clock.nowMs();
    for (const [line, atMs] of this.#invited) {
      if (atMs > nowMs - INVITED_MS) break;
      this.#invited.delete(line);
    }
    this.#tellSome();
    if (!this.#word.ready || nowMs < this.#waitsAtMs) return;
    this.#waitsAtMs = nowMs + WAITS_MS;
    for (const { node } of this.#waiting) if (node !== null) this.#options.waits(node);
  }

  #tellSome(): void {
    if (this.#telling) return;
    const word = this.#word;
    const text = JSON.stringify({ leader: word });
    let told = 0;
    for (const line of this.#waiting) {
      if (
        told >= TOLD_AT_ONCE ||
        (word.ready && this.#invited.size + this.#registering.size >= INVITED_MAX)
      )
        break;
      this.#waiting.delete(line);
      if (word.ready) this.#invited.set(line, this.#clock.nowMs());
      line.wire.send(text);
      told += 1;
    }
    if (told < TOLD_AT_ONCE) return;
    this.#telling = true;
    this.#clock.soon(() => {
      this.#telling = false;
      this.#tellSome();
    });
  }

  #heard(line: Line, text: string): void {
    if (!this.#lines.has(line)) return;
    let message: Partial<Record<string, unknown>>;
    try {
      message = JSON.parse(text) as typeof message;
      if (typeof message !== 'object' || message === null) throw new TypeError('not an object');
    } catch {
      this.#refuseLine(line, 'a message is not a JSON object');
      return;
    }
    const { id, call, heartbeat, ack, stop, responseTo } = message;
    if (typeof id === 'number' && Number.isSafeInteger(id) && id >= 0)
      void this.#call(line, id, call, message.input);
    else if (heartbeat !== undefined) this.#beat(line, heartbeat, ack);
    else if (typeof stop === 'number') line.streams.get(stop)?.abort();
    else if (message.hello === true) this.#hello(line, message.cluster, message.node);
    else if (responseTo !== undefined) {
      const flaw = this.#options.questions.told(line.wire, responseTo, message.log);
      if (flaw !== null) this.#refuseLine(line, flaw);
    } else this.#refuseLine(line, 'a message is none of those that a worker may send');
  }

  #refuseLine({ wire }: Line, why: string): void {
    this.#log.log('line', 'warn', `a worker's line was closed: ${why}`);
    wire.close();
  }

  #hello(line: Line, cluster: unknown, node: unknown): void {
    const { id, timeline } = (cluster ?? {}) as Partial<ClusterRef>;
    try {
      if (typeof id === 'string' && typeof timeline === 'string') this.#options.meet({ id, timeline });
      if (typeof node === 'string' && node !== line.node) this.#serves(line, node);
    } catch (error) {
      this.#refuseLine(line, (error as Error).message);
      return;
    }
    if (this.#word.ready && line.registeredTerm !== this.#word.term) {
      this.#waiting.add(line);
      this.#tellSome();
      // It is not its turn yet. Without an answer it would give up the line, and stand at the end
      // of the queue with a new one.
      if (this.#waiting.has(line))
        line.wire.send(JSON.stringify({ leader: { ...this.#word, ready: false } }));
    } else line.wire.send(JSON.stringify({ leader: this.#word }));
  }

  /**
   * Called only when the node of a line changes, because a worker that lost its node to another one
   * keeps naming it until it ends.
   */
  #serves(line: Line, node: string): void {
    refuseOtherNode(line.visitor.caller, node);
    const { questions } = this.#options;
    if (line.node !== null) questions.closed(line.node, line.wire);
    line.node = node;
    questions.opened(node, line.wire);
  }

  #beat(line: Line, value: unknown, ack: unknown): void {
    const { nodeId, session, blockedMs } = (value ?? {}) as Partial<Heartbeat>;
    if (
      typeof nodeId !== 'string' ||
      !Number.isSafeInteger(session) ||
      typeof blockedMs !== 'number'
    ) {
      this.#refuseLine(line, 'a heartbeat lacks nodeId, session or blockedMs');
      return;
    }
    if (typeof ack === 'number') confirm(line, ack);
    try {
      refuseOtherNode(line.visitor.caller, nodeId);
    } catch (error) {
      this.#refuseLine(line, (error as Error).message);
      return;
    }
    if (this.#options.isWitness === true) void this.#recheck(line);
    if (
      this.#beats.push({
        nodeId,
        session: session as number,
        blockedMs: Math.max(0, Math.round(blockedMs)),
      }) > 1
    )
      return;
    this.#clock.after(BEATS_MS, () => {
      const heartbeats = this.#beats;
      this.#beats = [];
      // Without a leader nobody counts silence either.
      this.#options.handlers
        .heartbeatNodes(
          { params: {}, query: {}, body: { heartbeats } },
          contextOf(this.#options.self ?? line.visitor.caller),
        )
        .catch(() => {});
    });
  }

  async #call(line: Line, id: number, name: unknown, input: unknown): Promise<void> {
    const validate = this.#validators.get(name as WorkerRoute);
    const wrong =
      validate === undefined ? `call: expected one of ${WORKER_ROUTES.join(', ')}` : validate(input);
    const registers = name === 'registerNode';
    if (registers) {
      this.#invited.delete(line);
      this.#registering.add(line);
    }
    try {
      if (wrong !== null) throw new QuorateError('invalidRequest', wrong);
      const admitted = line.visitor.admit?.();
      if (admitted instanceof Promise) await admitted;
      if (name === 'watchAssignments') {
        await this.#stream(line, id, input as RequestInput<'watchAssignments'>);
        return;
      }
      const handle = this.#options.handlers[name as Exclude<WorkerRoute, 'watchAssignments'>] as (
        input: unknown,
        context: CallContext,
      ) => Promise<unknown>;
      let answer: unknown;
      line.calls += 1;
      try {
        answer = await handle(input, contextOf(line.visitor.caller));
      } finally {
        line.calls -= 1;
      }
      if (registers) this.#registered(line);
      line.wire.send(`{"id":${id},"response":${JSON.stringify(answer)}}`);
    } catch (error) {
      line.wire.send(
        `{"id":${id},"problem":${JSON.stringify(this.#problem(String(name), error))}}`,
      );
      if (error instanceof QuorateError && isPermanent(error.code)) void this.#recheck(line);
    } finally {
      if (registers && this.#registering.delete(line)) this.#tellSome();
    }
  }

  /**
   * Closes the line if the worker's token was revoked or its certificate authority removed. The
   * worker learns the reason when it reconnects.
   */
  async #recheck(line: Line): Promise<void> {
    try {
      await line.visitor.admit?.();
    } catch (error) {
      if (error instanceof QuorateError && ERROR_STATUS[error.code] < 500)
        this.#refuseLine(line, error.message);
    }
  }

  #registered(line: Line): void {
    line.registeredTerm = this.#word.term;
    // The worker registered without an invitation, and may still believe that this leader is not
    // ready.
    if (this.#waiting.delete(line)) line.wire.send(JSON.stringify({ leader: this.#word }));
  }

  async #stream(line: Line, id: number, input: RequestInput<'watchAssignments'>): Promise<void> {
    const { handlers, relay, leader } = this.#options;
    const { caller } = line.visitor;
    const over = new AbortController();
    line.streams.get(id)?.abort();
    line.streams.set(id, over);
    const { signal } = over;
    try {
      const { address, ready } = leader();
      const lines: Lines =
        ready || address === null
          ? await handlers.watchAssignments(input, { forwarded: false, signal, caller })
          : await relay(input, signal, caller);
      lines.confirms = true;
      line.wire.send(`{"id":${id},"response":null}`);
      for await (const each of lines) {
        if (signal.aborted) return;
        line.sent.push(lines);
        // A slow reader gets the next line when it has taken this one: what happens meanwhile is
        // one change.
        await new Promise<void>((resolve) => {
          line.wire.send(`{"id":${id},"update":${serializeUpdate(each)}}`, resolve);
          // PERF: a task waits for it. An answer that comes out of the same block shares the system
          // call.
          if (line.calls === 0) line.wire.flush?.();
        });
      }
      line.wire.send(`{"id":${id},"end":true}`);
    } finally {
      over.abort();
      if (line.streams.get(id) === over) line.streams.delete(id);
    }
  }

  #problem(name: string, error: unknown): object {
    const known = problemOf(error, this.#options.limits.maxBodyBytes);
    if (known !== null) return known;
    const { message, stack } = error as Error;
    this.#log.log(`internal:${name}`, 'error', `${name} failed: ${message}`, { stack });
    return problem(
      'internal',
      `${name} failed in a way that was not foreseen; the manager's log says more`,
    );
  }
}

/** The worker has `ack` lines of assignments. */
function confirm(line: Line, ack: number): void {
  const more = Math.min(ack - line.confirmed, line.sent.length);
  if (more <= 0) return;
  line.confirmed += more;
  for (const lines of line.sent.splice(0, more)) lines.received?.();
}

/** Nobody aborts a call on a line: it is short, and what it has written stays written. */
const NEVER = new AbortController().signal;
const contextOf = (caller: Caller | null): CallContext => ({
  forwarded: false,
  signal: NEVER,
  caller,
});

function inputValidator(contract: Contract): Validator {
  const part = (schema: TSchema | null, where: 'body' | 'query' | 'path'): Validator =>
    schema === null ? () => null : compileValidator(schema, where);
  const params = part(contract.params, 'path');
  const query = part(contract.query, 'query');
  const body = part(contract.body, 'body');
  return (input) => {
    if (typeof input !== 'object' || input === null)
      return 'input: expected an object with params, query and body';
    const given = input as {
      readonly params?: unknown;
      readonly query?: unknown;
      readonly body?: unknown;
    };
    return params(given.params ?? {}) ?? query(given.query ?? {}) ?? body(given.body);
  };
}
