import { nextDeadline } from '../state/deadlines.js';
import { findFinished } from '../state/finished.js';
import { idHash } from '../state/id-hash.js';
import { dueAt } from '../state/queue.js';
import type { Turn } from '../state/state.js';
import type { ClusterTime } from '../../model/time.js';
import type { Deadline, Outcome } from '../../model/command.js';
import {
  BLANK_TASK,
  type Task,
  type TaskSpec,
  TIME_OPTION_NAMES,
  TIME_OPTIONS,
} from '../../model/model.js';
import { sameSpec } from './spec.js';
import { addTask } from './tasks.js';
import { uniqueConflict } from './unique-keys.js';
import { specBytes } from '../state/sizes.js';
import { checkSpace } from '../state/usage.js';
import { fieldsOf } from '../codec/fields.js';

export function submit(turn: Turn, spec: TaskSpec): Outcome {
  const { state, index } = turn;
  const hash = idHash(spec.id);
  const known =
    state.tasks.get(spec.id, hash) ?? findFinished(state.finished, spec.id, turn.lookup);
  if (known !== null) {
    if (!sameSpec(known.spec, spec) && !sameButForDates(turn, known.spec, spec))
      return { code: 'taskConflict', taskId: spec.id };
    return {
      code: 'existing',
      taskId: spec.id,
      state: known.state,
      revision: known.submittedRevision,
    };
  }
  const missed =
    spec.startDeadline === 0 && spec.deadline === 0 ? null : missedDeadline(spec, state.nowMs);
  if (missed !== null) return { code: 'deadlinePassed', taskId: spec.id, deadline: missed };
  const full = checkSpace(state, specBytes(spec));
  // A rejected task must not cancel the one that it would replace.
  if (full !== null && spec.unique?.onConflict === 'replace') return full;
  const taken = uniqueConflict(turn, spec);
  if (taken !== null) return taken;
  if (full !== null) return full;
  addTask(turn, spec, null, hash);
  return { code: 'submitted', taskId: spec.id, state: 'pending', revision: index };
}

/**
 * Ignores dates if the cluster's date was ever corrected, because a repeated date may then be
 * another time of the cluster.
 */
function sameButForDates({ state }: Turn, known: TaskSpec, spec: TaskSpec): boolean {
  const alike = TIME_OPTION_NAMES.every((name) => (known[name] === 0) === (spec[name] === 0));
  return (
    state.stretches.length > 0 &&
    alike &&
    sameSpec(known, { ...spec, ...fieldsOf(TIME_OPTIONS, known) })
  );
}

/** The deadline that a new task would miss even if it started at once, or null. */
function missedDeadline(spec: TaskSpec, nowMs: ClusterTime): Deadline | null {
  const task: Task = { ...BLANK_TASK, spec, submittedAt: nowMs };
  const next = nextDeadline(task);
  return next !== null && next.at <= Math.max(nowMs, dueAt(task)) ? next.deadline : null;
}
