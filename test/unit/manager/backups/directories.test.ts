/** The backups that three managers write to the directories in their `--backup-to`. */
import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { UNKNOWN_CLUSTER } from '../../../../raft/membership.ts';
import { scheduleBackups } from '../../../../src/manager/backups/schedule.ts';
import type { Replica } from '../../../../src/manager/replica/replica.ts';
import t from '../../../support/exact-tap.ts';
import { memoryLogger } from '../../../support/manager/process-helpers.ts';
import { ManualClock } from '../../../support/manual-clock.ts';
import { remove, temporary } from '../../../support/processes.ts';
import { waitUntil } from '../../../support/wait.ts';

const META = { index: 7, term: 2, configuration: UNKNOWN_CLUSTER };
const LEADER_ID = 3;

async function* nothing(): AsyncIterable<never> {}

for (const isShared of [false, true])
  t.test(
    isShared ? 'a shared directory gets each backup once' : 'every manager keeps its own backups',
    async (t) => {
      const root = temporary('backups');
      const clock = new ManualClock();
      const waiting = new Set<number>();
      const toDirectory = (id: number) => join(root, isShared ? 'shared' : `m${id}`);

      /** Starts the backup schedule of a fake manager with an empty state. */
      const startManager = (serverId: number) => {
        // A follower calls this once a backup is due, so the call shows that it is waiting.
        const listBackupManagers = () => {
          waiting.add(serverId);
          return [1, 2, 3].map((id) => ({ id }));
        };
        const snapshot = {
          meta: META,
          get: () => undefined,
          scan: nothing,
          chunks: nothing,
          close: async () => {},
        };

        const replica = {
          leadership: serverId === LEADER_ID ? {} : null,
          leader: { id: LEADER_ID },
          leaderId: LEADER_ID,
          monitor: { listFlags: () => [], listBackupManagers },
          state: { access: {} },
          config: { clusterId: 'c', name: `m${serverId}`, serverId },
          read: async () => {},
          flush: async () => {},
          storagePort: { openSnapshot: async () => snapshot },
        } as unknown as Replica;

        const plan = { everyMs: 30 * 86_400_000, keep: 2, directory: toDirectory(serverId) };
        return scheduleBackups({ replica, clock, version: '1', logger: memoryLogger() }, plan);
      };

      const followers = [startManager(1), startManager(2)];
      await waitUntil('the followers have found that a backup is due', () => waiting.size === 2);
      const schedules = [...followers, startManager(LEADER_ID)];
      t.teardown(async () => {
        await Promise.all(schedules.map((schedule) => schedule.stop()));
        remove(root);
      });

      await waitUntil("the leader's backup", () => schedules[2]?.stats.succeeded === 1);
      await waitUntil('every follower has a backup', async () => {
        await clock.advance(10_000);
        return followers.every(({ stats }) => stats.newestAt !== null);
      });

      t.same(
        schedules.map(({ stats }) => stats.succeeded),
        isShared ? [0, 0, 1] : [1, 1, 1],
      );
      for (const id of [1, 2, 3]) t.equal(readdirSync(toDirectory(id)).length, 1);
    },
  );

t.test('a backup that hangs counts as failing', async (t) => {
  const directory = temporary('backups');
  t.teardown(() => remove(directory));
  const clock = new ManualClock();
  let isHanging = false;
  const hang = (): Promise<never> => {
    isHanging = true;
    return new Promise(() => {});
  };
  const replica = {
    leadership: {},
    monitor: {},
    config: { clusterId: 'c' },
    read: hang,
    flush: hang,
  } as unknown as Replica;

  const source = { replica, clock, version: '1', logger: memoryLogger() };
  const { stats } = scheduleBackups(source, { everyMs: 60_000, keep: 2, directory });
  await waitUntil('the backup has begun', () => isHanging);
  await clock.advance(14 * 60_000);
  t.equal(stats.error, null);

  await clock.advance(60_000);
  t.match(stats.error, /has not finished within 15/);
  t.ok(replica.monitor.isBackupFailing, 'the other managers are told');
});
