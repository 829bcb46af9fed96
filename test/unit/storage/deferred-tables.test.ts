/**
 * Starts that leave the check of the payloads for later, on a real LevelDB.
 *
 * The *specimen* is a closed directory whose payloads (the keys `i/...`) fill several tables. Its
 * newest table has only one record, which replaces an older value of the same key. Set `SEED` and
 * `FLIPS` to flip other bits, or more.
 */

import assert from 'node:assert/strict';
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { serverId } from '../../../raft/ids.ts';
import { PAYLOAD_RANGE } from '../../../src/cluster/codec/records.ts';
import {
  DeferredTables,
  MAX_UNVERIFIED_STARTS,
  UNVERIFIED,
} from '../../../storage/deferred-tables.ts';
import { logKey, stateKey } from '../../../storage/keys.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import { parseLinkName } from '../../../storage/leveldb/links.ts';
import type { TableInfo } from '../../../storage/leveldb/log.ts';
import { finish } from '../../../storage/read.ts';
import { encodeRecord } from '../../../storage/record.ts';
import { readRemains } from '../../../storage/salvage.ts';
import { type Storage, StorageError } from '../../../storage/storage.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { FOOTER_BYTES, flip } from '../../support/storage/bit-rot.ts';
import {
  batch,
  bytes,
  chunksOf,
  hard,
  meta,
  OPTIONS,
  put,
  run,
  seeded,
  text,
} from '../../support/storage/builders.ts';
import { compact, listPayloadTables, withLevel } from '../../support/storage/payload-tables.ts';

const seed = Number(process.env['SEED'] ?? Date.now() % 1_000_000);
const flips = Number(process.env['FLIPS'] ?? 15);
t.setTimeout(120_000 + flips * 1000);

const DAMAGED = { code: 'storageDamaged' };
const REPLACED_KEY = 'i/0500';
const REPAIRING = { lastIndex: 0, hardState: { term: 1, repair: { index: 5 } } };

const root = mkdtempSync(join(tmpdir(), 'quorate-deferred-'));
t.teardown(() => rmSync(root, { recursive: true, force: true }));

const open = (directory: string, more = {}) =>
  openLevelStorage({ ...OPTIONS, directory, deferrable: PAYLOAD_RANGE, ...more });

const runCheck = (storage: Storage) => finish(storage.verifyDeferred() as AsyncIterable<void>);

async function createSpecimen(directory: string): Promise<Map<string, string>> {
  // The values are random, so that they are stored as they are, and a test can find them in a file.
  const random = seeded(1);
  const randomText = () => Array.from({ length: 600 }, () => random.uint32().toString(36)).join('');
  const content = new Map([
    ['f/1', 'a finished task'],
    ['t/1', 'an unfinished task'],
  ]);
  for (let n = 0; n < 1200; n++) content.set(`i/${String(n).padStart(4, '0')}`, randomText());

  const storage = await open(directory);
  const state = Array.from(content, ([key, value]) => put(key, value));
  await storage.write(
    batch({ hardState: hard(1, 0, 5), entries: run(1, 5, 1), state, applied: meta(5, 1) }),
  );
  await storage.close();
  // Opening the database turns its write-ahead file into a table.
  await compact(directory);

  const key = stateKey(1, REPLACED_KEY);
  content.set(REPLACED_KEY, 'the newer value');
  await withLevel(directory, (database) =>
    database.put(key, encodeRecord(key, bytes('the newer value'))),
  );
  await withLevel(directory, async () => {});
  return content;
}

const specimen = join(root, 'specimen');
const content = await createSpecimen(specimen);

function copySpecimen(): string {
  const directory = join(root, 'copy');
  rmSync(directory, { recursive: true, force: true });
  cpSync(specimen, directory, { recursive: true });
  return directory;
}

/** Flips a bit in the value of a payload that is in the middle of the range. */
function damageValue(directory: string): void {
  const value = (content.get('i/0700') as string).slice(1000, 1020);
  const file = listPayloadTables(directory).find((one) => readFileSync(one).includes(value));
  flip(file as string, readFileSync(file as string).indexOf(value), 0);
}

/** Flips a bit in the key of the newest record, so that LevelDB shows the older value instead. */
function hideNewestRecord(directory: string): void {
  const file = listPayloadTables(directory).at(-1) as string;
  flip(file, readFileSync(file).indexOf(REPLACED_KEY) + REPLACED_KEY.length - 1, 6);
}

/** Flips the bit that makes the newest record a deletion, so all records that remain are intact. */
function turnNewestRecordIntoDeletion(directory: string): void {
  const file = listPayloadTables(directory).at(-1) as string;
  flip(file, readFileSync(file).indexOf(REPLACED_KEY) + REPLACED_KEY.length, 0);
}

/** Opens the directory, and lets LevelDB replace all tables of payloads before they are checked. */
async function openAndCompact(directory: string): Promise<Storage> {
  const before = listPayloadTables(directory);
  const storage = await open(directory);
  await storage.write(
    batch({
      state: ['i/0000', 'i/1199'].map((key) => ({ key, value: null })),
      applied: meta(5, 1),
    }),
  );
  await storage.compactor.run();
  assert.deepEqual(before.filter(existsSync), []);
  return storage;
}

const listLinks = (directory: string): string[] =>
  readdirSync(join(directory, 'db')).filter((name) => parseLinkName(name) !== null);

/** Opens and closes the directory, and returns whether the start has deferred anything. */
async function startBriefly(directory: string): Promise<boolean> {
  const storage = await open(directory);
  await storage.close();
  return storage.verifyDeferred() !== null;
}

async function expectRepair(t: Test, directory: string, damage: RegExp): Promise<void> {
  const storage = await open(directory);
  t.match(storage.recovered, { ...REPAIRING, damage }, 'the next start begins the repair');
  await storage.close();
}

t.test('a start verifies what it loads, and the check reads the payloads later', async (t) => {
  const directory = copySpecimen();
  const visited: string[] = [];
  const storage = await open(directory, { visitState: () => (key: string) => visited.push(key) });
  t.same(visited, ['f/1', 't/1']);
  t.ok(existsSync(join(directory, 'db', UNVERIFIED)));
  t.equal(text(storage.getState(REPLACED_KEY)), 'the newer value');

  await runCheck(storage);
  t.notOk(existsSync(join(directory, 'db', UNVERIFIED)));
  await storage.close();
});

t.test('a table that may hold any other record is never deferred', async (t) => {
  const { defer } = new DeferredTables(root, PAYLOAD_RANGE);
  const isDeferred = (smallest: Uint8Array, largest: Uint8Array) =>
    defer('000001.ldb', { smallest: { key: smallest }, largest: { key: largest } } as TableInfo);

  t.equal(isDeferred(stateKey(1, 'i/1'), stateKey(1, 'i/2')), true);
  t.equal(isDeferred(stateKey(1, 'f/1'), stateKey(1, 'i/2')), false, 'finished tasks');
  t.equal(isDeferred(stateKey(1, 'i/1'), stateKey(1, 't/1')), false, 'unfinished tasks');
  t.equal(isDeferred(stateKey(1, 'i/1'), stateKey(2, 'i/2')), false, 'the next generation');
  t.equal(isDeferred(logKey(1), stateKey(1, 'i/2')), false, 'log entries');
});

t.test('payloads that fill no table are verified at the start', async (t) => {
  const directory = join(root, 'small');
  const storage = await open(directory);
  await storage.write(
    batch({
      hardState: hard(1, 0, 1),
      entries: run(1, 1, 1),
      state: [put('i/1', 'v')],
      applied: meta(1, 1),
    }),
  );
  await storage.close();
  t.same([await startBriefly(directory), await startBriefly(directory)], [false, false]);
});

t.test('damage in a payload that nobody reads is found, and then repaired', async (t) => {
  const directory = copySpecimen();
  damageValue(directory);

  const storage = await open(directory);
  t.equal(storage.recovered.damage, null, 'the start has not read the table');
  await t.rejects(runCheck(storage), { ...DAMAGED, message: /table file .* its checksum/ });
  await storage.close();

  await expectRepair(t, directory, /table file/);
  t.ok(existsSync(join(directory, 'db.damaged')));
});

t.test('a manager without peers refuses the next start, and keeps its data', async (t) => {
  const directory = copySpecimen();
  const alone = { bootstrap: { ...OPTIONS.bootstrap, voters: [serverId(1)] } };
  damageValue(directory);
  const storage = await open(directory, alone);
  await t.rejects(runCheck(storage), DAMAGED);
  await storage.close();

  for (const _ of ['once', 'again'])
    await t.rejects(open(directory, alone), { ...DAMAGED, message: /alone.*--salvage-to/ });
  t.notOk(existsSync(join(directory, 'db.damaged')));
});

t.test('a record that damage has hidden is neither missing nor older to a reader', async (t) => {
  const directory = copySpecimen();
  hideNewestRecord(directory);
  await withLevel(directory, async (database) =>
    t.notMatch(text(await database.get(stateKey(1, REPLACED_KEY))), /newer/, 'LevelDB is misled'),
  );

  const storage = await open(directory);
  t.equal(text(storage.getState('i/0900')), content.get('i/0900'), 'other tables can be read');
  for (const _ of ['once', 'again'])
    t.throws(() => storage.getState(REPLACED_KEY), { ...DAMAGED, message: /^The database in/ });
  await storage.close();
  await expectRepair(t, directory, /table file/);
});

t.test('a snapshot that would lack a record never reaches its end', async (t) => {
  const directory = copySpecimen();
  const intact = await open(directory);
  const chunkCount = (await chunksOf(await intact.openSnapshot())).length;
  await intact.close();

  turnNewestRecordIntoDeletion(directory);
  const storage = await open(directory);
  const snapshot = await storage.openSnapshot();
  const drain = async (items: AsyncIterable<unknown>) => {
    for await (const _ of items);
  };
  await t.rejects(drain(snapshot.chunks()), DAMAGED, 'for a peer or a backup');
  await t.rejects(drain(snapshot.chunks(chunkCount - 2)), DAMAGED, 'for a stream that continues');
  await t.rejects(drain(snapshot.scan({ gte: 'a', lt: 'z' })), DAMAGED, 'for a digest');
  await t.resolves(drain(snapshot.scan({ gte: 't/', lt: 't0' })), 'other records need no wait');
  await snapshot.close();
  await storage.close();
});

t.test('damage that a compaction has copied into an intact table is found', async (t) => {
  const directory = copySpecimen();
  damageValue(directory);
  const storage = await openAndCompact(directory);

  await t.rejects(runCheck(storage), { ...DAMAGED, message: /table file .* its checksum/ });
  await storage.close();
});

t.test('damage that an earlier process has compacted into an intact table is found', async (t) => {
  const directory = copySpecimen();
  damageValue(directory);
  await withLevel(directory, async (database) => {
    for (const key of ['i/0000', 'i/1199']) await database.del(stateKey(1, key));
  });
  await compact(directory);

  const storage = await open(directory);
  await t.rejects(runCheck(storage), { ...DAMAGED, message: /state record "i\/0700"/ });
  await storage.close();
});

t.test('a record that a compaction has dropped is not taken for absent', async (t) => {
  const directory = copySpecimen();
  turnNewestRecordIntoDeletion(directory);
  const storage = await openAndCompact(directory);

  t.throws(() => storage.getState(REPLACED_KEY), DAMAGED);
  await t.rejects(runCheck(storage), DAMAGED);
  await storage.close();
  await expectRepair(t, directory, /table file .* compacted/);
});

t.test('the next start finds a dropped record if the process ends before its check', async (t) => {
  const directory = copySpecimen();
  turnNewestRecordIntoDeletion(directory);
  await (await openAndCompact(directory)).close();

  const alone = { bootstrap: { ...OPTIONS.bootstrap, voters: [serverId(1)] } };
  for (const _ of ['once', 'again']) await t.rejects(open(directory, alone), DAMAGED);
  const remains = readRemains(directory);
  t.ok(remains.hasLostRecords({ gte: REPLACED_KEY, lt: 'i/0501' }), 'a salvage reports the loss');
  await expectRepair(t, directory, /table file .* compacted/);
});

t.test('the link of an intact table that was compacted lets the next start go on', async (t) => {
  const directory = copySpecimen();
  await (await openAndCompact(directory)).close();
  const oldLinks = listLinks(directory);
  t.not(oldLinks.length, 0);

  const storage = await open(directory);
  t.equal(storage.recovered.damage, null);
  t.same(
    listLinks(directory).filter((link) => oldLinks.includes(link)),
    [],
  );
  await storage.close();
});

t.test('links do not pile up, and none is left after the check', async (t) => {
  const directory = copySpecimen();
  await startBriefly(directory);

  const storage = await open(directory);
  const links = listLinks(directory);
  t.equal(links.length, listPayloadTables(directory).length);
  await t.rejects(open(directory), { code: 'storageLocked' });
  t.same(listLinks(directory), links, 'a second process leaves the links as they were');

  await Promise.all([runCheck(storage), runCheck(storage)]);
  t.same(listLinks(directory), []);
  await storage.close();
});

t.test('a few brief starts in a row are quick, and the next one verifies everything', async (t) => {
  const directory = copySpecimen();
  const quickStarts = Array.from({ length: MAX_UNVERIFIED_STARTS }, () => true);
  const deferred: boolean[] = [];
  for (let start = 0; start < MAX_UNVERIFIED_STARTS + 2; start++)
    deferred.push(await startBriefly(directory));
  t.same(deferred, [...quickStarts, false, true]);
});

t.test('starts that find the directory in use are not counted', async (t) => {
  const directory = copySpecimen();
  const holder = await open(directory);
  for (let start = 0; start < MAX_UNVERIFIED_STARTS; start++)
    await t.rejects(open(directory), { code: 'storageLocked' });
  await holder.close();
  t.ok(await startBriefly(directory));
});

t.test('a count that cannot be deleted stops neither the check nor a start', async (t) => {
  const directory = copySpecimen();
  const storage = await open(directory);
  // Unlike a file without permissions, a folder stops root too.
  rmSync(join(directory, 'db', UNVERIFIED));
  mkdirSync(join(directory, 'db', UNVERIFIED));
  await t.resolves(runCheck(storage));
  await storage.close();
  t.equal(await startBriefly(directory), false);
});

t.test('damage is found even if no process lives long enough for the check', async (t) => {
  const directory = copySpecimen();
  damageValue(directory);
  for (let start = 0; start < MAX_UNVERIFIED_STARTS; start++) await startBriefly(directory);
  await expectRepair(t, directory, /table file/);
});

t.test('a suspicion outlasts a check that ends later', async (t) => {
  const directory = copySpecimen();
  const storage = await open(directory);
  storage.markSuspect();
  await runCheck(storage);
  await storage.close();
  t.same([await startBriefly(directory), await startBriefly(directory)], [false, true]);
});

t.test('a count that was torn defers nothing', async (t) => {
  const directory = copySpecimen();
  writeFileSync(join(directory, 'db', UNVERIFIED), '');
  t.same([await startBriefly(directory), await startBriefly(directory)], [false, true]);
});

t.test('a start that cannot be counted verifies everything', async (t) => {
  const directory = copySpecimen();
  damageValue(directory);
  // Nothing can be written through a link into a folder that does not exist.
  symlinkSync(join(root, 'missing', 'file'), join(directory, 'db', UNVERIFIED));
  await expectRepair(t, directory, /table file/);
});

t.test('closing does not wait for the check, and does not count as its end', async (t) => {
  const directory = copySpecimen();
  const storage = await open(directory);
  const slices = (storage.verifyDeferred() as AsyncIterable<void>)[Symbol.asyncIterator]();
  for (let slice = 0; slice < 8; slice++) await slices.next();
  await storage.close();

  await t.rejects(finish({ [Symbol.asyncIterator]: () => slices }), { name: 'StorageError' });
  t.equal(readFileSync(join(directory, 'db', UNVERIFIED), 'utf8'), '1\n');
});

t.test('the log is not repaired inside a database that has a damaged table', async (t) => {
  const directory = copySpecimen();
  await withLevel(directory, (database) => database.del(logKey(3)));
  damageValue(directory);

  await t.rejects(open(directory), { ...DAMAGED, message: /table file.*Start the manager again/ });
  await expectRepair(t, directory, /table file/);
});

t.test('one flipped bit in a table of payloads never gives a wrong answer', async (t) => {
  t.comment(`SEED=${seed} FLIPS=${flips}`);
  const random = seeded(seed);
  const isDamage = (error: unknown) =>
    error instanceof StorageError && error.code === 'storageDamaged';

  for (let round = 0; round < flips; round++) {
    const directory = copySpecimen();
    const tables = listPayloadTables(directory);
    const file = tables[random.uint32() % tables.length] as string;
    // Half of the bits are near the end, where the filter and the index are.
    const end = statSync(file).size - FOOTER_BYTES;
    const offset = end - 1 - (random.uint32() % (round % 2 === 0 ? end : Math.min(end, 8000)));
    flip(file, offset, random.uint32() % 8);
    const what = `flip ${round} of SEED=${seed}: byte ${offset} of ${file}`;

    // A start may touch the first block of a table, when it looks for the end of another range.
    const storage = await open(directory).catch((error: unknown) => {
      if (!isDamage(error)) throw error;
    });
    if (storage !== undefined) {
      // A read of an undamaged table is cheap, but each read of the damaged table verifies it anew.
      for (const key of [REPLACED_KEY, ...[...content.keys()].filter((_, n) => n % 40 === 0)]) {
        try {
          if (text(storage.getState(key)) !== content.get(key)) t.fail(`${what}: ${key} is wrong`);
        } catch (error) {
          if (!isDamage(error)) throw error;
        }
      }
      await t.rejects(runCheck(storage), DAMAGED, what);
      await storage.close();
    }
    await expectRepair(t, directory, /table file/);
  }
});
