/** Clients and workers under `node --permission`. */

import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { packageRoot } from '../../../src/shared/package.ts';
import { cli, startCli, temporary } from '../../support/e2e/cluster.ts';
import { quoteSource, runProgram } from '../../support/e2e/program.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { freePort } from '../../support/manager/process-helpers.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const FLAGS = ['--permission', '--allow-net', '--allow-worker'];
const ALL_FILES = [...FLAGS, '--allow-fs-read=*', '--allow-fs-write=*'].join(' ');

t.test('a worker with only handlers needs neither other files nor processes', async (t) => {
  const managers = [(await InProcessCluster.open(t, 1)).addressOf(1)];
  // The handler blocks the main loop for long enough that the worker would use the inspector.
  const program = `
    import ${quoteSource('index.ts')};
    import ${quoteSource('agent/index.ts')};
    import { QuorateClient } from ${quoteSource('client/index.ts')};
    import { Worker } from ${quoteSource('worker/index.ts')};
    const managers = ${JSON.stringify(managers)};
    const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000);
    await using worker = new Worker({ managers, handlers: { block } });
    await using client = new QuorateClient({ managers });
    await worker.start();
    console.log(await client.run('block', null, { maxAttempts: 1 }));`;

  const flags = [...FLAGS, `--allow-fs-read=${packageRoot()}`];
  t.equal(await runProgram(temporary(t), program, { flags }), 'timed-out\n');
});

t.test('the command runs handlers, and keeps its identity without fsync', async (t) => {
  const managers = [(await InProcessCluster.open(t, 1)).addressOf(1)];
  const handlers = join(temporary(t), 'handlers.mjs');
  writeFileSync(handlers, 'export default { greet: () => "hello" };');

  const env = { NODE_OPTIONS: ALL_FILES };
  const worker = startCli(t, ['worker', '--handlers', handlers], { managers, env });
  await waitFor('the worker', () => worker.stdout().includes('(runs greet)'), worker.stderr);
  t.match(await cli(t, ['run', '--handler', 'greet'], { managers }), { code: 0 });
});

t.test('a manager refuses to run without fsync', async (t) => {
  const env = { NODE_OPTIONS: `${ALL_FILES} --allow-addons` };
  const result = await cli(
    t,
    [
      'manager',
      '--name',
      'm1',
      '--initial-cluster',
      `m1=127.0.0.1:${await freePort()}`,
      '--data-dir',
      temporary(t),
    ],
    { env },
  );
  t.match(result, { stderr: /node --permission forbids fsync/ });
});
