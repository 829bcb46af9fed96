/**
 * The agent of examples/ai-agent with a real provider package and a faulty API, and the code of
 * docs/guides/streams.md. This runs in a copy of the example, to which the guide's blocks were added.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import { DefaultChatTransport, readUIMessageStream, simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';
import { createTestCluster } from 'quorate/testing';
import { createChatHandlers, createChatRoutes } from './durable-chat.ts';
import { sendStream } from './guide.ts';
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
const QUESTION = { id: 'q', role: 'user', parts: [{ type: 'text', text: 'Hello' }] };
const COMPLETE = answer({ content: 'complete' }, 'stop');

function askForRefund(euros) {
  const call = { name: 'refund', arguments: JSON.stringify({ order: 42, euros }) };
  return answer({ tool_calls: [{ index: 0, id: 'call', function: call }] }, 'tool_calls');
}

/** Returns the result or the state of the agent's task after a minute. */
async function runAgent(t, model, onCluster) {
  const handlers = createChatHandlers({ model, tools });
  const cluster = await createTestCluster({ handlers, handlerWait: '1m' });
  t.after(() => cluster.close());
  onCluster?.(cluster);

  const { id } = await cluster.client.submit('chat', [QUESTION]);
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

/** Returns the message that a page would build from the response of a route. */
async function readMessage(response) {
  const stream = await new DefaultChatTransport({ fetch: () => response }).reconnectToStream({ chatId: 'chat' });
  return (await Array.fromAsync(readUIMessageStream({ stream, terminateOnError: true }))).at(-1);
}

const write = (step, delta) =>
  [{ type: 'start-step' }, { type: 'text-start', id: 't' }, { type: 'text-delta', id: 't', delta }].map((value) => ({ type: 'chunk', step, value }));
const reset = (step) => ({ type: 'reset', step });

for (const [name, events, expected] of [
  [
    'a reset removes the text of a failed try, and no other text',
    [write('a', 'kept'), write('b', 'first'), reset('b'), write('b', 'second'), reset('b'), write('spare', 'third')],
    ['succeeded', 'kept', 'third'],
  ],
  [
    'a reset of an earlier step leaves the answer running, so that the page reconnects',
    [write('a', 'old'), write('b', 'kept'), reset('a'), write('a', 'new')],
    ['running', 'old', 'kept'],
  ],
])
  test(name, async () => {
    const stream = () => [...events.flat(), { type: 'end', task: { state: 'succeeded' } }];
    const routes = createChatRoutes({ getTaskByKey: () => ({ id: 'task' }), stream });

    const { metadata, parts } = await readMessage(routes.resume('ann', 'chat'));

    assert.deepEqual([metadata.state, ...parts.flatMap(({ text }) => text ?? [])], expected);
  });

/** Starts a chat whose model first asks for a small refund, which `execute` carries out. */
async function startChat(t, execute) {
  const responses = [askForRefund(5)];
  const baseURL = await listen(t, (_, response) => (responses.shift() ?? COMPLETE)(response));
  const model = createOpenAICompatible({ name: 'local', baseURL })('model');
  const handlers = createChatHandlers({ model, tools: { refund: { ...tools.refund, execute } } });
  const cluster = await createTestCluster({ handlers, handlerWait: '1m' });
  t.after(() => cluster.close());

  const routes = createChatRoutes(cluster.client);
  const send = (fields) => routes.send('ann', { id: 'chat', messages: [QUESTION], ...fields });
  return { cluster, routes, send };
}
const findRefund = ({ parts }) => parts.find(({ type }) => type === 'tool-refund');

test('a repeated request gets the same answer, and regenerate gets a new answer', async (t) => {
  const { routes, send } = await startChat(t, (_, { context }) => ({ user: context.user, at: new Date(0) }));

  const first = await readMessage(send());
  assert.deepEqual(findRefund(first).output, { user: 'ann', at: '1970-01-01T00:00:00.000Z' });
  assert.deepEqual(await readMessage(send()), first);

  const second = await readMessage(send({ trigger: 'regenerate-message' }));
  assert.notEqual(second.id, first.id);
  assert.deepEqual(await readMessage(routes.resume('ann', 'chat')), second);
});

test('a refund that is paid during Stop appears in the answer', async (t) => {
  const { cluster, routes, send } = await startChat(t, async () => {
    const [{ id }] = await cluster.client.listTasks();
    await routes.stop('ann', { messageId: id });
    return 'paid';
  });

  const message = await readMessage(send());

  assert.deepEqual([message.metadata.state, findRefund(message).output], ['cancelled', 'paid']);
});

test('the answer goes on after a tool has failed, and does not reveal the error', async (t) => {
  const { cluster, send } = await startChat(t, () => Promise.reject(new Error('internal details')));

  const response = await send();
  await cluster.advance('1m');
  const message = await readMessage(response);

  assert.deepEqual([message.metadata.state, findRefund(message).errorText], ['succeeded', 'The tool has failed.']);
});

test('an invalid conversation starts no task', async (t) => {
  const { cluster, send } = await startChat(t);

  for (const messages of [undefined, [], ['Hello'], [{ ...QUESTION, role: 'assistant' }], [{ ...QUESTION, role: 'system' }, QUESTION]])
    assert.equal((await send({ messages })).status, 400);
  assert.deepEqual(await cluster.client.listTasks(), []);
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
