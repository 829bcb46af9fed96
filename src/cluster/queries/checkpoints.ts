import {
  type Checkpoint,
  findCheckpoint,
  FOREVER,
  type ReplayEntry,
} from '../../model/steps/checkpoints.js';
import { toWallTime } from '../../model/dates.js';
import type { Epoch, TaskId } from '../../model/ids.js';
import type { Task } from '../../model/model.js';
import type { ClusterTime } from '../../model/time.js';
import { getCause } from '../../model/workflow.js';
import { findRemains } from '../state/finished.js';
import type { ClusterState, TaskEntry } from '../state/state.js';
import { type Reader, resultsOf } from './workflows.js';

interface End extends Pick<ReplayEntry, 'payload' | 'error'> {
  readonly at: ClusterTime;
}

const MAX_ERROR_CHARS = 1000;

/** The unfinished workflows of a task's children. */
export const listOpenChildren = ({ tasks }: ClusterState, { id, status }: Task): TaskEntry[] =>
  status.checkpoints.flatMap(({ workflowId }) => {
    const workflow = workflowId && tasks.get(workflowId);
    return workflow && workflow.own.links?.owner === id ? [workflow] : [];
  });

/** The workflow of these children, or null if its id now belongs to another task. */
export function findChildren(reader: Reader, owner: TaskId, id: TaskId): Task | null {
  const workflow = reader.state.tasks.get(id) ?? findRemains(reader, id);
  return workflow?.own.links?.owner === owner ? workflow : null;
}

/**
 * How a checkpoint has ended, or null if it is a wait that has not. A signal counts only if it came
 * before the end of its wait, so a timeout stays one.
 */
export function findEnd(reader: Reader, task: Task, checkpoint: Checkpoint): End | null {
  const { kind, name, until, workflowId, at } = checkpoint;
  if (workflowId !== undefined) return findChildrenEnd(reader, task.id, workflowId, at);
  if (until === undefined) return checkpoint;
  const { checkpoints } = task.status;
  const signal = kind === 'wait' ? checkpoints[findCheckpoint(checkpoints, 'signal', name)] : null;
  if (signal != null && signal.at < until) return signal;
  if (until > reader.state.nowMs) return null;
  return kind === 'wait' ? { at: until, error: 'it did not come in time' } : { at: until };
}

function findChildrenEnd(reader: Reader, owner: TaskId, id: TaskId, since: ClusterTime) {
  const workflow = findChildren(reader, owner, id);
  if (workflow === null) return { at: since, error: 'they were deleted' };
  const { state, finishedAt: at } = workflow.status;
  if (at === null) return null;
  if (state === 'succeeded') return { at };
  const cause = findRemains(reader, getCause(workflow) ?? id) ?? workflow;
  const error = `task ${cause.id}: ${cause.status.result?.error ?? cause.status.state}`;
  return { at, error: error.slice(0, MAX_ERROR_CHARS) };
}

/** The checkpoints of a task whose attempt with this epoch begins, and gets all that has ended. */
export const withEndsSeen = (reader: Reader, task: Task, epoch: Epoch): Checkpoint[] =>
  task.status.checkpoints.map((each) =>
    each.version === undefined && findEnd(reader, task, each) !== null
      ? { ...each, version: [epoch, 0] }
      : each,
  );

/** What has ended, in the order in which attempts saw it, so that a race always has one winner. */
export function listReplay(reader: Reader, task: Task): ReplayEntry[] {
  const { checkpoints } = task.status;
  const awaited = new Set(checkpoints.flatMap(({ kind, name }) => (kind === 'wait' ? name : [])));
  return checkpoints
    .flatMap((checkpoint) => {
      const { kind, name, version } = checkpoint;
      if (version === undefined || (kind === 'signal' && awaited.has(name))) return [];
      const end = findEnd(reader, task, checkpoint);
      return end === null ? [] : { kind, name, epoch: version[0], seq: version[1], end };
    })
    .sort((a, b) => a.epoch - b.epoch || a.seq - b.seq || a.end.at - b.end.at)
    .map(({ kind, name, end: { payload, error } }) => ({
      kind: kind === 'signal' ? 'wait' : kind,
      name,
      ...(payload !== undefined && { payload }),
      ...(error !== undefined && { error }),
    }));
}

/** Like `listResults`, for the children with this name. */
export function listChildResults(reader: Reader, task: Task, name: string, position: number[]) {
  const { checkpoints } = task.status;
  const id = checkpoints[findCheckpoint(checkpoints, 'children', name)]?.workflowId;
  return id === undefined
    ? []
    : resultsOf(reader, id, findChildren(reader, task.id, id), [], position);
}

/** The CheckpointViews (src/protocol) of a task. */
export function checkpointViews(reader: Reader, task: Task) {
  const toDate = (at: ClusterTime | undefined) =>
    at === undefined || at === FOREVER ? null : toWallTime(reader.state.clockSegments, at);
  return task.status.checkpoints.map((checkpoint) => {
    const { kind, name, at, until, workflowId = null, payload } = checkpoint;
    const end = findEnd(reader, task, checkpoint);
    return {
      kind,
      name,
      createdAt: toDate(at) as number,
      until: toDate(until),
      endedAt: toDate(end?.at),
      workflowId,
      error: end?.error ?? null,
      value: null,
      ...(payload !== undefined && { payload }),
    };
  });
}
