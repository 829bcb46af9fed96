/*
 * Deletes finished tasks. Each finished task has a *slot* in the store (state/tasks/finished.ts),
 * and deleting the task leaves a *tombstone* there. The tombstone keeps as little as it can:
 *
 * - The whole task, if a retry of its workflow may run the task again.
 * - A *digest* with the outcome and result, if a dependent or a workflow needs those. In a digest,
 *   a hash replaces the caller's data.
 * - A digest without the outcome, during the *retry window*. A client whose response was lost may
 *   repeat its submit for that long, and the task must not run twice.
 * - Otherwise nothing.
 *
 * The first two are *kept* until the leader finds that nothing needs them any more
 * (controllers/kept-tasks.ts). Any other tombstone is purged again after its `heldUntil`.
 */

import type { Command, Outcome } from '../../../model/command.ts';
import type { TaskId } from '../../../model/ids.ts';
import {
  type FullSpec,
  type FullTask,
  NEW_STATUS,
  NO_INPUT,
  TASK_OPTIONS,
  type Task,
  type TaskLinks,
} from '../../../model/task.ts';
import { withoutUnreadableStdin } from '../../../model/tasks/archive.ts';
import { eraseErrors } from '../../../model/tasks/erased-errors.ts';
import { EVENT_KINDS, isJob } from '../../../model/tasks/kind.ts';
import { createTask, withOptions } from '../../../model/tasks/spec.ts';
import type { ClusterTime } from '../../../model/time.ts';
import { hasRule } from '../../../model/versions.ts';
import { isComplete, workflowOf } from '../../../model/workflow.ts';
import { sortedStrings } from '../../codec/json.ts';
import { holdsTask } from '../../codec/records.ts';
import { findUndoDependencies } from '../../queries/steps/undo-dependencies.ts';
import type { Reader } from '../../queries/workflows/workflows.ts';
import { getEventQueues } from '../../state/events/recorder.ts';
import { isKeptByHalt, removeHalt } from '../../state/queues/ordered-groups.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import {
  findRemains,
  findSlot,
  listSlots,
  Slot,
  type Tombstone,
  UNTIL_RELEASED,
} from '../../state/tasks/finished.ts';
import { deletePayload, payloadsOf } from '../../state/tasks/payloads.ts';
import { hashString } from '../../state/util/id-hash.ts';
import { deleteArchive } from './archives.ts';
import { checkNotRetried, markBeingDeleted } from './delete-mark.ts';
import { recordDeletion, recordRemovedSuccess } from './removals.ts';

const EMPTY: Tombstone = { state: 'empty', heldUntil: 0, task: null };
/** How long a retried task's old slot keeps its id, so that a list in progress still finds it. */
const MAX_LIST_MS = 600_000;

interface Removal {
  readonly retryWindowMs: number;
  /** Whether a user has asked for the removal, so that the data must be erased from all files. */
  readonly byUser: boolean;
  /** Whether a tombstone gives up what nothing needs at once, and not only at its `heldUntil`. */
  readonly clearsTombstones?: boolean;
}

/**
 * Purges all slots up to the number `upTo`, and those in `seqs`. Tasks that a halted group needs
 * for its retry are left out.
 */
export function purgeTasks(
  context: ApplyContext,
  command: Extract<Command, { type: 'purge' }>,
): Outcome {
  const { state } = context;
  const { upTo, seqs = [], retryWindowMs = 0, byUser = false, rootId } = command;
  const selected = listSlots(context, upTo, seqs);
  if (rootId !== undefined && hasRule(state, 'deletedDescendants'))
    return deleteDescendants(context, rootId, selected, retryWindowMs);

  const slots = selected.filter((slot) => !isKeptByHalt(state.queues, slot));
  clearSlots(state, slots, new Needs(context), { retryWindowMs, byUser });
  return { code: 'ok', revision: context.index };
}

/** Deletes these tasks as `deleteTask` would if their root and the tasks between were gone. */
function deleteDescendants(
  context: ApplyContext,
  rootId: TaskId,
  selected: readonly Slot[],
  retryWindowMs: number,
): Outcome {
  const { state } = context;
  // Somebody may have retried the root, or one of the tasks, since the leader has selected them.
  const root = state.tasks.get(rootId);
  if (root !== undefined)
    return { code: 'taskNotFinished', taskId: rootId, state: root.status.state };
  const marksRoot = hasRule(state, 'deleteMarks');
  const refusal = marksRoot ? checkNotRetried(context, rootId, selected) : null;
  if (refusal !== null) return refusal;

  const slots = selected.filter((slot) => slot.state !== 'retried');
  for (const slot of slots) if (!slot.isDeleted) releaseHaltAndKey(state, slot.getTask());

  // If the root holds the children of a parent that stays, that parent's undo needs their histories.
  const keepsInputs = findRemains(context, rootId)?.own.links?.owner !== undefined;
  const needs = new Needs(context, { keepsInputs, deletedRootId: rootId });
  clearSlots(state, slots, needs, { retryWindowMs, byUser: true, clearsTombstones: true });
  if (marksRoot) markBeingDeleted(context, rootId);
  return { code: 'ok', revision: context.index };
}

function releaseHaltAndKey(state: ClusterState, task: Task): void {
  removeHalt(state.queues, task.id);
  if (task.status.state !== 'succeeded') state.uniqueKeys.dropRetained(task);
}

export function deleteTask(context: ApplyContext, id: TaskId, removal: Removal): Outcome {
  const { state, index, lookup } = context;
  const unfinished = state.tasks.get(id);
  if (unfinished !== undefined)
    return { code: 'taskNotFinished', taskId: id, state: unfinished.status.state };
  const slot = findSlot(state.finished, id, lookup);
  if (slot === null || slot.isDeleted) return { code: 'taskNotFound', taskId: id };

  const task = slot.getTask();
  state.recorder.record(
    EVENT_KINDS[task.options.kind],
    id,
    task.status.state,
    null,
    getEventQueues(task),
  );

  releaseHaltAndKey(state, task);
  clearSlots(state, [slot], new Needs(context, { keepsInputs: false }), removal);
  return { code: 'ok', revision: index };
}

/** Removes the record of a finished task that is about to run again. */
export function markRetried(context: ApplyContext, task: Task): void {
  const { state: outcome } = task.status;
  const { state } = context;
  const slot = findSlot(state.finished, task.id, context.lookup) as Slot;
  if (!slot.isDeleted && isJob(task.options)) state.counts[outcome]--;
  if (typeof task.status.result?.payload === 'object')
    deletePayload(state, task.status.result.payload.id);

  const tombstone: Tombstone = {
    state: 'retried',
    heldUntil: state.nowMs + MAX_LIST_MS,
    task: null,
  };
  Slot.replace(state.finished, [[slot, tombstone]]);
}

/** Decides about every slot before it changes any, because one task can need another. */
function clearSlots(
  state: ClusterState,
  slots: readonly Slot[],
  needs: Needs,
  { retryWindowMs, byUser, clearsTombstones = false }: Removal,
): void {
  const { nowMs } = state;
  const tombstones: [Slot, Tombstone][] = [];
  for (const slot of slots) {
    const tombstone =
      holdsTask(slot.state) || clearsTombstones
        ? (needs.toNeededTombstone(slot, retryWindowMs) ??
          toUnneededTombstone(slot, retryWindowMs, nowMs))
        : reviseTombstone(slot, needs, retryWindowMs, nowMs);
    if (tombstone === null) continue;
    // A tombstone that an earlier release has marked still has its errors.
    const isErased = byUser || tombstone.task?.status.isErased === true;
    tombstones.push([slot, isErased ? markErased(state, tombstone) : tombstone]);
  }

  if (tombstones.some(([slot, tombstone]) => byUser || releasesErasedData(slot, tombstone)))
    recordDeletion(state, byUser ? slots : []);

  for (const [slot, tombstone] of tombstones) releaseSlot(state, slot, tombstone);
  Slot.replace(state.finished, tombstones);
}

/** Notes in a tombstone that the data which it keeps for other tasks must be erased later. */
function markErased(state: ClusterState, tombstone: Tombstone): Tombstone {
  const { task } = tombstone;
  if (!task?.status.finishedSeq || !hasRule(state, 'recordedRemovals')) return tombstone;
  const needed = hasRule(state, 'erasedErrors') ? eraseErrors(task) : task.status;
  const status = { ...needed, isErased: true };
  return { ...tombstone, task: createTask(task, task.submitted, task.queuedSeq, status) };
}

/** Whether the new tombstone has less of a task that a user has deleted earlier. */
function releasesErasedData(slot: Slot, { task, heldUntil }: Tombstone): boolean {
  if (!slot.isDeleted) return false;
  const { status, own } = slot.getTask();
  const isUnchanged = task?.status.isErased && task.own.links?.isDigest === own.links?.isDigest;
  const losesOldErrors = heldUntil === UNTIL_RELEASED && slot.heldUntil !== UNTIL_RELEASED;
  return status.isErased && (!isUnchanged || losesOldErrors);
}

/** Removes from the rest of the state what the slot has and its new tombstone does not keep. */
function releaseSlot(state: ClusterState, slot: Slot, { task }: Tombstone): void {
  // The payloads and the history of a retried task now belong to its next run.
  if (slot.state === 'retried') return;
  const { counts, graph } = state;
  recordRemovedSuccess(state, slot);
  if (holdsTask(slot.state) && isJob(slot)) counts[slot.state]--;
  if (holdsTask(slot.state)) deleteArchive(state, slot.id);

  // An *early end* records that a task has finished before its own dependencies. Only dependents
  // need that, and no new task can depend on a task whose outcome is forgotten.
  const keepsOutcome = Boolean(task?.status.finishedSeq);
  if (graph.earlyEnds.size > 0 && !keepsOutcome) graph.removeEarlyEnd(slot.id);
  if (slot.mayHavePayloads) deleteUnkeptRecords(state, slot.getTask(), task);
}

/** Large inputs and results (payloads) and histories have records of their own. */
function deleteUnkeptRecords(
  state: ClusterState,
  purged: FullTask,
  remains: Tombstone['task'],
): void {
  const kept = remains === null ? [] : payloadsOf(remains).map(({ id }) => id);
  for (const { id } of payloadsOf(purged)) if (!kept.includes(id)) deletePayload(state, id);

  const { history } = purged.status;
  if (history !== null && !remains?.status.history) state.histories.drop(history);
}

/**
 * The tombstone of a task that nothing needs any more. Within the retry window, the tombstone keeps
 * a digest of the task, so that a repeated submit is recognized.
 */
function toUnneededTombstone(slot: Slot, retryWindowMs: number, nowMs: ClusterTime): Tombstone {
  // PERF: old tasks need no decoding.
  if (slot.finishedAt + retryWindowMs <= nowMs) return EMPTY;
  const purged = slot.getTask();
  const heldUntil = purged.submitted.at + retryWindowMs;
  if (heldUntil <= nowMs) return EMPTY;
  return { state: 'deleted', heldUntil, task: withoutOutcome(ensureDigest(slot, purged)) };
}

/**
 * Reviews a slot that already has a tombstone. Returns the new tombstone, or null for no change.
 */
function reviseTombstone(
  slot: Slot,
  needs: Needs,
  retryWindowMs: number,
  nowMs: ClusterTime,
): Tombstone | null {
  if (slot.heldUntil === UNTIL_RELEASED && !needs.isNeeded(slot))
    return toUnneededTombstone(slot, retryWindowMs, nowMs);
  if (slot.heldUntil <= nowMs) return needs.toNeededTombstone(slot, 0) ?? EMPTY;
  if (!needs.hasUnusedPayload(slot)) return null;

  const task = ensureDigest(slot, slot.getTask());
  const rest = needs.isDependency(task.id) ? task : withoutOutcome(task);
  return { state: 'deleted', heldUntil: slot.heldUntil, task: rest };
}

/**
 * Only a member's tombstone can still have the whole spec. Other tombstones hold a digest, and
 * digesting that again would change its hash.
 */
function ensureDigest(slot: Slot, task: FullTask): FullTask {
  const { links } = task.own;
  const isWhole = !slot.isDeleted || (links !== null && !links.isDigest);
  return isWhole ? digestTask(task) : task;
}

/** Without `keptUntilReleased`, a needed tombstone is held for a time that grows with its age. */
const MIN_HOLD_MS = 60_000;
const MAX_HOLD_MS = 3_600_000;

/**
 * `since` is the revision at which the workflow was submitted. With `rerunsSuccesses`, its retry
 * may also run members that have succeeded.
 */
type NeededWorkflow = { readonly since: number; readonly rerunsSuccesses: boolean };

/**
 * Finds out which finished tasks others still need, for one command
 * (docs/decisions/tasks.md#workflows).
 */
export class Needs {
  readonly #context: Reader;
  readonly #keepsInputs: boolean;
  readonly #deletedRootId: TaskId | null;
  /** Caches `#findNeededWorkflow`. Null means that the workflow no longer needs its members. */
  readonly #workflows = new Map<TaskId, NeededWorkflow | null>();
  #undoDependencies: ReadonlySet<TaskId> | null = null;

  /**
   * With `keepsInputs`, members keep their input if a retry of their workflow could run them. With
   * `deletedRootId`, all questions are about descendants of that task, which counts as deleted
   * together with its descendants.
   */
  constructor(context: Reader, { keepsInputs = true, deletedRootId = null as TaskId | null } = {}) {
    this.#deletedRootId = deletedRootId;
    this.#context = context;
    this.#keepsInputs = keepsInputs;
  }

  /** The tombstone that keeps the task's outcome and result, or null if nothing needs them. */
  toNeededTombstone(slot: Slot, retryWindowMs: number): Tombstone | null {
    if (!this.isNeeded(slot)) return null;

    const { state } = this.#context;
    const { nowMs } = state;
    const task = slot.getTask();
    const workflow = this.#findNeededParent(task);
    const isPartOfNeededWork = workflow !== null || this.#isNeededByOwner(task);
    const mayRerun = task.status.state !== 'succeeded' || workflow?.rerunsSuccesses === true;
    const staysAsItIs = this.#keepsInputs && (slot.isDeleted || (isPartOfNeededWork && mayRerun));
    const ageMs = nowMs - (task.status.finishedAt as ClusterTime);
    const holdMs = Math.min(Math.max(ageMs, MIN_HOLD_MS), MAX_HOLD_MS);
    return {
      state: 'deleted',
      heldUntil: hasRule(state, 'keptUntilReleased')
        ? UNTIL_RELEASED
        : nowMs + Math.max(holdMs, retryWindowMs),
      task: staysAsItIs ? task : ensureDigest(slot, task),
    };
  }

  isNeeded(slot: Slot): boolean {
    const isDependency = this.isDependency(slot.id);
    // PERF: other tasks need no decoding.
    if (slot.state === 'retried' || (!isDependency && !slot.isMember)) return false;

    const task = slot.getTask();
    if (task.status.finishedAt === null) return false;
    return isDependency || this.#findNeededParent(task) !== null || this.#isNeededByOwner(task);
  }

  isDependency(id: TaskId): boolean {
    const { targets } = this.#context.state.graph;
    this.#undoDependencies ??= findUndoDependencies(this.#context);
    return (targets.size > 0 && targets.has(id)) || this.#undoDependencies.has(id);
  }

  /**
   * Whether the tombstone has kept an input or result as a payload, which nothing needs any more.
   */
  hasUnusedPayload(slot: Slot): boolean {
    if (!slot.isDeleted || !slot.mayHavePayloads) return false;
    const task = slot.getTask();
    const hasUnusedResult =
      typeof task.status.result?.payload === 'object' && !this.isDependency(task.id);
    const hasInput = typeof task.input !== 'string' || task.status.history !== null;
    return (hasInput || hasUnusedResult) && this.#findNeededParent(task) === null;
  }

  /**
   * Whether this is the workflow of a task's children, and that task is unfinished or can be
   * retried.
   */
  #isNeededByOwner({ id, submitted, own: { links } }: Task): boolean {
    const isOwnerDeleted = id !== this.#deletedRootId && this.#isBeingDeleted(id);
    if (isOwnerDeleted) return false;

    const { state } = this.#context;
    const owner =
      links?.owner && (state.tasks.get(links.owner) ?? findRemains(this.#context, links.owner));
    if (!owner || owner.status.state === 'succeeded') return false;
    return owner.status.history !== null && submitted.revision >= owner.status.history.since;
  }

  /** Only the workflows around the deleted root stay. Their ids begin its id, as in `FLOW:MEMBER`. */
  #isBeingDeleted(workflowId: TaskId): boolean {
    return this.#deletedRootId !== null && !this.#deletedRootId.startsWith(`${workflowId}:`);
  }

  #findNeededParent(task: Task): NeededWorkflow | null {
    const id = task.own.links?.parent;
    if (id === undefined) return null;
    if (!this.#workflows.has(id)) this.#workflows.set(id, this.#findNeededWorkflow(id));
    // Compare revisions, because a later workflow may have reused the id of this task's parent.
    const workflow = this.#workflows.get(id) ?? null;
    return workflow !== null && task.submitted.revision >= workflow.since ? workflow : null;
  }

  /** A workflow needs its members while it is unfinished, can be retried, or is needed itself. */
  #findNeededWorkflow(id: TaskId): NeededWorkflow | null {
    const { state, lookup } = this.#context;
    const slot = findSlot(state.finished, id, lookup);
    const task = state.tasks.get(id) ?? slot?.getTask();
    if (task?.options.kind !== 'workflow') return null;

    const parent = this.#findNeededParent(task);
    const isDeleted = slot !== null && (slot.isDeleted || this.#isBeingDeleted(id));
    const mayStillRun = !isDeleted && !isComplete(task);
    const isNeeded =
      mayStillRun || this.isDependency(id) || this.#isNeededByOwner(task) || parent !== null;
    const rerunsSuccesses = (parent ?? workflowOf(task))?.rerunsSuccesses === true;
    return isNeeded ? { since: task.submitted.revision, rerunsSuccesses } : null;
  }
}

/**
 * A workflow has no input that could hold the `hash`, so the hash is appended to `workflow.digest`.
 */
function digestLinks(links: TaskLinks, hash: string): TaskLinks {
  if (links.workflow === undefined) return { ...links, isDigest: true };
  const { template, members, inputs, matrix, parameters, ...workflow } = links.workflow;
  return { ...links, workflow: { ...workflow, digest: workflow.digest + hash }, isDigest: true };
}

/** The spec with a hash in place of the caller's data. */
export function digestSpec(spec: FullSpec): FullSpec {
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
  if (spec.run.type !== 'handler')
    return { ...digest, run: { type: 'exec', argv: [hash], env: {}, cwd: null }, input: NO_INPUT };

  // A payload's data will be gone when the submit is repeated, so only the type and the SHA-256
  // that its sender declared can be compared.
  const { input } = spec;
  const inputHash = typeof input === 'string' ? hash : `"${hash} ${input.type} ${input.sha256}"`;
  return { ...digest, input: inputHash };
}

const digestTask = (task: FullTask): FullTask =>
  createTask(digestSpec(task), task.submitted, task.queuedSeq, {
    ...task.status,
    history: null,
    logs: NEW_STATUS.logs,
  });

/**
 * Keeps only what is needed to recognize a repeated submit. No new task can depend on the result.
 */
function withoutOutcome(digest: FullTask): FullTask {
  const { state, original } = digest.status;
  return createTask(digest, digest.submitted, 0, { ...NEW_STATUS, state, original });
}

function hashRun({ run, input }: FullSpec): number {
  if (run.type !== 'handler') return hashString(JSON.stringify(withoutUnreadableStdin(run)));
  return typeof input === 'string' ? hashString(input) : 0;
}
