/**
 * Which backups in a store expire, and which backup counts as the newest.
 *
 * A timeline such as `9.a` is a stretch of history, whose number rises with each restore. A backup
 * has the objects `age` (its data) and `json` (its manifest). `upload` marks a multipart upload.
 * `prune` returns how many backups it has deleted.
 */

import { chooseBackup, describeLaterBackup, listBackups } from '../../../src/backups/catalog.ts';
import { createBackupName, toKey } from '../../../src/backups/layout.ts';
import { prune } from '../../../src/backups/retention.ts';
import { type BackupSource, DEFAULT_RETENTION } from '../../../src/model/backups/store.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import { createMemoryStore } from '../../support/backups/memory-store.ts';
import t from '../../support/exact-tap.ts';

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const START = Date.UTC(2027, 0, 1);
const ONLY_NEWEST = { last: 1, hourly: 0, daily: 0 };

/** A store in memory. `put` adds a backup with the next revision, and `backUp` also prunes. */
function createBucket() {
  const objects = new Map<string, Uint8Array>();
  const store = createMemoryStore(objects);
  let revision = 0;

  const put = (atMs: number, timeline = '1.a', volume: BackupSource['volume'] = null) => {
    const name = createBackupName(
      { clusterId: 'c', timeline, volume },
      ++revision,
      atMs,
      systemRandom,
    );
    for (const kind of ['age', 'json'] as const) objects.set(toKey(name, kind), Buffer.from('x'));
    return name;
  };

  const backUp = (atMs: number) => prune(store, put(atMs), DEFAULT_RETENTION);
  const listTimes = async () => (await listBackups(store)).map(({ createdAt }) => createdAt);
  return { objects, store, put, backUp, listTimes };
}

/** Makes a backup every 15 minutes for 40 days, the last at 23:45. */
async function createFullBucket() {
  const bucket = createBucket();
  const lastAt = START + 40 * DAY_MS - HOUR_MS / 4;
  for (let atMs = START; atMs < lastAt; atMs += HOUR_MS / 4) bucket.put(atMs);
  await bucket.backUp(lastAt);
  return { ...bucket, lastAt };
}

t.test('the newest 12 backups are kept, and one for each of 48 hours and 30 days', async (t) => {
  const { listTimes, lastAt } = await createFullBucket();
  const every = (stepMs: number, count: number) =>
    Array.from({ length: count }, (_, index) => lastAt - index * stepMs);
  const expected = new Set([
    ...every(HOUR_MS / 4, 12),
    ...every(HOUR_MS, 48),
    ...every(DAY_MS, 30),
  ]);

  t.same(await listTimes(), [...expected]);
});

t.test('a long outage or a wrong clock expires no more than any other new day', async (t) => {
  for (const jumpMs of [HOUR_MS, 400 * DAY_MS, -400 * DAY_MS]) {
    const { backUp, listTimes, lastAt } = await createFullBucket();
    t.equal(await backUp(lastAt + jumpMs), 3, 'a recent, an hourly and a daily backup expire');
    t.equal((await listTimes())[0], lastAt + jumpMs);
  }
});

t.test(
  'the newest backup is that of the latest timeline and revision, whatever the clocks said',
  async (t) => {
    const { store, put } = createBucket();
    put(START + 400 * DAY_MS, '9.a');
    const corrected = put(START, '9.a');
    t.equal(chooseBackup(await listBackups(store)).id, corrected.id);

    const restored = put(START - DAY_MS, '10.b');
    put(START + DAY_MS, '9.a');
    t.equal(chooseBackup(await listBackups(store)).id, restored.id);
  },
);

t.test('the backups of an earlier volume with the same name never expire', async (t) => {
  const { store, put, listTimes } = createBucket();
  put(START, '1.a', { name: 'db', id: 'deleted' });

  for (const hours of [1, 2]) {
    const latest = put(START + hours * HOUR_MS, '1.a', { name: 'db', id: 'new' });
    await prune(store, latest, ONLY_NEWEST);
  }

  t.same(await listTimes(), [START + 2 * HOUR_MS, START]);
});

t.test('a former leader that prunes late leaves the backups of its successor alone', async (t) => {
  const { store, put, listTimes } = createBucket();
  put(START);
  const late = put(START + 1000);
  put(START + 2000);
  put(START + 3000);

  await prune(store, late, ONLY_NEWEST);
  t.same(await listTimes(), [START + 3000, START + 2000, START + 1000]);
});

const deny = () => Promise.reject(new Error('denied'));

t.test('backups expire although the key may not abort multipart uploads', async (t) => {
  const { objects, store, put, listTimes } = createBucket();
  put(START);
  const unfinished = put(START + 1000);
  const latest = put(START + 2000);
  for (const name of [unfinished, latest]) objects.set(toKey(name, 'upload'), Buffer.from('x'));
  for (const kind of ['age', 'json'] as const) objects.delete(toKey(unfinished, kind));

  await t.rejects(prune({ ...store, abortUploads: deny }, latest, ONLY_NEWEST), /denied/);
  t.same(await listTimes(), [START + 2000]);
  t.ok(objects.has(toKey(unfinished, 'upload')), 'the parts can still be found later');
});

t.test('in a bucket that locks young objects, the old backups expire', async (t) => {
  const { objects, store, put, listTimes } = createBucket();
  put(START);
  const locked = put(START + 1000);
  const latest = put(START + 2000);
  objects.set(toKey(latest, 'upload'), Buffer.from('x'));
  const aborted: string[] = [];
  const locking = {
    ...store,
    delete: (key: string) => (key.includes(locked.id) ? deny() : store.delete(key)),
    abortUploads: async (key: string) => void aborted.push(key),
  };

  await t.rejects(prune(locking, latest, ONLY_NEWEST), /denied/);
  t.same(await listTimes(), [START + 2000, START + 1000]);
  t.same(aborted, [toKey(latest, 'age')], 'uploads are cleaned up all the same');
});

t.test('the user is warned if the newest backup does not have the latest time', async (t) => {
  const { store, put } = createBucket();
  const describe = async () => {
    const refs = await listBackups(store);
    return describeLaterBackup(refs, chooseBackup(refs));
  };

  put(START + 5000, '1.a');
  put(START, '2.b');
  t.equal(await describe(), null, 'clocks may differ a little');

  put(START + HOUR_MS, '1.a');
  const latest = put(START + DAY_MS, '1.a');
  t.match(await describe(), new RegExp(`add --backup ${latest.id}$`));
});
