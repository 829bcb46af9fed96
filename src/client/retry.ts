import { type ErrorCode, type Problem, QuorateError } from '../protocol/errors.js';
import type { RequestInput, ResponseOf } from '../protocol/http.js';
import { isWrite, type RouteName, routes } from '../protocol/routes.js';
import type { RequestResult, UnaryTransport } from '../protocol/transport.js';
import { type Clock, pause } from '../shared/clock.js';
import { jitter, type Random } from '../shared/random.js';
import { parseDurationOption } from './duration.js';
import type { Managers } from './managers.js';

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
  /** When an earlier operation began that may have carried out the same submit. */
  readonly ambiguousSince?: number | undefined;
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
const MIN_SHED_MS = 500;
/** With less time left than this, a missing response does not mean that the manager failed. */
const FAIR_ATTEMPT_MS = 250;
/**
 * If the timeout of an attempt fires this much too late, the process has not been running. A long
 * poll then gets at least this much time to ask again.
 */
const STOPPED_MS = 1000;

/**
 * Carries out one operation. Repeats it, also at other managers, until it gets a response or
 * `timeoutMs` is over. That is safe, because all operations of the API can be sent again when their
 * outcome is unknown. For a submit, that holds only within the managers' retry window.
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
  const startedAt = clock.nowMs();
  let deadlineAt = startedAt + limits.timeoutMs;
  const isLongPoll = !isWrite(name) && (input.query as { readonly wait?: unknown }).wait != null;
  const leaderless =
    routes[name].where === 'local' ||
    (input.query as { readonly consistency?: string }).consistency === 'stale';

  let ambiguous = false;
  let { ambiguousSince } = limits;
  let sentAt = startedAt;
  let overloads = 0;
  let code: ErrorCode = 'noLeader';
  let last = 'no manager names a leader';

  for (let attempt = 0; ; attempt++) {
    limits.signal?.throwIfAborted();
    if (ambiguous) ambiguousSince ??= sentAt;
    const repeatedSince = SUBMITS.has(name) ? ambiguousSince : undefined;
    // The first attempt may have been sent before any probe. Learn the managers' retry window
    // before repeating a submit.
    if (repeatedSince !== undefined && managers.cluster === null) await managers.check();

    const findMs = managers.isBusy ? BUSY_FIND_MS : FIND_MS;
    const address =
      managers.target ??
      managers.entry ??
      (leaderless ? null : await managers.find(Math.min(findMs, deadlineAt - clock.nowMs()))) ??
      managers.next();

    if (managers.closed) throw new QuorateError('shuttingDown', 'the client was closed');
    const leftMs = deadlineAt - clock.nowMs();
    if (leftMs <= 0 && attempt > 0) break;
    if (leftMs <= 0 && managers.target === null && !leaderless) break;
    const permanent = managers.permanentErrorSince(startedAt);
    if (permanent !== null) return { kind: 'rejected', problem: permanent, ambiguous };

    sentAt = deadlineAt - leftMs;
    if (repeatedSince !== undefined)
      checkRetryWindow(sentAt - repeatedSince, managers.retryWindowMs);
    const attemptMs = Math.max(1, Math.min(getAttemptMs(managers, name, limits), leftMs));
    const result = await attemptAt(
      context,
      address,
      name,
      ambiguous ? shortenWait(input, sentAt - startedAt) : input,
      attemptMs,
      limits.signal,
    );
    if (result.kind === 'ok' || result.kind === 'rejected') managers.hasResponded = true;

    if (result.kind === 'ok') {
      if (!leaderless) managers.succeeded(address);
      if (managers.target !== null) void managers.discoverOnce(managers.target, limits.attemptMs);
      if (result.isBusy) managers.markBusy();
      return { kind: 'ok', response: result.response, ambiguous };
    }
    if (result.kind === 'moved') {
      ambiguous = true;
      last = `${address}: had not responded when another manager became the leader`;
      continue;
    }

    let waitMs = 0;
    if (result.kind === 'unreachable') {
      // An abort says nothing about the manager.
      limits.signal?.throwIfAborted();
      // The time for which this process was stopped, as by Ctrl-Z, is not an outage of the cluster.
      const lateMs = clock.nowMs() - sentAt - attemptMs;
      if (isLongPoll && lateMs > STOPPED_MS) deadlineAt += lateMs + STOPPED_MS;

      if (attempt === 0 || leftMs >= FAIR_ATTEMPT_MS || clock.nowMs() < deadlineAt) {
        last = `${address}: ${result.reason}`;
        managers.markUnreachable(address, result);
      }
      code = 'noLeader';
      if (result.sent) ambiguous = true;
      if (result.retryAfterMs !== undefined) {
        // A proxy that ends a long poll is not overloaded.
        if (clock.nowMs() - sentAt > CHECK_LEADER_MS) overloads = 0;
        waitMs = result.retryAfterMs + overloadBackoffMs(context.random, overloads++, 0);
      }
    } else {
      const rejection = result.problem;
      if (!RETRYABLE_CODES.has(rejection.code)) {
        if (!leaderless) managers.succeeded(address);
        if (!leaderless && managers.cluster === null)
          void managers.discoverOnce(address, limits.attemptMs);
        return { kind: 'rejected', problem: rejection, ambiguous };
      }

      last = `${address}: ${rejection.code}: ${rejection.detail}`;
      code = rejection.code === 'overloaded' ? 'overloaded' : 'noLeader';
      if (rejection.code === 'overloaded') {
        const tookMs = clock.nowMs() - sentAt;
        if (SUBMITS.has(name) || tookMs >= MIN_SHED_MS) managers.markBusy();
        waitMs = overloadBackoffMs(context.random, overloads++, rejection.retryAfterMs);
        // A last attempt without the time for a response would turn this refusal into an unknown
        // outcome, so the call lets its time run out instead.
        const neededMs = Math.min(tookMs, REFUSAL_MS);
        if (clock.nowMs() + waitMs + neededMs > deadlineAt) {
          await pause(clock, Math.max(0, deadlineAt - clock.nowMs()), limits.signal);
          break;
        }
      } else {
        managers.failed(address, `${rejection.code} (${rejection.detail})`);
        if (rejection.code === 'outcomeUnknown') ambiguous = true;
      }
    }

    // Calls that need a leader already wait in find(). Other calls pause each time they have tried
    // all managers.
    if (leaderless && (attempt + 1) % managers.usable.length === 0)
      waitMs = Math.max(waitMs, jitter(context.random, 100));
    if (waitMs > 0)
      await pause(clock, Math.min(waitMs, Math.max(0, deadlineAt - clock.nowMs())), limits.signal);
  }

  limits.signal?.throwIfAborted();
  const summary = `${routes[name].method} ${routes[name].path} did not succeed within ${limits.timeoutMs} ms. Last: ${last}. Managers: ${managers.summary()}.`;
  if (isWrite(name) && ambiguous)
    throw new QuorateError(
      'outcomeUnknown',
      `${summary} The request may have been carried out: repeating it with the same id is safe.`,
    );
  throw new QuorateError(
    code,
    `${summary} ${code === 'overloaded' ? 'Send fewer requests, or try again later.' : 'Check that a majority of the managers is running and can be reached.'}`,
  );
}

/**
 * A submit waits twice as long at an overloaded manager, because sending the submit again would cost
 * that manager a new connection. Behind a load balancer, only the timeout reveals a frozen manager.
 */
function getAttemptMs(managers: Managers, name: RouteName, { attemptMs }: RetryLimits): number {
  const shouldWait = managers.isBusy && SUBMITS.has(name) && !managers.mayBeBalanced;
  return shouldWait ? 2 * attemptMs : attemptMs;
}

/** A repeated long poll waits only for the rest of its time, so it ends even if a proxy keeps cutting it. */
function shortenWait<Input extends { readonly query: unknown }>(
  input: Input,
  elapsedMs: number,
): Input {
  const query = input.query as { readonly wait?: number | string };
  if (query.wait == null) return input;
  const wait = Math.max(0, Math.ceil(parseDurationOption('wait', query.wait) - elapsedMs));
  return { ...input, query: { ...query, wait } };
}

const SUBMITS: ReadonlySet<RouteName> = new Set(['submitTask', 'submitTasks', 'submitWorkflow']);
/**
 * A submit is repeated only within this share of the retry window. The rest of the window leaves
 * time for the repeated submit to reach the log.
 */
const USABLE_WINDOW_SHARE = 0.9;

/** After the retry window, a task may have run and been forgotten, and a repeat would run it again. */
function checkRetryWindow(elapsedMs: number, windowMs: number): void {
  if (elapsedMs <= USABLE_WINDOW_SHARE * windowMs) return;
  throw new QuorateError(
    'outcomeUnknown',
    `the submit may have been carried out ${Math.round(elapsedMs)} ms ago. It is not repeated, because the managers may forget a task after ${windowMs} ms, and the task could then run twice. If the queue keeps finished tasks for longer than that, you can safely submit the task again with the same id. To let the client retry for longer, raise --retry-window.`,
  );
}

/** After these errors another manager may serve the call, or the same manager a little later. */
export const RETRYABLE_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  'overloaded',
  'noLeader',
  'outcomeUnknown',
  'shuttingDown',
  'notBootstrapped',
  'wrongCluster',
  'staleTimeline',
]);
const MIN_WAIT_MS = 25;
const MAX_BACKOFF_MS = 4000;

/** The manager's hint, plus a random pause that doubles with each earlier rejection. */
export function overloadBackoffMs(random: Random, earlier: number, retryAfterMs = 50): number {
  const hintMs = Math.max(MIN_WAIT_MS, retryAfterMs);
  return hintMs + jitter(random, Math.min(MAX_BACKOFF_MS, hintMs * 2 ** earlier));
}

type AttemptResult<Name extends RouteName> = RequestResult<Name> | { readonly kind: 'moved' };

/**
 * Makes one attempt. The attempt ends early with `moved` if another manager becomes the leader,
 * because the connection to a dead leader can stay open without ever responding.
 */
function attemptAt<Name extends RouteName>(
  context: RetryContext,
  address: string,
  name: Name,
  input: RequestInput<Name>,
  timeoutMs: number,
  signal: AbortSignal | undefined,
): Promise<AttemptResult<Name>> {
  const { managers, clock } = context;
  const pending = context.transport.call(
    address,
    name,
    input,
    signal === undefined ? { timeoutMs } : { timeoutMs, signal },
  );
  if (timeoutMs <= CHECK_LEADER_MS || managers.hasNoChoice) return pending;

  return new Promise((resolve) => {
    let responded = false;
    let { term } = managers;
    const getPauseMs = (): number => (managers.isBusy ? BUSY_CHECK_LEADER_MS : CHECK_LEADER_MS);
    const checkLeader = async (): Promise<void> => {
      await managers.check(address);
      if (responded) return;

      term ||= managers.term;
      // The target also changes when the client switches from a forwarding follower to the leader
      // itself. That alone is no reason to send the call a second time.
      const isStuck = managers.term !== term || managers.isSilent(address);
      if (isStuck && managers.target !== null && managers.target !== address)
        resolve({ kind: 'moved' });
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

