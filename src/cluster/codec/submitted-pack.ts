/*
 * A short form for a record (a *pack*) of handler tasks that are all *untouched*, which means that
 * nothing has happened to them since their submit. A large backlog consists of such packs.
 *
 * Consecutive tasks of one batch with the same handler and options form a *series*. What the tasks
 * of a series have in common is written once. The ids and inputs of all tasks follow the JSON:
 *
 *   [series, series, ...] TAB id TAB input TAB id TAB input ... TAB
 *
 * In the general form, a submit costs 22 % more CPU time, and a restart 11 % (bench/waiting.ts).
 */

import type { Revision, TaskId } from '../../model/ids.ts';
import type { FullTask } from '../../model/task.ts';
import { createTask } from '../../model/tasks/spec.ts';
import { CodecError, parseVersioned } from './bytes.ts';
import {
  isPrintableAscii,
  jsonWithTexts,
  packOptions,
  packRun,
  readSimilarSpecs,
  sameHandlerAndOptions,
  TabbedTexts,
  tabbedInput,
} from './packing.ts';
import { isUntouched } from './task-record.ts';

type Series = readonly [
  count: number,
  run: unknown,
  options: unknown,
  submittedAt: number,
  submittedRevision: Revision,
  firstQueuedSeq: number,
];

const OPEN_BRACKET = 0x5b;

/** After its version byte, the short form begins with `[[`, and the general form with `["`. */
export const isUntouchedPack = (value: Uint8Array): boolean =>
  value[1] === OPEN_BRACKET && value[2] === OPEN_BRACKET;

/** Returns null if the tasks need the general form. */
export function untouchedPackText(tasks: readonly FullTask[]): string | null {
  if (tasks.length === 0 || !tasks.every(fitsShortForm)) return null;

  const series: Series[] = [];
  let offset = 0;
  while (offset < tasks.length) {
    const count = seriesLength(tasks, offset);
    const first = tasks[offset] as FullTask;
    const { at, revision } = first.submitted;
    series.push([count, packRun(first.run), packOptions(first), at, revision, first.queuedSeq]);
    offset += count;
  }

  let texts = '';
  for (const task of tasks) texts += `\t${task.id}${tabbedInput(task)}`;
  return jsonWithTexts(series, texts);
}

const fitsShortForm = (task: FullTask): boolean =>
  task.run.type === 'handler' && isUntouched(task) && isPrintableAscii(task.id);

function seriesLength(tasks: readonly FullTask[], offset: number): number {
  const first = tasks[offset] as FullTask;
  let end = offset + 1;
  for (; end < tasks.length; end++) {
    const next = tasks[end] as FullTask;
    const isConsecutive = next.queuedSeq === first.queuedSeq + end - offset;
    const isSameBatch = next.submitted.revision === first.submitted.revision;
    const continuesSeries = isConsecutive && isSameBatch && sameHandlerAndOptions(first, next);
    if (!continuesSeries) break;
  }
  return end - offset;
}

/** Throws CodecError, as does idsInUntouchedPack. */
export function tasksInUntouchedPack(value: Uint8Array, version: number): FullTask[] {
  const tasks: FullTask[] = [];
  const texts = new TabbedTexts(value);
  for (const [count, run, options, at, revision, queuedSeq] of parseSeries(value, texts, version)) {
    const submitted = { at, revision };
    let seq = queuedSeq;
    for (const spec of readSimilarSpecs(run, options, count, texts))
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
  for (const [count] of parseSeries(value, texts, version)) {
    for (let remaining = count; remaining > 0; remaining--) {
      ids.push(texts.nextId());
      // Skip the task's input.
      texts.skip();
    }
  }
  return ids;
}

const parseSeries = (value: Uint8Array, texts: TabbedTexts, version: number): readonly Series[] =>
  parseVersioned(value.subarray(0, texts.jsonEnd), version, 'pack of tasks') as readonly Series[];
