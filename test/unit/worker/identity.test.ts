/** The identity that a worker keeps in its data directory: a node id, a key and a lock. */

import { spawnSync } from 'node:child_process';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { clusterDigest } from '../../../src/client/access/fetch-ca.ts';
import { parseBootId } from '../../../src/model/ids.ts';
import { must } from '../../../src/model/util/invariant.ts';
import { problem } from '../../../src/protocol/errors.ts';
import { systemClock } from '../../../src/shared/clock.ts';
import { silentLogger, toLogger } from '../../../src/shared/logger.ts';
import { systemRandom } from '../../../src/shared/random.ts';
import type { ClusterSearch } from '../../../src/worker/cluster-directory.ts';
import { openIdentity } from '../../../src/worker/identity.ts';
import { KnownManagers } from '../../../src/worker/known-managers.ts';
import { Worker } from '../../../src/worker/worker.ts';
import { lockFolder } from '../../../system/folder-lock.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../support/linux.ts';
import { ManualClock } from '../../support/manual-clock.ts';

const MANAGERS = ['http://b:1', 'http://a:1'];

function folder(t: Test): string {
  const path = mkdtempSync(join(tmpdir(), 'quorate-identity-'));
  t.teardown(() => rmSync(path, { recursive: true, force: true }));
  return path;
}

type Probe = NonNullable<ClusterSearch['probe']>;

const answerAs =
  (id: string, originId: string | null = id): Probe =>
  async () =>
    ({
      kind: 'ok',
      response: {
        leader: null,
        term: 1,
        cluster: { id, timeline: '1.a' },
        retryWindowMs: 0,
        ...(originId !== null && { originId }),
      },
    }) as never;
const isSilent: Probe = async () => ({ kind: 'unreachable', sent: false, reason: 'refused' });
const mustNotAsk: Probe = () => Promise.reject(new Error('the worker has asked a manager'));

const tokenOf = (cluster: string): string =>
  `quorate_worker_${clusterDigest(cluster)}_${'a'.repeat(8)}_${'b'.repeat(40)}`;

type Start = Partial<ClusterSearch> & { readonly cluster?: string };

/** Opens an identity, and records what a registration with `cluster` would record. */
async function openAt(dataDir: string, managers: string[], start: Start = {}) {
  const { cluster = 'ours', ...changes } = start;
  const common = { token: null, clock: systemClock, logger: silentLogger };
  const { signal } = new AbortController();
  const search = { ...common, dataDir, name: 'w', managers, signal, probe: answerAs(cluster) };
  const identity = must(await openIdentity({ ...search, ...changes }, systemRandom), 'not aborted');

  const file = identity.managersFile as string;
  new KnownManagers({ ...common, file, given: managers }).save(
    { id: cluster, timeline: '1.a' },
    [],
  );
  return identity;
}

/** Starts and stops a worker that is given one address. */
async function visit(dataDir: string, host: string, start: Start = {}) {
  const identity = await openAt(dataDir, [`http://${host}:1`], start);
  await identity.release();
  const { key, keysFile, volumesDir } = identity;
  return { key, keysFile: keysFile as string, volumesDir: volumesDir as string };
}

const giveCertificate = ({ keysFile }: { keysFile: string }): void =>
  writeFileSync(keysFile, '{"certificate":"PEM"}');

t.test('a token or an unchanged address finds the identity without a manager', async (t) => {
  const dataDir = folder(t);
  const first = await visit(dataDir, 'a', { probe: mustNotAsk });
  t.same(await visit(dataDir, 'a', { probe: mustNotAsk }), first);
  t.same(await visit(dataDir, 'b', { probe: mustNotAsk, token: tokenOf('ours') }), first);

  await visit(dataDir, 'c', { cluster: 'other' });
  t.same(await visit(dataDir, 'b', { probe: isSilent }), first, 'beside another cluster');
});

t.test('a link to the folder of a cluster is no second identity', async (t) => {
  const dataDir = folder(t);
  const first = await visit(dataDir, 'b');
  symlinkSync('b_1', join(dataDir, 'workers/a_1'));
  t.same(await visit(dataDir, 'b', { probe: mustNotAsk }), first);
});

t.test('two clusters keep their identities and volumes when they swap addresses', async (t) => {
  const dataDir = folder(t);
  const ours = await visit(dataDir, 'a');
  const other = await visit(dataDir, 'b', { cluster: 'other' });
  t.equal(ours.volumesDir, join(dataDir, 'volumes/w'));
  t.not(other.volumesDir, ours.volumesDir);

  t.same(await visit(dataDir, 'a', { cluster: 'other' }), other);
  t.same(await visit(dataDir, 'b'), ours);
});

t.test('a new cluster at the same address takes the identity, and so its containers', async (t) => {
  const dataDir = folder(t);
  const first = await visit(dataDir, 'a', { token: tokenOf('ours') });
  t.same(await visit(dataDir, 'a', { cluster: 'second', token: tokenOf('second') }), first);

  giveCertificate(first);
  t.same(await visit(dataDir, 'a', { cluster: 'third', token: tokenOf('third') }), first);
});

t.test('a restored copy finds the volumes, and at the same address the identity', async (t) => {
  const dataDir = folder(t);
  const original = await visit(dataDir, 'a');
  giveCertificate(original);
  mkdirSync(join(original.volumesDir, 'db'), { recursive: true });
  writeFileSync(join(original.volumesDir, 'db/cluster'), 'ours\n');

  // The first answer comes before the restored manager knows its origin.
  const probes = [answerAs('copy', null), answerAs('copy', 'ours')];
  const probe: Probe = (...call) => must(probes.shift(), 'two answers are enough')(...call);
  const elsewhere = await visit(dataDir, 'b', { cluster: 'copy', probe });
  t.equal(elsewhere.volumesDir, original.volumesDir);
  t.not(elsewhere.key, original.key);

  const inPlace = { cluster: 'again', token: tokenOf('again'), probe: answerAs('again', 'ours') };
  t.same(await visit(dataDir, 'a', inPlace), original);
});

t.test('a worker that cannot recognize its cluster waits, unless that is hopeless', async (t) => {
  const dataDir = folder(t);
  await visit(dataDir, 'a');

  const permanent = problem('wrongScheme', 'use https');
  const probe: Probe = async () => ({ kind: 'unreachable', sent: false, reason: '', permanent });
  await t.rejects(visit(dataDir, 'b', { probe }), { code: 'wrongScheme' });

  const worker = new Worker({
    managers: ['http://127.0.0.1:1'],
    nodeId: 'w',
    dataDir,
    handlers: { noop() {} },
    logger: silentLogger,
  });
  const started = t.rejects(worker.start(), { code: 'shuttingDown' });
  await worker.close();
  await started;
  t.equal(readdirSync(join(dataDir, 'workers')).length, 1, 'it has made no second identity');
});

t.test(
  'each worker process gets its own identity, and finds it again after a restart',
  async (t) => {
    const dataDir = folder(t);
    const open = (name = 'w', managers = MANAGERS) => openAt(dataDir, managers, { name });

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
    const elsewhere = await openAt(dataDir, ['http://c:1'], { cluster: 'other' });
    t.same([other.nodeId, elsewhere.nodeId], ['v', 'w'], 'another name, another cluster');

    await Promise.all([again, second, other, elsewhere].map((identity) => identity.release()));
    const renamed = await open();
    t.match(renamed, { nodeId: 'w-abc', key: first.key }, 'an assigned name is kept');
    await renamed.release();

    for (const managers of [['http://b:1', 'http://0:1'], ['http://0:1'], ['http://new:1']]) {
      const moved = await open('w', managers);
      t.equal(moved.key, first.key, 'its managers are replaced');
      await moved.release();
    }
  },
);

t.test('a worker registers with the boot id', NEEDS_LINUX, async (t) => {
  const identity = await openAt(folder(t), MANAGERS);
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
    const { lockFolder } = await import('${import.meta.resolve('../../../system/folder-lock.ts')}');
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
  await t.rejects(openAt(file, MANAGERS), /ENOTDIR|EEXIST/);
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
  const identity = await openAt(dataDir, MANAGERS);
  const lock = await lockFolder(join(dataDir, 'volumes/w/.lock'));

  const readable = readdirSync(dataDir, { recursive: true, encoding: 'utf8' }).filter((path) => {
    const stats = statSync(join(dataDir, path));
    return stats.isDirectory() && (stats.mode & 0o044) !== 0;
  });
  await Promise.all([identity.release(), lock?.release()]);
  t.same(readable, []);
});
