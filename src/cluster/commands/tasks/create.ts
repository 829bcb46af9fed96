/* Creates tasks, and puts pending tasks into their queues. */

import type { TaskId } from '../../../model/ids.ts';
import {
  type FullSpec,
  NEW_STATUS,
  type Submission,
  type TaskState,
  type TaskStatus,
} from '../../../model/task.ts';
import { isJob } from '../../../model/tasks/kind.ts';
import { createTask, withOptions } from '../../../model/tasks/spec.ts';
import { withCorrection } from '../../state/clock-corrections.ts';
import { dueAt } from '../../state/queues/waiting-tasks.ts';
import type { ApplyContext, ClusterState, TaskEntry } from '../../state/state.ts';
import { changeLinks, createEntry, findEnded } from '../../state/tasks/change.ts';
import { findSlot } from '../../state/tasks/finished.ts';
import { storeInput } from '../../state/tasks/payloads.ts';
import { enqueueUnlessBlocked } from '../../state/tasks/unique-keys.ts';
import { hasMaxParallel } from '../../state/workflows/graph-node.ts';
import { storeArchive } from './archives.ts';

/** What a new task inherits from the task that it replaces, or a retried task from its last run. */
export interface CarriedOver {
  readonly status: Partial<TaskStatus>;
  readonly queuedSeq?: number;
  readonly submitted?: Submission;
  /** The state in which a retried task had finished. */
  readonly previousState?: TaskState;
}

/** A member of a workflow or array inherits its parent's application, which affects placement. */
function withApplication({ tasks }: ClusterState, spec: FullSpec): FullSpec {
  const parent = spec.own.links?.parent;
  const application = parent && tasks.get(parent)?.options.application;
  return application ? withOptions(spec, { application }) : spec;
}

/**
 * Creates a task and enqueues it. No unfinished task may have the same id. `carried` is null for a
 * task that inherits nothing.
 */
export function addTask(context: ApplyContext, spec: FullSpec, carried: CarriedOver | null): void {
  const { state, index } = context;
  const created = createTask(
    storeInput(state, storeArchive(state, withApplication(state, spec))),
    carried?.submitted ?? context.submitted,
    carried?.queuedSeq ?? ++state.queuedSeq,
    carried === null ? NEW_STATUS : { ...NEW_STATUS, ...carried.status, revision: index },
  );
  // If the cluster's date has been corrected since the spec was made, its dates move too
  // (clock.ts).
  const task = createEntry(state, withCorrection(state, created));

  const before = carried?.previousState ?? null;
  if (isJob(task.options)) state.counts.pending++;
  state.tasks.add(task);
  state.recorder.recordTask(task, before);

  state.uniqueKeys.recordClaim(task, state.queuedSeq);
  if (task.own.links !== null) state.graph.add(task, (id) => findEnded(context, id));
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

/** Enqueues a pending task whose due time may have changed. */
export function requeue(context: ApplyContext, task: TaskEntry): void {
  const { state } = context;
  // In an array with `maxParallel`, an element that is not due lets other elements run meanwhile.
  // A flag in the links is either true or absent, so `undefined` is passed to remove it.
  const array = task.own.links?.isElement && state.graph.nodes.get(task.id)?.parent;
  if (array && hasMaxParallel(array) && !task.status.inProgress)
    changeLinks(context, task, { isDelayed: dueAt(task) > state.nowMs || undefined });
  if (enqueueUnlessBlocked(state, task)) context.placeable = true;
}

/**
 * Changes whether a pending task with links *claims* its unique key, which means that it holds the
 * key or waits for it. For example, a member of a workflow claims its key only when it becomes
 * ready, and a workflow that is stopped while waiting for its key gives up its claim. In both
 * cases, the task is no longer `joined` to another task whose outcome it would have shared.
 */
export function setKeyClaim(
  context: ApplyContext,
  task: TaskEntry,
  { isClaimed }: { readonly isClaimed: boolean },
): void {
  const { state } = context;
  const { uniqueKeys } = state;
  // The same calls serve both directions, because they go by `lacksKey`: `release` unregisters the
  // task according to the old flag, and `acquire` registers it according to the new flag.
  uniqueKeys.release(task, state.nowMs);
  changeLinks(context, task, { lacksKey: isClaimed ? undefined : true, joined: undefined });
  uniqueKeys.acquire(task);
  uniqueKeys.recordClaim(task, state.queuedSeq);
  state.graph.onPending(task, uniqueKeys.getPredecessor(task) !== null);
}

/** An unused id for a task that the cluster creates itself, such as `web:17` for an instance. */
export function findFreeId({ state, lookup }: ApplyContext, prefix: string): TaskId {
  const isTaken = (id: TaskId): boolean =>
    state.tasks.has(id) ||
    state.services.instances.has(id) ||
    state.graph.findReservation(id) !== null ||
    findSlot(state.finished, id, lookup) !== null;

  const name = `${prefix}:${state.queuedSeq + 1}`;
  let id = name as TaskId;
  for (let suffix = 2; isTaken(id); suffix++) id = `${name}-${suffix}` as TaskId;
  return id;
}
