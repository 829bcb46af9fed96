/**
 * How a cluster behaves when its disks fill up. Uses virtual time.
 *
 * A disk goes through the levels `ample`, `low` (a warning), `short` (no submits), `out` (no task
 * starts) and `full`. The virtual disks have 100 GB. They are `low` with 1 GB free, `short` with
 * 0.4 GB, `out` with 0.2 GB, and `full` with 0.1 GB.
 */
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { serverId } from '../../../../raft/ids.ts';
import { DueSchedules } from '../../../../src/manager/leadership/controllers/schedules.ts';
import { Machines } from '../../../../src/manager/leadership/manager-reports.ts';
import { probeVoters, Readiness } from '../../../../src/manager/replica/readiness.ts';
import {
  getDiskLevel,
  getDiskThresholds,
  reserveBytes,
  safeWriteRate,
} from '../../../../src/manager/shared/disk-space.ts';
import { DiskWatch } from '../../../../src/manager/shared/disk-watch.ts';
import { systemClock } from '../../../../src/shared/clock.ts';
import { silentLogger } from '../../../../src/shared/logger.ts';
import t from '../../../support/exact-tap.ts';
import {
  succeeded,
  VirtualCluster,
  type VirtualManager,
} from '../../../support/manager/virtual-cluster.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { waitUntil } from '../../../support/wait.ts';

const GB = 1e9;

t.test('free space is graded by thresholds, without the space for a snapshot', async (t) => {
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
      ['ample', 'low', 'short', 'out', 'full'],
    );
  }

  t.ok(getDiskThresholds(20_000 * GB).low < 3 * GB, 'the threshold is capped on large disks');
  t.equal(getDiskLevel({ sizeBytes: 10 * GB, freeBytes: 5 * GB, snapshotBytes: 5 * GB }), 'short');
});

t.test('the reserve file, which is released on a full disk, has a bounded size', async (t) => {
  // With 5 GB of data, the cap is 1% of the disk, or else the given maximum of 1 GiB.
  t.same(
    [20 * GB, 500 * GB].map((size) => reserveBytes(5 * GB, size, 2 ** 30)),
    [0.2 * GB, 2 ** 30],
  );

  // Twice the data, rounded up to a power of two, and at least 32 MiB.
  t.same(
    [0, 16, 17, 100].map((mib) => reserveBytes(mib * 2 ** 20, 500 * GB, 2 ** 30) / 2 ** 20),
    [32, 32, 64, 256],
    'the reserve follows the data',
  );
});

t.test(
  'as disks fill, submits stop and then starts; cancels, reports and retention continue; all resumes when space is freed',
  async (t) => {
    const sim = await VirtualCluster.open({ managers: 3 });
    const getAlertTexts = async (): Promise<string> =>
      (await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts
        .map(({ text }) => text)
        .join(' ');
    const { session } = await sim.wait(sim.register(sim.leader, 'n1', { slots: 1 }));
    const elapseWithHeartbeats = async (ms: number): Promise<void> => {
      for (let elapsedMs = 0; elapsedMs < ms; elapsedMs += 1000) {
        await sim.elapse(1000);
        await sim.wait(sim.report(sim.leader, 'n1', session));
      }
    };
    const setFollowersFreeBytes = async (freeBytes: number): Promise<void> => {
      for (const manager of sim.followers) manager.freeBytes = freeBytes;
      await elapseWithHeartbeats(3000);
    };

    for (const id of ['runs', 'waits', 'cancelled']) await sim.wait(sim.submit(sim.leader, { id }));
    const schedule = {
      id: 'often',
      every: 1000,
      // Too large for the node, so that its runs do not compete for the slot.
      task: { run: { type: 'handler', name: 'large' }, resources: { slots: 2 } },
    };
    await sim.wait(sim.call(sim.leader, 'upsertSchedule', { body: schedule }));
    const countScheduledRuns = (): number =>
      sim.leader.replica.state.schedules.get('often' as never)?.submitted ?? 0;
    const getState = (id: string): string | undefined =>
      sim.leader.replica.state.tasks.get(id as never)?.status.state;
    await sim.until(() => getState('runs') === 'assigned', 'assigned');

    // Low disks raise an alert.
    await setFollowersFreeBytes(1 * GB);
    t.match(await getAlertTexts(), /disk of manager m\d has only 953 MiB of free space/);
    t.equal(
      await sim.codeOf(sim.submit(sim.leader, { id: 'low' })),
      'ok',
      'submits are accepted at the warning level',
    );

    // Short disks stop new tasks.
    await setFollowersFreeBytes(0.4 * GB);
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'short' })), 'storageNearlyFull');
    t.match(
      await getAlertTexts(),
      /No tasks are accepted until the disks have free space again: use quorate purge --older-than 2d/,
    );
    t.equal(
      await sim.codeOf(
        sim.call(sim.leader, 'cancelTask', { params: { id: 'cancelled' }, body: {} }),
      ),
      'ok',
    );

    const before = countScheduledRuns();
    await elapseWithHeartbeats(3000);
    t.equal(countScheduledRuns(), before, 'schedules submit nothing either');

    // With even less space, a task can still finish, but its slot stays empty.
    await setFollowersFreeBytes(0.1 * GB);
    const epoch = sim.leader.replica.state.tasks.get('runs' as never)?.status.epoch as number;
    t.equal(
      await sim.codeOf(sim.report(sim.leader, 'n1', session, [succeeded('runs', epoch)])),
      'ok',
    );
    await elapseWithHeartbeats(5000);
    t.equal(getState('waits'), 'pending', 'nothing is started');

    t.match(
      await sim.wait(sim.call(sim.leader, 'getTask', { params: { id: 'waits' } })),
      { state: 'pending' },
      'reads still work',
    );

    // A purge works too. `runs` and `cancelled` have finished within the last minute.
    t.same(await sim.wait(sim.call(sim.leader, 'purgeTasks', { body: { olderThan: 60_000 } })), {
      purged: 0,
      more: false,
    });
    t.same(await sim.wait(sim.call(sim.leader, 'purgeTasks', { body: { olderThan: 1000 } })), {
      purged: 2,
      more: false,
    });

    // Space is freed.
    for (const manager of sim.managers) manager.freeBytes = 50 * GB;
    await elapseWithHeartbeats(3000);
    t.equal(getState('waits'), 'assigned');
    t.equal(await sim.codeOf(sim.submit(sim.leader, { id: 'after' })), 'ok');
    t.ok(countScheduledRuns() > before);
    t.notMatch(await getAlertTexts(), /disk/);
  },
);

t.test('an array that would fill the disks is not started, in any way', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  /** Leaves each disk `bytes` above the level at which submits are rejected. */
  const leaveRoomFor = async (bytes: number): Promise<void> => {
    for (const manager of sim.managers)
      manager.freeBytes = getDiskThresholds(100 * GB).short + bytes;
    await sim.elapse(3000);
  };

  // The input takes about 100 kB compressed, so the 20 elements store 2 MB.
  const input = randomBytes(100_000).toString('base64');
  const run = { type: 'handler', name: 'work', input } as const;
  const task = { run, array: { from: 1, to: 20 } };
  const call = (
    ...args: [route: 'submitTask' | 'submitTasks' | 'submitWorkflow' | 'triggerSchedule', object]
  ) => sim.codeOf(sim.call(sim.leader, ...args));
  const schedule = { id: 'often', every: 1000, overlap: 'allow', catchUp: 'all', task };

  // Only half of the room may be used, which is less than those 2 MB.
  await leaveRoomFor(3e6);
  await sim.wait(sim.call(sim.leader, 'upsertSchedule', { body: schedule }));
  t.same(
    [
      await call('submitTask', { body: task }),
      await call('submitTasks', { body: [task] }),
      await call('submitWorkflow', { body: { id: 'flow', tasks: [{ id: 'a', ...task }] } }),
      await call('triggerSchedule', { params: { id: 'often' }, body: {} }),
    ],
    Array(4).fill('storageNearlyFull'),
  );

  await sim.elapse(3000);
  const { state } = sim.leader.replica;
  t.equal(state.tasks.size, 0, 'the schedule waits');
  t.equal(await call('submitTask', { body: { run } }), 'ok', 'one task fits');

  // Ten runs are due after 9 s, but only two of them fit into 5 MB.
  const due = new DueSchedules(systemClock, silentLogger);
  const dueAt = state.schedules.get('often' as never)?.dueAt as number;
  t.match(due.take(state, dueAt + 9000, 5e6).commands, [
    { runs: { length: 2 }, nextDueAt: dueAt + 2000 },
  ]);

  await leaveRoomFor(1 * GB);
  t.equal(await call('submitTask', { body: task }), 'ok');
  t.ok((state.schedules.get('often' as never)?.submitted ?? 0) >= 3, 'no run is dropped');
});

t.test('a leader with the only nearly full disk transfers leadership, once', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const full = sim.leader;

  full.freeBytes = 0.4 * GB;
  await sim.until(() => sim.leading !== null && sim.leading !== full, 'another leader');
  t.equal(await sim.codeOf(sim.submit(sim.leader)), 'ok');

  // If leadership is transferred back to it, it stays leader.
  const transfer = sim.leader.replica.transferTo(full.replica.config.serverId);
  t.equal(await sim.wait(transfer), true);
  await sim.elapse(5000);
  t.equal(sim.leading, full);

  full.freeBytes = 0.2 * GB;
  t.equal(await sim.codeOf(sim.submit(full)), 'storageNearlyFull', 'but it protects its disk');
});

const followersOf = (sim: VirtualCluster) => sim.followers as [VirtualManager, VirtualManager];
const hasTask = ({ replica }: VirtualManager, id: string): boolean =>
  replica.state.tasks.get(id as never) !== undefined;
const submitLarge = (sim: VirtualCluster, id: string): Promise<unknown> =>
  sim.submit(sim.leader, { id, run: { type: 'exec', argv: ['x'.repeat(10_000)] } });

t.test('the disk of a manager that is down does not count', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const [short, down] = followersOf(sim);

  short.freeBytes = 0.4 * GB;
  await sim.elapse(3000);
  t.equal(await sim.codeOf(sim.submit(sim.leader)), 'ok');

  sim.crash(down);
  await sim.elapse(5000);
  t.equal(await sim.codeOf(sim.submit(sim.leader)), 'storageNearlyFull');
});

t.test('a disk outside the best quorum does not slow down submits', async (t) => {
  const machines = new Machines();
  const disks = [50, 1.5, 0.2].map((free) => ({ freeBytes: free * GB, sizeBytes: 100 * GB }));
  for (const [index, disk] of disks.entries())
    machines.record(serverId(index + 1), { wallMs: 0, readyIndex: 1, disk }, 0);

  // The best quorum has the first two disks, so the second disk sets the limits.
  t.same(machines.getQuorumDisks([1, 2, 3].map(serverId), 0), {
    level: 'low',
    writeRate: safeWriteRate(disks[1] ?? null),
    capacityBytes: (1.5 * GB - getDiskThresholds(100 * GB).short) / 2,
  });
});

t.test('a follower with a full disk takes entries only if the quorum needs it', async (t) => {
  const sim = await VirtualCluster.open({ managers: 3 });
  const [full, other] = followersOf(sim);

  full.freeBytes = 0.2 * GB;

  // The callback is never satisfied, so the probe gives every voter the full time to respond.
  const health = await sim.wait(
    probeVoters(sim.leader.replica, sim.leader.process.clock, () => false),
  );
  t.same(
    [full, other].map(({ config }) => health.isCaughtUp(config.serverId)),
    [false, true],
    'ok-to-stop does not rely on a disk that is out',
  );

  full.freeBytes = 0.1 * GB;
  await sim.wait(submitLarge(sim, 'a'));
  await sim.elapse(5000);
  t.notOk(hasTask(full, 'a'));
  t.match(await sim.wait(new Readiness(full.replica, full.process.clock).check()), /free space/);

  sim.crash(other);
  await sim.until(() => hasTask(full, 'a'), 'it follows again');
  t.equal(
    await sim.codeOf(sim.call(sim.leader, 'cancelTask', { params: { id: 'a' }, body: {} })),
    'ok',
  );
});

t.test('a snapshot that does not fit is abandoned, and a new one is sent later', async (t) => {
  const sim = await VirtualCluster.open({
    managers: 3,
    limits: { logRetentionBytes: 20_000 },
    raft: { maxTailBytes: 10_000, maxAppendBytes: 10_000 },
  });
  const [late, other] = followersOf(sim);

  // The follower misses more than the log retains, so it will need a snapshot.
  sim.crash(late);
  for (let n = 0; n < 20; n++) {
    await sim.wait(submitLarge(sim, `t${n}`));
    await sim.elapse(500);
  }

  late.freeBytes = 0.1 * GB;
  await sim.wait(sim.boot(late));
  await sim.until(
    () => sim.logged.some(({ fields }) => /no space/.test(`${fields?.error}`)),
    'abandoned',
  );
  const lastSentIndex = (): number =>
    Number(
      sim.logged.findLast(({ message }) => message.startsWith('sending a snapshot'))?.fields?.index,
    );
  const abandonedIndex = lastSentIndex();

  await sim.wait(sim.submit(sim.leader));

  // The follower has space again. Until it catches up, the quorum needs the other, short disk.
  late.freeBytes = 50 * GB;
  other.freeBytes = 0.4 * GB;
  await sim.elapse(3000);
  t.match(
    (await sim.wait(sim.call(sim.leader, 'getAlerts', {}))).alerts.map(({ text }) => text).join(),
    /cannot catch up/,
  );
  t.equal(await sim.codeOf(sim.submit(sim.leader)), 'storageNearlyFull', 'it is in no quorum');

  await sim.until(() => hasTask(late, 't19'), 'installed', 30_000);
  t.ok(lastSentIndex() > abandonedIndex, 'the leader has not kept the old snapshot open');
  await sim.elapse(3000);
  t.equal(await sim.codeOf(sim.submit(sim.leader)), 'ok');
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
    hasPeers: () => true,
    compactor: { run: async () => {}, pendingBytes: () => 0, totalBytes: () => 0 },
  };

  const disk = new DiskWatch(directory, 1 << 20, systemClock, logger as never, data);
  await disk.start();
  disk.close();
  t.ok(
    disk.space !== null && disk.space.freeBytes > 0 && disk.space.sizeBytes > disk.space.freeBytes,
    JSON.stringify(disk.space),
  );

  for (const folder of ['db', 'volumes']) {
    mkdirSync(join(directory, folder));
    writeFileSync(join(directory, folder, 'file'), '123');
  }
  t.equal(await disk.usedBytes(), 3, 'volumes do not count');
  t.notOk(existsSync(join(directory, 'reserve')), 'a short-lived process keeps no reserve');

  // A directory that does not exist cannot be measured.
  const gone = new DiskWatch(join(directory, 'gone'), 0, systemClock, logger as never, data);
  await gone.start();
  gone.close();
  t.equal(await gone.usedBytes(), 0);
  t.equal(gone.space, null);
  t.match(lines.at(-1), /the free space on the disk .*ENOENT/);
});

t.test('the reserve file begins small, grows with the data, and does not shrink', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-disk-'));
  t.teardown(() => rmSync(directory, { recursive: true }));
  const clock = new ManualClock();
  const data = {
    backlogBytes: () => 0,
    hasPeers: () => false,
    compactor: { run: async () => {}, pendingBytes: () => 0, totalBytes: () => 0 },
  };
  const disk = new DiskWatch(directory, 1 << 30, clock, silentLogger, data);
  t.teardown(() => disk.close());
  await disk.start();

  const getReserveMiB = async (): Promise<number> => {
    clock.jump(60_000);
    await waitUntil('the next check to be planned', () => clock.pending === 1);
    return statSync(join(directory, 'reserve')).size / 2 ** 20;
  };
  const capMiB = reserveBytes(GB, disk.space?.sizeBytes ?? 0, 1 << 30) / 2 ** 20;

  t.equal(await getReserveMiB(), Math.min(32, capMiB));

  // Twice these 20 MiB, rounded up to a power of two, is 64 MiB.
  mkdirSync(join(directory, 'db'));
  writeFileSync(join(directory, 'db/000003.log'), new Uint8Array(20 << 20));
  t.equal(await getReserveMiB(), Math.min(64, capMiB));

  rmSync(join(directory, 'db/000003.log'));
  t.equal(await getReserveMiB(), Math.min(64, capMiB));
});
