/*
 * Divides a shared rate limit among its queues. Suppose that receipts have the weight 3, campaigns
 * have the weight 1, and the limit allows one start at a time. Each queue has a *position*, and the
 * queue with the lowest position starts next. A start moves the receipts on by 1/3 and the campaigns
 * by 1, so the receipts get three starts out of four, however long their tasks run.
 *
 * - No position is behind that of the latest start. So a queue saves up nothing while it is idle,
 *   or while it has no workers.
 * - Each priority has positions of its own. Otherwise a stream of urgent tasks would carry all other
 *   queues along to the same position, and their weights would have no effect.
 * - The retry of a step goes first, whatever its queue's position. It therefore moves only its own
 *   queue on, and does not count as the latest start, which would carry the other queues along.
 * - Positions are not stored, so no outcome of `apply` may depend on them.
 *
 * Source: start-time fair queueing (Goyal, Vin and Cheng, 1996).
 */

/** Otherwise the retries of an hour in which the other queues were idle would be held against a queue. */
const MAX_RETRIES_AHEAD = 20;

interface Sharer {
  readonly name: string;
  readonly settings: { readonly weight: number };
}

/** The positions at which tasks of one priority last started. */
interface Round {
  latest: number;
  readonly byQueue: Map<string, number>;
}

export class StartShares {
  readonly #rounds = new Map<number, Round>();
  readonly #base: StartShares | null;

  /** With `base`, the new object continues from those positions, and never changes them. */
  constructor(base: StartShares | null = null) {
    this.#base = base;
  }

  /** The position of the queue's next start at this priority. */
  getPosition({ name, settings }: Sharer, priority: number): number {
    const own = this.#rounds.get(priority);
    const base = this.#base === null ? undefined : this.#base.#rounds.get(priority);
    const latest = own?.latest ?? base?.latest ?? 0;
    const previous = own?.byQueue.get(name) ?? base?.byQueue.get(name);
    return previous === undefined ? latest : Math.max(latest, previous + 1 / settings.weight);
  }

  recordStart(queue: Sharer, priority: number): void {
    const position = this.getPosition(queue, priority);
    const round = this.#getRound(priority);
    round.latest = position;
    round.byQueue.set(queue.name, position);
  }

  /** Only for an object without a `base`. */
  recordRetry(queue: Sharer, priority: number): void {
    const position = this.getPosition(queue, priority);
    const { latest, byQueue } = this.#getRound(priority);
    byQueue.set(queue.name, Math.min(position, latest + MAX_RETRIES_AHEAD / queue.settings.weight));
  }

  #getRound(priority: number): Round {
    return this.#rounds.getOrInsertComputed(priority, () => ({ latest: 0, byQueue: new Map() }));
  }

  forget({ name }: Sharer): void {
    for (const { byQueue } of this.#rounds.values()) byQueue.delete(name);
  }
}
