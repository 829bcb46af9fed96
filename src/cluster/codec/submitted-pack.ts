import type { Revision, TaskId } from '../../model/ids.js';
import type { FullTask } from '../../model/model.js';
import { createTask } from '../../model/spec.js';
import { CodecError, parseVersioned } from './bytes.js';
import {
  isPrintableAscii,
  jsonWithTexts,
  packOptions,
  packRun,
  readSimilarSpecs,
  sameHandlerAndOptions,
  TabbedTexts,
  tabbedInput,
} from './packing.js';
import { isUntouched } from './task-record.js';

/*
 * A pack of handler tasks that are all as they were submitted; a backlog consists of these.
 * Consecutive tasks of one batch with the same handler and options are one *run*: the common part
 * is written once, followed by the id and input of each task.
 *
 *   [[count,[name],rest,submittedAt,submittedRevision,queuedSeq of the first], ...] TAB id TAB
 *     input TAB id TAB input ... TAB
 */

/** count, [name], rest, submittedAt, submittedRevision, queuedSeq of the first. */
type Run = readonly [number, unknown, unknown, number, Revision, number];

const OPEN_BRACKET = 0x5b;

/** Any other pack of unfinished tasks begins with a list of strings. */
export const isUntouchedPack = (value: Uint8Array): boolean =>
  value[1] === OPEN_BRACKET && value[2] === OPEN_BRACKET;

/** Returns null if the tasks need the general form. */
export function untouchedPackText(tasks: readonly FullTask[]): string | null {
  if (tasks.length === 0) return null;
  for (const task of tasks)
    if (task.run.type !== 'handler' || !isUntouched(task) || !isPrintableAscii(task.id))
      return null;

  const runs: Run[] = [];
  for (let offset = 0, count = 0; offset < tasks.length; offset += count) {
    count = runLength(tasks, offset);
    const first = tasks[offset] as FullTask;
    const { at, revision } = first.submitted;
    runs.push([count, packRun(first.run), packOptions(first), at, revision, first.queuedSeq]);
  }

  let texts = '';
  for (const task of tasks) texts += `\t${task.id}${tabbedInput(task)}`;
  return jsonWithTexts(runs, texts);
}

function runLength(tasks: readonly FullTask[], offset: number): number {
  const first = tasks[offset] as FullTask;
  let end = offset + 1;
  for (; end < tasks.length; end++) {
    const next = tasks[end] as FullTask;
    if (
      next.queuedSeq !== first.queuedSeq + end - offset ||
      next.submitted.revision !== first.submitted.revision ||
      !sameHandlerAndOptions(first, next)
    )
      break;
  }
  return end - offset;
}

/** Throws CodecError, as does idsInUntouchedPack. */
export function tasksInUntouchedPack(value: Uint8Array, version: number): FullTask[] {
  const tasks: FullTask[] = [];
  const texts = new TabbedTexts(value);
  for (const [count, name, rest, at, revision, queuedSeq] of parseRuns(value, texts, version)) {
    const submitted = { at, revision };
    let seq = queuedSeq;
    for (const spec of readSimilarSpecs(name, rest, count, texts))
      tasks.push(createTask(spec, submitted, seq++));
  }

  if (texts.hasMore)
    throw new CodecError(
      'damaged',
      `A pack of ${value.length} bytes holds more texts than tasks: the data is damaged`,
    );
  return tasks;
}

export function idsInUntouchedPack(value: Uint8Array, version: number): TaskId[] {
  const ids: TaskId[] = [];
  const texts = new TabbedTexts(value);
  for (const [count] of parseRuns(value, texts, version)) {
    for (let remaining = count; remaining > 0; remaining--) {
      ids.push(texts.nextId());
      texts.skip();
    }
  }
  return ids;
}

const parseRuns = (value: Uint8Array, texts: TabbedTexts, version: number): readonly Run[] =>
  parseVersioned(value.subarray(0, texts.from), version, 'pack of tasks') as readonly Run[];
