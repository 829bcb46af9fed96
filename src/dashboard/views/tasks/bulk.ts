/*
 * Applies an action to many tasks, in two steps. `planAction` finds and counts the tasks. When the
 * user has confirmed that number, `plan.run` changes the tasks.
 *
 * For Retry and Cancel, a manager does the work: the plan is a dry run of a bulk route. "Run now"
 * has no such route, so the browser collects the ids and sends one request for each task.
 */
import type { BulkProgress, TaskView } from '../../../protocol/schemas/tasks.js';
import { type ApiError, isTransient } from '../../api.js';
import type { Caller } from '../../rights.js';
import { UnknownOutcome } from '../../write.js';
import { type BulkRequest, canApply, narrow, runNow, type TaskAction } from './actions.js';
import { type Filter, toApiQuery } from './filter.js';
import { scanTasks } from './search.js';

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
  /** Whether more tasks may match than one action can change. */
  readonly isPartial: boolean;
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
  const { callBulk } = action;
  // `ids` is undefined if the action applies to the whole filter instead of selected rows.
  const ids = rows?.filter((task) => canApply(action, caller, task)).map(({ id }) => id);
  const skipped = (rows?.length ?? 0) - (ids?.length ?? 0);
  if (callBulk === null) {
    const foundIds = ids ?? (await findIds(options, onFound, signal));
    return planRunNow(foundIds, skipped, signal);
  }

  const request = { filter: ids === undefined ? toBulkFilter(filter) : { ids } };
  return planOnManager(callBulk, request, skipped, onFound, signal);
}

/** Counts the tasks with a dry run. The real run continues from the last cursor of the dry run. */
async function planOnManager(
  callBulk: NonNullable<TaskAction['callBulk']>,
  request: Pick<BulkRequest, 'filter'>,
  skipped: number,
  onFound: (found: number) => void,
  signal: AbortSignal,
): Promise<Plan> {
  const call = (cursor: string | null, { dryRun }: { readonly dryRun: boolean }) =>
    callBulk({ ...request, dryRun, ...(cursor && { cursor }) }, signal).catch((error: ApiError) => {
      // A dry run changes nothing, whatever has become of it.
      throw dryRun && error instanceof UnknownOutcome ? error.lastError : error;
    });

  let last = await call(null, { dryRun: true });
  while (last.isSearching && !signal.aborted) {
    onFound(last.total);
    last = await call(last.cursor, { dryRun: true });
  }

  const run: Plan['run'] = async (onProgress) => {
    onProgress(last);
    while (last.cursor !== null && !signal.aborted) {
      last = await call(last.cursor, { dryRun: false });
      onProgress(last);
    }
    return last.cursor === null;
  };

  return { total: last.total, found: last.found, skipped, leftOut: last, isPartial: false, run };
}

/** The API refuses an empty filter, so the default kind is spelled out. */
const toBulkFilter = (filter: Filter): BulkRequest['filter'] =>
  Object.keys(filter).length === 0
    ? { kind: 'job' }
    : { ...toApiQuery(filter), ...(filter.schedule && { schedule: filter.schedule }) };

/** The most tasks that the browser changes one by one. */
const MAX_IDS = 100_000;
/** Browsers have six connections to a host, and the rest of the page needs some. */
const MAX_CONCURRENT_REQUESTS = 3;
/** Further errors are only counted. */
const MAX_ERRORS_KEPT = 20;

async function findIds(
  { action, filter, caller }: BulkOptions,
  onFound: (found: number) => void,
  signal: AbortSignal,
): Promise<string[]> {
  const ids = new Set<string>();
  const getPaging = () => ({ order: 'oldest' as const, limit: 1000 });
  for (const part of narrow(action, filter)) {
    for await (const { tasks } of scanTasks(part, getPaging, signal)) {
      for (const task of tasks) {
        if (canApply(action, caller, task)) ids.add(task.id);
        if (ids.size === MAX_IDS) return [...ids];
      }
      onFound(ids.size);
    }
  }
  return [...ids];
}

/** Whether every further call would get this error too. */
const isFatal = (error: ApiError): boolean =>
  isTransient(error) || error.code === 'tokenMissing' || error.code === 'tokenInvalid';

function addRejection(progress: Progress, id: string, { code, message }: ApiError): void {
  if (progress.rejectedCount < MAX_ERRORS_KEPT)
    progress.rejected.push({ id, code, detail: message });
  progress.rejectedCount++;
}

function planRunNow(ids: readonly string[], skipped: number, signal: AbortSignal): Plan {
  const total = ids.length;
  const run: Plan['run'] = async (onProgress) => {
    const progress: Progress = { changed: 0, rejectedCount: 0, rejected: [] };
    const remaining = ids.values();
    const fatalErrors: ApiError[] = [];

    // Several of these loops run at once. They share the iterator, so each id is taken only once.
    const work = async (): Promise<void> => {
      for (const id of remaining) {
        if (signal.aborted || fatalErrors.length > 0) return;
        try {
          await runNow(id, signal);
          progress.changed++;
        } catch (thrown) {
          const error = thrown as ApiError;
          if (isFatal(error)) fatalErrors.push(error);
          else addRejection(progress, id, error);
        }
        onProgress(progress);
      }
    };

    await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, work));
    // The report must mention an unknown outcome, even if another call has failed before it.
    const fatal = fatalErrors.find((error) => error instanceof UnknownOutcome) ?? fatalErrors[0];
    if (fatal !== undefined) throw fatal;
    return progress.changed + progress.rejectedCount === total;
  };

  const leftOut = { rejectedCount: 0, rejected: [] };
  return { total, found: { pending: total }, skipped, leftOut, isPartial: total === MAX_IDS, run };
}
