import { hashText } from '../../../support/simulated/random.ts';

export class BankError extends Error {
  override name = 'BankError';
  readonly status: number;
  readonly nonRetryable: boolean;
  readonly details: { readonly transfer: string };

  constructor(status: number, transfer: string) {
    super(`the bank responded with ${status}`);
    this.status = status;
    this.nonRetryable = status < 500;
    this.details = { transfer };
  }
}

/**
 * How the bank treats a transfer. `flaky` is a 503 for the first request, and `lostResponse` is the
 * same after the money has moved. `down` is always a 503, and `declined` a 402.
 */
export type Behaviour = 'accepted' | 'flaky' | 'lostResponse' | 'down' | 'declined';

export interface Transfer {
  /** The path of the task, and the name of the step. */
  readonly id: string;
  /** A hash of everything that the handler had seen when it called the step. */
  readonly memo: number;
  readonly behaviour: Behaviour;
  readonly isAtMostOnce: boolean;
}

/** A system with side effects, which drops a request whose idempotency key it has booked before. */
export class Bank {
  readonly ledger: Transfer[] = [];
  readonly requests: Transfer[] = [];
  readonly #keys = new Set<string>();
  readonly #receipts = new Map<string, number>();

  /** Returns a receipt, or throws a BankError. */
  transfer(key: string, transfer: Transfer): number {
    const { id, memo, behaviour } = transfer;
    const isFirst = !this.#keys.has(key);
    this.#keys.add(key);
    this.requests.push(transfer);

    if (behaviour === 'declined') throw new BankError(402, id);
    if (behaviour === 'down' || (behaviour === 'flaky' && isFirst)) throw new BankError(503, id);

    if (!this.#receipts.has(key)) {
      this.#receipts.set(key, hashText(id, memo));
      this.ledger.push(transfer);
    }
    if (behaviour === 'lostResponse' && isFirst) throw new BankError(503, id);
    return this.#receipts.get(key) as number;
  }
}
