/** Visitors who place orders at a fixed pace, whether or not the site answers. None tries again. */
import { randomUUID } from 'node:crypto';
import { DECLINED_CARD } from './providers.ts';

const INTERVAL_MS = 250;
const VIEW_INTERVAL_MS = 40;

export interface Outcome {
  readonly endMs: number;
  /** Why the request has failed, or null if it has not. */
  readonly failure: string | null;
}

/** An attempt to place an order. */
export interface Visit extends Outcome {
  /** The id of the order. */
  readonly id: string;
  readonly email: string;
  readonly isDeclined: boolean;
  readonly startMs: number;
}

type Reply = Promise<{ readonly status: number }>;
type Browser = (path: string, form?: URLSearchParams) => Reply;

async function getOutcome(reply: Reply, expectedStatus: number): Promise<Outcome> {
  const failure = await reply.then(
    ({ status }) => (status === expectedStatus ? null : `status ${status}`),
    (error: NodeJS.ErrnoException) => error.code ?? error.message,
  );
  return { endMs: performance.now(), failure };
}

/**
 * Views the first page often enough to notice a short gap in a deploy, which orders would miss.
 * Returns a function that stops, and resolves when all views have ended.
 */
export function startViews(browse: Browser): () => Promise<Outcome[]> {
  const views: Promise<Outcome>[] = [];
  const timer = setInterval(() => views.push(getOutcome(browse('/'), 200)), VIEW_INTERVAL_MS);
  return () => {
    clearInterval(timer);
    return Promise.all(views);
  };
}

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
    const outcome = await getOutcome(browse('/orders', form), 302);
    const visit = { id, email, isDeclined, startMs, ...outcome };
    this.ended.push(visit);
    return visit;
  }
}
