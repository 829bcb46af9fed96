const assert = require('node:assert/strict');
const { once } = require('node:events');
const { context, propagation, SpanStatusCode, trace } = require('@opentelemetry/api');
const { AsyncLocalStorageContextManager } = require('@opentelemetry/context-async-hooks');
const { CompositePropagator, W3CBaggagePropagator, W3CTraceContextPropagator } = require('@opentelemetry/core');
const { HttpInstrumentation } = require('@opentelemetry/instrumentation-http');
const { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } = require('@opentelemetry/sdk-trace');
const { PostponeError, QuorateClient, Worker, withMiddleware } = require('quorate-cluster');
const { traceAttempts, traceSubmits } = require('quorate-cluster/opentelemetry');
const { createTestCluster } = require('quorate-cluster/testing');

const exporter = new InMemorySpanExporter();
const provider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
trace.setGlobalTracerProvider(provider);
context.setGlobalContextManager(new AsyncLocalStorageContextManager());
propagation.setGlobalPropagator(new CompositePropagator({ propagators: [new W3CTraceContextPropagator(), new W3CBaggagePropagator()] }));
new HttpInstrumentation().setTracerProvider(provider);
const spans = (name) => exporter.getFinishedSpans().filter((span) => span.name === name);
const traces = (list) => new Set(list.map((span) => span.spanContext().traceId)).size;

const handlers = withMiddleware(traceAttempts()).defineHandlers({
  flaky(_, { attempt }) {
    if (attempt === 1) throw new RangeError('not yet');
  },
  tick() {},
  async stepped(_, { step, runChildren }) {
    await step('first', () => 1);
    await runChildren('parts', [{ name: 'part' }]);
  },
  part() {},
  merge() {},
  slow: (_, { signal }) => once(signal, 'abort'),
  later() {
    throw new PostponeError('1d');
  },
});
const middleware = [traceSubmits()];

async function main() {
  const managers = [process.env.QUORATE_MANAGERS];
  const worker = new Worker({ managers, token: process.env.QUORATE_WORKER_TOKEN, handlers, exec: true });
  await worker.start();
  const client = new QuorateClient({ managers, token: process.env.QUORATE_TOKEN, middleware });
  const server = require('node:http').createServer(async (_, response) => {
    await client.run('flaky', null, { id: 'traced', backoff: { delay: 0 } });
    const { id } = await client.submit({ run: { type: 'exec', argv: ['printenv', 'TRACEPARENT'] } });
    response.end((await client.waitFor(id)).result.output);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const traceparent = await (await fetch(`http://127.0.0.1:${server.address().port}`, { method: 'PUT' })).text();
  server.close();
  await client.run('stepped');
  await worker.close();

  // A step has one span, a suspension is no error, and children continue the trace.
  const stepped = spans('process stepped');
  assert.equal(spans('step first').length, 1);
  assert.equal(traces([...stepped, ...spans('step first'), ...spans('process part')]), 1);
  assert.equal(stepped[0].attributes['quorate.suspended'], 'the task waits for children "parts"');
  assert.equal(stepped[0].status.code, SpanStatusCode.UNSET);

  // One trace from the request to every attempt, whose parent is the submit.
  const [[request], [send], attempts] = ['PUT', 'send flaky', 'process flaky'].map(spans);
  assert.equal(traces([request, send, ...attempts]), 1);
  for (const { parentSpanContext } of attempts) assert.equal(parentSpanContext.spanId, send.spanContext().spanId);
  assert.equal(traceparent, `00-${request.spanContext().traceId}-${spans('send exec')[0].spanContext().spanId}-01\n`);

  // Each attempt has a span, with its own status.
  assert.deepEqual(attempts.map(({ status }) => status.code), [SpanStatusCode.ERROR, SpanStatusCode.UNSET]);
  const { 'quorate.epoch': epoch, ...attributes } = attempts[0].attributes;
  assert.ok(epoch > 0);
  assert.deepEqual(attributes, {
    'error.type': 'RangeError',
    'messaging.system': 'quorate',
    'messaging.operation.name': 'process',
    'messaging.operation.type': 'process',
    'messaging.destination.name': 'flaky',
    'messaging.message.id': 'traced',
    'quorate.attempt': 1,
  });

  // Five runs of a schedule are five traces, even if all is set up within one span.
  await provider.getTracer('test').startActiveSpan('startup', async () => {
    const cluster = await createTestCluster({ handlers, handlerWait: 10 });
    await cluster.createClient({ middleware }).schedules.upsert('hourly', { every: '1h', task: { name: 'tick', input: null } });
    await cluster.client.submit('later');
    await cluster.client.submit('slow', null, { timeout: '1m', maxAttempts: 1 });
    await cluster.advance('5h');
    await cluster.close();
  });
  assert.equal(traces(spans('process tick')), 5);
  assert.equal(spans('process later')[0].status.code, SpanStatusCode.UNSET);
  // A handler that returns after its timeout has failed all the same.
  assert.equal(spans('process slow')[0].status.code, SpanStatusCode.ERROR);

  // With 200 dependencies the submit is still the parent, and the links are capped.
  const cluster = await createTestCluster({ handlers });
  const flow = cluster.createClient({ middleware }).workflow('traced');
  const parts = Array.from({ length: 200 }, () => flow.add('tick'));
  flow.add('merge', null, { dependsOn: parts });
  await flow.submit();
  await flow.wait();
  await cluster.close();
  const [merge] = spans('process merge');
  const submitOf = ({ id }) => spans('send tick').find((span) => span.attributes['messaging.message.id'] === id);
  assert.equal(merge.parentSpanContext.spanId, spans('send merge')[0].spanContext().spanId);
  assert.equal(merge.attributes['quorate.dependencies'], 200);
  assert.deepEqual(merge.links.map((link) => link.context.spanId), parts.slice(0, 32).map((part) => submitOf(part).spanContext().spanId));
  console.log('ok');
}
main();
