import { v7 } from 'uuid';
import { type Clock, systemClock } from '../clock.js';
import type { UnaryTransport } from '../protocol/transport.js';
import {
  type Handlers,
  type InputOf,
  type NameOf,
  type ResultOf,
  withInput,
} from '../protocol/handlers.js';
import type { ScheduleBody, ScheduledTask, ScheduleView } from '../protocol/schedule-schemas.js';
import type { SubmitResult, TaskRequest } from '../protocol/schemas.js';
import { type Random, systemRandom, uuidBytes } from '../random.js';
import { Client, type ClientOptions } from './client.js';
import type { AnyRun, TaskWithId, RequestOf, RunOf } from './handler-types.js';
import { createHttpTransport } from './http-call.js';
import { TaskFailedError } from './errors.js';

export interface QuorateClientOptions<HandlerMap extends Handlers = Handlers>
  extends Omit<ClientOptions, 'transport'> {
  /** The workers' handlers (`defineHandlers`), to validate inputs before they are sent. */
  readonly handlers?: HandlerMap;
  /** A transport that close() does not close. Default: the client's own HTTP connections. */
  readonly transport?: UnaryTransport;
  /** The token, if the managers require one: `quorate tokens create`. Ignored with `transport`. */
  readonly token?: string | undefined;
}

/** The options of a task, without what it runs. */
export type TaskOptions = Omit<TaskRequest, 'run'>;

/** The trigger of a schedule (one of `cron`, `every` and `at`), and the options of its tasks. */
export type ScheduleOptions = Omit<ScheduleBody, 'id' | 'task'> & Omit<ScheduledTask, 'run'>;

/** An input that can be undefined can be left out. */
type HandlerArgs<Input, Options> = undefined extends Input
  ? [input?: Input, options?: Options]
  : [input: Input, options?: Options];

/**
 * The client for programs. It has its own HTTP connections, and gives an id to tasks without one.
 * `QuorateClient<typeof handlers>` knows the handlers of the workers: an unknown name or a wrong
 * input does not compile, and results have their types. `Run` follows from `HandlerMap`. It is a
 * parameter so that a typed client can be passed as a plain `QuorateClient`.
 */
export class QuorateClient<
  HandlerMap extends Handlers = Handlers,
  Run extends AnyRun = RunOf<HandlerMap>,
> extends Client<NameOf<HandlerMap>, Run> {
  readonly #ownTransport: UnaryTransport | null;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #handlers: HandlerMap | null;
  #lastIdAt = 0;
  #idSeq = 0;

  constructor(options: QuorateClientOptions<HandlerMap>) {
    const ownTransport =
      options.transport === undefined
        ? createHttpTransport(options.token === undefined ? {} : { token: options.token })
        : null;
    super({ ...options, transport: options.transport ?? (ownTransport as UnaryTransport) });
    this.#ownTransport = ownTransport;
    this.#clock = options.clock ?? systemClock;
    this.#random = options.random ?? systemRandom;
    this.#handlers = options.handlers ?? null;
  }

  /**
   * Submits one task. Resolves when it is committed. A task without an id gets a UUID v7, so that a
   * repeated request is the same task. Concurrent calls share a request, but each has its own
   * outcome.
   *
   * @throws QuorateError invalidRequest, taskConflict, stateFull, overloaded, noLeader, or
   * outcomeUnknown (submit again with the same id); InvalidInputError.
   */
  override submit(task: RequestOf<Run>): Promise<SubmitResult>;
  override submit<Name extends NameOf<HandlerMap>>(
    name: Name,
    ...args: HandlerArgs<InputOf<HandlerMap, Name>, TaskOptions>
  ): Promise<SubmitResult>;
  override submit(
    taskOrName: RequestOf<Run> | string,
    input?: unknown,
    options?: TaskOptions,
  ): Promise<SubmitResult> {
    return typeof taskOrName === 'string'
      ? this.#submitHandler(taskOrName, input, options)
      : super.submit(this.#withId(taskOrName));
  }

  /**
   * Submits tasks in order, and resolves with one result for each. Rejects with TasksRejectedError
   * if some were rejected, or if the outcome of some is unknown. Then it is safe to submit them
   * again with the same ids, so give ids to tasks that must not get lost.
   */
  override submitMany(tasks: readonly RequestOf<Run>[]): Promise<SubmitResult[]> {
    return super.submitMany(
      Array.isArray(tasks) ? tasks.map((task) => this.#withId(task)) : (tasks as never),
    );
  }

  /**
   * Runs a handler on a worker: submits a task, waits for its end, and resolves with the result of
   * the handler. If `signal` aborts, the task is cancelled.
   *
   * @throws TaskFailedError as the handler threw; the signal's reason; and what submit() and
   * waitFor() throw.
   */
  async run<Name extends NameOf<HandlerMap>>(
    name: Name,
    ...[input, options]: HandlerArgs<
      InputOf<HandlerMap, Name>,
      TaskOptions & { readonly signal?: AbortSignal }
    >
  ): Promise<ResultOf<HandlerMap, Name>> {
    const { signal, ...rest } = options ?? {};
    signal?.throwIfAborted();
    const { id } = await this.#submitHandler(name, input, rest);
    try {
      const task = await this.waitFor(id, signal === undefined ? {} : { signal });
      if (task.state !== 'succeeded') throw new TaskFailedError(task);
      return (task.result?.value ?? null) as ResultOf<HandlerMap, Name>;
    } catch (error) {
      // The caller gets the reason of its abort, even if the task cannot be cancelled.
      if (signal?.aborted === true)
        await this.cancel(id, 'the caller does not wait for the result any more').catch(() => {});
      throw error;
    }
  }

  /**
   * Runs a handler at certain times. Creates the schedule, or changes it if it exists, so a program
   * can call this at each start.
   *
   * @throws QuorateError invalidRequest: a pattern that never comes due, an unknown time zone;
   * InvalidInputError.
   */
  async schedule<Name extends NameOf<HandlerMap>>(
    id: string,
    name: Name,
    input: InputOf<HandlerMap, Name>,
    options: ScheduleOptions,
  ): Promise<ScheduleView> {
    const { cron, timeZone, every, at, overlap, catchUp, ...task } = options;
    await this.#check(name, input);
    const trigger = { cron, timeZone, every, at, overlap, catchUp };
    const args = Object.fromEntries(
      Object.entries(trigger).filter(([, value]) => value !== undefined),
    ) as Omit<ScheduleBody, 'id' | 'task'>;
    return this.upsertSchedule({
      id,
      ...args,
      task: { ...task, run: toHandlerRun(name, input) as Run },
    });
  }

  override async close(): Promise<void> {
    await super.close();
    await this.#ownTransport?.close();
  }

  async #submitHandler(
    name: string,
    input: unknown,
    options: TaskOptions = {},
  ): Promise<SubmitResult> {
    await this.#check(name, input);
    return super.submit(this.#withId({ ...options, run: toHandlerRun(name, input) as Run }));
  }

  /** Rejects an input that the worker would reject, if this client knows the handlers. */
  async #check(name: string, input: unknown): Promise<void> {
    const handler =
      this.#handlers !== null && Object.hasOwn(this.#handlers, name)
        ? this.#handlers[name]
        : undefined;
    // The worker gets the input as JSON, where a Date is a string.
    if (typeof handler === 'object') await withInput(name, handler.input, asJson(input), () => {});
  }

  /** Adds an id if there is none. The client rejects a value that is not an object. */
  #withId(task: RequestOf<Run>): TaskWithId<Run> {
    const lacksId =
      typeof task === 'object' && task !== null && !Array.isArray(task) && task.id === undefined;
    return (lacksId ? { ...task, id: this.#newId() } : task) as TaskWithId<Run>;
  }

  /** Returns a UUID v7. Each is larger than the previous one of this client. */
  #newId(): string {
    const wallMs = Math.floor(this.#clock.wallMs());
    if (wallMs > this.#lastIdAt) {
      this.#lastIdAt = wallMs;
      this.#idSeq = this.#random.uint32() >>> 2;
    } else this.#idSeq++;
    return v7({ msecs: this.#lastIdAt, seq: this.#idSeq, random: uuidBytes(this.#random) });
  }
}

const toHandlerRun = (name: string, input: unknown): AnyRun => ({
  type: 'handler',
  name,
  ...(input === undefined ? {} : { input }),
});
const asJson = (value: unknown): unknown => JSON.parse(JSON.stringify(value) ?? 'null');
