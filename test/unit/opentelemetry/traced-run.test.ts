/** A traced handler has the same spans whether it is continued or replayed. */
import { AsyncLocalStorage } from 'node:async_hooks';
import { setImmediate as nextTurn } from 'node:timers/promises';
import {
  type Context,
  context,
  propagation,
  ROOT_CONTEXT,
  type SpanOptions,
  trace,
} from '@opentelemetry/api';
import { type Middleware, withMiddleware } from '../../../src/index.ts';
import { traceAttempts } from '../../../src/opentelemetry/index.ts';
import type { HandlerContext } from '../../../src/protocol/handlers.ts';
import t from '../../support/exact-tap.ts';
import { fill, TaskDriver } from '../../support/worker/kept-runs.ts';

/** The spans that have ended, each as its path and its notes. */
const ended: string[] = [];

class FakeSpan {
  readonly path: string;
  readonly notes: string[] = [];
  constructor(path: string) {
    this.path = path;
  }
  setAttribute(name: string) {
    this.notes.push(name);
    return this;
  }
  setStatus() {}
  recordException() {}
  end() {
    if (!this.path.includes('fill')) ended.push([this.path, ...this.notes].join(' '));
  }
}
const getPath = (of: Context) => (trace.getSpan(of) as FakeSpan | undefined)?.path ?? '';

const storage = new AsyncLocalStorage<Context>();
context.setGlobalContextManager({
  active: () => storage.getStore() ?? ROOT_CONTEXT,
  with: (active: Context, call: () => unknown) => storage.run(active, call),
} as never);
propagation.setGlobalPropagator({
  inject: (active, headers) => Object.assign(headers, { parent: getPath(active) }),
  extract: (active) => active,
  fields: () => [],
});

function startActiveSpan(name: string, ...values: unknown[]) {
  const call = values.pop() as (span: FakeSpan) => unknown;
  const [options, parent = context.active()] = values as [SpanOptions?, Context?];
  const span = new FakeSpan(`${getPath(parent)}/${options?.attributes?.['quorate.epoch'] ?? name}`);
  return context.with(trace.setSpan(parent, span as never), () => call(span));
}
trace.setGlobalTracerProvider({ getTracer: () => ({ startActiveSpan }) as never });

type Traced = HandlerContext & { span: { setAttribute(name: string, value: number): unknown } };

/** Runs three attempts, and returns how often the handler was called. */
async function run(inRound: (context: Traced, round: number) => unknown, middleware?: Middleware) {
  ended.length = 0;
  let calls = 0;
  const { main } = withMiddleware(middleware ?? traceAttempts()).defineHandlers({
    async main(_: unknown, context) {
      calls++;
      await fill(context);
      for (const round of [1, 2, 3]) {
        await inRound(context as Traced, round);
        if (round < 3) await context.sleep(`nap ${round}`, 1000);
      }
      return 'done';
    },
  });

  const task = new TaskDriver(main);
  await task.start().done;
  await nextTurn();
  await task.wake();
  await nextTurn();
  const outcome = await task.wake();
  return { calls, outcome, task };
}

t.test('each attempt of a continued run has its own span, with its steps', async (t) => {
  const { calls, outcome } = await run((context, round) =>
    context.step(`s${round}`, () => void context.span.setAttribute('marked', 1)),
  );

  t.same(ended, [
    '/1/step s1',
    '/1 marked quorate.suspended',
    '/2/step s2',
    '/2 marked quorate.suspended',
    '/3/step s3',
    '/3 marked',
  ]);
  t.match([calls, outcome], [1, { state: 'succeeded' }]);
  t.match(JSON.stringify(outcome.result), /done/);
});

t.test('children continue the span of the current attempt', async (t) => {
  const { calls, task } = await run(({ runChildren }, round) => {
    if (round > 1) void runChildren(`c${round}`, [{ name: 'child', input: null }]);
  });

  const started = JSON.stringify(task.entries).match(/"parent":"[^"]*"/g);
  t.same([calls, started], [1, ['"parent":"/2"', '"parent":"/3"']]);
});

t.test('an error of a continued run fails the last span and the attempt', async (t) => {
  const { outcome } = await run((_, round) => round === 3 && Promise.reject(new Error('late')));
  t.match([ended.at(-1), outcome], ['/3 error.type', { state: 'failed' }]);
});

t.test('a handler that takes the span outside its steps is replayed', async (t) => {
  const takes = {
    'from the context': ({ span }: Traced) => span,
    'from OpenTelemetry': () => trace.getActiveSpan(),
  };
  for (const [name, take] of Object.entries(takes)) {
    const { calls } = await run((context, round) => {
      if (round === 1) take(context)?.setAttribute('month', 1);
    });
    const spans = ['/1 month quorate.suspended', '/2 month quorate.suspended', '/3 month'];
    t.same([calls, ended], [3, spans], name);
  }
});

t.test('middleware that calls the tracing by hand still wraps every attempt', async (t) => {
  let ends = 0;
  const traced = traceAttempts();
  const { calls } = await run(
    () => {},
    (input, context, next) => traced(input, context, next).finally(() => ends++) as never,
  );
  t.same([calls, ends, ended], [3, 3, ['/1 quorate.suspended', '/2 quorate.suspended', '/3']]);
});
