/* The worker's part of a restore. cluster/commands/volume-backups.ts describes the phases. */

import { execFile } from 'node:child_process';
import { statSync } from 'node:fs';
import { promisify } from 'node:util';
import { createGunzip } from 'node:zlib';
import { AgeError, decryptWithFileKey } from '../../../backups/age.js';
import { checkDigest } from '../../../backups/download.js';
import { backupDamaged } from '../../../backups/errors.js';
import { pause } from '../../../client/retry.js';
import { must } from '../../../model/invariant.js';
import type { Loader, RestoredVolume } from '../../../protocol/volume-steps.js';
import { markOwned } from '../../resources/volume-store.js';
import { extractArchive } from './archive.js';
import { loadDump } from './commands.js';
import { announce, takeStep, type VolumeTaskContext } from './context.js';
import { putFiles } from './restored-files.js';
import { withTemporaryInstance } from './temporary-instance.js';
import { CHUNK_BYTES, download, through } from './transfer.js';

const POLL_MS = 200;
/** After this, a restored directory that has not taken its volume's name counts as a failure. */
const INSTALL_MS = 120_000;

export async function restore(context: VolumeTaskContext): Promise<void> {
  const { volumes: own, leader, signal } = context;
  const { isDone, volumes } = await takeStep(context, { type: 'beginRestore' });
  if (!isDone) {
    await fill(context, volumes);
    // From here on, only the leader knows whether the new directories are still needed.
    await takeStep(context, { type: 'finishRestore' });
  }
  for (
    const untilMs = leader.clock.nowMs() + INSTALL_MS;
    !volumes.every((each) => own.has(each));
  ) {
    signal.throwIfAborted();
    if (leader.clock.nowMs() > untilMs)
      throw new Error(
        "the volumes were replaced, but the restored data is not in its place: see the worker's log",
      );
    await pause(leader.clock, POLL_MS, signal);
  }
  announce(context, `restored ${volumes.map(({ name }) => name).join(' and ')}`);
}

/** Fills a new directory for each volume. If that fails, the new directories are removed. */
async function fill(context: VolumeTaskContext, volumes: readonly RestoredVolume[]): Promise<void> {
  const { epoch } = context.assignment;
  const { staging } = await context.volumes.openDirectory();
  const paths = new Map<string, string>();
  const sizes = new Map<string, number>();
  try {
    for (const volume of volumes) {
      const path = staging.create(epoch, volume.name);
      paths.set(volume.name, path);
      await check(context, volume, path, sizes);
    }
    for (const { dumps, ...loader } of await stopUsers(context)) {
      const files = volumes.flatMap((volume) => {
        const { command } = dumps.find(({ name }) => name === volume.name) ?? {};
        if (command === undefined || !('file' in command)) return [];
        const directory = must(paths.get(volume.name), 'a restored volume has a directory');
        return {
          directory,
          path: command.file,
          bytes: sizes.get(volume.name) ?? 0,
          read: () => read(context, volume),
        };
      });
      await putFiles(context, loader.assignment, paths, files);
      if (files.length === dumps.length) continue;
      announce(
        context,
        `starting a temporary instance of service ${loader.assignment.instance?.service}`,
      );
      await withTemporaryInstance(context, loader, paths, async (instance) => {
        for (const { name, command } of dumps) {
          if ('file' in command) continue;
          announce(context, `loading the dump of ${name}`);
          const volume = must(
            volumes.find((each) => each.name === name),
            'a dump belongs to a restored volume',
          );
          await loadDump(context, instance, command, read(context, volume));
        }
      });
    }
    announce(context, 'writing the new data to the disk');
    for (const { name, id } of volumes)
      await staging.complete(epoch, { name, id }, context.volumes.originId);
    context.signal.throwIfAborted();
  } catch (error) {
    staging.remove((each) => each === epoch);
    throw error;
  }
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

/** Reads the whole backup. An archive is unpacked at once, and a dump is read again when it is loaded. */
async function check(
  context: VolumeTaskContext,
  volume: RestoredVolume,
  path: string,
  sizes: Map<string, number>,
): Promise<void> {
  const { name, source, isForPrograms } = volume;
  if (source === null) return;
  announce(context, `checking the backup ${source.backup.id} of ${name}`);
  if (source.content === 'dump.gz') {
    for await (const chunk of read(context, volume))
      sizes.set(name, (sizes.get(name) ?? 0) + chunk.byteLength);
    return;
  }
  await extractArchive(context, path, read(context, volume));
  const { uid, gid } = statSync(path);
  // A volume that has never had a writer belongs to the worker, and its first writer will get it.
  if (uid === process.getuid?.()) return;
  markOwned(path);
  const user = context.volumes.execUser;
  if (!isForPrograms || user === null || (user.uid === uid && user.gid === gid)) return;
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

async function stopUsers(context: VolumeTaskContext): Promise<readonly Loader[]> {
  announce(context, 'stopping everything that uses the old data');
  for (; ; await pause(context.leader.clock, POLL_MS, context.signal)) {
    const { running, loaders } = await takeStep(context, { type: 'stopUsers' });
    if (running === 0) return loaders;
  }
}
