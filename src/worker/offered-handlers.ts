import type { Capabilities } from '../model/node.ts';
import type { Resources } from '../model/task.ts';
import { PREFETCH_FEATURE } from '../model/tasks/prefetch.ts';
import { RELEASE_MARK } from '../model/worker-features.ts';
import { QuorateError } from '../protocol/errors.ts';
import { waitAtMost } from '../shared/clock.ts';
import type { WorkerContext } from './context.ts';
import { listAllowed } from './create-executors.ts';
import { createHandlers } from './create-handlers.ts';
import { refuseBatchesOfOne, warnOfShortBatches } from './executors/handler/batches/slots.ts';
import { fingerprint, type HandlerInfo } from './executors/handler/describe.ts';
import type { HandlerSet, HandlerSets } from './executors/handler/handler-sets.ts';
import {
  type HandlerOptions,
  parseCloseOptions,
  type RemoveHandlers,
  type WorkerCloseOptions,
  type WorkerOptions,
} from './options.ts';
import type { Attempts } from './tasks/attempts.ts';

/** How long a worker waits for assignments of work that it no longer offers. */
export const LAST_ASSIGNMENTS_MS = 2000;

interface OfferedHandlersDeps extends WorkerContext {
  readonly attempts: Attempts;
  /** Read it at each use, because the slots can change. */
  readonly capacity: Resources;
  readonly lifecycle: { isStopping(): boolean };
  /** Registers again, and resolves when all earlier assignments have arrived. */
  updateSpec(): Promise<void>;
}

/**
 * The handlers that a node declares. An embedded agent adds and removes sets of them as it runs.
 */
export class OfferedHandlers {
  readonly #deps: OfferedHandlersDeps;
  #capabilities: Omit<Capabilities, 'programs'> = { handlers: [] };
  /** Where the current description of the handlers is read from, or null until they are loaded. */
  #infoSource: { readonly info: HandlerInfo } | null = null;

  constructor(deps: OfferedHandlersDeps) {
    this.#deps = deps;
  }

  get capabilities(): Omit<Capabilities, 'programs'> {
    return this.#capabilities;
  }

  get isLoaded(): boolean {
    return this.#infoSource !== null;
  }

  /**
   * Offers the worker's initial handlers. If `sets` is given, later changes are read from there.
   */
  setLoaded(info: HandlerInfo, sets: HandlerSets | undefined): void {
    this.#checkBatches(info);
    this.#infoSource = sets ?? { info };
    this.#capabilities = toCapabilities(info, this.#deps.options);
  }

  /** Warns if the worker now has too few slots for a batch. A running worker is never refused. */
  onSlotsChanged(): void {
    const { capacity, logger } = this.#deps;
    if (this.#infoSource !== null)
      warnOfShortBatches(this.#infoSource.info, capacity.slots, logger);
  }

  /**
   * A batched handler needs a slot for each item of a batch. Throws if the slots allow only batches
   * of one item, and warns if they shorten a batch.
   */
  #checkBatches(info: HandlerInfo): void {
    const { capacity, logger } = this.#deps;
    refuseBatchesOfOne(info, capacity.slots);
    warnOfShortBatches(info, capacity.slots, logger);
  }

  /** Declares the handlers again, after they or their limits have changed. */
  refresh(): void {
    if (this.#infoSource === null) return;
    this.#capabilities = toCapabilities(this.#infoSource.info, this.#deps.options);
    this.#deps.reregister();
  }

  /** Rejects if the module cannot be loaded (`invalidConfig`), or the worker has stopped. */
  async add(sets: HandlerSets, options: HandlerOptions): Promise<RemoveHandlers> {
    const { clock, logger } = this.#deps;
    const { handler, handlers, close } = createHandlers(options, clock, logger, () =>
      this.refresh(),
    );
    const checked = handlers.then((info) => {
      this.#checkBatches(info);
      return info;
    });
    const info = await checked.catch((cause: Error) => {
      close();
      const message = `the handler module ${cause.message}`;
      throw Object.assign(new Error(message, { cause }), { code: 'invalidConfig' });
    });

    const set = { executor: handler, info, running: new Map(), close };
    if (this.#deps.lifecycle.isStopping()) {
      close();
      throw new QuorateError(
        'shuttingDown',
        'the worker of this agent has stopped: close the agent, and start it again',
      );
    }

    sets.add(set);
    this.refresh();
    return (closeOptions) => this.remove(sets, set, closeOptions);
  }

  /** Takes no more tasks for the set, and drains its running ones as `Worker.close` does. */
  async remove(sets: HandlerSets, set: HandlerSet, options: WorkerCloseOptions): Promise<void> {
    const { clock, attempts } = this.#deps;
    const { drainMs, graceMs } = parseCloseOptions(options);

    sets.withdraw(set);
    this.#capabilities = toCapabilities(sets.info, this.#deps.options);
    await waitAtMost(clock, LAST_ASSIGNMENTS_MS, this.#deps.updateSpec());
    await waitAtMost(clock, drainMs, Promise.all(set.running.values()));

    attempts.shutdown.warnOfInterruption(set.running.keys(), drainMs);
    for (const epoch of set.running.keys()) attempts.stop(epoch, 'shutdown', graceMs);
    await Promise.all(set.running.values());
    await sets.remove(set);
  }
}

function toCapabilities(
  { names, concurrency, schemas }: HandlerInfo,
  options: WorkerOptions,
): Omit<Capabilities, 'programs'> {
  const { containers, labels } = options;
  const limits = Object.entries(concurrency).filter(([, max]) => max > 0);
  return {
    features: [RELEASE_MARK, ...(options.prefetch === false ? [] : [PREFETCH_FEATURE])],
    allows: listAllowed(options),
    // A limit of 0 means that none of the handler's processes is ready.
    handlers: names.filter((name) => concurrency[name] !== 0),
    // Workers with the same variant probably accept and reject the same tasks.
    variant: fingerprint([schemas, containers, labels?.['version']]),
    ...(limits.length > 0 && { concurrency: Object.fromEntries(limits) }),
  };
}
