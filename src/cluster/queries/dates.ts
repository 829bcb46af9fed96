import { toWallTime, type ClockSegment } from '../../model/dates.js';
import type { NodeView, TaskView } from './views.js';
import { type Attempt, ATTEMPT_TIMES, TASK_TIMES, TIME_OPTIONS } from '../../model/model.js';
import type { TimeField } from '../../model/time.js';

/** Does not compile unless `fields` has every time of the view. */
const timeFields = <View>(fields: Record<TimeField<View>, unknown>) =>
  Object.keys(fields) as TimeField<View>[];

const TASK_FIELDS = timeFields<TaskView>({ ...TIME_OPTIONS, ...TASK_TIMES, submittedAt: 0 });
const ATTEMPT_FIELDS = timeFields<Attempt>(ATTEMPT_TIMES);
const NODE_FIELDS = timeFields<NodeView>({ registeredAt: 0, updatedAt: 0 });

/** Converts the times of a view to dates, in place, and returns it. */
export function taskWithDates<View extends TaskView>(
  view: View,
  stretches: readonly ClockSegment[],
): View {
  if (stretches.length === 0) return view;
  readDates(view, TASK_FIELDS, stretches);
  for (const attempt of view.attempts) readDates(attempt, ATTEMPT_FIELDS, stretches);
  return view;
}

export function nodeWithDates<View extends NodeView>(
  view: View,
  stretches: readonly ClockSegment[],
): View {
  if (stretches.length > 0) readDates(view, NODE_FIELDS, stretches);
  return view;
}

/** 0 and null mean that there is no time. */
function readDates<Name extends string>(
  view: { [name in Name]: number | null },
  names: readonly Name[],
  stretches: readonly ClockSegment[],
): void {
  for (const name of names) {
    const timeMs = view[name];
    if (timeMs !== null && timeMs !== 0) view[name] = toWallTime(stretches, timeMs);
  }
}
