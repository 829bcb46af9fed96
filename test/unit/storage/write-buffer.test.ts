/** The size of LevelDB's write buffer depends on the server id, and on the size of the disk. */

import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { serverId } from '../../../raft/ids.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import { writeBufferBytes } from '../../../storage/write-buffer.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { batch, entry, OPTIONS } from '../../support/storage/builders.ts';

t.setTimeout(120_000);

const MIB = 1 << 20;
const LARGE_DISK_BYTES = 40 * 1024 * MIB;

t.test('the managers of a cluster have clearly different write buffer sizes', (t) => {
  for (let first = 1; first <= 1000; first += 1) {
    const sizes = [0, 1, 2, 3, 4]
      .map((at) => writeBufferBytes(serverId(first + at), LARGE_DISK_BYTES))
      .sort((a, b) => a - b);

    if ((sizes[0] as number) < 6 * MIB || (sizes[4] as number) > 10 * MIB)
      t.fail(`servers ${first} to ${first + 4}: ${sizes.join(', ')}`);
    for (let i = 1; i < sizes.length; i += 1)
      if ((sizes[i] as number) - (sizes[i - 1] as number) < 0.5 * MIB)
        t.fail(`servers ${first} to ${first + 4}: ${sizes.join(', ')}`);
  }
  t.pass('for any five consecutive server ids');
  t.end();
});

t.test('a disk below 7 GiB has a smaller write buffer, down to about a fifth', (t) => {
  const share = (diskGiB: number): number => {
    const bytes = writeBufferBytes(serverId(1), diskGiB * 1024 * MIB);
    const fullBytes = writeBufferBytes(serverId(1), LARGE_DISK_BYTES);
    return Number((bytes / fullBytes).toFixed(4));
  };

  t.same([0.1, 1.25, 5, 7, Number.POSITIVE_INFINITY].map(share), [0.1875, 0.1875, 0.75, 1, 1]);
  t.end();
});

/**
 * The MiB of log written until LevelDB starts a new write-ahead file. It does so during the write
 * that finds the buffer full.
 */
async function measureBufferMiB(
  t: Test,
  server: number,
  { isAlone = false } = {},
): Promise<number> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-buffer-'));
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const storage = await openLevelStorage({
    ...OPTIONS,
    directory,
    serverId: serverId(server),
    isAlone,
  });

  try {
    const newest = (): string | undefined =>
      readdirSync(directory, { recursive: true })
        .map(String)
        .filter((name) => name.endsWith('.log'))
        .sort()
        .at(-1);
    const first = newest();

    for (let index = 1; index <= 80; index += 1) {
      await storage.write(batch({ entries: [entry(index, 1, Buffer.alloc(MIB, index))] }));
      if (newest() !== first) return index;
    }
    return Number.POSITIVE_INFINITY;
  } finally {
    await storage.close();
  }
}

t.test("each manager's database uses its own write buffer size", async (t) => {
  for (const server of [1, 2, 3]) {
    const filled = await measureBufferMiB(t, server);
    const expected = writeBufferBytes(serverId(server), LARGE_DISK_BYTES) / MIB;
    t.ok(
      filled >= expected && filled <= expected + 2,
      `server ${server}: after ${filled} MiB, expected ${expected.toFixed(1)}`,
    );
  }
});

t.test('a manager that can get no peers has a write buffer of 8 MiB', async (t) => {
  // The ninth write of 1 MiB finds the buffer full.
  t.equal(await measureBufferMiB(t, 1, { isAlone: true }), 9);
});
