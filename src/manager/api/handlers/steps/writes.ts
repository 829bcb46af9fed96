/**
 * A handler that uses steps has a history, to which its worker appends by sending writes in its
 * reports. This module checks those writes, and converts them to the form that goes into the log.
 *
 * A write has new `entries`, named `values`, and `segments` of the task's stream. Its `seq` numbers
 * the writes of one run, and the `epoch` identifies that run.
 */

import { findResumable } from '../../../../cluster/commands/steps/suspend.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../../../cluster/state/state.ts';
import type { WriteReceipt, WriteRefusal } from '../../../../model/command.ts';
import { taskId } from '../../../../model/ids.ts';
import {
  type ChunkMark,
  type EntryWrite,
  HISTORY_LIMITS,
  type HistoryWrite,
  MAX_HISTORY_BYTES,
} from '../../../../model/steps/history.ts';
import { isLongName, LONG_NAME_TOO_EARLY } from '../../../../model/steps/names.ts';
import { MAX_CHUNK_BYTES, type Segment } from '../../../../model/steps/stream.ts';
import { MAX_JSON_DEPTH, type TaskTemplate } from '../../../../model/task.ts';
import type { SerializedValue } from '../../../../model/tasks/payload.ts';
import { hasRule } from '../../../../model/versions.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { ChildRequest, ReportsBody } from '../../../../protocol/schemas/workers.ts';
import { findNextPlace } from '../../../../scheduler/order/resumed-tasks.ts';
import { measureJson } from '../../../shared/json-size.ts';
import { measureValue } from '../../../shared/value-size.ts';
import type { SubmitDeps } from '../../../tasks/spec.ts';
import { toChildren } from './children.ts';

type Item = ReportsBody['items'][number];
type Running = Extract<Item, { readonly state: 'running' }>;
type Write = HistoryWrite<ChildRequest[]>;
/** An item of a report whose write has the form in which it is stored. */
export type PreparedItem =
  | (Omit<Running, 'write'> & { readonly write?: HistoryWrite<TaskTemplate> })
  | (Exclude<Item, Running> & { readonly place?: number });

export const usesHistory = (item: Item): boolean =>
  (item.state === 'running' ? item.write : item.suspend) !== undefined;

/** A write that will not reach the log. `position` is the index of its item in the report. */
export type RefusedWrite = WriteRefusal & WriteReceipt & { readonly position: number };

/** Prepares writes and suspensions for the log. `refused` lists the writes that were rejected. */
export async function prepareItems(deps: SubmitDeps, node: NodeEntry, items: readonly Item[]) {
  const prepared: PreparedItem[] = [];
  const refused: RefusedWrite[] = [];
  for (const [position, item] of items.entries()) {
    const { state } = deps.replica;
    const { epoch } = item;
    const task = findHandlerTask(node, item);

    if (item.state !== 'running') {
      prepared.push(prepareOutcome(state, task, item));
      continue;
    }

    const given = item.write;
    if (given === undefined) {
      prepared.push(item as Omit<Running, 'write'>);
      continue;
    }

    // An attempt that has just suspended its task may still send one write, which resumes the task.
    const writer =
      task ?? findResumable(state, node, { taskId: taskId(item.taskId), epoch }, given);
    const write = writer ? await prepareWrite(deps, node, writer, given) : SUPERSEDED;
    const isAccepted = 'seq' in write;
    if (isAccepted) prepared.push({ ...item, write });
    else refused.push({ ...write, position, epoch, length: task?.status.history?.length ?? 0 });
  }
  return { prepared, refused };
}

/** Returns null unless the item is about the current attempt of a handler, which has a history. */
function findHandlerTask(node: NodeEntry, item: Item): TaskEntry | null {
  const task = node.assigned.get(taskId(item.taskId));
  if (task === undefined || task.status.epoch !== item.epoch) return null;
  return task.run.type === 'handler' ? task : null;
}

/** If the attempt ends with a suspension, adds the place that the task will have in its queue. */
function prepareOutcome(
  state: ClusterState,
  task: TaskEntry | null,
  { suspend, ...outcome }: Exclude<Item, Running>,
): PreparedItem {
  if (suspend === undefined || task === null) return outcome;

  const place = findNextPlace(task, state.queuedSeq);
  const { length, nextInputIndex } = suspend;
  const next = nextInputIndex !== undefined && { nextInputIndex };
  return { ...outcome, suspend: { length, ...next }, place };
}

const SUPERSEDED: WriteRefusal = { verdict: 'superseded' };

async function prepareWrite(
  deps: SubmitDeps,
  node: NodeEntry,
  task: TaskEntry,
  given: Write,
): Promise<HistoryWrite<TaskTemplate> | WriteRefusal> {
  const { history, epoch } = task.status;
  // A repeat is not validated again, because the deadline of a child may have passed since.
  if (history?.epoch === epoch && history.seq >= given.seq)
    return { seq: given.seq, entries: [], values: [] };

  if (!hasRule(deps.replica.state, 'longStepNames') && hasLongName(given))
    return { verdict: 'tooLarge', error: LONG_NAME_TOO_EARLY };

  const streamError = given.segments && findStreamError(given.segments);
  if (streamError) return { verdict: 'tooLarge', error: streamError };

  const write = toStoredWrite(given);
  if (write === null) return { verdict: 'tooLarge', error: HISTORY_LIMITS };

  // An entry that starts child tasks needs them converted into a workflow.
  const index = given.entries.findIndex(({ kind }) => kind === 'children');
  const entry = write.entries[index];
  if (entry === undefined) return write;
  if (index < given.entries.length - 1)
    return { verdict: 'childRefused', error: 'children must be the last entry of their write' };

  try {
    const requests = given.entries[index]?.children ?? [];
    const children = await toChildren(deps, node, task, entry.name, requests);
    return { ...write, entries: write.entries.with(index, { ...entry, children }) };
  } catch (error) {
    if (!(error instanceof QuorateError) || error.code === 'overloaded') throw error;
    return { verdict: 'childRefused', error: error.message };
  }
}

const hasLongName = ({ entries, values, segments = [] }: Write): boolean =>
  [...entries, ...values, ...segments].some(({ name }) => isLongName(name));

/** Quorate's own workers make these checks in `emit`. Readers rely on every chunk being JSON. */
function findStreamError(segments: readonly Segment[]): string | null {
  if (segments.every(({ chunks }) => chunks.every(isValidChunk))) return null;
  return `a chunk must be JSON of at most ${MAX_CHUNK_BYTES} bytes and ${MAX_JSON_DEPTH} levels`;
}

function isValidChunk(json: string): boolean {
  if (Buffer.byteLength(json) > MAX_CHUNK_BYTES) return false;
  try {
    return measureJson(JSON.parse(json), MAX_JSON_DEPTH) >= 0;
  } catch {
    return false;
  }
}

/** A request may have further fields, which no limit would count. */
const toStoredMark = ({ emitter, length, digest, isReplaced }: ChunkMark): ChunkMark => ({
  emitter,
  length,
  ...(digest !== undefined && { digest }),
  ...(isReplaced && { isReplaced }),
});

/** The write without its children, or null if a value is too large for any history. */
function toStoredWrite({
  seq,
  entries,
  values,
  segments,
  keptSteps,
  rulesVersion,
}: Write): HistoryWrite<TaskTemplate> | null {
  let hasOversizedValue = false;
  const toStored = (payload: SerializedValue): SerializedValue => {
    const measured = measureValue({ payload }, MAX_HISTORY_BYTES);
    if (measured.code === 'ok') return measured.payload;
    hasOversizedValue = true;
    return payload;
  };

  const toStoredEntry = (given: Write['entries'][number]): EntryWrite<TaskTemplate> => {
    const { children: _, totalDelay, isPostponed, wasAborted, payload, ...entry } = given;
    return {
      ...entry,
      ...(totalDelay !== undefined && { totalDelay }),
      ...(isPostponed === true && { isPostponed }),
      ...(wasAborted === true && { wasAborted }),
      ...(payload !== undefined && { payload: toStored(payload) }),
    };
  };

  const write = {
    seq,
    entries: entries.map(toStoredEntry),
    values: values.map(({ name, payload, seen, chunkMark }) => ({
      name,
      payload: toStored(payload),
      seen,
      ...(chunkMark && { chunkMark: toStoredMark(chunkMark) }),
    })),
    ...(segments && { segments: segments.map(({ name, chunks }) => ({ name, chunks })) }),
    ...(keptSteps && { keptSteps }),
    ...(rulesVersion !== undefined && { rulesVersion }),
  };
  return hasOversizedValue ? null : write;
}
