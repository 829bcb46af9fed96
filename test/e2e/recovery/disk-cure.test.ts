/**
 * The runbook's steps for a full disk, with each manager on an ext4 file system of its own.
 * DISK_MIB (default 400) and MANAGERS (default 3) set the scale.
 *
 * The cluster refuses new tasks once the free space is below the threshold `short`. Each manager
 * also keeps a file called `reserve`, which it shrinks when it needs room.
 */
import { execFileSync, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, mkdtempSync, rmSync, statfsSync } from 'node:fs';
import { join } from 'node:path';
import type { Child } from '../../../src/cli/lib/processes/children.ts';
import { DEFAULT_LIMITS } from '../../../src/manager/shared/config.ts';
import { getDiskThresholds } from '../../../src/manager/shared/disk-space.ts';
import { TestCluster } from '../../support/e2e/cluster.ts';
import { submitUntil } from '../../support/e2e/fill.ts';
import { enterMountNamespace } from '../../support/e2e/mounts.ts';
import t, { type Test } from '../../support/exact-tap.ts';
import { WAIT_MS, waitFor } from '../../support/wait.ts';

const DISK_MIB = Number(process.env.DISK_MIB ?? 400);
const MANAGERS = Number(process.env.MANAGERS ?? 3);
/** How much of each disk other files take from the start, which shortens a run on a large one. */
const OTHER_MIB = Number(process.env.OTHER_MIB ?? 0);
/** A compaction, or a follower that catches up, takes longer the more data there is. */
const TIME_SCALE = Math.ceil(DISK_MIB / 1024);
const mayMount =
  spawnSync('unshare', ['--mount', 'sh', '-c', 'losetup --find && mkfs.ext4 -V']).status === 0;

/** Returns a task that no worker runs. Its input has 100 kB, and does not compress. */
const task = () =>
  ({
    run: { type: 'handler', name: 'nobody', input: randomBytes(75_000).toString('base64') },
  }) as const;

function getSpace(disk: string) {
  const { bavail, blocks, bsize } = statfsSync(disk);
  return { freeBytes: bavail * bsize, sizeBytes: blocks * bsize };
}

function mountDisk(t: Test, disk: string): void {
  const image = `${disk}.img`;
  mkdirSync(disk, { recursive: true });
  execFileSync('mkfs.ext4', ['-q', '-m0', image, `${DISK_MIB}M`]);
  execFileSync('mount', ['-o', 'loop', image, disk]);
  t.teardown(() => void execFileSync('umount', ['--lazy', disk]));
  rmSync(image);
  rmSync(join(disk, 'lost+found'), { recursive: true });
}

async function cure(t: Test): Promise<void> {
  const directory = mkdtempSync(join(process.env.DISKS_IN as string, 'cluster-'));
  const disks = Array.from({ length: MANAGERS }, (_, index) =>
    join(directory, `manager-${index + 1}`),
  );
  for (const disk of disks) mountDisk(t, disk);

  const cluster = await TestCluster.start(t, {
    managers: MANAGERS,
    workers: [],
    directory,
    onLog: (name, line) => t.comment(`${name}: ${line}`),
    managerArgs: ['--max-reserve-bytes', String(DEFAULT_LIMITS.maxReserveBytes)],
  });
  const { client, local } = cluster;
  await waitFor('the reserve files', () =>
    disks.every((disk) => existsSync(join(disk, 'reserve'))),
  );
  if (OTHER_MIB > 0)
    for (const disk of disks)
      execFileSync('fallocate', ['--length', `${OTHER_MIB}M`, join(disk, 'other-at-start')]);

  const freeAtStart = getSpace(disks[0] as string).freeBytes;
  const describeFreeSpace = (): string =>
    `free MiB: ${disks.map((disk) => Math.round(getSpace(disk).freeBytes / 2 ** 20))}`;
  const waitForDisks = <T>(what: string, look: Parameters<typeof waitFor<T>>[1]) =>
    waitFor(what, look, describeFreeSpace, WAIT_MS * TIME_SCALE);

  /** Runs a `quorate` command, which must succeed and must end no manager. */
  const step = async (...args: string[]): Promise<void> => {
    const { code, stderr } = await cluster.cli(...args, '--request-timeout', `${30 * TIME_SCALE}s`);
    local.assertNobodyDied();
    t.equal(code, 0, `${args.join(' ')}; ${describeFreeSpace()}`, { stderr });
  };

  const submit = () =>
    waitForDisks('a submit to be accepted', () =>
      client.submit(task()).catch(() => void local.assertNobodyDied()),
    );
  const restart = (serverId: number) => cluster.restart(serverId, WAIT_MS * TIME_SCALE);
  const cancel = () => step('cancel', '--state', 'pending');

  /** Submits tasks, 64 at a time, until the cluster refuses them for lack of disk space. */
  const fill = async (): Promise<void> => {
    // On a large disk the state is full first. Finished tasks then take the rest.
    for (;;) {
      try {
        return t.comment(
          `${(await submitUntil('storageNearlyFull', cluster, 64, task)).length} tasks; ${describeFreeSpace()}`,
        );
      } catch (error) {
        if ((error as { code?: string }).code !== 'stateFull') throw error;
        await cancel();
      }
    }
  };

  /** Waits until each disk has more than this share of its initial free space. */
  const waitUntilReclaimed = (share: number) =>
    waitForDisks('the space to be reclaimed', () =>
      disks.every((disk) => getSpace(disk).freeBytes > share * freeAtStart),
    );

  /** Cancels and purges as the runbook says, and checks that tasks are accepted again. */
  const recover = async (): Promise<void> => {
    await cancel();
    await step('purge', '--older-than', '0');
    const isFree = (disk: string): boolean =>
      getSpace(disk).freeBytes > getDiskThresholds(getSpace(disk).sizeBytes).short;
    await waitForDisks('free space', () => disks.every(isFree));
    const { id } = await submit();
    t.match(await client.getTask(id), { state: 'pending' }, describeFreeSpace());
    local.assertNobodyDied();
  };

  // In the first case, tasks alone fill the disks.
  await fill();
  if (MANAGERS >= 3) {
    // A manager falls behind while the disks are as full as submits can make them.
    await local.kill(local.managers.get(MANAGERS) as Child);
    await cancel();
    await restart(MANAGERS);
    t.comment(`manager ${MANAGERS} has caught up; ${describeFreeSpace()}`);
    await waitUntilReclaimed(0.4);
  }
  await recover();
  await waitUntilReclaimed(0.7);
  t.comment(describeFreeSpace());

  // In the second case, other files take the space that was kept for cancelling the backlog. The
  // backlog has 1.5 times the size of `short`, and those files leave only 0.9 times that size free.
  const count = (1.5 * getDiskThresholds(getSpace(disks[0] as string).sizeBytes).short) / 100_000;
  for (let done = 0; done < count; done += 16)
    await Promise.all(Array.from({ length: 16 }, submit));
  await Promise.all([...local.managers.values()].map((child) => local.kill(child)));
  for (const disk of disks) {
    const { freeBytes, sizeBytes } = getSpace(disk);
    execFileSync('fallocate', [
      '--length',
      String(Math.max(1, Math.floor(freeBytes - 0.9 * getDiskThresholds(sizeBytes).short))),
      join(disk, 'other'),
    ]);
  }
  await Promise.all(local.places.map(({ serverId }) => restart(serverId)));
  await recover();

  // Not a byte is left on one disk: its manager starts on the rest of its reserve.
  await Promise.all([...local.managers.values()].map((child) => local.kill(child)));
  spawnSync('dd', ['if=/dev/zero', `of=${disks[0]}/rest`, 'bs=64k']);
  await t.resolves(local.startManager(1).ready, `a manager starts; ${describeFreeSpace()}`);
}

// The file runs itself again in a mount namespace, where DISKS_IN names a folder for the mounts.
if (mayMount) enterMountNamespace(import.meta.filename);
t.setTimeout(7_200_000);
t.test(
  'cancel and purge bring a cluster with full disks back, with no outside space',
  {
    timeout: 7_200_000,
    skip: mayMount ? false : 'needs mkfs.ext4 and the right to mount a loop device (root on Linux)',
  },
  cure,
);
