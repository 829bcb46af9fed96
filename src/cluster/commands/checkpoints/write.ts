import {
  type Checkpoint,
  type CheckpointWrite,
  findCheckpoint,
  MAX_CHECKPOINT_BYTES,
  MAX_CHECKPOINTS,
  MAX_EXPANDED_BYTES,
} from '../../../model/steps/checkpoints.js';
import type { CheckpointRefusal, CommandOf, Outcome } from '../../../model/command.js';
import { findTask } from '../../queries/views.js';
import { changeTask } from '../../state/change-task.js';
import type { ApplyContext, TaskEntry } from '../../state/state.js';
import { mayOverdraw } from '../../state/usage.js';
import { markInProgress, resume } from '../tasks.js';

const expandedBytes = ({ payload, bytes }: Checkpoint): number =>
  typeof payload === 'object' ? payload.length : bytes;

/** Adds a checkpoint, or replaces the one at `index`. Returns why it does not fit, or null. */
export function putCheckpoint(
  context: ApplyContext,
  task: TaskEntry,
  fields: Omit<Checkpoint, 'at' | 'bytes'>,
  index = -1,
): CheckpointRefusal | null {
  const { state } = context;
  const { name, payload = '' } = fields;
  const bytes = Buffer.byteLength(name + (typeof payload === 'string' ? payload : payload.data));
  const added = { ...fields, at: state.nowMs, bytes };
  const before = task.status.checkpoints;
  const checkpoints = index < 0 ? [...before, added] : before.with(index, added);
  const total = checkpoints.reduce((sum, each) => sum + each.bytes, 0);
  if (checkpoints.length > MAX_CHECKPOINTS || total > MAX_CHECKPOINT_BYTES) return 'tooLarge';
  const expanded = checkpoints.reduce((sum, each) => sum + expandedBytes(each), 0);
  if (expanded > MAX_EXPANDED_BYTES) return 'tooLarge';
  if (!mayOverdraw(state, bytes - (before[index]?.bytes ?? 0))) return 'stateFull';
  changeTask(context, task, { checkpoints });
  return null;
}

/** A write of the task's current attempt. A repeat changes nothing. */
export function writeCheckpoint(
  context: ApplyContext,
  task: TaskEntry,
  { kind, name, payload, seq }: CheckpointWrite,
): CheckpointRefusal | null {
  markInProgress(context, task);
  const { checkpoints, epoch } = task.status;
  const index = findCheckpoint(checkpoints, kind, name);
  if (kind !== 'value' && index >= 0) return null;
  const [lastEpoch, lastSeq] = checkpoints[index]?.version ?? [0, 0];
  if (lastEpoch === epoch && lastSeq >= seq) return null;
  return putCheckpoint(context, task, { kind, name, payload, version: [epoch, seq] }, index);
}

/** Keeps the first signal with this name, and resumes the task if it waits for it. */
export function signal(
  context: ApplyContext,
  { taskId, name, payload }: CommandOf<'signal'>,
): Outcome {
  const { state, lookup, index: revision } = context;
  const found = findTask(state, taskId, lookup);
  if (found === null) return { code: 'taskNotFound', taskId };
  const { checkpoints } = found.status;
  if (findCheckpoint(checkpoints, 'signal', name) >= 0) return { code: 'ok', revision };
  if (found.run.type !== 'handler') return { code: 'signalRejected', taskId, reason: 'noHandler' };
  const task = state.tasks.get(taskId);
  if (task === undefined) return { code: 'taskFinished', taskId, state: found.status.state };
  const refusal = putCheckpoint(context, task, { kind: 'signal', name, payload });
  if (refusal !== null) return { code: 'signalRejected', taskId, reason: refusal };
  state.recorder.recordTask(task);
  resume(context, task, findCheckpoint(checkpoints, 'wait', name));
  return { code: 'ok', revision };
}
