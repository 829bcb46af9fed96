/*
 * The state stores cluster times, which never run backwards. The API shows dates instead, so this
 * file converts the times in its views (docs/decisions/cluster.md#two-clocks).
 */

import { type ClockSegment, toOptionDate, toWallTime } from '../../model/dates.ts';
import {
  ATTEMPT_TIMES,
  type Attempt,
  TASK_TIMES,
  TIME_OPTION_NAMES,
  type TimeOption,
} from '../../model/task.ts';
import type { TimeField } from '../../model/time.ts';
import type { NodeSnapshot, TaskSnapshot } from './views.ts';

/** Does not compile unless `fields` has every time of the view. */
const timeFields = <View>(fields: Record<TimeField<View>, unknown>) =>
  Object.keys(fields) as TimeField<View>[];

const TASK_FIELDS = timeFields<Omit<TaskSnapshot, TimeOption>>({ ...TASK_TIMES, submittedAt: 0 });
const ATTEMPT_FIELDS = timeFields<Attempt>(ATTEMPT_TIMES);
const NODE_FIELDS = timeFields<NodeSnapshot>({ registeredAt: 0, updatedAt: 0, drainDeadline: 0 });

/** Converts the times of a view to dates, in place, and returns it. */
export function taskWithDates<View extends TaskSnapshot>(
  view: View,
  clockSegments: readonly ClockSegment[],
): View {
  // `correctedMs` says which corrections of the date the task's options already include. It is
  // needed for their conversion, and is not shown. Without clock segments, cluster times are dates.
  const { correctedMs = 0 } = view;
  if (correctedMs !== 0) delete view.correctedMs;
  if (clockSegments.length === 0) return view;

  const times: Record<TimeOption, number> = view;
  for (const name of TIME_OPTION_NAMES) {
    if (times[name] !== 0) times[name] = toOptionDate(clockSegments, times[name], correctedMs);
  }
  convertToDates(view, TASK_FIELDS, clockSegments);

  // The view shares its attempts with the state, which a read must not change.
  view.attempts = view.attempts.map((attempt) => ({ ...attempt }));
  for (const attempt of view.attempts) convertToDates(attempt, ATTEMPT_FIELDS, clockSegments);
  return view;
}

export function nodeWithDates<View extends NodeSnapshot>(
  view: View,
  clockSegments: readonly ClockSegment[],
): View {
  if (clockSegments.length > 0) convertToDates(view, NODE_FIELDS, clockSegments);
  return view;
}

/** 0 and null mean that there is no time. */
function convertToDates<Name extends string>(
  view: { [name in Name]: number | null },
  names: readonly Name[],
  clockSegments: readonly ClockSegment[],
): void {
  for (const name of names) {
    const timeMs = view[name];
    if (timeMs !== null && timeMs !== 0) view[name] = toWallTime(clockSegments, timeMs);
  }
}
