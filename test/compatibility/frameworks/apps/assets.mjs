// Uses the parts of a worker that are loaded late: threads, the Perl supervisor, metrics, dockerode.
import assert from 'node:assert';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { QuorateClient, Worker } from 'quorate-cluster';

const managers = [process.env.QUORATE_MANAGERS];
const dockerHost = `${process.env.QUORATE_DATA_DIR}/engine.sock`;
const engine = createServer((_, response) => response.writeHead(500).end()).listen(dockerHost);
const asked = once(engine, 'request');
const worker = new Worker({
  managers,
  token: process.env.QUORATE_WORKER_TOKEN,
  handlers: new URL('./threaded.mjs', import.meta.url),
  exec: true,
  isolation: 'tree',
  containers: true,
  dockerHost,
  listenMetrics: { host: '127.0.0.1', port: 0 },
});
await worker.start();
const client = new QuorateClient({ managers, token: process.env.QUORATE_TOKEN });
assert.equal(await client.run('threaded'), 'from middleware');
const failed = new Promise((resolve) => worker.on('failed', resolve));
await client.submit('broken', null, { maxAttempts: 1 });
assert.equal((await failed).error.code, 'E_BROKEN');
const { id } = await client.submit({ run: { type: 'exec', argv: ['true'] } });
assert.equal((await client.waitFor(id)).state, 'succeeded');
assert.match(await (await fetch(`http://127.0.0.1:${worker.metricsPort}/metrics`)).text(), /quorate_/);
await asked;
await worker.close();
engine.close();
console.log('ok');
