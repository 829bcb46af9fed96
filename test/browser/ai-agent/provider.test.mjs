/**
 * The agent of examples/ai-agent with a real provider package and a faulty API, and the code of
 * docs/guides/streams.md. This runs in a copy of the example, to which the guide's blocks were added.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import { readUIMessageStream, simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';
import { createTestCluster } from 'quorate/testing';
import { createHandlers } from './agent.ts';
import { sendStream, toUiChunks } from './guide.ts';
import { tools } from './handlers.ts';

async function listen(t, onRequest) {
  const server = createServer(onRequest).listen(0, '127.0.0.1');
  t.after(() => server.close().closeAllConnections());
  await once(server, 'listening');
  return `http://127.0.0.1:${server.address().port}`;
}

const answer = (delta, finishReason) => (response) =>
  response
    .writeHead(200, { 'content-type': 'text/event-stream' })
    .end(`data: ${JSON.stringify({ choices: [{ delta, finish_reason: finishReason }] })}\n\n`);
const refuse = (status, headers) => (response) =>
  response.writeHead(status, headers).end('{"error":{"message":"refused"}}');
const COMPLETE = answer({ content: 'complete' }, 'stop');

function askForRefund(euros) {
  const call = { name: 'refund', arguments: JSON.stringify({ order: 42, euros }) };
  return answer({ tool_calls: [{ index: 0, id: 'call', function: call }] }, 'tool_calls');
}

/** Returns the result or the state of the agent's task after a minute. */
async function runAgent(t, model, onCluster) {
  const handlers = createHandlers(model, tools);
  const cluster = await createTestCluster({ handlers, handlerWait: '1m' });
  t.after(() => cluster.close());
  onCluster?.(cluster);

  const { id } = await cluster.client.submit('agent', 'Hello');
  await cluster.advance('1m');
  const { state, result } = await cluster.client.getTask(id);
  return result?.value ?? state;
}

for (const [name, firstResponse, expected] of [
  ['a response that is cut off is tried again', answer({ content: 'com' }), { outcome: 'complete', requests: 2 }],
  ['a response at the limit of tokens fails', answer({ content: 'com' }, 'length'), { outcome: 'failed', requests: 1 }],
  ['a 400 is not tried again', refuse(400), { outcome: 'failed', requests: 1 }],
  ['a 503 is tried again', refuse(503), { outcome: 'complete', requests: 2 }],
  ['a 429 waits as long as it is told', refuse(429, { 'retry-after': '20' }), { outcome: 'complete', requests: 2, waitMs: 20_000 }],
  ['a small refund needs no approval', askForRefund(5), { outcome: 'complete', requests: 2 }],
  ['a large refund waits for its approval', askForRefund(49), { outcome: 'pending', requests: 1 }],
])
  test(name, async (t) => {
    let cluster;
    const times = [];
    const baseURL = await listen(t, (_, response) => {
      times.push(cluster.now());
      (times.length === 1 ? firstResponse : COMPLETE)(response);
    });
    const model = createOpenAICompatible({ name: 'faulty', baseURL })('model');

    const outcome = await runAgent(t, model, (started) => (cluster = started));

    assert.deepEqual([outcome, times.length], [expected.outcome, expected.requests]);
    assert.ok(times.at(-1) - times[0] >= (expected.waitMs ?? 0));
  });

test('a cut that the provider does not report is no answer', async (t) => {
  const chunks = [
    { type: 'text-start', id: 'text' },
    { type: 'text-delta', id: 'text', delta: 'com' },
  ];
  const model = new MockLanguageModelV4({ doStream: async () => ({ stream: simulateReadableStream({ chunks }) }) });

  assert.deepEqual([await runAgent(t, model), model.doStreamCalls.length], ['failed', 3]);
});

test("the guide's translation removes the text of a failed try, and no other text", async () => {
  const events = [
    { type: 'chunk', step: 'a', value: 'kept' },
    { type: 'chunk', step: 'b', value: 'first try' },
    { type: 'reset', step: 'b' },
    { type: 'chunk', step: 'b', value: 'second try' },
    { type: 'reset', step: 'b' },
    { type: 'chunk', step: 'b', value: 'third' },
    { type: 'chunk', step: 'b', value: ' try' },
    { type: 'end', task: { state: 'succeeded' } },
  ];

  const stream = ReadableStream.from(toUiChunks(events));
  const messages = await Array.fromAsync(readUIMessageStream({ stream, terminateOnError: true }));

  const texts = messages.at(-1).parts.filter(({ type }) => type === 'text');
  assert.deepEqual(texts.map(({ text, state }) => `${text}: ${state}`), ['kept: done', 'third try: done']);
});

test("the guide's route serves only the task's user", async (t) => {
  const handlers = { greet: (_, { step }) => step('a', ({ emit }) => emit('hi')) };
  const cluster = await createTestCluster({ handlers });
  t.after(() => cluster.close());
  globalThis.client = cluster.client;
  const { id } = await cluster.client.submit('greet', null, { labels: { user: 'ann' } });
  const url = await listen(t, (request, response) => sendStream(id, request.url.slice(1), response));
  const missingUrl = await listen(t, (_, response) => sendStream('missing', 'ann', response));

  assert.equal((await fetch(missingUrl)).status, 404);
  assert.equal((await fetch(`${url}/bob`)).status, 404);
  assert.equal(
    await (await fetch(`${url}/ann`)).text(),
    'data: {"type":"chunk","step":"a","value":"hi"}\n\ndata: {"type":"end","state":"succeeded"}\n\n',
  );
});
