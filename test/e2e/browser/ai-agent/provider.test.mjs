/**
 * The agent of examples/ai-agent with a real provider package and a faulty API, and the code of
 * docs/guides/streams.md. This runs in a copy of the example, to which the guide's blocks were added.
 */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { json } from 'node:stream/consumers';
import { test } from 'node:test';
import { createOpenAICompatible } from '@ai-sdk/openai-compatible';
import { DefaultChatTransport, readUIMessageStream, simulateReadableStream } from 'ai';
import { MockLanguageModelV4 } from 'ai/test';
import { createTestCluster } from 'quorate-cluster/testing';
import { z } from 'zod';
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
async function startChat(t, execute, { responses = [askForRefund(5)], refund, ...settings } = {}) {
  const requests = [];
  const baseURL = await listen(t, async (request, response) => {
    requests.push(await json(request));
    (responses.shift() ?? COMPLETE)(response);
  });
  const model = createOpenAICompatible({ name: 'local', baseURL })('model');
  const handlers = createChatHandlers({ model, tools: { refund: { ...tools.refund, execute, ...refund } }, ...settings });
  const cluster = await createTestCluster({ handlers, handlerWait: '1m' });
  t.after(() => cluster.close());

  const routes = createChatRoutes(cluster.client);
  const send = (fields) => routes.send('ann', { id: 'chat', messages: [QUESTION], ...fields });
  return { cluster, routes, send, requests };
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

const followUp = (message) => ({ messages: [QUESTION, message, { ...QUESTION, id: 'next' }] });
const listToolResults = ({ messages }) => messages.flatMap(({ role, content }) => (role === 'tool' ? content : []));

test('the model is told about its invalid call, and can correct the call', async (t) => {
  const responses = [askForRefund('five'), askForRefund(5)];
  const execute = t.mock.fn(() => 'paid');
  const { cluster, send, requests } = await startChat(t, execute, { responses });

  const response = await send();
  await cluster.advance('1m');
  const next = await readMessage(send(followUp(await readMessage(response))));

  assert.match(listToolResults(requests[1]).join(), /Invalid input.*euros/s);
  assert.deepEqual([execute.mock.callCount(), next.metadata.state], [1, 'succeeded']);
});

test('a tool that is a generator runs to its end', async (t) => {
  const { send } = await startChat(t, async function* () {
    yield 'paying';
    yield 'paid';
  });

  assert.equal(findRefund(await readMessage(send())).output, 'paid');
});

test('the model sees only what toModelOutput returns, also in later answers', async (t) => {
  const refund = { toModelOutput: ({ output }) => ({ type: 'text', value: output.state }) };
  const { send, requests } = await startChat(t, () => ({ state: 'paid', card: '4242' }), { refund });

  await readMessage(send(followUp(await readMessage(send()))));

  assert.deepEqual(requests.map(listToolResults), [[], ['paid'], ['paid']]);
});

test('the settings of the model and of a tool reach the provider', async (t) => {
  const { send, requests } = await startChat(t, () => 'paid', { temperature: 0.5, refund: { strict: true } });

  await readMessage(send());

  assert.deepEqual([requests[0].temperature, requests[0].tools[0].function.strict], [0.5, true]);
});

test('a tool that the provider has run is not run again', async (t) => {
  const call = { toolCallId: 'call', toolName: 'search', providerExecuted: true };
  const chunks = [
    { type: 'tool-call', ...call, input: '{}' },
    { type: 'tool-result', ...call, result: 'found' },
    { type: 'finish', finishReason: { unified: 'stop' }, usage: { inputTokens: {}, outputTokens: {} } },
  ];
  const model = new MockLanguageModelV4({ doStream: async () => ({ stream: ReadableStream.from(chunks) }) });
  const search = { type: 'provider', id: 'mock.search', args: {}, isProviderExecuted: true, inputSchema: z.object({}) };
  const { send } = await startChat(t, null, { model, tools: { search } });

  const { parts } = await readMessage(send());

  assert.equal(parts.at(-1).output, 'found');
  assert.deepEqual(model.doStreamCalls.map(({ tools }) => tools[0].type), ['provider']);
});

test('a tool that nobody would run is refused at the start', async (t) => {
  await assert.rejects(startChat(t, undefined), /'refund' needs an execute/);
});

test('an answer that was stopped early leaves nothing that a provider would refuse', async (t) => {
  const { send, requests } = await startChat(t, () => 'paid', { responses: [] });
  const start = { type: 'step-start' };
  const thought = { type: 'reasoning', text: 'Hmm', state: 'done' };
  const providerMetadata = { openaiCompatible: { itemId: 'never stored' } };

  for (const [parts, expected] of [
    [[], []],
    [[start, { ...thought, state: 'streaming' }], []],
    [[start, thought, { type: 'text', text: '', state: 'streaming' }], []],
    [[start, thought, { type: 'tool-refund', toolCallId: 'call', state: 'input-available', input: {} }], []],
    [[start, thought, { type: 'text', text: 'Half', state: 'streaming', providerMetadata }], [{ role: 'assistant', content: 'Half' }]],
  ]) {
    await readMessage(send(followUp({ id: 'a', role: 'assistant', metadata: { state: 'cancelled' }, parts })));
    assert.deepEqual(requests.at(-1).messages.slice(1, -1), expected);
  }
});

test('an invalid conversation starts no task', async (t) => {
  const { cluster, send } = await startChat(t, () => 'paid');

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
