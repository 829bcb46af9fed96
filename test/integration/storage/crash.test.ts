/**
 * What the storage recovers after crashes and damage, on the simulator's disk. A storage that may
 * have lost acknowledged entries opens with a repair mark. It derives the mark from the position
 * file, which has two synced slots and a note that is not synced.
 *
 * The builders are `hard(term, vote, commit)` for a hard state, `run(first, last, term)` for
 * entries, and `meta(index, term)` for a position in the log.
 *
 * The *repair mark* is the index and term up to which entries may have been acknowledged. The
 * *head* is the record that describes the whole database. `disk.lose` deletes a random record of a
 * kind, or reverts it to an older copy. The disk works only while the clock moves, which `runClock`
 * does until a promise settles. The numbered traps are listed in docs/internals/raft-traps.md.
 */

import { deepStrictEqual } from 'node:assert';
import { isDeepStrictEqual } from 'node:util';
import { decodePosition } from '../../../storage/position.ts';
import type { Storage, StorageError } from '../../../storage/storage.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { ManualClock } from '../../support/manual-clock.ts';
import { SimDisk } from '../../support/simulated/disk.ts';
import {
  batch,
  hard,
  meta,
  OPTIONS,
  put,
  readAll,
  run,
  seeded,
  show,
  state,
} from '../../support/storage/builders.ts';
import { draw, Model, picture } from '../../support/storage/reference-model.ts';
import { openStorage, runClock, settled, writeBatch } from '../../support/storage/sim-helpers.ts';

// tap's default of 30 s per file is too short for a busy machine.
t.setTimeout(120_000);

/** The prefix of the keys of each kind of record. */
const [LOG, STATE, HEAD, IDENTITY] = ['l', 's', 'h', 'i'] as const;

t.test(
  'a crash at any point keeps all acknowledged writes, and all or none of the batch in flight (traps A11, A12)',
  async (t) => {
    let survived = 0;
    let lost = 0;
    for (let seed = 1; seed <= 40; seed += 1) {
      const random = seeded(seed);
      const clock = new ManualClock();
      const disk = new SimDisk({
        clock,
        random,
        writeMs: (bytes, from) => 1 + (from.uint32() % 5) + bytes / 10_000,
      });
      // The model is a naive storage. `draw` returns a random batch and the model after it, and a
      // picture is the contents of either storage as plain data.
      let model = new Model();

      for (let life = 0; life < 8; life += 1) {
        const storage = await openStorage(clock, disk);
        deepStrictEqual(await picture(storage), model.picture(), `seed ${seed}, life ${life}`);

        for (let writes = random.uint32() % 12; writes > 0; writes -= 1) {
          const next = draw(model, random);
          await runClock(clock, storage.write(next.batch));
          model = next.after;
        }
        if (random.uint32() % 6 === 0) {
          await runClock(clock, storage.close());
          continue;
        }

        // Crash while one more batch is in flight.
        const next = draw(model, random);
        let acknowledged = false;
        void storage.write(next.batch).then(() => {
          acknowledged = true;
        });
        for (let steps = random.uint32() % 3; steps > 0; steps -= 1) await clock.step();
        await settled();
        disk.crash();
        while (await clock.step());

        const copy = disk.copy();
        const found = await picture(await openStorage(clock, disk));
        const isUnchanged = isDeepStrictEqual(found, model.picture());
        if (acknowledged || !isUnchanged) {
          deepStrictEqual(
            found,
            next.after.picture(),
            `seed ${seed}, life ${life}: only part of the batch in flight survived`,
          );
          model = next.after;
          survived += acknowledged ? 0 : 1;
        } else {
          lost += 1;
        }

        disk.crash();
        // Half of the time, undo the recovery, so that the next life starts from the crashed disk.
        if (random.uint32() % 2 === 0) disk.restore(copy);
      }
    }

    t.ok(
      survived > 10 && lost > 10,
      `both outcomes occurred: the batch in flight survived ${survived} times, and was lost ${lost} times`,
    );
  },
);

t.test('the first failed write is final', async (t) => {
  for (const full of [false, true]) {
    const clock = new ManualClock();
    const disk = new SimDisk({ clock, random: seeded(3) });
    const storage = await openStorage(clock, disk);
    await writeBatch(clock, storage, { hardState: hard(1, 0, 0), entries: run(1, 3, 1) });

    if (full) disk.setFull(true);
    else disk.failNextWrite();
    await t.rejects(writeBatch(clock, storage, { entries: run(4, 4, 1) }), {
      code: 'storageWriteFailed',
      message: full ? /ENOSPC/ : /EIO/,
    });

    disk.setFull(false);
    await t.rejects(storage.write(batch({ entries: run(4, 4, 1) })), {
      code: 'storageWriteFailed',
    });
    await t.rejects(readAll(storage), { code: 'storageWriteFailed' });
    await t.rejects(storage.stageSnapshot(meta(9, 1)), { code: 'storageWriteFailed' });
    t.throws(() => storage.getState('a'), { code: 'storageWriteFailed' });
    await runClock(clock, storage.close());

    const again = await openStorage(clock, disk);
    t.ok(again.recovered.lastIndex >= 3, 'acknowledged writes survive');
    disk.crash();
  }
});

/**
 * Opens a damaged directory, which must still know its term and vote. Its repair mark must be
 * `until`: the index and term up to which it may have acknowledged entries.
 */
async function expectRepairMark(
  t: Test,
  clock: ManualClock,
  disk: SimDisk,
  what: string,
  expected: { term: number; vote: number; until: [number, number] },
): Promise<Storage> {
  const storage = await openStorage(clock, disk);
  const { hardState, damage } = storage.recovered;
  t.match(
    hardState,
    {
      term: expected.term,
      vote: expected.vote,
      repair: { index: expected.until[0], term: expected.until[1] },
    },
    `${what}: ${damage}`,
  );
  t.ok(hardState.commit <= storage.recovered.lastIndex && damage !== null, what);
  return storage;
}

t.test(
  'a flipped bit on the simulated disk is detected, the damaged data is dropped, and the repair mark covers it',
  async (t) => {
    const seen = new Set<string>();
    for (let seed = 1; seed <= 120; seed += 1) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(seed) });
      const storage = await openStorage(clock, disk);
      const changes = Array.from({ length: 20 }, (_, i) => put(`k/${i}`, `value ${i}`));
      await writeBatch(clock, storage, {
        hardState: hard(3, 2, 0),
        entries: run(1, 30, 1),
        state: changes,
        applied: meta(20, 1),
      });
      const written = await state(storage);
      await runClock(clock, storage.close());

      // The log is hit twice as often, because its damage has two outcomes.
      const place = [LOG, LOG, STATE, HEAD, IDENTITY][seed % 5] as string;
      const what = disk.flipBit(place);

      const again = await openStorage(clock, disk);
      const { hardState, lastIndex, base, damage } = again.recovered;
      t.match(hardState, { term: 3, vote: 2 }, what);
      t.ok(damage, what);

      if (place === LOG) {
        t.same(await state(again), written, what);
        if (lastIndex === 30) {
          seen.add('below applied');
          t.notOk(hardState.repair, `${what}: the state covers the lost entries`);
          t.equal(base.index, 20);
        } else {
          seen.add('above applied');
          t.match(hardState.repair, { index: 30, term: 1 }, what);
          t.ok(
            lastIndex >= 20 &&
              (await readAll(again, base.index + 1)).every(
                ({ index }, i) => index === base.index + 1 + i,
              ),
            what,
          );
        }
      } else {
        seen.add(place);
        t.match(hardState.repair, { index: 30, term: 1 }, what);
        t.same(
          [lastIndex, base.index, await state(again)],
          [0, 0, {}],
          'an untrusted state is dropped completely',
        );
      }

      if (hardState.repair != null) {
        // The repair mark is durable: it survives a crash and later writes.
        disk.crash();
        const third = await expectRepairMark(t, clock, disk, `${what}, and a crash`, {
          term: 3,
          vote: 2,
          until: [30, 1],
        });

        const next = third.recovered.lastIndex + 1;
        await writeBatch(clock, third, {
          hardState: { ...hard(4, 0, 0), repair: hardState.repair },
          entries: run(next, next + 1, 4),
        });
        await runClock(clock, third.close());

        const fourth = await openStorage(clock, disk);
        t.match(
          [fourth.recovered.lastIndex, fourth.recovered.hardState],
          [next + 1, { term: 4, repair: { index: 30 } }],
        );

        await writeBatch(clock, fourth, { hardState: hard(5, 0, 0) });
        await runClock(clock, fourth.close());
        t.match(
          (await openStorage(clock, disk)).recovered,
          { damage: null, hardState: { term: 5 } },
          'the core has ended the repair',
        );
      }
    }

    t.same(
      [...seen].sort(),
      ['above applied', 'below applied', HEAD, IDENTITY, STATE],
      'each kind of record was hit',
    );
  },
);

t.test(
  'a missing or stale log record breaks the chain, and the log is truncated there (trap A10)',
  async (t) => {
    for (let seed = 1; seed <= 30; seed += 1) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(seed) });
      let storage = await openStorage(clock, disk);
      await writeBatch(clock, storage, { hardState: hard(1, 0, 0), entries: run(1, 20, 1) });
      await runClock(clock, storage.close());
      const old = disk.copy();

      storage = await openStorage(clock, disk);
      await writeBatch(clock, storage, {
        hardState: hard(2, 0, 0),
        truncateFrom: 8,
        entries: run(8, 20, 2),
      });
      const entries = show(await readAll(storage));
      await runClock(clock, storage.close());
      const intact = disk.copy();

      // A record is either deleted (null), or reverted to its value before the truncation.
      for (const from of [null, old]) {
        disk.restore(intact);
        const what = disk.lose(LOG, from);
        const cut = await expectRepairMark(t, clock, disk, what, {
          term: 2,
          vote: 0,
          until: [20, 2],
        });
        const left = show(await readAll(cut));
        t.ok(left.length < 20, what);
        // A stale record at the very end is valid, because the log once ended that way.
        t.same(left.slice(0, -1), entries.slice(0, Math.max(0, left.length - 1)), what);
        disk.crash();

        disk.restore(intact);
        storage = await openStorage(clock, disk);
        const rotten = disk.loseUnderWay(LOG, from);
        if (rotten !== null)
          await t.rejects(
            runClock(clock, readAll(storage)),
            { code: 'storageDamaged' },
            `while the storage is open: ${rotten}`,
          );
        disk.crash();
      }

      for (const key of [HEAD, IDENTITY]) {
        disk.restore(intact);
        disk.lose(key);
        const empty = await expectRepairMark(t, clock, disk, key, {
          term: 2,
          vote: 0,
          until: [20, 2],
        });
        t.equal(empty.recovered.lastIndex, 0);
        disk.crash();
      }
    }
  },
);

t.test(
  'a sole manager with a lost record refuses to open and names the record, unless the state covers it',
  async (t) => {
    const alone = {
      ...OPTIONS,
      bootstrap: { ...OPTIONS.bootstrap, voters: OPTIONS.bootstrap.voters.slice(0, 1) },
    };
    const rejected: string[] = [];
    let opened = 0;
    for (let seed = 1; seed <= 60; seed += 1) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(seed) });
      const storage = await runClock(clock, disk.open(alone));
      const applied = { ...meta(20, 1), configuration: alone.bootstrap };
      await writeBatch(clock, storage, {
        hardState: hard(3, 1, 0),
        entries: run(1, 30, 1),
        state: [put('k', 'v')],
        applied,
      });
      await runClock(clock, storage.close());

      const what = disk.flipBit([LOG, STATE, HEAD, IDENTITY][seed % 4]);
      const before = disk.copy();

      const again = await runClock(clock, disk.open(alone)).catch((error: StorageError) => error);
      if (again instanceof Error) {
        t.match(
          again,
          {
            code: 'storageDamaged',
            message:
              /(log entry|record).* It cannot be repaired: .*alone in its cluster.*--salvage-to/,
          },
          what,
        );
        // The beginning of the message tells the kinds of record apart.
        rejected.push(again.message.slice(0, 9));
        t.same(disk.copy(), before, 'nothing was changed');
      } else {
        opened += 1;
        t.match(
          [again.recovered.lastIndex, again.recovered.hardState.repair ?? null],
          [30, null],
          what,
        );
        t.same(await state(again), { k: 'v' });
      }
    }

    t.ok(
      new Set(rejected).size > 2 && opened > 5,
      `${rejected.length} refused (${[...new Set(rejected)].join(', ')}), ${opened} opened`,
    );
  },
);

t.test(
  'a rolled-back database opens with a repair mark from the slots, and a rolled-back position file is refused',
  async (t) => {
    const clock = new ManualClock();
    const disk = new SimDisk({ clock, random: seeded(5) });
    let storage = await openStorage(clock, disk);
    await writeBatch(clock, storage, { hardState: hard(1, 0, 0), entries: run(1, 3, 1) });
    await runClock(clock, storage.close());
    const old = disk.copy();

    storage = await openStorage(clock, disk);
    await writeBatch(clock, storage, { entries: run(4, 4, 1) });
    await writeBatch(clock, storage, { hardState: hard(7, 3, 0), entries: run(5, 5, 2) });
    disk.crash('process');
    const current = disk.copy();

    disk.restore(old, 'database');
    const rolledBack = await expectRepairMark(t, clock, disk, 'an old database', {
      term: 7,
      vote: 3,
      until: [5, 2],
    });
    t.match(rolledBack.recovered, {
      lastIndex: 3,
      damage: /older than what the position file records/,
    });
    disk.crash('process');

    // The mark survives a second damage, because it is in the slots too.
    disk.lose(HEAD);
    const headless = await expectRepairMark(t, clock, disk, 'and its head', {
      term: 7,
      vote: 3,
      until: [5, 2],
    });
    t.equal(headless.recovered.lastIndex, 0);
    disk.crash();

    disk.restore(current);
    disk.restore(old, 'position');
    await t.rejects(openStorage(clock, disk), {
      code: 'storageDamaged',
      message:
        /newer than what the position file records.* It cannot be repaired: .*contradict each other.*\. Once the other managers have/,
    });

    disk.restore(current);
    t.equal((await openStorage(clock, disk)).recovered.lastIndex, 5);
    disk.crash('process');

    // A slot that cannot be read may be the one with the newest vote.
    disk.restore(old, 'database');
    disk.spoilSlot();
    await t.rejects(openStorage(clock, disk), {
      code: 'storageDamaged',
      message: /slot of the position file cannot be read either.*--rejoin.*--salvage-to/,
    });

    disk.restore(current);
    for (const place of [0, 1, 'note'] as const) disk.spoilSlot(place);
    const lost = await openStorage(clock, disk).catch((error: StorageError) => error);
    t.match(lost, {
      code: 'storageDamaged',
      message:
        /^Neither slot of the position file can be read\. It cannot be repaired: no slot .* not known\. Once the other managers have .* no quorum\. If no other manager .* --salvage-to NEW_DIRECTORY`\.$/,
    });
    t.notMatch(
      (lost as StorageError).message,
      /Start the manager again/,
      'the error gives only the remedy that works',
    );
  },
);

/**
 * Opens the storage, writes `count` one-entry batches in the same term, and crashes. Most
 * acknowledged batches are recorded only in notes, not in a slot. Returns a copy of the disk after
 * each batch.
 */
async function writeAndCrash(
  clock: ManualClock,
  disk: SimDisk,
  count: number,
  crashed: 'process' | 'machine',
): Promise<unknown[]> {
  const storage = await openStorage(clock, disk);
  await writeBatch(clock, storage, { hardState: hard(3, 2, 0), entries: run(1, 1, 3) });
  const copies = [disk.copy()];
  for (let index = 2; index <= count; index += 1) {
    await writeBatch(clock, storage, { entries: run(index, index, 3) });
    copies.push(disk.copy());
  }
  disk.crash(crashed);
  return copies;
}

t.test(
  'after a machine crash leaves an old or torn note, the database is still complete and is accepted',
  async (t) => {
    let older = 0;
    for (let seed = 1; seed <= 80; seed += 1) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(seed) });
      const count = 2 + (seed % 90);
      const copies = await writeAndCrash(clock, disk, count, 'machine');
      const copy = disk.copy() as { readonly note: Uint8Array | null };
      if (!isDeepStrictEqual(copy.note, (copies.at(-1) as typeof copy).note)) older += 1;

      const again = await openStorage(clock, disk);
      t.match(
        again.recovered,
        { lastIndex: count, damage: null, hardState: { term: 3, vote: 2 } },
        `seed ${seed}`,
      );

      await writeBatch(clock, again, { entries: run(count + 1, count + 1, 3) });
      await runClock(clock, again.close());
      t.equal((await openStorage(clock, disk)).recovered.lastIndex, count + 1);
    }
    t.ok(older > 30, `${older} notes were older, or torn`);
  },
);

t.test(
  'without a machine crash a note is as reliable as a slot: a database that is older or newer by a batch is detected',
  async (t) => {
    // The counts lie around 64, the number of batches after which a slot is written.
    for (const count of [3, 40, 64, 65, 66, 70, 140]) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(count) });
      const copies = await writeAndCrash(clock, disk, count, 'process');
      const current = disk.copy();

      // The position file allows that the newest batch was still in flight. The one before it was
      // acknowledged.
      disk.restore(copies.at(-3), 'database');
      const older = await expectRepairMark(t, clock, disk, `${count} batches, two lost`, {
        term: 3,
        vote: 2,
        until: [count, 3],
      });
      t.equal(older.recovered.lastIndex, count - 2);
      disk.crash('process');

      disk.restore(current);
      disk.restore(copies.at(-3), 'position');
      await t.rejects(openStorage(clock, disk), {
        code: 'storageDamaged',
        message: /newer than what the position file records/,
      });
    }
  },
);

t.test(
  'if the database and the note are both lost, term and vote survive, and the mark covers all that may have been acknowledged',
  async (t) => {
    let covered = 0;
    for (let seed = 1; seed <= 60; seed += 1) {
      for (const crashed of ['process', 'machine'] as const) {
        const clock = new ManualClock();
        const disk = new SimDisk({ clock, random: seeded(seed) });
        const count = 2 + ((seed * 7) % 150);
        await writeAndCrash(clock, disk, count, crashed);
        disk.lose(HEAD);

        const again = await openStorage(clock, disk).catch((error: StorageError) => error);
        if (again instanceof Error) throw again;
        const { repair, term, vote } = again.recovered.hardState;
        t.same([term, vote, repair?.term], [3, 2, 3], `seed ${seed}, ${crashed}`);

        // After a machine crash, the mark comes from a slot. A slot is written every 64 batches,
        // and covers 128 further entries.
        const until = repair?.index ?? 0;
        if (crashed === 'process') t.equal(until, count);
        else
          t.ok(
            until >= count && until <= count + 64 + 128,
            `seed ${seed}: ${until} covers ${count}`,
          );
        if (until > count) covered += 1;
        disk.crash('process');
      }
    }
    t.ok(covered > 20, `${covered} marks reach further than the log did`);
  },
);

t.test(
  'a machine crash in the first position write after a restart keeps the newest slot, whichever it is, and the storage reopens',
  async (t) => {
    const seen = new Set<string>();
    for (let seed = 1; seed <= 24; seed += 1) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(seed) });
      const first = await openStorage(clock, disk);
      await writeBatch(clock, first, { hardState: hard(3, 2, 0), entries: run(1, 5, 3) });
      // Write one more slot, so that the other slot is the newest.
      if (seed % 2 === 0) await writeBatch(clock, first, { hardState: hard(4, 2, 0) });
      await runClock(clock, first.close());
      const expectedHardState = { term: seed % 2 === 0 ? 4 : 3, vote: 2 };

      const second = await openStorage(clock, disk);
      for (let index = 6; index <= 9; index += 1)
        await writeBatch(clock, second, { entries: run(index, index, 3) });
      disk.crash('machine');
      const damaged = seed % 4 < 2;
      if (damaged) disk.lose(HEAD);

      const slots = (): readonly Uint8Array[] =>
        (disk.copy() as { readonly slots: readonly Uint8Array[] }).slots;
      const before = slots();
      const [a, b] = before.map((bytes) => decodePosition(bytes)?.slotSequence ?? 0) as [
        number,
        number,
      ];
      const newest = a > b ? 0 : 1;

      disk.dieInNextSlot();
      void disk.open(OPTIONS);
      while (await clock.step());

      const after = slots();
      const what = `seed ${seed}: slot ${newest} is the newest${damaged ? ', and the database is damaged' : ''}`;
      t.same(after[newest], before[newest], what);
      t.notSame(after[1 - newest], before[1 - newest], 'the other one is torn');

      const again = await openStorage(clock, disk);
      t.match(again.recovered.hardState, expectedHardState, what);
      if (damaged)
        t.ok(
          (again.recovered.hardState.repair?.index ?? 0) >= 9,
          `${what}: the mark covers all that was acknowledged`,
        );
      else t.match(again.recovered, { lastIndex: 9, damage: null }, what);
      seen.add(`${newest} ${damaged}`);
      disk.crash();
    }

    t.equal(
      seen.size,
      4,
      'each slot was the newest, with an intact database and with a damaged one',
    );
  },
);

t.test('an unreadable note counts as lost, and is not needed after a clean close', async (t) => {
  const clock = new ManualClock();
  const disk = new SimDisk({ clock, random: seeded(1) });
  await writeAndCrash(clock, disk, 20, 'process');
  const current = disk.copy();

  disk.spoilSlot('note');
  const again = await openStorage(clock, disk);
  t.match(again.recovered, { lastIndex: 20, damage: null });
  disk.crash('process');

  disk.restore(current);
  disk.spoilSlot('note');
  disk.lose(HEAD);
  const lost = await openStorage(clock, disk);
  t.ok((lost.recovered.hardState.repair?.index ?? 0) > 20);
  disk.crash('process');

  disk.restore(current);
  const clean = await openStorage(clock, disk);
  await writeBatch(clock, clean, { entries: run(21, 21, 3) });
  await runClock(clock, clean.close());
  disk.spoilSlot('note');
  disk.lose(HEAD);
  await expectRepairMark(t, clock, disk, 'closed, then damaged', {
    term: 3,
    vote: 2,
    until: [21, 3],
  });
});

t.test(
  'a term, a vote and the first entry of a term are written to a slot before they are acknowledged; otherwise every 64th batch is',
  async (t) => {
    const clock = new ManualClock();
    const disk = new SimDisk({ clock, random: seeded(1) });
    const storage = await openStorage(clock, disk);
    const slots = (): unknown => (disk.copy() as { readonly slots: unknown }).slots;
    const writesSlot = async (what: Parameters<typeof batch>[0]): Promise<boolean> => {
      const before = slots();
      await writeBatch(clock, storage, what);
      return !isDeepStrictEqual(before, slots());
    };

    t.equal(await writesSlot({ hardState: hard(1, 0, 0) }), true, 'a term');
    t.equal(await writesSlot({ hardState: hard(1, 3, 0) }), true, 'a vote');
    t.equal(await writesSlot({ entries: run(1, 1, 1) }), true, 'the first entry of a term');
    t.equal(await writesSlot({ entries: run(2, 2, 1) }), false);
    t.equal(await writesSlot({ hardState: hard(1, 3, 2) }), false, 'a commit index needs no slot');

    let written = 0;
    for (let index = 3; index < 3 + 640; index += 1)
      if (await writesSlot({ entries: run(index, index, 1) })) written += 1;
    t.ok(written >= 9 && written <= 11, `${written} slots in 640 batches`);

    t.equal(
      await writesSlot({ entries: run(643, 900, 1) }),
      true,
      'more entries than a slot covers',
    );
    await runClock(clock, storage.close());
  },
);

t.test(
  'a crash during the repair of a directory leaves either the evidence of the damage or the mark',
  async (t) => {
    const outcomes = new Set<number>();
    for (let seed = 1; seed <= 60; seed += 1) {
      const clock = new ManualClock();
      const disk = new SimDisk({ clock, random: seeded(seed) });
      const storage = await openStorage(clock, disk);
      await writeBatch(clock, storage, {
        hardState: hard(3, 2, 0),
        entries: run(1, 30, 1),
        state: [put('k', 'v')],
        applied: meta(9, 1),
      });
      await runClock(clock, storage.close());

      if (seed % 2 === 0) disk.lose(HEAD);
      else disk.lose(LOG);
      // Opening begins the repair, and the crash comes a few steps into it.
      void disk.open(OPTIONS).catch(() => undefined);
      for (let steps = seed % 4; steps > 0; steps -= 1) await clock.step();
      disk.crash();

      const again = await openStorage(clock, disk);
      const { repair } = again.recovered.hardState;
      if (repair != null)
        t.match(
          [repair, again.recovered.hardState],
          [
            { index: 30, term: 1 },
            { term: 3, vote: 2 },
          ],
        );
      else t.equal(again.recovered.lastIndex, 30);
      outcomes.add(again.recovered.lastIndex);
      disk.crash();
    }
    t.ok(outcomes.size > 3, 'the seeds have cut the log at different places');
  },
);
