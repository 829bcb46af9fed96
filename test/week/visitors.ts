/** Visitors who place orders at a fixed pace, whether or not the site answers. None tries again. */
import { randomUUID } from 'node:crypto';
import { DECLINED_CARD } from './providers.js';

const INTERVAL_MS = 250;

export interface Visit {
  /** That of its order. */
  readonly id: string;
  readonly email: string;
  readonly isDeclined: boolean;
  readonly startMs: number;
  readonly endMs: number;
  /** Why the order was not accepted, or null if it was. */
  readonly failure: string | null;
}

type Browser = (path: string, form: URLSearchParams) => Promise<{ readonly status: number }>;

export class Visitors {
  /** In the order of their ends. */
  readonly ended: Visit[] = [];
  readonly #begun: Promise<Visit>[] = [];
  readonly #timer: NodeJS.Timeout;
  #takenCount = 0;

  constructor(browse: Browser) {
    this.#timer = setInterval(() => this.#begun.push(this.#visit(browse)), INTERVAL_MS);
  }

  /** The visits that have begun since the last call, when all of them have ended. */
  take(): Promise<Visit[]> {
    const visits = this.#begun.slice(this.#takenCount);
    this.#takenCount = this.#begun.length;
    return Promise.all(visits);
  }

  async stop(): Promise<void> {
    clearInterval(this.#timer);
    await Promise.all(this.#begun);
  }

  async #visit(browse: Browser): Promise<Visit> {
    const number = this.#begun.length;
    const [id, email, isDeclined] = [
      randomUUID(),
      `visitor-${number}@mail.example`,
      number % 10 === 9,
    ];
    const form = new URLSearchParams({
      id,
      email,
      book: 'Emma',
      card: isDeclined ? DECLINED_CARD : 'good',
    });
    const startMs = performance.now();
    const failure = await browse('/orders', form).then(
      ({ status }) => (status === 302 ? null : `status ${status}`),
      (error: NodeJS.ErrnoException) => error.code ?? error.message,
    );
    const visit = { id, email, isDeclined, startMs, endMs: performance.now(), failure };
    this.ended.push(visit);
    return visit;
  }
}
