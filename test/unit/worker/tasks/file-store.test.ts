import { hash } from 'node:crypto';
import { readdirSync, statfsSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { decodeOutput } from '../../../../src/client/tasks/output.ts';
import type { FolderEntry } from '../../../../src/shared/folder-archive.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { FileStore } from '../../../../src/worker/tasks/file-store.ts';
import { TaskLogs } from '../../../../src/worker/tasks/logs.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { ManualClock } from '../../../support/manual-clock.ts';

const DAY_MS = 86_400_000;

function setUp(t: Test, directory = join(t.testdir(), 'collected')) {
  const clock = new ManualClock();
  const store = new FileStore({ directory, maxBytes: 1 << 20, clock, logger: silentLogger });
  t.teardown(() => store.close());
  const put = (epoch: number, size: number, hasFailed = false) =>
    store.store({ taskId: 'a:1', epoch, hasFailed }, [file(size)]);
  const listEpochs = () => store.list().map(({ epoch }) => epoch);
  return { directory, clock, store, put, listEpochs };
}

const file = (size: number): FolderEntry => ({
  path: 'out/data',
  type: 'file',
  size,
  isExecutable: false,
  content: Buffer.alloc(size, 0xff),
});

t.test('the pages of an archive have its checksum, also after a restart', async (t) => {
  const { directory, put } = setUp(t);
  const files = await put(7, 300_000);
  writeFileSync(join(directory, '8-b.tar.partial'), 'left by a crash');

  const { store } = setUp(t, directory);
  const pages: Buffer[] = [];
  for (let from = 0; from < files.bytes;) {
    const size = from === 0 ? {} : { maxBytes: 200_000 };
    const page = await store.read({ taskId: 'a:1', epoch: 7, from, waitMs: 0, ...size });
    pages.push(decodeOutput(page as NonNullable<typeof page>));
    from = page?.to as number;
  }

  t.match(files, { count: 1, sha256: hash('sha256', Buffer.concat(pages)) });
  t.same(readdirSync(directory), ['7-a:1.tar']);
  t.equal(await store.read({ taskId: 'b', epoch: 7, from: 0, waitMs: 0 }), null, 'another task');
});

t.test('the oldest archives make room, but not for an archive that is too large', async (t) => {
  const { directory, put, listEpochs } = setUp(t);
  for (const epoch of [1, 2, 3]) await put(epoch, 400_000);
  t.same(listEpochs(), [2, 3]);

  await t.rejects(put(4, 2 << 20), { message: /do not fit.*--max-log-size/ });
  t.same(readdirSync(directory), ['2-a:1.tar', '3-a:1.tar']);

  await put(5, 900_000);
  t.same(listEpochs(), [5]);
});

t.test('failures go first, and never displace a success, also after a restart', async (t) => {
  const before = setUp(t);
  await before.put(1, 400_000);
  await before.put(2, 300_000, true);

  const { store, put, listEpochs } = setUp(t, before.directory);
  await put(3, 300_000, true);
  await put(4, 300_000, true);
  t.same(listEpochs().sort(), [1, 3, 4]);

  await t.rejects(put(5, 700_000, true), { message: /do not fit/ });
  await put(6, 300_000);
  t.same(listEpochs().sort(), [1, 4, 6]);

  // The success ends first, and takes the room that the failure has counted on.
  async function* slowly() {
    await put(8, 300_000);
    yield file(300_000);
  }
  await store.store({ taskId: 'a:1', epoch: 7, hasFailed: true }, slowly());
  t.same(listEpochs().sort(), [1, 6, 8]);
});

t.test('archives that are written together do not count against each other', async (t) => {
  const { put, listEpochs } = setUp(t);
  await Promise.all([1, 2, 3, 4].map((epoch) => put(epoch, 300_000)));
  t.equal(listEpochs().length, 3);
});

t.test('by default, the archives get a tenth of the disk', async (t) => {
  const directory = t.testdir({ collected: {} });
  const { blocks, bsize } = statfsSync(directory);
  // These files have no blocks. Ten of them fit.
  for (let epoch = 1; epoch <= 11; epoch++) {
    const path = join(directory, `collected/${epoch}-a.tar`);
    writeFileSync(path, '');
    truncateSync(path, Math.floor((blocks * bsize) / 105));
  }

  const logs = new TaskLogs(new ManualClock(), silentLogger);
  logs.storeIn(join(directory, 'logs'));
  t.teardown(() => logs.close());
  t.equal(logs.files?.size, 10);
});

t.test('an archive is kept for seven days', async (t) => {
  const { directory, clock, put, listEpochs } = setUp(t);
  await put(1, 10);
  await clock.advance(6.9 * DAY_MS);
  t.same(listEpochs(), [1]);
  await clock.advance(0.2 * DAY_MS);
  t.same(readdirSync(directory), []);
});
