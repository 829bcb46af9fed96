import type { Command, Outcome } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import { BLANK_TASK, TASK_OPTIONS, type StoredRun, type TaskSpec } from '../../model/model.js';
import { sortedStrings } from '../codec/json.js';
import { isLargeInput, toPayload } from '../codec/payload.js';
import { holdsTask } from '../codec/records.js';
import type { FinishedPack, Tombstone } from '../state/finished-pack.js';
import { findHead, findSlot, readPack, replaceSlots, type Slot } from '../state/finished.js';
import { hashString } from '../state/id-hash.js';
import { getSlot } from '../state/pack-header.js';
import { deleteInput } from '../state/payloads.js';
import type { ApplyContext, ClusterState } from '../state/state.js';

const EMPTY: Tombstone = { state: 'empty', heldUntil: 0, task: null };
/** A list that takes no longer than this still finds a task that was retried meanwhile. */
const MAX_LIST_MS = 600_000;

export function purgeTasks(
  { state, index, lookup }: ApplyContext,
  { upTo, seqs = [], retryWindowMs = 0 }: Extract<Command, { type: 'purge' }>,
): Outcome {
  const listed = new Set(seqs);
  for (let next: number | undefined = upTo > 0 ? 1 : seqs[0]; next !== undefined; ) {
    const head = findHead(state.finished, next, 1);
    if (head === null) break;
    const { first, last } = head;
    const offsets: number[] = [];
    for (let seq = first; seq <= last; seq++)
      if (seq <= upTo || listed.has(seq)) offsets.push(seq - first);
    clearSlots(state, readPack(state.finished, first, lookup), offsets, retryWindowMs);
    next = last < upTo ? last + 1 : seqs.find((seq) => seq > last);
  }
  return { code: 'ok', revision: index };
}

export function deleteTask(
  { state, index, lookup }: ApplyContext,
  id: TaskId,
  retryWindowMs: number,
): Outcome {
  const unfinished = state.tasks.get(id);
  if (unfinished !== undefined)
    return { code: 'taskNotFinished', taskId: id, state: unfinished.state };
  const slot = findSlot(state.finished, id, lookup);
  if (slot === null || slot.isDeleted) return { code: 'taskNotFound', taskId: id };
  const { state: outcome, queue } = getSlot(slot.pack.header, slot.offset);
  state.recorder.record('task', id, outcome, null, queue);
  clearSlots(state, slot.pack, [slot.offset], retryWindowMs);
  return { code: 'ok', revision: index };
}

/** Removes the record of a finished task that is about to run again. */
export function markRetried({ state, lookup }: ApplyContext, id: TaskId): void {
  const { pack, offset } = findSlot(state.finished, id, lookup) as Slot;
  const tombstone: Tombstone = {
    state: 'retried',
    heldUntil: state.nowMs + MAX_LIST_MS,
    task: null,
  };
  replaceSlots(state.finished, pack, new Map([[offset, tombstone]]));
}

function clearSlots(
  cluster: ClusterState,
  pack: FinishedPack,
  offsets: readonly number[],
  retryWindowMs: number,
): void {
  const { finished, counts, nowMs } = cluster;
  const { hasPayloads } = pack;
  const tombstones = new Map<number, Tombstone>();
  for (const offset of offsets) {
    const slot = getSlot(pack.header, offset);
    if (!holdsTask(slot.state)) {
      if (slot.state !== 'empty' && slot.heldUntil <= nowMs) tombstones.set(offset, EMPTY);
      continue;
    }
    counts[slot.state]--;
    tombstones.set(offset, EMPTY);
    // PERF: old tasks without payloads need no decoding.
    if (!hasPayloads && slot.finishedAt + retryWindowMs <= nowMs) continue;
    const { spec, state, submittedAt, submittedRevision, original } = pack.getTask(offset);
    deleteInput(cluster, spec);
    const heldUntil = submittedAt + retryWindowMs;
    if (heldUntil <= nowMs) continue;
    const task = { ...BLANK_TASK, spec: digestSpec(spec), state, submittedRevision, original };
    tombstones.set(offset, { state: 'deleted', heldUntil, task });
  }
  if (tombstones.size > 0) replaceSlots(finished, pack, tombstones);
}

/** The spec with a hash in place of the caller's data. */
export function digestSpec(spec: TaskSpec): TaskSpec {
  const { run, labels, unique } = spec;
  const hash = String(
    hashRun(run) ^ hashString(JSON.stringify([sortedStrings(labels), unique?.key])),
  );
  return {
    ...spec,
    labels: TASK_OPTIONS.labels,
    headers: TASK_OPTIONS.headers,
    unique: null,
    run:
      run.type === 'handler'
        ? { ...run, inputText: hash }
        : { type: 'exec', argv: [hash], env: {}, cwd: null },
  };
}

function hashRun(run: StoredRun): number {
  if (run.type !== 'handler') return hashString(JSON.stringify(run));
  const input = run.inputText;
  return typeof input === 'string' && !isLargeInput(input)
    ? hashString(input)
    : toPayload(input).checksum;
}
