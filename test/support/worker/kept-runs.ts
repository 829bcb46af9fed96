/** A handler executor on the real event loop, with one task whose history is an array. */
import type { HistoryEntry } from '../../../src/model/steps/history.ts';
import { RUN_OPTIONS } from '../../../src/model/task.ts';
import type { Handler, HandlerContext } from '../../../src/protocol/handlers.ts';
import type { Assignment } from '../../../src/protocol/schemas/workers.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import type { ExecutorHooks, HistoryPort } from '../../../src/worker/executors/executor.ts';
import { createHandlerExecutor } from '../../../src/worker/executors/handler/handler.ts';
import { KeptRuns } from '../../../src/worker/executors/handler/kept-runs.ts';
import { AttemptOutput } from '../../../src/worker/executors/output.ts';
import type { AttemptResources } from '../../../src/worker/resources/attempt-resources.ts';

/** Makes the history long enough for its run to be kept. */
export const fill = ({ step }: Pick<HandlerContext, 'step'>): Promise<unknown> =>
  Promise.all(Array.from({ length: 40 }, (_, index) => step(`fill ${index}`, () => index)));

export class TaskDriver {
  readonly entries: HistoryEntry[] = [];
  /** What the attempts have asked of their ports, such as '2 suspendAfterStop'. */
  readonly requests: string[] = [];
  readonly writes: Parameters<HistoryPort['write']>[0][] = [];
  closeWorker = (): void => {};
  readonly #executor;
  #epoch = 0;
  #onGrown = (_length: number): void => {};

  constructor(main: Handler, keptRuns = new KeptRuns((run) => ({ deref: () => run }))) {
    this.#executor = createHandlerExecutor({
      handlers: { main },
      clock: systemClock,
      logger: silentLogger,
      maxBlockMs: 60_000,
      keptRuns,
    });
  }

  dropListeners(): void {
    this.closeWorker = () => {};
    this.#onGrown = () => {};
  }

  /** Appends an entry, as a manager does while an attempt runs. */
  append(entry: HistoryEntry): void {
    this.#onGrown(this.entries.push(entry));
  }

  /** Ends the wait that has begun last. */
  endWait(): void {
    const ref = this.entries.findLastIndex(({ kind }) => kind === 'sleep' || kind === 'backoff');
    this.entries.push({ kind: 'end', name: '', ref });
  }

  /** Starts the next attempt, with the assignment that a leader would send. */
  start(changes: Partial<Assignment> = {}, resources?: AttemptResources) {
    const { entries } = this;
    const epoch = ++this.#epoch;
    const ends = entries.slice(entries.findLastIndex(({ kind }) => kind !== 'end') + 1);
    const assignment: Assignment = {
      ...RUN_OPTIONS,
      taskId: 'task',
      epoch,
      attempt: 1,
      run: { type: 'handler', name: 'main', input: null },
      ...(entries.length > 0 && {
        history: { entries: [], length: entries.length, values: [], valueCount: 0 },
        continues: { epoch: epoch - 1, ends },
      }),
      ...changes,
    };
    return this.#executor.start(assignment, this.#createHooks(epoch), resources);
  }

  /** Ends the last wait, and runs the next attempt to its end. */
  wake(changes: Partial<Assignment> = {}, resources?: AttemptResources) {
    this.endWait();
    return this.start(changes, resources).done;
  }

  #createHooks(epoch: number): ExecutorHooks {
    const { entries, requests } = this;
    const port: Partial<HistoryPort> = {
      write: async (write) => {
        requests.push(`${epoch} write ${write.seq}`);
        this.writes.push(write);
        return { verdict: 'accepted', length: entries.push(...(write.entries as HistoryEntry[])) };
      },
      read: async (from) => ({
        entries: entries.slice(from),
        length: entries.length,
        values: [],
        valueCount: 0,
      }),
      suspendAfterStop: async () => void requests.push(`${epoch} suspendAfterStop`),
      pauseTimeout: async () => {},
      restartTimeout: async () => {},
      watch: (listener) => {
        this.#onGrown = listener;
      },
      watchClosing: (listener) => {
        this.closeWorker = listener;
      },
    };
    return {
      progress: (fraction) => requests.push(`${epoch} progress ${fraction}`),
      resume: () => requests.push(`${epoch} resume`),
      output: new AttemptOutput(),
      openHistory: () => port as HistoryPort,
    };
  }
}
