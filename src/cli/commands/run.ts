import { constants } from 'node:os';
import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import { type GiveUpOptions, getGiveUpOptions, getSuccessor } from '../../client/join.js';
import { attemptLimit } from '../../model/attempts.js';
import { QuorateError } from '../../protocol/errors.js';
import type { TaskView } from '../../protocol/schemas/tasks.js';
import type { WorkflowRequest } from '../../protocol/schemas/workflows.js';
import { systemClock, type Timer, pause } from '../../shared/clock.js';
import { EXIT, ExitError, formatError } from '../../terminal/exit.js';
import {
  colorize,
  continueOnOutputError,
  formatDuration,
  printJson,
  printStderr,
} from '../../terminal/output.js';
import { formatErrorLine } from '../../terminal/text.js';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.js';
import { formatDependencies, formatProgress } from '../lib/describe.js';
import { uuidv7 } from '../lib/ids.js';
import { createDuplicateCheck } from '../lib/lifetime.js';
import { addTaskOptions, buildTaskRequest, type TaskFlags } from '../lib/task-flags.js';
import { isWorkflowFile, readWorkflowFile } from '../lib/workflow-file.js';
import { followWorkflow, formatCounts } from '../lib/workflow-progress.js';
import { printLog } from './logs.js';

interface Flags extends ClusterFlags, TaskFlags {
  quiet?: boolean;
  file?: string;
}

/** One attempt by default: a user who watches a command fail does not expect it to run again. */
const ATTEMPTS = 1;
/** The exit codes for a program that is not executable, and for one that was not found. */
const CANNOT_START_CODES = [126, 127];
const MIN_POLL_MS = 100;
const MAX_POLL_MS = 1000;
/** How long to wait for the task to end after Ctrl-C, in addition to the task's stop timeout. */
const CANCEL_EXTRA_MS = 5000;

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
    .option('-q, --quiet', 'print only errors on stderr')
    .passThroughOptions()
    .addHelpText(
      'after',
      '\nEach task, also each member of a workflow, gets one attempt, unless --max-attempts or the file says otherwise.\nCtrl-C cancels the task, unless it is shared with another caller; a second one exits at once.\nExample: quorate run --timeout 1m -- sha256sum /etc/hostname',
    )
    .action(async (argv: string[], flags: Flags) => {
      const taskFlags = { ...flags, maxAttempts: flags['maxAttempts'] ?? String(ATTEMPTS) };
      const read =
        flags.file === undefined ? null : await readWorkflowFile(flags.file, taskFlags, argv);
      const request =
        read === null
          ? buildTaskRequest(taskFlags, argv, uuidv7, 'run')
          : { id: uuidv7(), ...read.workflow };

      continueOnOutputError(`'quorate logs ${request.id}' shows what it printed`, 'own');
      let isSubmitted = false;
      const onSubmitted = (): void => {
        isSubmitted = true;
      };
      const hasGeneratedId = flags.id === undefined && read?.workflow.id === undefined;

      const code = await withClient(flags, (client) =>
        runTask(client, request, flags, hasGeneratedId, onSubmitted),
      ).catch((error: unknown) => {
        if (
          !(error instanceof QuorateError) ||
          !['noLeader', 'outcomeUnknown', 'shuttingDown', 'overloaded'].includes(error.code)
        )
          throw read?.file.locate(error) ?? error;

        printStderr(formatError(error));
        // outcomeUnknown means that the submit may have arrived.
        if (isSubmitted || error.code === 'outcomeUnknown')
          printStderr(
            `task ${request.id} may still run: 'quorate tasks ${request.id}' shows it. It is safe to repeat this command with --id ${request.id}`,
          );
        else printStderr(`task ${request.id} was not submitted`);
        throw new ExitError(EXIT.lost);
      });

      const [program = ''] = argv;
      if (CANNOT_START_CODES.includes(code) && isWorkflowFile(program))
        printStderr(`if ${program} is a workflow, write: quorate run --file ${program}`);
      if (code !== 0) throw new ExitError(code);
    });

/** Prints the output of the task. A failure here changes neither the task nor the exit code. */
async function followLog(
  client: Client,
  taskId: string,
  { run }: ReturnType<typeof buildTaskRequest>,
  signal: AbortSignal,
): Promise<void> {
  try {
    const chunks = client.logs(taskId, { follow: true, after: { epoch: 0, from: 0 }, signal });
    // A handler's output goes to stderr, because stdout is reserved for its return value.
    await printLog(taskId, chunks, run.type === 'handler' ? 'stderr' : null);
  } catch (error) {
    if (!signal.aborted)
      printStderr(`${formatError(error)}; 'quorate logs ${taskId}' shows what it printed`);
  }
}

async function runTask(
  client: Client,
  request: ReturnType<typeof buildTaskRequest> | (WorkflowRequest & { id: string }),
  flags: Flags,
  hasGeneratedId: boolean,
  onSubmitted: () => void,
): Promise<number> {
  const report = (line: string): void => {
    if (flags.quiet !== true && flags.json !== true)
      printStderr(colorize(process.stderr, 'dim', line));
  };
  const interruption = cancelOnSignal(client, request.id, report);
  let id: string = request.id;

  try {
    const sent = { ...request, callerId: uuidv7() };
    const submitted = await Promise.race([
      'tasks' in sent ? client.workflows.submit(sent) : client.submit(sent),
      interruption.aborted,
    ]);
    onSubmitted();
    id = submitted.id;
    report(`${id} ${submitted.existing ? 'was submitted before' : 'submitted'}`);
    interruption.onSubmitted(getGiveUpOptions(request, submitted, hasGeneratedId));

    if ('tasks' in request || request.array !== undefined) {
      const isQuiet = flags.quiet === true || flags.json === true;
      const logs = flags.json === true ? undefined : {};
      const view = await followWorkflow(client, id, { isQuiet, logs, signal: interruption.signal });

      if (flags.json === true) printJson(view);
      else if (flags.quiet === true && view.state === 'failed')
        printStderr(`${id} failed: ${view.error}`);
      const took = formatDuration((view.finishedAt as number) - view.submittedAt);
      report(`${id} ${view.state} after ${took}: ${formatCounts(view)}`);
      if (view.state === 'succeeded') return EXIT.ok;
      return view.state === 'cancelled' ? EXIT.cancelled : EXIT.failed;
    }

    const follow = async (): Promise<TaskView> => {
      const finished = client.waitFor(id, { signal: interruption.signal });
      void printStates(client, id, finished, report);
      const printed =
        flags.json === true ? null : followLog(client, id, request, interruption.signal);
      return (await Promise.all([finished, printed]))[0];
    };
    let task = await follow();
    for (let next = getSuccessor(task); next !== null; next = getSuccessor(task)) {
      report(`${id} was replaced by ${next}`);
      id = next;
      task = await follow();
    }

    if (flags.json === true) printJson(task);
    else if (
      (task.run as { readonly type: string }).type === 'handler' &&
      task.state === 'succeeded'
    )
      printValue(task);

    const code = toTaskExitCode(task);
    // A program that exits with a code has printed the reason itself.
    if (
      flags.quiet === true &&
      flags.json !== true &&
      task.state === 'failed' &&
      !hasExitedNormally(task)
    )
      printStderr(`${task.id} failed: ${formatFailure(task)}`);
    report(
      `${task.id} ${task.state}${task.state === 'failed' ? ` (${formatFailure(task)})` : ''} after ${formatDuration((task.finishedAt ?? task.submittedAt) - task.submittedAt)}`,
    );
    return code;
  } catch (error) {
    if (!interruption.signal.aborted) throw error;
    printStderr(
      `left before task ${id} was finished: 'quorate tasks ${id}' shows it, 'quorate cancel ${id}' stops it`,
    );
    return EXIT.cancelled;
  } finally {
    interruption.stop();
  }
}

interface Interruption {
  /** Aborted when the command must end without waiting for the task. */
  readonly signal: AbortSignal;
  /** Rejects when `signal` is aborted. */
  readonly aborted: Promise<never>;
  /**
   * Call this once the task has been submitted. `giveUp` has the options for cancelling the task.
   * If it is null, a signal ends the command and leaves the task running.
   */
  onSubmitted(giveUp: GiveUpOptions | null): void;
  stop(): void;
}

/**
 * The first signal cancels the task as soon as it is submitted, and waits for its end. A second
 * signal, or a task that does not end, ends the command.
 */
function cancelOnSignal(
  client: Client,
  taskId: string,
  report: (line: string) => void,
): Interruption {
  const abandoned = new AbortController();
  let isCancelRequested = false;
  let submitted = false;
  let giveUp: GiveUpOptions | null = {};
  let done = false;
  let exitTimer: Timer | null = null;

  const cancel = (): void => {
    client.cancel(taskId, { reason: 'cancelled from the command line', ...giveUp }).then(
      (task) => {
        if (done) return;
        const goesOn = giveUp?.unlessJoined && task.finishedAt === null && !task.cancelRequested;
        if (goesOn) {
          report(`${taskId} is not cancelled, because another caller has submitted it too`);
          abandoned.abort();
        } else
          exitTimer = systemClock.after(task.stopTimeout + CANCEL_EXTRA_MS, () =>
            abandoned.abort(),
          );
      },
      (error: unknown) => {
        // The task has finished. waitFor() has returned, or soon will.
        if (done || (error instanceof QuorateError && error.code === 'taskFinished')) return;
        printStderr(formatError(error));
        abandoned.abort();
      },
    );
  };

  const isDuplicate = createDuplicateCheck();
  const onSignal = (signal: NodeJS.Signals): void => {
    if (isDuplicate(signal)) return;
    if (isCancelRequested || giveUp === null) {
      abandoned.abort();
      return;
    }

    isCancelRequested = true;
    report(`cancelling ${taskId} (Ctrl-C again to leave at once)`);
    if (submitted) cancel();
  };
  process.on('SIGINT', onSignal).on('SIGTERM', onSignal);

  const aborted = new Promise<never>((_, reject) => {
    abandoned.signal.addEventListener('abort', () => reject(abandoned.signal.reason));
  });
  aborted.catch(() => {});

  return {
    signal: abandoned.signal,
    aborted,
    onSubmitted: (options) => {
      submitted = true;
      giveUp = options;
      if (isCancelRequested && giveUp === null) abandoned.abort();
      else if (isCancelRequested) cancel();
    },
    stop: () => {
      done = true;
      // The timer would keep the process alive.
      exitTimer?.cancel();
      process.off('SIGINT', onSignal).off('SIGTERM', onSignal);
    },
  };
}

/**
 * Prints each state of the task until `finished` settles. Requests that fail, for example during a
 * failover, are ignored.
 */
async function printStates(
  client: Client,
  taskId: string,
  finished: Promise<unknown>,
  report: (line: string) => void,
): Promise<void> {
  const done = new AbortController();
  const end = (): void => done.abort();
  finished.then(end, end);

  let last = '';
  for (let waitMs = MIN_POLL_MS; ; waitMs = Math.min(waitMs * 1.5, MAX_POLL_MS)) {
    await pause(systemClock, waitMs, done.signal);
    if (done.signal.aborted) return;
    const task = await client.getTask(taskId).catch(() => null);
    if (done.signal.aborted) return;

    const line = task === null || task.finishedAt !== null ? last : formatTaskState(task);
    if (task !== null && line !== last) {
      const reason =
        line === formatPending(task.id) ? await findUnmetRequirement(client, task) : null;
      if (done.signal.aborted) return;
      report(reason ?? line);
    }
    last = line;
  }
}

const formatPending = (taskId: string): string =>
  `${taskId} pending; 'quorate explain ${taskId}' shows why`;

/** Describes a requirement of the task that no worker meets. Null if none is known. */
async function findUnmetRequirement(
  client: Client,
  { id, run, devices, secrets }: TaskView,
): Promise<string | null> {
  const { type, name } = run as { readonly type: string; readonly name?: string };
  const requested = Object.entries(devices).map(([kind, count]) => `${count} ${kind}`);
  if (type === 'exec' && requested.length === 0 && secrets.length === 0) return null;

  const nodes = (await client.explain(id).catch(() => null))?.nodes ?? [];
  const nobodyHas = (missing: string): boolean =>
    nodes.length > 0 && nodes.every(({ reasons }) => reasons.some(({ code }) => code === missing));
  if (nobodyHas('handlerMissing'))
    return `${id} pending: no worker has the handler ${name}; start one that has it`;
  if (nobodyHas('noContainers'))
    return `${id} pending: no worker runs containers; start one on a machine with Docker or Podman: quorate worker --allow container`;
  if (nobodyHas('secretMissing'))
    return `${id} pending: no worker has the secret ${secrets.join(' and ')}; put it into the --secrets directory of one`;
  if (nobodyHas('devicesInsufficient'))
    return `${id} pending: no worker offers ${requested.join(' and ')}; start one that does: quorate worker --device`;
  return null;
}

export function formatTaskState(task: TaskView): string {
  const where = `on ${task.nodeId ?? '?'} (attempt ${task.attempt} of ${attemptLimit(task)}, epoch ${task.epoch})`;
  if (task.state === 'assigned') return `${task.id} assigned ${where}`;
  if (task.state === 'running')
    return `${task.id} running ${where}${task.progress === null ? '' : ` ${formatProgress(task.progress)}`}`;

  const before = task.attempts.at(-1);
  if (task.pendingReason === 'dependency' && task.dependsOn !== undefined)
    return `${task.id} waits for ${formatDependencies(task.dependsOn)}`;
  if (task.pendingReason === 'suspended')
    return `${task.id} pending (suspended)${before?.reason ? `: ${formatErrorLine(before.reason)}` : ''}`;
  if (before === undefined || before.outcome === null) return formatPending(task.id);
  return `${task.id} pending again: attempt ${before.attempt} ended as ${before.outcome}${before.reason === null ? '' : ` (${formatErrorLine(before.reason)})`}`;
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
