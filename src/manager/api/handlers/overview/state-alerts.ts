import { listTrouble } from '../../../../cluster/queries/trouble.js';
import type { ClusterState } from '../../../../cluster/state/state.js';
import type { Schedule } from '../../../../model/schedule.js';
import { canSee, type Scope } from '../../../../model/scope.js';
import type { Overview } from '../../../../protocol/schemas/overview.js';

const MAX_NAMED_SCHEDULES = 3;

type Alert = Overview['alerts'][number];

/** Degraded nodes, stuck tasks and failing schedules. A few of each are named, the rest counted. */
export function computeStateAlerts(state: ClusterState, scope: Scope): Alert[] {
  const trouble = listTrouble(state, scope).map(({ kind, id, text }): Alert => {
    const page = id === null ? null : `${kind}s/${encodeURIComponent(id)}`;
    return kind === 'node'
      ? { level: 'bad', text, about: page ?? 'nodes?text=degraded' }
      : { level: 'warn', text, about: page };
  });
  return [...trouble, ...computeScheduleAlerts(state, scope)];
}

function computeScheduleAlerts({ schedules }: ClusterState, scope: Scope): Alert[] {
  const failing = [...schedules.failing].filter(({ task }) => canSee(scope, task));
  if (failing.length > MAX_NAMED_SCHEDULES) {
    const text = `${failing.length.toLocaleString('en')} schedules are failing.`;
    return [{ level: 'bad', text, about: 'schedules?failing=true' }];
  }
  return failing
    .sort((a, b) => (a.id < b.id ? -1 : 1))
    .map((schedule) => ({
      level: 'bad',
      text: `Schedule ${schedule.id} is failing: ${describeRuns(schedule)}.`,
      about: `schedules/${encodeURIComponent(schedule.id)}`,
    }));
}

function describeRuns({ recentOutcomes: outcomes }: Schedule): string {
  const failed = outcomes.length - 1 - outcomes.findLastIndex((outcome) => outcome !== 'failed');
  if (failed === 0) return 'its latest due times had no successful run';
  return failed === 1 ? 'its last run failed' : `its last ${failed} runs failed`;
}
