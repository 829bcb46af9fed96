/* Keeps an archive (state/archives.ts) in step with the life of its owner. */

import type { TaskId } from '../../../model/ids.ts';
import { type FullSpec, NO_INPUT, type Task } from '../../../model/task.ts';
import { findCarriedArchive } from '../../../model/tasks/archive.ts';
import { isComplete } from '../../../model/workflow.ts';
import type { Archive } from '../../state/archives.ts';
import type { ClusterState } from '../../state/state.ts';
import { deletePayload, storePayload } from '../../state/tasks/payloads.ts';

/** The archives of finished tasks may take this share of the limit of payloads: 1 GiB by default. */
const FINISHED_SHARE = 1 / 16;

export const withoutArchive = (spec: FullSpec): FullSpec =>
  findCarriedArchive(spec) === null ? spec : { ...spec, input: NO_INPUT };

/** Stores the archive that a new task brings, and returns the spec without it. */
export function storeArchive(state: ClusterState, spec: FullSpec): FullSpec {
  const carried = findCarriedArchive(spec);
  if (carried === null) return spec;
  state.archives.put({ id: spec.id, payload: storePayload(state, carried), end: null });
  return withoutArchive(spec);
}

/** Called when a finished task runs again. */
export function reopenArchive({ archives }: ClusterState, id: TaskId): void {
  const archive = archives.get(id);
  if (archive !== undefined) archives.put({ ...archive, end: null });
}

/** Called when a task has finished. */
export function closeArchive(state: ClusterState, task: Task): void {
  const { archives, settings } = state;
  const archive = archives.get(task.id);
  if (archive === undefined) return;
  const end = { seq: task.status.finishedSeq, mayBeRetried: !isComplete(task) };
  archives.put({ ...archive, end });

  while (archives.finishedBytes > FINISHED_SHARE * settings.maxPayloadStorageBytes)
    deleteArchive(state, (archives.nextToDrop as Archive).id);
}

export function deleteArchive(state: ClusterState, ownerId: TaskId): void {
  const archive = state.archives.get(ownerId);
  if (archive === undefined) return;
  deletePayload(state, archive.payload.id);
  state.archives.remove(ownerId);
}
