/**
 * The executor for tasks whose work is a JavaScript function, called a handler. It finds the
 * function and decodes the input, and attempt.ts does the rest.
 */
import { checkOptions } from '../../../client/check-options.ts';
import type {
  AnySchema,
  ErrorClass,
  Handler,
  HandlerContext,
  Handlers,
  OutputOf,
} from '../../../protocol/handlers.ts';
import { NO_ATTEMPT_RESOURCES } from '../../resources/attempt-resources.ts';
import { codedFailure, type Executor, failure, finishedAttempt } from '../executor.ts';
import { getDecoder } from '../value-rule.ts';
import { type AttemptOptions, HandlerAttempt } from './attempt.ts';
import { getBatchSize } from './batches/batched.ts';
import { Batcher } from './batches/batcher.ts';
import { mustRunAlone } from './batches/isolation.ts';
import { SingleCalls } from './batches/single-calls.ts';
import type { OfRun } from './context.ts';
import { ATTEMPT } from './current-attempt.ts';
import { checkHandlers } from './describe.ts';
import { applyMiddleware, getMiddleware } from './middleware.ts';

/**
 * Defines the handlers of a worker, by name. Each handler is a function, or an object
 * `{ input, run }` with a schema that checks the input first. A handler returns a JSON value or
 * bytes, or a promise of either. `undefined` counts as null.
 */
export function defineHandlers<Schemas, H>(
  handlers: H & { readonly [Name in keyof Schemas]: Handler | HandlerWithSchema<Schemas[Name]> },
): H {
  return handlers;
}
/** The compiler infers the schema from `input`, and from that the type of the input of `run`. */
interface HandlerWithSchema<Schema> {
  readonly input?: Schema & AnySchema;
  readonly concurrency?: number;
  readonly errors?: readonly ErrorClass[];
  readonly run: (input: OutputOf<Schema>, context: HandlerContext) => unknown;
}

/** Returns the handler as a function that checks its input. */
function toFunction(name: string, handler: Handlers[string]): Handler {
  if (typeof handler === 'function') return handler;

  checkOptions(`handler '${name}'`, handler, {
    input: true,
    run: true,
    concurrency: true,
    errors: true,
  });

  const { input: schema, run } = handler;
  if (schema === undefined) return run;
  return (rawInput, context) =>
    (context as HandlerContext & OfRun)[ATTEMPT].attempt.withParsedInput(
      name,
      schema,
      rawInput,
      (input) => run(input, context),
    );
}

export function createHandlerExecutor(
  options: AttemptOptions & { readonly handlers: Handlers },
): Executor {
  checkHandlers(options.handlers);
  const handlers = new Map(
    Object.entries(options.handlers).map(([name, handler]) => [
      name,
      {
        run: applyMiddleware(getMiddleware(handler), toFunction(name, handler)),
        givenFunction: typeof handler === 'function' ? handler : handler.run,
        errors: typeof handler === 'function' ? [] : (handler.errors ?? []),
        singleCalls: (getBatchSize(handler) ?? 1) > 1 ? new SingleCalls(options.clock) : null,
      },
    ]),
  );
  const batcher = new Batcher(options.clock);

  const executor: Executor = {
    drain: () => batcher.drain(),
    reserve(assignment) {
      const { run } = assignment;
      if (run.type !== 'handler' || !mustRunAlone(assignment)) return null;
      return handlers.get(run.name)?.singleCalls?.reserve(executor.start) ?? null;
    },
    start(assignment, hooks, resources = NO_ATTEMPT_RESOURCES) {
      if (assignment.run.type !== 'handler')
        return finishedAttempt(
          failure(`handler executor: cannot run a task of type ${assignment.run.type}`),
        );

      const handler = handlers.get(assignment.run.name);
      if (handler === undefined) {
        const known = [...handlers.keys()].sort().join(', ');
        return finishedAttempt(
          failure(
            `handlerNotFound: this worker has no handler '${assignment.run.name}'; it has ${known === '' ? 'none' : known}`,
          ),
        );
      }

      const decode = (options.getDecoder ?? getDecoder)(assignment);
      let { input } = assignment.run;
      try {
        if (assignment.run.payload !== undefined) input = decode(assignment.run.payload);
      } catch (error) {
        const message = `the input cannot be read: ${(error as Error).message}`;
        return finishedAttempt(codedFailure('invalidPayload', message, { nonRetryable: true }));
      }

      return new HandlerAttempt(assignment, handler, input, hooks, resources, batcher, options);
    },
  };
  return executor;
}
