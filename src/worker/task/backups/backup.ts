import { createGzip } from 'node:zlib';
import { encrypt } from '../../../backups/age.js';
import { must } from '../../../model/invariant.js';
import { isSameVolume } from '../../../model/volume.js';
import type { DumpCommands } from '../../../model/volume-backup.js';
import { readArchive } from './archive.js';
import { readDump } from './commands.js';
import { announce, takeStep, type VolumeTaskContext } from './context.js';
import { CHUNK_BYTES, through, upload } from './transfer.js';

/** PERF: the default level 6 makes a dump only slightly smaller, and takes twice the CPU from a database. */
const GZIP_LEVEL = 3;

/** Streams the volume of an attempt, whose files are at `path`, to the store. */
export async function backUp(context: VolumeTaskContext, path: string): Promise<void> {
  const volume = must(context.assignment.volumes?.[0], 'a backup mounts its volume');
  const { backupId, recipient, isLive, commands } = await takeStep(context, {
    type: 'beginBackup',
  });
  announce(
    context,
    commands === null
      ? `archiving the files of ${volume.name}`
      : `dumping ${volume.name} in service ${commands.service}`,
  );
  const findInstance = ({ service }: DumpCommands) => {
    const found = [...context.instanceHost.instances].find(
      (each) =>
        each.service === service &&
        each.isHealthy &&
        each.volumes.some((use) => isSameVolume(use, volume)),
    );
    if (found !== undefined) return found;
    throw new Error(`service ${service} has no healthy instance in which the dump could run`);
  };
  const source =
    commands === null
      ? readArchive(context, path, isLive)
      : readDump(context, findInstance(commands), commands.dump);
  let plainBytes = 0;
  async function* measure(): AsyncIterable<Uint8Array> {
    for await (const chunk of source) {
      plainBytes += chunk.byteLength;
      yield chunk;
    }
    // Files may vanish from a live copy, but the disk or the whole volume must not.
    if (!context.volumes.has(volume))
      throw new Error(`volume ${volume.name} has disappeared during its backup`);
  }
  const compressed = through(measure(), createGzip({ level: GZIP_LEVEL, chunkSize: CHUNK_BYTES }));
  const uploaded = await upload(context, encrypt(compressed, recipient));
  const content = commands === null ? 'tar.gz' : 'dump.gz';
  await takeStep(context, { type: 'finishBackup', ...uploaded, content, recipient, plainBytes });
  announce(
    context,
    `the store has the backup ${backupId}: ${uploaded.bytes} bytes for ${plainBytes} bytes of data`,
  );
}
