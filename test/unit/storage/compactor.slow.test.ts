/**
 * Compactions of a real LevelDB. level-storage.slow.test.ts explains the builders `hard` and
 * `meta`.
 */

import { randomBytes } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describeKey, END_KEY } from '../../../storage/keys.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { batch, entry, hard, meta, OPTIONS } from '../../support/storage/builders.ts';

// tap's default of 30 s per file is too short for a busy machine.
t.setTimeout(120_000);

function temporaryFolder(t: Test): string {
  const path = mkdtempSync(join(tmpdir(), 'quorate-level-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

const open = (directory: string) => openLevelStorage({ ...OPTIONS, directory });

t.test('a compaction frees values that were deleted within one write buffer', async (t) => {
  const directory = join(temporaryFolder(t), 'd');
  const keys = Array.from({ length: 8 }, (_, n) => `i/${n}`);
  for (const count of [8, 1]) {
    const storage = await open(`${directory}${count}`);
    const written = keys.slice(0, count).map((key) => ({ key, value: randomBytes(1 << 20) }));
    await storage.write(
      batch({
        hardState: hard(1, 0, 2),
        entries: [entry(1, 1), entry(2, 1)],
        applied: meta(1, 1),
        state: written,
      }),
    );
    await storage.write(
      batch({ applied: meta(2, 1), state: written.map(({ key }) => ({ key, value: null })) }),
    );

    await storage.compactor.run();
    const bytes = readdirSync(`${directory}${count}`, { recursive: true, encoding: 'utf8' })
      .filter((name) => /\.(ldb|log)$/.test(name))
      .reduce((sum, name) => sum + statSync(join(`${directory}${count}`, name)).size, 0);
    t.ok(bytes < 100_000, `${bytes} bytes are left of ${count} MiB`);
    await storage.close();
  }
});

t.test('a compaction gets past level 0 although large records keep arriving', async (t) => {
  const directory = join(temporaryFolder(t), 'd');
  let storage = await open(directory);
  let index = 0;
  const addRecord = (value: Buffer): Promise<void> => {
    index++;
    const log = { hardState: hard(1, 0, index), entries: [entry(index, 1)] };
    const state = [{ key: `i/${String(index).padStart(4, '0')}`, value }];
    return storage.write(batch({ ...log, applied: meta(index, 1), state }));
  };

  // A start moves the last writes into level 0, and marks all keys for the next compaction.
  await addRecord(randomBytes(24 << 20));
  await storage.close();
  storage = await open(directory);

  // LevelDB's file LOG has a line for each round, and a last line when no table is left.
  const listLines = (): string[] =>
    readFileSync(join(directory, 'db', 'LOG'), 'latin1').match(/Manual .* level-0 .*(?=\n)/g) ?? [];
  const findLastLine = (): number => listLines().findIndex((line) => line.endsWith('(end)'));
  const maxRounds = 3;
  const isUndecided = (): boolean => findLastLine() === -1 && listLines().length <= maxRounds;

  const compaction = storage.compactor.run();
  const value = randomBytes(4 << 20);
  while (isUndecided() && index < 200) await addRecord(value);
  await compaction;
  t.equal(storage.compactor.takeCountdownKey(), null, 'later batches get no countdown key');
  await storage.close();

  // Each line before the last line stands for a round.
  const rounds = findLastLine();
  t.ok(rounds >= 1 && rounds <= maxRounds, `${rounds} rounds`);
});

t.test('a salvage describes a countdown key in words', async (t) => {
  t.equal(describeKey(Buffer.concat([END_KEY, Buffer.alloc(6, 0xff)])), 'last record');
});
