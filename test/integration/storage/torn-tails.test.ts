/**
 * A power cut can leave the last batch of LevelDB's write-ahead file half written. Such a torn tail
 * was never acknowledged, so the storage drops it and starts. The tests damage copies of a real
 * directory. A sector has 512 bytes, and a block of the file has 32,768.
 *
 * A garbled tail could also be an acknowledged write that was damaged later. So one of three voters
 * sets a *repair mark*: the index up to which it may have acknowledged entries. That index comes
 * from the file `position`, which has synced *slots* and an unsynced *note*. A slot's *reach* is
 * the next 128 entries. `hard(term, vote, commit)` builds a hard state, and `run(first, last,
 * term)` entries.
 */

import * as fs from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import { serverId } from '../../../raft/ids.ts';
import { logKey } from '../../../storage/keys.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import { parseBatch, readLog } from '../../../storage/leveldb/log.ts';
import { readLastWrite } from '../../../storage/torn-tails.ts';
import { isLinux } from '../../../system/platform.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import {
  batch,
  CONFIGURATION,
  entry,
  hard,
  OPTIONS,
  run,
  seeded,
} from '../../support/storage/builders.ts';

const random = seeded(1);
const noise = (length: number): Buffer => Buffer.from(new Uint8Array(length).map(random.uint32));
const sectorAfter = (offset: number): number => offset - (offset % 512) + 512;
const flipAt = (file: Buffer, at: number): Buffer => file.fill(file.readUInt8(at) ^ 64, at, at + 1);

function findFile(directory: string, pattern: RegExp): string {
  const names = fs.readdirSync(join(directory, 'db'));
  return join(directory, 'db', names.find((name) => pattern.test(name)) as string);
}

const findLog = (directory: string): string => findFile(directory, /\.log$/);
const edit = (path: string, change: (file: Buffer) => Buffer): void =>
  fs.writeFileSync(path, change(fs.readFileSync(path)));

/**
 * Writes three batches, and copies the directory after each: `before` has entries 1 to 3, `pending`
 * adds entry 4 with a vote in term 2, and `followed` adds entry 5. `at` is the offset of the second
 * batch in the write-ahead file.
 */
async function prepare(t: Test, voters: number, { reopens = false, data = noise(100_000) } = {}) {
  const root = fs.mkdtempSync(join(tmpdir(), 'quorate-torn-'));
  t.teardown(() => fs.rmSync(root, { recursive: true, force: true }));
  const bootstrap = { ...CONFIGURATION, voters: [1, 2, 3].slice(0, voters).map(serverId) };
  const open = (directory: string) => openLevelStorage({ ...OPTIONS, bootstrap, directory });
  const live = join(root, 'live');
  let copies = 0;
  const copy = (from: string): string => {
    const to = join(root, String(copies++));
    fs.cpSync(from, to, { recursive: true });
    return to;
  };

  let storage = await open(live);
  await storage.write(batch({ hardState: hard(1, 1, 0), entries: run(1, 3, 1) }));
  if (reopens) storage = await storage.close().then(() => open(live));
  const before = copy(live);
  await storage.write(batch({ hardState: hard(2, 1, 3), entries: [entry(4, 2, data)] }));
  const pending = copy(live);
  await storage.write(batch({ entries: run(5, 5, 2) }));
  const followed = copy(live);
  await storage.close();

  /** Opens and closes a directory, and returns what was recovered. */
  const start = async (directory: string) => {
    const opened = await open(directory);
    await opened.close();
    const {
      lastIndex,
      hardState: { term, vote, repair = null },
    } = opened.recovered;
    return { lastIndex, term, vote, repair, isReported: opened.droppedTail !== null };
  };

  return {
    copy,
    start,
    before,
    pending,
    followed,
    closed: live,
    at: fs.statSync(findLog(before)).size,
  };
}

/** Damages the batch that begins at the offset `at`, and has about 100,000 bytes. */
type Tear = (file: Buffer, at: number) => Buffer;

const UNWRITTEN: Record<string, Tear> = {
  'only zeros': (file, at) => file.fill(0, at),
  'the first bytes, then zeros': (file, at) => file.fill(0, sectorAfter(at)),
  'zeros in the last bytes': (file) => file.fill(0, file.length - 9),
  'a hole at the start': (file, at) => file.fill(0, at, sectorAfter(at)),
  'a hole of a sector': (file) => file.fill(0, 40_960, 41_472),
  'a hole of a block': (file) => file.fill(0, 32_768, 65_536),
  'a short file': (file) => file.subarray(0, 50_000),
  'half a header': (file, at) => file.subarray(0, at + 3),
};
const GARBLED: Record<string, Tear> = {
  'only garbage': (file, at) => file.fill(noise(999), at),
  'garbage in the middle': (file) => file.fill(noise(512), 40_960, 41_472),
  'records of an older file': (file, at) =>
    file.fill(Buffer.concat([noise(9), file.subarray(0, at)]), 32_768),
  'two flipped bits': (file) => flipAt(flipAt(file, 70_000), 70_001),
};
/**
 * A single bit can be corrected. A record begins with a checksum (4 bytes), length (2) and type
 * (1).
 */
const FLIPPED: Record<string, Tear> = {
  'a flipped bit in a checksum': (file, at) => flipAt(file, at),
  'a flipped bit in a type': (file, at) => flipAt(file, at + 6),
  'a flipped bit': (file) => flipAt(file, 70_000),
  'a flipped bit that makes the file look short': (file) => flipAt(file, 3 * 32_768 + 5),
};

const TAIL_DROPPED = { lastIndex: 3, term: 2, vote: 1, repair: null, isReported: true };
const TAIL_RECOVERED = { ...TAIL_DROPPED, lastIndex: 4, isReported: false };
/** The last slot was written with entry 4. */
const SLOT_REACH = 4 + 128;
/** Only Linux has a boot id. Without one, the mark covers the whole reach of the last slot. */
const REPAIR_MARK = { index: isLinux ? 4 : SLOT_REACH, term: 2 };

for (const [voters, reopens] of [
  [1, false],
  [2, true],
  [3, false],
] as const)
  t.test(`one of ${voters} voters drops a torn tail, and keeps its vote`, async (t) => {
    const { copy, start, pending, at } = await prepare(t, voters, { reopens });

    for (const [name, tear] of Object.entries({ ...UNWRITTEN, ...GARBLED })) {
      const directory = copy(pending);
      edit(findLog(directory), (file) => tear(file, at));
      const tail = fs.readFileSync(findLog(directory)).subarray(at);

      const expected = {
        ...TAIL_DROPPED,
        repair: voters === 3 && name in GARBLED ? REPAIR_MARK : null,
      };
      t.same(await start(directory), expected, name);
      t.same(await start(directory), { ...expected, isReported: false }, `${name}, again`);

      const folder = join(directory, 'db.tails');
      t.same(
        fs.readdirSync(folder).map((file) => fs.readFileSync(join(folder, file)).equals(tail)),
        [true],
      );
      t.equal(readLastWrite(directory)?.verdict, name in GARBLED ? 'garbled' : 'incomplete');
    }

    for (const [name, flip] of Object.entries(FLIPPED)) {
      const directory = copy(pending);
      edit(findLog(directory), (file) => flip(file, at));
      t.same(await start(directory), TAIL_RECOVERED, name);
      t.equal(readLastWrite(directory)?.verdict, 'corrected');
    }
  });

t.test('a batch that is acknowledged or followed by another is damaged, not torn', async (t) => {
  const { copy, start, before, pending, followed, closed, at } = await prepare(t, 1);
  // Each case combines the database of one copy with the position file of another.
  const cases: [database: string, position: string, tear: Tear | undefined][] = [
    [pending, followed, UNWRITTEN['the first bytes, then zeros']],
    [closed, closed, UNWRITTEN['zeros in the last bytes']],
    [followed, before, UNWRITTEN['a hole of a sector']],
    [followed, pending, FLIPPED['a flipped bit that makes the file look short']],
  ];

  for (const [database, position, tear] of cases) {
    const directory = copy(database);
    fs.cpSync(join(position, 'position'), join(directory, 'position'));
    edit(findLog(directory), (file) => (tear as Tear)(file, at));
    const evidence = fs.readFileSync(findLog(directory));

    await t.rejects(start(directory), { code: 'storageDamaged', message: /batch that was synced/ });
    t.ok(fs.readFileSync(findLog(directory)).equals(evidence));
  }
});

t.test('zeros in the data do not make a flipped bit a torn write', async (t) => {
  const { start, pending } = await prepare(t, 3, { data: Buffer.alloc(9000) });
  edit(findLog(pending), (file) => flipAt(file, 5000));
  t.same(await start(pending), TAIL_RECOVERED);
});

t.test('a crash at any step of dropping a garbled tail still leads to a repair mark', async (t) => {
  const { copy, start, pending, at } = await prepare(t, 3);
  // The state after a crash that has left the tail cut off, and its marker file in place.
  fs.truncateSync(findLog(pending), at);
  fs.writeFileSync(join(pending, 'in-doubt'), '');
  t.same(
    await start(copy(pending)),
    { ...TAIL_DROPPED, repair: REPAIR_MARK },
    'after the truncation',
  );

  // The next crash comes after the slot is written, and before the database gets the mark.
  const original = Level.prototype.batch;
  Level.prototype.batch = () => {
    throw new Error('crash');
  };
  await t.rejects(
    start(pending).finally(() => Object.assign(Level.prototype, { batch: original })),
    { message: /crash/ },
  );
  t.same(await start(pending), { ...TAIL_DROPPED, repair: REPAIR_MARK }, 'after the slot');
});

t.test(
  'if the note is lost too, the repair mark covers the whole reach of the last slot',
  async (t) => {
    const { start, followed } = await prepare(t, 3);
    edit(findLog(followed), (file) => file.fill(7, file.length - 20));
    // The note follows the header and the two slots, of 4096 bytes each.
    edit(join(followed, 'position'), (file) => file.fill(7, 3 * 4096));
    t.same(await start(followed), {
      ...TAIL_DROPPED,
      lastIndex: 4,
      repair: { index: SLOT_REACH, term: 2 },
    });
  },
);

t.test('bytes after the last write of a file cost nothing', async (t) => {
  const { copy, start, closed } = await prepare(t, 3, { reopens: true });
  for (const pattern of [/\.log$/, /^MANIFEST/])
    for (const tail of [Buffer.alloc(5000), noise(40_000), Buffer.of(1, 2, 3, 4, 2, 0, 1, 0, 0)]) {
      const directory = copy(closed);
      fs.appendFileSync(findFile(directory, pattern), tail);
      t.same(await start(directory), { ...TAIL_DROPPED, lastIndex: 5 });
      t.equal(readLastWrite(directory), null, 'and raise no alert');
    }
});

t.test('deletions are not synced, so a whole batch may follow torn ones', async (t) => {
  const { copy, start, before, pending } = await prepare(t, 3, { reopens: true });
  const database = new Level<Buffer, Buffer>(join(before, 'db'), {
    keyEncoding: 'buffer',
    valueEncoding: 'buffer',
  });

  // Write deletions, and then the batch of entry 4. The hole in the second sector hits the
  // deletions.
  await database.batch(Array.from({ length: 256 }, () => ({ type: 'del', key: logKey(0) })));
  const deletions = fs.readFileSync(findLog(before)).fill(0, 512, 1024);
  const changes = readLog(fs.readFileSync(findLog(pending))).records.flatMap(parseBatch);
  await database.batch(
    changes.map(({ key, value }) => ({ type: 'put', key, value: value as Buffer })),
  );
  await database.close();

  fs.cpSync(join(pending, 'position'), join(before, 'position'));
  edit(findLog(before), (file) => file.fill(0, 512, 1024));
  t.same(await start(before), TAIL_DROPPED, 'in the same file');

  const rotated = copy(pending);
  const older = findLog(rotated);
  fs.renameSync(older, join(rotated, 'db', '000099.log'));
  fs.writeFileSync(older, deletions);
  t.same(await start(rotated), { ...TAIL_DROPPED, lastIndex: 4 }, 'in the next file');
});
