/** The SDK against a real cluster: the shared contract tests, trace context, and signals. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { text } from 'node:stream/consumers';
import { QuorateClient, Worker } from '../../../src/index.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { packageRoot } from '../../support/package-root.ts';
import { sdkContract } from '../../support/sdk/contract.ts';

t.setTimeout(300_000);

const { local, client } = await TestCluster.start(t, {
  managers: 1,
  workers: ['w1'],
  plainText: 'make check ONLY=frameworks MEMBER=stacks uses the SDK with TLS',
});
const managers = local.addresses;
let workers = 0;

t.test('the contract of the SDK holds on a real cluster', (t) =>
  sdkContract(t, {
    createClient(options) {
      const client = new QuorateClient({ managers, ...options });
      t.teardown(() => client.close());
      return client;
    },
    async startWorker(options) {
      const worker = new Worker({
        managers,
        nodeId: `n${++workers}`,
        dataDir: null,
        logger: silentLogger,
        ...options,
      });
      t.teardown(() => worker.close());
      await worker.start();
      return worker;
    },
    wait: (promise) => promise,
  }),
);

t.test('a program gets the trace context', async (t) => {
  const { id } = await client.submit({
    run: { type: 'exec', argv: ['printenv', 'TRACEPARENT'] },
    headers: { traceparent: '00-a-b-01' },
  });
  t.equal((await client.waitFor(id)).result?.output, '00-a-b-01\n');
});

t.test(
  'an application that adds its SIGTERM listener after start() owns its shutdown',
  async (t) => {
    // The program sends itself SIGHUP and then SIGTERM, and its worker must still run a task after
    // each signal. It also prints the native modules that it has loaded, of which there must be
    // none.
    const program = `
    const { QuorateClient, Worker } = require('quorate-cluster');
    const managers = ${JSON.stringify(managers)};
    const worker = new Worker({ managers, dataDir: null, handlers: { late: () => 'still serving' } });
    worker.start().then(() => {
      process.once('SIGTERM', async () => {
        const result = await new QuorateClient({ managers }).run('late');
        await worker.close({ timeout: '1m' });
        console.log(result, Object.keys(require.cache).filter((path) => path.endsWith('.node')));
      });
      // Its own use of another signal is no shutdown.
      process.once('SIGHUP', async () => {
        await new QuorateClient({ managers }).run('late');
        process.kill(process.pid, 'SIGTERM');
      });
      process.kill(process.pid, 'SIGHUP');
    });`;

    const child = spawn(process.execPath, ['-e', program], {
      cwd: packageRoot(),
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    t.teardown(() => child.kill('SIGKILL'));
    t.same(await Promise.all([text(child.stdout), once(child, 'exit')]), [
      'still serving []\n',
      [0, null],
    ]);
  },
);
