/**
 * `inspectFiles` reads LevelDB's table files itself, to find damage before LevelDB opens them.
 *
 * It returns a description of the damage, or else a list of torn file ends, which is empty here.
 * Its second argument, the last acknowledged write, does not matter for tables. Each block of a
 * table is followed by one byte for its compression, and by its checksum.
 */

import {
  copyFileSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import { crc32c } from '../../../storage/leveldb/bytes.ts';
import { inspectFiles } from '../../../storage/leveldb-files.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { FOOTER_BYTES, flip, footerMeaning, makeSpecimen } from '../../support/storage/bit-rot.ts';

t.setTimeout(120_000);

/**
 * A database with only tables, of 200 blocks each. That is enough for Snappy to compress the index.
 */
async function tablesWith(t: Test, { compression }: { compression: boolean }): Promise<string> {
  const path = mkdtempSync(join(tmpdir(), 'quorate-tables-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));

  // Each open turns the previous write-ahead file into a table.
  for (let round = 0; round < 3; round += 1) {
    const database = new Level(path, { compression });
    await database.open();
    const batch = database.batch();
    if (round < 2)
      for (let i = 0; i < 10_000; i += 1)
        batch.put(
          `task/${String(i).padStart(8, '0')}/${round}`,
          `{"n":${i},"name":"resize","priority":50,"state":"pending"}`,
        );
    await batch.write();
    await database.close();
  }
  return path;
}

const tablesIn = (path: string): string[] =>
  readdirSync(path)
    .filter((name) => name.endsWith('.ldb'))
    .map((name) => join(path, name));

/** The position of the index, from the second handle in the footer. */
function indexOf(table: string): { offset: number; size: number } {
  const [, , offset, size] = footerMeaning(table).split(' ').map(Number);
  return { offset: offset as number, size: size as number };
}

t.test("a manager's tables are compressed", async (t) => {
  const path = mkdtempSync(join(tmpdir(), 'quorate-tables-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  const { directory } = await makeSpecimen(join(path, 'specimen'));

  const tables = tablesIn(join(directory, 'db'));
  t.ok(tables.length > 0, 'there are tables');
  // Each value of the specimen is one repeated string.
  for (const table of tables)
    t.notMatch(
      readFileSync(table, 'latin1'),
      /(\d\.\d\.\d )\1{10}/,
      'no value is stored uncompressed',
    );
});

for (const compression of [true, false])
  t.test(
    `tables ${compression ? 'with' : 'without'} compression: intact ones pass, and every flipped bit is detected`,
    async (t) => {
      const path = await tablesWith(t, { compression });
      const tables = tablesIn(path);
      t.ok(tables.length > 0, 'there are tables');
      t.same(await inspectFiles(path, 0), []);

      for (const table of tables) {
        const bytes = readFileSync(table);
        const index = indexOf(table);
        t.equal(
          bytes[index.offset + index.size],
          compression ? 1 : 0,
          'the index has the expected compression',
        );

        copyFileSync(table, `${table}.whole`);
        // Data, filter, the index in both halves, its type, its checksum, the footer.
        const places = [
          17,
          index.offset >> 1,
          index.offset - 9,
          index.offset,
          index.offset + (index.size >> 1),
          index.offset + index.size,
          index.offset + index.size + 1,
          bytes.length - FOOTER_BYTES,
        ];
        for (const place of places) {
          flip(table, place, place % 8);
          t.match(
            await inspectFiles(path, 0),
            /^table file \d{6}\.ldb: /,
            `bit ${place % 8} of byte ${place} of ${bytes.length}`,
          );
          copyFileSync(`${table}.whole`, table);
        }
        t.same(await inspectFiles(path, 0), []);
      }
    },
  );

t.test('an index with a valid checksum but invalid compressed data is detected', async (t) => {
  const path = await tablesWith(t, { compression: true });
  const table = tablesIn(path)[0] as string;
  const bytes = readFileSync(table);
  const { offset, size } = indexOf(table);

  // Simulate memory corruption before the checksum was computed, with an unterminated length.
  bytes.fill(0xff, offset, offset + size);
  const check = crc32c(bytes, offset, offset + size + 1);
  // LevelDB stores a checksum in masked form: rotated, plus a constant.
  bytes.writeUInt32LE((((check >>> 15) | (check << 17)) + 0xa282ead8) >>> 0, offset + size + 1);
  writeFileSync(table, bytes);

  t.match(
    await inspectFiles(path, 0),
    new RegExp(`^table file \\d{6}\\.ldb: the block at byte ${offset} does not decompress$`),
  );
});
