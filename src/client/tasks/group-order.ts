/* One client's submits with the same queue and group commit in the order of its calls. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { defaultQueue } from '../../model/queue.ts';
import type { TaskRequest } from '../../protocol/schemas/task-requests.ts';

/**
 * Returns a key that is the same for all tasks that must keep their order, or null if the task has
 * no group. The task has not been validated yet.
 */
export function getOrderKey(task: Pick<TaskRequest, 'run' | 'queue' | 'group'>): string | null {
  if (typeof task?.group !== 'string' || task.group === '' || !task.run) return null;
  return `${String(task.queue || defaultQueue(task.run))}/${task.group}`;
}

/** Calls `onQueued` when the task has reached the batcher, which keeps the order from there on. */
type Submit<Result> = (onQueued: () => void) => Promise<Result>;

/** Marks the code that the middleware of a submit runs. */
const inMiddleware = new AsyncLocalStorage<{ isQueued: boolean }>();
const isInUnqueuedSubmit = (): boolean => inMiddleware.getStore()?.isQueued === false;

/**
 * Keeps the submits of a group in order although middleware and input schemas can be asynchronous.
 * Only one submit of each group passes through them at a time.
 */
export class GroupOrder {
  /** For each key with pending submits, resolves when the last submit is queued or refused. */
  readonly #lastQueuedByKey = new Map<string, Promise<void>>();
  readonly #hasMiddleware: boolean;

  constructor(hasMiddleware: boolean) {
    this.#hasMiddleware = hasMiddleware;
  }

  get isEmpty(): boolean {
    return this.#lastQueuedByKey.size === 0;
  }

  /**
   * Calls `submit` when all earlier submits with this key have been queued or refused. If there are
   * no such submits left, the call is synchronous.
   */
  inTurn<Result>(key: string | null, submit: Submit<Result>): Promise<Result> {
    // A middleware that submits a task of its own would otherwise wait for itself.
    if (key === null || isInUnqueuedSubmit()) return submit(() => {});

    const previous = this.#lastQueuedByKey.get(key);
    const turn = { isQueued: false };
    const { promise: queued, resolve } = Promise.withResolvers<void>();
    const release = (): void => {
      turn.isQueued = true;
      if (this.#lastQueuedByKey.get(key) === queued) this.#lastQueuedByKey.delete(key);
      resolve();
    };
    this.#lastQueuedByKey.set(key, queued);

    // PERF: the first use of an AsyncLocalStorage slows all promises of the process.
    const start = () =>
      this.#hasMiddleware ? inMiddleware.run(turn, submit, release) : submit(release);
    const result = previous === undefined ? start() : previous.then(start);
    // The task was queued synchronously, so its turn has already ended.
    if (turn.isQueued) return result;
    // A task that is refused never reaches the batcher, but must end its turn too.
    return Promise.resolve(result).finally(release);
  }
}
