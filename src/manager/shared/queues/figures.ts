import { EVERYTHING, inScope, type Scope } from '../../../model/access/scope.ts';
import { MAX_QUEUES } from '../../../model/queue.ts';

export const createFigures = () => ({
  /** The highest number of due tasks that was sampled. */
  backlog: 0,
  /** The attempts that were assigned, with the sum and the maximum of their waits. */
  started: 0,
  waitedMs: 0,
  maxWaitMs: 0,
  /** The attempts that finished their task, with the sum of their run times. */
  ran: 0,
  ranMs: 0,
  succeeded: 0,
  failed: 0,
  cancelled: 0,
  /** Attempts and tries of steps (cluster/commands/queues/failure-rate.ts). */
  succeededAttempts: 0,
  failedAttempts: 0,
});
/** What one queue did in one period. */
export type Figures = ReturnType<typeof createFigures>;
const IDLE = createFigures();

export function addFigures(sum: Figures, added: Readonly<Figures>): void {
  sum.backlog = Math.max(sum.backlog, added.backlog);
  sum.started += added.started;
  sum.waitedMs += added.waitedMs;
  sum.maxWaitMs = Math.max(sum.maxWaitMs, added.maxWaitMs);
  sum.ran += added.ran;
  sum.ranMs += added.ranMs;
  sum.succeeded += added.succeeded;
  sum.failed += added.failed;
  sum.cancelled += added.cancelled;
  sum.succeededAttempts += added.succeededAttempts;
  sum.failedAttempts += added.failedAttempts;
}

/** The figures of all queues in one period. A queue's figures are either exact or unknown. */
export class Bucket {
  readonly #byQueue = new Map<string, Figures>();
  /**
   * The sum of the queues that did not fit, which keeps the total exact. Null if all queues fit.
   */
  #others: Figures | null = null;

  get size(): number {
    return this.#byQueue.size;
  }

  /** Returns the figures in which the events of a queue are counted. */
  getOrCreate(name: string): Figures {
    let figures = this.#byQueue.get(name);
    if (figures !== undefined) return figures;
    // Nothing else limits the number of short-lived queues.
    if (this.size >= MAX_QUEUES) return this.#getOthers();
    figures = createFigures();
    this.#byQueue.set(name, figures);
    return figures;
  }

  /** Returns null if the figures of the queue are unknown. */
  find(name: string): Readonly<Figures> | null {
    // A queue without an entry was idle, unless it may have been counted among the others.
    return this.#byQueue.get(name) ?? (this.#others === null ? IDLE : null);
  }

  /**
   * Adds the figures of the queues of a scope to `sum`. Returns false if some may be missing. A
   * scope lists names and patterns of queues, and is undefined for all queues.
   */
  addScopeTo(sum: Figures, scope: Scope): boolean {
    for (const [name, figures] of this.#byQueue) if (inScope(scope, name)) addFigures(sum, figures);
    if (this.#others === null) return true;
    // A pattern is never the name of a queue, so a scope with a pattern counts as incomplete.
    if (scope !== EVERYTHING) return scope.every((name) => this.#byQueue.has(name));
    addFigures(sum, this.#others);
    return true;
  }

  /** Returns a bucket for both periods. A queue that is unknown in either period stays unknown. */
  merge(other: Bucket): Bucket {
    const merged = new Bucket();
    for (const bucket of [this, other]) {
      if (bucket.#others !== null) addFigures(merged.#getOthers(), bucket.#others);
      for (const [name, figures] of bucket.#byQueue) {
        const isKnown = this.find(name) !== null && other.find(name) !== null;
        addFigures(isKnown ? merged.getOrCreate(name) : merged.#getOthers(), figures);
      }
    }
    return merged;
  }

  /**
   * Returns a copy with the `size` queues that have the largest backlog, then the most failures.
   */
  trim(size: number): Bucket {
    const trimmed = new Bucket();
    if (this.#others !== null) addFigures(trimmed.#getOthers(), this.#others);

    const sorted = [...this.#byQueue].sort(
      ([, a], [, b]) =>
        b.backlog - a.backlog ||
        b.failed - a.failed ||
        b.failedAttempts - a.failedAttempts ||
        b.started - a.started,
    );
    for (const [name, figures] of sorted)
      addFigures(trimmed.size < size ? trimmed.getOrCreate(name) : trimmed.#getOthers(), figures);
    return trimmed;
  }

  #getOthers(): Figures {
    this.#others ??= createFigures();
    return this.#others;
  }
}
