import { createReadStream } from 'node:fs';
import type { Command } from 'commander';
import type { Client } from '../../client/client.js';
import { TasksRejectedError } from '../../client/errors.js';
import { HIDDEN } from '../../model/access.js';
import { parseDocument } from '../../model/json-numbers.js';
import type { ExecRun } from '../../model/model.js';
import { REQUEST_ROWS } from '../../model/options/task.js';
import { LineSplitter, type NdjsonLine } from '../../protocol/ndjson.js';
import type { TaskRequest, TaskView } from '../../protocol/schemas/tasks.js';
import type { WorkflowRequest } from '../../protocol/schemas/workflows.js';
import {
  EXIT,
  ExitError,
  formatError,
  formatErrorMessage,
  toErrorCode,
  toExitCode,
  UsageError,
} from '../../terminal/exit.js';
import {
  colorizeState,
  continueOnOutputError,
  formatCount,
  pluralize,
  printResult,
  printStderr,
} from '../../terminal/output.js';
import {
  type ClusterFlags,
  createClusterCommand,
  forEachConcurrently,
  withClient,
} from '../lib/command.js';
import { uuidv7 } from '../lib/ids.js';
import { parseId } from '../lib/parse.js';
import { ProgressBar } from '../lib/progress.js';
import {
  addTaskOptions,
  buildTaskRequest,
  type CommandDefaults,
  commandDefaults,
  rejectSingleTaskFlags,
  type TaskFlags,
  taskDefaults,
  withCommandDefaults,
} from '../lib/task-flags.js';
import { isWorkflowFile, readWorkflowFile } from '../lib/workflow-file.js';
import { followWorkflow } from '../lib/workflow-progress.js';

interface Flags extends ClusterFlags, TaskFlags {
  file?: string;
  wait?: boolean;
}
type IdentifiedRequest = TaskRequest & { id: string };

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
      'submit the tasks in this file, one JSON task per line, in the format of POST /v1/tasks or quorate tasks --json; use - to read stdin. The other flags become defaults for all lines. A .yaml file is submitted as one workflow',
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
      if (flags.file === undefined) return submitOne(buildTaskRequest(flags, argv, uuidv7), flags);
      if (isWorkflowFile(flags.file)) {
        const { workflow, file } = await readWorkflowFile(flags.file, flags, argv);
        return submitWorkflow(workflow, flags).catch((error: unknown) => {
          throw file.locate(error);
        });
      }

      rejectSingleTaskFlags(flags, ['id'], 'each line');
      continueOnOutputError('submitted tasks stay, and the rest continues');
      if (argv.length > 0)
        throw new UsageError('--file and a command were given: name one of them');
      return submitFile(flags.file, flags);
    });

const formatEnd = ({ id, state }: { id: string; state: string }): string =>
  `${id}  ${colorizeState(state)}`;

async function submitOne(request: IdentifiedRequest, flags: Flags): Promise<void> {
  await withClient(flags, async (client) => {
    const result = await client.submit(request);
    continueOnOutputError(`task ${result.id} was submitted`);
    if (flags.wait !== true) return printResult(flags, result, result.id);
    if (request.array !== undefined) return waitForWorkflow(client, result.id, flags);

    const bar = new ProgressBar(`waiting for ${result.id}`, () => ({ done: 0 }));
    const removeListeners = onInterrupt(
      bar,
      () =>
        `task ${result.id} continues: 'quorate tasks ${result.id}' shows it, 'quorate cancel ${result.id}' stops it`,
    );
    const task = await client.waitForLatest(result.id).finally(() => {
      removeListeners();
      bar.stop();
    });

    printResult(flags, task, formatEnd);
    if (task.state !== 'succeeded') throw new ExitError(EXIT.failed);
  });
}

async function submitWorkflow(workflow: WorkflowRequest, flags: Flags): Promise<void> {
  await withClient(flags, async (client) => {
    const view = await client.workflows.submit({ id: uuidv7(), ...workflow });
    continueOnOutputError(`workflow ${view.id} was submitted`);
    if (flags.wait === true) await waitForWorkflow(client, view.id, flags);
    else printResult(flags, view, view.id);
  });
}

async function waitForWorkflow(client: Client, id: string, { json = false }: Flags): Promise<void> {
  const removeListeners = onInterrupt(
    null,
    () => `${id} continues: 'quorate workflows ${id}' shows it, 'quorate cancel ${id}' stops it`,
  );
  const view = await followWorkflow(client, id, { isQuiet: json }).finally(removeListeners);
  printResult({ json }, view, formatEnd);
  if (view.state !== 'succeeded') throw new ExitError(EXIT.failed);
}

/**
 * Makes Ctrl-C print `text` and exit, leaving the tasks running. Returns a function that removes
 * the signal handlers.
 */
function onInterrupt(bar: ProgressBar | null, text: () => string): () => void {
  const removeListeners = (): void => {
    process.off('SIGINT', leave).off('SIGTERM', leave);
  };
  const leave = (signal: NodeJS.Signals): void => {
    removeListeners();
    bar?.stop();
    printStderr(text());
    process.kill(process.pid, signal);
  };

  process.on('SIGINT', leave).on('SIGTERM', leave);
  return removeListeners;
}

interface Tally {
  read: number;
  accepted: number;
  existing: number;
  rejected: number;
  finished: number;
  unsuccessful: number;
}

async function submitFile(path: string, flags: Flags): Promise<void> {
  const tally: Tally = {
    read: 0,
    accepted: 0,
    existing: 0,
    rejected: 0,
    finished: 0,
    unsuccessful: 0,
  };
  const rejectLine = (line: number, error: unknown): void => {
    tally.rejected += 1;
    if (tally.rejected <= MAX_ERRORS_SHOWN)
      bar.log(formatErrorMessage(toErrorCode(error), `line ${line}: ${(error as Error).message}`));
    if (tally.rejected === MAX_ERRORS_SHOWN + 1) bar.log('further errors are only counted');
  };
  const bar = new ProgressBar('submitted', () => ({
    done: tally.accepted + tally.existing,
    note: tally.rejected === 0 ? '' : `${formatCount(tally.rejected)} rejected`,
  }));

  let failure: unknown = null;
  try {
    await withClient(flags, async (client) => {
      const ids: string[] = [];
      const inFlight = new Set<Promise<void>>();
      try {
        for await (const batch of readBatches(
          path,
          taskDefaults(flags),
          commandDefaults(flags),
          tally,
          rejectLine,
        )) {
          const sent = send(client, batch, tally, rejectLine, flags, ids)
            .catch((error: unknown) => {
              failure ??= error;
            })
            .finally(() => inFlight.delete(sent));
          inFlight.add(sent);
          if (inFlight.size >= MAX_CONCURRENT_BATCHES) await Promise.race(inFlight);
          if (failure !== null) break;
        }
      } finally {
        await Promise.all(inFlight);
      }
      if (failure === null && flags.wait === true) await waitForAll(client, ids, tally, flags);
    });
  } finally {
    bar.stop();
  }

  const waited =
    flags.wait === true && failure === null
      ? `, ${formatCount(tally.finished)} finished, ${formatCount(tally.unsuccessful)} of them without success`
      : '';
  printStderr(
    `${pluralize(tally.read, 'line')} read, ${pluralize(tally.accepted, 'task')} submitted, ${formatCount(tally.existing)} known before, ${formatCount(tally.rejected)} rejected${waited}`,
  );

  if (failure !== null) {
    printStderr(formatError(failure));
    if (toExitCode(failure) === EXIT.unreachable)
      printStderr('if every line has an id, it is safe to submit the same file again');
    throw new ExitError(toExitCode(failure));
  }
  if (tally.rejected > 0 || tally.unsuccessful > 0) throw new ExitError(EXIT.failed);
}

interface Line {
  readonly number: number;
  readonly task: IdentifiedRequest;
}

/** This does not use node:readline, because some releases of Node.js also end a line at U+2028. */
async function* readLines(path: string): AsyncGenerator<NdjsonLine> {
  const splitter = new LineSplitter();
  try {
    for await (const text of decodeStream(path === '-' ? process.stdin : createReadStream(path)))
      yield* splitter.push(Buffer.from(text));
  } catch (error) {
    throw new UsageError(`--file ${path}: ${(error as Error).message}`);
  }
  yield* splitter.end();
}

/**
 * Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. Throws at invalid
 * bytes.
 */
async function* decodeStream(source: AsyncIterable<Buffer>): AsyncGenerator<string> {
  let decoder: InstanceType<typeof TextDecoder> | undefined;
  for await (const chunk of source) {
    const encoding = chunk[0] === 0xff ? 'utf-16le' : chunk[0] === 0xfe ? 'utf-16be' : 'utf-8';
    decoder ??= new TextDecoder(encoding, { fatal: true });
    yield decoder.decode(chunk, { stream: true });
  }
  yield decoder?.decode() ?? '';
}

/**
 * Reads the file in batches, so the file can be larger than memory. Calls `rejectLine` for each
 * invalid line.
 */
async function* readBatches(
  path: string,
  defaults: Omit<TaskRequest, 'run' | 'id'>,
  runDefaults: CommandDefaults,
  tally: Tally,
  rejectLine: (line: number, error: unknown) => void,
): AsyncGenerator<Line[]> {
  let batch: Line[] = [];
  let bytes = 0;

  for await (const { number, text } of readLines(path)) {
    tally.read += 1;
    try {
      batch.push({ number, task: parseTaskLine(text ?? '', defaults, runDefaults) });
      bytes += text?.length ?? 0;
    } catch (error) {
      rejectLine(number, error);
    }
    if (batch.length >= BATCH_TASKS || bytes >= BATCH_BYTES) {
      yield batch;
      batch = [];
      bytes = 0;
    }
  }
  if (batch.length > 0) yield batch;
}

/** Parses one line. Checks only what is needed here. The manager checks the rest. */
export function parseTaskLine(
  text: string,
  defaults: Omit<TaskRequest, 'run' | 'id'>,
  runDefaults: CommandDefaults = {},
): IdentifiedRequest {
  let value: unknown;
  try {
    value = parseDocument(text);
  } catch (error) {
    throw new UsageError(`not JSON (${(error as Error).message})`, 'invalidRequest');
  }

  if (typeof value !== 'object' || value === null || Array.isArray(value) || !('run' in value)) {
    throw new UsageError(
      'not a task: a line looks like {"run":{"type":"exec","argv":["true"]}}',
      'invalidRequest',
    );
  }

  const task = 'submittedRevision' in value ? toRequest(value as TaskView) : (value as TaskRequest);
  const run = withCommandDefaults(task.run, runDefaults);
  const merged =
    task.backoff?.constructor === Object
      ? { backoff: { ...defaults.backoff, ...task.backoff } }
      : {};
  return {
    ...defaults,
    ...task,
    ...merged,
    run,
    id: task.id === undefined ? uuidv7() : parseId(task.id, 'id'),
  };
}

/** Turns a line of `quorate tasks --json` back into the request, without the results. */
function toRequest(view: TaskView): TaskRequest {
  const options = Object.entries(view).filter(([name]) => Object.hasOwn(REQUEST_ROWS, name));
  const { cwd, ...run } = view.run as ExecRun;

  if (view.kind === 'instance')
    throw new UsageError(`${view.id} is an instance: apply its service`, 'invalidRequest');
  if (view.kind === 'workflow')
    throw new UsageError(`${view.id} is a workflow or array: submit it as such`, 'invalidRequest');
  if (Object.values(run.env ?? {}).includes(HIDDEN))
    throw new UsageError(
      'the values of its environment are hidden: list the tasks with the token that submitted them, or with an admin token',
      'invalidRequest',
    );

  return {
    ...Object.fromEntries(options),
    id: view.id,
    ...(view.dependsOn && { dependsOn: view.dependsOn }),
    run: { ...run, ...(cwd == null ? {} : { cwd }) },
  } as TaskRequest;
}

async function send(
  client: Client,
  batch: readonly Line[],
  tally: Tally,
  rejectLine: (line: number, error: unknown) => void,
  flags: Flags,
  ids: string[],
): Promise<void> {
  const results = await client.submitMany(batch.map(({ task }) => task)).catch((error: unknown) => {
    if (error instanceof TasksRejectedError) return error.results;
    throw error;
  });

  for (const [index, result] of results.entries()) {
    if (result.error !== null) {
      rejectLine(
        batch[index]?.number ?? 0,
        Object.assign(new Error(`${result.id}: ${result.error.detail}`), {
          code: result.error.code,
        }),
      );
      continue;
    }

    if (result.existing) tally.existing += 1;
    else tally.accepted += 1;
    if (flags.wait === true) ids.push(result.id);
    else printResult(flags, result, result.id);
  }
}

async function waitForAll(
  client: Client,
  ids: readonly string[],
  tally: Tally,
  flags: Flags,
): Promise<void> {
  const bar = new ProgressBar('finished', () => ({
    done: tally.finished,
    total: ids.length,
    note: tally.unsuccessful === 0 ? '' : `${formatCount(tally.unsuccessful)} without success`,
  }));
  const removeListeners = onInterrupt(
    bar,
    () =>
      `${pluralize(ids.length - tally.finished, 'task')} not finished yet: 'quorate tasks' lists them, 'quorate cancel' stops them`,
  );

  await forEachConcurrently(ids, async (taskId) => {
    const task = await client.waitForLatest(taskId);
    tally.finished += 1;
    if (task.state !== 'succeeded') tally.unsuccessful += 1;
    printResult(flags, task, formatEnd);
  }).finally(() => {
    removeListeners();
    bar.stop();
  });
}
