/* Turns the record of a finished task back into a pending task, for a retry (retry.ts). */

import { UNDO_REASON } from '../../../model/steps/undo.ts';
import { FIRST_PLACE, type LinkState, NO_RESULT, type Task } from '../../../model/task.ts';
import { withOptions } from '../../../model/tasks/spec.ts';
import { getTally, NO_LINK_STATE, withLinkState, workflowOf } from '../../../model/workflow.ts';
import { withCorrection } from '../../state/clock-corrections.ts';
import { removeHalt } from '../../state/queues/ordered-groups.ts';
import { dequeue } from '../../state/queues/waiting-tasks.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { readTexts } from '../../state/tasks/inputs-on-disk.ts';
import { findOwnHalt } from '../queues/ordered-groups.ts';
import { restoreHold } from '../steps/held-undos.ts';
import { dropHistory, reopenHistory } from '../steps/manual-retry.ts';
import { beginUndoing, setForced } from '../steps/undo.ts';
import { reopenArchive } from './archives.ts';
import { addTask } from './create.ts';
import { markRetried } from './purge.ts';
import {
  findMissingDependency,
  maySkipDependencies,
  onlyUndoes,
  passesKeyHolder,
  type StepChoices,
} from './retry-checks.ts';

/** A task that is only undone has no deadline, and waits for no dependency. */
const UNDOING = { undoReason: UNDO_REASON, inProgress: true, begunPlace: FIRST_PLACE };

/**
 * Makes a finished task pending again. Its workflow must be unfinished. Returns the cost in work
 * units. Those limit the work of one batch (end-tasks.ts). `changes` is added to the task's links.
 */
export function reopen(
  context: ApplyContext,
  finished: Task,
  changes: LinkState,
  choices: StepChoices,
): number {
  const { fresh, abortedSteps, cancelReason } = choices;
  const { state } = context;
  const { epoch, attempts, original, history, generation } = finished.status;
  const { links } = finished.own;
  // If the key's new holder waits for this very retry, the task runs without its unique key.
  const unique = passesKeyHolder(state, finished) ? null : finished.own.unique;
  const workflow = workflowOf(finished);
  // A task that has halted its ordered group returns to its old place. 0 means the end of the
  // group.
  const groupSeq = findOwnHalt(state, finished.id)?.groupSeq ?? 0;

  const skipsDependencies =
    (findMissingDependency(context, finished) !== null &&
      maySkipDependencies(context, finished, choices)) ||
    undefined;
  // A separate rollback counts until the failed work has run again.
  const leavesFailure =
    choices.leavesFailures || choices.isForUndo || onlyUndoes(finished, choices);

  removeHalt(state.queues, finished.id);
  markRetried(context, finished);
  reopenArchive(state, finished.id);
  state.graph.onRetried(finished);
  for (const log of finished.status.logs) state.attemptLogs.add(finished.id, log);
  if (workflow !== undefined) state.graph.openWorkflow(finished.id, workflow, getTally(finished));

  // A member of a workflow takes its unique key only when its dependencies are met.
  const lacksKey = (unique !== null && links?.parent !== undefined) || undefined;
  const hadNoVariables = skipsDependencies && links?.hadNoVariables;
  const keptState = { lacksKey, skipsDependencies, hadNoVariables };
  // Load the task's input and labels, and apply any correction of the cluster's date to its dates.
  const spec = withOptions(withCorrection(state, readTexts(state, finished)), {
    links: links && withLinkState(links, { ...NO_LINK_STATE, ...changes, ...keptState }),
    unique,
  });
  const status = {
    epoch,
    attempts,
    retriedAt: state.nowMs,
    original,
    history,
    generation,
    groupSeq,
    rolledBackBy: leavesFailure ? finished.status.rolledBackBy : null,
  };
  addTask(context, spec, {
    status: onlyUndoes(finished, choices) ? { ...status, ...UNDOING } : status,
    submitted: finished.submitted,
    previousState: finished.status.state,
  });

  const task = state.tasks.get(finished.id) as TaskEntry;
  state.maxRetriedSeq = task.queuedSeq;
  if (cancelReason !== undefined) {
    dequeue(state.queues, task);
    beginUndoing(context, task, 'cancelled', { ...NO_RESULT, error: cancelReason });
    return 1;
  }

  if (fresh) dropHistory(context, task);
  setForced(context, task, false);
  restoreHold(context, task);
  return reopenHistory(context, task, abortedSteps);
}
