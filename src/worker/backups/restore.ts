/*
 * The worker's part of a restore. cluster/commands/backups/volumes.ts describes the phases.
 *
 * 1. Read each backup to its end, and unpack the archives into new directories.
 * 2. Ask the leader to stop everything that uses the old volumes.
 * 3. Load the dumps into the new directories (load.ts), and sync the directories.
 * 4. Ask the leader to replace the volumes, and wait until the new directories have their names.
 *
 * A test only reads and loads the backups, and then removes the new directories.
 *
 * A `Loader` describes a temporary instance of a service, and the dumps to load in that instance.
 */

import { execFile } from 'node:child_process';
import { statSync } from 'node:fs';
import { statfs } from 'node:fs/promises';
import { promisify } from 'node:util';
import { createGunzip } from 'node:zlib';
import { AgeError, decryptWithFileKey } from '../../backups/age.ts';
import { checkDigest } from '../../backups/download.ts';
import { backupDamaged } from '../../backups/errors.ts';
import { must } from '../../model/util/invariant.ts';
import type { VolumeRef } from '../../model/volume.ts';
import type { Loader, RestoredVolume } from '../../protocol/backups/volume-steps.ts';
import { pause } from '../../shared/clock.ts';
import { markOwned } from '../executors/volume-access.ts';
import { extractArchive } from './archive.ts';
import { announce, type RestoreContext, takeStep, type VolumeTaskContext } from './context.ts';
import { refuseOldPaths, refuseRecreatedPaths, refuseUnisolated } from './isolation.ts';
import { loadAndCheck, type StoredDump } from './load.ts';
import { CHUNK_BYTES, download, through } from './transfer.ts';

const POLL_MS = 200;
/** After this, a restored directory that has not taken its volume's name counts as a failure. */
const INSTALL_MS = 120_000;

/** How long a test waits for its directories to be removed. The removal continues after that. */
const REMOVAL_MS = 60_000;
/** A test ends if less than this, and also less than `MIN_FREE_SHARE` of the disk, is free. */
const MIN_FREE_BYTES = 1 << 30;
const MIN_FREE_SHARE = 0.05;

export async function restore(task: VolumeTaskContext): Promise<void> {
  const {
    isDone: areVolumesReplaced,
    isTest,
    mustHideOldData = false,
    volumes,
    loaders,
  } = await takeStep(task, { type: 'beginRestore' });
  const { staging } = await task.volumes.openDirectory();
  // `paths` stays empty until `createDirectories` has created the new directories.
  const context = {
    ...task,
    isTest,
    mustHideOldData,
    staging,
    restored: volumes,
    paths: new Map(),
  };
  const names = volumes.map(({ name }) => name).join(' and ');
  for (const loader of loaders) refuseOldPaths(context, loader);

  if (isTest) {
    await rehearse(context, loaders);
    announce(context, `the test of ${names} has passed`);
    return;
  }

  // An earlier attempt may have been interrupted just after the leader had replaced the volumes.
  if (!areVolumesReplaced) {
    await refuseUnisolated(context, loaders);
    await fill(context);
    // From here on, only the leader knows whether the new directories are still needed.
    await takeStep(context, { type: 'finishRestore' });
  }

  const isInstalled = () => volumes.every((volume) => task.volumes.has(volume));
  if (!(await waitUntil(context, isInstalled, INSTALL_MS)))
    throw new Error(
      "the volumes were replaced, but the restored data is not in its place: see the worker's log",
    );
  announce(context, `restored ${names}`);
}

/** Fills a new directory for each volume. If that fails, the new directories are removed. */
async function fill(initial: RestoreContext): Promise<void> {
  const { staging, restored } = initial;
  const { epoch } = initial.assignment;
  try {
    const context = createDirectories(initial, restored);
    const dumps = await readBackups(context);

    for (const loader of await stopUsers(context)) {
      // The service may have been updated during the download.
      refuseOldPaths(context, loader);
      await refuseRecreatedPaths(staging.volumesPath, [...context.paths.keys()], () =>
        loadAndCheck(context, loader, dumps),
      );
    }

    announce(context, 'writing the new data to the disk');
    for (const { name, id } of restored)
      await staging.complete(epoch, { name, id }, context.volumes.originId);
    context.signal.throwIfAborted();
  } catch (error) {
    staging.remove((stagedEpoch) => stagedEpoch === epoch);
    throw error;
  }
}

/** Does what `fill` does, but stops nothing, and always removes the new directories. */
async function rehearse(initial: RestoreContext, loaders: readonly Loader[]): Promise<void> {
  const { staging, restored } = initial;
  const { epoch } = initial.assignment;
  const ending = new AbortController();
  const signal = AbortSignal.any([initial.signal, ending.signal]);
  watchFreeSpace({ ...initial, signal }).catch((error) => ending.abort(error));

  try {
    // A live volume that a service only reads may have a socket file, so it is replaced by an empty
    // directory.
    const mounted = loaders.flatMap(({ assignment }) => assignment.volumes ?? []);
    const context = createDirectories({ ...initial, signal }, [...restored, ...mounted]);
    const dumps = await readBackups(context);
    for (const loader of loaders) await loadAndCheck(context, loader, dumps);
  } catch (error) {
    // If the watch of the disk has ended the test, `error` is only a consequence.
    const diskError = ending.signal.reason;
    throw diskError ?? error;
  } finally {
    ending.abort();
    staging.remove((stagedEpoch) => stagedEpoch === epoch);
    await waitUntil(initial, () => !staging.isRemoving(epoch), REMOVAL_MS);
  }
}

/** Rejects before a test has filled the disk, which the live volumes need too. */
async function watchFreeSpace({ staging, leader, signal }: RestoreContext): Promise<void> {
  for (; !signal.aborted; await pause(leader.clock, POLL_MS, signal)) {
    const { bavail, blocks, bsize } = await statfs(staging.volumesPath);
    if (bavail * bsize < MIN_FREE_BYTES && bavail < blocks * MIN_FREE_SHARE)
      throw new Error(
        `the test was ended, because the disk of node ${leader.nodeId} is nearly full. Free some space, or choose another node with --node`,
      );
  }
}

/** Resolves with whether the condition has come true in time. */
async function waitUntil(
  { leader: { clock }, signal }: VolumeTaskContext,
  condition: () => boolean,
  limitMs: number,
): Promise<boolean> {
  const untilMs = clock.nowMs() + limitMs;
  while (!condition()) {
    signal.throwIfAborted();
    if (clock.nowMs() > untilMs) return false;
    await pause(clock, POLL_MS, signal);
  }
  return true;
}

function createDirectories(context: RestoreContext, volumes: readonly VolumeRef[]): RestoreContext {
  const { staging, assignment } = context;
  const paths = new Map(volumes.map(({ name }) => [name, staging.create(assignment.epoch, name)]));
  return { ...context, paths };
}

/**
 * Reads each backup to its end. An archive is unpacked at once, and the dumps are returned by
 * volume.
 */
async function readBackups(context: RestoreContext): Promise<Map<string, StoredDump>> {
  const dumps = new Map<string, StoredDump>();
  for (const volume of context.restored) {
    const { name, source } = volume;
    if (source === null) continue;

    announce(context, `checking the backup ${source.backup.id} of ${name}`);
    if (source.content === 'tar.gz') await unpack(context, volume);
    else {
      let bytes = 0;
      for await (const chunk of read(context, volume)) bytes += chunk.byteLength;
      dumps.set(name, { bytes, read: () => read(context, volume) });
    }
  }
  return dumps;
}

/** Yields the archive or the dump, and throws at the end if the backup is damaged. */
async function* read(
  context: VolumeTaskContext,
  { name, source }: RestoredVolume,
): AsyncIterable<Uint8Array> {
  const { backup, fileKey } = must(source, 'only a volume with a backup is read');
  const encrypted = checkDigest(backup, download(context, name, backup.bytes ?? 0));
  try {
    yield* through(
      decryptWithFileKey(encrypted, fileKey),
      createGunzip({ chunkSize: CHUNK_BYTES }),
    );
  } catch (error) {
    if (error instanceof AgeError)
      throw backupDamaged(backup, `it cannot be decrypted (${error.message})`);
    throw error;
  }
}

async function unpack(context: RestoreContext, volume: RestoredVolume): Promise<void> {
  const path = must(context.paths.get(volume.name), 'a restored volume has a directory');
  await extractArchive(context, path, read(context, volume));
  await adjustOwner(context, volume, path);
}

/** The first task that writes to a volume becomes its owner, unless it is marked as owned. */
async function adjustOwner(
  context: RestoreContext,
  { name, isForPrograms }: RestoredVolume,
  path: string,
): Promise<void> {
  const { uid, gid } = statSync(path);
  // A volume that has never had a writer belongs to the worker, and its first writer will get it.
  if (uid === process.getuid?.()) return;
  // The archive has set the owner, so the next writer must not take the directory over.
  markOwned(path);

  const user = context.volumes.execUser;
  if (!isForPrograms || user === null) return;
  if (user.uid === uid && user.gid === gid) return;

  // The user who runs programs had other ids on the machine that made the backup.
  const args = ['-hR', `--from=${uid}`, `${user.uid}:${user.gid}`, path];
  try {
    await promisify(execFile)('chown', args, { signal: context.signal });
  } catch (error) {
    context.signal.throwIfAborted();
    // The messages of chown name files, and the names of files are data too.
    context.privateOutput.write('stderr', Buffer.from(`${error}\n`));
    throw new Error(`chown could not give the files of ${name} to the user who runs programs`);
  }
}

/** Waits until the leader has stopped the tasks that use the old volumes. Returns fresh loaders. */
async function stopUsers(context: VolumeTaskContext): Promise<readonly Loader[]> {
  announce(context, 'stopping everything that uses the old data');
  for (; ; await pause(context.leader.clock, POLL_MS, context.signal)) {
    const { running, loaders } = await takeStep(context, { type: 'stopUsers' });
    if (running === 0) return loaders;
  }
}
