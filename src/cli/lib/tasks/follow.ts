/**
 * Follows a *job*, which is a task, array or workflow, to its end, and turns that end into an exit
 * code. `quorate run` does that after its submit, and `quorate wait` for a job that exists.
 */

import { constants } from 'node:os';
import type { Client } from '../../../client/client.ts';
import { getSuccessor } from '../../../client/tasks/shared-task.ts';
import { shell } from '../../../model/text/shell.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { EXIT, formatError, formatErrorMessage } from '../../../terminal/exit.ts';
import {
  colorize,
  formatDuration,
  isStdoutCaptured,
  printJson,
  printStderr,
} from '../../../terminal/output.ts';
import { formatErrorLine } from '../../../terminal/text.ts';
import type { OutputDirFlags } from '../output-dir/flags.ts';
import type { OutputFolder } from '../output-dir/folder.ts';
import type { OutputSaver } from '../output-dir/saver.ts';
import { followWorkflow, formatCounts } from '../workflows/progress.ts';
import { printLog } from './print-log.ts';
import { PrintedOutput } from './printed-output.ts';
import { printStates } from './progress.ts';
import { TaskBar } from './task-bar.ts';

export interface FollowFlags extends OutputDirFlags {
  json?: boolean;
  quiet?: boolean;
  asLog?: boolean;
}

const UNREACHABLE_CODES = ['noLeader', 'outcomeUnknown', 'shuttingDown', 'overloaded'];

export const isUnreachable = (error: unknown): error is QuorateError =>
  error instanceof QuorateError && UNREACHABLE_CODES.includes(error.code);

export const isStdoutData = ({ asLog }: FollowFlags): boolean =>
  asLog !== true && isStdoutCaptured();

/** With `quiet`, stderr gets only errors. With `json`, only the finished task is printed. */
type OutputMode = 'normal' | 'quiet' | 'json';

function toOutputMode({ json, quiet }: FollowFlags): OutputMode {
  if (json === true) return 'json';
  return quiet === true ? 'quiet' : 'normal';
}

export class JobFollower {
  /** The task that is followed. With a unique key, a newer task can take its place. */
  id: string;
  readonly #flags: FollowFlags;
  readonly #mode: OutputMode;
  readonly #printsLogs: boolean;
  readonly #printed = new PrintedOutput();
  /** Set while a single task is followed whose output is not printed. */
  #bar: TaskBar | null = null;

  constructor(id: string, flags: FollowFlags, { printsLogs }: { readonly printsLogs: boolean }) {
    this.id = id;
    this.#flags = flags;
    this.#mode = toOutputMode(flags);
    this.#printsLogs = printsLogs && this.#mode !== 'json' && flags.outputDir === undefined;
  }

  /** Resolves with the exit code of the command. `type` is that of the job's `run`. */
  async follow(
    client: Client,
    type: string,
    folder: OutputFolder | null,
    signal: AbortSignal,
  ): Promise<number> {
    const jobId = this.id;
    const saver =
      folder && new (await import('../output-dir/saver.ts')).OutputSaver(client, folder, signal);
    const exitCode =
      type === 'workflow'
        ? await this.#followWorkflow(client, saver, signal)
        : await this.#followTask(client, type, saver, signal);

    const codeOfFolder = (await saver?.report(jobId, this.#flags.asLog === true)) ?? EXIT.ok;
    return exitCode === EXIT.ok ? codeOfFolder : exitCode;
  }

  /** Follows a workflow or array to its end, and resolves with the exit code. */
  async #followWorkflow(
    client: Client,
    saver: OutputSaver | null,
    signal: AbortSignal,
  ): Promise<number> {
    const id = this.id;
    const isQuiet = this.#mode !== 'normal';
    const logs = this.#printsLogs ? { printed: this.#printed } : undefined;
    const view = await followWorkflow(client, id, { isQuiet, logs, saver, signal });

    if (this.#mode === 'json') printJson(view);
    if (this.#mode === 'quiet' && view.state === 'failed')
      printStderr(`${id} failed: ${view.error}`);
    const took = formatDuration((view.finishedAt as number) - view.submittedAt);
    this.report(`${id} ${view.state} after ${took}: ${formatCounts(view)}`);

    if (view.state === 'succeeded')
      return this.#checkStdout(client, this.#printed.fetchTasks(client, signal));
    return view.state === 'cancelled' ? EXIT.cancelled : EXIT.failed;
  }

  async #followTask(
    client: Client,
    type: string,
    saver: OutputSaver | null,
    signal: AbortSignal,
  ): Promise<number> {
    const isHandler = type === 'handler';
    // A bar would be mixed up with the task's own output.
    this.#bar = this.#mode === 'normal' && !this.#printsLogs ? new TaskBar() : null;
    const task = await this.#waitForTask(client, isHandler, signal).finally(() =>
      this.#bar?.stop(),
    );

    await saver?.saveTask(task);
    this.#printOutcome(task);
    const exitCode = toTaskExitCode(task);
    return exitCode === EXIT.ok && !isHandler ? this.#checkStdout(client, [task]) : exitCode;
  }

  /**
   * Follows the task to its end. If a newer task with the same unique key replaces it, follows
   * that.
   */
  async #waitForTask(client: Client, isHandler: boolean, signal: AbortSignal): Promise<TaskView> {
    for (;;) {
      const finished = client.waitFor(this.id, { signal });
      void printStates(client, this.id, finished, this.report, this.#bar);
      const printed = this.#printsLogs ? this.#followLog(client, isHandler, signal) : null;
      const [task] = await Promise.all([finished, printed]);

      const successor = getSuccessor(task);
      if (successor === null) return task;
      this.report(`${this.id} was replaced by ${successor}`);
      this.id = successor;
    }
  }

  /** Prints the output of the task. A failure here does not change the task. */
  async #followLog(client: Client, isHandler: boolean, signal: AbortSignal): Promise<void> {
    const id = this.id;
    try {
      // The position with zeros is the start of the first attempt.
      const chunks = client.logs(id, { follow: true, after: { epoch: 0, from: 0 }, signal });
      // A handler's output goes to stderr, because stdout is reserved for its return value.
      await printLog(id, this.#printed.count(id, chunks), isHandler ? 'stderr' : null);
    } catch (error) {
      if (!signal.aborted)
        printStderr(`${formatError(error)}; '${shell`quorate logs ${id}`}' shows what it printed`);
    }
  }

  /** Returns the exit code after a success. `tasks` are those whose output was printed. */
  async #checkStdout(
    client: Client,
    tasks: AsyncIterable<TaskView> | Iterable<TaskView>,
  ): Promise<number> {
    if (!this.#printsLogs || !isStdoutData(this.#flags)) return EXIT.ok;

    for await (const task of tasks) {
      const difference =
        this.#printed.findDifference(task) ??
        (await this.#printed.findUnreportedMask(client, task));
      if (difference === null) continue;

      printStderr(
        formatErrorMessage(
          'outputFailed',
          `task ${this.id} has succeeded, but stdout is not what ${task.id === this.id ? 'its program' : task.id} wrote: ${difference}. Let the program write its data to a file, and use --collect. If stdout is only a log, add --as-log`,
        ),
      );
      return EXIT.outputFailed;
    }
    return EXIT.ok;
  }

  #printOutcome(task: TaskView): void {
    if (this.#mode === 'json') {
      printJson(task);
      return;
    }

    const isHandler = (task.run as { readonly type: string }).type === 'handler';
    if (isHandler && task.state === 'succeeded' && this.#flags.outputDir === undefined)
      printValue(task);

    // A program that exits with a code has printed the reason itself.
    const isExplained = this.#printsLogs && hasExitedNormally(task);
    const hasUnexplainedFailure = task.state === 'failed' && !isExplained;
    if (this.#mode === 'quiet' && hasUnexplainedFailure)
      printStderr(`${task.id} failed: ${formatFailure(task)}`);

    const outcome = task.state === 'failed' ? `failed (${formatFailure(task)})` : task.state;
    const took = formatDuration((task.finishedAt ?? task.submittedAt) - task.submittedAt);
    this.report(`${task.id} ${outcome} after ${took}`);
  }

  readonly report = (line: string): void => {
    if (this.#mode !== 'normal') return;
    const text = colorize(process.stderr, 'dim', line);
    if (!this.#bar?.log(text)) printStderr(text);
  };
}

/** The reason in a few words. `quorate tasks ID` has the whole stack of a handler. */
export function formatFailure(task: TaskView): string {
  const result = task.result;
  const last = task.attempts.at(-1);
  if (last?.outcome === 'timedOut') return `timed out after ${formatDuration(task.timeout)}`;
  if (result === null) return formatErrorLine(last?.reason ?? last?.outcome ?? 'no result');
  if (result.signal !== null && result.errors.length === 0) return `ended by ${result.signal}`;
  if (result.error !== null) return formatErrorLine(result.error);
  return `exit code ${result.exitCode ?? '?'}`;
}

const hasExitedNormally = ({ result, attempts }: TaskView): boolean =>
  result?.exitCode != null && result.errors.length === 0 && attempts.at(-1)?.outcome === 'failed';

/** The exit code that a shell would have for this task. */
export function toTaskExitCode(task: TaskView): number {
  if (task.state === 'cancelled') return EXIT.cancelled;
  if (task.attempts.at(-1)?.outcome === 'timedOut') return EXIT.timedOut;
  const { exitCode = null, signal = null } = task.result ?? {};
  if (task.state === 'succeeded') return exitCode ?? EXIT.ok;
  if (signal !== null) return 128 + (constants.signals[signal as NodeJS.Signals] ?? 0);
  return exitCode === null || exitCode <= 0 ? EXIT.failed : exitCode;
}

/** Prints JSON, or writes bytes as they are. */
function printValue({ id, result }: TaskView): void {
  if (result?.payloadError !== undefined) throw new Error(`task ${id}: ${result.payloadError}`);
  if (typeof result?.payload !== 'object') printJson(result?.value ?? null);
  else process.stdout.write(Buffer.from(result.payload.data, 'base64'));
}
