import { types } from 'node:util';
import { v7 } from 'uuid';
import type { Compression } from '../model/tasks/payload.ts';
import type { Duration } from '../model/text/durations.ts';
import { parsePayload, stringifyPayload, toBigInt } from '../model/util/json-numbers.ts';
import { QuorateError } from '../protocol/errors.ts';
import {
  type Handlers,
  type InputOf,
  type NameOf,
  type ResultOf,
  withInput,
} from '../protocol/handlers.ts';
import type { SubmitResult, TaskRequest } from '../protocol/schemas/task-requests.ts';
import type { SubmittedWorkflow } from '../protocol/schemas/workflows.ts';
import type { UnaryTransport } from '../protocol/transport.ts';
import { uuidBytes } from '../shared/random.ts';
import type { ClientOptions } from './caller.ts';
import { checkOptions, type OptionNames } from './check-options.ts';
import { Client } from './client.ts';
import { copyValue } from './copy-value.ts';
import { parseDurationOption } from './duration.ts';
import { TaskFailedError, TasksRejectedError, toRefusedResult, withTaskId } from './errors.ts';
import type {
  AnyWork,
  HandlerArgs,
  RequestOf,
  TaskOptions,
  TaskWithId,
  WorkOf,
} from './handler-types.ts';
import { SchedulesApi } from './resources/schedules.ts';
import { type AnyWorkflow, type SendWorkflow, WorkflowsApi } from './resources/workflows.ts';
import { expandTask, isFields } from './short-forms.ts';
import { checkJsonInput } from './tasks/check-input.ts';
import { GroupOrder, getOrderKey } from './tasks/group-order.ts';
import { type CheckTask, checkAndSend, prepareTask } from './tasks/payloads.ts';
import { mayCancel } from './tasks/shared-task.ts';
import type { WaitOptions } from './tasks/wait.ts';
import { SubmitTransport } from './transport/submit-socket.ts';
import { Workflow, type WorkflowOptions } from './workflow.ts';

/**
 * A function that wraps the submit of each task. The task already has its id at that point. Call
 * `next` with the task or with a changed copy to submit it. `next` rejects if the cluster rejects
 * the task. However the caller has written the task, its `run` has the form of the HTTP API here.
 *
 * The task is a copy of what the caller has passed, with the same classes. A proxy with `toJSON`, or
 * an instance with private state, cannot be copied, so convert it before your first `await`.
 */
export type ClientMiddleware = (
  task: TaskWithId,
  next: (task: TaskWithId) => Promise<SubmitResult>,
) => Promise<SubmitResult>;

/** The options of `new QuorateClient()`. Only `managers` is required. */
export interface QuorateClientOptions<HandlerMap extends Handlers = Handlers>
  extends Omit<ClientOptions, 'transport'> {
  /** The workers' handlers (`defineHandlers`), to validate inputs before they are sent. */
  readonly handlers?: HandlerMap;
  /**
   * A transport from `createHttpTransport`, which close() will leave open. Default: the client's
   * own connections.
   */
  readonly transport?: UnaryTransport;
  /** The token, if the managers require one: `quorate tokens create`. Ignored with `transport`. */
  readonly token?: string | undefined;
  /**
   * Middleware that runs for each task of `submit`, `submitMany`, `run` and workflows. The first
   * middleware in the list is the outermost.
   */
  readonly middleware?: readonly ClientMiddleware[];
}

const OPTION_NAMES: OptionNames<QuorateClientOptions> = {
  managers: true,
  token: true,
  handlers: true,
  middleware: true,
  requestTimeout: true,
  tryTimeout: true,
  transport: true,
  clock: 'internal',
  random: 'internal',
};

/** The options of `run`, beside those of its task. */
export interface RunOptions extends Omit<WaitOptions, 'timeout'> {
  /**
   * How long to wait for the result after the submit: `'30s'`, or milliseconds. The task continues
   * when this time has passed. Default: no limit.
   */
  readonly waitTimeout?: Duration | undefined;
}

/** What happens to a task after it has passed the middleware and the checks. */
interface SubmitOptions {
  /** Called just before the task is queued for the next request. */
  readonly onQueued?: () => void;
  /** Lets the manager hold its response briefly, to include the result of a quick task. */
  readonly awaitsResult?: boolean;
  /** Identifies the call of `submitMany`, whose tasks must stay in order. */
  readonly list?: object;
  /** Takes a task of a workflow, which is not queued on its own. */
  readonly deliver?: (task: TaskWithId) => Promise<SubmitResult>;
}

/** Submits a task as it was when the caller passed it, however much later this is called. */
type SubmitLater = (options: SubmitOptions) => Promise<SubmitResult>;

/** A workflow whose tasks are being collected. */
interface WorkflowDraft {
  readonly id: string;
  /** The tasks so far, as the middleware has changed them. */
  readonly tasks: TaskWithId[];
  /** Each resolves when the middleware of one task has ended. */
  readonly middlewareCalls: Promise<unknown>[];
  /** The cluster's response to the whole workflow. */
  readonly submitted: Promise<SubmittedWorkflow>;
}

/**
 * The client that your program uses to talk to a cluster. The client has its own HTTP connections,
 * and generates an id for each task that you submit without an id.
 *
 * `QuorateClient<typeof handlers>` knows the handlers of your workers, so an unknown handler name
 * or a wrong input will not compile, and results are typed. The type parameter `Work` is derived
 * from `HandlerMap`. It only exists so that you can pass a typed client as a plain `QuorateClient`.
 *
 * Each method lists its own errors. In addition, any call can reject with a QuorateError that has
 * the code `invalidRequest`, `permissionDenied`, `tokenMissing` or `tokenInvalid`. When
 * `requestTimeout` has passed, a call rejects with `noLeader` or `overloaded`, or with
 * `outcomeUnknown` if it is a write that may have been carried out. After `close()`, calls reject
 * with `shuttingDown`.
 */
export class QuorateClient<
  HandlerMap extends Handlers = Handlers,
  Work extends AnyWork = WorkOf<HandlerMap>,
> extends Client<NameOf<HandlerMap>, Work> {
  /** Tasks and workflows that are submitted at certain times. */
  override readonly schedules: SchedulesApi<Work> = new SchedulesApi(this.caller, (task) =>
    this.#checkInputs(task),
  );
  /** Graphs and arrays of tasks. */
  override readonly workflows: WorkflowsApi<Work> = new WorkflowsApi(
    this.caller,
    (workflow, send) => this.#submitWorkflow(workflow, send),
  );
  readonly #ownTransport: UnaryTransport | null;
  readonly #handlers: HandlerMap | null;
  readonly #middleware: readonly ClientMiddleware[];
  readonly #groupOrder: GroupOrder;
  /**
   * The millisecond of the latest id, and a counter that orders the ids within that millisecond.
   */
  #lastIdAt = 0;
  #idSeq = 0;

  /**
   * Creates the client. No connection is opened until the first call.
   * @throws AddressError if an address is not valid; QuorateError invalidRequest for an unknown
   * option or an invalid duration.
   */
  constructor(options: QuorateClientOptions<HandlerMap>) {
    checkOptions('QuorateClient', options, OPTION_NAMES);
    const { middleware = [] } = options;
    if (!Array.isArray(middleware) || middleware.some((item) => typeof item !== 'function'))
      throw new QuorateError('invalidRequest', 'middleware: expected an array of functions');

    const ownTransport =
      options.transport === undefined ? new SubmitTransport(options.token) : null;
    super({ ...options, transport: options.transport ?? (ownTransport as UnaryTransport) });
    this.#ownTransport = ownTransport;
    this.#handlers = options.handlers ?? null;
    this.#middleware = [...middleware];
    this.#groupOrder = new GroupOrder(middleware.length > 0);
  }

  /**
   * Submits one task, such as `{ name, input }` or `{ run: ['echo', 'hi'] }`, and resolves when the
   * cluster has committed it. A task without an id gets a UUID v7, so that a repeated request cannot
   * create a second task. Concurrent calls share a request, but each call has its own outcome.
   * @throws QuorateError invalidRequest, taskConflict, stateFull, overloaded, noLeader, or
   * outcomeUnknown (submit again with the same id); InvalidInputError.
   */
  override submit(task: RequestOf<Work>): Promise<SubmitResult>;
  /** Submits a task that runs a handler: `submit('resize', { path }, { delay: '1m' })`. */
  override submit<Name extends NameOf<HandlerMap>>(
    name: Name,
    ...args: HandlerArgs<InputOf<HandlerMap, Name>, TaskOptions>
  ): Promise<SubmitResult>;
  override submit(
    taskOrName: RequestOf<Work> | string,
    input?: unknown,
    options?: TaskOptions,
  ): Promise<SubmitResult> {
    if (typeof taskOrName === 'string') {
      // PERF: adding the id later would copy the task once more.
      const { id = this.createTaskId() } = options ?? {};
      return this.#submitInGroupOrder({ ...options, name: taskOrName, input, id });
    }
    if (isOptions(input)) return rejectOptions('submit', input);
    return this.#submitInGroupOrder(taskOrName);
  }

  /**
   * Submits tasks in order, and resolves with one result for each task. Rejects with a
   * TasksRejectedError if some tasks were rejected, or if the outcome of some is unknown. You can
   * then safely submit the tasks again with the same ids, so give your own ids to tasks that must
   * not get lost.
   */
  override submitMany(tasks: readonly RequestOf<Work>[]): Promise<SubmitResult[]>;
  override async submitMany(
    tasks: readonly RequestOf<Work>[],
    options?: unknown,
  ): Promise<SubmitResult[]> {
    if (isOptions(options)) return rejectOptions('submitMany', options);
    // The base class has the error for this mistake.
    if (!Array.isArray(tasks)) return super.submitMany(tasks as never);

    const list = tasks.map((task) => this.#withId<Work>(task));
    // PERF: avoid a promise for each task, unless this client could delay or reject a task.
    const hasHooks = this.#handlers !== null || this.#middleware.length > 0;
    const canQueueAtOnce = !hasHooks && this.#groupOrder.isEmpty && list.every(hasSingleJsonInput);
    if (canQueueAtOnce) return super.submitMany(list);

    const results = await Promise.all(this.#submitInListOrder(list));
    if (results.some(({ error }) => error !== null)) throw new TasksRejectedError(results);
    return results;
  }

  /** Each task waits until the one before is queued, so that slow middleware keeps the order. */
  #submitInListOrder(list: readonly TaskWithId<Work>[]): Promise<SubmitResult>[] {
    let lastQueued: Promise<void> | undefined;
    return list.map((given) => {
      let task: TaskWithId;
      try {
        task = expandTask(given) as TaskWithId;
      } catch (error) {
        return Promise.resolve(toRefusedResult(given.id, error));
      }
      const id = task?.id ?? '';
      const submitLater = this.#take(task, { mayWait: true });

      const previousQueued = lastQueued;
      const { promise: queued, resolve } = Promise.withResolvers<void>();
      const startNext = (): void => resolve();
      lastQueued = queued;

      const submit = async (releaseGroup: () => void): Promise<SubmitResult> => {
        if (previousQueued !== undefined) await previousQueued;
        const onQueued = (): void => {
          releaseGroup();
          startNext();
        };
        return submitLater({ list, onQueued });
      };
      const result = this.#groupOrder
        .inTurn(getOrderKey(task), submit)
        .catch((error) => toRefusedResult(id, error));
      // A task that is refused never gets queued, and must not hold up the next task.
      result.then(startNext, startNext);
      return result;
    });
  }

  /**
   * Runs a handler on a worker and resolves with the handler's result. The call submits a task, and
   * waits until the task has ended.
   *
   * If `signal` aborts, the task is cancelled. There are two exceptions: a task that another
   * caller has also submitted, by its id or unique key, and a `coalesce` task. Once the task
   * is submitted, `run` keeps waiting through an outage of any length, so pass `waitTimeout`
   * if you need a time limit. The option `timeout` limits each attempt of the task, and not the wait.
   * @throws TaskFailedError with the error that the handler threw; WaitTimeoutError; the signal's
   * reason; and any error of submit() and waitFor(). A QuorateError has the id of the task in
   * `taskId`.
   */
  async run<Name extends NameOf<HandlerMap>>(
    name: Name,
    ...[input, options]: HandlerArgs<InputOf<HandlerMap, Name>, TaskOptions & RunOptions>
  ): Promise<ResultOf<HandlerMap, Name>> {
    const { signal, onProgress, waitTimeout = Number.POSITIVE_INFINITY, ...rest } = options ?? {};
    const timeout = parseDurationOption('waitTimeout', waitTimeout);
    signal?.throwIfAborted();

    const request = {
      // Only an abort reads the options again.
      ...(signal ? copyValue(rest) : rest),
      id: rest.id ?? this.createTaskId(),
      // With this id, the managers know whether another caller shares the task (shared-task.ts).
      ...(signal && { callerId: this.createTaskId() }),
    };
    // Cancelling, progress and middleware all need to know at once that the task is committed.
    // Without them, the manager may hold its response until the task has a result.
    const isObserved =
      signal !== undefined || onProgress !== undefined || this.#middleware.length > 0;
    // The time that the manager holds its response would not count towards `waitTimeout`.
    const awaitsResult = !isObserved && timeout === Number.POSITIVE_INFINITY;
    const submitted = await this.#submitInGroupOrder({ ...request, name, input }, awaitsResult);
    if (submitted.state === 'succeeded' && submitted.result !== undefined)
      return submitted.result.value as ResultOf<HandlerMap, Name>;

    const { id } = submitted;
    try {
      const task = await this.waitForLatest(id, { signal, onProgress, timeout });
      if (task.state !== 'succeeded') throw new TaskFailedError(task);
      return (task.result?.value ?? null) as ResultOf<HandlerMap, Name>;
    } catch (error) {
      if (signal?.aborted === true && mayCancel(request, submitted)) {
        const reason = 'the caller does not wait for the result any more';
        // The caller gets the reason of its abort, even if the task cannot be cancelled.
        await this.cancel(id, { reason, unlessJoined: true }).catch(() => {});
      }
      throw error;
    }
  }

  /**
   * Starts building a workflow, which is a graph of tasks. Nothing is sent until you call the
   * workflow's `submit()`. The id defaults to a UUID v7.
   */
  workflow(
    id: string = this.createTaskId(),
    options: WorkflowOptions = {},
  ): Workflow<HandlerMap, Work> {
    checkOptions('workflow', options, {
      dependsOn: true,
      labels: true,
      parameters: true,
      unique: true,
      failFast: true,
      archive: true,
    });
    return new Workflow(this, id, options);
  }

  /**
   * Gives the workflow an id, runs the middleware for each task, and checks the inputs.
   *
   * Middleware wraps the submit of one task, but a workflow is sent as a whole. So the tasks first
   * pass through the middleware one by one, and are collected. Then the workflow is sent, and its
   * response resolves the `next` of every middleware.
   */
  async #submitWorkflow(
    given: AnyWorkflow,
    sendWorkflow: SendWorkflow,
  ): Promise<SubmittedWorkflow> {
    const { id = this.createTaskId() } = given;
    if (this.#middleware.length === 0) {
      const tasks = [...(given.tasks ?? [])];
      const check: CheckTask = (task) => this.#checkInputs(task);
      return checkAndSend<AnyWorkflow, SubmittedWorkflow>(
        { ...given, id, tasks },
        tasks,
        check,
        sendWorkflow,
      );
    }

    const workflow = copyValue(given);
    const { promise: submitted, resolve: resolveSubmitted } =
      Promise.withResolvers<SubmittedWorkflow>();
    const draft: WorkflowDraft = { id, tasks: [], middlewareCalls: [], submitted };

    const collectAndSend = async (): Promise<SubmittedWorkflow> => {
      for (const task of workflow.tasks ?? []) await this.#collectTask(draft, task);
      return sendWorkflow({ ...workflow, id, tasks: draft.tasks });
    };
    resolveSubmitted(collectAndSend());
    return submitted.finally(() => Promise.all(draft.middlewareCalls));
  }

  /** Adds a task to the draft. Resolves while the task's middleware is still waiting in `next`. */
  async #collectTask(draft: WorkflowDraft, task: TaskWithId): Promise<void> {
    // Middleware sees the id that the task will have in the cluster.
    const fullId = `${draft.id}:${task.id}`;
    await new Promise<void>((resolve, reject) => {
      const deliver = async (changed: TaskWithId): Promise<SubmitResult> => {
        draft.tasks.push({ ...changed, id: task.id });
        resolve();
        const { existing } = await draft.submitted;
        return { id: fullId, state: 'pending', existing, revision: 0, error: null };
      };
      const call = this.#submitThroughMiddleware({ ...task, id: fullId }, { deliver });
      // A middleware may also return or throw without calling `next`.
      draft.middlewareCalls.push(call.then(() => resolve(), reject));
    });
  }

  /** Closes the connections. Calls that are still open reject with `shuttingDown`. */
  override async close(): Promise<void> {
    await super.close();
    await this.#ownTransport?.close();
  }

  /** Calls `close` at the end of a block with `await using`. */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #submitInGroupOrder(given: RequestOf<AnyWork>, awaitsResult = false): Promise<SubmitResult> {
    let task: TaskWithId;
    try {
      task = expandTask(this.#withId(given)) as TaskWithId;
    } catch (error) {
      return Promise.reject(error);
    }

    const key = getOrderKey(task);
    const submitLater = this.#take(task, { mayWait: key !== null && !this.#groupOrder.isEmpty });
    if (key === null) return submitLater({ awaitsResult });
    // A response that waited for the task's result would hold back the next submit of its group.
    return this.#groupOrder.inTurn(key, (onQueued) => submitLater({ onQueued }));
  }

  /** Takes a task from its caller. PERF: only middleware needs a copy of the input. */
  #take(task: TaskWithId, { mayWait }: { readonly mayWait: boolean }): SubmitLater {
    if (this.#middleware.length === 0) return this.#check(task, mayWait, this.compression);

    try {
      const copy = copyValue(task);
      return (options) => this.#submitThroughMiddleware(copy, options);
    } catch (error) {
      return () => Promise.reject(error);
    }
  }

  /** Runs the middleware from `index` on, checks the input, and queues or delivers the task. */
  #submitThroughMiddleware(
    task: TaskWithId,
    options: SubmitOptions,
    index = 0,
  ): Promise<SubmitResult> {
    const middleware = this.#middleware[index];
    if (middleware === undefined) {
      // The tasks of a workflow wait for each other, and their route does not take zstd.
      const isMember = options.deliver !== undefined;
      return this.#check(task, isMember, isMember ? 'br' : this.compression)(options);
    }

    try {
      return middleware(task, (changed) =>
        this.#submitThroughMiddleware(changed, options, index + 1),
      );
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** Starts the check of the input. A task that will not be queued at once is serialized now. */
  #check(given: TaskWithId, mayWait: boolean, compression: Compression): SubmitLater {
    try {
      const checking = this.#checkInputs(given);
      // The rejection reaches the caller only in the task's turn.
      checking?.catch(() => {});
      const task = mayWait || checking !== null ? prepareWithId(given, compression) : given;

      return ({ onQueued, deliver, awaitsResult, list }) => {
        const send = (): Promise<SubmitResult> => {
          onQueued?.();
          return deliver === undefined ? this.submitOne(task, awaitsResult, list) : deliver(task);
        };
        return checking === null ? send() : checking.then(send);
      };
    } catch (error) {
      return () => Promise.reject(error);
    }
  }

  /** Throws for an input that the worker would reject. An asynchronous schema gives a promise. */
  #checkInputs(task: Pick<TaskRequest, 'run' | 'array'> | undefined): Promise<unknown> | null {
    if (task?.run?.type !== 'handler') return null;
    const { run, array } = task;
    return Array.isArray(array?.inputs)
      ? Promise.all(array.inputs.map(async (input) => this.#checkInput(run.name, input)))
      : this.#checkInput(run.name, run.input);
  }

  #checkInput(name: string, input: unknown): Promise<unknown> | null {
    checkJsonInput(name, input);
    if (this.#handlers === null || !Object.hasOwn(this.#handlers, name)) return null;

    const handler = this.#handlers[name];
    if (typeof handler !== 'object' || handler.input === undefined) return null;
    // Validate the input against the handler's schema, in the form in which the worker will get it.
    // The callback would get the validated value, which is not needed here.
    return withInput(name, handler.input, asReceived(input), () => null) as Promise<null> | null;
  }

  /** Adds an id if there is none. The client rejects a value that is not an object. */
  #withId<Given extends AnyWork>(task: RequestOf<Given>): TaskWithId<Given> {
    const lacksId = isFields(task) && task.id === undefined;
    return (lacksId ? { ...task, id: this.createTaskId() } : task) as TaskWithId<Given>;
  }

  /** @internal Returns a UUID v7. Each is larger than the previous one of this client. */
  protected override createTaskId(): string {
    const { clock, random } = this.caller.context;
    const wallMs = Math.floor(clock.wallMs());
    if (wallMs > this.#lastIdAt) {
      this.#lastIdAt = wallMs;
      // Start in the lowest quarter of the range, so that the counter has room to grow.
      this.#idSeq = random.uint32() >>> 2;
    } else {
      this.#idSeq++;
    }
    return v7({ msecs: this.#lastIdAt, seq: this.#idSeq, random: uuidBytes(random) });
  }
}

function prepareWithId(task: TaskWithId, compression: Compression): TaskWithId {
  try {
    return prepareTask(task, compression);
  } catch (error) {
    throw withTaskId(error, task.id);
  }
}

/** Only objects count as options, because `tasks.map(submit)` passes an index in their place. */
const isOptions = (value: unknown): value is object => typeof value === 'object' && value !== null;

async function rejectOptions(method: string, options: object): Promise<never> {
  const detail = `${method}: options (${Object.keys(options).join(', ')}) belong in the task, beside its name or run`;
  throw new QuorateError('invalidRequest', detail);
}

function hasSingleJsonInput(task: TaskOptions & { input?: unknown; run?: unknown }): boolean {
  try {
    checkJsonInput('', task.input ?? (task.run as { input?: unknown } | undefined)?.input);
    return task.array?.inputs === undefined;
  } catch {
    return false;
  }
}

const asReceived = (value: unknown): unknown =>
  types.isUint8Array(value)
    ? Buffer.from(value)
    : parsePayload(stringifyPayload(value ?? null), toBigInt);
