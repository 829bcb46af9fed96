/** A real manager on a tmpfs of 200 MiB, which another file fills up. */
import { execFileSync, spawnSync } from 'node:child_process';
import { mkdirSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import { enterMountNamespace } from '../../support/e2e/mounts.ts';
import t from '../../support/exact-tap.ts';
import { waitFor } from '../../support/wait.ts';

const INPUT = 'x'.repeat(100_000);
const mayMount = spawnSync('unshare', ['--mount', 'true']).status === 0;
// The file runs itself again in a mount namespace, where DISKS_IN names a folder for the mounts.
if (mayMount) enterMountNamespace(import.meta.filename);

t.setTimeout(300_000);
t.test(
  'on a nearly full disk tasks are refused until there is space again; on a full disk the manager exits with an error, and nothing is lost',
  { skip: mayMount ? false : 'needs the right to mount a file system (root on Linux)' },
  async (t) => {
    const directory = join(process.env.DISKS_IN as string, 'disk');
    mkdirSync(directory);
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=200m', 'quorate', directory]);

    const cluster = await TestCluster.start(t, {
      managers: 1,
      workers: [],
      directory,
      managerArgs: ['--max-reserve-bytes', '0'],
    });
    const manager = cluster.local.managers.get(1) as Child;
    const other = join(directory, 'other');

    const post = (path: string, body: object) =>
      cluster.fetch(`${cluster.local.addressOf(1)}/v1/${path}`, {
        method: 'POST',
        headers: { 'content-type': 'application/json' },
        body: JSON.stringify(body),
      });
    const acknowledged: string[] = [];
    /** The header Retry-After and the body of the last response to a submit. */
    let lastResponse = '';
    const submit = async (): Promise<number> => {
      const id = `t${acknowledged.length}`;
      const run = { type: 'handler', name: 'x', input: INPUT };
      const response = await post('tasks', { id, run });
      lastResponse = `${response.headers.get('retry-after')} ${await response.text()}`;
      if (response.ok) acknowledged.push(id);
      return response.status;
    };
    const submitUntil = (status: number) =>
      waitFor(
        `a submit with status ${status}`,
        async () => (await submit()) === status,
        () => lastResponse,
      );

    await submitUntil(200);

    // This leaves at most 24 MiB. On a disk of this size, tasks are refused below 25 MiB.
    execFileSync('fallocate', ['--length', '176M', other]);
    await submitUntil(507);
    t.match(lastResponse, /^10 .*"code":"storageNearlyFull".*quorate purge/);
    t.match(await cluster.client.getTask('t0'), { state: 'pending' }, 'reads still work');

    rmSync(other);
    await submitUntil(200);

    // Submits are rejected once the manager has seen the full disk. Cancels are still written.
    await cluster.client.submit({ id: 'unwanted', run: { type: 'handler', name: 'x' } });
    await waitFor('the manager to exit', async () => {
      spawnSync('dd', ['if=/dev/zero', `of=${other}`, 'bs=1M', 'oflag=append', 'conv=notrunc']);
      await Promise.allSettled([
        submit(),
        post('tasks/unwanted/cancel', { reason: 'x'.repeat(200) }),
      ]);
      return manager.exit;
    });

    t.match(
      manager.lastLines(),
      /error \[storageWriteFailed\]: Writing to the data directory failed: .*No space left on device.* free space, then start the manager again\.$/m,
    );
    t.ok(manager.exit?.code, 'with an exit code other than 0');

    rmSync(other);
    await cluster.restart(1);
    for (const id of acknowledged)
      t.match(await cluster.client.getTask(id), { state: 'pending', run: { input: INPUT } }, id);
    await submitUntil(200);
  },
);
