/**
 * What Ctrl-C and SIGTERM do while `quorate run` waits for its task.
 *
 * The first interrupt cancels the task, and the command keeps waiting until the task has ended. If
 * the submit is still under way, the cancel follows as soon as the submit has succeeded.
 *
 * In these cases, the command leaves without waiting for the task:
 *
 * - A second interrupt arrives.
 * - The task is shared with another caller, so that it must not be cancelled.
 * - The cancel fails, or the task has not ended some time after its stop timeout.
 */
import type { Client } from '../../../client/client.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { systemClock, type Timer } from '../../../shared/clock.ts';
import { createDuplicateCheck } from '../../../shared/repeated-signals.ts';
import { formatError, raiseAtExit } from '../../../terminal/exit.ts';
import { printStderr } from '../../../terminal/output.ts';

/** How long to wait for the task to end after Ctrl-C, in addition to the task's stop timeout. */
const CANCEL_EXTRA_MS = 5000;

/** After its submit, a task is either `cancellable` or `shared`. `stopped` follows `stop`. */
type Phase = 'submitting' | 'cancellable' | 'shared' | 'stopped';

export class Interruption {
  readonly #leave = new AbortController();
  /** Aborted when the command must leave without waiting for the task. */
  readonly signal: AbortSignal = this.#leave.signal;
  /** Rejects when `signal` is aborted. */
  readonly aborted: Promise<never>;

  readonly #client: Client;
  readonly #taskId: string;
  readonly #report: (line: string) => void;
  readonly #isDuplicate = createDuplicateCheck();
  #phase: Phase = 'submitting';
  #isCancelRequested = false;
  #leaveTimer: Timer | null = null;

  /** Listens for interrupts (SIGINT and SIGTERM) until `stop` is called. */
  constructor(client: Client, taskId: string, report: (line: string) => void) {
    this.#client = client;
    this.#taskId = taskId;
    this.#report = report;
    process.on('SIGINT', this.#onInterrupt).on('SIGTERM', this.#onInterrupt);

    this.aborted = new Promise((_, reject) => {
      this.signal.addEventListener('abort', () => reject(this.signal.reason));
    });
    this.aborted.catch(() => {});
  }

  /** `mayCancel` is false if the task must go on, because other callers need it too. */
  onSubmitted(mayCancel: boolean): void {
    this.#phase = mayCancel ? 'cancellable' : 'shared';
    if (!this.#isCancelRequested) return;

    if (this.#phase === 'shared') this.#leave.abort();
    else this.#cancel();
  }

  stop(): void {
    this.#phase = 'stopped';
    // The timer would keep the process alive.
    this.#leaveTimer?.cancel();
    process.off('SIGINT', this.#onInterrupt).off('SIGTERM', this.#onInterrupt);
  }

  readonly #onInterrupt = (signal: NodeJS.Signals): void => {
    if (this.#isDuplicate()) return;
    raiseAtExit(signal);
    if (this.#isCancelRequested || this.#phase === 'shared') {
      this.#leave.abort();
      return;
    }

    this.#isCancelRequested = true;
    this.#report(`cancelling ${this.#taskId} (Ctrl-C again to leave at once)`);
    if (this.#phase === 'cancellable') this.#cancel();
  };

  #cancel(): void {
    const options = { reason: 'cancelled from the command line', unlessJoined: true };
    this.#client.cancel(this.#taskId, options).then(
      (task) => this.#onCancelAnswered(task),
      (error: unknown) => this.#onCancelFailed(error),
    );
  }

  #onCancelAnswered(task: TaskView): void {
    if (this.#phase === 'stopped') return;

    // With `unlessJoined`, the leader spares a task that another caller has submitted since.
    const goesOn = task.finishedAt === null && !task.cancelRequested;
    if (goesOn) {
      this.#report(`${this.#taskId} is not cancelled, because another caller has submitted it too`);
      this.#leave.abort();
      return;
    }

    const waitMs = task.stopTimeout + CANCEL_EXTRA_MS;
    this.#leaveTimer = systemClock.after(waitMs, () => this.#leave.abort());
  }

  #onCancelFailed(error: unknown): void {
    // If the task has finished anyway, the command will soon end by itself.
    const hasFinished = error instanceof QuorateError && error.code === 'taskFinished';
    if (this.#phase === 'stopped' || hasFinished) return;

    printStderr(formatError(error));
    this.#leave.abort();
  }
}
