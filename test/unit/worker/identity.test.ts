/** The identity that a worker keeps in its data directory: a node id, a key and a lock. */

import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseBootId } from '../../../src/model/ids.js';
import { silentLogger, toLogger } from '../../../src/shared/logger.js';
import { systemRandom } from '../../../src/shared/random.js';
import { openIdentity } from '../../../src/worker/identity.js';
import { Worker } from '../../../src/worker/worker.js';
import { lockFolder } from '../../../system/folder-lock.js';
import t, { type Test } from '../../exact-tap.js';
import { NEEDS_LINUX } from '../../linux.js';
import { ManualClock } from '../../manual-clock.js';

const MANAGERS = ['http://b:1', 'http://a:1'];

function folder(t: Test): string {
  const path = mkdtempSync(join(tmpdir(), 'quorate-identity-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

t.test(
  'each worker process gets its own identity, and finds it again after a restart',
  async (t) => {
    const dataDir = folder(t);
    const open = (name = 'w', managers = MANAGERS) =>
      openIdentity(dataDir, name, managers, systemRandom, silentLogger);

    const first = await open();
    // The order of the managers does not matter. The first identity is in use, so this gets
    // another.
    const second = await open('w', [...MANAGERS].reverse());
    t.same([first.nodeId, second.nodeId], ['w', 'w-2']);
    t.not(first.key, second.key);

    await first.release();
    const again = await open();
    t.match(again, { nodeId: 'w', key: first.key }, 'the first identity is free again');

    again.rename('w-abc');
    const other = await open('v');
    const elsewhere = await open('w', ['http://c:1']);
    t.same([other.nodeId, elsewhere.nodeId], ['v', 'w'], 'another name, another cluster');

    await Promise.all([again, second, other, elsewhere].map((identity) => identity.release()));
    const renamed = await open();
    t.match(renamed, { nodeId: 'w-abc', key: first.key }, 'an assigned name is kept');
    await renamed.release();

    // Each list shares one address with the previous list, which identifies the cluster.
    for (const managers of [['http://b:1', 'http://0:1'], ['http://0:1']]) {
      const moved = await open('w', managers);
      t.equal(moved.key, first.key, 'its managers are replaced one at a time');
      await moved.release();
    }
  },
);

t.test('a worker registers with the boot id', NEEDS_LINUX, async (t) => {
  const identity = await openIdentity(folder(t), 'w', MANAGERS, systemRandom, silentLogger);
  // The incarnation identifies a worker process. Capture it from the worker's first call.
  const incarnation = await new Promise<string>((resolve) => {
    const connection = {
      findLeader: async () => 'http://a:1',
      holdLease: () => {
        throw new Error('no attempt of these tests is exclusive');
      },
      setHeartbeat: () => {},
      call: (_address: string, _route: string, { body }: { body: { incarnation: string } }) =>
        new Promise(() => resolve(body.incarnation)),
    } as never;
    const clock = new ManualClock();
    void new Worker({ managers: MANAGERS, executors: {}, identity, clock, connection }).start();
  });
  await identity.release();

  t.equal(
    parseBootId(incarnation),
    readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').slice(0, 8),
  );
});

t.test('of many contenders for the lock of a killed process, one wins', async (t) => {
  // The lock uses a socket, and this path is longer than the address of a socket may be.
  const path = join(folder(t), 'long'.repeat(40), 'lock');
  const program = `
    const { lockFolder } = await import('${import.meta.resolve('../../../system/folder-lock.js')}');
    await lockFolder('${path}');
    process.kill(process.pid, 'SIGKILL');`;
  t.equal(spawnSync(process.execPath, ['--input-type=module', '-e', program]).signal, 'SIGKILL');

  const locks = await Promise.all([1, 2, 3, 4].map(() => lockFolder(path)));
  t.equal(locks.filter((lock) => lock !== null).length, 1);
  for (const lock of locks) await lock?.release();
});

t.test('an unusable directory is reported', async (t) => {
  const file = join(folder(t), 'file');
  writeFileSync(file, '');
  await t.rejects(openIdentity(file, 'w', MANAGERS, systemRandom, silentLogger), /ENOTDIR|EEXIST/);
});

t.test(
  'external loggers are adapted: console takes the message first, and pino the fields',
  async (t) => {
    const calls: unknown[][] = [];
    const levels = {
      debug() {},
      info() {},
      error() {},
      warn: (...args: unknown[]) => calls.push(args),
    };
    const log = (to: Parameters<typeof toLogger>[0]): void =>
      toLogger(to).child({ a: 1 }).log('warn', 'words', { b: 2 });

    // The shapes of console, of pino, and of a logger that lacks some levels.
    log({ ...levels, log() {} } as never);
    log({ ...levels, child() {} } as never);
    log({ warn: levels.warn, error() {}, log() {} });
    t.same(calls, [['words', { a: 1, b: 2 }], [{ a: 1, b: 2 }, 'words'], ['words {"a":1,"b":2}']]);

    const records: unknown[] = [];
    const own = toLogger({
      ...silentLogger,
      log: (...record: unknown[]) => void records.push(record),
    });
    own.log('info', 'words', { a: 1 });
    t.same(records, [['info', 'words', { a: 1 }]], 'our own kind of logger is not adapted');
  },
);

t.test('other users can list nothing in the data directory of a worker', async (t) => {
  const dataDir = folder(t);
  const identity = await openIdentity(dataDir, 'w', MANAGERS, systemRandom, silentLogger);
  const lock = await lockFolder(join(dataDir, 'volumes/w/.lock'));

  const readable = readdirSync(dataDir, { recursive: true, encoding: 'utf8' }).filter((path) => {
    const stats = statSync(join(dataDir, path));
    return stats.isDirectory() && (stats.mode & 0o044) !== 0;
  });
  await Promise.all([identity.release(), lock?.release()]);
  t.same(readable, []);
});
