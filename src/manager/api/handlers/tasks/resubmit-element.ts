/** A copy of an array's element would lose its index, its input and its files, so `rerun` names a command. */

import type { TaskSnapshot } from '../../../../cluster/queries/views.ts';
import type { Rows } from '../../../../model/options/option.ts';
import { ROWS_BY_RUN_TYPE } from '../../../../model/options/run.ts';
import { REQUEST_ROWS } from '../../../../model/options/task.ts';
import { defaultQueue } from '../../../../model/queue.ts';
import type { Run, Task } from '../../../../model/task.ts';
import { hasSentFolder, hasSentStdin } from '../../../../model/tasks/archive.ts';
import { DUE_TIME_HEADER, findDueTime } from '../../../../model/tasks/due-time.ts';
import { shell } from '../../../../model/text/shell.ts';
import { getArrayIndex, workflowOf } from '../../../../model/workflow.ts';
import { fillRun, getCombination } from '../../../../model/workflow-parameters.ts';

/** The options that the command has as flags, or that a copy never gets. */
const COVERED_OPTIONS = new Set([
  ...['queue', 'maxAttempts', 'env', 'cwd', 'command', 'archiveSha256', 'stdin', 'collect'],
  ...['runAt', 'delay', 'startDeadline', 'deadline'],
]);
/** A longer command would bury the message around it. */
const MAX_COMMAND_CHARS = 4000;

export interface Element {
  readonly task: Task;
  readonly view: TaskSnapshot;
  readonly array: Task;
  /** The workflow of which the array is a member, or null. */
  readonly workflow: Task | null;
  /** A handler's input as JSON, or null if it is not JSON. */
  readonly inputText: string | null;
}

/** The advice on how to run a finished element again. */
export function adviseResubmit(element: Element): string {
  const { view, array } = element;
  const run = view.run as Run;
  const words = run.type === 'handler' ? listHandlerWords(element, run) : listWords(element, run);
  const queue = view.queue === defaultQueue(run) ? [] : ['--queue', view.queue];
  // `quorate run` has another default than `quorate submit`.
  const hasDefaultAttempts = view.maxAttempts === REQUEST_ROWS.maxAttempts.default;
  const attempts = hasDefaultAttempts ? [] : ['--max-attempts', String(view.maxAttempts)];
  const flags = [...queue, ...attempts, ...listDueTimeWords(element)];
  const command = words && shell`quorate submit ${[...flags, ...words]}`;
  if (command === null || command.length > MAX_COMMAND_CHARS)
    return 'submit an array with only this input';

  const lacking = [
    ...listOtherOptions(REQUEST_ROWS, view),
    ...(run.type === 'handler' ? [] : listOtherOptions(ROWS_BY_RUN_TYPE[run.type], run)),
    ...(array.own.links?.dependsOn.length ? ['dependsOn'] : []),
  ];
  const note = lacking.length === 0 ? '' : `, and add flags for its options ${lacking.join(', ')}`;
  const sent = [hasSentFolder(run) && 'the files', hasSentStdin(run) && 'the stdin'].filter(
    Boolean,
  );
  const files = sent.length === 0 ? '' : ` with ${sent.join(' and ')} that you sent`;
  return `submit it as an array of one element${files}${note}: ${command}`;
}

/** The element of a scheduled run gets its due time from the id of that run. */
function listDueTimeWords({ array, workflow }: Element): string[] {
  const { id, options } = workflow ?? array;
  const dueTime = findDueTime(id, options.scheduleId);
  return dueTime === null ? [] : ['--header', `${DUE_TIME_HEADER}=${dueTime}`];
}

function listHandlerWords(
  { task, array, workflow, inputText }: Element,
  { name }: Extract<Run, { type: 'handler' }>,
): string[] | null {
  if (inputText === null) return null;
  const index = getArrayIndex(task) as number;
  // A handler can only get parameters from a matrix.
  const matrix = Object.entries(getParameters(array, workflow, index)).flatMap(([name, value]) => [
    '--matrix',
    `${name}=${value}`,
  ]);
  const range = matrix.length > 0 ? matrix : ['--array', `${index}-${index}`];
  return [...range, '--handler', name, ...(inputText === 'null' ? [] : ['--input', inputText])];
}

function listWords(
  { task, array, workflow }: Element,
  template: Exclude<Run, { type: 'handler' }>,
): string[] {
  const index = getArrayIndex(task) as number;
  const run = fillRun(template, getParameters(array, workflow, index));
  const line = workflowOf(array)?.inputs?.[index];
  const env = { ...run.env, ...(line !== undefined && { QUORATE_ARRAY_INPUT: line }) };

  return [
    ...['--array', `${index}-${index}`],
    ...Object.entries(env).flatMap(([name, value]) => ['--env', `${name}=${value}`]),
    ...(hasSentFolder(run) ? ['--send', '.'] : []),
    ...(hasSentStdin(run) ? ['--stdin'] : []),
    ...(run.collect ?? []).flatMap((pattern) => ['--collect', pattern]),
    ...(run.cwd ? ['--cwd', run.cwd] : []),
    ...(run.type === 'exec'
      ? ['--', ...run.argv]
      : ['--image', run.image, '--', ...(run.command ?? [])]),
  ];
}

function getParameters(array: Task, workflow: Task | null, index: number) {
  const matrix = workflowOf(array)?.matrix;
  return {
    ...(workflow && workflowOf(workflow)?.parameters),
    ...(matrix && getCombination(matrix, index)),
  };
}

const listOtherOptions = (rows: Rows, values: object): string[] =>
  Object.entries(values)
    .filter(([name, value]) => {
      const row = rows[name];
      return (
        row && !COVERED_OPTIONS.has(name) && JSON.stringify(value) !== JSON.stringify(row.default)
      );
    })
    .map(([name]) => name);
