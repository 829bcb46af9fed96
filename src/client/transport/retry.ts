/*
 * Carries out one call of the API across failovers. The whole call is an *operation*, and each
 * request that it sends is an *attempt*.
 *
 * Suppose that a client submits a task, and the leader dies before it responds. The task may or may
 * not have been committed, so the operation is now *ambiguous*. The client finds the next leader,
 * and sends the same request again. `execute` repeats three steps until it has a final response:
 *
 *   1. Choose a manager (find-leader.ts).
 *   2. Send an attempt, and watch for a newer leader meanwhile (`sendAttempt`).
 *   3. Decide whether to return the response, to retry, or to give up (`Operation.decide`).
 *
 * - Every call is repeated, but not every repeat is without effect. The cluster recognizes the
 *   repeat of a call that starts work, such as a retry or an `apply`. For a submit, that holds only
 *   within the *retry window*, which is how long the managers remember the id of a task. A call
 *   that sets a value sets it again, even if somebody else has changed the value in between.
 *   protocol/repeats.ts lists those calls.
 * - An abandoned attempt may still arrive. Each attempt of a write has a stamp, so that the leader
 *   can refuse it then (protocol/late-write-headers.ts).
 * - If an ambiguous write runs out of time, it fails with `outcomeUnknown`. The codes `noLeader`
 *   and `overloaded` tell the caller that nothing has happened.
 */

import { type Problem, QuorateError } from '../../protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../../protocol/http.ts';
import {
  CALL_ID_LENGTH,
  takesStamp,
  UNKNOWN_TERM,
  type WriteStamp,
} from '../../protocol/late-write-headers.ts';
import { RETRYABLE_CODES, USABLE_WINDOW_SHARE } from '../../protocol/repeats.ts';
import { isSubmit, isWrite, type RouteName, routes } from '../../protocol/routes.ts';
import type { RequestResult, UnaryTransport, Unreachable } from '../../protocol/transport.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import { jitter, type Random, randomString, systemRandom } from '../../shared/random.ts';
import { parseDurationOption } from '../duration.ts';
import type { Managers } from '../managers/find-leader.ts';

export interface RetryContext {
  readonly transport: UnaryTransport;
  readonly managers: Managers;
  readonly clock: Clock;
  readonly random: Random;
}

export interface RetryLimits {
  /** The limit for the whole operation, with all retries and pauses. */
  readonly timeoutMs: number;
  /** The limit for one attempt at one manager. */
  readonly attemptMs: number;
  readonly signal?: AbortSignal;
  /** When `timeoutMs` began, if the call has already tried another route. Default: now. */
  readonly startedAt?: number;
  /** When an earlier operation began that may have carried out the same submit. */
  readonly ambiguousSince?: number | undefined;
  /** Asks for a large page of a log. Only the first attempt does, because the link may have slowed. */
  readonly maxLogBytes?: number | undefined;
}

/** `ambiguous` means that an earlier attempt had no response, and may have been carried out. */
export type OperationResult<Name extends RouteName> =
  | { readonly kind: 'ok'; readonly response: ResponseOf<Name>; readonly ambiguous: boolean }
  | { readonly kind: 'rejected'; readonly problem: Problem; readonly ambiguous: boolean };

/** How often a call that waits for its response checks for a newer leader. */
const CHECK_LEADER_MS = 750;
/** At an overloaded cluster a long wait is normal, and the checks of all clients would add load. */
const BUSY_CHECK_LEADER_MS = 3000;
/**
 * If no leader is found within this time, the call goes to any manager. That manager may be able to
 * reach a leader that the client cannot reach.
 */
const FIND_MS = 1000;
/** Replaces FIND_MS while the cluster is overloaded, because probes are then less frequent. */
const BUSY_FIND_MS = 3000;
/** An overloaded manager should refuse a call with a short timeout within this time. */
const REFUSAL_MS = 1000;
/**
 * An overloaded manager lets a call wait this long before it refuses the call. A quicker refusal
 * comes from a limit that an idle cluster has too, such as the number of readers of logs.
 */
const MIN_OVERLOAD_REFUSAL_MS = 500;
/** With less time left than this, a missing response does not mean that the manager failed. */
const FAIR_ATTEMPT_MS = 250;
/**
 * If the timeout of an attempt fires this much too late, the process has not been running. A long
 * poll then gets at least this much time to ask again.
 */
const STOPPED_MS = 1000;

/** If a proxy fails a request after this long, it has cut a long poll, and is not overloaded. */
const MIN_CUT_POLL_MS = 750;
const NO_BACKOFF = 0;

/** The pause of a call that needs no leader, after it has tried every manager. */
const ROUND_PAUSE_MS = 100;

/**
 * After `wrongTerm`, a write is repeated at once, but only this often. Managers behind one address
 * may disagree about the term for a while.
 */
const MAX_QUICK_TERM_CHANGES = 2;
const MIN_WAIT_MS = 25;
const MAX_BACKOFF_MS = 4000;

/**
 * Carries out one operation, and returns the first final response.
 *
 * @throws QuorateError noLeader, overloaded, or outcomeUnknown when a write may have been carried
 * out; the signal's reason when aborted.
 */
export async function execute<Name extends RouteName>(
  context: RetryContext,
  name: Name,
  input: RequestInput<Name>,
  limits: RetryLimits,
): Promise<OperationResult<Name>> {
  const { managers, clock } = context;
  const { signal } = limits;
  const operation = new Operation(context, name, input, limits);

  for (;;) {
    signal?.throwIfAborted();
    // The first attempt may have been sent before any probe. Learn the managers' retry window
    // before repeating a submit.
    if (operation.mayHaveSubmittedAt !== undefined && managers.cluster === null)
      await managers.check();

    let address = managers.target ?? managers.soleAddress;
    if (address === null && operation.needsLeader)
      address = await findLeader(managers, operation.getLeftMs());
    address ??= managers.next();
    // A client with a single address has sent no probe before its first call.
    const lacksTerm = managers.writeTerm === UNKNOWN_TERM && address === managers.soleAddress;
    if (lacksTerm && needsTerm(name))
      await managers.learnWriteTerm(address, Math.min(FIND_MS, operation.getLeftMs() / 2));

    if (managers.closed) throw new QuorateError('shuttingDown', 'the client was closed');
    const leftMs = operation.getLeftMs();
    if (leftMs <= 0 && !operation.mayStartLate) break;
    const permanent = managers.permanentErrorSince(operation.startedAt);
    if (permanent !== null)
      return { kind: 'rejected', problem: permanent, ambiguous: operation.isAmbiguous };

    const attempt = operation.beginAttempt(address, leftMs);
    const result = await sendAttempt(context, name, attempt, signal);

    const decision = operation.decide(attempt, result);
    if (decision.kind === 'ok' || decision.kind === 'rejected') return decision;
    if (decision.kind === 'retryNow') continue;
    await pause(clock, decision.pauseMs, signal);
    if (decision.kind === 'giveUpAtDeadline') break;
  }

  signal?.throwIfAborted();
  throw operation.toTimeoutError();
}

/** A submit spends no round trip on learning the term, because its task's id protects it too. */
const needsTerm = (name: RouteName): boolean => takesStamp(name) && !isSubmit(name);

/**
 * Returns null if no leader is found in time. The search takes longer if the managers are crowded,
 * because a call to any manager would need a second connection, which would wait behind the probe.
 */
async function findLeader(managers: Managers, leftMs: number): Promise<string | null> {
  const address = await managers.find(Math.min(FIND_MS, leftMs));
  if (address !== null || leftMs <= FIND_MS) return address;

  const mayBeCrowded = managers.isBusy || managers.awaitsFirstAnswer;
  return mayBeCrowded ? managers.find(Math.min(BUSY_FIND_MS, leftMs) - FIND_MS) : null;
}

/** One request to one manager. */
interface Attempt<Name extends RouteName> {
  readonly address: string;
  readonly input: RequestInput<Name>;
  readonly stamp: WriteStamp | undefined;
  readonly maxLogBytes: number | undefined;
  readonly sentAt: number;
  readonly timeoutMs: number;
  /** The time that the whole operation had left at `sentAt`. */
  readonly leftMs: number;
}

/** What follows an attempt. A pause never goes beyond the operation's deadline. */
type Decision<Name extends RouteName> =
  | OperationResult<Name>
  | { readonly kind: 'retryNow' }
  | { readonly kind: 'retryLater'; readonly pauseMs: number }
  | { readonly kind: 'giveUpAtDeadline'; readonly pauseMs: number };

/** Remembers what the attempts of one operation have shown, and decides what to do next. */
class Operation<Name extends RouteName> {
  readonly startedAt: number;
  readonly needsLeader: boolean;
  /** Whether an attempt may have been carried out, although no response has said so. */
  isAmbiguous = false;
  readonly #context: RetryContext;
  readonly #name: Name;
  readonly #input: RequestInput<Name>;
  readonly #limits: RetryLimits;
  readonly #isLongPoll: boolean;
  /** Moves only if the process was stopped during a long poll. */
  #deadlineAt: number;
  /**
   * When the first ambiguous attempt was sent, which may be that of an earlier operation.
   */
  #ambiguousSince: number | undefined;
  #attempts = 0;
  #termChanges = 0;
  /** Set at the first attempt of a write. */
  #callId: string | null = null;
  /** How often the operation has backed off. Each backoff doubles the next one. */
  #backoffs = 0;
  /** The code and the cause for the error, in case the time runs out. */
  #timeoutCode: 'noLeader' | 'overloaded' = 'noLeader';
  #lastFailure = 'no manager names a leader';

  constructor(context: RetryContext, name: Name, input: RequestInput<Name>, limits: RetryLimits) {
    this.#context = context;
    this.#name = name;
    this.#input = input;
    this.#limits = limits;
    this.startedAt = limits.startedAt ?? context.clock.nowMs();
    this.#deadlineAt = this.startedAt + limits.timeoutMs;
    this.#ambiguousSince = limits.ambiguousSince;

    const query = input.query as { readonly wait?: unknown; readonly consistency?: string };
    this.#isLongPoll = !isWrite(name) && query.wait != null;
    this.needsLeader = routes[name].where !== 'local' && query.consistency !== 'stale';
  }

  /** For a submit that may have been carried out, the earliest time at which that happened. */
  get mayHaveSubmittedAt(): number | undefined {
    return isSubmit(this.#name) ? this.#ambiguousSince : undefined;
  }

  /** The first attempt is made even after the deadline, if a manager is known that can serve it. */
  get mayStartLate(): boolean {
    if (this.#attempts > 0) return false;
    return !this.needsLeader || this.#context.managers.target !== null;
  }

  /** Negative after the deadline. */
  getLeftMs(): number {
    return this.#deadlineAt - this.#context.clock.nowMs();
  }

  /** Throws `outcomeUnknown` if it is too late to repeat a submit safely. */
  beginAttempt(address: string, leftMs: number): Attempt<Name> {
    const { managers } = this.#context;
    // This is the time at which `leftMs` was computed.
    const sentAt = this.#deadlineAt - leftMs;
    if (this.mayHaveSubmittedAt !== undefined)
      checkRetryWindow(sentAt - this.mayHaveSubmittedAt, managers.retryWindowMs);

    this.#attempts++;
    const attemptMs = getAttemptMs(managers, this.#name, this.#limits);
    const timeoutMs = Math.max(1, Math.min(attemptMs, leftMs));
    const input = this.isAmbiguous
      ? shortenWait(this.#input, sentAt - this.startedAt)
      : this.#input;
    const stamp = takesStamp(this.#name) ? this.#createStamp() : undefined;
    const maxLogBytes = this.#attempts === 1 ? this.#limits.maxLogBytes : undefined;
    return { address, input, stamp, maxLogBytes, sentAt, timeoutMs, leftMs };
  }

  #createStamp(): WriteStamp {
    // The ids must differ even between clients that a test has given the same seed.
    this.#callId ??= randomString(systemRandom, CALL_ID_LENGTH);
    const call = { id: this.#callId, tryNumber: this.#attempts };

    const { writeTerm } = this.#context.managers;
    const omitsTerm = writeTerm === UNKNOWN_TERM && !needsTerm(this.#name);
    return { term: omitsTerm ? null : writeTerm, call };
  }

  /** Also tells `Managers` what the attempt has shown about its manager. */
  decide(attempt: Attempt<Name>, result: AttemptResult<Name>): Decision<Name> {
    switch (result.kind) {
      case 'ok':
        this.#recordSuccess(attempt);
        if (result.isBusy) this.#context.managers.markBusy();
        return { kind: 'ok', response: result.response, ambiguous: this.isAmbiguous };
      case 'rejected':
        return this.#onRejected(attempt, result.problem);
      case 'unreachable':
        return this.#onUnreachable(attempt, result);
      case 'leaderChanged':
        this.#markAmbiguous(attempt);
        this.#lastFailure = `${attempt.address}: had not responded when another manager became the leader`;
        return { kind: 'retryNow' };
    }
  }

  toTimeoutError(): QuorateError {
    const { method, path } = routes[this.#name];
    const summary = `${method} ${path} did not succeed within ${this.#limits.timeoutMs} ms. Last: ${this.#lastFailure}. Managers: ${this.#context.managers.summary()}.`;
    if (isWrite(this.#name) && this.isAmbiguous) {
      // Only a submit has an id that the caller can use again.
      const next = isSubmit(this.#name)
        ? 'repeating it with the same id is safe'
        : 'check whether it has taken effect before you repeat it';
      return new QuorateError(
        'outcomeUnknown',
        `${summary} The request may have been carried out: ${next}.`,
      );
    }

    const advice =
      this.#timeoutCode === 'overloaded'
        ? 'Send fewer requests, or try again later.'
        : 'Check that a majority of the managers is running and can be reached.';
    return new QuorateError(this.#timeoutCode, `${summary} ${advice}`);
  }

  #recordSuccess({ address }: Attempt<Name>): void {
    const { managers } = this.#context;
    managers.hasResponded = true;
    if (this.needsLeader) managers.succeeded(address);
    if (managers.target !== null)
      void managers.discoverOnce(managers.target, this.#limits.attemptMs);
  }

  #onRejected(attempt: Attempt<Name>, problem: Problem): Decision<Name> {
    const { managers } = this.#context;
    const { address } = attempt;
    const { code, detail } = problem;
    managers.hasResponded = true;

    if (code === 'wrongTerm') return this.#onWrongTerm(attempt, problem);
    if (!RETRYABLE_CODES.has(code)) {
      // The manager has served the call, even though its answer is an error.
      if (this.needsLeader) {
        managers.succeeded(address);
        if (managers.cluster === null) void managers.discoverOnce(address, this.#limits.attemptMs);
      }
      return { kind: 'rejected', problem, ambiguous: this.isAmbiguous };
    }

    this.#lastFailure = `${address}: ${code}: ${detail}`;
    if (code === 'overloaded') return this.#onOverloaded(attempt, problem);

    this.#timeoutCode = 'noLeader';
    managers.failed(address, `${code} (${detail})`);
    if (code === 'outcomeUnknown') this.#markAmbiguous(attempt);
    return this.#retryAfter(NO_BACKOFF);
  }

  /** The refusal concerns only this attempt, so an ambiguous operation stays ambiguous. */
  #onWrongTerm({ address }: Attempt<Name>, { term, detail }: Problem): Decision<Name> {
    const { managers, random } = this.#context;
    managers.writeTerm = term ?? UNKNOWN_TERM;
    this.#lastFailure = `${address}: wrongTerm: ${detail}`;

    const isQuick = ++this.#termChanges <= MAX_QUICK_TERM_CHANGES;
    return this.#retryAfter(isQuick ? NO_BACKOFF : jitter(random, ROUND_PAUSE_MS));
  }

  #onOverloaded({ sentAt }: Attempt<Name>, { retryAfterMs }: Problem): Decision<Name> {
    const { managers, clock, random } = this.#context;
    this.#timeoutCode = 'overloaded';
    const tookMs = clock.nowMs() - sentAt;
    if (isSubmit(this.#name) || tookMs >= MIN_OVERLOAD_REFUSAL_MS) managers.markBusy();

    // A last attempt without the time for a response would turn this refusal into an unknown
    // outcome, so the call lets its time run out instead.
    const backoffMs = overloadBackoffMs(random, this.#backoffs++, retryAfterMs);
    const nextResponseAt = clock.nowMs() + backoffMs + Math.min(tookMs, REFUSAL_MS);
    if (nextResponseAt > this.#deadlineAt)
      return { kind: 'giveUpAtDeadline', pauseMs: Math.max(0, this.getLeftMs()) };
    return this.#retryAfter(backoffMs);
  }

  #onUnreachable(attempt: Attempt<Name>, result: Unreachable): Decision<Name> {
    const { managers, clock, random } = this.#context;
    // An abort says nothing about the manager.
    this.#limits.signal?.throwIfAborted();

    // The time for which this process was stopped, as by Ctrl-Z, is not an outage of the cluster.
    const lateMs = clock.nowMs() - attempt.sentAt - attempt.timeoutMs;
    if (this.#isLongPoll && lateMs > STOPPED_MS) this.#deadlineAt += lateMs + STOPPED_MS;

    // A retry that the deadline has cut short says nothing about its manager.
    const isLastMomentRetry = this.#attempts > 1 && attempt.leftMs < FAIR_ATTEMPT_MS;
    const wasCutShort = isLastMomentRetry && this.getLeftMs() <= 0;
    const hasExpiredInQueue = this.#hasExpiredInQueue(attempt, result);
    if (!wasCutShort) {
      this.#lastFailure = `${attempt.address}: ${result.reason}`;
      if (!hasExpiredInQueue) managers.markUnreachable(attempt.address, result);
    }
    this.#timeoutCode = 'noLeader';
    if (result.sent) this.#markAmbiguous(attempt);

    // A timer can fire a little early, and another attempt would only cost the leader a connection.
    if (hasExpiredInQueue) return { kind: 'giveUpAtDeadline', pauseMs: 0 };

    // Only the error of a proxy has `retryAfterMs`.
    if (result.retryAfterMs === undefined) return this.#retryAfter(NO_BACKOFF);
    const wasPollCut = clock.nowMs() - attempt.sentAt > MIN_CUT_POLL_MS;
    if (wasPollCut) this.#backoffs = 0;
    return this.#retryAfter(result.retryAfterMs + overloadBackoffMs(random, this.#backoffs++, 0));
  }

  /**
   * Whether the operation's time has probably run out in the queue of an overloaded leader. The
   * client then keeps that leader, unless the other managers name a new leader. If a crowd of such
   * clients searched again, their probes and connections would take all of the leader's time.
   */
  #hasExpiredInQueue({ address }: Attempt<Name>, { sent }: Unreachable): boolean {
    const { managers } = this.#context;
    const isBusyLeader = managers.isBusy && managers.target === address && !managers.mayBeBalanced;
    // If the leader is in fact frozen, the next such call must have the time to notice that.
    const hasTimeForCheck = this.#limits.timeoutMs >= 2 * BUSY_CHECK_LEADER_MS;
    return isBusyLeader && hasTimeForCheck && sent && this.getLeftMs() < MIN_WAIT_MS;
  }

  #markAmbiguous({ sentAt }: Attempt<Name>): void {
    this.isAmbiguous = true;
    this.#ambiguousSince ??= sentAt;
  }

  #retryAfter(backoffMs: number): Decision<Name> {
    const { managers, random } = this.#context;
    let pauseMs = backoffMs;
    // Calls that need a leader already wait in `Managers.find`.
    if (!this.needsLeader) {
      const hasTriedAll = this.#attempts % managers.usable.length === 0;
      if (hasTriedAll) pauseMs = Math.max(pauseMs, jitter(random, ROUND_PAUSE_MS));
    }

    if (pauseMs <= 0) return { kind: 'retryNow' };
    return { kind: 'retryLater', pauseMs: Math.min(pauseMs, Math.max(0, this.getLeftMs())) };
  }
}

/**
 * A submit waits twice as long at an overloaded manager, because sending the submit again would
 * cost that manager a new connection. Behind a load balancer, only the timeout reveals a frozen
 * manager.
 */
function getAttemptMs(managers: Managers, name: RouteName, { attemptMs }: RetryLimits): number {
  const shouldWait = managers.isBusy && isSubmit(name) && !managers.mayBeBalanced;
  return shouldWait ? 2 * attemptMs : attemptMs;
}

/**
 * A repeated long poll waits only for the rest of its time, so it ends even if a proxy keeps
 * cutting it.
 */
function shortenWait<Input extends { readonly query: unknown }>(
  input: Input,
  elapsedMs: number,
): Input {
  const query = input.query as { readonly wait?: number | string };
  if (query.wait == null) return input;
  const wait = Math.max(0, Math.ceil(parseDurationOption('wait', query.wait) - elapsedMs));
  return { ...input, query: { ...query, wait } };
}

/**
 * After the retry window, a task may have run and been forgotten, and a repeat would run it again.
 */
function checkRetryWindow(elapsedMs: number, windowMs: number): void {
  if (elapsedMs <= USABLE_WINDOW_SHARE * windowMs) return;
  throw new QuorateError(
    'outcomeUnknown',
    `the submit may have been carried out ${Math.round(elapsedMs)} ms ago. It is not repeated, because the managers may forget a task after ${windowMs} ms, and the task could then run twice. If the queue keeps finished tasks for longer than that, you can safely submit the task again with the same id. To let the client retry for longer, raise --retry-window.`,
  );
}

/** The manager's hint, plus a random pause that doubles with each earlier rejection. */
export function overloadBackoffMs(
  random: Random,
  earlierRejections: number,
  retryAfterMs = 50,
): number {
  const hintMs = Math.max(MIN_WAIT_MS, retryAfterMs);
  return hintMs + jitter(random, Math.min(MAX_BACKOFF_MS, hintMs * 2 ** earlierRejections));
}

type AttemptResult<Name extends RouteName> =
  RequestResult<Name> | { readonly kind: 'leaderChanged' };

/**
 * Makes one attempt. It ends early with `leaderChanged` if another manager becomes the leader,
 * because the connection to a dead leader can stay open without ever responding.
 */
function sendAttempt<Name extends RouteName>(
  context: RetryContext,
  name: Name,
  { address, input, stamp, maxLogBytes, timeoutMs }: Attempt<Name>,
  signal: AbortSignal | undefined,
): Promise<AttemptResult<Name>> {
  const { managers, clock } = context;
  const pending = context.transport.call(
    address,
    name,
    input,
    signal === undefined
      ? { timeoutMs, stamp, maxLogBytes }
      : { timeoutMs, stamp, maxLogBytes, signal },
  );
  if (timeoutMs <= CHECK_LEADER_MS || managers.hasNoChoice) return pending;

  return new Promise((resolve) => {
    let responded = false;
    let { term } = managers;
    const getPauseMs = (): number => (managers.isBusy ? BUSY_CHECK_LEADER_MS : CHECK_LEADER_MS);
    const checkLeader = async (): Promise<void> => {
      await managers.check(address);
      if (responded) return;

      // The term is 0 if the attempt was sent before any probe.
      if (term === 0) term = managers.term;
      // The target also changes when the client switches from a forwarding follower to the leader
      // itself. That alone is no reason to send the call a second time.
      const isStuck = managers.term !== term || managers.isSilent(address);
      const hasOtherTarget = managers.target !== null && managers.target !== address;
      if (isStuck && hasOtherTarget) resolve({ kind: 'leaderChanged' });
      else timer = clock.after(getPauseMs(), checkLeader);
    };

    let timer = clock.after(getPauseMs(), checkLeader);
    void pending.then((result) => {
      responded = true;
      timer.cancel();
      resolve(result);
    });
  });
}

/** Repeats a read at one address while a proxy fails it, for at most `timeoutMs`. */
export async function retryThroughProxy<
  Result extends { readonly kind: string; readonly retryAfterMs?: number },
>(
  { clock, random }: Pick<RetryContext, 'clock' | 'random'>,
  timeoutMs: number,
  read: () => Promise<Result>,
): Promise<Result> {
  const deadlineAt = clock.nowMs() + timeoutMs;
  for (let failures = 0; ; failures++) {
    const result = await read();
    if (result.retryAfterMs === undefined) return result;
    const waitMs = result.retryAfterMs + overloadBackoffMs(random, failures, 0);
    if (clock.nowMs() + waitMs >= deadlineAt) return result;
    await pause(clock, waitMs);
  }
}
