import type {
  ApplyResult,
  Manifest,
  ServiceDefinition,
  ServiceEndpoint,
  ServiceSummary,
  ServiceView,
} from '../protocol/service-schemas.js';
import { type RolloutOptions, waitForRollout } from './services.js';
import { type Clock, systemClock } from '../clock.js';
import { type DrainOptions, waitUntilDrained } from './drain.js';
import { type VerifyOptions, verifyState } from './verify.js';
import type { UnaryTransport } from '../protocol/transport.js';
import type { AuditEvent } from '../protocol/event-schemas.js';
import type { EventView } from '../protocol/events.js';
import type { CreatedToken, CreateTokenBody } from '../protocol/access-schemas.js';
import { ERROR_STATUS, type ErrorCode, type Problem, QuorateError } from '../protocol/errors.js';
import type { ResponseOf, RequestInput, QueryOf } from '../protocol/http.js';
import type { ManagersResponse, ManagerView, Verification } from '../protocol/manager-schemas.js';
import type { Overview, Throughput } from '../protocol/overview-schemas.js';
import type { RouteName } from '../protocol/routes.js';
import type { ScheduleBody, ScheduleView } from '../protocol/schedule-schemas.js';
import type {
  ClusterView,
  Explanation,
  LeaderResponse,
  NodeView,
  PausesResponse,
  RetriedTask,
  SubmitResult,
  TaskRequest,
  TaskView,
  PurgeFilter,
  TaskUpdate,
} from '../protocol/schemas.js';
import { SECRET_LENGTH } from '../protocol/token.js';
import { type ErrorGroup, ErrorGroupTotals } from '../model/error-groups.js';
import { RUN_ID_LENGTH } from '../model/schedule.js';
import type { QueueOptions, QueueView } from '../protocol/queue-schemas.js';
import { type Random, systemRandom, randomString } from '../random.js';
import { checkOptions } from './check-options.js';
import { parseDurationOption } from './duration.js';
import { type EventOptions, follow } from './events.js';
import type {
  AnyRun,
  ByHandler,
  TaskWithId,
  ScheduleOf,
  WithDates,
  WorkflowOf,
} from './handler-types.js';
import { prepareTask, SubmitBatcher } from './submit-batcher.js';
import { type LogOptions, type LogChunk, readLog } from './logs.js';
import { Managers } from './managers.js';
import { toErrorCode, TasksRejectedError } from './errors.js';
import { toQuery } from './request.js';
import { type RetryContext, type RetryLimits, execute } from './retry.js';
import { TaskWaiter, type WaitOptions } from './wait.js';
import { getSuccessor } from './join.js';
import type {
  SubmittedWorkflow,
  WorkflowGraph,
  WorkflowRequest,
  WorkflowTask,
  WorkflowView,
} from '../protocol/workflow-schemas.js';

export interface ClientOptions {
  /** Base URLs of some managers, such as http://127.0.0.1:7101. The client finds the others. */
  readonly managers: readonly string[];
  /** The limit for one operation with all its retries: `'30s'` (the default), or milliseconds. */
  readonly requestTimeout?: number | string;
  /** The limit for one attempt at one manager: `'5s'` (the default), or milliseconds. */
  readonly attemptTimeout?: number | string;
  /** The transport. close() does not close it. */
  readonly transport: UnaryTransport;
  readonly clock?: Clock;
  readonly random?: Random;
}

export interface GetTaskOptions {
  /** How long to wait for the task to finish: `'10s'`, or milliseconds. At most a minute. */
  readonly wait?: number | string;
  readonly consistency?: 'linearizable' | 'stale';
}
export type TaskFilter<Name extends string = string> = ByHandler<QueryOf<'listTasks'>, Name>;
export type TaskList = ResponseOf<'listTasks'>;
export type FailureFilter<Name extends string = string> = ByHandler<
  Omit<QueryOf<'listFailures'>, 'cursor'>,
  Name
>;
export interface ErrorGroupList {
  /** The largest first. */
  readonly groups: ErrorGroup[];
  /** The number of failed tasks in all groups. */
  readonly count: number;
  /** False if the search ended at `maxTasks`: older failures are not counted. */
  readonly isComplete: boolean;
}
export interface ErrorGroupRetry {
  /** The number of tasks that were found. */
  readonly total: number;
  readonly retried: number;
  /** The tasks that the cluster refused to retry, such as those of a full queue. */
  readonly rejected: readonly { readonly id: string; readonly error: QuorateError }[];
}
export type NodeList = ResponseOf<'listNodes'>;

/**
 * A client of the cluster over a given transport. It finds the leader, repeats calls that failed,
 * and sends concurrent submits in one request. If the cluster rejects a call, the error is a
 * QuorateError with a stable `code`.
 */
export class Client<Name extends string = string, Run extends AnyRun = AnyRun> {
  readonly #transport: UnaryTransport;
  readonly #clock: Clock;
  readonly #managers: Managers;
  readonly #context: RetryContext;
  /** The limit for one operation with all its retries. */
  readonly timeoutMs: number;
  readonly #attemptMs: number;
  readonly #batcher: SubmitBatcher;
  readonly #waiter: TaskWaiter;
  #learned = false;

  constructor(options: ClientOptions) {
    this.#transport = options.transport;
    this.#clock = options.clock ?? systemClock;
    const random = options.random ?? systemRandom;
    this.timeoutMs = parseDurationOption('requestTimeout', options.requestTimeout ?? '30s');
    this.#attemptMs = parseDurationOption('attemptTimeout', options.attemptTimeout ?? '5s');
    this.#managers = new Managers({
      addresses: options.managers,
      transport: this.#transport,
      clock: this.#clock,
      random,
    });
    this.#waiter = new TaskWaiter({
      clock: this.#clock,
      timeoutMs: this.timeoutMs,
      attemptMs: this.#attemptMs,
      poll: (id, query, limits) =>
        this.#request('getTask', { params: { id }, query, body: null }, limits),
    });
    this.#context = {
      transport: this.#transport,
      managers: this.#managers,
      clock: this.#clock,
      random,
    };
    this.#batcher = new SubmitBatcher({
      context: this.#context,
      timeoutMs: this.timeoutMs,
      attemptMs: this.#attemptMs,
    });
  }

  /**
   * Submits one task. Resolves when it is committed. Concurrent calls share a request, but each has
   * its own outcome.
   */
  submit(task: TaskWithId<Run>): Promise<SubmitResult> {
    return this.submitOne(task, false);
  }

  /** With `awaitsResult`, the response may be held briefly, and then have the task's `result`. */
  protected submitOne(task: TaskWithId<Run>, awaitsResult: boolean): Promise<SubmitResult> {
    return new Promise((resolve, reject) => {
      this.#enqueue(
        task,
        (result) => {
          if (result.error === null) resolve(result);
          else reject(new QuorateError(toErrorCode(result.error), result.error.detail));
        },
        reject,
        awaitsResult,
      );
    });
  }

  /**
   * Submits tasks in order, and resolves with one result for each. Rejects with TasksRejectedError
   * if some were rejected, or if the outcome of some is unknown.
   */
  submitMany(tasks: readonly TaskWithId<Run>[]): Promise<SubmitResult[]> {
    if (!Array.isArray(tasks))
      return Promise.reject(
        new QuorateError('invalidRequest', `tasks: expected an array, got ${describeType(tasks)}`),
      );
    return new Promise((resolve, reject) => {
      const results = new Array<SubmitResult>(tasks.length);
      let left = tasks.length;
      const done = (): void => {
        if (results.some(({ error }) => error !== null)) reject(new TasksRejectedError(results));
        else resolve(results);
      };
      if (left === 0) done();
      for (let index = 0; index < tasks.length; index++) {
        this.#enqueue(
          tasks[index] as TaskWithId<Run>,
          (result) => {
            results[index] = result;
            if (--left === 0) done();
          },
          reject,
        );
      }
    });
  }

  async getTask(id: string, options: GetTaskOptions = {}): Promise<TaskView> {
    const waitMs = parseDurationOption('wait', options.wait ?? 0);
    return this.#request(
      'getTask',
      { params: { id }, query: { ...options }, body: null },
      { attemptMs: this.#attemptMs + waitMs, timeoutMs: this.timeoutMs + waitMs },
    );
  }

  /**
   * Waits until the task is finished, and resolves with it. Continues after a failover.
   *
   * @throws WaitTimeoutError after `timeout`; the signal's reason; QuorateError when no manager
   * responds for the client's `requestTimeout`.
   */
  waitFor(id: string, options: WaitOptions = {}): Promise<TaskView> {
    return this.#waiter.waitFor(id, options);
  }

  /** Like waitFor, but follows a `coalesce` task to the tasks that replace it. */
  async waitForLatest(id: string, options: Omit<WaitOptions, 'timeout'> = {}): Promise<TaskView> {
    let task = await this.waitFor(id, options);
    for (let next = getSuccessor(task); next !== null; next = getSuccessor(task))
      task = await this.waitFor(next, options);
    return task;
  }

  /**
   * With `await`: one page of matching tasks, which has `limit` of them (default 100) unless it is
   * the last. With `for await`: all matching tasks, fetched page by page.
   */
  listTasks(filter: TaskFilter<Name> = {}): Promise<TaskList> & AsyncIterable<TaskView> {
    const first = this.#fillPage(filter);
    const rest = (cursor: string) => this.tasks({ ...filter, cursor });
    return Object.assign(first, {
      async *[Symbol.asyncIterator]() {
        const { tasks, cursor } = await first;
        yield* tasks;
        if (cursor !== null) yield* rest(cursor);
      },
    });
  }

  async #fillPage(filter: TaskFilter<Name>): Promise<TaskList> {
    const { limit = 100 } = filter;
    // By id, because a task that finishes between two requests is found twice.
    const found = new Map<string, TaskView>();
    let page = await this.scanTasks({ ...filter, limit });
    for (;;) {
      for (const task of page.tasks) found.set(task.id, task);
      if (page.cursor === null || found.size >= limit)
        return { ...page, tasks: [...found.values()] };
      page = await this.scanTasks({ ...filter, limit: limit - found.size, cursor: page.cursor });
    }
  }

  /** One step of a search: the matches that a manager finds in a few milliseconds, maybe none. */
  scanTasks(filter: TaskFilter<Name> = {}): Promise<TaskList> {
    return this.#request('listTasks', { params: {}, query: toQuery(filter), body: null });
  }

  /** Iterates over all matching tasks. `onProgress` gets the time of the last task scanned. */
  async *tasks(
    filter: TaskFilter<Name> = {},
    onProgress: (scannedAt: number) => void = () => {},
  ): AsyncIterable<TaskView> {
    let page = await this.scanTasks(filter);
    for (;;) {
      if (page.lastScannedAt !== null) onProgress(page.lastScannedAt);
      yield* page.tasks;
      if (page.cursor === null) return;
      page = await this.scanTasks({ ...filter, cursor: page.cursor });
    }
  }

  /**
   * The events of the cluster: `for await (const event of client.events({ after }))`. None is
   * missing or comes twice, also after a failover. To continue after a restart or in another
   * client, give the `cursor` of the last event as `after`.
   *
   * @throws CompactedError if the events after that cursor have been deleted. Its `cursor` is the
   * oldest one that works.
   */
  events(options: ByHandler<EventOptions, Name> = {}): AsyncGenerator<EventView, void, undefined> {
    return follow(this.#context, toQuery(options), this.timeoutMs);
  }

  /**
   * The output of a task: `for await (const { stream, bytes } of client.logs(id, { follow: true }))
   * process[stream].write(bytes)`. With `follow` it continues over failovers and attempts until the
   * task is finished. A reader that is too slow learns how many bytes it has missed.
   */
  logs(id: string, options: LogOptions = {}): AsyncGenerator<LogChunk, void, undefined> {
    checkOptions('logs', options, { follow: true, after: true, last: true, signal: true });
    const fetchPage = (query: QueryOf<'getLog'>, signal: AbortSignal | undefined) => {
      const waitMs = parseDurationOption('wait', query.wait ?? 0) || 0;
      const limits = {
        attemptMs: this.#attemptMs + waitMs,
        timeoutMs: this.timeoutMs + waitMs,
        ...(signal === undefined ? {} : { signal }),
      };
      return this.#request('getLog', { params: { id }, query, body: null }, limits);
    };
    return readLog(fetchPage, options, this.#clock);
  }

  /** Iterates over the event log, newest first. */
  async *audit(
    filter: Omit<ByHandler<QueryOf<'listAuditEvents'>, Name>, 'cursor'> = {},
  ): AsyncIterable<AuditEvent> {
    let cursor: string | null = null;
    do {
      const page: ResponseOf<'listAuditEvents'> = await this.#request('listAuditEvents', {
        params: {},
        query: toQuery(cursor === null ? filter : { ...filter, cursor }),
        body: null,
      });
      yield* page.events;
      cursor = page.cursor;
    } while (cursor !== null);
  }

  /**
   * Cancels a task; a string is the reason. A running task ends when its code has stopped. With
   * `force` it ends at once, and releases its slots, key and limits even if the code still runs.
   */
  async cancel(
    id: string,
    options: string | { readonly reason?: string; readonly force?: boolean } = {},
  ): Promise<TaskView> {
    const body = typeof options === 'string' ? { reason: options } : options;
    const input = { params: { id }, query: {}, body };
    const result = await this.#execute('cancelTask', input);
    if (result.kind === 'ok') return result.response;
    if (result.ambiguous && result.problem.code === 'taskFinished') {
      // An earlier attempt of this call may have cancelled the task.
      const task = await this.getTask(id);
      if (task.state === 'cancelled') return task;
    }
    throw toError(result.problem);
  }

  /**
   * Reruns a failed or cancelled task with all its attempts, or ends a pending task's backoff. Of a
   * workflow or array it reruns what did not succeed. The response names the tasks that ended because
   * of it, and `dependents: true` reruns those too.
   */
  async retry(id: string, options: { readonly dependents?: boolean } = {}): Promise<RetriedTask> {
    checkOptions('retry', options, { dependents: true });
    const query = options.dependents === true ? ({ dependents: 'retry' } as const) : {};
    const result = await this.#execute('retryTask', { params: { id }, query, body: null });
    if (result.kind === 'ok') return result.response;
    // The task may have succeeded after an earlier attempt of this call.
    if (result.ambiguous && result.problem.code === 'taskFinished') return this.getTask(id);
    throw toError(result.problem);
  }

  /**
   * Groups the failed tasks by their error. Reads the newest first, and stops at the end of the
   * page that reaches `maxTasks` (default 20,000). `tasks({ fingerprint })` lists those of a group.
   */
  async listErrorGroups(
    filter: FailureFilter<Name> = {},
    options: { readonly maxTasks?: number } = {},
  ): Promise<ErrorGroupList> {
    checkOptions('listErrorGroups', options, { maxTasks: true });
    const { maxTasks = 20_000 } = options;
    if (!(maxTasks >= 1))
      throw new QuorateError('invalidRequest', `maxTasks: expected at least 1, got ${maxTasks}`);
    const totals = new ErrorGroupTotals();
    for (let query = toQuery<QueryOf<'listFailures'>>(filter); ; ) {
      const { groups, cursor } = await this.#request('listFailures', {
        params: {},
        query,
        body: null,
      });
      for (const group of groups) totals.add(group);
      if (cursor === null || totals.count >= maxTasks)
        return { groups: totals.list(), count: totals.count, isComplete: cursor === null };
      query = { ...query, cursor };
    }
  }

  /**
   * Retries the failed tasks of an error group that match `filter`, one by one in the order of their
   * submits. A task that the cluster refuses is listed in `rejected`, and the others continue.
   *
   * @throws QuorateError if the search fails, the token is refused, or no leader responds. A
   * repeated call continues with the tasks that are still failed.
   */
  async retryErrorGroup(
    fingerprint: string,
    filter: Omit<FailureFilter<Name>, 'fingerprint'> = {},
    onProgress: (progress: ErrorGroupRetry) => void = () => {},
  ): Promise<ErrorGroupRetry> {
    // Without one, the search would find every failed task.
    if (typeof fingerprint !== 'string')
      throw new QuorateError(
        'invalidRequest',
        `fingerprint: expected a string, got ${describeType(fingerprint)}`,
      );
    // Search first, or a task that fails again could be found again and again.
    const found = new Map<string, number>();
    for await (const task of this.tasks({ ...filter, fingerprint, state: 'failed', limit: 1000 }))
      found.set(task.id, task.submittedRevision);
    const rejected: { id: string; error: QuorateError }[] = [];
    let progress = { total: found.size, retried: 0, rejected };
    for (const [id] of [...found].reverse().sort((a, b) => a[1] - b[1])) {
      try {
        await this.retry(id);
        progress = { ...progress, retried: progress.retried + 1 };
      } catch (error) {
        if (!(error instanceof QuorateError) || !concernsOneTask(error.code)) throw error;
        rejected.push({ id, error });
      }
      onProgress(progress);
    }
    return progress;
  }

  /**
   * Changes a pending task. `runAt` is `'now'`, a Date, milliseconds or an ISO 8601 time, and
   * also ends a delay or backoff. Pauses, limits and unique keys still apply.
   *
   * @throws QuorateError taskNotFound, taskNotPending, deadlineExceeded, stateFull.
   */
  async updateTask(id: string, update: WithDates<TaskUpdate>): Promise<TaskView> {
    const result = await this.#execute('updateTask', {
      params: { id },
      query: {},
      body: update as TaskUpdate,
    });
    if (result.kind === 'ok') return result.response;
    if (result.ambiguous && result.problem.code === 'taskNotPending') {
      // The task may have started because of an earlier attempt of this call.
      const task = await this.getTask(id);
      const { priority = task.priority, runAt = 'now' } = update;
      if (
        priority === task.priority &&
        (runAt === 'now' || new Date(runAt).getTime() <= task.runAt)
      )
        return task;
    }
    throw toError(result.problem);
  }

  /**
   * Deletes a finished task, with its input and result.
   *
   * @throws QuorateError taskNotFound, taskNotFinished.
   */
  deleteTask(id: string): Promise<void> {
    return this.#remove('deleteTask', id, 'taskNotFound');
  }

  /**
   * Submits a graph of tasks, whole or not at all. A repeated call is the same workflow. `waitFor`,
   * `cancel`, `retry`, `explain` and `deleteTask` take its id.
   *
   * @throws QuorateError invalidRequest (a cycle, too many tasks), dependencyNotFound, bodyTooLarge,
   * and what submit() throws.
   */
  submitWorkflow(workflow: WorkflowOf<Run> & { readonly id: string }): Promise<SubmittedWorkflow> {
    const body = workflow as unknown as WorkflowRequest;
    return this.#request('submitWorkflow', { params: {}, query: {}, body });
  }

  /** The state and counts of a workflow or array. Rejects with `workflowNotFound`. */
  getWorkflow(id: string, options: GetTaskOptions = {}): Promise<WorkflowView> {
    const waitMs = parseDurationOption('wait', options.wait ?? 0);
    return this.#request(
      'getWorkflow',
      { params: { id }, query: { ...options }, body: null },
      { attemptMs: this.#attemptMs + waitMs, timeoutMs: this.timeoutMs + waitMs },
    );
  }

  /** Iterates over workflows and arrays, newest first, the unfinished ones before the others. */
  async *workflows(filter: QueryOf<'listWorkflows'> = {}): AsyncIterable<WorkflowView> {
    for (let query = filter; ; ) {
      const page = await this.#request('listWorkflows', { params: {}, query, body: null });
      yield* page.workflows;
      if (page.cursor === null) return;
      query = { ...filter, cursor: page.cursor };
    }
  }

  /** A workflow as at most 60 steps. Throws QuorateError workflowNotFound. */
  getWorkflowGraph(id: string): Promise<WorkflowGraph> {
    return this.#request('getWorkflowGraph', { params: { id }, query: {}, body: null });
  }

  /** Iterates over the tasks of a workflow or array, each after its dependencies. */
  async *workflowTasks(
    id: string,
    filter: Pick<QueryOf<'listWorkflowTasks'>, 'state' | 'step'> = {},
  ): AsyncIterable<WorkflowTask> {
    for (let query: QueryOf<'listWorkflowTasks'> = { ...filter, limit: 1000 }; ; ) {
      const page = await this.#request('listWorkflowTasks', { params: { id }, query, body: null });
      yield* page.tasks;
      if (page.cursor === null) return;
      query = { ...query, cursor: page.cursor };
    }
  }

  explain(id: string): Promise<Explanation> {
    return this.#request('explainTask', { params: { id }, query: {}, body: null });
  }

  /** Deletes tasks that finished more than `olderThan` ago, with results. Repeat while `more`. */
  purgeTasks(
    olderThan: number | string,
    filter: PurgeFilter = {},
  ): Promise<ResponseOf<'purgeTasks'>> {
    return this.#request('purgeTasks', { params: {}, query: {}, body: { ...filter, olderThan } });
  }

  /** Returns the configured and effective limits of the state, and its size, all in bytes. */
  getSettings(): Promise<ResponseOf<'getSettings'>> {
    return this.#request('getSettings', { params: {}, query: {}, body: null });
  }

  /**
   * Sets the cluster's name, and the limits for the size of the state and of large inputs (1 MiB to
   * 1 TiB each, else `invalidRequest`). Beyond them, submits are rejected with `stateFull`. Needs
   * the admin role.
   */
  updateSettings(settings: {
    readonly name?: string;
    readonly maxStateBytes?: number;
    readonly maxPayloadStorageBytes?: number;
  }): Promise<ResponseOf<'updateSettings'>> {
    return this.#request('updateSettings', { params: {}, query: {}, body: settings });
  }

  /**
   * Compares the state of all managers at one revision. Needs the role `operate`. Resolves also if
   * they differ: check `outcome`. If `wait` ends first, `done` is false.
   */
  verify(options: VerifyOptions = {}): Promise<Verification> {
    const input = { params: {}, query: {}, body: null };
    return verifyState(
      {
        start: () => this.#request('startVerification', input),
        get: (revision) =>
          this.#request('getVerification', { ...input, params: { id: String(revision) } }),
      },
      this.#clock,
      options,
    );
  }

  /** Activates the newest cluster version that all managers know. There is no downgrade then. */
  finishUpgrade(): Promise<ResponseOf<'finishUpgrade'>> {
    return this.#request('finishUpgrade', { params: {}, query: {}, body: null });
  }

  /**
   * Creates or changes services, queues and schedules, and returns what differed. Nothing is applied
   * if any part is invalid. It does not wait for rollouts: see `waitForService`.
   *
   * @throws QuorateError invalidRequest (with the path of the field), permissionDenied,
   * serviceConflict, upgradeUnfinished, stateFull.
   */
  async apply(
    manifest: Manifest,
    options: { readonly dryRun?: boolean | undefined } = {},
  ): Promise<ApplyResult> {
    const query = options.dryRun ? ({ dryRun: 'true' } as const) : {};
    return this.#request('apply', { params: {}, query, body: checkFinite(manifest) });
  }

  /** Like `apply`, for one service. Needs the role execute. */
  async upsertService(id: string, definition: ServiceDefinition): Promise<ServiceView> {
    await this.apply({ services: { [id]: definition } });
    return this.getService(id);
  }

  /** All services, sorted by id. */
  async listServices(): Promise<ServiceSummary[]> {
    return (await this.#request('listServices', { params: {}, query: {}, body: null })).services;
  }

  /** A service with its instances. Throws QuorateError serviceNotFound. */
  getService(id: string, query: QueryOf<'getService'> = {}): Promise<ServiceView> {
    return this.#request('getService', { params: { id }, query, body: null });
  }

  /** The addresses of a service's healthy instances. */
  async listEndpoints(id: string): Promise<ServiceEndpoint[]> {
    return (await this.#request('listEndpoints', { params: { id }, query: {}, body: null }))
      .endpoints;
  }

  /** Sets the number of replicas. Throws QuorateError serviceConflict for a global service. */
  scaleService(id: string, replicas: number): Promise<ServiceView> {
    return this.#request('scaleService', { params: { id }, query: {}, body: { replicas } });
  }

  /** Replaces all instances by a rollout of the same definition. */
  restartService(id: string): Promise<ServiceView> {
    const body = { requestId: randomString(this.#context.random, 16) };
    return this.#request('restartService', { params: { id }, query: {}, body });
  }

  /** Rolls out an earlier version, by default the last that completed. Throws serviceConflict. */
  rollbackService(id: string, version?: number): Promise<ServiceView> {
    const requestId = randomString(this.#context.random, 16);
    const body = version === undefined ? { requestId } : { version, requestId };
    return this.#request('rollbackService', { params: { id }, query: {}, body });
  }

  /** Begins to stop its instances. The service is deleted when they have ended. */
  async removeService(id: string): Promise<void> {
    const result = await this.#execute('removeService', { params: { id }, query: {}, body: null });
    // An earlier attempt without a response may have removed it.
    if (
      result.kind === 'rejected' &&
      !(result.ambiguous && result.problem.code === 'serviceNotFound')
    )
      throw toError(result.problem);
  }

  /**
   * Resolves when the service has exactly its desired instances, healthy and of one version.
   *
   * @throws RolloutError rolloutFailed, rolloutIncomplete; the signal's reason.
   */
  waitForService(id: string, options: RolloutOptions = {}): Promise<ServiceView> {
    return waitForRollout(() => this.getService(id), this.#clock, options);
  }

  /** The queues that have settings, a pause or tasks, sorted by name. Reads all pages. */
  async listQueues(): Promise<QueueView[]> {
    const queues: QueueView[] = [];
    for (let query: QueryOf<'listQueues'> = {}; ; ) {
      const page = await this.#request('listQueues', { params: {}, query, body: null });
      queues.push(...page.queues);
      if (page.cursor === null) return queues;
      query = { cursor: page.cursor };
    }
  }

  /** The settings and counts of a queue. An unused one has default settings and counts of 0. */
  getQueue(name: string): Promise<QueueView> {
    return this.#request('getQueue', { params: { id: name }, query: {}, body: null });
  }

  /**
   * Replaces the settings of a queue; omitted ones get their defaults. A pause and the used part of
   * a rate limit stay, so a program can call this at each start. Needs the role operate.
   *
   * @throws QuorateError invalidRequest (with field and reason), tooManyQueues, stateFull.
   */
  async upsertQueue(name: string, options: QueueOptions): Promise<QueueView> {
    return this.#request('upsertQueue', {
      params: { id: name },
      query: {},
      body: checkFinite(options),
    });
  }

  /** Like `upsertQueue`, but changes only the given settings. null restores a default. */
  async updateQueue(name: string, changes: QueueOptions): Promise<QueueView> {
    return this.#request('updateQueue', {
      params: { id: name },
      query: {},
      body: checkFinite(changes),
    });
  }

  /** Removes the settings of a queue. Its tasks and its pause stay. */
  resetQueue(name: string): Promise<QueueView> {
    return this.#request('resetQueue', { params: { id: name }, query: {}, body: null });
  }

  /** Stops starting this queue's tasks, or all. Running ones continue. Returns all pauses. */
  pause(queue?: string): Promise<PausesResponse> {
    return this.#request('pause', {
      params: {},
      query: {},
      body: queue === undefined ? {} : { queue },
    });
  }

  /** Starts tasks again. A queue that was paused by name must be resumed by name. */
  resume(queue?: string): Promise<PausesResponse> {
    return this.#request('resume', {
      params: {},
      query: {},
      body: queue === undefined ? {} : { queue },
    });
  }

  /**
   * Reads all pages. Each word of `text` must occur in the id, state or labels. `order` is `id` (the
   * default), `state`, `utilization`, `tasks` or `failures`, with a minus for downwards.
   */
  async listNodes(filter: Pick<QueryOf<'listNodes'>, 'text' | 'order'> = {}): Promise<NodeView[]> {
    checkOptions('listNodes', filter, { text: true, order: true });
    const nodes: NodeView[] = [];
    let cursor: string | null = null;
    do {
      const page: NodeList = await this.#request('listNodes', {
        params: {},
        query: cursor === null ? filter : { ...filter, cursor },
        body: null,
      });
      for (const node of page.nodes) nodes.push(node);
      cursor = page.cursor;
    } while (cursor !== null);
    return nodes;
  }

  /** Reads all pages, sorted by id. With `failing`, only those that no longer succeed. */
  async listSchedules(
    filter: { readonly failing?: boolean | undefined } = {},
  ): Promise<ScheduleView[]> {
    checkOptions('listSchedules', filter, { failing: true });
    const query = { limit: 1000, ...(filter.failing === true && { failing: 'true' as const }) };
    const schedules: ScheduleView[] = [];
    let cursor: string | null = null;
    do {
      const page: ResponseOf<'listSchedules'> = await this.#request('listSchedules', {
        params: {},
        query: cursor === null ? query : { ...query, cursor },
        body: null,
      });
      for (const schedule of page.schedules) schedules.push(schedule);
      cursor = page.cursor;
    } while (cursor !== null);
    return schedules;
  }

  getSchedule(id: string): Promise<ScheduleView> {
    return this.#request('getSchedule', { params: { id }, query: {}, body: null });
  }

  /** Creates or changes the schedule with this id. Idempotent. */
  upsertSchedule(schedule: ScheduleOf<Run>): Promise<ScheduleView> {
    return this.#request('upsertSchedule', {
      params: {},
      query: {},
      body: schedule as ScheduleBody,
    });
  }

  /** Removes the schedule. Its tasks continue. */
  removeSchedule(id: string): Promise<void> {
    return this.#remove('removeSchedule', id, 'scheduleNotFound');
  }

  pauseSchedule(id: string): Promise<ScheduleView> {
    return this.#request('pauseSchedule', { params: { id }, query: {}, body: null });
  }

  /** The schedule continues with its next due time. */
  resumeSchedule(id: string): Promise<ScheduleView> {
    return this.#request('resumeSchedule', { params: { id }, query: {}, body: null });
  }

  /**
   * Submits a task of the schedule now, even if it is paused. Calls with the same `runId` submit one
   * task.
   *
   * @throws QuorateError uniqueConflict: its overlap is `skip`, and a run is unfinished.
   */
  runSchedule(
    id: string,
    options: { readonly runId?: string | undefined } = {},
  ): Promise<{ taskId: string }> {
    checkOptions('runSchedule', options, { runId: true });
    const { runId = randomString(systemRandom, RUN_ID_LENGTH) } = options;
    return this.#request('triggerSchedule', { params: { id }, query: {}, body: { runId } });
  }

  getNode(id: string): Promise<NodeView> {
    return this.#request('getNode', { params: { id }, query: {}, body: null });
  }

  /**
   * Assigns no new tasks to the node. With `wait`, rejects with `drainIncomplete` if only stuck
   * tasks are left after any deadline, or if the node is undrained.
   */
  async drain(id: string, options: DrainOptions = {}): Promise<NodeView> {
    checkOptions('drain', options, { deadline: true, wait: true, onProgress: true });
    const { deadline, wait } = options;
    const query = deadline === undefined ? {} : { deadline };
    const node = await this.#request('drainNode', { params: { id }, query, body: null });
    return wait === true ? waitUntilDrained(this, this.#clock, node, options) : node;
  }

  undrain(id: string): Promise<NodeView> {
    return this.#request('undrainNode', { params: { id }, query: {}, body: null });
  }

  /** Removes the node, revokes its certificate and frees its name, even if its worker is down. */
  removeNode(id: string): Promise<void> {
    return this.#remove('removeNode', id, 'nodeNotFound');
  }

  /** If an earlier attempt had no response, "not found" means that it succeeded. */
  async #remove(
    route: 'deleteTask' | 'removeNode' | 'removeSchedule' | 'removeManager',
    id: string,
    notFoundCode: ErrorCode,
  ): Promise<void> {
    const result = await this.#execute(route, { params: { id }, query: {}, body: null });
    if (result.kind === 'ok' || (result.ambiguous && result.problem.code === notFoundCode)) return;
    throw toError(result.problem);
  }

  /** The state of the cluster as the dashboard's first page shows it. */
  overview(): Promise<Overview> {
    return this.#request('getOverview', { params: {}, query: {}, body: null });
  }

  /**
   * How many tasks finished in each step of a range (default `1h`), in all queues or in one. It is
   * counted from the finished tasks that are kept. A long history takes several calls: until then,
   * `completeSince` is later than `startAt`.
   */
  throughput(query: QueryOf<'getThroughput'> = {}): Promise<Throughput> {
    return this.#request('getThroughput', { params: {}, query, body: null });
  }

  /** The managers of the cluster, as its leader knows them. */
  listManagers(): Promise<ManagersResponse> {
    return this.#request('listManagers', { params: {}, query: {}, body: null });
  }

  /** Resolves when the removal is committed. The manager itself may run for a moment longer. */
  removeManager(name: string): Promise<void> {
    return this.#remove('removeManager', name, 'managerNotFound');
  }

  promoteManager(name: string): Promise<ManagerView> {
    return this.#request('promoteManager', { params: { id: name }, query: {}, body: null });
  }

  demoteManager(name: string): Promise<ManagerView> {
    return this.#request('demoteManager', { params: { id: name }, query: {}, body: null });
  }

  transferLeadership(name: string): Promise<ManagerView> {
    return this.#request('transferLeadership', { params: { id: name }, query: {}, body: null });
  }

  /** Changes a manager's addresses: `peer` is HOST:PORT for managers, `api` a base URL. */
  moveManager(
    name: string,
    to: { readonly peer: string; readonly api: string },
  ): Promise<ManagerView> {
    return this.#request('moveManager', { params: { id: name }, query: {}, body: to });
  }

  /** The tokens of the cluster, without their secrets. */
  listTokens(): Promise<ResponseOf<'listTokens'>> {
    return this.#request('listTokens', { params: {}, query: {}, body: null });
  }

  /**
   * Creates a token. Only the response has its text. Retries return the same token; to repeat the
   * call after `outcomeUnknown`, pass a random `secret` of your own.
   */
  createToken(request: CreateTokenBody): Promise<CreatedToken> {
    // Not the client's own source of randomness, which may be seeded.
    return this.#request('createToken', {
      params: {},
      query: {},
      body: { ...request, secret: request.secret ?? randomString(systemRandom, SECRET_LENGTH) },
    });
  }

  /**
   * Revokes a token. `schedules` has the ids of the schedules saved under its name, which keep
   * running. Both fields are null if the response was lost. Rejects with `tokenNotFound` or
   * `lastAdmin`.
   */
  async revokeToken(
    id: string,
  ): Promise<ResponseOf<'revokeToken'> | { readonly revision: null; readonly schedules: null }> {
    const result = await this.#execute('revokeToken', { params: { id }, query: {}, body: null });
    if (result.kind === 'ok') return result.response;
    if (result.ambiguous && result.problem.code === 'tokenNotFound')
      return { revision: null, schedules: null };
    throw toError(result.problem);
  }

  /** The certificates of the cluster's CAs, newest last. */
  getCa(): Promise<ResponseOf<'getCa'>> {
    return this.#request('getCa', { params: {}, query: {}, body: null });
  }

  /** Creates a new CA that signs from now on. A retry can create an extra one, harmlessly. */
  rotateCa(): Promise<ResponseOf<'rotateCa'>> {
    return this.#request('rotateCa', { params: {}, query: {}, body: null });
  }

  /** Removes all CAs but the newest. */
  pruneCa(): Promise<ResponseOf<'pruneCa'>> {
    return this.#request('pruneCa', { params: {}, query: {}, body: null });
  }

  /** From now on backups contain the CA, encrypted for the recovery key with this public key. */
  setRecoveryKey(publicKey: string): Promise<ResponseOf<'setRecoveryKey'>> {
    return this.#request('setRecoveryKey', { params: {}, query: {}, body: { publicKey } });
  }

  /** The name and role of this client's token. */
  whoAmI(): Promise<ResponseOf<'whoAmI'>> {
    return this.#request('whoAmI', { params: {}, query: {}, body: null });
  }

  /** Whether the cluster keeps its quorum if this manager stops now. */
  okToStop(name: string): Promise<ResponseOf<'okToStopManager'>> {
    return this.#request('okToStopManager', { params: { id: name }, query: {}, body: null });
  }

  /** The cluster as its leader sees it. Without a leader, as any manager sees it. */
  async cluster(): Promise<ClusterView> {
    const managers = this.#managers;
    if (managers.target === null) await managers.find(Math.min(1000, this.timeoutMs));
    const queried = managers.target;
    const view = await this.#request('getCluster', { params: {}, query: {}, body: null });
    if (view.role === 'leader') return view;
    // The target may have lost leadership and still respond, and would then stay the target.
    await managers.check();
    return managers.target === null || managers.target === queried
      ? view
      : this.#request('getCluster', { params: {}, query: {}, body: null });
  }

  /** The cluster as the manager at `address` sees it. Does not retry. */
  async clusterAt(address: string): Promise<ClusterView> {
    this.#checkOpen();
    const result = await this.#transport.call(
      address,
      'getCluster',
      { params: {}, query: {}, body: null },
      { timeoutMs: this.#attemptMs },
    );
    if (result.kind === 'ok') return result.response;
    if (result.kind === 'rejected') throw toError(result.problem);
    if (result.permanent !== undefined) throw toError(result.permanent);
    throw new QuorateError(
      'noLeader',
      `the manager at ${address} could not be reached: ${result.reason}`,
    );
  }

  /** The leader, from the response with the highest term. */
  async leader(): Promise<LeaderResponse> {
    this.#checkOpen();
    const queried = this.#managers.addresses.map((address) =>
      this.#transport.call(
        address,
        'getLeader',
        { params: {}, query: {}, body: null },
        { timeoutMs: Math.min(this.#attemptMs, 1000) },
      ),
    );
    let best: LeaderResponse | null = null;
    for (const result of await Promise.all(queried)) {
      if (result.kind !== 'ok') continue;
      const { leader, term } = result.response;
      if (best === null || term > best.term || (term === best.term && leader !== null))
        best = result.response;
    }
    if (best === null)
      throw new QuorateError(
        'noLeader',
        `no manager responded: tried ${this.#managers.addresses.join(', ')}`,
      );
    return best;
  }

  /** The last status of each manager while the client searches for a leader, otherwise null. */
  get withoutLeader(): string | null {
    return this.#managers.searching ? this.#managers.summary() : null;
  }

  /** How many requests submit() has sent, and how many tasks they had. */
  get submitStats(): { readonly requests: number; readonly tasks: number } {
    return this.#batcher.stats;
  }

  async close(): Promise<void> {
    this.#batcher.close();
    this.#managers.close();
  }

  #checkOpen(): void {
    if (this.#managers.closed) throw new QuorateError('shuttingDown', 'the client was closed');
  }

  #enqueue(
    task: TaskWithId,
    settle: (result: SubmitResult) => void,
    fail: (error: unknown) => void,
    awaitsResult = false,
  ): void {
    if (typeof task !== 'object' || task === null || Array.isArray(task)) {
      settle({
        id: '',
        state: null,
        existing: false,
        revision: 0,
        error: {
          code: 'invalidRequest',
          detail: `task: expected an object, got ${describeType(task)}`,
        },
      });
      return;
    }
    const { task: prepared, bytes } = prepareTask(task as TaskRequest);
    this.#batcher.add({ task: prepared, bytes, awaitsResult, settle, fail });
  }

  #execute<Name extends RouteName>(name: Name, input: RequestInput<Name>, limits?: RetryLimits) {
    const defaults = { timeoutMs: this.timeoutMs, attemptMs: this.#attemptMs };
    return execute(this.#context, name, input, limits ?? defaults);
  }

  async #request<Name extends RouteName>(
    name: Name,
    input: RequestInput<Name>,
    limits?: RetryLimits,
  ): Promise<ResponseOf<Name>> {
    const result = await this.#execute(name, input, limits);
    if (result.kind === 'rejected') throw toError(result.problem);
    this.#learnManagers();
    return result.response;
  }

  /** A client with one address would fail with that manager, so it asks once for the others. */
  #learnManagers(): void {
    if (this.#learned) return;
    this.#learned = true;
    if (this.#managers.addresses.length > 1 || this.#managers.target === null) return;
    void this.#managers.discover(this.#managers.target, this.#attemptMs);
  }
}

/** Callers without TypeScript can pass anything. */
const describeType = (value: unknown): string =>
  value === null ? 'null' : Array.isArray(value) ? 'an array' : typeof value;
const toError = (problem: Problem): QuorateError =>
  new QuorateError(problem.code, problem.detail, problem.retryAfterMs ?? null);

/** JSON would turn NaN and Infinity into null, which silently removes a setting. */
function checkFinite<Value>(value: Value, path: readonly string[] = []): Value {
  if (typeof value === 'number' && !Number.isFinite(value))
    throw new QuorateError(
      'invalidRequest',
      `${path.join('.')} is ${value}: give a finite number, or null for the default`,
    );
  if (typeof value === 'object' && value !== null)
    for (const [name, field] of Object.entries(value)) checkFinite(field, [...path, name]);
  return value;
}

/** Whether a retry of another task may succeed after this error. */
const concernsOneTask = (code: ErrorCode): boolean =>
  code === 'queueFull' || [404, 409].includes(ERROR_STATUS[code]);
