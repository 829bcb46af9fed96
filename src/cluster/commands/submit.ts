import { nextDeadline } from '../state/deadlines.js';
import { findFinished } from '../state/finished.js';
import { idHash } from '../state/id-hash.js';
import { dueAt } from '../state/queue.js';
import type { ApplyContext } from '../state/state.js';
import type { ClusterTime } from '../../model/time.js';
import type { Deadline, Outcome } from '../../model/command.js';
import {
  BLANK_TASK,
  type Task,
  type TaskSpec,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
} from '../../model/model.js';
import { checkQueueSpace } from '../state/queue-table.js';
import { queueOf } from '../../model/queue.js';
import { sameSpec } from './spec.js';
import { addTask, cancel } from './tasks.js';
import { unreachable } from '../../model/invariant.js';
import { specBytes } from '../state/sizes.js';
import { scopedKey } from '../state/unique-keys.js';
import { checkSpace } from '../state/usage.js';
import { pickFields } from '../codec/fields.js';

export function submit(context: ApplyContext, spec: TaskSpec): Outcome {
  const { state, index } = context;
  const hash = idHash(spec.id);
  const existing =
    state.tasks.get(spec.id, hash) ?? findFinished(state.finished, spec.id, context.lookup);
  if (existing !== null) {
    if (!sameSpec(existing.spec, spec) && !sameIgnoringDates(context, existing.spec, spec))
      return { code: 'taskConflict', taskId: spec.id };
    return {
      code: 'existing',
      taskId: spec.id,
      state: existing.state,
      revision: existing.submittedRevision,
    };
  }
  const missed =
    spec.startDeadline === 0 && spec.deadline === 0 ? null : missedDeadline(spec, state.nowMs);
  if (missed !== null) return { code: 'deadlineExceeded', taskId: spec.id, deadline: missed };
  const spaceError =
    checkSpace(state, specBytes(spec)) ?? checkQueueSpace(state.queues, queueOf(spec));
  // A rejected task must not cancel the one that it would replace.
  if (spaceError !== null && spec.unique?.onConflict === 'replace') return spaceError;
  const conflict = uniqueConflict(context, spec);
  if (conflict !== null) return conflict;
  if (spaceError !== null) return spaceError;
  addTask(context, spec, null, hash);
  return { code: 'submitted', taskId: spec.id, state: 'pending', revision: index };
}

/** Ignores dates after a clock correction: the same date may then be another cluster time. */
function sameIgnoringDates({ state }: ApplyContext, existing: TaskSpec, spec: TaskSpec): boolean {
  const alike = TIME_OPTION_NAMES.every((name) => (existing[name] === 0) === (spec[name] === 0));
  return (
    state.clockSegments.length > 0 &&
    alike &&
    sameSpec(existing, { ...spec, ...pickFields(TIME_OPTIONS, existing) })
  );
}

/** The deadline that a new task would miss even if it started at once, or null. */
function missedDeadline(spec: TaskSpec, nowMs: ClusterTime): Deadline | null {
  const task: Task = { ...BLANK_TASK, spec, submittedAt: nowMs };
  const next = nextDeadline(task);
  return next !== null && next.at <= Math.max(nowMs, dueAt(task)) ? next.deadline : null;
}

/** The outcome of a unique key conflict, or null if the task may take or await the key. */
function uniqueConflict(context: ApplyContext, { id, unique, run }: TaskSpec): Outcome | null {
  const { state } = context;
  if (unique === null) return null;
  const { key, onConflict } = unique;
  const scoped = scopedKey(run.type, key);
  const holder = state.uniqueKeys.getHolder(scoped, state.nowMs);
  if (holder === null) return null;
  const taskId = state.uniqueKeys.getWaiter(scoped) ?? holder.taskId;
  switch (onConflict) {
    case 'reject':
      return { code: 'uniqueConflict', taskId: id, key, holder: taskId };
    case 'ignore': {
      const existing = holder.retained ?? state.tasks.get(taskId);
      return existing === undefined
        ? null
        : { code: 'existing', taskId, state: existing.state, revision: existing.submittedRevision };
    }
    case 'replace':
      if (holder.retained === null)
        cancel(context, taskId, `replaced by task ${id}, which has the same unique key`);
      return null;
    default:
      return unreachable(onConflict);
  }
}
