/*
 * Failures are kept until somebody retries them, but successes expire. So by the time of a retry,
 * the dependency of a failed task may be gone. The task has run, so that dependency was met, and the
 * retry *skips* the dependencies, unless one of them may have been retried with another outcome.
 * What remains is that the task must not miss a result in silence:
 *
 * - A handler fails with `resultPurged` if it asks for the results.
 * - A program gets a results file that does not exist.
 * - A program cannot notice a missing variable such as QUORATE_RESULT_BUILD. So it may only run if
 *   it had no such variables, which is noted when the program fails.
 */

import type { TaskId } from '../../../model/ids.ts';
import { type AttemptResult, NO_RESULT, type Task } from '../../../model/task.ts';
import { hasRule } from '../../../model/versions.ts';
import {
  conditionOf,
  dependencyId,
  getEnding,
  isMet,
  isOutside,
  needsFailure,
  wantsResult,
  workflowOf,
} from '../../../model/workflow.ts';
import { findTaskOrRemains, type Reader } from '../../queries/workflows/workflows.ts';
import type { ApplyContext, TaskEntry } from '../../state/state.ts';
import { changeLinks } from '../../state/tasks/change.ts';

/** Each dependency may have to be read from disk. */
const MAX_CHECKED_DEPENDENCIES = 16;

/** Whether this finished task can run again although one of its dependencies is gone. */
export function mayRunWithoutDependencies(reader: Reader, task: Task): boolean {
  const { state } = reader;
  const { dependsOn = [], hadNoVariables = false } = task.own.links ?? {};
  // The task would no longer wait for a dependency that is being retried.
  const hasOpenDependency = dependsOn.some((each) => state.tasks.has(dependencyId(each)));
  const missesNoVariable =
    hadNoVariables || (getEnding(task).hasRun && listVariableSources(task).length === 0);

  return (
    hasRule(state, 'retriesWithoutDependencies') &&
    !hasOpenDependency &&
    missesNoVariable &&
    areConditionsStillMet(reader, task)
  );
}

/**
 * A failed refund must not run once its shipment has been retried with success. That success expires,
 * so a failure counts only for as long as it is stored.
 */
function areConditionsStillMet(reader: Reader, task: Task): boolean {
  let [awaitsFailure, hasFailure] = [false, false];
  for (const each of task.own.links?.dependsOn ?? []) {
    const on = conditionOf(each);
    const dependency = findDependency(reader, task, dependencyId(each));
    const holds = dependency === null ? !needsFailure(on) : isMet(on, getEnding(dependency));

    if (needsFailure(on)) {
      awaitsFailure = true;
      hasFailure ||= holds;
    } else if (!holds) return false;
  }
  return hasFailure || !awaitsFailure;
}

/** Null if it is gone. A task that was submitted later has only reused the dependency's id. */
export function findDependency(reader: Reader, task: Task, id: TaskId): Task | null {
  const found = findTaskOrRemains(reader, id);
  return found !== null && found.submitted.revision <= task.submitted.revision ? found : null;
}

/** Called just before a task finishes without success. */
export function noteResultVariables(context: ApplyContext, task: TaskEntry): void {
  const { links } = task.own;
  if (links === null || links.dependsOn.length === 0) return;
  if (!hasRule(context.state, 'retriesWithoutDependencies') || !getEnding(task).hasRun) return;

  // A workflow keeps its members for as long as it can be retried.
  const ids = listVariableSources(task);
  if (ids.length > MAX_CHECKED_DEPENDENCIES || !ids.some((id) => isOutside(id, links.parent)))
    return;

  const givesNoVariable = (id: TaskId): boolean => {
    const dependency = findDependency(context, task, id);
    if (dependency === null) return false;
    const { payload, value }: AttemptResult = dependency.status.result ?? NO_RESULT;
    return dependency.options.kind === 'workflow' || (payload === undefined && value === null);
  };
  if (ids.every(givesNoVariable)) changeLinks(context, task, { hadNoVariables: true });
}

/** The dependencies whose values this task, or the elements of this array, get as variables. */
function listVariableSources(task: Task): TaskId[] {
  const { type } = workflowOf(task)?.template?.run ?? task.run;
  if (type === 'handler' || type === 'workflow') return [];
  return task.own.links?.dependsOn.filter(wantsResult).map(dependencyId) ?? [];
}
