/*
 * The rule for the copy of a task, which `rerun` and the dashboard's "Edit and run again" submit.
 *
 * The copy keeps its unique key with `onConflict: 'reject'`. Otherwise it could run beside a newer
 * task with the same key, although users rely on a key to prevent that. A key with a `ttl` is left
 * out, because the finished task still holds that key.
 */

import { lacking, type Rows } from '../options/option.ts';
import { ROWS_BY_RUN_TYPE } from '../options/run.ts';
import { REQUEST_ROWS } from '../options/task.ts';
import type { Run, TaskSpecOptions, Unique } from '../task.ts';
import { DUE_TIME_HEADER, findDueTime } from './due-time.ts';

type Options = Record<string, unknown>;
type TaskView = Pick<TaskSpecOptions, 'labels' | 'unique' | 'headers'> & {
  readonly id: string;
  readonly scheduleId?: string;
};

/** The options of a copy, as a request gives them. The copy has no dates and no delay. */
export function copyOptions(task: TaskView): Options & { readonly unique?: Pick<Unique, 'key'> } {
  // The copy is not a run of the schedule, so it does not get the schedule's label.
  const labels = { ...task.labels };
  if (task.scheduleId !== undefined) delete labels['schedule'];
  const headers = { ...task.headers };
  const dueAt = findDueTime(task.id, task.scheduleId ?? '');
  if (dueAt !== null) headers[DUE_TIME_HEADER] = dueAt;

  const unique = copyUnique(task.unique);
  return pickOptions(lacking(REQUEST_ROWS, 'time'), { ...task, labels, headers, unique, delay: 0 });
}

/** The options in the `run` of a copied program or container, such as `env`. */
export const copyRunOptions = (run: Exclude<Run, { readonly type: 'handler' }>): Options =>
  pickOptions(ROWS_BY_RUN_TYPE[run.type], run);

/**
 * A copy keeps its key, so that it does not run beside another task with that key. But a conflict
 * must always be an error: `ignore` would drop the copy, and `replace` or `coalesce` would cancel a
 * newer task in favour of old input. A key with a `ttl` is left out, because the original task
 * still holds that key after its end, in order to keep out just such a duplicate.
 */
function copyUnique(unique: Unique | null): Pick<Unique, 'key'> | null {
  return unique === null || unique.ttl > 0 ? null : { key: unique.key };
}

/** An option at its default is left out, unless a queue could then replace it with another default. */
function pickOptions(rows: Rows, view: object): Options {
  const options: Options = {};
  for (const [name, value] of Object.entries(view)) {
    const row = rows[name];
    if (row === undefined) continue;

    const isDefault = JSON.stringify(value) === JSON.stringify(row.default);
    if (!isDefault || row.traits.includes('queueDefault')) options[name] = value;
  }
  return options;
}
