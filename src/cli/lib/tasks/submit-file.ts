/** Reads the file of `quorate submit --file`, which has one task in JSON on each line. */
import { createReadStream, statSync } from 'node:fs';
import { Readable } from 'node:stream';
import { finished } from 'node:stream/promises';
import { v7 as uuidv7 } from 'uuid';
import { expandTask, isFields } from '../../../client/short-forms.ts';
import { HIDDEN } from '../../../model/access/credentials.ts';
import { REQUEST_ROWS } from '../../../model/options/task.ts';
import type { ExecRun } from '../../../model/task.ts';
import { MAX_PAYLOAD_LENGTH } from '../../../model/tasks/payload.ts';
import { formatBytes } from '../../../model/text/bytes.ts';
import { parseDocument } from '../../../model/util/json-numbers.ts';
import { readFieldText } from '../../../model/util/json-text.ts';
import { LineSplitter, type NdjsonLine } from '../../../protocol/ndjson.ts';
import type { TaskRequest } from '../../../protocol/schemas/task-requests.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { getFreeHeapBytes } from '../../../shared/heap-size.ts';
import { keepArrayTexts, keepInputText, keepInputTexts } from '../../../shared/input-texts.ts';
import { decodeTextStream } from '../../../shared/text-file.ts';
import { UsageError } from '../../../terminal/exit.ts';
import { parseId } from '../flags/parse.ts';
import { type CommandDefaults, withCommandDefaults } from './flags.ts';

export type IdentifiedRequest = TaskRequest & { id: string };

/** A line of `quorate tasks --json` can have the largest input and the largest result. */
const MAX_LINE_BYTES = 2 * MAX_PAYLOAD_LENGTH;
/** A line of this length fits into any heap, and is not examined. */
const SHORT_LINE_CHARS = 1 << 20;
/** What a value needs after parsing, if its text is kept too (input-texts.ts). */
const HEAP_BYTES_PER_VALUE = 100;

/**
 * Yields the lines that are not blank. Throws UsageError if the file as a whole is not a file of
 * tasks. For a regular file, that happens before the first line.
 */
export async function* readLines(
  path: string,
  chunks: AsyncIterable<string>,
): AsyncGenerator<NdjsonLine> {
  try {
    // Otherwise the tasks before a bad byte would be submitted, and again from the repaired file.
    if (path !== '-' && statSync(path).isFile())
      await finished(Readable.from(decodeTextStream(createReadStream(path))).resume());

    let hasFoundObject = false;
    for await (const line of splitLines(chunks)) {
      if (!hasFoundObject) hasFoundObject = checkLeadingLine(line);
      yield line;
    }
  } catch (error) {
    throw new UsageError(`--file ${path}: ${(error as Error).message}`);
  }
}

/** This does not use node:readline, because some releases of Node.js also end a line at U+2028. */
async function* splitLines(chunks: AsyncIterable<string>): AsyncGenerator<NdjsonLine> {
  const splitter = new LineSplitter(MAX_LINE_BYTES);
  for await (const text of chunks) yield* splitter.push(Buffer.from(text));
  yield* splitter.end();
}

/**
 * In a JSON array with a task on each line, only the last task has no comma, and would be submitted
 * alone. So this throws if a line before the first task opens a larger value. Returns whether the
 * line looks like a task.
 */
function checkLeadingLine({ text, number }: NdjsonLine): boolean {
  const line = text?.trim() ?? '';
  if (line.startsWith('```'))
    throw new Error(`line ${number} is a code fence of Markdown: remove the lines with \`\`\``);
  if (line.startsWith('[') || ['[', '{', ','].includes(line.slice(-1)))
    throw new Error(
      `line ${number} begins a JSON array or a value of several lines, so no task was submitted. Write one task on each line, without commas between them. To convert an array, use jq -c '.[]'`,
    );
  return line.startsWith('{') && line.endsWith('}');
}

/** Parses one line. Checks only what is needed here. The manager checks the rest. */
export function parseTaskLine(
  text: NdjsonLine['text'],
  defaults: Omit<TaskRequest, 'run' | 'id'>,
  runDefaults: CommandDefaults = {},
): IdentifiedRequest {
  if (text === null)
    throw new UsageError(
      `it is longer than ${formatBytes(MAX_LINE_BYTES)}: put the data elsewhere, and its address into the task`,
      'bodyTooLarge',
    );
  if (!fitsIntoHeap(text))
    throw new UsageError(
      'it has too many values for the memory of this command: put the data elsewhere, and its address into the task',
      'bodyTooLarge',
    );

  let value: unknown;
  try {
    value = parseDocument(text);
  } catch (error) {
    throw new UsageError(`not JSON (${(error as Error).message})`, 'invalidRequest');
  }

  if (!isFields(value) || !('run' in value || 'name' in value)) {
    throw new UsageError(
      'not a task: a line looks like {"name":"resize","input":"a.jpg"} or {"run":["echo","hi"]}',
      'invalidRequest',
    );
  }

  keepInputTexts(value, text);
  // Only the output of `quorate tasks --json` has this field.
  const isListedTask = 'submittedRevision' in value;
  const task = isListedTask ? toRequest(value as TaskView) : expandTask(value);
  const run = withCommandDefaults(task.run, runDefaults);
  const shortInput = run?.type === 'handler' ? readFieldText(text, 'input') : undefined;
  if (shortInput !== undefined) keepInputText(run, shortInput);
  keepArrayTexts({ ...task, run }, text);

  // Only a map is merged with the defaults. Any other value goes to the manager as it is.
  const hasOwnBackoff = task.backoff?.constructor === Object;
  return {
    ...defaults,
    ...task,
    ...(hasOwnBackoff && { backoff: { ...defaults.backoff, ...task.backoff } }),
    run,
    id: task.id === undefined ? uuidv7() : parseId(task.id, 'id'),
  };
}

/** Parsed JSON can take twenty times the size of its text, and Node.js crashes if its heap runs out. */
function fitsIntoHeap(text: string): boolean {
  if (text.length <= SHORT_LINE_CHARS) return true;

  let freeBytes = getFreeHeapBytes();
  for (const _ of text.matchAll(/[,[{]/g)) {
    freeBytes -= HEAP_BYTES_PER_VALUE;
    if (freeBytes < 0) return false;
  }
  return true;
}

/** Turns a line of `quorate tasks --json` back into the request, without the results. */
function toRequest(view: TaskView): TaskRequest {
  const options = Object.entries(view).filter(([name]) => Object.hasOwn(REQUEST_ROWS, name));
  // A listed task has null for a missing `cwd`, where a request leaves the field out.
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
