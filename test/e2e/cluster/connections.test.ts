/** A real worker stays connected while a handler blocks its main thread. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestCluster, temporary } from '../../support/e2e/cluster.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

t.setTimeout(0);

const LEASE_MS = 2000;

t.test(
  'a handler that computes for longer than the lease: its node is busy, not lost, and its result counts',
  async (t) => {
    const cluster = await TestCluster.start(t, {
      managers: 1,
      workers: ['w1'],
      managerArgs: ['--lease', `${LEASE_MS}ms`, '--worker-heartbeat', '500ms'],
    });
    const { client } = cluster;

    // Another task on the same worker, which must not be penalized. It runs until it is cancelled.
    const beside = await client.submit({
      id: 'beside',
      run: { type: 'handler', name: 'stuckFirst' },
      maxAttempts: 1,
    });
    await waitFor(
      'the neighbour to run',
      async () => (await client.getTask(beside.id)).state === 'running',
    );

    // The handler `compute` blocks the main thread until this file exists.
    const file = join(temporary(t), 'end');
    const { id } = await client.submit({
      id: 'long',
      run: { type: 'handler', name: 'compute', input: { file } },
      maxAttempts: 1,
    });
    await waitFor(
      'the node to be reported as busy',
      async () => ((await client.nodes.get('w1')).busyMs ?? 0) > 3 * LEASE_MS,
    );
    t.match((await cluster.cli('nodes')).stdout, /w1 +ready, busy for \d/);

    writeFileSync(file, '');
    t.match(await client.waitFor(id), {
      state: 'succeeded',
      attempt: 1,
      result: { value: { attempt: 1 } },
    });
    t.match(await client.getTask(beside.id), { state: 'running', attempt: 1 });
    await waitFor(
      'the node to be free again',
      async () => (await client.nodes.get('w1')).busyMs === 0,
    );

    await client.cancel(beside.id);
    await client.waitFor(beside.id);
  },
);
