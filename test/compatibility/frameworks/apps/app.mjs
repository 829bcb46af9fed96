// Runs a task on a worker of its own, and prints `ok`. The bundlers and runtimes all get this file.
import assert from 'node:assert';
import { QuorateClient, TaskFailedError, Worker } from 'quorate-cluster';

async function main() {
  const managers = [process.env.QUORATE_MANAGERS];
  const name = `double-${process.pid}`;
  const worker = new Worker({
    managers,
    token: process.env.QUORATE_WORKER_TOKEN,
    nodeId: name,
    dataDir: process.env.QUORATE_DATA_DIR,
    handlers: {
      [name](number) {
        // Longer than a lease: only the heartbeat thread can keep the node alive.
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, Number(process.env.BLOCK_MS ?? 0));
        return number * 2;
      },
      [`fail-${name}`]: () => assert.fail(),
    },
  });
  await worker.start();
  const client = new QuorateClient({ managers, token: process.env.QUORATE_TOKEN });
  assert.equal(await client.run(name, 21, { maxAttempts: 1 }), 42);
  await assert.rejects(client.run(`fail-${name}`, null, { maxAttempts: 1 }), TaskFailedError);
  await worker.close();
  await client.close();
  console.log('ok');
}
main();
