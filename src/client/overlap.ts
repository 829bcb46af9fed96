/*
 * Keeps the requests of a wait set moving when a manager behind a load balancer hangs.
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
import type { RequestInput } from '../protocol/http.js';
import type { RequestOptions, RequestResult, UnaryTransport } from '../protocol/transport.js';
import type { Timer } from '../shared/clock.js';
import type { RetryContext } from './retry.js';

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
  /** When the budget of early copies will be full again. */
  #budgetFullAt = Number.NEGATIVE_INFINITY;

  constructor(context: RetryContext) {
    this.#context = context;
  }

  readonly call: UnaryTransport['call'] = (address, name, input, options) =>
    name === 'pollWaits' && this.#context.managers.mayBeBalanced
      ? (this.#callWithCopies(address, input as Input, options) as never)
      : this.#context.transport.call(address, name, input, options);

  /** The underlying transport belongs to the client. */
  async close(): Promise<void> {}

  /** Resolves with the first response that is more than a confirmation, or with the first error. */
  #callWithCopies(address: string, input: Input, options: RequestOptions): Promise<Result> {
    const { transport, managers, clock } = this.#context;
    const startedAt = clock.nowMs();
    // A request without a set is answered at once, even if it asks to wait.
    const waitMs = input.body.set === undefined ? 0 : Number(input.query.wait ?? 0);

    return new Promise((resolve) => {
      /** The oldest copy comes first. */
      const open: AbortController[] = [];
      let { body } = input;
      let unconfirmed = 0;
      let timer: Timer | null = null;

      const abortAll = (): void => {
        timer?.cancel();
        for (const copy of open) copy.abort();
      };

      const planCopy = (delayMs: number): void => {
        timer?.cancel();
        timer = clock.after(delayMs, () => {
          if (managers.closed || !managers.mayBeBalanced) return;
          if (delayMs >= RENEW_MS || this.#takeEarlyCopy()) send();
          else timer = clock.after(RENEW_MS - delayMs, () => managers.closed || send());
        });
      };

      const onResult = (copy: AbortController, result: Result): void => {
        const index = open.indexOf(copy);
        if (index < 0) return;
        const overtaken = open.splice(0, index + 1).slice(0, -1);
        for (const each of overtaken) each.abort();
        if (overtaken.length > 0) this.#budgetFullAt = Number.NEGATIVE_INFINITY;

        const isEmpty = result.kind === 'ok' && result.response.results.length === 0;
        if (isEmpty && open.length > 0 && clock.nowMs() < startedAt + waitMs) {
          body = { set: result.response.set };
          unconfirmed = 0;
          planCopy(RENEW_MS);
          return;
        }

        abortAll();
        open.length = 0;
        options.signal?.removeEventListener('abort', abortAll);
        resolve(result);
      };

      const send = (): void => {
        const elapsedMs = clock.nowMs() - startedAt;
        // The open copies are about to time out.
        if (open.length > 0 && elapsedMs + FIRST_COPY_MS >= options.timeoutMs) return;
        // The oldest copy stays, because it may be receiving large results over a slow link.
        if (open.length === MAX_OPEN_COPIES) open.splice(1, 1)[0]?.abort();

        const copy = new AbortController();
        open.push(copy);
        const query =
          waitMs === 0 ? input.query : { wait: Math.max(0, Math.ceil(waitMs - elapsedMs)) };
        const limits = { timeoutMs: options.timeoutMs - elapsedMs, signal: copy.signal };
        void transport
          .call(address, 'pollWaits', { ...input, query, body }, limits)
          .then((result) => onResult(copy, result));

        planCopy(Math.min(RENEW_MS, FIRST_COPY_MS * 2 ** Math.max(0, unconfirmed++ - 1)));
      };

      options.signal?.addEventListener('abort', abortAll);
      send();
      if (options.signal?.aborted === true) abortAll();
    });
  }

  #takeEarlyCopy(): boolean {
    const nowMs = this.#context.clock.nowMs();
    const fullAt = Math.max(nowMs, this.#budgetFullAt) + RENEW_MS;
    if (fullAt - nowMs > MAX_EARLY_COPIES * RENEW_MS) return false;
    this.#budgetFullAt = fullAt;
    return true;
  }
}
