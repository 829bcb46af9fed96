/*
 * The worker's part of a backup: it archives or dumps a volume, and streams the result to the
 * store.
 */
import { createGzip } from 'node:zlib';
import { encrypt } from '../../backups/age.ts';
import type { DumpCommands } from '../../model/backups/volumes.ts';
import { must } from '../../model/util/invariant.ts';
import { isSameVolume, type VolumeRef } from '../../model/volume.ts';
import type { StepResults } from '../../protocol/backups/volume-steps.ts';
import { pause } from '../../shared/clock.ts';
import type { InstanceAttempt } from '../services/instance.ts';
import { readArchive } from './archive.ts';
import { readDump } from './commands.ts';
import { announce, takeStep, type VolumeTaskContext } from './context.ts';
import { DumpInterruptedError, IdleDumpError } from './dump-errors.ts';
import { withIdleTimeout } from './idle-timeout.ts';
import { CHUNK_BYTES, through, upload } from './transfer.ts';

/**
 * PERF: the default level 6 makes a dump only slightly smaller, and takes twice the CPU from a
 * database.
 */
const GZIP_LEVEL = 3;

const ROLLOUT_POLL_MS = 1000;

/**
 * The leader's answer to `beginBackup`. Without `commands`, the volume's files are archived.
 * `recipient` is the public key for the encryption.
 */
type Instructions = StepResults['beginBackup'];

/**
 * Streams the volume of an attempt, whose files are at `path`, to the store. Throws a
 * DumpInterruptedError if a dump has failed during a deploy of its service.
 */
export async function backUp(context: VolumeTaskContext, path: string): Promise<void> {
  const volume = must(context.assignment.volumes?.[0], 'a backup mounts its volume');
  const instructions = await takeStep(context, { type: 'beginBackup' });
  const { isLive, commands, rollout, idleTimeoutMs } = instructions;

  if (commands === null) {
    announce(context, `archiving the files of ${volume.name}`);
    return save(context, volume, instructions, readArchive(context, path, isLive));
  }

  announce(context, `dumping ${volume.name} in service ${commands.service}`);
  const stopDump = new AbortController();
  const signal = AbortSignal.any([context.signal, stopDump.signal]);
  try {
    const dump = readDump(
      { ...context, signal },
      findInstance(context, volume, commands),
      commands.dump,
    );
    const watched = withIdleTimeout(dump, context.leader.clock, idleTimeoutMs);
    await save(context, volume, instructions, watched);
  } catch (error) {
    // The deploy may be waiting for the dump's locks, so the dump must end first.
    stopDump.abort();
    if (error instanceof IdleDumpError) throw error;

    const wasDeployed = await waitForDeploy(context, rollout);
    if (wasDeployed) throw new DumpInterruptedError(commands.service);
    throw error;
  }
}

function findInstance(
  { instanceHost }: VolumeTaskContext,
  volume: VolumeRef,
  { service }: DumpCommands,
): InstanceAttempt {
  const found = [...instanceHost.instances].find(
    (instance) =>
      instance.service === service &&
      instance.isHealthy &&
      instance.volumes.some((use) => isSameVolume(use, volume)),
  );
  if (found !== undefined) return found;
  throw new Error(`service ${service} has no healthy instance in which the dump could run`);
}

/**
 * If the service was deployed during this attempt, waits until the deploy has succeeded or failed,
 * and returns true. Otherwise returns false at once. Because of the wait, the same deploy cannot
 * excuse the next attempt too, so a broken dump or service is still reported.
 */
async function waitForDeploy(
  context: VolumeTaskContext,
  before: Instructions['rollout'],
): Promise<boolean> {
  if (before === undefined) return false;
  // The step `beginBackup` may be repeated, and each response has the current state of the rollout.
  const readRollout = async () => (await takeStep(context, { type: 'beginBackup' })).rollout;

  const after = await readRollout();
  const wasDeployed = before.isUnderWay || after?.isUnderWay || after?.version !== before.version;
  if (!wasDeployed) return false;

  announce(context, 'waiting until the deploy of the service has ended');
  while ((await readRollout())?.isUnderWay)
    await pause(context.leader.clock, ROLLOUT_POLL_MS, context.signal);
  return true;
}

/** Compresses, encrypts and uploads an archive or a dump. */
async function save(
  context: VolumeTaskContext,
  volume: VolumeRef,
  { backupId, recipient, commands }: Instructions,
  source: AsyncIterable<Uint8Array>,
): Promise<void> {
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
