import type { TaskView } from '../../../protocol/schemas/tasks.js';
import { type ApiError, callWithRetries, isTransient } from '../../api.js';
import { canApply, narrow, type TaskAction } from './actions.js';
import type { Filter } from './filter.js';
import { scanTasks } from './search.js';
import type { Caller } from '../../rights.js';

/** The most tasks of one bulk action. */
export const MAX_TARGETS = 100_000;
/** Browsers have six connections to a host, and the rest of the page needs some. */
const MAX_CONCURRENT_REQUESTS = 3;
/** Further errors are only counted. */
const MAX_ERRORS_KEPT = 20;

/** What is kept of a task. Inputs and results can be large. */
export interface Target {
  readonly id: string;
  /** Its state, or what makes it special. */
  readonly kind: TaskView['state'] | 'workflow' | 'instance';
  /** Tasks with the same value are changed one by one, because their queue may be `ordered`. */
  readonly sequence: string;
  readonly submittedRevision: number;
}

export const toTarget = (task: TaskView): Target => ({
  id: task.id,
  kind: task.kind === 'job' ? task.state : task.kind,
  sequence: task.group === '' ? task.id : `${task.queue}/${task.group}`,
  submittedRevision: task.submittedRevision,
});

export interface Plan {
  /** Oldest first. */
  readonly targets: readonly Target[];
  /** Tasks that the action does not apply to, or that the token may not change. */
  readonly skipped: number;
}

/**
 * Finds the matches of a filter before any is changed, or a task that fails again could be found
 * again and again. Rejects with ApiError.
 */
export async function findTargets(
  { action, filter, caller }: { action: TaskAction; filter: Filter; caller: Caller },
  onProgress: (found: number) => void,
  signal: AbortSignal,
): Promise<Plan> {
  const found = new Map<string, Target>();
  let skipped = 0;
  for (const part of narrow(action, filter))
    for await (const { tasks } of scanTasks(part, { order: 'oldest', limit: 1000 }, signal)) {
      for (const task of tasks) {
        if (canApply(action, caller, task)) found.set(task.id, toTarget(task));
        else skipped++;
        if (found.size === MAX_TARGETS) return { targets: [...found.values()], skipped };
      }
      onProgress(found.size);
    }
  return { targets: [...found.values()], skipped };
}

export interface Progress {
  done: number;
  failed: number;
  /** The first failures. */
  readonly errors: { readonly id: string; readonly message: string }[];
  /** The error that ended the whole action, or null. */
  fatal: string | null;
}

/** Whether every further call would get this error too. */
const isFatal = (error: ApiError): boolean =>
  isTransient(error) || error.code === 'tokenMissing' || error.code === 'tokenInvalid';

function toSequences(targets: readonly Target[]): string[][] {
  const sequences = new Map<string, string[]>();
  const oldestFirst = targets.toSorted((a, b) => a.submittedRevision - b.submittedRevision);
  for (const { id, sequence } of oldestFirst)
    if (sequences.get(sequence)?.push(id) === undefined) sequences.set(sequence, [id]);
  return [...sequences.values()];
}

/** Changes the tasks until `signal` aborts. Calls that were sent by then are still counted. */
export async function applyToAll(
  action: TaskAction,
  targets: readonly Target[],
  onProgress: (progress: Progress) => void,
  signal: AbortSignal,
): Promise<Progress> {
  const progress: Progress = { done: 0, failed: 0, errors: [], fatal: null };
  const sequences = toSequences(targets).values();
  const work = async (): Promise<void> => {
    for (const ids of sequences)
      for (const id of ids) {
        if (signal.aborted || progress.fatal !== null) return;
        const error = await callWithRetries(() => action.call(id), signal).then(
          () => null,
          (error: ApiError) => error,
        );
        if (error === null) progress.done++;
        else if (++progress.failed <= MAX_ERRORS_KEPT)
          progress.errors.push({ id, message: error.message });
        if (error !== null && isFatal(error)) progress.fatal = error.message;
        onProgress(progress);
      }
  };
  await Promise.all(Array.from({ length: MAX_CONCURRENT_REQUESTS }, work));
  return progress;
}
