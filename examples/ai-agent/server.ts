// Serves the chat on this machine. The browser talks only to this server, and never to the cluster.
import { createHash, randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { serve } from '@hono/node-server';
import { build } from 'esbuild';
import { type Context, Hono } from 'hono';
import { bodyLimit } from 'hono/body-limit';
import { getCookie, setCookie } from 'hono/cookie';
import { QuorateClient, QuorateError } from 'quorate-cluster';
import { startAgent } from 'quorate-cluster/agent';
import { type ChatClient, createChatRoutes } from './durable-chat.ts';
import handlers from './handlers.ts';

/** The conversation becomes the input of a task, which can have at most 1 MiB. */
const MAX_BODY_BYTES = 1_000_000;
const COOKIE_SECONDS = 30 * 24 * 60 * 60;
/** An answer mostly waits for its model, so many answers can be written at once. */
const SLOTS = 100;
const OUTAGE_CODES = ['noLeader', 'outcomeUnknown', 'overloaded', 'shuttingDown'];

/** Runs Quorate inside this process, unless the environment names a cluster. */
async function connect(): Promise<ChatClient> {
  const { QUORATE_MANAGERS: managers, QUORATE_TOKEN: token } = process.env;
  if (managers) return new QuorateClient({ managers: managers.split(','), token });

  const worker = { capacity: { slots: SLOTS } };
  const { client, failed } = await startAgent({ dataDir: './data', handlers, worker });
  void failed.then(() => process.exit(1));
  return client;
}

/** Treats each browser as a user. Replace this with your login before others can reach the server. */
function identifyUser(c: Context): string {
  const cookie = getCookie(c, 'visitor') || randomUUID();
  setCookie(c, 'visitor', cookie, { httpOnly: true, sameSite: 'Lax', maxAge: COOKIE_SECONDS });

  // The user becomes a label of the task, which must not reveal the cookie.
  return createHash('sha256').update(cookie).digest('hex').slice(0, 32);
}

/** Returns null unless the body is JSON. A form on another site cannot send that content type. */
async function readJson(c: Context): Promise<unknown> {
  const isJson = c.req.header('content-type')?.startsWith('application/json');
  return isJson ? c.req.json().catch(() => null) : null;
}

const page = readFileSync('index.html', 'utf8');
const bundle = await build({
  entryPoints: ['page.tsx'],
  bundle: true,
  minify: true,
  format: 'esm',
  write: false,
});
const script = bundle.outputFiles[0].text;
const chat = createChatRoutes(await connect());

const app = new Hono<{ Variables: { user: string } }>();
app.use(
  bodyLimit({ maxSize: MAX_BODY_BYTES, onError: (c) => c.text('This chat is too long.', 413) }),
);
app.use((c, next) => {
  c.set('user', identifyUser(c));
  return next();
});
app.onError((error, c) => {
  console.error(error);
  // After a 503, the page repeats its request.
  const isOutage = error instanceof QuorateError && OUTAGE_CODES.includes(error.code);
  return c.text('The server has a problem.', isOutage ? 503 : 500);
});

app.get('/', (c) => c.html(page));
app.get('/page.js', (c) => c.body(script, 200, { 'content-type': 'text/javascript' }));

app.post('/api/chat', async (c) => chat.send(c.var.user, await readJson(c)));
app.post('/api/chat/stop', async (c) => chat.stop(c.var.user, await readJson(c)));
app.post('/api/chat/approve', async (c) => chat.approve(c.var.user, await readJson(c)));
app.get('/api/chat/:id', (c) => chat.load(c.var.user, c.req.param('id')));
app.get('/api/chat/:id/stream', (c) => chat.resume(c.var.user, c.req.param('id')));

serve(
  { fetch: app.fetch, hostname: '127.0.0.1', port: Number(process.env.PORT ?? 3000) },
  ({ port }) => console.log(`The chat is at http://127.0.0.1:${port}`),
);
