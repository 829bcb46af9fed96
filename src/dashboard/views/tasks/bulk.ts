/*
 * Applies an action to many tasks, in two steps. `planAction` finds and counts the tasks. When the
 * user has confirmed that number, `plan.run` changes the tasks.
 *
 * A manager does the work: the plan is a dry run of a bulk route.
 */
import type { BulkProgress } from '../../../protocol/schemas/task-changes.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import type { ApiError } from '../../api.ts';
import type { Caller } from '../../rights.ts';
import { UnknownOutcome } from '../../write.ts';
import { type BulkRequest, canApply, narrow, RUN_NOW, type TaskAction } from './actions.ts';
import { type Filter, toApiQuery } from './filter.ts';

export interface BulkOptions {
  readonly action: TaskAction;
  /** The selected rows, or null for all tasks that match the filter. */
  readonly rows: readonly TaskView[] | null;
  readonly filter: Filter;
  readonly caller: Caller;
}

export type Progress = Pick<BulkProgress, 'changed' | 'rejectedCount' | 'rejected'>;

/** The tasks that an action will change. */
export interface Plan extends Pick<BulkProgress, 'total' | 'found'> {
  /** Rows that the action does not apply to, or that the token may not change. */
  readonly skipped: number;
  /** The tasks among `total` that the search has already refused, such as some child tasks. */
  readonly leftOut: Pick<Progress, 'rejectedCount' | 'rejected'>;
  /** Changes the tasks. Returns false if the signal has aborted the action before its end. */
  run(onProgress: (progress: Progress) => void): Promise<boolean>;
}

/** Finds the tasks, and changes nothing. Both this and `run` reject with ApiError. */
export async function planAction(
  options: BulkOptions,
  onFound: (found: number) => void,
  signal: AbortSignal,
): Promise<Plan> {
  const { action, rows, filter, caller } = options;
  // `ids` is undefined if the action applies to the whole filter instead of selected rows.
  const ids = rows?.filter((task) => canApply(action, caller, task)).map(({ id }) => id);
  const skipped = (rows?.length ?? 0) - (ids?.length ?? 0);

  // "Run now" must not select every pending task, and no single filter has both of its reasons.
  const parts = action === RUN_NOW ? narrow(action, filter) : [filter];
  const filters = ids === undefined ? parts.map(toBulkFilter) : [{ ids }];
  const changes: Change[] = [];
  for (const part of filters) {
    const earlier = sumProgress(changes).total;
    changes.push(await search(action, part, (found) => onFound(earlier + found), signal));
  }

  const run: Plan['run'] = async (onProgress) => {
    onProgress(sumProgress(changes));
    for (const change of changes) {
      while (change.last.cursor !== null && !signal.aborted) {
        const request = { filter: change.filter, dryRun: false, cursor: change.last.cursor };
        change.last = await action.callBulk(request, signal);
        onProgress(sumProgress(changes));
      }
    }
    return changes.every(({ last }) => last.cursor === null);
  };

  const { total, found, ...leftOut } = sumProgress(changes);
  return { total, found, skipped, leftOut, run };
}

/** A bulk change at the manager, with its latest response. */
interface Change {
  readonly filter: BulkRequest['filter'];
  last: BulkProgress;
}

/** Counts the tasks with a dry run. The real run continues from the last cursor of the dry run. */
async function search(
  action: TaskAction,
  filter: BulkRequest['filter'],
  onFound: (found: number) => void,
  signal: AbortSignal,
): Promise<Change> {
  const call = (cursor: string | null) =>
    action
      .callBulk({ filter, dryRun: true, ...(cursor && { cursor }) }, signal)
      .catch((error: ApiError) => {
        // A dry run changes nothing, whatever has become of it.
        throw error instanceof UnknownOutcome ? error.lastError : error;
      });

  let last = await call(null);
  while (last.isSearching && !signal.aborted) {
    onFound(last.total);
    last = await call(last.cursor);
  }
  return { filter, last };
}

function sumProgress(changes: readonly Change[]): Progress & Pick<Plan, 'total' | 'found'> {
  const found: Record<string, number> = {};
  const sum = { total: 0, changed: 0, rejectedCount: 0 };
  for (const { last } of changes) {
    for (const [name, count] of Object.entries(last.found))
      found[name] = (found[name] ?? 0) + count;
    sum.total += last.total;
    sum.changed += last.changed;
    sum.rejectedCount += last.rejectedCount;
  }
  return { ...sum, found, rejected: changes.flatMap(({ last }) => last.rejected) };
}

/** The API refuses an empty filter, so the default kind is spelled out. */
const toBulkFilter = (filter: Filter): BulkRequest['filter'] =>
  Object.keys(filter).length === 0
    ? { kind: 'job' }
    : { ...toApiQuery(filter), ...(filter.schedule && { schedule: filter.schedule }) };
