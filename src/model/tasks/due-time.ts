/*
 * The due time of a scheduled run is a part of its id, as in `nightly:2027-03-28T01:00:00Z`, so runs
 * of every release have it. A copy has another id, and keeps the due time in a header.
 */

import type { TaskHeaders } from '../task.ts';

export const DUE_TIME_HEADER = 'quorate-scheduled-at';

/** If the id of a run is taken, the run gets a suffix such as `.2`. */
const DUE_TIME = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d{3})?Z)(?:\.\d+)?$/;

/** As ISO 8601 text. Null for a run that was started by hand, and for any other task. */
export function findDueTime(id: string, scheduleId: string, headers?: TaskHeaders): string | null {
  const text = scheduleId === '' ? headers?.[DUE_TIME_HEADER] : id.slice(scheduleId.length + 1);
  return text === undefined ? null : (DUE_TIME.exec(text)?.[1] ?? null);
}
