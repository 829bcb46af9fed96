// The example of threads from the guide, in TypeScript, beside an embedded agent.
import assert from 'node:assert';
import { QuorateClient, Worker } from 'quorate-cluster';
import { startAgent } from 'quorate-cluster/agent';

const managers = [process.env.QUORATE_MANAGERS as string];
const handlers = new URL('./typed-handlers.js', import.meta.url);
const options = { managers, token: process.env.QUORATE_WORKER_TOKEN, threads: 1 };
const worker = new Worker({ ...options, handlers });
await worker.start();
const client = new QuorateClient({ managers, token: process.env.QUORATE_TOKEN });
assert.equal(await client.run('size'), 64);
await worker.close();

const commonJs = new Worker({ ...options, handlers: new URL('./compiled.cjs', import.meta.url) });
await commonJs.start();
await commonJs.close();

const missing = new Worker({ ...options, handlers: new URL('./missing.js', import.meta.url) });
await assert.rejects(missing.start(), /Cannot find module '\S+missing.js'$/);
await missing.close();
// A worker that fails sets the exit code.
process.exitCode = 0;

const agent = await startAgent({
  dataDir: `${process.env.OUTSIDE}/preloads`,
  handlers: { other() {} },
});
await agent.close();
