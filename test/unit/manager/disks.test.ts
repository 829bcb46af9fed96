/** How a cluster behaves when its disks fill up. Uses virtual time. */
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { systemClock } from '../../../src/clock.js';
import { DiskWatch } from '../../../src/manager/disk-watch.js';
import {
  type DiskLevel,
  getDiskLevel,
  majorityLevel,
  getDiskThresholds,
  reserveBytes,
} from '../../../src/manager/shared/disk-space.js';
import { type VirtualManager, VirtualCluster, succeeded } from './helpers.js';

const GB = 1e9;

t.test(
  'free space is graded by thresholds, and the level that a majority of disks has reached counts',
  async (t) => {
    for (const sizeBytes of [64e6, GB, 20 * GB, 500 * GB, 20_000 * GB]) {
      const { low, short, out } = getDiskThresholds(sizeBytes);
      t.ok(
        sizeBytes / 4 >= low && low > short && short > out && out > 0,
        `${sizeBytes}: ${low} ${short} ${out}`,
      );
      t.same(
        [sizeBytes, low - 1, short - 1, out - 1, 0].map((freeBytes) =>
          getDiskLevel({ freeBytes, sizeBytes }),
        ),
        ['ample', 'low', 'short', 'out', 'out'],
      );
    }
    t.ok(getDiskThresholds(20_000 * GB).low < 3 * GB, 'the threshold is capped on large disks');
    t.same(
      [20 * GB, 500 * GB].map((size) => reserveBytes(size, 2 ** 30)),
      [0.2 * GB, 2 ** 30],
    );
    const most = (...levels: DiskLevel[]): DiskLevel => majorityLevel(levels);
    t.same(
      [
        most('out'),
        most('ample', 'ample', 'out'),
        most('low', 'out', 'short'),
        most('out', 'out', 'ample'),
        most('out', 'short', 'ample', 'ample', 'ample'),
      ],
      ['out', 'ample', 'short', 'out', 'ample'],
    );
  },
);

t.test(
  'as disks fill, submits stop and then starts; cancels, reports and retention continue; all resumes when space is freed',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const warnings = async (): Promise<string> =>
      (await sim.wait(sim.call(sim.leader, 'getCluster', {}))).warnings.join(' ');
    const { session } = await sim.wait(sim.register(sim.leader, 'n1', { slots: 1 }));
    const heartbeats = async (ms: number): Promise<void> => {
      for (let at = 0; at < ms; at += 1000) {
        await sim.elapse(1000);
        await sim.wait(sim.report(sim.leader, 'n1', session));
      }
    };
    const fill = async (freeBytes: number): Promise<void> => {
      for (const manager of sim.followers) manager.freeBytes = freeBytes;
      await heartbeats(3000);
    };
    for (const id of ['runs', 'waits', 'cancelled']) await sim.wait(sim.submit(sim.leader, { id }));
    const schedule = {
      id: 'often',
      every: 1000,
      task: { run: { type: 'handler', name: 'nobody' } },
    };
    await sim.wait(sim.call(sim.leader, 'upsertSchedule', { body: schedule }));
    const scheduled = (): number =>
      sim.leader.replica.state.schedules.get('often' as never)?.submitted ?? 0;
    const getState = (id: string): string | undefined =>
      sim.leader.replica.state.tasks.get(id as never)?.state;
    await sim.until(() => getState('runs') === 'assigned', 'assigned');

    await fill(1 * GB);
    t.match(await warnings(), /disk of manager m\d has only 953 MiB of free space/);
    t.equal(
      await sim.codeOf(sim.submit(sim.leader, { id: 'low' })),
      'ok',
      'submits are accepted at the warning level',
    );

    await fill(0.4 * GB);
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'short' })), 'storageNearlyFull');
    t.match(
      await warnings(),
      /No tasks are accepted until the disks have free space again: use quorate purge --older-than 2d/,
    );
    t.equal(
      await sim.codeOf(
        sim.call(sim.leader, 'cancelTask', { params: { id: 'cancelled' }, body: {} }),
      ),
      'ok',
    );

    const before = scheduled();
    await heartbeats(3000);
    t.equal(scheduled(), before, 'schedules submit nothing either');

    await fill(0.1 * GB);
    const { epoch } = sim.leader.replica.state.tasks.get('runs' as never) as { epoch: number };
    t.equal(
      await sim.codeOf(sim.report(sim.leader, 'n1', session, [succeeded('runs', epoch)])),
      'ok',
    );
    await heartbeats(5000);
    t.equal(getState('waits'), 'pending', 'nothing is started');
    t.match(
      await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'waits' } })),
      { state: 'pending' },
      'reads still work',
    );
    t.same(await sim.wait(sim.call(sim.leader, 'purgeTasks', { body: { olderThan: 60_000 } })), {
      purged: 0,
      more: false,
    });
    t.same(await sim.wait(sim.call(sim.leader, 'purgeTasks', { body: { olderThan: 1000 } })), {
      purged: 2,
      more: false,
    });

    for (const manager of sim.managers) manager.freeBytes = 50 * GB;
    await heartbeats(3000);
    t.equal(getState('waits'), 'assigned');
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'after' })), 'ok');
    t.ok(scheduled() > before);
    t.notMatch(await warnings(), /disk/);
  },
);

t.test('a leader with the only nearly full disk transfers leadership, once', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const full = sim.leader;
  full.freeBytes = 0.4 * GB;
  await sim.until(() => sim.leading !== null && sim.leading !== full, 'another leader');
  t.equal(await sim.codeOf(sim.submit(sim.leader)), 'ok');
  // If leadership is transferred back to it, it stays leader.
  t.equal(
    await sim.wait(
      (sim.leading as VirtualManager).replica.transferTo(full.replica.config.serverId),
    ),
    true,
  );
  await sim.elapse(5000);
  t.equal(sim.leading, full);
});

t.test('the disk watch measures free space and keeps a reserve on a real disk', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-disk-'));
  t.teardown(() => rmSync(directory, { recursive: true }));
  const lines: string[] = [];
  const logger = {
    log: (_level: string, text: string) => void lines.push(text),
    child: () => logger,
  };
  const data = {
    backlogBytes: () => 0,
    compactor: { run: async () => {}, pendingBytes: () => 0, totalBytes: () => 0 },
  };
  const disk = new DiskWatch(directory, 1 << 20, systemClock, logger as never, data);
  await disk.start();
  disk.close();
  t.ok(
    disk.space !== null && disk.space.freeBytes > 0 && disk.space.sizeBytes > disk.space.freeBytes,
    JSON.stringify(disk.space),
  );
  t.equal(await disk.usedBytes(), 0);
  t.notOk(existsSync(join(directory, 'reserve')), 'a short-lived process keeps no reserve');
  const gone = new DiskWatch(join(directory, 'gone'), 0, systemClock, logger as never, data);
  await gone.start();
  gone.close();
  t.equal(gone.space, null);
  t.match(lines.at(-1), /the free space on the disk .*ENOENT/);
});
