import type { Clock } from '../../clock.js';
import { TransientMap } from '../../cluster/state/transient-map.js';
import type { Logger } from '../../logger.js';
import type { LogAnswer, LogQuestion } from '../../protocol/log-schemas.js';
import type { Assignment } from '../../protocol/worker-schemas.js';
import { answerOf, AttemptOutput } from '../executors/output.js';
import { Shelf } from './log-store.js';
import { readStored } from './stored-log.js';

/**
 * The most output of ended attempts in memory. The cluster keeps that of the last attempt only, and
 * a client can still be reading that of an earlier one.
 */
const ENDED_BYTES_MAX = 4 << 20;
const ENTRY_BYTES = 512;

/** The output of the attempts of this worker. Managers read it over the worker's lines. */
export class Logs {
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #running = new TransientMap<number, AttemptOutput>();
  /** Oldest first. */
  readonly #ended = new Map<number, AttemptOutput>();
  #endedBytes = 0;
  #shelf: Shelf | null = null;

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock;
    this.#logger = logger;
  }

  /** From now on, output that does not fit in memory is stored in this folder. */
  storeIn(folder: string, bytesMax: number | null = null): void {
    const clock = this.#clock;
    const logger = this.#logger;
    try {
      this.#shelf = new Shelf({ folder, bytesMax, clock, logger });
    } catch (error) {
      logger.log(
        'warn',
        'logs of tasks cannot be stored on this disk: only their last part is kept, in memory',
        { folder, error: (error as Error).message },
      );
    }
  }

  get diskBytes(): number {
    return this.#shelf?.bytes ?? 0;
  }

  close(): void {
    this.#shelf?.close();
  }

  /** PERF: most attempts run handlers that write nothing, so this must be cheap. */
  begin(assignment: Assignment): AttemptOutput {
    const output = new AttemptOutput(assignment, this.#shelf);
    this.#running.set(assignment.epoch, output);
    return output;
  }

  end({ epoch, run }: Assignment): void {
    const output = this.#running.get(epoch);
    if (output === undefined) return;
    this.#running.delete(epoch);
    output.end();
    // PERF: there are many handlers without output. For a program, the empty output is kept: it
    // shows that nothing is missing.
    if (output.total === 0 && run.type === 'handler') return;
    this.#shelf?.ended(epoch);
    this.#ended.set(epoch, output);
    this.#endedBytes += ENTRY_BYTES + output.keptBytes;
    for (const [oldest, { keptBytes }] of this.#ended) {
      if (this.#endedBytes <= ENDED_BYTES_MAX) break;
      this.#ended.delete(oldest);
      this.#endedBytes -= ENTRY_BYTES + keptBytes;
    }
  }

  /** Returns null if this worker has no output of the attempt. Never rejects. */
  async read({ taskId, epoch, from, waitMs }: LogQuestion): Promise<LogAnswer> {
    const output = this.#running.get(epoch) ?? this.#ended.get(epoch);
    if (output !== undefined) return output.read(from, waitMs, this.#clock);
    const path = this.#shelf?.find(taskId, epoch) ?? null;
    if (path === null) return null;
    return readStored(path, from).then(
      (piece) => answerOf(piece, (to) => to >= piece.size),
      () => null,
    );
  }
}
