/**
 * Counts the tasks of a filter by state. A count is a list (list.ts) whose pages stay empty, so it
 * lets other work run every few milliseconds, and the tasks keep changing meanwhile.
 *
 * Suppose that the last task of an import submits the next task and ends, before the count has
 * reached either. The count must not say that the import is done. So it counts exactly the tasks
 * that existed when it began, each once, and a task that has ended since then counts as unfinished.
 */

import { scopeOf } from '../../../../model/access/scope.ts';
import type { TaskId } from '../../../../model/ids.ts';
import { FINISHED, type Task, type TaskState } from '../../../../model/task.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { TaskCounts } from '../../../../protocol/schemas/tasks.ts';
import { tooManyCalls } from '../../../shared/errors.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { untilConsistent } from '../read-consistency.ts';
import { taskFilter } from './filter.ts';
import { createListSource, type ListSource, readTaskPage, type TaskPageOptions } from './list.ts';
import { createWaitTest } from './view.ts';

/** Each count keeps the ids of its unfinished tasks in memory. */
const MAX_RUNNING_COUNTS = 8;
const PAGE_SIZE = 1000;

/** The counters of the state when a count began. */
interface Start {
  readonly revision: number;
  readonly queuedSeq: number;
  readonly finishedSeq: number;
}

interface CountOptions extends Pick<TaskPageOptions, 'filter' | 'accepts' | 'fingerprint'> {
  readonly onlyUnfinished: boolean;
}

export function countHandlers({ replica, clock }: HandlersOptions) {
  const source = createListSource(replica, clock);
  let runningCounts = 0;

  return implement({
    countTasks: async ({ query }, { caller, signal }) => {
      await untilConsistent(replica, query.consistency);
      const { revision, queuedSeq, finishedSeq, clockSegments } = replica.state;
      const accepts = createWaitTest(replica, query);
      const options: CountOptions = {
        filter: taskFilter(query, clockSegments, scopeOf(caller)),
        ...(accepts && { accepts }),
        fingerprint: query.fingerprint,
        onlyUnfinished: query.state === 'unfinished',
      };

      if (runningCounts >= MAX_RUNNING_COUNTS)
        throw tooManyCalls(`${runningCounts} counts are running here already: ask again later`);
      runningCounts++;
      try {
        // Unfinished tasks are found by their records on disk.
        if (query.consistency !== 'stale') await replica.flush();
        return await countTasks(source, options, { revision, queuedSeq, finishedSeq }, signal);
      } finally {
        runningCounts--;
      }
    },
  });
}

/** The caller should flush the replica after `start`. */
export async function countTasks(
  source: ListSource,
  { onlyUnfinished, ...selection }: CountOptions,
  start: Start,
  signal: AbortSignal,
): Promise<TaskCounts> {
  const counts = { pending: 0, assigned: 0, running: 0, succeeded: 0, failed: 0, cancelled: 0 };
  /** A list can find a task twice, but not if the task had finished before the list began. */
  const counted = new Set<TaskId>();

  const visit = (task: Task): void => {
    if (task.submitted.revision > start.revision || counted.has(task.id)) return;

    const state = getCountedState(task, start);
    const wanted = selection.filter.state;
    const isFinished = FINISHED.has(state);
    if ((wanted !== null && state !== wanted) || (onlyUnfinished && isFinished)) return;

    counts[state]++;
    if (!isFinished) counted.add(task.id);
  };

  // PERF: this keeps the list from searching the tasks that had finished long before.
  const sinceStart = onlyUnfinished && { finishedAfter: start.finishedSeq };
  const options = { ...selection, ...sinceStart, visit, limit: PAGE_SIZE, order: null };
  let cursor: string | null = null;
  do {
    await source.yieldLoop();
    // Unless the caller has left, this manager is stopping. The error sends the caller to another.
    if (signal.aborted)
      throw new QuorateError('shuttingDown', 'this manager is shutting down: use another one');
    ({ next: cursor } = await readTaskPage(source, options, cursor, start.queuedSeq));
  } while (cursor !== null);

  return { total: Object.values(counts).reduce((sum, tasks) => sum + tasks), counts };
}

function getCountedState({ status }: Task, start: Start): TaskState {
  if (status.finishedSeq <= start.finishedSeq) return status.state;
  return status.attempts.length === 0 ? 'pending' : 'running';
}
