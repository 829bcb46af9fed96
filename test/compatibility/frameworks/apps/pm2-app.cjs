// Submits and runs tasks until pm2 stops it. Each outcome is a line in the file LEDGER.
const { appendFileSync } = require('node:fs');
const { createServer } = require('node:http');
const { setTimeout } = require('node:timers/promises');
const { startAgent } = require('quorate-cluster/agent');

const write = (kind, text) => appendFileSync(process.env.LEDGER, `${kind} ${process.pid} ${text}\n`);
let isStopping = false;
process.on('SIGINT', () => (isStopping = true));

async function main() {
  const echo = (value) => setTimeout(20, value);
  const { client, close } = await startAgent({ dataDir: process.env.AGENT_DIR, handlers: { echo } });
  // In cluster mode, pm2 stops the old process when the new one listens.
  createServer().listen(0, '127.0.0.1');
  async function call(caller) {
    while (!isStopping) {
      write('accepted', (await client.submit('echo', caller)).id);
      write((await client.run('echo', caller)) === caller ? 'ran' : 'error', caller);
    }
  }
  await Promise.all([1, 2, 3, 4].map(call));
  await close();
}
main()
  .catch((error) => write('error', `${error.code}: ${error.message}`))
  .finally(() => process.exit());
