/**
 * `quorate run` makes a task in the cluster behave like a local command. It submits the task,
 * prints the task's output as it arrives, and exits with the task's exit code. Meanwhile it reports
 * the task's state on stderr (lib/tasks/follow.ts), and Ctrl-C cancels the task
 * (lib/tasks/interruption.ts).
 */

import type { Command } from 'commander';
import { v7 as uuidv7 } from 'uuid';
import type { Client } from '../../client/client.ts';
import { mayCancel } from '../../client/tasks/shared-task.ts';
import { shell } from '../../model/text/shell.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { WorkflowRequest } from '../../protocol/schemas/workflows.ts';
import { EXIT, ExitError, formatError } from '../../terminal/exit.ts';
import { continueOnOutputError, printStderr } from '../../terminal/output.ts';
import { type ClusterFlags, createClusterCommand, withClient } from '../lib/command.ts';
import { claimOutputDir, createOutputDirOption } from '../lib/output-dir/flags.ts';
import { addTaskOptions, buildTaskRequest, type TaskFlags } from '../lib/tasks/flags.ts';
import { type FollowFlags, isStdoutData, isUnreachable, JobFollower } from '../lib/tasks/follow.ts';
import { Interruption } from '../lib/tasks/interruption.ts';
import { withSentFiles } from '../lib/tasks/send.ts';
import {
  explainUnreadableStdin,
  guardStdin,
  submitWithStdinFallback,
} from '../lib/tasks/unsent-stdin.ts';
import { isWorkflowFile, readWorkflowFile } from '../lib/workflows/file.ts';

interface Flags extends ClusterFlags, TaskFlags, FollowFlags {
  file?: string;
}

type TaskSubmission = ReturnType<typeof buildTaskRequest>;
type Submission = TaskSubmission | (WorkflowRequest & { id: string });

/** One attempt by default: a user who watches a command fail does not expect it to run again. */
const ATTEMPTS = 1;
/** The exit codes for a program that is not executable, and for one that was not found. */
const CANNOT_START_CODES = [126, 127];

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
    .addOption(createOutputDirOption())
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
  const { request: given, file } = await readRequest(argv, flags);
  const request = guardStdin(given, flags, { waits: true });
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
    if (!isUnreachable(error)) throw file?.locate(error) ?? error;

    printStderr(formatError(error));
    const mayHaveArrived = foreground.isSubmitted || error.code === 'outcomeUnknown';
    if (mayHaveArrived)
      printStderr(
        `task ${request.id} may still run: '${shell`quorate tasks ${request.id}`}' shows it. It is safe to repeat this command with ${shell`--id ${request.id}`}`,
      );
    else printStderr(`task ${request.id} was not submitted`);
    foreground.printWaitHint();
    throw new ExitError(EXIT.lost);
  }

  const [program = ''] = argv;
  if (CANNOT_START_CODES.includes(exitCode) && isWorkflowFile(program))
    printStderr(`if ${program} is a workflow, write: ${shell`quorate run --file ${program}`}`);
  explainUnreadableStdin(request, flags, exitCode);
  if (exitCode !== EXIT.ok) throw new ExitError(exitCode);
}

/** Builds a task from the command line, or reads a workflow from --file. */
async function readRequest(argv: string[], flags: Flags) {
  const taskFlags = { ...flags, maxAttempts: flags['maxAttempts'] ?? String(ATTEMPTS) };
  if (flags.file === undefined) {
    const request = buildTaskRequest(taskFlags, argv, uuidv7, 'run');
    return { request: await withSentFiles(request, flags), file: null };
  }

  const { workflow, file } = await readWorkflowFile(flags.file, taskFlags, argv);
  const request = { id: uuidv7(), ...workflow };
  return { request, file };
}

/** One task or workflow, from its submit to its end. */
class ForegroundRun {
  isSubmitted = false;
  readonly #request: Submission;
  readonly #flags: Flags;
  readonly #follower: JobFollower;

  constructor(request: Submission, flags: Flags) {
    this.#request = request;
    this.#flags = flags;
    this.#follower = new JobFollower(request.id, flags, { printsLogs: true });
  }

  /** Resolves with the exit code of the command. */
  async submitAndFollow(client: Client): Promise<number> {
    const request = this.#request;
    const follower = this.#follower;
    const folder = await claimOutputDir(client, this.#flags, request.id);
    const interruption = new Interruption(client, request.id, follower.report);
    const { signal } = interruption;

    try {
      await this.#submit(client, interruption);
      folder?.bind(await client.getTask(follower.id));

      const type = 'tasks' in request || request.array ? 'workflow' : request.run.type;
      return await follower.follow(client, type, folder, signal);
    } catch (error) {
      const isUndecided = error instanceof QuorateError && error.code === 'outcomeUnknown';
      if (!this.isSubmitted && !isUndecided && !signal.aborted) folder?.release();
      if (!signal.aborted) throw error;

      const { id } = follower;
      printStderr(
        `left before task ${id} was finished: '${shell`quorate tasks ${id}`}' shows it, '${shell`quorate cancel ${id}`}' stops it`,
      );
      this.printWaitHint();
      return EXIT.cancelled;
    } finally {
      interruption.stop();
    }
  }

  /** Says how to get the output that this command has not saved. */
  printWaitHint(): void {
    const { outputDir } = this.#flags;
    if (outputDir === undefined || !this.isSubmitted) return;
    printStderr(
      `'${shell`quorate wait ${this.#follower.id} --output-dir ${outputDir}`}' fetches the rest`,
    );
  }

  async #submit(client: Client, interruption: Interruption): Promise<void> {
    const body = { ...this.#request, callerId: uuidv7() };
    const response =
      'tasks' in body
        ? submitWithStdinFallback(body, (workflow) => client.workflows.submit(workflow))
        : submitWithStdinFallback(body, (task) => client.submit(task));
    const submitted = await Promise.race([response, interruption.aborted]);

    this.isSubmitted = true;
    this.#follower.id = submitted.id;
    this.#follower.report(
      `${submitted.id} ${submitted.existing ? 'was submitted before' : 'submitted'}`,
    );
    // This decides whether Ctrl-C may cancel the task, which other callers may be waiting for too.
    interruption.onSubmitted(mayCancel(this.#request, submitted));
  }
}
