/** Defines a handler that works in batches. The worker collects the batches in batcher.ts. */

import { checkOptions } from '../../../../client/check-options.ts';
import { parseDurationOption } from '../../../../client/duration.ts';
import type { Duration } from '../../../../model/text/durations.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { AnySchema, HandlerContext, OutputOf } from '../../../../protocol/handlers.ts';
import { ATTEMPT } from '../current-attempt.ts';
import type { BatchLimits } from './collector.ts';

/** The second argument of a batch's `run`. */
export interface BatchContext {
  /** The queue of all items in the batch. */
  readonly queue: string;
  /** The group of all items in the batch, or an empty string. */
  readonly group: string;
  /** Aborted when every item of this call must stop, with a StoppedError as the reason. */
  readonly signal: AbortSignal;
  /** The context of each item's task, in the order of the inputs. A batch cannot use steps. */
  readonly items: readonly Omit<HandlerContext, StepFunction>[];
}

type StepFunction =
  | 'step'
  | 'sleep'
  | 'waitForSignal'
  | 'runChildren'
  | 'getFailedChildren'
  | 'continueAsNew'
  | 'nonCancellable';

/** The options of `batched`. */
export interface BatchOptions<Input, Returned> {
  /** The most items in one batch, from 1 to 100,000. A full batch is sent at once. */
  readonly size: number;
  /**
   * How long the first item of a batch waits for more items, such as `'200ms'`, or a number of
   * milliseconds. The limit is a day. An item never waits for more than half of its `timeout`.
   */
  readonly wait: Duration;
  /** The most items of this handler that one worker holds at once. Default: the worker's slots. */
  readonly concurrency?: number;
  /**
   * Handles one batch, and must be safe to repeat. Return nothing if all items have succeeded.
   * Otherwise return a list with a result or an `Error` for each input, in the order of the inputs.
   */
  readonly run: (inputs: Input[], context: BatchContext) => Returned | PromiseLike<Returned>;
}

/** The handler that `batched` returns. Clients submit one input, and get one result. */
export interface BatchedHandler<Input, Result> {
  /** Adds one task's input to a batch, and resolves with that task's result. */
  readonly run: (input: Input, context: HandlerContext) => Promise<Result>;
}

// biome-ignore lint/suspicious/noConfusingVoidType: a function that returns nothing has this type
type BatchResults = readonly unknown[] | void;
type ItemResult<Returned> = Returned extends readonly (infer Entry)[] ? WithoutErrors<Entry> : null;
/** `Exclude<Entry, Error>` would also remove an ordinary result that has a name and a message. */
type WithoutErrors<Entry> = Entry extends Error
  ? 'stack' extends keyof Entry
    ? never
    : Entry
  : Entry;

/** The checked options of one call of `batched`. */
export interface BatchSettings extends BatchLimits {
  readonly run: (inputs: unknown[], context: BatchContext) => unknown;
}

/** The part of a running attempt that a batched handler needs. */
interface JoinsBatches {
  joinBatch(settings: BatchSettings, input: unknown, context: HandlerContext): Promise<unknown>;
}

/** Global, because the `quorate` command and a handler module each have a copy of this code. */
const BATCH_SIZE = Symbol.for('quorate.batchSize');
const MAX_SIZE = 100_000;
const MAX_WAIT_MS = 24 * 60 * 60 * 1000;

/**
 * Returns a handler that collects the inputs of several tasks, and passes them to `run` together.
 * Each item remains a task with its own slot, attempts, timeout and result. A batch holds tasks of
 * one queue and one group on one worker. With a schema in `input`, each item is checked before the
 * item joins a batch.
 *
 * @throws QuorateError invalidRequest if an option is invalid.
 */
export function batched<Schema extends AnySchema, Returned extends BatchResults>(
  options: BatchOptions<OutputOf<Schema>, Returned> & { readonly input: Schema },
): NoInfer<BatchedHandler<OutputOf<Schema>, ItemResult<Returned>> & { readonly input: Schema }>;
/** Without a schema, the type of a task's input comes from the first parameter of `run`. */
export function batched<Input, Returned extends BatchResults>(
  options: BatchOptions<Input, Returned>,
): NoInfer<BatchedHandler<Input, ItemResult<Returned>>>;
export function batched(
  options: BatchOptions<unknown, unknown> & { readonly input?: AnySchema },
): BatchedHandler<unknown, unknown> {
  checkOptions('batched', options, {
    size: true,
    wait: true,
    run: true,
    input: true,
    concurrency: true,
  });
  const { size, wait, run, ...handlerOptions } = options;
  const settings = { ...parseBatchLimits({ size, wait }), run };
  if (typeof run !== 'function')
    throw invalid('run must be a function that takes a list of inputs');

  const handler = {
    ...handlerOptions,
    [BATCH_SIZE]: size,
    run: async (input: unknown, context: HandlerContext) =>
      getAttempt(context).joinBatch(settings, input, context),
  };
  return handler;
}

/** Returns the `size` of a batched handler, or undefined for any other handler. */
export const getBatchSize = (handler: object): number | undefined =>
  Reflect.get(handler, BATCH_SIZE);

/** Throws `invalidRequest`. */
export function parseBatchLimits({
  size,
  wait,
}: Pick<BatchOptions<never, never>, 'size' | 'wait'>): BatchLimits {
  const waitMs = parseDurationOption('batched: wait', wait);
  if (!Number.isInteger(size) || size < 1 || size > MAX_SIZE)
    throw invalid(`size must be a whole number from 1 to ${MAX_SIZE}, but is ${size}`);
  if (waitMs > MAX_WAIT_MS) throw invalid(`wait must be at most a day, but is ${waitMs} ms`);
  return { size, waitMs };
}

function getAttempt(context: HandlerContext): JoinsBatches {
  const attempt: JoinsBatches | undefined = Reflect.get(Object(context), ATTEMPT);
  if (attempt === undefined)
    throw invalid('only a worker can call this handler. In a test, use createTestCluster');
  return attempt;
}

const invalid = (detail: string): Error => new QuorateError('invalidRequest', `batched: ${detail}`);
