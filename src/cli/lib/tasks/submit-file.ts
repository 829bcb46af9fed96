/** Reads the file of `quorate submit --file`, which has one task in JSON on each line. */
import { createReadStream } from 'node:fs';
import { v7 as uuidv7 } from 'uuid';
import { expandTask, isFields } from '../../../client/short-forms.js';
import { HIDDEN } from '../../../model/access/credentials.js';
import { REQUEST_ROWS } from '../../../model/options/task.js';
import type { ExecRun } from '../../../model/task.js';
import { parseDocument } from '../../../model/util/json-numbers.js';
import { LineSplitter, type NdjsonLine } from '../../../protocol/ndjson.js';
import type { TaskRequest, TaskView } from '../../../protocol/schemas/tasks.js';
import { UsageError } from '../../../terminal/exit.js';
import { parseId } from '../flags/parse.js';
import { type CommandDefaults, withCommandDefaults } from './flags.js';

export type IdentifiedRequest = TaskRequest & { id: string };

/** This does not use node:readline, because some releases of Node.js also end a line at U+2028. */
export async function* readLines(path: string): AsyncGenerator<NdjsonLine> {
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
    decoder ??= new TextDecoder(detectEncoding(chunk), { fatal: true });
    yield decoder.decode(chunk, { stream: true });
  }
  yield decoder?.decode() ?? '';
}

function detectEncoding([firstByte]: Buffer): 'utf-8' | 'utf-16le' | 'utf-16be' {
  if (firstByte === 0xff) return 'utf-16le';
  return firstByte === 0xfe ? 'utf-16be' : 'utf-8';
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

  if (!isFields(value) || !('run' in value || 'name' in value)) {
    throw new UsageError(
      'not a task: a line looks like {"name":"resize","input":"a.jpg"} or {"run":["echo","hi"]}',
      'invalidRequest',
    );
  }

  // Only the output of `quorate tasks --json` has this field.
  const isListedTask = 'submittedRevision' in value;
  const task = isListedTask ? toRequest(value as TaskView) : expandTask(value);
  const run = withCommandDefaults(task.run, runDefaults);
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
