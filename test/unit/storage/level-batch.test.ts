/** Write batches reuse their memory, so every key and value must be copied in time. */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import { createBatches } from '../../../storage/level-batch.ts';
import t from '../../support/exact-tap.ts';

t.test(
  'a batch copies its keys and values, even beside another batch or beyond its reused memory',
  async (t) => {
    const written: string[][] = [];
    const begin = createBatches(async (operations) => {
      // Describe a put by its key, its first and last byte, and its size.
      written.push(
        operations.map((operation) =>
          operation.type === 'del'
            ? `${operation.key}`
            : `${operation.key}=${operation.value[0]}..${operation.value.at(-1)} (${operation.value.length >> 20} MiB)`,
        ),
      );
    });
    const [key, value] = [Buffer.alloc(1), Buffer.alloc(3 << 20)];

    for (const round of ['new', 'reused']) {
      const [first, second] = [begin(), begin()];
      first.put(key.fill('a'), value.fill(1));
      second.put(key.fill('b'), value.fill(2));
      first.put(key.fill('c'), value.fill(3));
      second.delete(key.fill('d'));

      key.fill(0);
      value.fill(0);
      // The argument of `write` says whether to sync.
      await Promise.all([first.write(true), second.write(false)]);
      t.same(
        written.splice(0),
        [
          ['a=1..1 (3 MiB)', 'c=3..3 (3 MiB)'],
          ['b=2..2 (3 MiB)', 'd'],
        ],
        round,
      );
    }
  },
);

t.test('once `open` has ended, level copies the values before `batch` returns', async (t) => {
  const path = mkdtempSync(join(tmpdir(), 'quorate-batch-'));
  t.teardown(() => rmSync(path, { recursive: true }));
  for (const round of ['created', 'reopened']) {
    const database = new Level<Buffer, Buffer>(path, {
      keyEncoding: 'buffer',
      valueEncoding: 'buffer',
    });
    const begin = createBatches((operations, sync) => database.batch(operations, { sync }));
    const write = (value: Buffer, index: number): Promise<void> => {
      const batch = begin();
      batch.put(value, value);
      return batch.write(index === 0);
    };
    const values = Array.from({ length: 50 }, (_, index) => Buffer.from(`${index} ${round}`));

    await database.open();
    await Promise.all(values.map(write));
    t.same(await database.getMany(values), values, round);

    const closed = database.close();
    await t.rejects(write(Buffer.from('late'), 0), { code: 'LEVEL_DATABASE_NOT_OPEN' });
    await closed;
  }
});
