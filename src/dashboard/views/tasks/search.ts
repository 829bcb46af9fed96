import { useEffect, useRef, useState } from 'preact/hooks';
import type { ResponseOf } from '../../../protocol/http.ts';
import type { TaskView } from '../../../protocol/schemas/tasks.ts';
import { type ApiError, type ApiInput, callApi, keepIfMore, sleep } from '../../api.ts';
import { untilVisible } from '../../hooks.ts';
import { type Filter, toApiQuery } from './filter.ts';

export type TaskPage = Omit<ResponseOf<'listTasks'>, 'revision'>;

/**
 * Yields the pages of a search until the last page, or until `signal` aborts. A manager searches
 * only briefly for each page, so a page can be empty although more pages follow. `getPaging` is
 * called for each request, but its cursor counts only for the first. Rejects with ApiError.
 */
export async function* scanTasks(
  filter: Filter,
  getPaging: () => ApiInput<'listTasks'>['query'],
  signal: AbortSignal,
): AsyncGenerator<TaskPage> {
  const { schedule } = filter;
  const query = toApiQuery(filter);
  while (!signal.aborted) {
    const page = await callApi('listTasks', { query: { ...getPaging(), ...query } });
    if (signal.aborted) return;

    // The API takes only one label, so the query may have left out the label of the schedule.
    const tasks = page.tasks.filter(
      ({ labels }) => schedule === undefined || labels['schedule'] === schedule,
    );
    yield { ...page, tasks };

    if (page.cursor === null) return;
    query.cursor = page.cursor;
  }
}

/** The search for a page of the list ends when it has found this many tasks. */
const PAGE_SIZE = 50;
const POLL_MS = 3000;
/** A search of many requests is repeated less often, so that an open page adds little load. */
const POLL_MS_PER_REQUEST = 1000;

/** Yields what has been found for one page of the list, after each request. */
async function* fillPage(
  filter: Filter,
  cursor: string | undefined,
  signal: AbortSignal,
): AsyncGenerator<TaskPage> {
  // By id, because a task that finishes between two requests is found twice.
  const found = new Map<string, TaskView>();
  const getPaging = () => ({ order: 'newest' as const, limit: PAGE_SIZE - found.size, cursor });
  for await (const page of scanTasks(filter, getPaging, signal)) {
    for (const task of page.tasks) found.set(task.id, task);
    const isFull = found.size === PAGE_SIZE;
    const next = isFull ? await findNextCursor(filter, page.cursor) : page.cursor;
    yield { ...page, tasks: [...found.values()], cursor: next };
    if (isFull) return;
  }
}

const findNextCursor = (filter: Filter, cursor: string | null): Promise<string | null> =>
  keepIfMore(cursor, async (paging) => {
    const query = { ...toApiQuery(filter), order: 'newest' as const, ...paging };
    const page = await callApi('listTasks', { query });
    return [page.tasks, page.cursor];
  });

export interface TaskList {
  /** Null before the first response. */
  readonly page: TaskPage | null;
  readonly error: ApiError | null;
  /**
   * The list is `searching` until the page is complete for the first time, and then `live`. It is
   * `stopped` if the user has ended the search.
   */
  readonly phase: 'searching' | 'stopped' | 'live';
}

const LOADING: TaskList = { page: null, error: null, phase: 'searching' };

/**
 * Loads one page of the task list, and keeps it up to date. The first load shows tasks as they are
 * found, whereas later loads replace the whole page at once. While `isPaused` is set, later loads
 * are skipped or discarded, so that no row moves under the user's pointer.
 */
export function useTaskList(filter: Filter, cursor: string | undefined, isPaused: boolean) {
  const [list, setList] = useState(LOADING);
  // Aborting the controller stops the polling, and a new controller starts it again.
  const [controller, setController] = useState(() => new AbortController());
  const paused = useRef(isPaused);
  paused.current = isPaused;

  useEffect(() => {
    const { signal } = controller;
    const update = (change: Partial<TaskList>): void => {
      if (!signal.aborted) setList((before) => ({ ...before, ...change }));
    };

    let isFirstLoad = true;
    const mayUpdate = (): boolean => isFirstLoad || !paused.current;

    /** Loads the page, and returns how many requests that took. */
    const load = async (): Promise<number> => {
      let requests = 0;
      let page: TaskPage | null = null;
      try {
        for await (page of fillPage(filter, cursor, signal)) {
          requests++;
          if (isFirstLoad) update({ page, error: null, phase: 'searching' });
        }
        if (mayUpdate()) update({ page, error: null, phase: 'live' });
      } catch (error) {
        if (mayUpdate()) update({ error: error as ApiError, phase: 'live' });
      }
      return requests;
    };

    const poll = async (): Promise<void> => {
      while (!signal.aborted) {
        const requests = mayUpdate() ? await load() : 0;
        isFirstLoad = false;
        await sleep(Math.max(POLL_MS, requests * POLL_MS_PER_REQUEST));
        await untilVisible();
      }
    };

    void poll();
    return () => controller.abort();
  }, [filter, cursor, controller]);

  return {
    ...list,
    reload(): void {
      controller.abort();
      setList(LOADING);
      setController(new AbortController());
    },
    stop(): void {
      controller.abort();
      setList((before) => ({ ...before, phase: 'stopped' }));
    },
    /** Shows a change of one task in its row, without moving any row. */
    replace: (task: TaskView): void =>
      setList(({ page, ...rest }) => ({
        ...rest,
        page: page && {
          ...page,
          tasks: page.tasks.map((row) => (row.id === task.id ? task : row)),
        },
      })),
  };
}
