// Runs a task on an embedded agent, finds it again after a restart, and prints `ok`.
import assert from 'node:assert';
import { TaskFailedError } from 'quorate-cluster';
import { startAgent } from 'quorate-cluster/agent';

async function main() {
  const options = {
    dataDir: `${process.env.OUTSIDE}/agent-${process.pid}`,
    handlers: { double: (number) => number * 2, fail: () => assert.fail() },
  };
  const first = await startAgent(options);
  assert.equal(await first.client.run('double', 21, { id: 'kept' }), 42);
  await assert.rejects(first.client.run('fail', null, { maxAttempts: 1 }), TaskFailedError);
  await first.close();
  const second = await startAgent(options);
  assert.equal((await second.client.getTask('kept')).state, 'succeeded');
  await second.close();
  console.log('ok');
}
main();
