import { type ErrorGroup, ErrorGroupTotals } from '../model/tasks/error-groups.js';
import { fromProblem, QuorateError } from '../protocol/errors.js';
import type { EventView } from '../protocol/events.js';
import type { QueryOf, ResponseOf } from '../protocol/http.js';
import type { AuditEvent } from '../protocol/schemas/events.js';
import type { ApplyResult, Manifest } from '../protocol/schemas/services.js';
import type {
  CheckpointView,
  Explanation,
  PurgeFilter,
  RetriedTask,
  SubmitResult,
  TaskRequest,
  TaskUpdate,
  TaskView,
} from '../protocol/schemas/tasks.js';
import { encodeValue } from '../shared/payload.js';
import { randomString } from '../shared/random.js';
import { Caller, type ClientOptions, checkFinite, isRejectedRepeat } from './caller.js';
import { limitArguments } from './check-arguments.js';
import {
  checkOptions,
  describeType,
  requireFields,
  requireFilter,
  requireValues,
} from './check-options.js';
import { TasksRejectedError, toErrorCode, toRefusedResult, withTaskId } from './errors.js';
import { type EventOptions, follow } from './events.js';
import type { AnyWork, ByHandler, ManifestOf, TaskWithId, WithDates } from './handler-types.js';
import { createList, type List } from './list.js';
import { ApplicationsApi, type ApplyOptions } from './resources/applications.js';
import { BackupsApi } from './resources/backups.js';
import { CaApi } from './resources/ca.js';
import { ChannelsApi } from './resources/channels.js';
import { ClusterApi } from './resources/cluster.js';
import { ManagersApi } from './resources/managers.js';
import { NodesApi } from './resources/nodes.js';
import { QueuesApi } from './resources/queues.js';
import { SchedulesApi } from './resources/schedules.js';
import { SecretsApi } from './resources/secrets.js';
import { ServicesApi } from './resources/services.js';
import { TokensApi } from './resources/tokens.js';
import { VolumesApi } from './resources/volumes.js';
import { WorkflowsApi } from './resources/workflows.js';
import { expandDefinition, expandTask, type Fields, isFields } from './short-forms.js';
import { type StreamEvent, type StreamOptions, StreamReader } from './stream.js';
import { type BulkFilter, type BulkResult, changeAll } from './tasks/bulk.js';
import { checkJsonInput } from './tasks/check-input.js';
import { Followers } from './tasks/log-polls.js';
import { type FetchLogPage, type LogChunk, type LogOptions, readLog } from './tasks/logs.js';
import {
  type NamedRetryResult,
  type RetryChoices,
  retryNamed,
  toRetryChoices,
} from './tasks/named-retries.js';
import { estimateBytes, withPayload } from './tasks/payloads.js';
import { rerun, TASK_ID_LENGTH } from './tasks/rerun.js';
import { getSuccessor } from './tasks/shared-task.js';
import { SubmitBatcher } from './tasks/submit-batcher.js';
import { type GetTaskOptions, TaskWaiter, type WaitOptions } from './tasks/wait.js';
import { toQuery } from './transport/request.js';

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

/**
 * A client of the cluster over a given transport. The client finds the leader, repeats calls that
 * have failed, and combines concurrent submits into one request. If the cluster rejects a call, the
 * error is a QuorateError with a stable `code`.
 *
 * The calls for tasks are methods of the client itself. The calls for every other resource are
 * grouped in a field, such as `client.queues`.
 */
export class Client<Name extends string = string, Work extends AnyWork = AnyWork> {
  /** The settings, counts and pauses of queues. */
  readonly queues: QueuesApi;
  /** Tasks and workflows that are submitted at certain times. */
  readonly schedules: SchedulesApi<Work>;
  /** Graphs and arrays of tasks. */
  readonly workflows: WorkflowsApi<Work>;
  /**
   * Programs and containers that are kept running.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly services: ServicesApi;
  /**
   * Applications. Each owns the services, schedules and volumes of a manifest that has a name.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly applications: ApplicationsApi;
  /**
   * Named directories whose data outlives a task.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly volumes: VolumesApi;
  /**
   * The secrets that the cluster keeps for applications.
   * @beta This is a preview, which is less proven than the rest of Quorate.
   */
  readonly secrets: SecretsApi;
  /** The store for backups, and the backups in it. */
  readonly backups: BackupsApi;
  /** The channels to which the cluster sends notifications. */
  readonly channels: ChannelsApi;
  /** The workers that have joined the cluster. */
  readonly nodes: NodesApi;
  /** The members of the Raft cluster. */
  readonly managers: ManagersApi;
  /** The credentials of people, programs and nodes. */
  readonly tokens: TokensApi;
  /** The cluster's certificate authority. */
  readonly ca: CaApi;
  /** The status and settings of the cluster as a whole. */
  readonly cluster: ClusterApi;
  /** @internal The limit for one operation with all its retries, in milliseconds. */
  readonly timeoutMs: number;
  protected readonly caller: Caller;
  readonly #batcher: SubmitBatcher;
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
    this.queues = new QueuesApi(caller);
    this.schedules = new SchedulesApi(caller);
    this.workflows = new WorkflowsApi(caller);
    this.services = new ServicesApi(caller);
    this.applications = new ApplicationsApi(caller);
    this.volumes = new VolumesApi(caller, (taskId) => this.waitFor(taskId));
    this.backups = new BackupsApi(caller);
    this.secrets = new SecretsApi(caller);
    this.channels = new ChannelsApi(caller);
    this.nodes = new NodesApi(caller, this);
    this.managers = new ManagersApi(caller);
    this.tokens = new TokensApi(caller);
    this.ca = new CaApi(caller);
    this.cluster = new ClusterApi(caller);

    this.timeoutMs = caller.timeoutMs;
    this.#batcher = new SubmitBatcher({ context: caller.context, ...caller.limitsFor() });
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
   * task has finished or when that time has passed, so check the task's `state`.
   * @throws QuorateError taskNotFound. You also get this error if the task's retention has ended,
   * or if the task is in a queue that the token cannot see.
   */
  async getTask(id: string, options: GetTaskOptions = {}): Promise<TaskView> {
    return this.caller.request(
      'getTask',
      { params: { id }, query: { ...options } },
      this.caller.limitsFor(options.wait),
    );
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
    let task = await this.waitFor(id, options);
    for (let next = getSuccessor(task); next !== null; next = getSuccessor(task))
      task = await this.#waiter.waitFor(next, options, startedAt);
    return task;
  }

  /**
   * Lists all matching tasks, or the first `limit` of them. With `for await`, a task that finishes
   * while you iterate can appear twice. `onProgress` is called with the time of the last task that
   * was scanned.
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
   * Returns one page of matching tasks, for callers that keep the cursor themselves. Every page but
   * the last has `limit` tasks (1 to 1000, default 100).
   */
  async getTaskPage(filter: TaskFilter<Name> = {}): Promise<TaskPage> {
    const { limit = 100 } = filter;
    // Collect the tasks by id, because a task that finishes between two requests is found twice.
    const found = new Map<string, TaskView>();
    let page = await this.scanTasks({ ...filter, limit });
    for (;;) {
      for (const task of page.tasks) found.set(task.id, task);
      if (page.cursor === null || found.size >= limit)
        return { ...page, tasks: [...found.values()] };
      page = await this.scanTasks({ ...filter, limit: limit - found.size, cursor: page.cursor });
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
    return readLog(fetchPage, options, this.caller.context.clock, this.#followers);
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
    return this.#streams.read(id, options) as AsyncGenerator<StreamEvent<Chunk>>;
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
   * Cancels a task, and stores the first 1,024 characters of the `reason` with the task.
   *
   * A running task ends when its code has stopped, and a handler that has begun its steps keeps
   * running until it has undone its work. With `force`, the task ends at once instead, and releases
   * its slots, key and limits even if its code is still running.
   *
   * `run` passes `unlessJoined` when its signal aborts. That option leaves the task of the `run`
   * unchanged if another caller has submitted the same id or unique key.
   * @throws QuorateError taskNotFound; taskFinished if the task has already succeeded or failed.
   * Cancelling a task twice is not an error.
   */
  async cancel(
    id: string,
    options: {
      readonly reason?: string;
      readonly force?: boolean;
      readonly unlessJoined?: boolean;
    } = {},
  ): Promise<TaskView> {
    checkOptions('cancel', options, { reason: true, force: 'boolean', unlessJoined: 'boolean' });
    const input = { params: { id }, body: options };
    const result = await this.caller.execute('cancelTask', input);
    if (result.kind === 'ok') return result.response;

    if (isRejectedRepeat(result, 'taskFinished')) {
      // An earlier attempt of this call may have cancelled the task.
      const task = await this.getTask(id);
      if (task.state === 'cancelled') return task;
    }
    throw fromProblem(result.problem);
  }

  /**
   * Cancels the unfinished tasks that match the filter. The options are the same as for `cancel`.
   * The leader works in slices, and cancels each task before the tasks that it waits for. Tasks
   * that are submitted later are not affected. The call continues after a failover.
   * @throws QuorateError invalidRequest if the filter is empty or has an undefined field. To cancel
   * all tasks, use `{ state: 'unfinished' }`. After any other error, repeat the call to cancel the
   * remaining tasks.
   */
  async cancelTasks(
    filter: BulkFilter<Name>,
    options: {
      readonly reason?: string;
      readonly force?: boolean;
      readonly onProgress?: (progress: BulkResult) => void;
    } = {},
  ): Promise<BulkResult> {
    checkOptions('cancelTasks', options, { reason: true, force: 'boolean', onProgress: true });
    const { onProgress, ...rest } = options;
    const request = { ...rest, filter: toQuery(requireFilter('cancelTasks', filter)) };
    return changeAll(this.caller, 'cancelTasks', request, onProgress);
  }

  /**
   * Runs a failed or cancelled task again, with all of its attempts restored. For a pending task,
   * it ends the backoff. For a workflow or array, it reruns the tasks that did not succeed.
   *
   * The response lists the tasks that ended because of this task. Pass `dependents: true` to rerun
   * those tasks too.
   *
   * A handler continues after the steps that it has finished. With `fresh: true`, the handler loses
   * its steps, checkpoints and signals and gets new idempotency keys, so its side effects will
   * happen again.
   *
   * If a step has returned after a cancel aborted its signal, the step may have done only part of
   * its work. The retry is then rejected, unless `abortedSteps` says whether to `repeat` such steps
   * or to `keep` their values. The choice also applies to children and to the members of a
   * workflow.
   *
   * If a member with `ranAndFailed` or `always` has run after a workflow's failure, it may have
   * undone the work of other members. The retry is then rejected, unless you pass `afterRollback`.
   * @throws QuorateError taskNotFound; taskFinished if it has succeeded; taskNotFinished while it
   * is being cancelled; retryRejected, and what `submit` throws.
   */
  async retry(
    id: string,
    options: {
      readonly dependents?: boolean;
      readonly fresh?: boolean;
      readonly abortedSteps?: 'repeat' | 'keep' | undefined;
      readonly afterRollback?: boolean;
    } = {},
  ): Promise<RetriedTask> {
    checkOptions('retry', options, {
      dependents: 'boolean',
      fresh: 'boolean',
      abortedSteps: true,
      afterRollback: 'boolean',
    });
    const query: QueryOf<'retryTask'> = {
      ...(options.dependents === true && { dependents: 'retry' }),
      ...toRetryChoices(options),
    };

    const result = await this.caller.execute('retryTask', { params: { id }, query });
    if (result.kind === 'ok') return result.response;
    // The task may have succeeded after an earlier attempt of this call.
    if (isRejectedRepeat(result, 'taskFinished')) return this.getTask(id);
    throw fromProblem(result.problem);
  }

  /**
   * Like a `retry` for each id in turn, with one request. Each result is a state or an error.
   * @internal
   */
  retryNamed(ids: readonly string[], options: RetryChoices): Promise<NamedRetryResult[]> {
    return retryNamed(this.caller, ids, options);
  }

  /**
   * Submits a copy of a finished task, with the same input and options, but without its start time
   * and deadlines. The copy is a new task, so all of its steps run again. If you give the copy an
   * `id`, repeating the call will not create a second task. The client's middleware does not run.
   * @throws QuorateError taskNotFound; taskNotFinished; uniqueConflict while an unfinished task has
   * the same unique key; invalidRequest for a workflow or its members; and what `submit` throws.
   */
  async rerun(id: string, options: { readonly id?: string } = {}): Promise<SubmitResult> {
    checkOptions('rerun', options, { id: true });
    return rerun(this.caller, id, options.id ?? this.createTaskId());
  }

  /** @internal QuorateClient makes UUIDs instead. Every command loads this class, so it must be small. */
  protected createTaskId(): string {
    return randomString(this.caller.context.random, TASK_ID_LENGTH);
  }

  /**
   * Sends a JSON value or a Uint8Array to a handler's `waitForSignal`. A signal that arrives early
   * is kept, and each wait takes the oldest unused signal with the name that it waits for. Each
   * call sends a new signal, unless an earlier call for this task and name had the same
   * `requestId`.
   * @throws QuorateError taskNotFound; taskFinished if it has ended without this signal;
   * invalidRequest if it runs no handler, or has no room for the value; stateFull.
   */
  async signal(
    id: string,
    name: string,
    value: unknown = null,
    options: { readonly requestId?: string } = {},
  ): Promise<void> {
    checkOptions('signal', options, { requestId: true });
    const { requestId = randomString(this.caller.context.random, 16) } = options;
    checkJsonInput(name, value);
    const body = { name, requestId, payload: encodeValue(value) ?? 'null' };
    await this.caller.request('signalTask', { params: { id }, body });
  }

  /**
   * Ends the `sleep` with this name now.
   *
   * @throws QuorateError taskNotFound; notSleeping if that sleep has not begun, or has ended.
   */
  async wake(id: string, name: string): Promise<void> {
    const result = await this.caller.execute('wakeTask', { params: { id }, body: { name } });
    if (result.kind === 'ok' || isRejectedRepeat(result, 'notSleeping')) return;
    throw fromProblem(result.problem);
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
    let query = toQuery<QueryOf<'listFailures'>>(filter);
    for (;;) {
      const { groups, cursor } = await this.caller.request('listFailures', { query });
      for (const group of groups) totals.add(group);
      if (cursor === null || totals.count >= maxTasks)
        return { groups: totals.list(), count: totals.count, isComplete: cursor === null };
      query = { ...query, cursor };
    }
  }

  /**
   * Retries the failed and cancelled tasks that match the filter. The options are the same as for
   * `retry`. The leader retries each task once, in the order of submission. If the leader refuses a
   * task, it still retries the others. The call continues after a failover. To retry an error
   * group, pass the group's `fingerprint` and `dependents: true`.
   *
   * A child task is left out, and counts as rejected, if one of its ancestors no longer waits for
   * it, for example because the parent has refunded the order. `retry` still runs such a child.
   * Of the tasks that share a unique key with `coalesce` or `replace`, only the newest can run.
   * With `dryRun`, the call changes nothing, and reports how many tasks match and which of them
   * would be left out. A dry run does not predict a full queue or a unique key that is taken.
   * @throws QuorateError invalidRequest if the filter is empty, has an undefined field, or matches
   * more than 500,000 tasks. After any other error, repeat the call to retry the remaining tasks.
   */
  async retryTasks(
    filter: BulkFilter<Name>,
    options: {
      readonly dependents?: boolean;
      readonly fresh?: boolean;
      readonly abortedSteps?: 'repeat' | 'keep' | undefined;
      readonly afterRollback?: boolean;
      readonly dryRun?: boolean;
      readonly onProgress?: (progress: BulkResult) => void;
    } = {},
  ): Promise<BulkResult> {
    checkOptions('retryTasks', options, {
      dependents: 'boolean',
      fresh: 'boolean',
      abortedSteps: true,
      afterRollback: 'boolean',
      dryRun: 'boolean',
      onProgress: true,
    });

    const { onProgress, abortedSteps, afterRollback, ...rest } = options;
    const request = {
      ...rest,
      ...(abortedSteps !== undefined && { abortedSteps }),
      ...(afterRollback === true && { afterRollback }),
      filter: toQuery(requireFilter('retryTasks', filter)),
    };
    return changeAll(this.caller, 'retryTasks', request, onProgress);
  }

  /**
   * Changes a pending task. `runAt` is `'now'`, a Date, milliseconds or an ISO 8601 time, and
   * also ends a delay or backoff. Pauses, limits and unique keys still apply.
   *
   * @throws QuorateError taskNotFound, taskNotPending, deadlineExceeded, stateFull.
   */
  async updateTask(id: string, update: WithDates<TaskUpdate>): Promise<TaskView> {
    const result = await this.caller.execute('updateTask', {
      params: { id },
      body: update as TaskUpdate,
    });
    if (result.kind === 'ok') return result.response;

    if (isRejectedRepeat(result, 'taskNotPending')) {
      // The task may have started because of an earlier attempt of this call.
      const task = await this.getTask(id);
      if (isUpdateApplied(task, update)) return task;
    }
    throw fromProblem(result.problem);
  }

  /**
   * Changes the pending tasks that match the filter, as `updateTask` does. If the leader refuses a
   * task, it still updates the others. Tasks that are submitted later are not affected. The call
   * continues after a failover.
   * @throws QuorateError invalidRequest if the filter is empty or has an undefined field;
   * upgradeUnfinished. After any other error, repeat the call to update the remaining tasks.
   */
  async updateTasks(
    filter: BulkFilter<Name>,
    update: WithDates<TaskUpdate>,
    options: { readonly onProgress?: (progress: BulkResult) => void } = {},
  ): Promise<BulkResult> {
    checkOptions('updateTasks', update, { priority: true, runAt: true });
    checkOptions('updateTasks', options, { onProgress: true });
    const request = {
      ...toQuery<TaskUpdate>(update),
      filter: toQuery(requireFilter('updateTasks', filter)),
    };
    return changeAll(this.caller, 'updateTasks', request, options.onProgress);
  }

  /**
   * Deletes a finished task with its input and result, and all its members, children and further
   * descendants. A child whose undoing is outstanding stays. After an error, repeat the call.
   *
   * @throws QuorateError taskNotFound; taskNotFinished, also for a descendant; permissionDenied if
   * the token may not delete every descendant.
   */
  deleteTask(id: string): Promise<void> {
    return this.caller.remove('deleteTask', id, 'taskNotFound');
  }

  /**
   * Deletes the finished tasks that match the filter, each with its descendants, as `deleteTask`
   * does. If the leader refuses a task, it still deletes the others. Tasks that finish later are not
   * affected. The call continues after a failover.
   *
   * A task whose undoing is outstanding is left out, and counts as rejected, unless the filter has
   * `ids` or `undo: 'outstanding'`. With `dryRun`, the call changes nothing, and reports how many
   * tasks match and which of them would be left out. A dry run does not predict other refusals.
   * @throws QuorateError invalidRequest if the filter is empty, has an undefined field, or matches
   * more than 500,000 tasks; upgradeUnfinished. After any other error, repeat the call to delete the
   * remaining tasks.
   */
  async deleteTasks(
    filter: BulkFilter<Name>,
    options: {
      readonly dryRun?: boolean;
      readonly onProgress?: (progress: BulkResult) => void;
    } = {},
  ): Promise<BulkResult> {
    checkOptions('deleteTasks', options, { dryRun: 'boolean', onProgress: true });
    const { onProgress, ...rest } = options;
    const request = { ...rest, filter: toQuery(requireFilter('deleteTasks', filter)) };
    return changeAll(this.caller, 'deleteTasks', request, onProgress);
  }

  /**
   * Deletes the tasks that finished more than `olderThan` ago (such as `'7d'`, or a number of
   * milliseconds), together with their results. The response has the number of deleted tasks in
   * `purged`. Repeat the call for as long as `more` is true. The token needs the role `operate`.
   * @throws QuorateError invalidRequest if the filter has an undefined field, or if `olderThan` is
   * less than a second but not 0.
   */
  async purgeTasks(
    olderThan: number | string,
    filter: PurgeFilter = {},
  ): Promise<ResponseOf<'purgeTasks'>> {
    requireFields('purgeTasks', 'the filter', filter);
    checkOptions('purgeTasks', filter, { kind: true, queue: true, state: true });
    requireValues('purgeTasks', filter);
    return this.caller.request('purgeTasks', { body: { ...filter, olderThan } });
  }

  /**
   * Creates or changes services, queues and schedules, and returns the differences. Either the
   * whole manifest is stored, or none of it. The call does not wait for rollouts; use
   * `applications.waitFor` for that if the result has a `deployment`, and else `services.waitFor`.
   * @throws QuorateError invalidRequest (with the path of the field), permissionDenied,
   * ownerConflict, serviceConflict, upgradeUnfinished, stateFull.
   */
  async apply(manifest: ManifestOf<Work>, options: ApplyOptions = {}): Promise<ApplyResult> {
    checkOptions('apply', options, {
      dryRun: 'boolean',
      prune: 'boolean',
      adopt: 'boolean',
      replace: 'boolean',
      source: true,
    });
    if (options.prune === true && isFields(manifest)) requirePrunedParts(manifest);

    const query: QueryOf<'apply'> = options.source === undefined ? {} : { source: options.source };
    for (const flag of ['dryRun', 'prune', 'adopt', 'replace'] as const) {
      if (options[flag] !== undefined) query[flag] = options[flag] ? 'true' : 'false';
    }
    return this.caller.request('apply', {
      query,
      body: checkFinite(expandDefinition<Manifest>(manifest)),
    });
  }

  /**
   * Streams the events of the cluster: `for await (const event of client.events({ after }))`. No
   * event is missed or delivered twice, even across a failover. To continue after a restart or in
   * another client, pass the `cursor` of the last event as `after`.
   * @throws CompactedError if the events after that cursor have been deleted. The error's `cursor`
   * is the oldest cursor that still works.
   */
  events(options: ByHandler<EventOptions, Name> = {}): AsyncGenerator<EventView, void, undefined> {
    return follow(this.caller.context, toQuery(options), this.caller.timeoutMs);
  }

  /**
   * Lists the events in the event log, newest first. `since` is in milliseconds since 1970. Only
   * admins can see changes to tokens and CAs.
   *
   * @throws QuorateError invalidRequest for an unknown `type` or `action`.
   */
  listAuditEvents(
    filter: Omit<ByHandler<QueryOf<'listAuditEvents'>, Name>, 'cursor'> = {},
  ): List<AuditEvent> {
    return this.caller.list('listAuditEvents', { query: toQuery(filter) }, (page) => page.events);
  }

  /**
   * The last known status of each manager while the client is searching for a leader. At other
   * times this is null.
   * @internal
   */
  get withoutLeader(): string | null {
    const { managers } = this.caller.context;
    return managers.searching ? managers.summary() : null;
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
      prepared = withPayload(expandTask(task));
    } catch (error) {
      settle(toRefusedResult(task.id, error));
      return;
    }

    const bytes = estimateBytes(prepared);
    this.#batcher.add({ task: prepared, bytes, awaitsResult, list, settle, fail });
  }
}

// The calls that must refuse a surplus argument, each with its number of parameters.
limitArguments('', Client, { cancel: 2, cancelTasks: 2, retry: 2, retryTasks: 2, apply: 2 });
limitArguments('', Client, { signal: 4, wake: 2, updateTask: 2, deleteTask: 1, purgeTasks: 2 });
limitArguments('', Client, { rerun: 2, retryNamed: 2, updateTasks: 3, deleteTasks: 2 });
limitArguments('queues.', QueuesApi, { upsert: 2, update: 2, reset: 1, pause: 1, resume: 2 });
limitArguments('queues.', QueuesApi, { pauseGroup: 2, resumeGroup: 2, updateGroup: 3 });
limitArguments('schedules.', SchedulesApi, { upsert: 2, delete: 1, pause: 1, resume: 1, run: 2 });
limitArguments('services.', ServicesApi, { upsert: 2, scale: 2, delete: 1, exec: 3 });
limitArguments('services.', ServicesApi, { restart: 2, rollback: 2 });
limitArguments('applications.', ApplicationsApi, { rollback: 2, delete: 1 });
limitArguments('volumes.', VolumesApi, { move: 3, delete: 1, deleteCopy: 2 });
limitArguments('volumes.', VolumesApi, { planRestore: 2, restore: 2 });
limitArguments('secrets.', SecretsApi, { set: 2, revert: 3, delete: 2 });
limitArguments('backups.', BackupsApi, { setStore: 1, deleteStore: 0, delete: 1 });
limitArguments('channels.', ChannelsApi, { upsert: 2, mute: 1, delete: 1 });
limitArguments('nodes.', NodesApi, { drain: 2, undrain: 1, delete: 1 });
limitArguments('managers.', ManagersApi, { delete: 1, promote: 1, demote: 1 });
limitArguments('managers.', ManagersApi, { transferLeadership: 1, move: 2 });
limitArguments('tokens.', TokensApi, { create: 1, revoke: 1 });
limitArguments('ca.', CaApi, { rotate: 0, prune: 1, setRecoveryKey: 1 });
limitArguments('cluster.', ClusterApi, { pause: 0, resume: 0 });
limitArguments('cluster.', ClusterApi, { updateSettings: 1, finishUpgrade: 0 });

/** An undefined service would be left out of the request, and `prune` would then remove it. */
function requirePrunedParts(manifest: Fields): void {
  for (const section of ['services', 'schedules', 'registries']) {
    if (!(section in manifest)) continue;
    requireFields('apply with prune', section, manifest[section]);
    requireValues(`apply with prune: ${section}`, manifest[section] as Fields);
  }
}

function isUpdateApplied(task: TaskView, update: WithDates<TaskUpdate>): boolean {
  const { priority = task.priority, runAt = 'now' } = update;
  if (priority !== task.priority) return false;
  return runAt === 'now' || new Date(runAt).getTime() <= task.runAt;
}

async function* reversed<Page>(pages: AsyncIterable<Page>): AsyncIterable<Page> {
  const all: Page[] = [];
  for await (const page of pages) all.push(page);
  yield* all.reverse();
}
