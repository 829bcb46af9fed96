import { type ErrorGroup, ErrorGroupTotals } from '../model/tasks/error-groups.ts';
import type { Compression } from '../model/tasks/payload.ts';
import { fromProblem, QuorateError } from '../protocol/errors.ts';
import type { QueryOf, ResponseOf } from '../protocol/http.ts';
import { MAX_COUNT_MS } from '../protocol/routes/tasks.ts';
import type { CheckpointView } from '../protocol/schemas/checkpoints.ts';
import type { Explanation } from '../protocol/schemas/explanation.ts';
import type { SubmitResult, TaskRequest } from '../protocol/schemas/task-requests.ts';
import type { TaskCounts, TaskView } from '../protocol/schemas/tasks.ts';
import { Caller, type ClientOptions } from './caller.ts';
import { checkOptions, describeType, requireFilter } from './check-options.ts';
import { copyValue } from './copy-value.ts';
import { TasksRejectedError, toErrorCode, toRefusedResult, withTaskId } from './errors.ts';
import type { AnyWork, ByHandler, TaskWithId } from './handler-types.ts';
import { createList, type List } from './list.ts';
import { expandTask, isFields } from './short-forms.ts';
import { type StreamEvent, type StreamOptions, StreamReader } from './stream.ts';
import type { FetchFilesPage, FilesOptions } from './tasks/files.ts';
import { Followers } from './tasks/log-polls.ts';
import { type FetchLogPage, type LogChunk, type LogOptions, readLog } from './tasks/logs.ts';
import { estimateBytes, prepareTask } from './tasks/payloads.ts';
import { TaskReader } from './tasks/read.ts';
import { getSuccessor } from './tasks/shared-task.ts';
import { SubmitBatcher } from './tasks/submit-batcher.ts';
import { type GetTaskOptions, TaskWaiter, type WaitOptions } from './tasks/wait.ts';
import { toQuery } from './transport/request.ts';

/** Selects tasks, which must match all given fields. `serviceId` and `undo` are a preview. */
export type TaskFilter<Name extends string = string> = ByHandler<QueryOf<'listTasks'>, Name>;
/**
 * One page of tasks. To get the next page, pass its `cursor` in the filter. The cursor is null on
 * the last page.
 */
export type TaskPage = ResponseOf<'listTasks'>;
/** Selects failed tasks, which must match all given fields. */
export type FailureFilter<Name extends string = string> = ByHandler<
  Omit<QueryOf<'listFailures'>, 'cursor'>,
  Name
>;
/** The result of `getErrorGroups`. */
export interface ErrorGroupList {
  /** The groups, with the largest group first. */
  readonly groups: ErrorGroup[];
  /** The number of failed tasks in all groups. */
  readonly count: number;
  /** False if the search stopped at `maxTasks`, in which case older failures are not counted. */
  readonly isComplete: boolean;
}

/** The part of `Client` that submits tasks, waits for them, and reads them. */
export class TaskCalls<Name extends string, Work extends AnyWork> {
  /** @internal The limit for one operation with all its retries, in milliseconds. */
  readonly timeoutMs: number;
  protected readonly caller: Caller;
  readonly #batcher: SubmitBatcher;
  readonly #reader: TaskReader;
  readonly #waiter: TaskWaiter;
  readonly #followers: Followers;
  readonly #streams: StreamReader;

  /**
   * If `waitsEndInOutage` is set, a wait throws like any other call when no manager has responded
   * for `requestTimeout`. The command line uses this option.
   */
  constructor(options: ClientOptions, { waitsEndInOutage = false } = {}) {
    const caller = new Caller(options);
    this.caller = caller;
    this.timeoutMs = caller.timeoutMs;
    this.#batcher = new SubmitBatcher({ context: caller.context, ...caller.limitsFor() });
    this.#reader = new TaskReader(caller);
    this.#waiter = new TaskWaiter(caller, waitsEndInOutage);
    this.#followers = new Followers(caller.context.clock);
    this.#streams = new StreamReader(caller, this.#followers, waitsEndInOutage);
  }

  /**
   * Submits one task, and resolves when the task is committed. Concurrent calls share a request,
   * but each call has its own outcome.
   */
  submit(task: TaskWithId<Work>): Promise<SubmitResult> {
    return this.submitOne(task);
  }

  /** @internal How to compress the input of a task that is submitted on its own. */
  protected get compression(): Compression {
    return this.#batcher.compression;
  }

  /**
   * With `awaitsResult`, the manager may delay its response briefly, so that the response can
   * include the `result` of a task that finishes quickly. `list` is the array that was passed to
   * `submitMany`. Only its identity matters: tasks with the same `list` stay in order.
   */
  protected submitOne(
    task: TaskWithId<object>,
    awaitsResult = false,
    list?: object,
  ): Promise<SubmitResult> {
    return new Promise((resolve, reject) => {
      const fail = (error: unknown): void => reject(withTaskId(error, task?.id));
      this.#enqueue(
        task,
        (result) => {
          if (result.error === null) resolve(result);
          else fail(fromProblem({ ...result.error, code: toErrorCode(result.error) }));
        },
        fail,
        awaitsResult,
        list,
      );
    });
  }

  /**
   * Submits tasks in order, and resolves with one result for each. Rejects with TasksRejectedError
   * if some were rejected, or if the outcome of some is unknown.
   */
  submitMany(tasks: readonly TaskWithId<Work>[]): Promise<SubmitResult[]> {
    if (!Array.isArray(tasks))
      return Promise.reject(
        new QuorateError('invalidRequest', `tasks: expected an array, got ${describeType(tasks)}`),
      );

    return new Promise((resolve, reject) => {
      const results = new Array<SubmitResult>(tasks.length);
      let unsettled = tasks.length;
      const done = (): void => {
        if (results.some(({ error }) => error !== null)) reject(new TasksRejectedError(results));
        else resolve(results);
      };

      const awaitsResult = false;
      if (unsettled === 0) done();
      for (let index = 0; index < tasks.length; index++) {
        this.#enqueue(
          tasks[index] as TaskWithId<Work>,
          (result) => {
            results[index] = result;
            unsettled--;
            if (unsettled === 0) done();
          },
          reject,
          awaitsResult,
          tasks,
        );
      }
    });
  }

  /**
   * Returns a task with its options, attempts and result. With `wait`, the call resolves when the
   * task has finished or when that time has passed, so check the task's `state`. Concurrent calls
   * without options share a request, but each call has its own outcome. The id may be that of a
   * workflow or array. Like a parent that waits for children, those have their counts in `subtasks`.
   * @throws QuorateError taskNotFound. You also get this error if the task's retention has ended,
   * or if the task is in a queue that the token cannot see.
   */
  getTask(id: string, options: GetTaskOptions = {}): Promise<TaskView> {
    return this.#reader.getTask(id, options);
  }

  /**
   * Like `getTask`, but it never makes a request of its own. Returns null if the managers refuse to
   * share a request, or do not answer within `tryTimeout`.
   * @internal
   */
  getSnapshot(id: string): Promise<TaskView | null> {
    return this.#reader.getSnapshot(id);
  }

  /**
   * Returns the newest unfinished task with this unique key. If there is none, it returns the last
   * finished task with the key that is still kept, or else null. Keys are scoped to a queue, and a
   * task's queue is named after its handler by default.
   */
  async getTaskByKey(queue: string, key: string): Promise<TaskView | null> {
    const filter = requireFilter('getTaskByKey', { queue, key });
    const tasks = await this.listTasks({ ...filter, kind: 'all', order: 'newest', limit: 1 });
    return tasks[0] ?? null;
  }

  /**
   * Waits until the task is finished, and resolves with it. The wait continues through a failover,
   * and through an outage of any length: `requestTimeout` does not limit it.
   *
   * @throws WaitTimeoutError after `timeout`; the signal's reason; or a QuorateError with `taskId`
   * if waiting cannot help: taskNotFound, tokenInvalid, shuttingDown after `close()`, and
   * wrongCluster or certificateUntrusted if the managers now belong to another cluster. A client
   * that has never reached a manager throws noLeader after `requestTimeout`.
   */
  waitFor(id: string, options: WaitOptions = {}): Promise<TaskView> {
    return this.#waiter.waitFor(id, options);
  }

  /** Like waitFor, but if a `coalesce` task is replaced, it waits for the replacement instead. */
  async waitForLatest(id: string, options: WaitOptions = {}): Promise<TaskView> {
    const startedAt = this.caller.context.clock.nowMs();
    const laterOptions = { ...options };
    let task = await this.waitFor(id, options);
    for (let next = getSuccessor(task); next !== null; next = getSuccessor(task))
      task = await this.#waiter.waitFor(next, laterOptions, startedAt);
    return task;
  }

  /**
   * Lists all matching tasks, or the first `limit` of them. With `for await`, a task that finishes
   * or is retried while you iterate can appear twice. `onProgress` is called with the time of the
   * last task that was scanned.
   */
  listTasks(
    filter: TaskFilter<Name> = {},
    onProgress: (scannedAt: number) => void = () => {},
  ): List<TaskView> {
    const tasksOf = (page: TaskPage): TaskView[] => {
      if (page.lastScannedAt !== null) onProgress(page.lastScannedAt);
      return page.tasks;
    };
    return this.caller.list('listTasks', { query: toQuery(filter) }, tasksOf, ({ id }) => id);
  }

  /**
   * Counts the matching tasks by state, as in `countTasks({ label: 'import=7' })`. Each task that
   * existed at the call counts once, and still counts as unfinished if it ends during the count.
   * The manager reads the matches, so counting a million tasks takes seconds. A large array creates
   * its elements gradually, so read the `subtasks` of the array itself instead.
   */
  countTasks(filter: ByHandler<QueryOf<'countTasks'>, Name> = {}): Promise<TaskCounts> {
    const limits = this.caller.limitsFor(MAX_COUNT_MS);
    return this.caller.request('countTasks', { query: toQuery(filter) }, limits);
  }

  /**
   * Returns one page of matching tasks, for callers that keep the cursor themselves. Every page but
   * the last has `limit` tasks (1 to 1000, default 100).
   */
  async getTaskPage(filter: TaskFilter<Name> = {}): Promise<TaskPage> {
    const { limit = 100, ...query } = copyValue(filter);
    // Collect the tasks by id, because a task that finishes between two requests is found twice.
    const found = new Map<string, TaskView>();
    let page = await this.scanTasks({ ...query, limit });
    for (;;) {
      for (const task of page.tasks) found.set(task.id, task);
      if (page.cursor === null || found.size >= limit)
        return { ...page, tasks: [...found.values()] };
      page = await this.scanTasks({ ...query, limit: limit - found.size, cursor: page.cursor });
    }
  }

  /**
   * Makes a single request of a search. The page has the matches that a manager finds within a few
   * milliseconds, so it can be empty even though more tasks match.
   * @internal
   */
  scanTasks(filter: TaskFilter<Name> = {}): Promise<TaskPage> {
    return this.caller.request('listTasks', { query: toQuery(filter) });
  }

  /**
   * Streams the output of a task: `for await (const { stream, bytes } of client.logs(id, { follow:
   * true })) process[stream].write(bytes)`.
   *
   * With `follow`, the stream continues across failovers and attempts until the task is finished.
   * If you read too slowly, the next chunk tells you how many bytes you have missed. `since` leaves
   * out older lines, and `timestamps` gives each chunk the `time` at which it arrived.
   */
  logs(id: string, options: LogOptions = {}): AsyncGenerator<LogChunk, void, undefined> {
    checkOptions('logs', options, {
      follow: true,
      after: true,
      last: true,
      since: true,
      timestamps: true,
      signal: true,
    });

    const fetchPage: FetchLogPage = (query, limits) =>
      this.caller.request(
        'getLog',
        { params: { id }, query },
        { ...this.caller.limitsFor(query.wait), ...limits },
      );
    return readLog(fetchPage, copyValue(options), this.caller.context.clock, this.#followers);
  }

  /**
   * Streams the files that a task has collected (`collect`), as a tar archive. The files come from
   * the task's node. If they do not match their checksum, the loop throws before its last chunk.
   * Only an admin and the token that has submitted the task may read them.
   * @throws QuorateError taskNotFound, taskNotFinished, permissionDenied, filesNotFound,
   * filesUnavailable (the node is down), filesGone.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readFiles(id: string, options: FilesOptions = {}): AsyncGenerator<Buffer, void, undefined> {
    return this.#readFiles(id, copyValue(options));
  }

  async *#readFiles(id: string, options: FilesOptions): AsyncGenerator<Buffer, void, undefined> {
    checkOptions('readFiles', options, { allowFailed: true, signal: true });
    const { allowFailed, signal } = options;

    const fetchPage: FetchFilesPage = (from, maxLogBytes) =>
      this.caller.request(
        'getFiles',
        { params: { id }, query: { from, ...(allowFailed && { allowFailed }) } },
        { ...this.caller.limitsFor(), maxLogBytes, ...(signal && { signal }) },
      );
    // PERF: short commands would otherwise load the modules for archives and checksums.
    const { readArchive } = await import('./tasks/files.ts');
    yield* readArchive(id, fetchPage, this.caller.context.clock);
  }

  /**
   * Saves the files that a task has collected in a new or empty folder, and returns their paths
   * within that folder. The files appear only after their checksum has been confirmed.
   * @throws QuorateError invalidRequest if the folder is not empty, and what `readFiles` throws.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  async saveFiles(id: string, directory: string, options: FilesOptions = {}): Promise<string[]> {
    checkOptions('saveFiles', options, { allowFailed: true, signal: true });
    const archive = this.readFiles(id, options);
    const { saveArchive } = await import('./tasks/files.ts');
    return saveArchive(id, archive, directory);
  }

  /**
   * Reads the chunks that the task's steps pass to `emit`, from the beginning of the stream until
   * the task has finished. You get each chunk of a try once and in order, even across a failover.
   * If a step runs again, you get a `reset` for that step, followed by the chunks of the new try.
   * The last event is `end`, also if the task has failed. Leaving the loop does not cancel the
   * task.
   *
   * `Chunk` is the type that you expect the chunks to have. It is not checked.
   * @throws QuorateError taskNotFound, also if the task is deleted while you are reading.
   */
  stream<Chunk = unknown>(
    id: string,
    options: StreamOptions = {},
  ): AsyncGenerator<StreamEvent<Chunk>, void, undefined> {
    checkOptions('stream', options, { follow: true, signal: true });
    return this.#streams.read(id, { ...options }) as AsyncGenerator<StreamEvent<Chunk>>;
  }

  /**
   * Explains why a task is not running. The result has a `summary`, what would `unblock` the task,
   * the task's `position` in its queue, and for each node whether the task fits there or why it
   * does not. You can also explain a workflow, or a task that is running or has finished.
   * @throws QuorateError taskNotFound.
   */
  explain(id: string): Promise<Explanation> {
    return this.caller.request('explainTask', { params: { id } });
  }

  /**
   * Lists the steps and waits of a handler's task, oldest first, followed by the task's stored
   * values and unused signals.
   * @throws QuorateError taskNotFound.
   */
  listCheckpoints(id: string): List<CheckpointView> {
    return createList(
      // The manager returns the newest page first.
      () => reversed(this.caller.pages('listCheckpoints', { params: { id } })),
      (page) => page.checkpoints,
    );
  }

  /**
   * Groups the failed tasks by their error. The newest tasks are read first, and the search stops
   * at the end of the page that reaches `maxTasks` (default 20,000). To list the tasks of a group,
   * call `listTasks({ fingerprint })`.
   *
   * With `state: 'retrying'`, the call groups the tasks that wait for a retry instead, each by its
   * latest error. `since`, `until` and `nodeId` then apply to that latest failure, and `listTasks({
   * state: 'retrying', fingerprint })` lists the tasks of a group.
   */
  async getErrorGroups(
    filter: FailureFilter<Name> = {},
    options: { readonly maxTasks?: number } = {},
  ): Promise<ErrorGroupList> {
    checkOptions('getErrorGroups', options, { maxTasks: true });
    const { maxTasks = 20_000 } = options;
    if (!(maxTasks >= 1))
      throw new QuorateError('invalidRequest', `maxTasks: expected at least 1, got ${maxTasks}`);

    const totals = new ErrorGroupTotals();
    let query = toQuery<QueryOf<'listFailures'>>(copyValue(filter));
    for (;;) {
      const { groups, cursor } = await this.caller.request('listFailures', { query });
      for (const group of groups) totals.add(group);
      if (cursor === null || totals.count >= maxTasks)
        return { groups: totals.list(), count: totals.count, isComplete: cursor === null };
      query = { ...query, cursor };
    }
  }

  /** Stops looking for managers. Later calls reject with `shuttingDown`. */
  async close(): Promise<void> {
    this.#batcher.close();
    this.caller.context.managers.close();
  }

  /**
   * Hands a task to the batcher. `settle` gets the task's result, which may be a rejection. `fail`
   * gets the error if there is no result, as when no manager responds. For `awaitsResult` and
   * `list`, see `submitOne`.
   */
  #enqueue(
    task: TaskWithId<object>,
    settle: (result: SubmitResult) => void,
    fail: (error: unknown) => void,
    awaitsResult: boolean,
    list: object | undefined,
  ): void {
    if (!isFields(task)) {
      const detail = `task: expected an object, got ${describeType(task)}`;
      settle(toRefusedResult('', new QuorateError('invalidRequest', detail)));
      return;
    }

    let prepared: TaskRequest;
    try {
      prepared = prepareTask(expandTask(task), this.compression);
    } catch (error) {
      settle(toRefusedResult(task.id, error));
      return;
    }

    const bytes = estimateBytes(prepared);
    this.#batcher.add({ task: prepared, bytes, awaitsResult, list, settle, fail });
  }
}

async function* reversed<Page>(pages: AsyncIterable<Page>): AsyncIterable<Page> {
  const all: Page[] = [];
  for await (const page of pages) all.push(page);
  yield* all.reverse();
}
