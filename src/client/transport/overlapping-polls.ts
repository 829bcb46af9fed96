/*
 * Keeps the requests of a wait set moving when a manager behind a load balancer hangs. A wait set
 * (wait-set.ts) lets a client wait for many tasks with a single long poll.
 *
 * Suppose that nginx passes every third request to a manager that has been frozen. If that request
 * is the poll that all waits share, every result is held up. The client cannot tell that anything
 * is wrong, because a healthy poll without results is silent too. Shorter polls would only shorten
 * the delay. So when a request stays silent, the client sends a *copy* of it, which the balancer
 * passes to another manager. The client leaves the earlier copies open.
 *
 * The leader keeps one poll for each wait set. As soon as the next poll arrives, the leader ends
 * the previous poll without results. That empty response proves to the client that its newest copy
 * has reached the leader. The newest copy is therefore in one of two states:
 *
 * - Unconfirmed: No such proof has arrived yet. The client sends the next copy after FIRST_COPY_MS.
 * - Confirmed: The client sends the next copy after RENEW_MS, because the manager may still hang
 *   later.
 *
 * Copies are harmless, because the leader keeps returning a result until the client removes the
 * wait for it. A healthy cluster gets few copies, because early copies are limited by a budget. The
 * budget is refilled slowly, or immediately when a copy has overtaken an earlier copy.
 *
 * The technique is known as hedged requests (Dean and Barroso, "The Tail at Scale").
 * python/quorate/client/_overlap.py follows the same rules.
 */
import type { RequestInput } from '../../protocol/http.ts';
import type { RequestOptions, RequestResult, UnaryTransport } from '../../protocol/transport.ts';
import type { Timer } from '../../shared/clock.ts';
import type { RetryContext } from './retry.ts';

const FIRST_COPY_MS = 400;
const RENEW_MS = 5000;
/** The budget holds this many early copies, and gains another every RENEW_MS. */
const MAX_EARLY_COPIES = 5;
const MAX_OPEN_COPIES = 3;

type Input = RequestInput<'pollWaits'>;
type Result = RequestResult<'pollWaits'>;

/** A transport for one wait set. It passes calls of other routes on unchanged. */
export class OverlappingTransport implements UnaryTransport {
  readonly #context: RetryContext;
  readonly #budget = new EarlyCopyBudget();

  constructor(context: RetryContext) {
    this.#context = context;
  }

  readonly call: UnaryTransport['call'] = (address, name, input, options) => {
    const needsCopies = name === 'pollWaits' && this.#context.managers.mayBeBalanced;
    if (!needsCopies) return this.#context.transport.call(address, name, input, options);

    return new Promise<Result>((resolve) => {
      const request = { address, input: input as Input, options, resolve };
      new CopiedRequest(this.#context, this.#budget, request).start();
    }) as never;
  };

  /** The underlying transport belongs to the client. */
  async close(): Promise<void> {}
}

interface PollRequest {
  readonly address: string;
  readonly input: Input;
  readonly options: RequestOptions;
  /** Gets the first response that is more than a confirmation, or the first error. */
  readonly resolve: (result: Result) => void;
}

/** One request and its copies. The original counts as the first copy. */
class CopiedRequest {
  readonly #context: RetryContext;
  readonly #budget: EarlyCopyBudget;
  readonly #request: PollRequest;
  readonly #startedAt: number;
  /** How long the leader may hold the request while it has no results. */
  readonly #waitMs: number;
  /** The copies without a response, oldest first. */
  readonly #open: AbortController[] = [];
  #body: Input['body'];
  /** How many copies were sent since the last confirmation. */
  #unconfirmed = 0;
  #timer: Timer | null = null;

  constructor(context: RetryContext, budget: EarlyCopyBudget, request: PollRequest) {
    const { body, query } = request.input;
    this.#context = context;
    this.#budget = budget;
    this.#request = request;
    this.#body = body;
    this.#startedAt = context.clock.nowMs();
    // A request without a set is answered at once, even if it asks to wait.
    this.#waitMs = body.set === undefined ? 0 : Number(query.wait ?? 0);
  }

  start(): void {
    const { signal } = this.#request.options;
    signal?.addEventListener('abort', this.#abortAll);
    this.#sendCopy();
    if (signal?.aborted === true) this.#abortAll();
  }

  #sendCopy(): void {
    const { transport, clock } = this.#context;
    const { address, input, options } = this.#request;
    const elapsedMs = clock.nowMs() - this.#startedAt;
    const isAboutToTimeOut = elapsedMs + FIRST_COPY_MS >= options.timeoutMs;
    if (this.#open.length > 0 && isAboutToTimeOut) return;

    if (this.#open.length === MAX_OPEN_COPIES) {
      // The oldest copy stays, because it may be receiving large results over a slow link.
      const [secondOldest] = this.#open.splice(1, 1);
      secondOldest?.abort();
    }

    const copy = new AbortController();
    this.#open.push(copy);
    const leftWaitMs = Math.max(0, Math.ceil(this.#waitMs - elapsedMs));
    const query = this.#waitMs === 0 ? input.query : { wait: leftWaitMs };
    const limits = { timeoutMs: options.timeoutMs - elapsedMs, signal: copy.signal };
    void transport
      .call(address, 'pollWaits', { ...input, query, body: this.#body }, limits)
      .then((result) => this.#onResult(copy, result));

    // Without confirmations, the delays are 400, 400, 800, 1600 ms and so on.
    const doublings = Math.max(0, this.#unconfirmed - 1);
    this.#unconfirmed++;
    this.#planCopy(Math.min(RENEW_MS, FIRST_COPY_MS * 2 ** doublings));
  }

  /** A copy is *early* if its delay is below RENEW_MS. Without budget, it waits the full time. */
  #planCopy(delayMs: number): void {
    const { managers, clock } = this.#context;
    const sendLate = (): void => {
      if (!managers.closed) this.#sendCopy();
    };

    this.#timer?.cancel();
    this.#timer = clock.after(delayMs, () => {
      if (managers.closed || !managers.mayBeBalanced) return;
      const isEarly = delayMs < RENEW_MS;
      if (!isEarly || this.#budget.tryTake(clock.nowMs())) this.#sendCopy();
      else this.#timer = clock.after(RENEW_MS - delayMs, sendLate);
    });
  }

  #onResult(copy: AbortController, result: Result): void {
    const index = this.#open.indexOf(copy);
    // This copy was aborted, or the request has already ended.
    if (index < 0) return;

    const overtaken = this.#open.slice(0, index);
    this.#open.splice(0, index + 1);
    for (const olderCopy of overtaken) olderCopy.abort();
    if (overtaken.length > 0) this.#budget.refill();

    const isEmpty = result.kind === 'ok' && result.response.results.length === 0;
    if (isEmpty && this.#isNewerCopyWaiting()) {
      // This is a confirmation. The leader has the changes to the set, so later copies omit them.
      this.#body = { set: result.response.set };
      this.#unconfirmed = 0;
      this.#planCopy(RENEW_MS);
      return;
    }

    this.#abortAll();
    this.#open.length = 0;
    this.#request.options.signal?.removeEventListener('abort', this.#abortAll);
    this.#request.resolve(result);
  }

  #isNewerCopyWaiting(): boolean {
    return this.#open.length > 0 && this.#context.clock.nowMs() < this.#startedAt + this.#waitMs;
  }

  readonly #abortAll = (): void => {
    this.#timer?.cancel();
    for (const copy of this.#open) copy.abort();
  };
}

/** A token bucket, which is stored as the time at which it will be full again. */
class EarlyCopyBudget {
  #fullAt = Number.NEGATIVE_INFINITY;

  tryTake(nowMs: number): boolean {
    const fullAt = Math.max(nowMs, this.#fullAt) + RENEW_MS;
    if (fullAt - nowMs > MAX_EARLY_COPIES * RENEW_MS) return false;
    this.#fullAt = fullAt;
    return true;
  }

  refill(): void {
    this.#fullAt = Number.NEGATIVE_INFINITY;
  }
}
