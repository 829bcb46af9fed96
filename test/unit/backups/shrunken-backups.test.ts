/**
 * A backup that is far smaller than its predecessor is a "collapse": the volume may have been
 * wiped. Retention then spares the predecessor for a while.
 */

import { listBackups } from '../../../src/backups/catalog.ts';
import { createBackupName, toKey } from '../../../src/backups/layout.ts';
import { prune } from '../../../src/backups/retention.ts';
import { listCollapses } from '../../../src/backups/shrunken-backups.ts';
import { toPart, writeManifest } from '../../../src/backups/upload.ts';
import type { BackupManifest } from '../../../src/model/backups/store.ts';
import { createMemoryStore } from '../../support/backups/memory-store.ts';
import t from '../../support/exact-tap.ts';

const DAY_MS = 86_400_000;
const SOURCE = { clusterId: 'c', timeline: '1.a', volume: { name: 'db', id: 'first' } };

/** A volume that keeps only its last backup. The revision of each backup is its day. */
function createVolume() {
  const store = createMemoryStore(new Map());
  return {
    store,
    listDays: async () => (await listBackups(store)).map(({ revision }) => revision),
    async backUp(day: number, bytes: number, changes: Partial<BackupManifest> = {}) {
      const draft: BackupManifest = {
        format: 1,
        ...createBackupName(SOURCE, day, day * DAY_MS, 'x'),
        content: 'dump.gz',
        bytes,
        plainBytes: bytes,
        sha256: 'a'.repeat(64),
        recipient: `age1${'a'.repeat(58)}`,
        createdBy: 'w1',
        version: '0.9.0',
        ...changes,
      };

      await store.put(toKey(draft, 'age'), toPart('data'));
      const mayShrink = false;
      const manifest = { ...draft, collapses: await listCollapses(store, draft, mayShrink) };
      await writeManifest(store, manifest);
      await prune(store, manifest, { last: 1, hourly: 0, daily: 0 });
      return manifest;
    },
  };
}

t.test('each collapse protects its predecessor for 14 days', async (t) => {
  const { backUp, listDays } = createVolume();
  await backUp(1, 100e6);
  // The volume collapses on day 2, and again on day 3.
  await backUp(2, 2.2e6);
  await backUp(3, 786);
  await backUp(15, 786);
  t.same(await listDays(), [15, 2, 1]);

  // The collapse of day 2 is now 14 days old, so the backup of day 1 expires.
  await backUp(16, 786);
  t.same(await listDays(), [16, 2]);
});

t.test('what counts as a collapse', async (t) => {
  const restored = { ...SOURCE, volume: { name: 'db', id: 'second' } };
  const other = { ...SOURCE, volume: { name: 'db2', id: 'first' } };
  for (const [what, beforeBytes, afterBytes, changes, count] of [
    ['less than a tenth', 1e6, 99_999, {}, 1],
    ['exactly a tenth', 1e6, 100_000, {}, 0],
    ['a tiny volume', 90_000, 200, {}, 0],
    ['a wiped file that has kept its length', 1e6, 200, { plainBytes: 1e6 }, 1],
    ['the first backup after a restore', 1e6, 200, { source: restored }, 1],
    ['another volume', 1e6, 200, { source: other }, 0],
    ['another kind of backup', 1e6, 200, { content: 'tar.gz' }, 0],
  ] as const) {
    const { backUp } = createVolume();
    await backUp(1, beforeBytes);

    t.equal((await backUp(2, afterBytes, changes)).collapses.length, count, what);
  }
});

t.test('a damaged manifest does not end a protection', async (t) => {
  const { store, backUp, listDays } = createVolume();
  await backUp(1, 1e6);
  const small = await backUp(2, 200);
  await store.put(toKey(small, 'json'), toPart(JSON.stringify({ ...small, collapses: [null] })));

  await backUp(3, 200);
  t.same(await listDays(), [3, 1]);
});
