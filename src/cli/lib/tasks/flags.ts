/**
 * The flags that describe a task. The flags for its options are derived from the rows of
 * model/options/.
 */
import type { Command } from 'commander';
import type { Inputs } from '../../../model/options/option.ts';
import { CONTAINER_ROWS, PROGRAM_ROWS } from '../../../model/options/run.ts';
import { REQUEST_ROWS } from '../../../model/options/task.ts';
import { CONDITIONS } from '../../../model/task.ts';
import { shell } from '../../../model/text/shell.ts';
import { MAX_WORKFLOW_BYTES } from '../../../model/workflow.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import { keepElementTexts, keepInputText } from '../../../shared/input-texts.ts';
import { readTextFile, STDIN } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { collect } from '../command.ts';
import { addFlags, type Flag, listFlags, parseFlags, rejectFlags } from '../flags/from-options.ts';
import { parseId, parseInteger, parseJson, parsePair } from '../flags/parse.ts';
import { addSendOptions, type SendFlags } from './send.ts';

/** The values of the flags that describe a task. */
export interface TaskFlags extends SendFlags {
  id?: string;
  handler?: string;
  input?: string;
  image?: string;
  dependsOn?: string[];
  skipResults?: boolean;
  array?: string;
  inputs?: string;
  eachLine?: string;
  matrix?: string[];
  param?: string[];
  maxParallel?: string;
  failFast?: boolean;
}

const without = (flags: readonly Flag[], others: readonly Flag[]): Flag[] =>
  flags.filter(({ name }) => !others.some((other) => other.name === name));
const PROGRAM_FLAGS = listFlags(PROGRAM_ROWS);
const ONLY_PROGRAM_FLAGS = without(PROGRAM_FLAGS, listFlags(CONTAINER_ROWS));
const ONLY_CONTAINER_FLAGS = without(listFlags(CONTAINER_ROWS), PROGRAM_FLAGS);

/** Adds the flags that describe a task. */
export function addTaskOptions(command: Command): Command {
  command
    .option(
      '--id <id>',
      'an id of your choice. Submitting the same id again will not create a second task (default: a new UUID)',
    )
    .option('--handler <name>', 'run the handler with this name instead of a command')
    .option('--input <json>', "the handler's input")
    .option(
      '--image <name>',
      "run the command in a container of this image. If you give no command, the image's own command runs",
    );
  addSendOptions(command);
  return addFlags(command, [...ONLY_CONTAINER_FLAGS, ...PROGRAM_FLAGS, ...listFlags(REQUEST_ROWS)])
    .option(
      '--depends-on <id[=condition]>',
      'a task, workflow or array that must succeed before this task starts. To wait for another outcome, write ID=CONDITION, with a condition such as failed, finished or always; may be repeated',
      collect,
    )
    .option('--skip-results', 'do not pass the results of the dependencies to the task')
    .option(
      '--array <from-to>',
      'run the task once for each index in a range, such as 1-5000. Each element has the id ID:INDEX, and finds its index in QUORATE_ARRAY_INDEX',
    )
    .option('--inputs <json>', 'run the task once for each item of this JSON list, as an array')
    .option(
      '--each-line <path>',
      'run the task once for each line of this file that is not blank, as an array; use - to read stdin. A command finds its line in QUORATE_ARRAY_INPUT, and not in an argument or on stdin',
    )
    .option(
      '--matrix <name=values>',
      'run the task once for each combination of values, as an array, such as NODE=20,22; may be repeated',
      collect,
    )
    .option(
      '--param <name=value>',
      'a parameter of the workflow in --file; may be repeated',
      collect,
    )
    .option(
      '--max-parallel <n>',
      'the maximum number of elements of the array that run at once (default: no limit)',
    )
    .option('--fail-fast', 'cancel the rest of the array or workflow as soon as one task fails');
}

/** The options of a task, without `run` and `id`. Also the defaults for the lines of --file. */
export const taskDefaults = (flags: TaskFlags): Omit<TaskRequest, 'run' | 'id'> => ({
  ...parseFlags(REQUEST_ROWS, flags),
  ...parseWorkflowFlags(flags),
  ...(flags.failFast && { failFast: true }),
});

/** Parses `ID` or `ID=CONDITION`. */
function parseDependency(text: string, { skipResults }: TaskFlags) {
  const [id = '', name = 'succeeded', ...rest] = text.split('=');
  const on = CONDITIONS.find((condition) => condition === name);
  if (rest.length > 0 || on === undefined)
    throw new UsageError(
      `--depends-on ${text}: expected ID, or ID= and one of ${CONDITIONS.join(', ')}`,
    );
  return { id: parseId(id, '--depends-on'), on, ...(skipResults && { results: false }) };
}

/** Parses the flags that make a task depend on other tasks, or turn it into an array. */
function parseWorkflowFlags(flags: TaskFlags): Pick<TaskRequest, 'dependsOn' | 'array'> {
  if (flags.param !== undefined) throw new UsageError('--param goes with the --file of a workflow');
  if (flags.dependsOn === undefined && flags.skipResults === true)
    throw new UsageError('--skip-results goes with --depends-on ID');

  const dependsOn = flags.dependsOn?.map((text) => parseDependency(text, flags));
  const array = parseArray(flags);
  return { ...(dependsOn && { dependsOn }), ...(array && { array }) };
}

/** Returns null if the task is not an array. */
function parseArray(flags: TaskFlags): NonNullable<TaskRequest['array']> | null {
  const { array, inputs, eachLine, matrix, maxParallel } = flags;
  if ((array ?? inputs ?? eachLine ?? matrix) === undefined) {
    if (maxParallel === undefined) return null;
    throw new UsageError('--max-parallel goes with --array, --inputs, --each-line or --matrix');
  }
  if (eachLine !== undefined && (array ?? inputs ?? matrix) !== undefined)
    throw new UsageError(
      '--each-line makes the array by itself: remove --array, --inputs and --matrix',
    );

  const [, from, to] = /^(\d{1,10})-(\d{1,10})$/.exec(array ?? '') ?? [];
  if (array !== undefined && from === undefined)
    throw new UsageError(`--array ${array}: expected FROM-TO, such as 1-5000`);

  const lists = matrix?.map((text) => parsePair(text, '--matrix', 'expected NAME=VALUE'));
  return {
    ...(array !== undefined && { from: Number(from), to: Number(to) }),
    ...(inputs !== undefined && { inputs: parseJson(inputs, '--inputs') as unknown[] }),
    ...(eachLine !== undefined && { inputs: readInputLines(eachLine) }),
    ...(lists && {
      matrix: Object.fromEntries(lists.map(([name, values]) => [name, values.split(',')])),
    }),
    ...(maxParallel !== undefined && {
      maxParallel: parseInteger(maxParallel, '--max-parallel', 1, 2 ** 31 - 1),
    }),
  };
}

function readInputLines(path: string): string[] {
  let text: string;
  try {
    text = readTextFile(path === '-' ? STDIN : path, MAX_WORKFLOW_BYTES);
  } catch (error) {
    throw new UsageError(`--each-line ${path}: ${(error as Error).message}`);
  }

  const lines = text.split(/[\r\n]/).filter((line) => line.trim() !== '');
  if (lines.length === 0) throw new UsageError(`--each-line ${path}: it has no lines`);
  return lines;
}

/**
 * Throws UsageError for a flag that --file cannot take as a default, or for one of the flags named
 * in `otherNames`. `place` tells the user where to set the value instead, such as `each line`.
 */
export function rejectSingleTaskFlags(
  flags: TaskFlags,
  otherNames: readonly string[],
  place: string,
): void {
  if (flags.stdin === true)
    throw new UsageError('--stdin is for one task or array: with --file, send a file with --send');

  const named = [...otherNames, 'handler', 'input', 'cwd', 'image'].map((key) => ({
    name: `--${key}`,
    key,
  }));
  rejectFlags(
    [...named, { name: '--each-line', key: 'eachLine' }, ...ONLY_CONTAINER_FLAGS],
    flags,
    `is for one task: with --file, set it in ${place}`,
  );
}

/** Defaults for programs and containers, but not for handlers. */
export type CommandDefaults = Inputs<typeof PROGRAM_ROWS>;
export const commandDefaults = (flags: TaskFlags): CommandDefaults =>
  parseFlags(PROGRAM_ROWS, flags);

export function withCommandDefaults(
  run: TaskRequest['run'],
  defaults: CommandDefaults,
): TaskRequest['run'] {
  // `run` may come from a file that has not been validated. The manager will report its mistakes.
  if (run?.type !== 'exec' && run?.type !== 'container') return run;
  const hasInvalidEnv = typeof (run.env ?? {}) !== 'object';
  if (hasInvalidEnv) return run;

  const { env, ...options } = defaults;
  const applicable = Object.entries(options).filter(
    ([name]) => run.type === 'exec' || name in CONTAINER_ROWS,
  );
  return { ...Object.fromEntries(applicable), ...run, ...(env && { env: { ...env, ...run.env } }) };
}

function parseRun(
  flags: TaskFlags,
  argv: readonly string[],
  commandName: string,
): TaskRequest['run'] {
  const { image, handler, input } = flags;
  if (image === undefined)
    rejectFlags(ONLY_CONTAINER_FLAGS, flags, 'is for containers: name an --image');

  if (handler !== undefined) {
    if (image !== undefined)
      throw new UsageError('both --image and --handler were given: name one of them');
    if (argv.length > 0)
      throw new UsageError(
        `both --handler ${handler} and the command ${JSON.stringify(argv[0])} were given: name one of them`,
      );
    rejectFlags(PROGRAM_FLAGS, flags, 'is for commands: a handler gets what it needs in --input');
    const run = {
      type: 'handler' as const,
      name: parseId(handler, '--handler'),
      ...(input !== undefined && { input: parseJson(input, '--input') }),
    };
    if (input !== undefined) keepInputText(run, input.trim());
    return run;
  }

  if (input !== undefined) throw new UsageError('--input is for handlers: name one with --handler');
  if (image !== undefined) {
    rejectFlags(ONLY_PROGRAM_FLAGS, flags, 'is for commands without --image');
    const command = argv.length > 0 ? { command: argv } : {};
    return { type: 'container', image, ...command, ...parseFlags(CONTAINER_ROWS, flags) };
  }

  if (argv.length === 0)
    throw new UsageError(
      shell`nothing to run: quorate ${commandName} [flags] -- COMMAND ARGS..., such as 'quorate ${commandName} -- sha256sum /etc/hostname', or name a --handler`,
    );
  return { type: 'exec', argv, ...commandDefaults(flags) };
}

/**
 * Builds a task from its flags and arguments. Calls `newId` only if there is no --id. The id is
 * chosen before the first try, so a repeated submit is safe, and a person can look for the task if
 * the response is lost.
 */
export const buildTaskRequest = (
  flags: TaskFlags,
  argv: readonly string[],
  newId: () => string,
  commandName = 'submit',
): TaskRequest & { id: string } => {
  const request = {
    id: flags.id === undefined ? newId() : parseId(flags.id, '--id'),
    run: parseRun(flags, argv, commandName),
    ...taskDefaults(flags),
  };
  if (flags.inputs !== undefined) keepElementTexts(request, flags.inputs.trim());
  return request;
};
