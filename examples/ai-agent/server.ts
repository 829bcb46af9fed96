// Serves the page on this machine. The browser talks only to this server, and never to the cluster.
import { createHash, randomUUID } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { json } from 'node:stream/consumers';
import { QuorateClient, QuorateError } from 'quorate/client';
import { z } from 'zod';
import type handlers from './handlers.ts';

const Question = z.object({ prompt: z.string() });
const Decision = z.object({ signal: z.string(), isApproved: z.boolean() });

const page = readFileSync(new URL('./index.html', import.meta.url));
const client = new QuorateClient<typeof handlers>({
  managers: (process.env.QUORATE_MANAGERS ?? 'http://127.0.0.1:7101').split(','),
  token: process.env.QUORATE_TOKEN,
});

/** Treats each browser as a user. Replace this with your login before others can reach the server. */
function identifyUser(request: IncomingMessage, response: ServerResponse): string {
  const cookie = /\bvisitor=([\w-]+)/.exec(request.headers.cookie ?? '')?.[1] ?? randomUUID();
  response.setHeader('set-cookie', `visitor=${cookie}; HttpOnly; SameSite=Lax; Max-Age=2592000`);

  // The user becomes a label of the task, which must not reveal the cookie.
  return createHash('sha256').update(cookie).digest('hex').slice(0, 32);
}

async function isOwner(user: string, id: string): Promise<boolean> {
  try {
    return (await client.getTask(id)).labels.user === user;
  } catch (error) {
    if (error instanceof QuorateError && error.code === 'taskNotFound') return false;
    throw error;
  }
}

/** Sends the task's stream as server-sent events, until the task ends or the page is closed. */
async function sendStream(id: string, response: ServerResponse, signal: AbortSignal) {
  response.writeHead(200, { 'content-type': 'text/event-stream', 'x-accel-buffering': 'no' });
  response.flushHeaders();

  for await (const event of client.stream(id, { signal })) {
    // The whole task would reveal its stack traces to the browser.
    const data = event.type === 'end' ? { type: 'end', state: event.task.state } : event;
    const hasRoom = response.write(`data: ${JSON.stringify(data)}\n\n`);
    if (!hasRoom) await once(response, 'drain', { signal });
  }
  response.end();
}

async function serve(request: IncomingMessage, response: ServerResponse, closed: AbortSignal) {
  const { pathname, searchParams } = new URL(request.url ?? '/', 'http://localhost');
  const route = `${request.method} ${pathname}`;

  // A form on another site cannot send this content type.
  const isJson = request.headers['content-type'] === 'application/json';
  if (request.method === 'POST' && !isJson) return response.writeHead(415).end();

  const user = identifyUser(request, response);
  if (route === 'GET /') return response.setHeader('content-type', 'text/html').end(page);
  if (route === 'POST /ask') {
    const { prompt } = Question.parse(await json(request));
    const { id } = await client.submit('agent', prompt, { timeout: '5m', labels: { user } });
    return response.end(id);
  }

  const id = searchParams.get('id');
  if (id === null || !(await isOwner(user, id))) return response.writeHead(404).end();

  if (route === 'GET /stream') return sendStream(id, response, closed);
  if (route === 'POST /decide') {
    const { signal, isApproved } = Decision.parse(await json(request));
    // Because of the request id, a second click sends nothing.
    await client.signal(id, signal, isApproved, { requestId: 'decision' });
    return response.end();
  }
  return response.writeHead(404).end();
}

const server = createServer((request, response) => {
  const closed = new AbortController();
  response.on('close', () => closed.abort());

  serve(request, response, closed.signal).catch((error) => {
    if (!closed.signal.aborted) console.error(error);
    if (!response.headersSent) response.writeHead(500);
    response.end();
  });
});

server.listen(Number(process.env.PORT ?? 3000), '127.0.0.1', () => {
  console.log(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
});
