/** Real managers and a real worker erase a deleted task. Their long pauses are cut short. */

import { randomBytes } from 'node:crypto';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { QuorateClient } from '../../../src/client/index.ts';
import { Worker } from '../../../src/index.ts';
import { type Clock, systemClock } from '../../../src/shared/clock.ts';
import { silentLogger } from '../../../src/shared/logger.ts';
import t from '../../support/exact-tap.ts';
import { InProcessCluster } from '../../support/manager/in-process-cluster.ts';
import { createWait } from '../../support/wait.ts';

t.setTimeout(300_000);
const waitUntil = createWait({ everyMs: 100 });

const hastyClock: Clock = {
  nowMs: () => systemClock.nowMs(),
  wallMs: () => systemClock.wallMs(),
  soon: (call) => systemClock.soon(call),
  after: (ms, call) => systemClock.after([60_000, 300_000].includes(ms) ? 200 : ms, call),
};

function contains(directory: string, secret: string): boolean {
  const entries = readdirSync(directory, { recursive: true, withFileTypes: true });
  return entries.some((entry) => {
    if (!entry.isFile() || entry.name === 'LOCK') return false;
    try {
      return readFileSync(join(entry.parentPath, entry.name)).includes(secret.slice(20, 32));
    } catch {
      // A compaction has replaced the file, so the answer is not known yet.
      return true;
    }
  });
}

t.test(
  'a deleted task leaves all files, also of a manager and a worker that were down',
  async (t) => {
    const cluster = await InProcessCluster.open(t, 3);
    const managers = [1, 2, 3].map((id) => cluster.addressOf(id));
    const client = cluster.closing(new QuorateClient({ managers }));
    const dataDir = join(cluster.root, 'worker');
    const startWorker = async () => {
      const handlers = {
        echo: (input: string, { log }: { log(text: string): void }) => {
          log(input);
          return input;
        },
      };
      const worker = new Worker({
        managers,
        dataDir,
        handlers,
        logger: silentLogger,
        clock: hastyClock,
      });
      await cluster.closing(worker).start();
      return worker;
    };

    const worker = await startWorker();
    const [secret, kept] = [randomBytes(48).toString('base64'), randomBytes(48).toString('base64')];
    for (const [id, input] of Object.entries({ secret, kept })) {
      await client.submit('echo', input, { id, logRetention: '30d' });
      await client.waitFor(id);
    }
    const directories = [...[1, 2, 3].map((id) => join(cluster.directoryOf(id), 'db')), dataDir];
    await waitUntil('all have the task', () => directories.every((each) => contains(each, secret)));

    // The leader that takes the delete is gone before anything is erased.
    await worker.close();
    const absent = cluster.follower;
    await cluster.stop(absent);
    await client.deleteTask('secret');
    const present = [1, 2, 3].filter((id) => id !== absent);
    for (const id of present) await cluster.stop(id);
    await Promise.all(present.map((id) => cluster.start(id, {}, { clock: hastyClock })));

    const hasErased = (id: number) => existsSync(join(cluster.directoryOf(id), 'db', 'ERASED'));
    await waitUntil('two managers have erased', () => present.every(hasErased));
    await cluster.start(absent, {}, { clock: hastyClock });
    await startWorker();
    await waitUntil('the third has erased', () => hasErased(absent));
    await waitUntil('the log is gone', () => !contains(dataDir, secret));

    t.same(
      directories.filter((each) => contains(each, secret)),
      [],
    );
    t.same(
      directories.filter((each) => contains(each, kept)),
      directories,
    );
    t.equal((await client.getTask('kept')).result?.value, kept);
  },
);
