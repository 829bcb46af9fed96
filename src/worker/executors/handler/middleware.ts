import type {
  AnySchema,
  CheckedHandler,
  Handler,
  HandlerContext,
  Handlers,
  OutputOf,
} from '../../../protocol/handlers.ts';
import { isIterator } from '../../steps/values/json-loss.ts';
import { checkHandlers } from './describe.ts';
import { markAsWrapper } from './wrappers.ts';

/** The handler's result. To the compiler, it also says what a middleware added to the context. */
export interface MiddlewareResult<Added> {
  /** Exists only for the compiler. */
  readonly '~added'?: Added;
}

/**
 * A function that wraps each attempt of a handler, including the check of the input. Call `next` to
 * run the remaining middleware and the handler. `next` adds the fields of `added` to the context, and
 * resolves or rejects as the handler does. What the middleware returns becomes the result. If it
 * returns `undefined`, the handler's result counts, unless that is a generator that it has read.
 *
 * If the task is suspended, `next` rejects with a `SuspendedError`, and catching that error has no
 * effect on the task. The same is true of other errors that end a handler at a step, such as
 * `duplicateStep`.
 */
export type Middleware<Added extends object = object, Context = HandlerContext> = (
  input: unknown,
  context: Context,
  next: <Fields extends object = object>(added?: Fields) => Promise<MiddlewareResult<Fields>>,
) =>
  | Promise<MiddlewareResult<Added>>
  | Promise<MiddlewareResult<Added> | undefined>
  | Promise<void>;

/** Middleware for a set of handlers. The first is the outermost. */
export interface MiddlewareChain<Context> {
  /** Returns a longer chain. This one is not changed. */
  use<Added extends object>(
    middleware: Middleware<Added, Context>,
  ): MiddlewareChain<Context & Added>;
  /** Like `defineHandlers`, for handlers that run inside this chain and get its context. */
  defineHandlers<Schemas, H>(
    handlers: H & { readonly [Name in keyof Schemas]: Definition<Schemas[Name], Context> },
  ): NoInfer<{ [Name in keyof H]: WithoutContext<H[Name]> }>;
}

type Definition<Schema, Context> =
  | ((input: Parameters<Handler>[0], context: Context) => unknown)
  | (Omit<CheckedHandler, 'input' | 'run'> & {
      readonly input?: Schema & AnySchema;
      readonly run: (input: OutputOf<Schema>, context: Context) => unknown;
    });

/** A wrapped handler as the worker sees it: it needs none of the fields that middleware adds. */
type WithoutContext<Entry> = Entry extends (input: infer Input, context: never) => infer Result
  ? (input: Input, context: HandlerContext) => Promise<Awaited<Result>>
  : { [Key in keyof Entry]: Key extends 'run' ? WithoutContext<Entry[Key]> : Entry[Key] };

/** Begins a chain: `withMiddleware(first).use(second).defineHandlers({ ... })`. */
export function withMiddleware<Added extends object>(
  middleware: Middleware<Added>,
): MiddlewareChain<HandlerContext & Added> {
  return createChain([middleware]);
}

/** Global, because the `quorate` command and a handler module each have a copy of this code. */
const MIDDLEWARE = Symbol.for('quorate.middleware');

/** The middleware that the worker must apply to a handler object, around the check of its input. */
export const getMiddleware = (handler: object): readonly Middleware[] =>
  Reflect.get(handler, MIDDLEWARE) ?? [];

function createChain<Context>(chain: readonly Middleware[]): MiddlewareChain<Context> {
  // A handler object only carries its middleware, which must also enclose the check of its input.
  const wrap = (handler: Handlers[string]) =>
    typeof handler === 'function'
      ? markAsWrapper(handler, applyMiddleware(chain, handler))
      : { ...handler, [MIDDLEWARE]: [...chain, ...getMiddleware(handler)] };
  return {
    use: (middleware) => createChain([...chain, middleware as never]),
    defineHandlers(handlers) {
      checkHandlers(handlers as Handlers);
      return Object.fromEntries(
        Object.entries(handlers).map(([name, handler]) => [name, wrap(handler as never)]),
      ) as never;
    },
  };
}

/** Global, like MIDDLEWARE. */
export const ON_SUSPENDED = Symbol.for('quorate.onSuspended');
export const NEXT_SETTLED = Symbol.for('quorate.nextSettled');
export const DROPS_RESULT = Symbol.for('quorate.dropsResult');
/** Marks a middleware function that passes a `RunFollower` as the second argument of `next`. */
export const FOLLOWS_RUN = Symbol.for('quorate.followsRun');

/**
 * Middleware wraps one attempt, so a handler with middleware is replayed in each attempt. The
 * exception is our own middleware for tracing, which can follow a kept run (kept-runs.ts) through
 * several attempts. Its `next` stays pending while the run is kept.
 */
export interface RunFollower {
  onSuspended(error: unknown): void;
  onContinued(): void;
}

/**
 * A suspended handler may never settle, so its middleware gets a SuspendedError from `next`
 * instead.
 */
export interface Suspendable {
  /** Sets who gets that error. The innermost middleware calls this last, and so wins. */
  [ON_SUSPENDED]: (listener: (error: unknown) => void, follower?: RunFollower) => void;
  /**
   * Tells the attempt that the code inside the middleware with this listener has ended, and
   * how. If this returns a promise, the middleware's `next` waits for that promise.
   */
  [NEXT_SETTLED]: (
    listener: (error: unknown) => void,
    settled: Promise<unknown>,
  ) => Promise<never> | undefined;
  /** In a task without exact values, the `undefined` of a middleware replaces the result. */
  [DROPS_RESULT]: boolean;
}

/** Wraps a handler in a chain of middleware, of which the first is the outermost. */
export function applyMiddleware(chain: readonly Middleware[], handler: Handler): Handler {
  let wrapped = handler;
  for (const middleware of chain.toReversed()) wrapped = wrapOnce(middleware, wrapped);
  return wrapped;
}

const extendWithValues = (context: HandlerContext, added: object): HandlerContext => ({
  ...context,
  ...added,
});

/** Slower than a spread, but does not read the fields that differ between attempts. */
const extendWithGetters = (context: HandlerContext, added: object): HandlerContext =>
  Object.defineProperties({} as HandlerContext, {
    ...Object.getOwnPropertyDescriptors(context),
    ...Object.getOwnPropertyDescriptors(added),
  });

function wrapOnce(middleware: Middleware, inner: Handler): Handler {
  // Other middleware may call ours by hand, and must still see each attempt.
  const followsRun = FOLLOWS_RUN in middleware;
  const extend = followsRun ? extendWithGetters : extendWithValues;

  return (input, context) => {
    const attempt = context as Partial<Suspendable>;
    /** The latest call of `next`. A caught error or a consumed generator leaves no result. */
    let latest: { readonly result: Promise<never>; hasResult: boolean } | undefined;

    const next = (added?: object, follower?: RunFollower) => {
      const { promise: result, resolve, reject } = Promise.withResolvers<never>();
      const call = { result, hasResult: true };
      latest = call;
      const fail = (error: unknown): void => {
        call.hasResult = false;
        reject(error);
      };
      const succeed = (value: never): void => {
        onIterated(value, () => {
          call.hasResult = false;
        });
        resolve(value);
      };

      try {
        attempt[ON_SUSPENDED]?.(fail, followsRun ? follower : undefined);
        const returned = inner(input, added === undefined ? context : extend(context, added));
        const settled = Promise.resolve(returned as never);
        settled
          .finally(() => attempt[NEXT_SETTLED]?.(fail, settled))
          .then(succeed)
          .catch(fail);
      } catch (error) {
        fail(error);
      }
      return result;
    };

    const returned: Promise<unknown> = middleware(input, context, next);
    if (attempt[DROPS_RESULT]) return returned;
    return Promise.resolve(returned).then((value) =>
      value === undefined && latest?.hasResult ? latest.result : value,
    );
  };
}

/**
 * Calls `listener` if `value` is an iterator, and somebody reads it. A generator that nobody reads
 * has not done its work, so it must remain the result, and fail its task.
 */
function onIterated(value: unknown, listener: () => void): void {
  if (!isIterator(value)) return;

  const iterator = value as Iterator<unknown>;
  const { next } = iterator;
  const watched: typeof next = (...args) => {
    listener();
    return next.apply(iterator, args);
  };
  Reflect.defineProperty(iterator, 'next', { value: watched, writable: true, configurable: true });
}
