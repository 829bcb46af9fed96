/**
 * Failures that are specific to LevelDB and the file system.
 *
 * A data directory has the database in `db`, and the file `position`, which records how far the
 * database must reach. The marker `creating` exists during the first boot, and the marker `damaged`
 * until a damaged database has been replaced. A *repair mark* is the index and term up to which
 * lost entries may have been acknowledged.
 *
 * The builders are `hard(term, vote, commit)` for a hard state, `run(first, last, term)` for
 * entries, and `meta(index, term)` for a position in the log. A *specimen* is a closed directory
 * with every kind of LevelDB file. Its term is 6, and its last entry is from term 5.
 */

import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import {
  cpSync,
  existsSync,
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
import { crc32 } from 'node:zlib';
import { Level } from 'level';
import { serverId } from '../../../raft/ids.ts';
import { openLevelStorage } from '../../../storage/level-storage.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import {
  FOOTER_BYTES,
  flip,
  flipOnce,
  footerMeaning,
  makeSpecimen,
  readEverything,
  SPECIMEN_BASE,
} from '../../support/storage/bit-rot.ts';
import {
  batch,
  chunksOf,
  entry,
  hard,
  meta,
  OPTIONS,
  put,
  readAll,
  run,
  seeded,
  show,
  writeRequest,
} from '../../support/storage/builders.ts';

const seed = Number(process.env['SEED'] ?? Date.now() % 1_000_000);
const flips = Number(process.env['FLIPS'] ?? 60);
// tap's default of 30 s per file is too short for a busy machine.
t.setTimeout(120_000 + flips * 300);

function temporaryFolder(t: Test): string {
  const path = mkdtempSync(join(tmpdir(), 'quorate-level-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

const open = (directory: string, more = {}) => openLevelStorage({ ...OPTIONS, directory, ...more });

async function createFilled(directory: string, to = 5): Promise<void> {
  const storage = await open(directory);
  await storage.write(
    batch({
      hardState: hard(1, 0, 0),
      entries: run(1, to, 1),
      state: [put('k', 'v')],
      applied: meta(2, 1),
    }),
  );
  await storage.close();
}

t.test('a directory in use is refused, and its owner is not disturbed', async (t) => {
  const directory = join(temporaryFolder(t), 'deep', 'er');
  const owner = await open(directory);
  await owner.write(batch({ hardState: hard(1, 0, 0), entries: run(1, 3, 1) }));

  await t.rejects(open(directory), { code: 'storageLocked', message: /in use by another process/ });
  await owner.write(batch({ entries: run(4, 4, 1) }));
  await owner.close();

  const next = await open(directory);
  t.equal(next.recovered.lastIndex, 4);
  await next.close();
});

t.test('foreign directories are refused and left untouched', async (t) => {
  const path = temporaryFolder(t);
  const foreign = join(path, 'foreign');
  mkdirSync(foreign);
  writeFileSync(join(foreign, 'thesis.txt'), 'four years of work');
  await t.rejects(open(foreign), {
    code: 'storageOpenFailed',
    message: /not empty and is not a data directory.*thesis\.txt/,
  });
  t.same(readdirSync(foreign), ['thesis.txt']);

  const level = join(path, 'level');
  const other = new Level(level);
  await other.put('a', 'b');
  await other.close();
  await t.rejects(open(level), { code: 'storageOpenFailed', message: /another program's LevelDB/ });
  const again = new Level(level);
  t.equal(await again.get('a'), 'b');
  await again.close();

  writeFileSync(join(path, 'file'), '');
  await t.rejects(open(join(path, 'file')), { code: 'storageOpenFailed' });

  const mounted = join(path, 'mounted');
  mkdirSync(join(mounted, 'lost+found'), { recursive: true });
  await (await open(mounted)).close();
});

t.test('swapped, renamed and half-copied directories are refused, with the reason', async (t) => {
  const path = temporaryFolder(t);
  const [a, b] = [join(path, 'a'), join(path, 'b')];
  await createFilled(a);
  const other = await open(b, { serverId: serverId(2), randomIncarnation: () => 'incarnation-2' });
  await other.close();
  await t.rejects(open(b), {
    code: 'identityMismatch',
    message: /belongs to server 2.*started as server 1/,
  });

  // The same server's database beside the position file of another directory.
  const twin = join(path, 'twin');
  await (await open(twin, { randomIncarnation: () => 'incarnation-3' })).close();
  renameSync(join(twin, 'db'), join(twin, 'kept'));
  cpSync(join(a, 'db'), join(twin, 'db'), { recursive: true });
  await t.rejects(open(twin), {
    code: 'identityMismatch',
    message: /come from different directories/,
  });

  const half = join(path, 'half');
  cpSync(a, half, { recursive: true });
  rmSync(join(half, 'position'));
  await t.rejects(open(half), {
    code: 'storageDamaged',
    message: /no position file\. It cannot be repaired: .*--rejoin.*--salvage-to/,
  });

  // With only the position file, the storage opens empty, and is marked for repair.
  cpSync(join(a, 'position'), join(half, 'position'));
  rmSync(join(half, 'db'), { recursive: true });
  for (const [what, prepare] of [
    [/no database folder/, () => undefined],
    [/CURRENT is missing/, () => mkdirSync(join(half, 'db'))],
  ] as const) {
    rmSync(join(half, 'db'), { recursive: true, force: true });
    prepare();
    const empty = await open(half);
    t.match(empty.recovered, {
      damage: what,
      lastIndex: 0,
      hardState: { term: 1, repair: { index: 5, term: 1 } },
      identity: { incarnation: 'incarnation-1' },
    });
    await empty.close();
  }
});

t.test('an unknown format version is refused before LevelDB is opened', async (t) => {
  const directory = join(temporaryFolder(t), 'd');
  await createFilled(directory);

  // Change the version in the header. Its length is at byte 8, its JSON begins at byte 12, and its
  // checksum follows.
  const file = readFileSync(join(directory, 'position'));
  const at = file.indexOf('"formatVersion":');
  file.write('"formatVersion":9', at);
  const length = file.readUInt32BE(8);
  file.writeUInt32BE(crc32(file.subarray(0, 12 + length)), 12 + length);
  writeFileSync(join(directory, 'position'), file);
  rmSync(join(directory, 'db', 'CURRENT'));

  await t.rejects(open(directory), {
    code: 'formatVersion',
    message: /format version 9; this version of Quorate reads 7/,
  });

  // In that format the position file had no note.
  writeFileSync(join(directory, 'position'), file.subarray(0, 3 * 4096));
  await t.rejects(open(directory), { code: 'formatVersion' });
});

t.test('an interrupted first boot is repeated', async (t) => {
  const path = temporaryFolder(t);
  const whole = join(path, 'whole');
  await (await open(whole)).close();

  // Every state between the marker and its removal: nothing, part of a database, all of it.
  const interruptions: Record<string, (directory: string) => void> = {
    'only the marker': () => undefined,
    'an empty database folder': (directory) => mkdirSync(join(directory, 'db')),
    'a database that does not open': (directory) => {
      cpSync(join(whole, 'db'), join(directory, 'db'), { recursive: true });
      writeFileSync(join(directory, 'db', 'CURRENT'), 'MANIFEST-nonsense');
    },
    'all but the end': (directory) => cpSync(whole, directory, { recursive: true }),
    'half a position file': (directory) => writeFileSync(join(directory, 'position'), 'QUOR'),
  };

  for (const [what, interrupt] of Object.entries(interruptions)) {
    const directory = join(path, what.replaceAll(' ', '-'));
    mkdirSync(directory);
    interrupt(directory);
    writeFileSync(join(directory, 'creating'), '');

    let storage = await open(directory, { randomIncarnation: () => what });
    t.same([storage.recovered.lastIndex, storage.recovered.identity.incarnation], [0, what], what);
    t.notOk(existsSync(join(directory, 'creating')));

    await storage.write(batch({ hardState: hard(1, 0, 0), entries: run(1, 2, 1) }));
    await storage.close();
    storage = await open(directory);
    t.same([storage.recovered.lastIndex, storage.recovered.identity.incarnation], [2, what]);
    t.same(show(await readAll(storage)).length, 2, 'nothing remains of the interrupted boot');
    await storage.close();
  }

  const full = join(path, 'full');
  await createFilled(full);
  writeFileSync(join(full, 'creating'), '');
  await t.rejects(
    open(full),
    { code: 'storageDamaged', message: /holds later writes/ },
    'a marker never causes data loss',
  );

  rmSync(join(full, 'creating'));
  await (await open(full)).close();
});

// This is trap A9 of docs/internals/raft-traps.md.
t.test('every write is one synced batch, and an empty write does no I/O', async (t) => {
  let synced = 0;
  const directory = join(temporaryFolder(t), 'd');
  const storage = await open(directory, {
    onSynced: () => {
      synced += 1;
    },
  });
  t.equal(synced, 1, 'first boot: identity and head');

  const expectSyncs = async (what: string, expected: number, work: () => Promise<unknown>) => {
    const before = synced;
    await work();
    t.equal(synced - before, expected, what);
  };

  await expectSyncs('entries and hard state, in many writes', 1, () =>
    storage.write(
      batch({
        writes: Array.from({ length: 20 }, (_, i) =>
          writeRequest({ hardState: hard(1, 0, i), entries: [entry(i + 1, 1)] }),
        ),
        state: [put('a', '1')],
        applied: meta(3, 1),
        compact: meta(2, 1),
      }),
    ),
  );

  await expectSyncs('only a vote', 1, () => storage.write(batch({ hardState: hard(2, 3, 0) })));
  await expectSyncs('only state', 1, () =>
    storage.write(batch({ state: [put('a', '2')], applied: meta(4, 1) })),
  );

  await expectSyncs('nothing', 0, () => storage.write(batch({})));
  await expectSyncs('the same hard state again', 0, () =>
    storage.write(batch({ hardState: hard(2, 3, 0) })),
  );
  await expectSyncs('reads', 0, async () => {
    await readAll(storage, 3);
    storage.getState('a');
    await chunksOf(await storage.openSnapshot());
  });

  const chunks = await chunksOf(await storage.openSnapshot());
  const stage = await storage.stageSnapshot(meta(4, 1)).catch(() => null);
  t.equal(stage, null, 'a snapshot at the current index is refused');
  t.equal(chunks.length, 3);
  await expectSyncs('closing', 0, () => storage.close());
});

t.test('a database restored from an old copy is marked for repair', async (t) => {
  const path = temporaryFolder(t);
  const directory = join(path, 'd');
  await createFilled(directory);
  cpSync(join(directory, 'db'), join(path, 'old'), { recursive: true });
  const storage = await open(directory);
  for (let index = 6; index < 9; index += 1)
    await storage.write(batch({ entries: [entry(index, 1)] }));
  await storage.close();

  rmSync(join(directory, 'db'), { recursive: true });
  cpSync(join(path, 'old'), join(directory, 'db'), { recursive: true });

  const reopened = await open(directory);
  t.match(reopened.recovered, {
    damage: /last log entry 5\), older than.*led to log entry 8/s,
    lastIndex: 5,
    hardState: { term: 1, repair: { index: 8, term: 1 } },
  });
  t.same((await readAll(reopened)).length, 5);
  await reopened.close();
});

t.test(
  'a write-ahead file truncated after a clean stop is marked for repair, as is one with a damaged batch',
  async (t) => {
    const path = temporaryFolder(t);
    const directory = join(path, 'd');
    const specimen = await makeSpecimen(directory);
    const log = readdirSync(join(directory, 'db')).find((name) => name.endsWith('.log')) as string;

    for (const [what, cut] of [
      ['cut by a byte', -1],
      ['cut in half', -600],
      ['empty', 0],
    ] as const) {
      const copy = join(path, what.replaceAll(' ', '-'));
      cpSync(directory, copy, { recursive: true });
      const file = join(copy, 'db', log);
      writeFileSync(file, readFileSync(file).subarray(0, cut));

      for (const time of ['', ', at the second try']) {
        const reopened = await open(copy);
        t.match(
          reopened.recovered,
          {
            damage: /older than what the position file records/,
            hardState: { term: 6, repair: { term: 5 } },
          },
          `${what}${time}`,
        );
        await reopened.close();
      }
    }

    // Flip a bit in an early batch. A sole voter has nobody to repair it, so it refuses to open.
    const dropped = join(path, 'dropped');
    cpSync(directory, dropped, { recursive: true });
    flip(join(dropped, 'db', log), 60, 3);
    const alone = { bootstrap: { ...OPTIONS.bootstrap, voters: [serverId(1)] } };
    await t.rejects(open(dropped, alone), {
      code: 'storageDamaged',
      message: /write-ahead file .* in a batch that was synced.*alone in its cluster/,
    });
    t.notOk(existsSync(join(dropped, 'db.damaged')));
    await t.rejects(
      open(dropped, alone),
      { code: 'storageDamaged', message: /write-ahead file/ },
      'on the second try too',
    );

    // With other voters, the database is moved aside, and an empty database takes its place.
    const before = readdirSync(join(dropped, 'db'));
    let rebuilt = await open(dropped);
    const last = specimen.entries.length + SPECIMEN_BASE;
    t.match(rebuilt.recovered, {
      damage: /write-ahead file .* in a batch that was synced/,
      lastIndex: 0,
      hardState: { term: 6, repair: { index: last, term: 5 } },
    });
    t.same(
      readdirSync(join(dropped, 'db.damaged')).filter((name) => before.includes(name)).length > 3,
      true,
      'the damaged database is kept',
    );
    t.notOk(existsSync(join(dropped, 'damaged')) || existsSync(join(dropped, 'db.lock')));
    await rebuilt.close();

    // The mark survives a restart. A hard state without a mark ends the repair.
    rebuilt = await open(dropped);
    t.match(rebuilt.recovered.hardState.repair, { index: last, term: 5 });
    await rebuilt.write(batch({ hardState: hard(7, 0, 0) }));
    await rebuilt.close();

    await (await open(dropped)).close();
    t.same(
      readdirSync(dropped).sort(),
      ['db', 'position'],
      'the damaged database is deleted after the repair',
    );

    // Crash between the steps: writing the marker, moving the database aside, and creating the new
    // one.
    const steps: Record<string, (copy: string) => void> = {
      'marked only': () => undefined,
      'put away': (copy) => renameSync(join(copy, 'db'), join(copy, 'db.damaged')),
      'half a new one': (copy) => {
        renameSync(join(copy, 'db'), join(copy, 'db.damaged'));
        mkdirSync(join(copy, 'db'));
        mkdirSync(join(copy, 'db.lock'));
      },
    };

    for (const [what, step] of Object.entries(steps)) {
      const copy = join(path, what.replaceAll(' ', '-'));
      cpSync(directory, copy, { recursive: true });
      writeFileSync(join(copy, 'damaged'), 'LevelDB said so');
      step(copy);

      const storage = await open(copy);
      t.match(
        storage.recovered,
        {
          damage: /LevelDB said so/,
          lastIndex: 0,
          hardState: { term: 6, repair: { index: last } },
        },
        what,
      );
      await storage.close();
      t.same(readdirSync(copy).sort(), ['db', 'db.damaged', 'position'], what);
    }

    t.equal(await readEverything(specimen, directory), 'exact', 'the original is intact');
  },
);

t.test('a database that another process has open is never moved aside', async (t) => {
  const directory = join(temporaryFolder(t), 'd');
  await createFilled(directory);
  const owner = spawn(process.execPath, [
    '--input-type=module',
    '-e',
    `import { openLevelStorage } from ${JSON.stringify(new URL('../../../storage/level-storage.ts', import.meta.url).href)};
     const storage = await openLevelStorage({ ...${JSON.stringify(OPTIONS)}, randomIncarnation: () => '', directory: ${JSON.stringify(directory)} });
     process.stdin.on('data', () => storage.close().then(() => process.exit(0)));
     console.log('open');`,
  ]);
  t.teardown(() => owner.kill('SIGKILL'));
  await once(owner.stdout, 'data');

  writeFileSync(join(directory, 'damaged'), 'somebody said so');
  await t.rejects(open(directory), { code: 'storageLocked' });
  t.same(
    [existsSync(join(directory, 'db.damaged')), existsSync(join(directory, 'db.lock'))],
    [false, false],
  );

  owner.stdin.write('close');
  await once(owner, 'exit');
  const storage = await open(directory);
  t.match(storage.recovered.damage, /somebody said so/);
  await storage.close();
});

const NEEDS_MOUNTS = {
  skip: spawnSync('unshare', ['-m', 'true']).status !== 0 && 'no mount namespace can be made here',
};

/** Runs a script whose working directory is a private disk of 4 MiB. Returns the JSON that it prints. */
function runOnSmallDisk(t: Test, script: string): unknown {
  const prelude = `
    import { closeSync, openSync, rmSync, writeSync } from 'node:fs';
    import { openLevelStorage } from '${import.meta.resolve('../../../storage/level-storage.ts')}';
    import { batch, entry, hard, OPTIONS, readAll } from '${import.meta.resolve('../../support/storage/builders.ts')}';
    function fillDisk() {
      const fd = openSync('filler', 'w');
      try { for (;;) writeSync(fd, new Uint8Array(4096)); } catch {}
      closeSync(fd);
    }
    const freeDisk = () => rmSync('filler');`;
  const shell =
    'mount -t tmpfs -o size=4m tmpfs "$1" && cd "$1" && exec "$2" --input-type=module -e "$3"';
  const args = ['-m', 'sh', '-c', shell, 'sh', temporaryFolder(t), process.execPath];
  return JSON.parse(execFileSync('unshare', [...args, prelude + script], { encoding: 'utf8' }));
}

t.test('a full disk is not taken for damage, whatever the path says', NEEDS_MOUNTS, async (t) => {
  const paths = ['plain', 'current', 'corrupt', 'missing files', 'it does not exist'];
  // The disk has room for a new, empty database, but not for the table that the old one must write.
  const script = `
    import { randomBytes } from 'node:crypto';
    import { statSync, truncateSync } from 'node:fs';
    const seen = [];
    for (const directory of ${JSON.stringify(paths)}) {
      const open = () => openLevelStorage({ ...OPTIONS, directory });
      let storage = await open();
      await storage.write(batch({ hardState: hard(1, 0, 0), entries: [entry(1, 1, randomBytes(200_000))] }));
      await storage.close();

      fillDisk();
      truncateSync('filler', statSync('filler').size - 100_000);
      const code = await open().then((opened) => opened.close(), (error) => error.code);
      freeDisk();
      storage = await open();
      const { lastIndex, damage } = storage.recovered;
      seen.push({ directory, code, lastIndex, damage });
      await storage.close();
    }
    console.log(JSON.stringify(seen));`;

  t.same(
    runOnSmallDisk(t, script),
    paths.map((directory) => ({
      directory,
      code: 'storageOpenFailed',
      lastIndex: 1,
      damage: null,
    })),
  );
});

t.test(
  'on a really full disk the first failed write is final, and all acknowledged writes are there after a restart with free space',
  NEEDS_MOUNTS,
  async (t) => {
    // The script writes ten entries, fills the disk, and writes until the `first` error. Then it
    // frees the space, tries a `second` write, and reopens.
    const script = `
    const open = () => openLevelStorage({ ...OPTIONS, directory: 'd' });
    let storage = await open();
    const write = (index) => storage.write(batch({ ...(index === 1 ? { hardState: hard(1, 0, 0) } : {}), entries: [entry(index, 1, new Uint8Array(20000))] }));
    let acknowledged = 0;
    for (; acknowledged < 10; acknowledged += 1) await write(acknowledged + 1);
    fillDisk();
    let first = null;
    while (first === null) await write(acknowledged + 1).then(() => { acknowledged += 1; }, (error) => { first = error; });
    freeDisk();
    const second = await write(acknowledged + 1).catch((error) => error.code);
    await storage.close();
    storage = await open();
    const { lastIndex, damage } = storage.recovered;
    console.log(JSON.stringify({ first: first.code, text: first.message, second, acknowledged, lastIndex, damage, read: (await readAll(storage)).length }));
    await storage.close();`;

    const seen = runOnSmallDisk(t, script) as {
      acknowledged: number;
      lastIndex: number;
      read: number;
    };
    t.match(seen, {
      first: 'storageWriteFailed',
      text: /No space left|ENOSPC|took \d+ of/,
      second: 'storageWriteFailed',
      damage: null,
    });
    t.ok(
      seen.acknowledged >= 10 &&
        (seen.lastIndex === seen.acknowledged || seen.lastIndex === seen.acknowledged + 1),
      JSON.stringify(seen),
    );
    t.equal(seen.read, seen.lastIndex);
  },
);

t.test('one flipped bit anywhere never gives a silent wrong answer', async (t) => {
  const path = temporaryFolder(t);
  t.setTimeout(60_000 + flips * 300);
  t.comment(`SEED=${seed} FLIPS=${flips}`);
  const random = seeded(seed);
  const specimen = await makeSpecimen(join(path, 'specimen'));

  let repaired = 0;
  let rejected = 0;
  // By chance, most flips can hit the position file, where few need a repair. Then the test goes on.
  const needsMore = (round: number) => repaired <= flips / 2 && round < 10 * flips;
  let round = 0;
  for (; round < flips || needsMore(round); round += 1) {
    const verdict = await flipOnce(specimen, join(path, 'copy'), random);
    if (verdict.outcome === 'silent') t.fail(`SEED=${seed}, flip ${round}: ${verdict.what}`);
    if (verdict.outcome === 'repaired') repaired += 1;
    else if (verdict.outcome === 'rejected') {
      rejected += 1;
      t.equal(
        verdict.file,
        'position',
        `only the server's identity and its latest term and vote cannot be repaired: ${verdict.what}`,
      );
    } else
      t.match(
        verdict.file,
        /^(position|padding)$/,
        `only a bit in the position file, or one that is never read, may be harmless: ${verdict.what}`,
      );
  }

  t.ok(
    repaired > flips / 2,
    `of ${round}: ${repaired} to be repaired by the others, ${rejected} refused, the rest harmless`,
  );
});

t.test(
  "every flipped bit in a table's footer is detected, except in the padding, where it is harmless",
  async (t) => {
    const path = temporaryFolder(t);
    const specimen = await makeSpecimen(join(path, 'specimen'));
    const name = readdirSync(join(specimen.directory, 'db')).find((file) =>
      file.endsWith('.ldb'),
    ) as string;
    const table = join(specimen.directory, 'db', name);
    const size = readFileSync(table).length;
    const originalMeaning = footerMeaning(table);

    // `footerMeaning` is the footer without its padding. `exact` means that all data was read
    // intact.
    const seen = { exact: 0, repaired: 0 };
    for (let i = size - FOOTER_BYTES; i < size; i += 1) {
      const copy = join(path, 'copy');
      rmSync(copy, { recursive: true, force: true });
      cpSync(specimen.directory, copy, { recursive: true });
      flip(join(copy, 'db', name), i, i % 8);

      const expected =
        footerMeaning(join(copy, 'db', name)) === originalMeaning ? 'exact' : 'repaired';
      const outcome = await readEverything(specimen, copy);
      if (outcome !== expected)
        t.fail(`bit ${i % 8} of byte ${i} of ${size}: ${outcome}, not ${expected}`);
      seen[expected] += 1;
    }
    t.ok(seen.exact >= 20 && seen.repaired >= 12, JSON.stringify(seen));
  },
);

t.test(
  'many large entries can be recovered as a tail, scanned (64 MB) and read in pieces',
  async (t) => {
    const directory = join(temporaryFolder(t), 'd');
    let storage = await open(directory);
    const data = new Uint8Array(64 << 10).fill(7);
    for (let block = 0; block < 16; block += 1) {
      await storage.write(
        batch({
          ...(block === 0 ? { hardState: hard(1, 0, 0) } : {}),
          entries: Array.from({ length: 64 }, (_, i) => entry(block * 64 + i + 1, 1, data)),
        }),
      );
    }
    await storage.close();

    const startedAt = performance.now();
    storage = await open(directory, { maxTailBytes: 1 << 20 });
    t.comment(`opening a log of 64 MiB took ${Math.round(performance.now() - startedAt)} ms`);
    // The tail of 1 MiB holds 16 entries of 64 KiB.
    t.equal(storage.recovered.tail.length, 16);
    t.equal(storage.recovered.lastIndex, 1024);
    t.equal((await readAll(storage, 1000)).length, 25);
    await storage.close();
  },
);
