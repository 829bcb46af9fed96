/** A real worker that is told to stop keeps its instance until the replacement serves. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

t.setTimeout(0);

t.test('a stopping worker waits for a slow replacement', { timeout: 0 }, async (t) => {
  const { client, local } = await TestCluster.start(t, {
    managers: 1,
    workers: ['w1'],
    workerArgs: ['--allow', 'exec', '--drain-timeout', '2s'],
  });
  const cwd = temporary(t);
  // An instance is healthy once a file has the name of its node. On w1, that is at once.
  writeFileSync(join(cwd, 'w1'), '');
  await client.services.upsert('web', {
    // On another node it needs longer than the worker's drain and stop timeouts together.
    command: ['sh', '-c', 'sleep 30; touch $QUORATE_NODE_ID; exec sleep 999'],
    cwd,
    healthCheck: { command: ['sh', '-c', 'test -e $QUORATE_NODE_ID'], timeout: '30s' },
    stopTimeout: '1s',
    update: { minHealthyTime: 0 },
  });
  await client.services.waitFor('web');
  await local.startWorker('w2').ready;

  const stopped = local.stopOne(local.workers.get('w1') as Child, WAIT_MS, 'SIGINT');
  let wasDown = false;
  await waitFor('the move', async () => {
    const { instances, counts } = await client.services.get('web');
    wasDown ||= counts.healthy === 0;
    return instances.every(({ nodeId }) => nodeId === 'w2');
  });

  t.same([wasDown, (await stopped).clean], [false, true]);
  await client.services.delete('web');
});
