import type { Assignment } from '../../../protocol/schemas/workers.ts';
import type { Executor, Reservation } from '../executor.ts';
import type { HandlerInfo } from './describe.ts';

/** The handlers of one `startAgent`, or of one item in the list `handlers`. */
export interface HandlerSet {
  readonly executor: Executor & { endIdle?(): void };
  readonly info: HandlerInfo;
  /** A promise for the end of each of the set's running attempts, by epoch. */
  readonly running: Map<number, Promise<unknown>>;
  readonly close: () => unknown;
}

/**
 * Several calls of `startAgent` can share one worker, and each call brings a set of handlers. This
 * executor runs each attempt in the newest set that has the attempt's handler.
 */
export class HandlerSets implements Executor {
  /** Oldest first. */
  #offered: HandlerSet[] = [];
  /** Sets that are being removed. They still run what was assigned before the cluster knew. */
  #withdrawn: HandlerSet[] = [];
  #byName = new Map<string, HandlerSet>();
  readonly #fallback: Executor;

  /** `fallback` gets the attempts whose handler is in no set. */
  constructor(fallback: Executor) {
    this.#fallback = fallback;
  }

  readonly start: Executor['start'] = (assignment, hooks, resources) => {
    const { run, epoch } = assignment;
    const set = run.type === 'handler' ? this.#byName.get(run.name) : undefined;
    const attempt = (set?.executor ?? this.#fallback).start(assignment, hooks, resources);
    if (set !== undefined) {
      const ended = attempt.done.then(() => set.running.delete(epoch));
      set.running.set(epoch, ended);
    }
    return attempt;
  };

  reserve(assignment: Assignment): Reservation | null {
    const { run, epoch } = assignment;
    const set = run.type === 'handler' ? this.#byName.get(run.name) : undefined;
    const reservation = set?.executor.reserve?.(assignment);
    if (!set || !reservation) return null;

    const released = Promise.withResolvers<void>();
    set.running.set(epoch, released.promise);

    return {
      ...reservation,
      release() {
        reservation.release();
        set.running.delete(epoch);
        released.resolve();
      },
    };
  }

  drain(): void {
    for (const { executor } of this.#offered) executor.drain?.();
  }

  endIdle(): void {
    for (const { executor } of this.#offered) executor.endIdle?.();
  }

  /** Describes the handlers that are offered to the cluster. */
  get info(): HandlerInfo {
    const newest = indexByName(this.#offered);
    return {
      names: [...newest.keys()],
      concurrency: mergeTables(newest, (info) => info.concurrency),
      schemas: mergeTables(newest, (info) => info.schemas),
      batchSizes: mergeTables(newest, (info) => info.batchSizes ?? {}),
    };
  }

  add(set: HandlerSet): void {
    this.#offered.push(set);
    this.#index();

    // A development server adds a set with each edit, and closes none. So free the threads and
    // processes of the sets whose handlers have all been replaced.
    const used = new Set(this.#byName.values());
    for (const other of this.#offered) {
      if (!used.has(other)) other.executor.endIdle?.();
    }
  }

  withdraw(set: HandlerSet): void {
    this.#offered = this.#offered.filter((other) => other !== set);
    this.#withdrawn.push(set);
    this.#index();
    set.executor.drain?.();
  }

  /** Closes a set that was withdrawn. */
  async remove(set: HandlerSet): Promise<void> {
    this.#withdrawn = this.#withdrawn.filter((other) => other !== set);
    this.#index();
    await set.close();
  }

  async close(): Promise<void> {
    await Promise.all([...this.#withdrawn, ...this.#offered].map((set) => set.close()));
  }

  #index(): void {
    this.#byName = indexByName([...this.#withdrawn, ...this.#offered]);
  }
}

/** Builds one table by handler name, taking each handler's entry from the table of its own set. */
function mergeTables<Value>(
  setsByName: ReadonlyMap<string, HandlerSet>,
  getTable: (info: HandlerInfo) => Record<string, Value>,
): Record<string, Value> {
  const entries: [string, Value][] = [];
  for (const [name, { info }] of setsByName) {
    const table = getTable(info);
    if (Object.hasOwn(table, name)) entries.push([name, table[name] as Value]);
  }
  return Object.fromEntries(entries);
}

/** Maps the name of each handler to the last of these sets that has the handler. */
const indexByName = (sets: readonly HandlerSet[]): Map<string, HandlerSet> =>
  new Map(sets.flatMap((set) => set.info.names.map((name) => [name, set] as const)));
