/** Runs the code of docs/guides/frameworks.md#webhooks against an HTTP server. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { createTestCluster } from 'quorate-cluster/testing';
import { sendWebhook } from './send.mjs';
import handlers from './webhooks.mjs';

const status = (code, headers) => (response) => response.writeHead(code, headers).end();
const retryAfter = (value) => status(429, { 'retry-after': value });

/** The first response (later ones are 204), the seconds at which requests arrive, and the task's end. */
const CASES = {
  200: [status(200), [0], 'succeeded'],
  302: [status(302, { location: '/login' }), [0], 'failed'],
  404: [status(404), [0], 'failed'],
  408: [status(408), [0, 10], 'succeeded'],
  503: [status(503), [0, 10], 'succeeded'],
  'Retry-After': [retryAfter('120'), [0, 120], 'succeeded'],
  'Retry-After of years': [retryAfter('999999999'), [0, 3600], 'succeeded'],
  'Retry-After as a date': [retryAfter(new Date().toUTCString()), [0, 10], 'succeeded'],
  'a broken connection': [(response) => response.destroy(), [0, 10], 'succeeded'],
  'no response': [() => {}, [0, 40], 'succeeded'],
};

for (const [name, [respond, seconds, state]] of Object.entries(CASES))
  test(name, async (t) => {
    const cluster = await createTestCluster({ handlers, handlerWait: '10s' });
    const startedAt = cluster.now();
    const received = [];
    const server = createServer(async (request, response) => {
      const second = Math.round((cluster.now() - startedAt) / 1000);
      received.push([second, request.method, request.headers['idempotency-key'], await text(request)]);
      (received.length === 1 ? respond : status(204))(response);
    }).listen(0, '127.0.0.1');
    t.after(() => Promise.all([server.close().closeAllConnections(), cluster.close()]));
    await once(server, 'listening');

    const { id } = await sendWebhook(cluster.client, `http://127.0.0.1:${server.address().port}`, { n: 1 });
    await cluster.advance('2h');
    assert.deepEqual(received, seconds.map((second) => [second, 'POST', id, '{"n":1}']));
    assert.equal((await cluster.client.getTask(id)).state, state);
  });
