import type { Duration } from '../model/text/durations.ts';
import { type ErrorCode, fromProblem, QuorateError } from '../protocol/errors.ts';
import type { RequestInput, ResponseOf } from '../protocol/http.ts';
import type { RouteName } from '../protocol/routes.ts';
import type { UnaryTransport } from '../protocol/transport.ts';
import { type Clock, systemClock } from '../shared/clock.ts';
import { type Random, systemRandom } from '../shared/random.ts';
import { copyRequest } from './copy-request.ts';
import { copyValue } from './copy-value.ts';
import { parseDurationOption } from './duration.ts';
import { createList, type List } from './list.ts';
import { Managers } from './managers/find-leader.ts';
import { mapTasks } from './short-forms.ts';
import { withPayload } from './tasks/payloads.ts';
import {
  execute,
  type OperationResult,
  type RetryContext,
  type RetryLimits,
} from './transport/retry.ts';

export interface ClientOptions {
  /**
   * Some managers, each as a base URL or as HOST:PORT, which means https if the token is for a
   * cluster with TLS. The client finds the other managers. A text may have several addresses with
   * commas between them, as `QUORATE_MANAGERS` has.
   */
  readonly managers: string | readonly string[];
  /** The limit for one operation with all its retries: `'30s'` (the default), or milliseconds. */
  readonly requestTimeout?: Duration;
  /**
   * The limit for one try at one manager: `'5s'` (the default), or milliseconds. While the
   * cluster is overloaded, a submit gets twice this time.
   */
  readonly tryTimeout?: Duration;
  /** The transport. close() does not close it. */
  readonly transport: UnaryTransport;
  /** @internal The source of time and timers, for tests. Default: the system's. */
  readonly clock?: Clock;
  /** @internal The source of ids and of the jitter of retries, for tests. Default: the system's. */
  readonly random?: Random;
}

/** The bodies of these routes contain tasks, whose inputs must be serialized before sending. */
const ROUTES_WITH_TASKS: readonly RouteName[] = ['submitWorkflow', 'upsertSchedule', 'apply'];

/** The number of items that a list requests at a time. Other routes use the manager's default. */
const PAGE_SIZES: Partial<Record<RouteName, number>> = {
  listTasks: 1000,
  listSchedules: 1000,
  listWorkflows: 100,
  listWorkflowTasks: 1000,
  listAuditEvents: 1000,
};

/** Whether a part of an input (its `params`, `query` or `body`) has no required field. */
type IsOptional<Part> = [Part] extends [null] ? true : AcceptsEmpty<Part>;
type AcceptsEmpty<Part> = object extends Part ? true : false;

/** The input of a call. The parts that have no required field may be omitted. */
type CallInput<Name extends RouteName, Input = RequestInput<Name>> = Partial<RequestInput<Name>> & {
  [Part in keyof Input as IsOptional<Input[Part]> extends true ? never : Part]: Input[Part];
};

/**
 * Calls routes at the leader, with time limits and retries. A client shares its Caller with its
 * resources, such as `client.queues`.
 */
export class Caller {
  /** The limit for one operation with all its retries, in milliseconds. */
  readonly timeoutMs: number;
  readonly #attemptMs: number;
  readonly context: RetryContext;

  constructor(options: ClientOptions) {
    const { transport } = options;
    const clock = options.clock ?? systemClock;
    const random = options.random ?? systemRandom;
    this.timeoutMs = parseDurationOption('requestTimeout', options.requestTimeout ?? '30s');
    this.#attemptMs = parseDurationOption('tryTimeout', options.tryTimeout ?? '5s');
    const managers = new Managers({ addresses: options.managers, transport, clock, random });
    this.context = { transport, managers, clock, random };
  }

  /** The time limits of a call whose response the manager may hold for `wait`. */
  limitsFor(wait: Duration | undefined = 0): RetryLimits {
    const waitMs = parseDurationOption('wait', wait ?? 0);
    return { timeoutMs: this.timeoutMs + waitMs, attemptMs: this.#attemptMs + waitMs };
  }

  /** Calls a route, with retries. A rejection is returned as a value. */
  execute<Name extends RouteName>(
    name: Name,
    input: CallInput<Name>,
    limits = this.limitsFor(),
  ): Promise<OperationResult<Name>> {
    const { params = {}, query = {}, body: given = null } = input;
    const body = ROUTES_WITH_TASKS.includes(name)
      ? mapTasks(given, (task) => withPayload(task))
      : given;
    const request = copyRequest({ params, query, body }) as RequestInput<Name>;
    return execute(this.context, name, request, limits);
  }

  /** Like `execute`, but throws a rejection as QuorateError. */
  async request<Name extends RouteName>(
    name: Name,
    input: CallInput<Name>,
    limits?: RetryLimits,
  ): Promise<ResponseOf<Name>> {
    const result = await this.execute(name, input, limits);
    if (result.kind === 'rejected') throw fromProblem(result.problem);
    return result.response;
  }

  /**
   * The items of all pages of a route. A `limit` in the query applies to the whole list. `keyOf`
   * identifies items that can appear on two pages, so that the awaited list has each only once.
   */
  list<Name extends RouteName, Item>(
    name: Name,
    input: CallInput<Name>,
    itemsOf: (page: ResponseOf<Name>) => readonly Item[],
    keyOf?: (item: Item) => string,
  ): List<Item> {
    // The list requests its pages later, and a request only copies what it sends.
    const given: { readonly limit?: number } = copyValue(input.query ?? {});
    const { limit } = given;
    const pageSize = PAGE_SIZES[name];
    const query =
      pageSize === undefined ? given : { ...given, limit: Math.min(limit ?? pageSize, pageSize) };
    return createList(() => this.pages(name, { ...input, query }), itemsOf, { limit, keyOf });
  }

  /** Requests one page after another, until a page has no cursor. */
  async *pages<Name extends RouteName>(
    name: Name,
    input: CallInput<Name>,
    limits?: RetryLimits,
  ): AsyncIterable<ResponseOf<Name>> {
    let next = input;
    for (;;) {
      const page = await this.request(name, next, limits);
      yield page;
      const { cursor = null } = page as { readonly cursor?: string | null };
      if (cursor === null) return;
      next = { ...input, query: { ...(input.query as object), cursor } };
    }
  }

  /**
   * Removes a resource. If an earlier attempt got no response, that attempt may have removed the
   * resource, so "not found" then counts as a success.
   */
  async remove(
    route:
      | 'deleteBackup'
      | 'removeChannel'
      | 'removeNode'
      | 'removeSchedule'
      | 'removeManager'
      | 'removeService'
      | 'removeSecret',
    id: string,
    notFoundCode: ErrorCode,
    limits?: RetryLimits,
  ): Promise<void> {
    const result = await this.execute(route, { params: { id } }, limits);
    if (result.kind === 'ok' || isRejectedRepeat(result, notFoundCode)) return;
    throw fromProblem(result.problem);
  }
}

/**
 * Whether a call was rejected with `code` after an attempt that got no response. That attempt may
 * have caused the error. For example, a repeated delete finds that the task is already gone.
 */
export const isRejectedRepeat = (
  {
    ambiguous,
    problem,
  }: { readonly ambiguous: boolean; readonly problem: { readonly code: ErrorCode } },
  code: ErrorCode,
): boolean => ambiguous && problem.code === code;

/**
 * Throws for NaN and Infinity. JSON would turn them into null, which silently removes a setting.
 */
export function checkFinite<Value>(value: Value, path: readonly string[] = []): Value {
  if (typeof value === 'number' && !Number.isFinite(value))
    throw new QuorateError(
      'invalidRequest',
      `${path.join('.')} is ${value}: give a finite number, or null for the default`,
    );
  if (typeof value === 'object' && value !== null) {
    for (const [name, field] of Object.entries(value)) checkFinite(field, [...path, name]);
  }
  return value;
}
