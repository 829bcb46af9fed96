import type { Command, Outcome } from '../../model/command.js';
import type { TaskId } from '../../model/ids.js';
import {
  NEW_STATUS,
  NO_INPUT,
  TASK_OPTIONS,
  type Task,
  type TaskLinks,
  type TaskSpec,
} from '../../model/model.js';
import { createTask, withOptions } from '../../model/spec.js';
import { isComplete, workflowOf } from '../../model/workflow.js';
import { sortedStrings } from '../codec/json.js';
import { holdsTask } from '../codec/records.js';
import type { FinishedPack, Tombstone } from '../state/finished-pack.js';
import {
  findHead,
  findRemains,
  findSlot,
  getPackCache,
  readPack,
  replaceSlots,
  type Slot,
} from '../state/finished.js';
import { hashString } from '../state/id-hash.js';
import { getSlot } from '../state/pack-header.js';
import { deletePayload, payloadsOf } from '../state/payloads.js';
import { getEventQueues } from '../state/event-recorder.js';
import type { ApplyContext, ClusterState } from '../state/state.js';
import { EVENT_KINDS, isJob } from '../../model/kind.js';
import type { Reader } from '../queries/workflows.js';

const EMPTY: Tombstone = { state: 'empty', heldUntil: 0, task: null };
/** How long a retried task's old slot keeps its id, so that a list in progress still finds it. */
const MAX_LIST_MS = 600_000;

export function purgeTasks(
  context: ApplyContext,
  { upTo, seqs = [], retryWindowMs = 0 }: Extract<Command, { type: 'purge' }>,
): Outcome {
  const { state, index, lookup } = context;
  const needs = new Needs(context);
  const listed = new Set(seqs);
  for (let next: number | undefined = upTo > 0 ? 1 : seqs[0]; next !== undefined; ) {
    const head = findHead(state.finished, next, 1);
    if (head === null) break;
    const { first, last } = head;
    const offsets: number[] = [];
    for (let seq = first; seq <= last; seq++)
      if (seq <= upTo || listed.has(seq)) offsets.push(seq - first);
    clearSlots(state, readPack(state.finished, first, lookup), offsets, retryWindowMs, needs);
    next = last < upTo ? last + 1 : seqs.find((seq) => seq > last);
  }
  return { code: 'ok', revision: index };
}

export function deleteTask(context: ApplyContext, id: TaskId, retryWindowMs: number): Outcome {
  const { state, index, lookup } = context;
  const unfinished = state.tasks.get(id);
  if (unfinished !== undefined)
    return { code: 'taskNotFinished', taskId: id, state: unfinished.status.state };
  const slot = findSlot(state.finished, id, lookup);
  if (slot === null || slot.isDeleted) return { code: 'taskNotFound', taskId: id };
  const task = slot.pack.getTask(slot.offset);
  state.recorder.record(
    EVENT_KINDS[task.options.kind],
    id,
    task.status.state,
    null,
    getEventQueues(task),
  );
  clearSlots(state, slot.pack, [slot.offset], retryWindowMs, new Needs(context, false));
  return { code: 'ok', revision: index };
}

/** Removes the record of a finished task that is about to run again. */
export function markRetried(context: ApplyContext, task: Task): void {
  const { state: outcome } = task.status;
  const { state, lookup } = context;
  const slot = findSlot(state.finished, task.id, lookup, getPackCache(context));
  const { pack, offset, isDeleted } = slot as Slot;
  if (!isDeleted && isJob(task.options)) state.counts[outcome]--;
  if (typeof task.status.result?.payload === 'object')
    deletePayload(state, task.status.result.payload.id);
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
  needs: Needs,
): void {
  const { finished, counts, graph, nowMs } = cluster;
  const tombstones = new Map<number, Tombstone>();
  for (const offset of offsets) {
    const slot = getSlot(pack.header, offset);
    if (!holdsTask(slot.state)) {
      if (slot.state !== 'empty' && slot.heldUntil <= nowMs)
        tombstones.set(offset, needs.keep(pack, offset, 0) ?? EMPTY);
      else if (needs.hasUnusedPayload(pack, offset)) {
        const kept = pack.getTask(offset);
        // Only a member's tombstone can have the whole spec. A second digest would change the hash.
        const task = kept.own.links && !kept.own.links.isDigest ? digestTask(kept) : kept;
        const rest = needs.isDependency(task.id) ? task : withoutOutcome(task);
        tombstones.set(offset, { state: 'deleted', heldUntil: slot.heldUntil, task: rest });
      }
      continue;
    }
    if (isJob(slot)) counts[slot.state]--;
    const remains = needs.keep(pack, offset, retryWindowMs);
    tombstones.set(offset, remains ?? EMPTY);
    if (remains !== null) continue;
    // PERF: old tasks need no decoding.
    if (slot.finishedAt + retryWindowMs <= nowMs) continue;
    const purged = pack.getTask(offset);
    const heldUntil = purged.submitted.at + retryWindowMs;
    if (heldUntil <= nowMs) continue;
    tombstones.set(offset, {
      state: 'deleted',
      heldUntil,
      task: withoutOutcome(digestTask(purged)),
    });
  }
  if (tombstones.size === 0) return;
  // No task can come to depend on one whose outcome is forgotten.
  for (const [offset, { task }] of graph.earlyEnds.size > 0 ? tombstones : [])
    if (pack.header.states[offset] !== 'retried' && !task?.status.finishedSeq)
      graph.removeEarlyEnd(pack.header.ids[offset] as TaskId);
  // Delete payloads, except those of retried tasks and those that a tombstone keeps.
  for (const [offset, { task }] of pack.hasPayloads ? tombstones : []) {
    if (pack.header.states[offset] === 'retried') continue;
    const kept = task === null ? [] : payloadsOf(task).map(({ id }) => id);
    for (const { id } of payloadsOf(pack.getTask(offset)))
      if (!kept.includes(id)) deletePayload(cluster, id);
    const { history } = pack.getTask(offset).status;
    if (history !== null && !task?.status.history) cluster.histories.drop(history);
  }
  replaceSlots(finished, pack, tombstones);
}

/** Bounds on the time until a kept tombstone is checked again, which grows with its age. */
const MIN_HOLD_MS = 60_000;
const MAX_HOLD_MS = 3_600_000;

/** `since` is the revision of its submit. */
type NeededWorkflow = { readonly since: number; readonly rerunsSuccesses: boolean };

/** Finds out which finished tasks others still need, for one command (docs/decisions/workflows.md). */
export class Needs {
  readonly #context: Reader;
  readonly #keepsInputs: boolean;
  readonly #workflows = new Map<TaskId, NeededWorkflow | null>();

  /** With `keepsInputs`, members keep their input if a retry of their workflow could run them. */
  constructor(context: Reader, keepsInputs = true) {
    this.#context = context;
    this.#keepsInputs = keepsInputs;
  }

  /** The tombstone that keeps the task's outcome and result, or null if nothing needs them. */
  keep(pack: FinishedPack, offset: number, retryWindowMs: number): Tombstone | null {
    const { nowMs } = this.#context.state;
    const { ids, states, members } = pack.header;
    const isDependency = this.isDependency(ids[offset] as TaskId);
    // PERF: other tasks need no decoding.
    if (states[offset] === 'retried' || (!isDependency && !members.includes(offset))) return null;
    const task = pack.getTask(offset);
    const workflow = this.#findNeededParent(task);
    const isNeeded = isDependency || workflow !== null || this.#isNeededByOwner(task);
    if (task.status.finishedAt === null || !isNeeded) return null;
    const mayRerun = task.status.state !== 'succeeded' || workflow?.rerunsSuccesses === true;
    const isKept =
      states[offset] === 'deleted' || (workflow !== null && this.#keepsInputs && mayRerun);
    const holdMs = Math.min(Math.max(nowMs - task.status.finishedAt, MIN_HOLD_MS), MAX_HOLD_MS);
    return {
      state: 'deleted',
      heldUntil: nowMs + Math.max(holdMs, retryWindowMs),
      task: isKept ? task : digestTask(task),
    };
  }

  isDependency(id: TaskId): boolean {
    const { targets } = this.#context.state.graph;
    return targets.size > 0 && targets.has(id);
  }

  /** Whether the tombstone has kept an input or result as a payload, which nothing needs any more. */
  hasUnusedPayload(pack: FinishedPack, offset: number): boolean {
    if (pack.header.states[offset] !== 'deleted' || !pack.hasPayloads) return false;
    const task = pack.getTask(offset);
    const hasUnusedResult =
      typeof task.status.result?.payload === 'object' && !this.isDependency(task.id);
    const hasInput = typeof task.input !== 'string' || task.status.history !== null;
    return (hasInput || hasUnusedResult) && this.#findNeededParent(task) === null;
  }

  /** Whether it is the workflow of children whose parent is unfinished, or can be retried. */
  #isNeededByOwner({ submitted, own: { links } }: Task): boolean {
    const { state } = this.#context;
    const owner =
      links?.owner && (state.tasks.get(links.owner) ?? findRemains(this.#context, links.owner));
    if (!owner || owner.status.state === 'succeeded') return false;
    return owner.status.history !== null && submitted.revision >= owner.status.history.since;
  }

  #findNeededParent(task: Task): NeededWorkflow | null {
    const id = task.own.links?.parent;
    if (id === undefined) return null;
    if (!this.#workflows.has(id)) this.#workflows.set(id, this.#findNeeded(id));
    // Compare revisions, because a later workflow may have reused the id of this task's parent.
    const workflow = this.#workflows.get(id) ?? null;
    return workflow !== null && task.submitted.revision >= workflow.since ? workflow : null;
  }

  /** A workflow needs its members while it is unfinished, can be retried, or is needed itself. */
  #findNeeded(id: TaskId): NeededWorkflow | null {
    const { state, lookup } = this.#context;
    const slot = findSlot(state.finished, id, lookup);
    const task = state.tasks.get(id) ?? slot?.pack.getTask(slot.offset);
    if (task?.options.kind !== 'workflow') return null;
    const parent = this.#findNeededParent(task);
    const isNeeded =
      (slot?.isDeleted !== true && !isComplete(task)) ||
      state.graph.targets.has(id) ||
      this.#isNeededByOwner(task) ||
      parent !== null;
    const rerunsSuccesses = (parent ?? workflowOf(task))?.rerunsSuccesses === true;
    return isNeeded ? { since: task.submitted.revision, rerunsSuccesses } : null;
  }
}

/** A workflow has no input that could hold the `hash`, so it is added to its digest. */
function digestLinks(links: TaskLinks, hash: string): TaskLinks {
  if (links.workflow === undefined) return { ...links, isDigest: true };
  const { template, members, inputs, matrix, parameters, ...workflow } = links.workflow;
  return { ...links, workflow: { ...workflow, digest: workflow.digest + hash }, isDigest: true };
}

/** The spec with a hash in place of the caller's data. */
export function digestSpec(spec: TaskSpec): TaskSpec {
  const { labels, unique, links } = spec.own;
  const hash = String(
    hashRun(spec) ^ hashString(JSON.stringify([sortedStrings(labels), unique?.key])),
  );
  const digest = withOptions(spec, {
    labels: TASK_OPTIONS.labels,
    headers: TASK_OPTIONS.headers,
    unique: null,
    links: links && digestLinks(links, hash),
  });
  if (spec.run.type === 'workflow') return digest;
  // The data is gone by the time of a repeat, so only what its sender declared can be compared.
  const { input } = spec;
  return spec.run.type === 'handler'
    ? {
        ...digest,
        input: typeof input === 'string' ? hash : `"${hash} ${input.type} ${input.sha256}"`,
      }
    : { ...digest, run: { type: 'exec', argv: [hash], env: {}, cwd: null }, input: NO_INPUT };
}

const digestTask = (task: Task): Task =>
  createTask(digestSpec(task), task.submitted, task.queuedSeq, { ...task.status, history: null });

/** What recognizes a repeated submit. No task can come to depend on it. */
function withoutOutcome(digest: Task): Task {
  const { state, original } = digest.status;
  return createTask(digest, digest.submitted, 0, { ...NEW_STATUS, state, original });
}

function hashRun({ run, input }: TaskSpec): number {
  if (run.type !== 'handler') return hashString(JSON.stringify(run));
  return typeof input === 'string' ? hashString(input) : 0;
}
