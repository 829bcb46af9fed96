/** `quorate submit` submits one task, one workflow, or a file with many tasks. */

import type { Command } from 'commander';
import { v7 as uuidv7 } from 'uuid';
import type { Client } from '../../client/client.ts';
import { TasksRejectedError } from '../../client/errors.ts';
import { pluralize } from '../../model/text/counts.ts';
import { nameRefused } from '../../model/text/refused.ts';
import { shell } from '../../model/text/shell.ts';
import type { NdjsonLine } from '../../protocol/ndjson.ts';
import type { WorkflowRequest } from '../../protocol/schemas/workflows.ts';
import {
  EXIT,
  ExitError,
  formatError,
  formatErrorMessage,
  toErrorCode,
  toExitCode,
  UsageError,
} from '../../terminal/exit.ts';
import {
  colorizeState,
  continueOnOutputError,
  formatCount,
  printResult,
  printStderr,
} from '../../terminal/output.ts';
import {
  type ClusterFlags,
  createClusterCommand,
  forEachConcurrently,
  withClient,
} from '../lib/command.ts';
import { openTaskFile } from '../lib/tasks/file-kind.ts';
import {
  addTaskOptions,
  buildTaskRequest,
  commandDefaults,
  rejectSingleTaskFlags,
  type TaskFlags,
  taskDefaults,
} from '../lib/tasks/flags.ts';
import { withSentFiles } from '../lib/tasks/send.ts';
import { type IdentifiedRequest, parseTaskLine, readLines } from '../lib/tasks/submit-file.ts';
import {
  explainUnreadableStdin,
  guardStdin,
  submitWithStdinFallback,
} from '../lib/tasks/unsent-stdin.ts';
import { ProgressBar } from '../lib/text/progress-bar.ts';
import { isWorkflowFile, readWorkflowFile } from '../lib/workflows/file.ts';
import { followWorkflow } from '../lib/workflows/progress.ts';

interface Flags extends ClusterFlags, TaskFlags {
  file?: string;
  wait?: boolean;
}

/** The limits of one request, and how many requests are in flight at once. */
const BATCH_TASKS = 500;
const BATCH_BYTES = 4 << 20;
const MAX_CONCURRENT_BATCHES = 4;
/** How many errors are printed. Further ones are only counted. */
const MAX_ERRORS_SHOWN = 20;

export const command = (): Command =>
  addTaskOptions(
    createClusterCommand(
      'submit',
      'Give a command after --, a --handler, or a file of JSON lines with many tasks. The command returns as soon as the cluster has stored the tasks durably.',
    ),
  )
    .argument(
      '[command...]',
      'the command to run and its arguments. Put them after -- so that they are not read as flags',
    )
    .option(
      '--file <path>',
      'submit the tasks in this file, one JSON task per line, such as {"name":"resize","input":"a.jpg"}, {"run":["echo","hi"]} or a line of quorate tasks --json; use - to read stdin. The other flags become defaults for all lines. A file in YAML or JSON with a list of tasks is submitted as one workflow',
    )
    .option(
      '--wait',
      'wait until the tasks have finished, and exit with 1 if any of them did not succeed',
    )
    .passThroughOptions()
    .addHelpText(
      'after',
      '\nExamples:\n  quorate submit -- sha256sum /etc/hostname\n  quorate submit --handler sha256 --input \'{"path":"/etc/hostname"}\' --wait\n  quorate submit --file tasks.ndjson\n  quorate submit --id render --array 1-5000 --max-parallel 200 -- ./frame.sh',
    )
    .action(async (argv: string[], flags: Flags) => {
      if (flags.file === undefined)
        return submitOne(await withSentFiles(buildTaskRequest(flags, argv, uuidv7), flags), flags);

      if (argv.length > 0)
        throw new UsageError('--file and a command were given: name one of them');
      const opened = isWorkflowFile(flags.file) ? null : await openTaskFile(flags.file);
      if (opened?.kind !== 'tasks') {
        const { workflow, file } = await readWorkflowFile(flags.file, flags, argv, opened?.text);
        return submitWorkflow(workflow, flags).catch((error: unknown) => {
          // This adds the line of the file to an error about one of its fields.
          throw file.locate(error);
        });
      }

      rejectSingleTaskFlags(flags, ['id'], 'each line');
      if (flags.send !== undefined)
        throw new UsageError(
          '--send would store the files once for each line: submit an array or a workflow',
        );
      continueOnOutputError('submitted tasks stay, and the rest continues');
      return new FileSubmission(flags).run(readLines(flags.file, opened.chunks));
    });

const formatFinalState = ({ id, state }: { id: string; state: string }): string =>
  `${id}  ${colorizeState(state)}`;

async function submitOne(given: IdentifiedRequest, flags: Flags): Promise<void> {
  const request = guardStdin(given, flags, { waits: flags.wait === true });

  await withClient(flags, async (client) => {
    const result = await submitWithStdinFallback(request, (task) => client.submit(task));
    continueOnOutputError(`task ${result.id} was submitted`);
    if (flags.wait !== true) return printResult(flags, result, result.id);
    if (request.array !== undefined) return waitForWorkflow(client, result.id, flags);

    const bar = new ProgressBar(`waiting for ${result.id}`, () => ({ done: 0 }));
    const task = await waitOrLeave(
      client.waitForLatest(result.id),
      bar,
      () =>
        `task ${result.id} continues: '${shell`quorate tasks ${result.id}`}' shows it, '${shell`quorate cancel ${result.id}`}' stops it`,
    );

    printResult(flags, task, formatFinalState);
    if (task.state !== 'succeeded') throw new ExitError(EXIT.failed);
  }).catch((error: unknown) => explainAndThrow(request, flags, error));
}

function explainAndThrow(
  job: IdentifiedRequest | WorkflowRequest,
  flags: Flags,
  error: unknown,
): never {
  if (error instanceof ExitError) explainUnreadableStdin(job, flags, EXIT.failed);
  throw error;
}

async function submitWorkflow(given: WorkflowRequest, flags: Flags): Promise<void> {
  const request = guardStdin({ id: uuidv7(), ...given }, flags, { waits: flags.wait === true });

  await withClient(flags, async (client) => {
    const view = await submitWithStdinFallback(request, (flow) => client.workflows.submit(flow));
    continueOnOutputError(`workflow ${view.id} was submitted`);
    if (flags.wait === true) await waitForWorkflow(client, view.id, flags);
    else printResult(flags, view, view.id);
  }).catch((error: unknown) => explainAndThrow(request, flags, error));
}

async function waitForWorkflow(client: Client, id: string, { json = false }: Flags): Promise<void> {
  const view = await waitOrLeave(
    followWorkflow(client, id, { isQuiet: json }),
    null,
    () =>
      `${id} continues: '${shell`quorate workflows ${id}`}' shows it, '${shell`quorate cancel ${id}`}' stops it`,
  );
  printResult({ json }, view, formatFinalState);
  if (view.state !== 'succeeded') throw new ExitError(EXIT.failed);
}

/** Waits for `work`. Meanwhile, Ctrl-C prints `text` and exits, leaving the tasks running. */
function waitOrLeave<T>(work: Promise<T>, bar: ProgressBar | null, text: () => string): Promise<T> {
  const stopWaiting = (): void => {
    process.off('SIGINT', leave).off('SIGTERM', leave);
    bar?.stop();
  };
  const leave = (signal: NodeJS.Signals): void => {
    stopWaiting();
    printStderr(text());
    // Without our listeners, the same signal now ends the process, as the shell expects.
    process.kill(process.pid, signal);
  };

  process.on('SIGINT', leave).on('SIGTERM', leave);
  return work.finally(stopWaiting);
}

interface Line {
  readonly number: number;
  readonly task: IdentifiedRequest;
}

/**
 * Submits a file with one task on each line. The file can be larger than memory, so it is read and
 * sent in batches. A line that is invalid or rejected is reported, and the other lines continue. If
 * a whole request fails, for example without a leader, the rest of the file is not sent.
 */
class FileSubmission {
  readonly #flags: Flags;
  readonly #tally = {
    read: 0,
    accepted: 0,
    /** Tasks that the cluster already had, for example from an earlier submit of the same file. */
    existing: 0,
    rejected: 0,
    finished: 0,
    unsuccessful: 0,
  };
  /** The tasks that --wait will wait for. */
  readonly #awaitedIds: string[] = [];
  /** The error of the first request that has failed as a whole. */
  #failure: unknown = null;
  readonly #bar = new ProgressBar('submitted', () => {
    const { accepted, existing, rejected } = this.#tally;
    const note = rejected === 0 ? '' : `${formatCount(rejected)} rejected`;
    return { done: accepted + existing, note };
  });

  constructor(flags: Flags) {
    this.#flags = flags;
  }

  async run(lines: AsyncIterable<NdjsonLine>): Promise<void> {
    try {
      await withClient(this.#flags, async (client) => {
        await this.#sendAll(client, lines);
        if (this.#waitsForTasks) await this.#waitForAll(client);
      });
    } finally {
      this.#bar.stop();
    }
    printStderr(this.#formatSummary());

    if (this.#failure !== null) {
      const exitCode = toExitCode(this.#failure);
      printStderr(formatError(this.#failure));
      if (exitCode === EXIT.unreachable)
        printStderr('if every line has an id, it is safe to submit the same file again');
      throw new ExitError(exitCode);
    }
    if (this.#tally.rejected > 0 || this.#tally.unsuccessful > 0) throw new ExitError(EXIT.failed);
  }

  get #waitsForTasks(): boolean {
    return this.#flags.wait === true && this.#failure === null;
  }

  async #sendAll(client: Client, lines: AsyncIterable<NdjsonLine>): Promise<void> {
    const inFlight = new Set<Promise<void>>();
    try {
      for await (const batch of this.#readBatches(lines)) {
        const request = this.#send(client, batch)
          .catch((error: unknown) => {
            this.#failure ??= error;
          })
          .finally(() => inFlight.delete(request));
        inFlight.add(request);

        if (inFlight.size >= MAX_CONCURRENT_BATCHES) await Promise.race(inFlight);
        if (this.#failure !== null) break;
      }
    } catch (error) {
      // A pipe can fail halfway. The summary then says how many tasks have been submitted.
      if (this.#tally.read === 0) throw error;
      this.#failure ??= error;
    } finally {
      await Promise.all(inFlight);
    }
  }

  async *#readBatches(lines: AsyncIterable<NdjsonLine>): AsyncGenerator<Line[]> {
    const defaults = taskDefaults(this.#flags);
    const runDefaults = commandDefaults(this.#flags);
    let batch: Line[] = [];
    let bytes = 0;

    for await (const { number, text } of lines) {
      this.#tally.read += 1;
      try {
        batch.push({ number, task: parseTaskLine(text, defaults, runDefaults) });
        bytes += text?.length ?? 0;
      } catch (error) {
        this.#rejectLine(number, error as Error);
      }

      if (batch.length >= BATCH_TASKS || bytes >= BATCH_BYTES) {
        yield batch;
        batch = [];
        bytes = 0;
      }
    }
    if (batch.length > 0) yield batch;
  }

  async #send(client: Client, batch: readonly Line[]): Promise<void> {
    const tasks = batch.map(({ task }) => task);
    const results = await client.submitMany(tasks).catch((error: unknown) => {
      if (error instanceof TasksRejectedError) return error.results;
      throw error;
    });

    for (const [index, result] of results.entries()) {
      if (result.error !== null) {
        const { code, detail } = result.error;
        const name = nameRefused('task', result.id);
        const message = detail.startsWith(name) ? detail : `${name}: ${detail}`;
        const error = Object.assign(new Error(message), { code });
        this.#rejectLine(batch[index]?.number ?? 0, error);
        continue;
      }

      if (result.existing) this.#tally.existing += 1;
      else this.#tally.accepted += 1;

      if (this.#flags.wait === true) this.#awaitedIds.push(result.id);
      else printResult(this.#flags, result, result.id);
    }
  }

  #rejectLine(line: number, error: Error): void {
    this.#tally.rejected += 1;
    const { rejected } = this.#tally;
    if (rejected <= MAX_ERRORS_SHOWN)
      this.#bar.log(formatErrorMessage(toErrorCode(error), `line ${line}: ${error.message}`));
    if (rejected === MAX_ERRORS_SHOWN + 1) this.#bar.log('further errors are only counted');
  }

  #formatSummary(): string {
    const { read, accepted, existing, rejected, finished, unsuccessful } = this.#tally;
    const summary = `${pluralize(read, 'line')} read, ${pluralize(accepted, 'task')} submitted, ${formatCount(existing)} known before, ${formatCount(rejected)} rejected`;
    if (!this.#waitsForTasks) return summary;
    return `${summary}, ${formatCount(finished)} finished, ${formatCount(unsuccessful)} of them without success`;
  }

  async #waitForAll(client: Client): Promise<void> {
    const tally = this.#tally;
    const ids = this.#awaitedIds;
    const bar = new ProgressBar('finished', () => ({
      done: tally.finished,
      total: ids.length,
      note: tally.unsuccessful === 0 ? '' : `${formatCount(tally.unsuccessful)} without success`,
    }));
    const describeRest = (): string =>
      `${pluralize(ids.length - tally.finished, 'task')} not finished yet: 'quorate tasks' lists them, 'quorate cancel' stops them`;

    const allFinished = forEachConcurrently(ids, async (taskId) => {
      const task = await client.waitForLatest(taskId);
      tally.finished += 1;
      if (task.state !== 'succeeded') tally.unsuccessful += 1;
      printResult(this.#flags, task, formatFinalState);
    });
    await waitOrLeave(allFinished, bar, describeRest);
  }
}
