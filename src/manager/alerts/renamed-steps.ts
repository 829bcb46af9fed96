import { inScope } from '../../model/access/scope.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import { findRenamedStepRun } from '../../model/steps/renamed-steps.ts';
import { pluralize } from '../../model/text/counts.ts';
import { must } from '../../model/util/invariant.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED_QUEUES = 3;

/** The queues with tasks that are postponed for a renamed step. A few are named, and the rest counted. */
export function computeMismatchAlerts(query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = MAX_NAMED_QUEUES } = query;
  const queues = [...state.histories.mismatched].filter(([name]) => inScope(scope, name));
  queues.sort(([a], [b]) => (a < b ? -1 : 1));

  const alerts = queues.slice(0, maxNamed).map(([name, tasks]) => {
    const task = must(tasks.values().next().value, 'the index has no empty set');
    const problem = findRenamedStepRun(task)?.errors[0]?.message;
    const text = `In queue ${name}, ${pluralize(tasks.size, 'task waits', 'tasks wait')} for a deploy, and will then continue. In task ${task.id}, ${problem}.`;
    return createAlert('stepMismatch', name, text, `tasks/${encodeURIComponent(task.id)}`);
  });

  const more = queues.length - alerts.length;
  if (more > 0) {
    const text = `Tasks wait for the repair of a renamed step in ${pluralize(more, 'more queue', 'more queues')}.`;
    alerts.push(createAlert('stepMismatch', null, text, 'tasks?state=pending'));
  }
  return alerts;
}
