/** Middleware that continues a trace from the submit to each attempt (docs/guides/sdk.md). */
import {
  type Attributes,
  context,
  type Link,
  propagation,
  ROOT_CONTEXT,
  type Span,
  SpanKind,
  SpanStatusCode,
  trace,
} from '@opentelemetry/api';
import type { ClientMiddleware } from '../client/quorate-client.ts';
import type { StoppedError } from '../worker/executors/errors.ts';
import { peekReason } from '../worker/executors/handler/abort.ts';
import { FOLLOWS_RUN, type Middleware } from '../worker/executors/handler/middleware.ts';
import { markAsWrapper } from '../worker/executors/handler/wrappers.ts';
import type { HandlerContext, StepContext } from '../worker/index.ts';
import { findRun, TracedRun } from './traced-run.ts';

/**
 * Returns client middleware that creates a producer span for each task, and puts the span's context
 * into the task's `headers`.
 */
export function traceSubmits(): ClientMiddleware {
  return (task, next) => {
    const name = task.run.type === 'handler' ? task.run.name : task.run.type;
    const options = { kind: SpanKind.PRODUCER, attributes: toAttributes('send', name, task.id) };
    // A task from an outbox brings the context of the request that wrote it.
    const parent = propagation.extract(context.active(), task.headers ?? {});

    return trace.getTracer('quorate').startActiveSpan(`send ${name}`, options, parent, (span) =>
      runInSpan(span, async () => {
        const headers = { ...task.headers };
        propagation.inject(trace.setSpan(parent, span), headers);
        const result = await next({ ...task, headers });
        span.setAttributes({
          'messaging.message.id': result.id,
          'quorate.existing': result.existing,
        });
        return result;
      }),
    );
  };
}

/**
 * Returns handler middleware that creates a consumer span for each attempt, available as
 * `context.span`. The span's parent is the span of the submit. A task without a trace, such as the
 * run of a schedule, begins a new trace. Each try of a step or an `undo` gets its own span, and
 * child tasks continue the trace.
 */
export function traceAttempts(): Middleware<{ readonly span: Span }> {
  const middleware: Middleware<{ readonly span: Span }> = (_input, handlerContext, next) => {
    const run = new TracedRun(handlerContext, (body) => traceAttempt(handlerContext, body));
    const added = {
      ...traceSteps(handlerContext, run),
      get span(): Span {
        return run.readSpan();
      },
    };
    return run.call(() => Reflect.apply(next, undefined, [added, run]));
  };
  return Object.assign(middleware, { [FOLLOWS_RUN]: true });
}

/** Calls `body` inside the span of the current attempt. */
function traceAttempt<Result>(
  handlerContext: HandlerContext,
  body: (span: Span) => Promise<Result>,
): Promise<Result> {
  const { handler, taskId, attempt, headers, dependencyTraces } = handlerContext;
  const attributes = {
    ...toAttributes('process', handler, taskId),
    'quorate.attempt': attempt,
    // Reading the context's own `epoch` would cause a replay.
    'quorate.epoch': (findRun(handlerContext) ?? handlerContext).epoch,
    ...(dependencyTraces && { 'quorate.dependencies': dependencyTraces.count }),
  };
  // A span has only one parent, so the traces of the task's dependencies become links.
  const links = (dependencyTraces?.traceparents ?? []).flatMap(toLink);

  const runHandler = async (span: Span) => {
    const result = await body(span);
    // An attempt that has run out of time has failed, even if its handler returns.
    const stop = peekReason(handlerContext.signal) as StoppedError | undefined;
    if (stop?.reason === 'timeout' || stop?.reason === 'deadline')
      markFailed(span, stop.name, stop.message);
    return result;
  };

  const tracer = trace.getTracer('quorate');
  const options = { kind: SpanKind.CONSUMER, attributes, links };
  const parent = propagation.extract(ROOT_CONTEXT, headers);
  return tracer.startActiveSpan(`process ${handler}`, options, parent, (span) =>
    runInSpan(span, () => runHandler(span)),
  );
}

/** Returns replacements for the handler's `step` and `runChildren`, which continue the trace. */
function traceSteps({ step, runChildren }: HandlerContext, run: TracedRun): object {
  const traced: Pick<HandlerContext, 'step' | 'runChildren'> = {
    step: (name, body, options) =>
      step(
        name,
        markAsWrapper(body, (stepContext: StepContext) =>
          traceTry(`step ${name}`, async () => body(stepContext)),
        ),
        traceUndo(name, options) as never,
      ) as never,
    runChildren(name, children, options) {
      const headers = {};
      propagation.inject(run.peekContext(), headers);
      return runChildren(
        name,
        children.map((child) => ({ ...child, headers: { ...headers, ...child.headers } })),
        traceUndo(name, options),
      );
    },
  };
  return traced;
}

/** Returns the options of a step or of children, with a span around each try of their `undo`. */
function traceUndo<Options extends { readonly undo?: (...values: never[]) => unknown }>(
  name: string,
  options: Options | undefined,
): Options | undefined {
  const undo = options?.undo;
  if (typeof undo !== 'function') return options;
  const traced = (...values: never[]) => traceTry(`undo ${name}`, async () => undo(...values));
  return { ...(options as Options), undo: traced };
}

function traceTry<Result>(spanName: string, run: () => Promise<Result>): Promise<Result> {
  return trace.getTracer('quorate').startActiveSpan(spanName, (span) => runInSpan(span, run));
}

function toLink(traceparent: string): Link[] {
  const linked = trace.getSpanContext(propagation.extract(ROOT_CONTEXT, { traceparent }));
  return linked === undefined ? [] : [{ context: linked }];
}

/** The semantic conventions for messaging are not stable, so their names are not imported. */
const toAttributes = (operation: 'send' | 'process', name: string, taskId: string): Attributes => ({
  'messaging.system': 'quorate',
  'messaging.operation.name': operation,
  'messaging.operation.type': operation,
  'messaging.destination.name': name,
  'messaging.message.id': taskId,
});

const markFailed = (span: Span, type: string, message: string): Span =>
  span.setAttribute('error.type', type).setStatus({ code: SpanStatusCode.ERROR, message });

/** Ends the span when `run` has settled, and records an error in it. */
async function runInSpan<Result>(span: Span, run: () => Promise<Result>): Promise<Result> {
  try {
    return await run();
  } catch (error) {
    // A handler can throw any value. `_OTHER` is OpenTelemetry's name for an unknown type of error.
    const { name = '_OTHER', message = String(error) } = Object(error) as Partial<Error>;
    if (name === 'SuspendedError') span.setAttribute('quorate.suspended', message);
    // A task that is postponed, skipped or suspended has not failed.
    if (['PostponeError', 'SkipError', 'SuspendedError'].includes(name)) throw error;

    span.recordException(error instanceof Error ? error : message);
    markFailed(span, name, message);
    throw error;
  } finally {
    span.end();
  }
}
