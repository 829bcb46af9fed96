/**
 * The index of finished tasks is built while the storage opens and checks its records.
 *
 * `begin` returns the function that visits each record. `take` hands over the result once, or null.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { Level } from 'level';
import { encodeFinishedPack, finishedKey } from '../../../../src/cluster/codec/records.ts';
import { FinishedPreload } from '../../../../src/cluster/state/restore.ts';
import type { TaskId } from '../../../../src/model/ids.ts';
import { stateKey } from '../../../../storage/keys.ts';
import { openLevelStorage } from '../../../../storage/level-storage.ts';
import t from '../../../support/exact-tap.ts';
import { batch, hard, meta, OPTIONS, run } from '../../../support/storage/builders.ts';

/** A pack is a record of finished tasks. This one has only the task with the number `first`. */
const createPack = (first: number) => ({
  key: finishedKey(first),
  value: encodeFinishedPack(
    {
      first,
      ids: [`t${first}` as TaskId],
      states: ['failed'],
      kinds: ['job'],
      queues: ['q'],
      finishedAt: [0],
      heldUntil: [0],
      members: [],
      hashes: [],
      shortHashes: null,
    },
    Buffer.alloc(600_000),
  ),
});

t.test(
  'an open indexes the finished tasks, but none of a state that it finds damaged',
  async (t) => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-preload-'));
    t.teardown(() => rmSync(directory, { recursive: true, force: true }));
    const preload = new FinishedPreload();
    const open = () =>
      openLevelStorage({ ...OPTIONS, directory, visitState: () => preload.begin() });

    const storage = await open();
    const state = [1, 2, 3, 4, 5].map(createPack);
    // Store the packs as the state after the log entries 1 and 2 of term 1.
    await storage.write(
      batch({ hardState: hard(1, 0, 0), entries: run(1, 2, 1), state, applied: meta(2, 1) }),
    );
    await storage.close();

    await (await open()).close();
    t.equal(preload.take()?.index.size, 5);
    t.equal(preload.take(), null, 'the index belongs to one state');

    // Damage one byte of the third pack.
    const database = new Level<Uint8Array, Buffer>(join(directory, 'db'), {
      keyEncoding: 'view',
      valueEncoding: 'buffer',
    });
    const key = stateKey(1, finishedKey(3));
    await database.put(key, (await database.get(key)).fill(1, 5000, 5001));
    await database.close();

    // The storage discards the damaged state, so the packs before the damage must not stay indexed.
    const repaired = await open();
    await repaired.close();
    t.match(repaired.recovered.damage, /does not match its checksum/);
    t.equal(preload.take()?.index.size, 0);
  },
);

t.test('an open frees each large record as soon as it has been visited', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-preload-'));
  t.teardown(() => rmSync(directory, { recursive: true, force: true }));
  const state = [1, 2].map(createPack);
  const storage = await openLevelStorage({ ...OPTIONS, directory });
  await storage.write(
    batch({ hardState: hard(1, 0, 0), entries: run(1, 2, 1), state, applied: meta(2, 1) }),
  );
  await storage.close();

  const visited: Uint8Array[] = [];
  const visit = (_key: string, value: Uint8Array): void => void visited.push(value);
  const reopened = await openLevelStorage({ ...OPTIONS, directory, visitState: () => visit });
  t.same(
    visited.map(({ length }) => length),
    [0, 0],
  );
  t.equal(reopened.getState(finishedKey(1))?.length, state[0]?.value.length);
  await reopened.close();
});

t.test('a pack of a newer build is left to the restore, which reports it', async (t) => {
  const preload = new FinishedPreload();
  const visit = preload.begin();

  // The first byte is the version of the record's format.
  visit(finishedKey(1), Uint8Array.of(99));
  visit(finishedKey(2), createPack(2).value);

  t.equal(preload.take(), null);
});
