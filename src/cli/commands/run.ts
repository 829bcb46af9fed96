/**
 * `quorate run` makes a task in the cluster behave like a local command. It submits the task,
 * prints the task's output as it arrives, and exits with the task's exit code. Meanwhile it reports
 * the task's state on stderr (lib/tasks/progress.ts), and Ctrl-C cancels the task
 * (lib/tasks/interruption.ts).
 */

import { constants } from 'node:os';
import type { Command } from 'commander';
import { v7 as uuidv7 } from 'uuid';
import type { Client } from '../../client/client.ts';
import { getSuccessor, mayCancel } from '../../client/tasks/shared-task.ts';
import { shell } from '../../model/text/shell.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { TaskView } from '../../protocol/schemas/tasks.ts';
import type { WorkflowRequest } from '../../protocol/schemas/workflows.ts';
import { EXIT, ExitError, formatError, formatErrorMessage } from '../../terminal/exit.ts';
import {
  colorize,
  continueOnOutputError,
  formatDuration,
  isStdoutCaptured,
  printJson,
  printStderr,
} from '../../terminal/output.ts';
import { formatErrorLine } from '../../terminal/text.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { addTaskOptions, buildTaskRequest, type TaskFlags } from '../lib/tasks/flags.ts';
import { Interruption } from '../lib/tasks/interruption.ts';
import { PrintedOutput } from '../lib/tasks/printed-output.ts';
import { printStates } from '../lib/tasks/progress.ts';
import {
  explainUnreadableStdin,
  submitWithStdinFallback,
  withSentFiles,
  withUnreadableStdin,
} from '../lib/tasks/send.ts';
import { isWorkflowFile, readWorkflowFile } from '../lib/workflows/file.ts';
import { followWorkflow, formatCounts } from '../lib/workflows/progress.ts';
import { printLog } from './logs.ts';

interface Flags extends ClusterFlags, TaskFlags {
  quiet?: boolean;
  file?: string;
  asLog?: boolean;
}

type TaskSubmission = ReturnType<typeof buildTaskRequest>;
type Submission = TaskSubmission | (WorkflowRequest & { id: string });

/** One attempt by default: a user who watches a command fail does not expect it to run again. */
const ATTEMPTS = 1;
/** The exit codes for a program that is not executable, and for one that was not found. */
const CANNOT_START_CODES = [126, 127];
const UNREACHABLE_CODES = ['noLeader', 'outcomeUnknown', 'shuttingDown', 'overloaded'];

export const command = (): Command =>
  addTaskOptions(
    createClusterCommand(
      'run',
      'For a handler, the output is the JSON value that the handler returns. For a workflow or array, each line of output is printed after the name of its task.',
    ),
  )
    .argument(
      '[command...]',
      'the command to run and its arguments. Put them after -- so that they are not read as flags',
    )
    .option(
      '--file <path>',
      "run the workflow in this YAML or JSON file; use - to read stdin. The other flags become defaults for the workflow's tasks",
    )
    .option(
      '--as-log',
      "stdout is only a log, so keep the task's exit code even if stdout is incomplete, has masked secrets or has several attempts. Otherwise that gives the exit code 74, unless stdout is a terminal or /dev/null",
    )
    .option('-q, --quiet', 'print only errors on stderr')
    .passThroughOptions()
    .addHelpText(
      'after',
      '\nEach task, also each member of a workflow, gets one attempt, unless --max-attempts or the file says otherwise.\nCtrl-C cancels the task, unless it is shared with another caller; a second one exits at once.\nExample: quorate run --timeout 1m -- sha256sum /etc/hostname',
    )
    .action(run);

async function run(argv: string[], flags: Flags): Promise<void> {
  const { request, file } = await readRequest(argv, flags);
  // With `own`, a failure to write to stdout does not change the exit code.
  continueOnOutputError(
    shell`'quorate logs ${request.id}' shows what it printed`,
    isStdoutData(flags) ? 'outputFailed' : 'own',
  );

  const foreground = new ForegroundRun(request, flags);
  let exitCode: number;
  try {
    exitCode = await withClient(flags, (client) => foreground.submitAndFollow(client));
  } catch (error) {
    const isUnreachable = error instanceof QuorateError && UNREACHABLE_CODES.includes(error.code);
    if (!isUnreachable) throw file?.locate(error) ?? error;

    printStderr(formatError(error));
    const mayHaveArrived = foreground.isSubmitted || error.code === 'outcomeUnknown';
    if (mayHaveArrived)
      printStderr(
        `task ${request.id} may still run: '${shell`quorate tasks ${request.id}`}' shows it. It is safe to repeat this command with ${shell`--id ${request.id}`}`,
      );
    else printStderr(`task ${request.id} was not submitted`);
    throw new ExitError(EXIT.lost);
  }

  const [program = ''] = argv;
  if (CANNOT_START_CODES.includes(exitCode) && isWorkflowFile(program))
    printStderr(`if ${program} is a workflow, write: ${shell`quorate run --file ${program}`}`);
  if ('run' in request) explainUnreadableStdin(request, exitCode);
  if (exitCode !== EXIT.ok) throw new ExitError(exitCode);
}

const isStdoutData = ({ asLog }: Flags): boolean => asLog !== true && isStdoutCaptured();

/** Builds a task from the command line, or reads a workflow from --file. */
async function readRequest(argv: string[], flags: Flags) {
  const taskFlags = { ...flags, maxAttempts: flags['maxAttempts'] ?? String(ATTEMPTS) };
  if (flags.file === undefined) {
    const request = buildTaskRequest(taskFlags, argv, uuidv7, 'run');
    return { request: withUnreadableStdin(await withSentFiles(request, flags)), file: null };
  }

  const { workflow, file } = await readWorkflowFile(flags.file, taskFlags, argv);
  const request = { id: uuidv7(), ...workflow };
  return { request, file };
}

/** With `quiet`, stderr gets only errors. With `json`, only the finished task is printed. */
type OutputMode = 'normal' | 'quiet' | 'json';

function toOutputMode({ json, quiet }: Flags): OutputMode {
  if (json === true) return 'json';
  return quiet === true ? 'quiet' : 'normal';
}

/** One task or workflow, from its submit to its end. */
class ForegroundRun {
  isSubmitted = false;
  readonly #request: Submission;
  readonly #mode: OutputMode;
  readonly #isStdoutData: boolean;
  readonly #printed = new PrintedOutput();
  /**
   * The task that is followed. With a unique key, this can be another task than the requested one.
   */
  #id: string;

  constructor(request: Submission, flags: Flags) {
    this.#request = request;
    this.#mode = toOutputMode(flags);
    this.#isStdoutData = isStdoutData(flags);
    this.#id = request.id;
  }

  /** Resolves with the exit code of the command. */
  async submitAndFollow(client: Client): Promise<number> {
    const request = this.#request;
    const interruption = new Interruption(client, request.id, this.#report);
    const { signal } = interruption;

    try {
      await this.#submit(client, interruption);
      if ('tasks' in request || request.array !== undefined)
        return await this.#followWorkflow(client, signal);

      const task = await this.#followTask(client, request, signal);
      this.#printOutcome(task);
      const exitCode = toTaskExitCode(task);
      return exitCode === EXIT.ok ? await this.#checkStdout(client, request, task) : exitCode;
    } catch (error) {
      if (!signal.aborted) throw error;
      const id = this.#id;
      printStderr(
        `left before task ${id} was finished: '${shell`quorate tasks ${id}`}' shows it, '${shell`quorate cancel ${id}`}' stops it`,
      );
      return EXIT.cancelled;
    } finally {
      interruption.stop();
    }
  }

  async #submit(client: Client, interruption: Interruption): Promise<void> {
    const body = { ...this.#request, callerId: uuidv7() };
    const response =
      'tasks' in body
        ? client.workflows.submit(body)
        : submitWithStdinFallback(body, (task) => client.submit(task));
    const submitted = await Promise.race([response, interruption.aborted]);

    this.isSubmitted = true;
    this.#id = submitted.id;
    this.#report(`${submitted.id} ${submitted.existing ? 'was submitted before' : 'submitted'}`);
    // This decides whether Ctrl-C may cancel the task, which other callers may be waiting for too.
    interruption.onSubmitted(mayCancel(this.#request, submitted));
  }

  /** Follows a workflow or array to its end, and resolves with the exit code. */
  async #followWorkflow(client: Client, signal: AbortSignal): Promise<number> {
    const id = this.#id;
    const isQuiet = this.#mode !== 'normal';
    // `{}` prints the output of the tasks with the default options, and `undefined` prints none.
    const logs = this.#mode === 'json' ? undefined : {};
    const view = await followWorkflow(client, id, { isQuiet, logs, signal });

    if (this.#mode === 'json') printJson(view);
    if (this.#mode === 'quiet' && view.state === 'failed')
      printStderr(`${id} failed: ${view.error}`);
    const took = formatDuration((view.finishedAt as number) - view.submittedAt);
    this.#report(`${id} ${view.state} after ${took}: ${formatCounts(view)}`);

    if (view.state === 'succeeded') return EXIT.ok;
    return view.state === 'cancelled' ? EXIT.cancelled : EXIT.failed;
  }

  /**
   * Follows the task to its end. If a newer task with the same unique key replaces it, follows
   * that.
   */
  async #followTask(
    client: Client,
    request: TaskSubmission,
    signal: AbortSignal,
  ): Promise<TaskView> {
    for (;;) {
      const finished = client.waitFor(this.#id, { signal });
      void printStates(client, this.#id, finished, this.#report);
      const printed = this.#mode === 'json' ? null : this.#followLog(client, request, signal);
      const [task] = await Promise.all([finished, printed]);

      const successor = getSuccessor(task);
      if (successor === null) return task;
      this.#report(`${this.#id} was replaced by ${successor}`);
      this.#id = successor;
    }
  }

  /** Prints the output of the task. A failure here does not change the task. */
  async #followLog(client: Client, { run }: TaskSubmission, signal: AbortSignal): Promise<void> {
    const id = this.#id;
    try {
      // The position with zeros is the start of the first attempt.
      const chunks = client.logs(id, { follow: true, after: { epoch: 0, from: 0 }, signal });
      // A handler's output goes to stderr, because stdout is reserved for its return value.
      await printLog(id, this.#printed.count(id, chunks), run.type === 'handler' ? 'stderr' : null);
    } catch (error) {
      if (!signal.aborted)
        printStderr(`${formatError(error)}; '${shell`quorate logs ${id}`}' shows what it printed`);
    }
  }

  /** Returns the exit code for a task that has succeeded. */
  async #checkStdout(client: Client, { run }: TaskSubmission, task: TaskView): Promise<number> {
    const hasLogOnStdout = this.#mode !== 'json' && run.type !== 'handler';
    if (!hasLogOnStdout || !this.#isStdoutData) return EXIT.ok;

    const difference =
      this.#printed.findDifference(task) ?? (await this.#printed.findUnreportedMask(client, task));
    if (difference === null) return EXIT.ok;
    printStderr(
      formatErrorMessage(
        'outputFailed',
        `task ${task.id} has succeeded, but stdout is not what its program wrote: ${difference}. Let the program write its data to a volume or a store. If stdout is only a log, add --as-log`,
      ),
    );
    return EXIT.outputFailed;
  }

  #printOutcome(task: TaskView): void {
    if (this.#mode === 'json') {
      printJson(task);
      return;
    }

    const isHandler = (task.run as { readonly type: string }).type === 'handler';
    if (isHandler && task.state === 'succeeded') printValue(task);

    // A program that exits with a code has printed the reason itself.
    const hasUnexplainedFailure = task.state === 'failed' && !hasExitedNormally(task);
    if (this.#mode === 'quiet' && hasUnexplainedFailure)
      printStderr(`${task.id} failed: ${formatFailure(task)}`);

    const outcome = task.state === 'failed' ? `failed (${formatFailure(task)})` : task.state;
    const took = formatDuration((task.finishedAt ?? task.submittedAt) - task.submittedAt);
    this.#report(`${task.id} ${outcome} after ${took}`);
  }

  readonly #report = (line: string): void => {
    if (this.#mode === 'normal') printStderr(colorize(process.stderr, 'dim', line));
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
