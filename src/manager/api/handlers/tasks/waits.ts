/**
 * Lets a client wait for thousands of tasks with one long poll. The client adds its waits to a wait
 * set in the leader's memory (leadership/tasks/wait-sets.ts). A wait that may be ready is in the
 * set's list `due`, where a poll checks it. If its result is large, the wait moves to the list
 * `large`, so that it does not delay small results. A ready wait is returned until the client
 * removes it.
 */

import { findTask } from '../../../../cluster/queries/views.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import { isId, taskId as toTaskId } from '../../../../model/ids.ts';
import type { Task } from '../../../../model/task.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { WaitRequest, WaitResult } from '../../../../protocol/schemas/waits.ts';
import { randomString } from '../../../../shared/random.ts';
import { replacePoll, type WaitSet } from '../../../leadership/tasks/wait-sets.ts';
import { SLICE_MS } from '../../../overload/work-queue.ts';
import { taskNotFound } from '../../../shared/errors.ts';
import { measureView } from '../../../shared/page-size.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { type CallContext, implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { requireLeadership } from '../read-consistency.ts';
import { hasStreamPage, readStreamPage } from '../steps/stream.ts';
import { endsWait, readTaskView } from './view.ts';

/**
 * A page has two parts: the small results, and then the large results. Each part ends when it
 * reaches MAX_RESULTS or MAX_PART_BYTES, or after one time slice.
 */
const MAX_RESULTS = 1000;
const MAX_PART_BYTES = 1 << 20;
const MAX_SMALL_BYTES = 16 << 10;

const SET_ID_LENGTH = 24;

const NO_ROOM = {
  code: 'overloaded',
  detail: 'the leader holds too many waits: wait with GET /v1/tasks/:id',
};
const MALFORMED = { code: 'invalidRequest', detail: 'taskId: it is not the id of a task' };

/** The input counts as well as the result, because the view of a task includes both. */
const isLarge = ({ input, status }: Task): boolean =>
  [input, status.result?.payload].some(
    (value) => typeof value === 'object' && value.length > MAX_SMALL_BYTES,
  );

export function waitHandlers({ replica, clock, random }: HandlersOptions) {
  /** Returns null if the task is missing, or outside the caller's scope. */
  function findVisibleTask({ taskId }: WaitRequest, { caller }: CallContext): Task | null {
    const id = toTaskId(taskId);
    const task = replica.state.tasks.get(id) ?? findTask(replica.state, id, replica.finished);
    return task !== null && canSee(scopeOf(caller), task) ? task : null;
  }

  function isReady({ immediate, progressAfter, streamCursor }: WaitRequest, task: Task): boolean {
    if (immediate === true || endsWait(task, progressAfter)) return true;
    return streamCursor !== undefined && hasStreamPage(replica, task, streamCursor);
  }

  function toResult(request: WaitRequest, task: Task | null, { caller }: CallContext) {
    const { key, taskId, streamCursor } = request;
    if (task === null) {
      const { code, message } = taskNotFound(toTaskId(taskId));
      return { key, error: { code, detail: message } };
    }

    if (streamCursor !== undefined)
      return { key, stream: readStreamPage(replica, task, streamCursor, caller) };
    return { key, task: readTaskView(replica, caller, task) };
  }

  /**
   * Returns the results of the ready waits in one list. On the way, it drops the waits that are not
   * ready from that list, and moves those with large results from `due` to `large`.
   */
  function readResults(set: WaitSet, list: 'due' | 'large', context: CallContext): WaitResult[] {
    const endAt = clock.nowMs() + SLICE_MS;
    const results: WaitResult[] = [];
    let bytes = 0;

    for (const wait of set[list]) {
      const { request } = wait;
      const task = findVisibleTask(request, context);
      // A missing task is answered at once, with an error.
      if (task !== null && !isReady(request, task)) {
        // The wait stays in the set, and becomes due again when its task changes.
        set[list].delete(wait);
      } else if (task !== null && list === 'due' && isLarge(task)) {
        set.due.delete(wait);
        set.large.add(wait);
      } else {
        const result = toResult(request, task, context);
        results.push(result);
        bytes += measureView(result);
      }

      const isFull = results.length >= MAX_RESULTS || bytes >= MAX_PART_BYTES;
      if (isFull || clock.nowMs() >= endAt) break;
    }
    return results;
  }

  /** Waits for a page of results. Returns none after `waitMs`, an abort, or a newer poll. */
  async function awaitPage(set: WaitSet, waitMs: number, context: CallContext) {
    // The set calls `wake` when a wait becomes due, or when a newer poll replaces this one.
    const poll = { wake: (): void => {} };
    let isOver = waitMs === 0 || context.signal.aborted;
    const end = (): void => {
      isOver = true;
      poll.wake();
    };

    const timer = clock.after(waitMs, end);
    context.signal.addEventListener('abort', end);
    replacePoll(set, poll);

    try {
      for (;;) {
        // One log entry can wake thousands of polls, so take turns in the work queue.
        await replica.work.yield('request');
        if (set.poll !== poll) return [];

        const results = readResults(set, 'due', context).concat(readResults(set, 'large', context));
        if (results.length > 0) return results;
        // The time slice ended before all waits were checked.
        if (set.due.size + set.large.size > 0) continue;
        if (isOver) return [];
        await new Promise<void>((resolve) => {
          poll.wake = resolve;
        });
      }
    } finally {
      timer.cancel();
      context.signal.removeEventListener('abort', end);
      if (set.poll === poll) set.poll = null;
      set.usedAt = clock.nowMs();
    }
  }

  return implement({
    pollWaits: async ({ query, body: { set: id, add = [], remove = [] } }, context) => {
      const waitMs = requireDuration('wait', query.wait);
      // A new wait sees every change that was committed before it, such as its task's submit.
      if (add.length > 0) await replica.read();

      const { waitSets } = requireLeadership(replica);
      const owner = context.caller?.token ?? '';
      const set =
        id === undefined
          ? waitSets.create(randomString(random, SET_ID_LENGTH), owner, clock.nowMs())
          : waitSets.find(id, owner);
      if (set === null)
        throw new QuorateError(
          'waitSetNotFound',
          `the leader has no wait set ${id} of this caller: create a new one, and add the waits again`,
        );

      set.usedAt = clock.nowMs();
      for (const key of remove) waitSets.remove(set, key);
      const results: WaitResult[] = [];
      for (const request of add) {
        if (!isId(request.taskId)) {
          results.push({ key: request.key, error: MALFORMED });
          continue;
        }
        const isAdded = waitSets.add(set, request);
        if (!isAdded) results.push({ key: request.key, error: NO_ROOM });
      }

      // Without `wait`, the call only changes the set, and leaves a running poll alone.
      if (query.wait !== undefined) {
        // The id of a new set, and any errors, must reach the client at once.
        const hasNews = id === undefined || results.length > 0;
        results.push(...(await awaitPage(set, hasNews ? 0 : waitMs, context)));
      }
      return { set: set.id, results };
    },
  });
}
