/**
 * Finds the tasks for a bulk change. Prefetched tasks need special care: such a task
 * is already assigned to a worker, but still waits there for a free slot, so a user regards it as
 * pending.
 */

import { ANY_TASK, type TaskQuery } from '../../../../cluster/queries/tasks/list.ts';
import { findTask } from '../../../../cluster/queries/views.ts';
import { isInPausedGroup } from '../../../../cluster/state/queues/groups.ts';
import { findQueueBlocker } from '../../../../cluster/state/queues/start-blockers.ts';
import type { TaskEntry } from '../../../../cluster/state/state.ts';
import { findSlot, type Slot } from '../../../../cluster/state/tasks/finished.ts';
import { canSee, scopeOf } from '../../../../model/access/scope.ts';
import { type TaskId, taskId } from '../../../../model/ids.ts';
import type { FullTask, Task, TaskState } from '../../../../model/task.ts';
import { isCondition, matchesCondition } from '../../../../model/tasks/condition.ts';
import type { ClusterTime } from '../../../../model/time.ts';
import { fieldError } from '../../../../protocol/errors.ts';
import type { BodyOf } from '../../../../protocol/http.ts';
import type { Replica } from '../../../replica/replica.ts';
import type { Caller } from '../../../shared/roles.ts';
import { taskFilter } from '../tasks/filter.ts';
import { type ListSource, readTaskPage, type TaskPageOptions } from '../tasks/list.ts';
import { createWaitTest } from '../tasks/view.ts';

/** The counters of the state at the first call. Tasks that came later are not selected. */
export interface Start {
  readonly revision: number;
  /** Rises whenever a task is submitted or retried. */
  readonly queuedSeq: number;
  /** Rises whenever a task finishes. */
  readonly finishedSeq: number;
  readonly at: ClusterTime;
}

/** A search, which yields after every few milliseconds of work. */
export type Search<Result = void> = AsyncGenerator<void, Result>;

type Filter = BodyOf<'cancelTasks'>['filter'];
type Accepts = (task: Task, read: () => FullTask) => boolean;
type Visit = (task: Task) => void;

const PAGE_SIZE = 1000;
/** Finding a finished task by its id reads a record. */
const IDS_PER_PAGE = 100;

/** Finished tasks are on disk, so nothing else bounds the memory of their selection. */
const MAX_FINISHED_TASKS = 500_000;

/** Throws QuorateError invalidRequest if a selection of finished tasks cannot take another one. */
export function requireRoom(selected: number, verb: 'retry' | 'delete'): void {
  if (selected < MAX_FINISHED_TASKS) return;
  throw fieldError(
    ['filter'],
    `it matches more than ${MAX_FINISHED_TASKS} tasks: ${verb} one queue at a time, or the oldest with until`,
  );
}

/** Finds the tasks that match the filter of a bulk change, within the caller's scope. */
export class Selection {
  readonly replica: Replica;
  readonly caller: Caller | null;
  readonly start: Start;
  readonly query: TaskQuery;
  /** The ids of the filter that name no task which the caller can see. */
  readonly missing = new Set<string>();
  readonly #source: ListSource;
  readonly #filter: Filter;

  /** Throws QuorateError invalidRequest. */
  constructor(
    replica: Replica,
    source: ListSource,
    filter: Filter,
    caller: Caller | null,
    start: Start,
  ) {
    // `ignoreCase` only changes the meaning of `text`, and so narrows nothing.
    const fields = Object.keys(filter).filter((name) => name !== 'ignoreCase').length;
    if (fields === 0) throw fieldError(['filter'], 'it is empty: for all tasks, give a state');
    if (filter.ids !== undefined && fields > 1)
      throw fieldError(['filter'], 'give either ids or other fields, not both');

    this.replica = replica;
    this.caller = caller;
    this.start = start;
    this.query = taskFilter(filter, replica.state.clockSegments, scopeOf(caller));
    this.#source = source;
    this.#filter = filter;
  }

  /**
   * Whether prefetched tasks match as if they were pending. Otherwise the tasks that a slow worker
   * has not handed back yet would survive the emptying of their queue.
   */
  get includesPrefetched(): boolean {
    const { state, nodeId, isRetrying } = this.query;
    return state === 'pending' && nodeId === null && !isRetrying;
  }

  /** Whether the filter names its tasks. */
  get hasIds(): boolean {
    return this.#filter.ids !== undefined;
  }

  find(id: TaskId): Task | null {
    const { state, finished: lookup } = this.replica;
    if (state.tasks.has(id)) return findTask(state, id, lookup);
    return this.findFinishedSlot(id)?.getTask() ?? null;
  }

  /** Null if the task is unfinished or gone. PERF: unlike `find`, this does not decode the task. */
  findFinishedSlot(id: TaskId): Slot | null {
    const { state, finished: lookup } = this.replica;
    const slot = findSlot(state.finished, id, lookup);
    return slot === null || slot.isDeleted ? null : slot;
  }

  /**
   * Visits the matches that are in one of these states. A task may be visited twice. Unless the
   * filter has ids, the `states` are either all finished, or include `pending`, in which case every
   * unfinished match is visited.
   */
  async *visitMatches(states: readonly TaskState[], visit: Visit): Search {
    const { ids, fingerprint } = this.#filter;
    if (ids !== undefined) return yield* this.#visitIds(ids, states, visit);
    const { query, replica } = this;
    if (query.state !== null && !states.includes(query.state)) return;

    const matchesWaitFilter = createWaitTest(replica, this.#filter);
    const accepts: Accepts = (task, read) =>
      this.#matchesSchedule(read) && (matchesWaitFilter === null || matchesWaitFilter(task));
    const options = { filter: query, accepts, fingerprint, visit };

    const wantsUnfinished = states.includes('pending');
    if (wantsUnfinished) {
      // One scan finds all unfinished tasks, so that none is missed while it changes its state.
      const widened = this.includesPrefetched ? this.#widenToPrefetched(accepts) : null;
      yield* this.#scan({ ...options, ...widened, onlyUnfinished: true });
      return;
    }

    // A query has at most one state, so only the user's filter can say `unfinished`.
    if (this.#filter.state === 'unfinished') return;
    const finishedStates = query.state === null ? states : [query.state];
    for (const state of finishedStates)
      yield* this.#scan({ ...options, filter: { ...query, state } });
  }

  /** The options with which a scan for pending tasks also finds the prefetched tasks. */
  #widenToPrefetched(acceptsPending: Accepts): { filter: TaskQuery; accepts: Accepts } {
    return {
      filter: { ...this.query, state: null },
      accepts: (task, read) => {
        if (task.status.prefetch === 'waiting')
          return this.#matchesSchedule(read) && this.#wouldMatchWaitFilter(task as TaskEntry);
        return task.status.state === 'pending' && acceptsPending(task, read);
      },
    };
  }

  /** Visits the tasks that were cancelled since the start, and may have matched before. */
  visitCancelled(visit: Visit): Search {
    const { ids } = this.#filter;
    if (ids !== undefined) return this.#visitIds(ids, ['cancelled'], visit);
    const times = { sinceMs: this.start.at, untilMs: ANY_TASK.untilMs };
    const filter = { ...this.query, ...times, state: 'cancelled' } as const;
    return this.#scan({ filter, accepts: (_, read) => this.#matchesSchedule(read), visit });
  }

  /** Visits every job in this state that the caller can see. */
  visitJobs(state: TaskState, visit: Visit): Search {
    const filter = { ...ANY_TASK, scope: this.query.scope, kind: 'job', state } as const;
    return this.#scan({ filter, visit });
  }

  /** Whether a prefetched task would have the filter's pending reason once it is handed back. */
  #wouldMatchWaitFilter(task: TaskEntry): boolean {
    const { state, pendingReason } = this.#filter;
    const live = this.replica.state;
    const blocker = findQueueBlocker(live, task.schedulingClass.queueEntry, live.nowMs);
    const reason = isInPausedGroup(task) ? 'paused' : (blocker?.reason ?? 'capacity');

    const isRetrying = false;
    // The filter's `state` may also be a condition, such as `backlog` or `delayed`.
    if (isCondition(state) && !matchesCondition(state, reason, isRetrying)) return false;
    return pendingReason === undefined || pendingReason === reason;
  }

  #matchesSchedule(read: () => FullTask): boolean {
    const { schedule } = this.#filter;
    return schedule === undefined || read().own.labels['schedule'] === schedule;
  }

  async *#visitIds(ids: readonly string[], states: readonly TaskState[], visit: Visit): Search {
    for (const [index, id] of ids.entries()) {
      const task = this.find(taskId(id));
      if (task === null || !canSee(this.query.scope, task)) this.missing.add(id);
      else if (states.includes(task.status.state)) visit(task);
      if (index % IDS_PER_PAGE === IDS_PER_PAGE - 1) yield;
    }
  }

  async *#scan(options: Omit<TaskPageOptions, 'limit' | 'order'>): Search {
    const paged = { ...options, limit: PAGE_SIZE, order: 'newest' } as const;
    const { queuedSeq } = this.replica.state;
    // A scan takes the order of tasks from their records on disk, so write those records first.
    await this.replica.flush();

    let cursor: string | null = null;
    do {
      yield;
      ({ next: cursor } = await readTaskPage(this.#source, paged, cursor, queuedSeq));
    } while (cursor !== null);
  }
}
