import { canSee, inScope } from '../../model/access/scope.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import { CLEANUP_SKIPPED, findRenamedStepRun } from '../../model/steps/renamed-steps.ts';
import type { Task } from '../../model/task.ts';
import { pluralize } from '../../model/text/counts.ts';
import { formatDuration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import { must } from '../../model/util/invariant.ts';
import type { StepTroubles } from '../shared/step-troubles.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED = 3;
/** A deadlock looks like a slow step, so most slow steps should have ended by this time. */
const MIN_HELD_MS = 300_000;

const linkToTask = ({ id }: Task): string => `tasks/${encodeURIComponent(id)}`;

/**
 * The queues with tasks that are postponed for a renamed step, or that have just ended without their
 * cleanup because of one. A few are named, and the rest counted.
 */
export function computeMismatchAlerts(troubles: StepTroubles, query: AlertQuery): Alert[] {
  const { state, scope, nowMs, maxNamed = MAX_NAMED } = query;
  const { mismatched } = state.histories;
  const withSkips = troubles.listQueuesWithSkips(nowMs);
  const queues = [...withSkips.union(mismatched)].filter((name) => inScope(scope, name)).sort();

  const alerts = queues.slice(0, maxNamed).map((name) => {
    const tasks = mismatched.get(name);
    const skips = withSkips.has(name) ? [describeSkips(name)] : [];
    if (tasks === undefined) {
      const about = `tasks?${new URLSearchParams({ queue: name, text: CLEANUP_SKIPPED })}`;
      return createAlert('stepMismatch', name, describeSkips(name), about);
    }

    const task = must(tasks.values().next().value, 'the index has no empty set');
    const problem = findRenamedStepRun(task)?.errors[0]?.message;
    const waiting = `In queue ${name}, ${pluralize(tasks.size, 'task waits', 'tasks wait')} for a deploy, and will then continue. In task ${task.id}, ${problem}.`;
    return createAlert('stepMismatch', name, [waiting, ...skips].join(' '), linkToTask(task));
  });

  const more = queues.length - alerts.length;
  if (more > 0) {
    const text = `Tasks have met a renamed step in ${pluralize(more, 'more queue', 'more queues')}.`;
    alerts.push(createAlert('stepMismatch', null, text, 'tasks?state=pending'));
  }
  return alerts;
}

const describeSkips = (queue: string): string =>
  `In the last hour, a renamed step has kept tasks of queue ${queue} from running their catch and finally blocks after a cancel or deadline. List them with: ${shell`quorate tasks --queue ${queue} --text ${CLEANUP_SKIPPED}`}`;

/** The running tasks in which one step has long waited for another, because one of them runs alone. */
export function computeHeldStepAlerts({ heldSteps }: StepTroubles, query: AlertQuery): Alert[] {
  const { state, scope, nowMs, maxNamed = MAX_NAMED } = query;
  const alerts = heldSteps.values().flatMap(({ taskId, length, warning, at }) => {
    const task = state.tasks.get(taskId);
    const isUnchanged = task?.status.state === 'running' && task.status.history?.length === length;
    if (!isUnchanged || nowMs - at < MIN_HELD_MS || !canSee(scope, task)) return [];

    const text = `Task ${taskId} has made no progress for ${formatDuration(nowMs - at)}. Its ${warning}.`;
    return [createAlert('taskStuck', taskId, text, linkToTask(task))];
  });
  return alerts.take(maxNamed).toArray();
}
