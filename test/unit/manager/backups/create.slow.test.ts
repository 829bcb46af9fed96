/** A backup contains everything acknowledged before it was made. An incomplete file is rejected. */
import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { mkdtemp, readdir, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { UNKNOWN_CLUSTER } from '../../../../raft/membership.ts';
import { streamBackup } from '../../../../src/client/transport/http-call.ts';
import { ChecksumVerifier } from '../../../../src/manager/backups/checksum.ts';
import {
  createBackup,
  MIN_BYTES_PER_PERIOD,
  PROGRESS_PERIOD_MS,
} from '../../../../src/manager/backups/create.ts';
import { openBackup, packBackup, saveBackup } from '../../../../src/manager/backups/file.ts';
import { BACKUP_FORMAT, type BackupHeader } from '../../../../src/manager/backups/header.ts';
import { scheduleBackups } from '../../../../src/manager/backups/schedule.ts';
import type { Replica } from '../../../../src/manager/replica/replica.ts';
import { ChunkReader } from '../../../../storage/snapshots.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { InProcessCluster, tasks } from '../../../support/manager/in-process-cluster.ts';
import { memoryLogger } from '../../../support/manager/process-helpers.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { waitUntil } from '../../../support/wait.ts';

const HEADER: BackupHeader = {
  format: BACKUP_FORMAT,
  clusterVersion: 1,
  clusterId: 'c',
  timeline: '1.a',
  createdAt: 5,
  createdBy: 'm1',
  version: '1.2.3',
  recordVersion: 1,
  meta: { index: 7, term: 2, configuration: UNKNOWN_CLUSTER } as never,
  tasks: { pending: 1, assigned: 0, running: 0, succeeded: 2, failed: 0, cancelled: 0 },
  tls: false,
  cas: null,
};

async function* streamOf<T>(items: readonly T[]): AsyncGenerator<T> {
  yield* items;
}

async function collect<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = [];
  for await (const item of items) found.push(item);
  return found;
}

async function createDirectory(t: Test): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'quorate-backup-'));
  t.teardown(() => rm(directory, { recursive: true, force: true }));
  return directory;
}

t.test('a backup file round-trips, and is valid gzip', async (t) => {
  const file = join(await createDirectory(t), 'b');
  const chunks = [
    Buffer.from('one'),
    Buffer.alloc(700_000, 'x'),
    Buffer.alloc(0),
    Buffer.from('\n'),
  ];

  const size = await saveBackup(file, packBackup(HEADER, streamOf(chunks)));
  t.equal(size, statSync(file).size);
  t.equal(statSync(file).mode & 0o777, 0o600, 'only its owner can read it');

  const backup = await openBackup(file);
  t.same(backup.header, HEADER);
  t.same(await collect(backup.chunks()), chunks);
  t.same(await collect(backup.chunks()), chunks, 'it can be read repeatedly');

  const text = gunzipSync(readFileSync(file)).toString('latin1');
  t.ok(text.startsWith(`${JSON.stringify(HEADER)}\n`));
  t.match(text, /sha256 [0-9a-f]{64}\n$/);
});

t.test('a backup file that is truncated or has a flipped bit is rejected', async (t) => {
  const directory = await createDirectory(t);
  const file = join(directory, 'b');
  await saveBackup(file, packBackup(HEADER, streamOf([Buffer.from('a chunk')])));
  const whole = readFileSync(file);

  const isValid = (bytes: Uint8Array): boolean => {
    const check = new ChecksumVerifier();
    // In chunks, as if read from disk.
    for (let offset = 0; offset < bytes.length; offset += 100)
      check.add(bytes.subarray(offset, offset + 100));
    return check.isValid();
  };
  t.ok(isValid(whole));

  const missed: string[] = [];
  for (let length = 0; length < whole.length; length += 1)
    if (isValid(whole.subarray(0, length))) missed.push(`cut at ${length}`);
  for (let bit = 0; bit < whole.length * 8; bit += 1) {
    const bytes = Buffer.from(whole);
    bytes[bit >> 3] = (bytes[bit >> 3] as number) ^ (1 << (bit & 7));
    if (isValid(bytes)) missed.push(`bit ${bit}`);
  }
  t.same(missed, []);

  for (const bytes of [whole.subarray(0, -1), Buffer.alloc(0), Buffer.from('no backup')]) {
    writeFileSync(file, bytes);
    await t.rejects(openBackup(file), { code: 'backupDamaged' });
  }

  await saveBackup(file, packBackup({ ...HEADER, format: BACKUP_FORMAT + 1 }, streamOf([])));
  await t.rejects(openBackup(file), { code: 'backupFormat', message: /1\.2\.3/ });
});

t.test('an incomplete backup leaves no file, and the previous file is kept', async (t) => {
  const directory = await createDirectory(t);
  const file = join(directory, 'b');
  await saveBackup(file, packBackup(HEADER, streamOf([])));
  const before = readFileSync(file);

  async function* broken(): AsyncGenerator<Uint8Array> {
    yield Buffer.from('something');
    throw new Error('the link broke');
  }

  await t.rejects(saveBackup(file, packBackup(HEADER, broken())), { message: 'the link broke' });
  await t.rejects(saveBackup(file, streamOf([before.subarray(0, 50)])), { code: 'backupDamaged' });

  t.same(await readdir(directory), ['b']);
  t.same(readFileSync(file), before);
});

t.test(
  'the database snapshot is closed at its timeout, even if the reader has stalled',
  async (t) => {
    const closed: string[] = [];
    const clock = new ManualClock();
    /** An endless snapshot. `closed` records the end of its chunks, and of the snapshot itself. */
    const createSnapshot = (name: string) => ({
      meta: HEADER.meta,
      get: () => undefined,
      scan: () => streamOf([]),
      async *chunks() {
        try {
          for (;;) yield randomBytes(60_000);
        } finally {
          closed.push(`${name}: chunks`);
        }
      },
      close: async () => void closed.push(name),
    });
    const createTestBackup = async (name: string): Promise<AsyncIterator<Uint8Array>> => {
      const replica = {
        config: { clusterId: 'c', name: 'm1' },
        read: async () => {},
        flush: async () => {},
        storagePort: { openSnapshot: async () => createSnapshot(name) },
      };
      const backup = await createBackup({
        replica: replica as unknown as Replica,
        clock,
        version: '1',
      });
      return backup[Symbol.asyncIterator]();
    };

    // A reader that gives up closes the snapshot at once.
    const abandoned = await createTestBackup('abandoned');
    await abandoned.next();
    await abandoned.return?.();
    await waitUntil('both are closed', () => closed.length === 2);
    t.same(closed.splice(0), ['abandoned: chunks', 'abandoned']);

    // Readers that take nothing, or too little, lose their snapshots after one period.
    await createTestBackup('unread');
    const slow = await createTestBackup('slow');
    await slow.next();
    await clock.advance(PROGRESS_PERIOD_MS - 1);
    t.same(closed, []);

    await clock.advance(1);
    await t.rejects(
      async () => {
        while ((await slow.next()).done !== true);
      },
      { code: 'overloaded', message: /10 minutes/ },
    );
    t.ok(closed.includes('unread') && closed.includes('slow'), closed.join());

    const large = await createTestBackup('large');
    for (let bytes = 0; bytes < 1.1 * MIN_BYTES_PER_PERIOD;)
      bytes += (await large.next()).value.length;
    await clock.advance(PROGRESS_PERIOD_MS);
    await large.next();
    t.notOk(closed.includes('large'), 'a backup that makes progress may take longer');
    await large.return?.();
  },
);

t.test('a backup from any manager contains everything acknowledged before it', async (t) => {
  const cluster = await InProcessCluster.open(t, 3);
  const directory = await createDirectory(t);
  await cluster.submit(await cluster.leads(), tasks('t', 300, 'x'.repeat(1000)));

  for (const id of [cluster.leader as number, cluster.follower]) {
    const response = await streamBackup(cluster.addressOf(id), 60_000);
    if (response.kind !== 'ok') throw new Error(JSON.stringify(response));
    const file = join(directory, `b${id}`);
    await saveBackup(file, response.bytes);

    const { header, chunks } = await openBackup(file);
    t.match(header, {
      clusterId: cluster.at(id).config.clusterId,
      createdBy: `m${id}`,
      tasks: { pending: 300 },
      tls: false,
    });

    const reader = new ChunkReader(header.clusterId, header.meta);
    const keys: string[] = [];
    for await (const chunk of chunks()) for (const [key] of reader.read(chunk)) keys.push(key);
    t.ok(reader.complete, 'the state is complete');
    // `m` is the key of the state's metadata.
    t.ok(keys.includes('m'));
  }

  // A download from a closed port reports why it has failed.
  t.match(await streamBackup('http://127.0.0.1:1', 1000), {
    kind: 'unreachable',
    reason: /ECONNREFUSED/,
  });
  t.notOk(existsSync(join(directory, 'b1.part')));
});

t.test(
  'the leader makes backups on schedule, keeps the newest, and takes existing files into account',
  async (t) => {
    const directory = join(await createDirectory(t), 'shared');
    const clock = new ManualClock();
    const logger = memoryLogger();
    const plan = { everyMs: 3_600_000, keep: 2, directory };
    let fails = false;
    const replica = {
      leadership: null as object | null,
      leader: null,
      state: { access: {} },
      monitor: { listFlags: () => [] },
      config: { clusterId: 'c', name: 'm1' },
      read: async () => {
        if (fails) throw new Error('no majority');
      },
      flush: async () => {},
      storagePort: {
        openSnapshot: async () => ({
          meta: HEADER.meta,
          get: () => undefined,
          scan: () => streamOf([]),
          chunks: () => streamOf([Buffer.from('x')]),
          close: async () => {},
        }),
      },
    };
    const start = () =>
      scheduleBackups(
        { replica: replica as unknown as Replica, clock, version: '1', logger },
        plan,
      );

    const first = start();
    await clock.advance(60_000);
    t.notOk(existsSync(directory), 'a follower makes no backups');

    // The manager becomes the leader, and makes three backups, of which two are kept.
    replica.leadership = {};
    const names: string[] = [];
    const times: number[] = [];
    for (let created = 1; created <= 3; created += 1) {
      const advanceAndCheck = async (): Promise<boolean> => {
        await clock.advance(10_000);
        return first.stats.succeeded === created;
      };
      await waitUntil(`backup ${created}`, advanceAndCheck);
      names.push((await readdir(directory)).sort().at(-1) as string);
      times.push(first.stats.newestAt as number);
    }

    for (const index of [1, 2])
      t.ok(
        (times[index] as number) - (times[index - 1] as number) >= plan.everyMs,
        'no backup is early',
      );
    await waitUntil('the oldest goes', async () => (await readdir(directory)).length === 2);
    t.same((await readdir(directory)).sort(), names.slice(1));
    // A name has the cluster's id and the date, which for a ManualClock begins on this day.
    t.match(names[0], /^c-2023-11-14T\d\d-\d\d-\d\dZ\.backup$/);
    t.same((await openBackup(join(directory, names[2] as string))).header.createdBy, 'm1');
    await first.stop();

    const second = start();
    await waitUntil('it has seen them', () => second.stats.newestAt !== null);
    t.equal(second.stats.succeeded, 0, "a new leader continues the previous leader's schedule");

    // The next backup fails, and is tried again.
    fails = true;
    // Advance in steps, because the next check is scheduled only after disk I/O.
    await waitUntil('a failure', async () => {
      await clock.advance(60_000);
      return second.stats.failed > 0;
    });
    t.match(logger.lines.at(-1), { level: 'error', message: /no majority/ });

    fails = false;
    await waitUntil('it is tried again', async () => {
      await clock.advance(60_000);
      return second.stats.succeeded === 1;
    });
    await second.stop();

    // The clock is set back by a year, so the existing backups seem to come from the future.
    clock.wallOffsetMs -= 365 * 86_400_000;
    const third = start();
    await waitUntil('a backup after the clock was set back', () => third.stats.succeeded === 1);
    await third.stop();
    t.match(
      (await readdir(directory)).sort()[0],
      /^c-2022-/,
      'backups that are dated in the future do not displace it',
    );
  },
);
