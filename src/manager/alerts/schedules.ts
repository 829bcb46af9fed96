import { canSee } from '../../model/access/scope.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import type { Schedule } from '../../model/schedule.ts';
import type { AlertQuery } from './sources.ts';

const MAX_NAMED_SCHEDULES = 3;

/** The failing schedules: by name if they are few, and otherwise their number. */
export function computeScheduleAlerts(query: AlertQuery): Alert[] {
  const { state, scope, maxNamed = MAX_NAMED_SCHEDULES } = query;
  const failing = [...state.schedules.failing].filter(({ task }) => canSee(scope, task));
  if (failing.length > maxNamed) {
    const text = `${failing.length.toLocaleString('en')} schedules are failing.`;
    return [createAlert('scheduleFailing', null, text, 'schedules?failing=true')];
  }
  return failing
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .map((schedule) =>
      createAlert(
        'scheduleFailing',
        schedule.id,
        `Schedule ${schedule.id} is failing: ${describeRuns(schedule)}.`,
        `schedules/${encodeURIComponent(schedule.id)}`,
      ),
    );
}

function describeRuns({ recentOutcomes: outcomes }: Schedule): string {
  // Count the failures in a row at the end of the list, where the newest outcomes are.
  const failed = outcomes.length - 1 - outcomes.findLastIndex((outcome) => outcome !== 'failed');
  if (failed === 0) return 'no run succeeded the last few times that it was due';
  return failed === 1 ? 'its last run failed' : `its last ${failed} runs failed`;
}
