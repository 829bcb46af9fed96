// PUT /orders/ID stores an order, and queues its receipt. After an error it can be repeated.
import { createServer } from 'node:http';
import { QuorateClient } from 'quorate-cluster/client';
import { execute } from './database.mjs';

const client = new QuorateClient({
  managers: process.env.QUORATE_MANAGERS.split(','),
  token: process.env.QUORATE_TOKEN,
});

async function handle({ method, url }) {
  if (url === '/healthz') return 200;
  const id = /^\/orders\/([\w-]{1,64})$/.exec(url)?.[1];
  if (method !== 'PUT' || id === undefined) return 404;
  await execute("insert into orders (id) values (:'id') on conflict do nothing", id);
  await client.submit('sendReceipt', { id }, { id: `receipt-${id}` });
  return 201;
}

const server = createServer(async (request, response) => {
  response.statusCode = await handle(request).catch((error) => {
    console.error(error.message);
    return 503;
  });
  response.end();
}).listen(Number(process.env.PORT));

// SIGTERM may arrive twice.
let closing;
process.on('SIGTERM', () => {
  closing ??= server.close(() => client.close());
  setTimeout(() => process.removeAllListeners('SIGTERM'), 1000).unref();
});
