/**
 * Crashes and failed writes while a snapshot is staged or installed, on the simulator's disk.
 *
 * The builders are `hard(term, vote, commit)` for a hard state, `run(first, last, term)` for
 * entries, and `meta(index, term)` for a position in the log.
 *
 * A *stage* collects the chunks of a snapshot beside the records of the state, and a later write
 * installs it. The disk works only while the clock moves: `clock.step` fires one timer, and
 * `runClock` fires timers until a promise settles. `picture` returns a storage's contents as plain
 * data.
 */

import { deepStrictEqual } from 'node:assert';
import type { SnapshotReader } from '../../../storage/storage.ts';
import t from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { SimDisk } from '../../support/simulated/disk.ts';
import {
  batch,
  chunksOf,
  hard,
  meta,
  put,
  run,
  seeded,
  state,
} from '../../support/storage/builders.ts';
import { picture } from '../../support/storage/reference-model.ts';
import { openStorage, runClock, settled, writeBatch } from '../../support/storage/sim-helpers.ts';

// tap's default of 30 s per file is too short for a busy machine.
t.setTimeout(120_000);

t.test('installing a snapshot is atomic, at whichever step a crash occurs', async (t) => {
  const outcomes = { old: 0, new: 0 };
  for (let seed = 1; seed <= 60; seed += 1) {
    const clock = new ManualClock();
    const disk = new SimDisk({ clock, random: seeded(seed) });
    const source = new SimDisk({ clock, random: seeded(seed) });
    const sender = await openStorage(clock, source);
    await writeBatch(clock, sender, {
      hardState: hard(1, 0, 0),
      entries: run(1, 30, 1),
      state: [put('a', 'new'), put('b', 'new')],
      applied: meta(30, 1),
    });
    const chunks = await chunksOf(await sender.openSnapshot());

    const receiver = await openStorage(clock, disk);
    await writeBatch(clock, receiver, {
      hardState: hard(1, 0, 0),
      entries: run(1, 8, 1),
      state: [put('a', 'old'), put('c', 'old')],
      applied: meta(5, 1),
    });

    void (async () => {
      const stage = await receiver.stageSnapshot(meta(30, 1));
      for (const chunk of chunks) await stage.add(chunk);
      await stage.finish();
      await receiver.write(batch({ snapshot: meta(30, 1), hardState: hard(1, 0, 30) }));
    })();
    for (let steps = seed % 5; steps > 0; steps -= 1) await clock.step();
    disk.crash();

    const again = await openStorage(clock, disk);
    const found = await picture(again);
    const isInstalled = found.base === 30;
    outcomes[isInstalled ? 'new' : 'old'] += 1;
    deepStrictEqual(found.state, isInstalled ? { a: 'new', b: 'new' } : { a: 'old', c: 'old' });
    deepStrictEqual(
      [found.applied, found.log.length, found.commit],
      isInstalled ? [30, 0, 30] : [5, 8, 0],
    );
    disk.crash();
  }

  t.ok(outcomes.new > 5 && outcomes.old > 5, JSON.stringify(outcomes));
});

t.test(
  'a snapshot opened while a batch is durable but unacknowledged reports the true index of its state',
  async (t) => {
    const clock = new ManualClock();
    const disk = new SimDisk({ clock, random: seeded(2) });
    const storage = await openStorage(clock, disk);
    await writeBatch(clock, storage, {
      hardState: hard(1, 0, 0),
      entries: run(1, 9, 1),
      state: [put('a', '5')],
      applied: meta(5, 1),
    });

    const write = storage.write(batch({ state: [put('a', '6')], applied: meta(6, 1) }));
    const opened = new Promise<SnapshotReader>((done) => {
      clock.after(1, () => done(storage.openSnapshot()));
    });
    await settled();
    // Fire the disk's timer and ours together, so that the snapshot opens before the write
    // resolves.
    clock.jump(clock.nextDueMs - clock.nowMs());
    const reader = await opened;

    const receiver = await openStorage(clock, new SimDisk({ clock, random: seeded(2) }));
    const stage = await receiver.stageSnapshot(reader.meta);
    for (const chunk of await chunksOf(reader)) await runClock(clock, stage.add(chunk));
    await stage.finish();
    await writeBatch(clock, receiver, { snapshot: reader.meta });

    t.same({ ...(await state(receiver)), applied: reader.meta.index }, { a: '6', applied: 6 });
    await write;
  },
);

t.test(
  'a stage finishes only when all its records are on disk, and fails if any write fails',
  async (t) => {
    for (const fails of [false, true]) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(4) });
      const sender = await openStorage(clock, new SimDisk({ clock, random: seeded(4) }));
      await writeBatch(clock, sender, {
        hardState: hard(1, 0, 0),
        entries: run(1, 30, 1),
        state: [put('a', 'new')],
        applied: meta(30, 1),
      });
      const chunks = await chunksOf(await sender.openSnapshot());

      const storage = await openStorage(clock, disk);
      const stage = await storage.stageSnapshot(meta(30, 1));
      if (fails) disk.failNextWrite();
      // Chunks are added without waiting for the previous one.
      const written = Promise.allSettled(chunks.map((chunk) => stage.add(chunk)));
      let finished = false;
      const finish = stage.finish().then(() => {
        finished = true;
      });
      finish.catch(() => undefined);

      await settled();
      t.equal(finished, false, 'a chunk is still being written');
      await t.rejects(
        storage.write(batch({ snapshot: meta(30, 1) })),
        /no finished snapshot is staged/,
      );

      if (fails) {
        await t.rejects(runClock(clock, finish), { code: 'storageWriteFailed' });
        continue;
      }

      await runClock(clock, finish);
      t.ok((await written).every(({ status }) => status === 'fulfilled'));
      await writeBatch(clock, storage, { snapshot: meta(30, 1) });
      t.same(await state(storage), { a: 'new' });
    }
  },
);

t.test('a stage left by a crash is deleted when the storage opens again', async (t) => {
  const clock = new ManualClock();
  const disk = new SimDisk({ clock, random: seeded(9) });
  const sender = await openStorage(clock, new SimDisk({ clock, random: seeded(9) }));
  await writeBatch(clock, sender, {
    hardState: hard(1, 0, 0),
    entries: run(1, 30, 1),
    state: Array.from({ length: 700 }, (_, i) => put(`k/${i}`, 'x'.repeat(1000))),
    applied: meta(30, 1),
  });
  const chunks = await chunksOf(await sender.openSnapshot());

  let storage = await openStorage(clock, disk);
  await writeBatch(clock, storage, {
    hardState: hard(1, 0, 0),
    entries: run(1, 3, 1),
    state: [put('mine', 'mine')],
    applied: meta(1, 1),
  });
  const bytesBefore = disk.bytes;

  const stage = await storage.stageSnapshot(meta(30, 1));
  await runClock(clock, stage.add(chunks[0] as Uint8Array));
  await runClock(clock, stage.add(chunks[1] as Uint8Array));
  t.ok(disk.bytes > bytesBefore + 200_000);

  disk.crash();
  storage = await openStorage(clock, disk);
  while (await clock.step());
  t.equal(disk.bytes, bytesBefore, 'deleted after opening');
  t.same(await state(storage), { mine: 'mine' });
});
