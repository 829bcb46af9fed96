// GET /?name=Ada runs the handler `greet` on a worker, and responds with its result.
import { createServer } from 'node:http';
import { QuorateClient } from 'quorate-cluster/client';

const client = new QuorateClient({
  managers: process.env.QUORATE_MANAGERS.split(','),
  token: process.env.QUORATE_TOKEN,
});

const server = createServer(async (request, response) => {
  try {
    const { pathname, searchParams } = new URL(request.url, 'http://localhost');
    if (pathname === '/healthz') return response.end();
    if (pathname !== '/') return response.writeHead(404).end();
    const greeting = await client.run('greet', { name: searchParams.get('name') ?? 'world' });
    response.writeHead(200, { 'content-type': 'application/json' }).end(JSON.stringify(greeting));
  } catch (error) {
    console.error(error.message);
    response.writeHead(503).end();
  }
}).listen(3000);

// During a deploy, the open requests are answered before the process ends. SIGTERM may arrive twice.
let closing;
process.on('SIGTERM', () => {
  closing ??= server.close(() => client.close());
  setTimeout(() => process.removeAllListeners('SIGTERM'), 1000).unref();
});
