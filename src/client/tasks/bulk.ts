import { fromProblem, type QuorateError } from '../../protocol/errors.ts';
import type { BodyOf } from '../../protocol/http.ts';
import type { BulkRoute } from '../../protocol/routes/tasks.ts';
import type { Caller } from '../caller.ts';
import { copyRequest } from '../copy-request.ts';
import { toErrorCode } from '../errors.ts';
import type { ByHandler } from '../handler-types.ts';

/** Selects the tasks of a call such as `cancelTasks`: by the fields of a list, or by `ids`. */
export type BulkFilter<Name extends string = string> = ByHandler<
  BodyOf<'cancelTasks'>['filter'],
  Name
>;

/** The progress or result of `cancelTasks`, `retryTasks`, `updateTasks` or `deleteTasks`. */
export interface BulkResult {
  /** How many tasks were selected, including tasks that no longer matched when their turn came. */
  readonly total: number;
  /** How many were cancelled, retried, updated or deleted. A cancelled task may still be stopping. */
  readonly changed: number;
  /**
   * Only for `deleteTasks`, also in a dry run: how many members, children and further descendants go
   * with the selected tasks. Workflows, and tasks that are selected themselves, are not counted.
   */
  readonly descendants?: number;
  /** How many could not be changed, such as those of a full queue. */
  readonly rejectedCount: number;
  /** The first 100 of the tasks that could not be changed, with their errors. */
  readonly rejected: readonly { readonly id: string; readonly error: QuorateError }[];
  /**
   * Only after a `dryRun`, and only if there are any: the ids of all tasks that the call would
   * leave out. These tasks also count as rejected.
   */
  readonly leftOut?: readonly string[];
}

/** The leader changes only some tasks per request, so this repeats the call until none is left. */
export async function changeAll(
  caller: Caller,
  route: BulkRoute,
  given: BodyOf<BulkRoute>,
  onProgress?: (progress: BulkResult) => void,
): Promise<BulkResult> {
  const request = copyRequest(given);
  // The first call is a dry run that only selects the tasks. If it changed them and its response
  // was lost, the repeated call would select a different set of tasks.
  let body: typeof request = { ...request, dryRun: true };
  for (;;) {
    const response = await caller.request(route, { body });
    const { total, changed, descendants, rejectedCount, cursor, isSearching, leftOut } = response;
    const rejected = response.rejected.map(({ id, ...problem }) => ({
      id,
      error: fromProblem({ ...problem, code: toErrorCode(problem) }),
    }));
    const counts = { total, changed, ...(descendants !== undefined && { descendants }) };
    const result = { ...counts, rejectedCount, rejected };
    onProgress?.(result);

    if (request.dryRun && !isSearching) return { ...result, ...(leftOut && { leftOut }) };
    if (cursor === null) return result;
    // Only after the search does the cursor have the total, which a repeated call must report.
    body = { ...request, cursor, ...(response.isSearching && { dryRun: true }) };
  }
}
