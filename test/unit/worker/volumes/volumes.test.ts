/**
 * A worker's volumes in a real directory, with an executor that only records its starts.
 *
 * `change` carries out the leader's orders and scans the directory. `declared` lists the volumes
 * that the worker then reports. A volume's *generation* shows which copy is newer. The first writer
 * here has the epoch 1, so it raises the generation to 3 (2 * epoch + 1), and its end raises it to
 * 4.
 */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { silentLogger } from '../../../../src/shared/logger.ts';
import { createOutcome, type ExecutorHooks } from '../../../../src/worker/executors/executor.ts';
import { Volumes } from '../../../../src/worker/volumes/volumes.ts';
import t, { type Test } from '../../../support/exact-tap.ts';
import { NEEDS_LINUX } from '../../../support/linux.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { waitUntil } from '../../../support/wait.ts';
import { assignment } from '../../../support/worker/helpers.ts';
import { folder } from '../../../support/worker/programs.ts';

const DB = { name: 'db', id: 'first' };

/** Opens the volumes at `path` and creates `DB`. `start` runs a task that uses `DB`. */
async function open(t: Test, path: string, { isSupervised = true } = {}) {
  const clock = new ManualClock();
  const volumes = new Volumes({ execUser: null, clock, logger: silentLogger, onChange() {} });
  await volumes.open(path, isSupervised);
  t.teardown(async () => {
    // If `rmSync` races with the worker's own deletion, it leaves the folder behind without an error.
    await waitUntil('the removal of deleted volumes', () => volumes.removals.list().length === 0);
    await volumes.close();
  });
  volumes.change({ create: [DB], delete: [] });

  const started: string[] = [];
  const start = (taskId: string, { readOnly = false } = {}) => {
    const run = () => {
      started.push(taskId);
      return { done: Promise.resolve(createOutcome('succeeded', {})), stop() {} };
    };
    const uses = [{ ...DB, target: null, readOnly, shared: false }];
    const hooks = { progress() {} } as unknown as ExecutorHooks;
    const isAdopted = false;
    const executor = volumes.wrap({ start: run }, isAdopted);
    return executor.start({ ...assignment(1, taskId), volumes: uses }, hooks).done;
  };
  return { clock, volumes, started, start };
}

t.test(
  'a late deletion spares a newer volume of that name, and a task of the old volume does not start',
  async (t) => {
    const path = folder(t);
    const { volumes, started, start } = await open(t, path);
    const later = { name: 'db', id: 'later' };
    volumes.change({ create: [later], delete: [DB] });
    writeFileSync(join(path, 'db', 'data', 'row'), '');

    // Orders about the old volume arrive late.
    volumes.change({ create: [DB], delete: [DB] });
    t.strictSame([volumes.declared, readdirSync(join(path, 'db', 'data'))], [[later], ['row']]);
    t.match(await start('old'), { result: { error: /volume db is not on this node/ } });

    // A volume whose data has disappeared is no longer reported.
    rmSync(join(path, 'db', 'data'), { recursive: true });
    volumes.change({ create: [], delete: [] });
    t.strictSame([volumes.declared, started], [[], []]);
  },
);

t.test(
  'a writer waits for the supervisor of a killed worker, whatever the path',
  NEEDS_LINUX,
  async (t) => {
    const path = join(folder(t), 'données 2');
    const { clock, started, start } = await open(t, path);
    // Imitate a supervisor. Its title names a worker process that does not exist, and the volume.
    const argv0 = `quorate-supervisor 99999999.1 QUORATE_VOLUME_DB=${path}/db/data`;
    const orphan = spawn('sh', ['-c', 'echo; read line'], { argv0 });
    t.teardown(() => orphan.kill());
    await once(orphan.stdout, 'data');

    void start('writer');
    await clock.advance(1000);
    t.strictSame(started, []);

    orphan.kill();
    await once(orphan, 'close');
    await clock.advance(1000);
    t.strictSame(started, ['writer']);
  },
);

t.test('without supervisors, a writer waits for a killed worker to be reaped', async (t) => {
  for (const [wasKilled, atOnce] of [
    [true, ['reader']],
    [false, ['reader', 'writer']],
  ] as const) {
    const path = folder(t);
    mkdirSync(join(path, '.lock'));
    // A killed worker leaves an entry in the lock. Its programs count as ended after six seconds.
    if (wasKilled) writeFileSync(join(path, '.lock', 'dead'), '');
    const { clock, started, start } = await open(t, path, { isSupervised: false });

    await start('reader', { readOnly: true });
    void start('writer');
    await clock.advance(5000);
    t.strictSame(started, atOnce);

    await clock.advance(2000);
    t.strictSame(started, ['reader', 'writer']);
  }
});

t.test(
  'replaced data is set aside, but not from under a writer that is still running',
  async (t) => {
    const path = folder(t);
    const { volumes } = await open(t, path);
    writeFileSync(join(path, 'db', 'data', 'row'), '');
    const closeWriter = volumes.generations.open(DB, 1);

    const changes = { create: [], delete: [], setAside: [DB] };
    volumes.change(changes);
    t.same([volumes.has(DB), volumes.setAsideCopies], [true, []]);

    closeWriter();
    volumes.change(changes);
    t.same(
      [volumes.has(DB), readdirSync(join(path, '.set-aside/db@first/data'))],
      [false, ['row']],
    );
  },
);

t.test('a restore sets aside a directory that the cluster has forgotten', async (t) => {
  const path = folder(t);
  const { volumes } = await open(t, path);
  writeFileSync(join(path, 'db', 'data', 'row'), '');

  const restored = { name: 'db', id: 'restored' };
  const { staging } = await volumes.openDirectory();
  // The restore with the epoch 1 prepares the new data beside the volume.
  staging.create(1, 'db');
  await staging.complete(1, restored, null);

  volumes.change({ create: [], delete: [], install: [restored] });
  t.ok(volumes.has(restored));
  t.same(readdirSync(join(path, '.set-aside/db@first/data')), ['row']);
});

t.test('the private logs of a volume are erased with the volume', async (t) => {
  const path = folder(t);
  const { volumes } = await open(t, path);
  const { logs } = await volumes.openDirectory();
  for (const name of ['db', 'other']) logs.write(name, 'backup-failed', 'a row');

  volumes.change({ create: [], delete: [DB] });
  t.same(readdirSync(join(path, '.logs')), ['other.backup-failed.log']);
});

// A generation is odd while a volume may be incomplete, and even after its last writer has ended.
t.test('a writer marks a volume, and another cluster neither uses nor deletes it', async (t) => {
  const { volumes, started, start } = await open(t, folder(t));
  // `originId` identifies the cluster that the worker belongs to.
  volumes.originId = 'ours';
  await start('reader', { readOnly: true });
  t.same([volumes.declared, volumes.generations.listUnreported()], [[DB], undefined]);

  await start('writer');
  t.same(volumes.generations.listUnreported(), [{ ...DB, generation: 4 }]);

  volumes.originId = 'theirs';
  volumes.change({ create: [DB], delete: [DB] });
  await start('stranger');
  t.same(
    [volumes.declared, started],
    [[{ ...DB, generation: 4, cluster: 'ours' }], ['reader', 'writer']],
  );
});

t.test('a copy has the generation of its original only when it is complete', async (t) => {
  const [from, to] = [folder(t), folder(t)];
  const rowPath = (root: string, name: string) => join(root, 'db', 'data', 'rows', name);
  const [source, target] = [await open(t, from), await open(t, to)];
  mkdirSync(rowPath(from, ''));
  for (let row = 0; row < 300; row++) writeFileSync(rowPath(from, `${row}`), 'row');
  await source.start('writer');

  /**
   * Waits for two scans, in which a worker lists the files of its volume. A copy is complete if it
   * matches the listing of its original.
   */
  const scanGeneration = async ({ clock, volumes } = target) => {
    await clock.advance(10_100);
    return volumes.declared?.[0]?.generation;
  };
  const copy = () => cpSync(join(from, 'db'), join(to, 'db'), { recursive: true });

  copy();
  t.equal(await scanGeneration(), 3, 'the original was not listed yet');
  t.equal(await scanGeneration(source), 4);

  copy();
  rmSync(rowPath(to, '7'));
  t.equal(await scanGeneration(), 3, 'a file is missing');

  writeFileSync(rowPath(to, '7'), 'r');
  t.equal(await scanGeneration(), 3, 'a file is short');

  writeFileSync(rowPath(to, '7'), 'row');
  t.equal(await scanGeneration(), 4);

  for (const root of [from, to]) rmSync(rowPath(root, '7'));
  t.same(
    [await scanGeneration(source), await scanGeneration()],
    [4, 4],
    'changes by hand stop nothing',
  );
});

t.test('a failed change is asked for again, even after another scan in between', async (t) => {
  const clock = new ManualClock();
  const onChange = t.captureFn(() => {});
  const volumes = new Volumes({ execUser: null, clock, logger: silentLogger, onChange });
  await volumes.open(folder(t), true);
  t.teardown(() => volumes.close());
  volumes.change({ create: [DB], delete: [] });

  // A volume cannot be set aside while it has a writer.
  volumes.generations.open(DB, 1);
  volumes.change({ create: [], delete: [], setAside: [DB] });
  volumes.change({ create: [], delete: [] });
  // `onChange` makes the worker register again, and the leader then repeats its orders.
  const registrations = onChange.calls.length;
  await clock.advance(60_000);

  t.equal(onChange.calls.length - registrations, 1);
});
