/** An erasure on a real LevelDB. The values are random, so that compression leaves them readable. */

import { randomBytes } from 'node:crypto';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PAYLOAD_RANGE } from '../../../src/cluster/codec/records.ts';
import { END_KEY, HEAD_KEY, stateKey } from '../../../storage/keys.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { flip } from '../../support/storage/bit-rot.ts';
import { batch, hard, meta, OPTIONS, put, run, text } from '../../support/storage/builders.ts';
import { compact, listPayloadTables, withLevel } from '../../support/storage/payload-tables.ts';

const ERASURE = { revision: 7, at: 1000 };
const randomText = (): string => randomBytes(1500).toString('base64');

async function create(t: Test, payloads: number) {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-erase-'));
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const open = () => openLevelStorage({ ...OPTIONS, directory, deferrable: PAYLOAD_RANGE });

  const keys = ['f/1', ...Array.from({ length: payloads }, (_, n) => `i/${1000 + n}`)];
  const values = new Map(keys.map((key) => [key, randomText()]));
  const storage = await open();
  const state = Array.from(values, ([key, value]) => put(key, value));
  await storage.write(
    batch({ hardState: hard(1, 0, 1), entries: run(1, 1, 1), state, applied: meta(1, 1) }),
  );

  /** The keys whose first value is in one of the files. */
  const listOnDisk = (...wanted: string[]): string[] => {
    const folder = join(directory, 'db');
    const files = readdirSync(folder).map((name) => readFileSync(join(folder, name)));
    const isOnDisk = (value: string) =>
      [100, 700, 1300].some((from) =>
        files.some((file) => file.includes(value.slice(from, from + 16))),
      );
    return wanted.filter((key) => isOnDisk(values.get(key) as string));
  };
  return { directory, open, storage, values, listOnDisk };
}

const removal = batch({
  state: [put('f/1', 'overwritten'), { key: 'i/1001', value: null }],
  applied: meta(1, 1),
});

t.test('values go that were written and removed within one write buffer', async (t) => {
  const { storage, listOnDisk } = await create(t, 3);
  await storage.write(removal);
  t.same(listOnDisk('f/1', 'i/1001'), ['f/1', 'i/1001']);

  t.equal(await storage.eraser.readLast(), null);
  await storage.eraser.erase(ERASURE);
  t.same(listOnDisk('f/1', 'i/1001', 'i/1002'), ['i/1002']);
  t.same(await storage.eraser.readLast(), ERASURE);
  await storage.close();
});

t.test('values go that an open snapshot or the link of an unverified table has kept', async (t) => {
  const { directory, open, storage: first, values, listOnDisk } = await create(t, 2000);
  await first.close();
  await compact(directory);

  const storage = await open();
  const snapshot = await storage.openSnapshot();
  await storage.write(removal);
  const erased = storage.eraser.erase(ERASURE);
  t.equal(text(snapshot.get('i/1001')), values.get('i/1001'));
  await snapshot.close();
  await erased;
  t.same(listOnDisk('f/1', 'i/1001', 'i/1002'), ['i/1002']);
  await storage.close();

  const reopened = await open();
  t.equal(reopened.recovered.damage, null);
  t.equal(text(reopened.getState('i/2999')), values.get('i/2999'));
  await reopened.close();
});

t.test('a value goes that shares a table of the last level with its deletion', async (t) => {
  const { directory, open, storage: first, listOnDisk } = await create(t, 2000);
  await first.close();
  await compact(directory);
  await withLevel(directory, async (database) => {
    const snapshot = database.snapshot();
    await database.del(stateKey(1, 'i/2500'));
    await database.compactRange(HEAD_KEY, END_KEY);
    await snapshot.close();
  });
  t.same(listOnDisk('i/2500'), ['i/2500']);

  const storage = await open();
  await storage.eraser.erase(ERASURE);
  t.same(listOnDisk('i/2500', 'i/2501'), ['i/2501']);
  await storage.close();
});

t.test('a table that was damaged after its check is not compacted', async (t) => {
  const { directory, open, storage: first } = await create(t, 2000);
  await first.close();
  await compact(directory);
  const storage = await open();
  for await (const _ of storage.verifyDeferred() ?? []);

  const tables = listPayloadTables(directory);
  flip(tables[0] as string, 5000, 1);
  await t.rejects(storage.eraser.erase(ERASURE), { code: 'storageDamaged' });
  t.same([listPayloadTables(directory), await storage.eraser.readLast()], [tables, null]);
  await storage.close();
});

t.test('an erasure that a stop has interrupted is not recorded', async (t) => {
  const { storage } = await create(t, 3);
  await storage.openSnapshot();
  const erased = storage.eraser.erase(ERASURE).catch(() => {});
  await storage.close();
  await erased;
  t.equal(await storage.eraser.readLast(), null);
});

t.test('the damaged database and the torn tails go, but not before the repair ends', async (t) => {
  const { directory, open, storage: first } = await create(t, 3);
  await first.close();
  renameSync(join(directory, 'db'), join(directory, 'db.damaged'));
  mkdirSync(join(directory, 'db.tails'));
  writeFileSync(join(directory, 'db.tails', '000003.log-from-0'), 'an input');
  const listCopies = () =>
    readdirSync(directory)
      .filter((name) => name.startsWith('db.'))
      .sort();

  const storage = await open();
  await t.rejects(storage.eraser.erase(ERASURE), { message: /repair/ });
  t.same([listCopies(), await storage.eraser.readLast()], [['db.damaged', 'db.tails'], null]);

  await storage.write(batch({ hardState: hard(2, 0, 0) }));
  await storage.eraser.erase(ERASURE);
  t.same([listCopies(), await storage.eraser.readLast()], [[], ERASURE]);
  await storage.close();
});
