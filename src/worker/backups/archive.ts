/*
 * Creates and extracts archives of volumes with GNU tar. Doing this in Node.js would be unsafe: a
 * container can swap a directory for a link at any moment, and the worker would then read the files
 * behind that link as root. GNU tar walks by descriptors and follows no link. When it extracts, it
 * creates the links that lead outside only at the very end.
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { pipeline } from 'node:stream/promises';
import { promisify } from 'node:util';
import type { VolumeTaskContext } from './context.ts';

/** Leaves out TAR_OPTIONS, which could change the archive, and makes tar's messages English. */
const getEnvironment = () => ({ PATH: process.env['PATH'], LC_ALL: 'C' });
/** What tar says if a file has changed or vanished while it was read. */
const FILE_CHANGED = [
  /^g?tar: \.\/.+: .*: (No such file or directory|Not a directory|Too many levels of symbolic links)$/,
  /^g?tar: \.\/.+: Cannot readlink: Invalid argument$/,
  /^g?tar: \.\/.+: File (removed before we read it|shrank by \d+ bytes?; padding with zeros)$/,
  /^g?tar: \..*: file changed as we read it$/,
];
const SUMMARY = /^g?tar: Exiting with failure status due to previous errors$/;

/** Other tars use the exit code 1 for serious errors too, so a bad archive could look good. */
async function findTar(): Promise<string> {
  for (const name of ['tar', 'gtar']) {
    const found = await promisify(execFile)(name, ['--version'], { env: getEnvironment() }).catch(
      () => null,
    );
    if (found?.stdout.includes('GNU tar')) return name;
  }
  throw new Error('this node needs GNU tar to back up and restore the files of a volume');
}

async function startTar(
  { privateOutput, signal }: VolumeTaskContext,
  directory: string,
  args: readonly string[],
) {
  const common = [
    '--file=-',
    `--directory=${directory}`,
    '--numeric-owner',
    '--blocking-factor=128',
  ];
  const child = spawn(await findTar(), [...common, ...args], { env: getEnvironment(), signal });

  // The first message about a changed file, and the first message about any other error.
  const complaints = { change: null as string | null, error: null as string | null };
  createInterface(child.stderr).on('line', (line) => {
    privateOutput.write('stderr', Buffer.from(`${line}\n`));
    // File names are private data too, so the task's error gets only the reason at the line's end.
    const reason = line.slice(line.lastIndexOf(': ') + 1).trim();
    if (FILE_CHANGED.some((pattern) => pattern.test(line))) complaints.change ??= reason;
    else if (!SUMMARY.test(line)) complaints.error ??= reason;
  });

  const ended = once(child, 'close').then(([code]) => code as number | null);
  // The caller awaits `ended` later. Until then, a rejection must not count as unhandled.
  ended.catch(() => {});
  return { child, complaints, ended };
}

function createTarError(message: string | null): Error {
  const lacksRights =
    /Permission denied|Operation not permitted/.test(message ?? '') && process.getuid?.() !== 0;
  const advice = lacksRights
    ? ". Only a worker that runs as root can read and restore the files of a container's users"
    : '';
  return new Error(message === null ? 'tar was killed' : `tar has failed: ${message}${advice}`);
}

/**
 * Yields an archive of a directory, and throws at the end unless the archive is good. With
 * `isLive`, files may change while they are read.
 */
export async function* readArchive(
  context: VolumeTaskContext,
  directory: string,
  isLive: boolean,
): AsyncIterable<Uint8Array> {
  const { child, complaints, ended } = await startTar(context, directory, [
    '--create',
    '--sparse',
    '--warning=no-file-ignored',
    '.',
  ]);
  yield* child.stdout;

  const code = await ended;
  if (code === 0) return;

  const wasKilled = code === null;
  const hasOnlyChanges = complaints.change !== null && complaints.error === null;
  if (wasKilled || !hasOnlyChanges) throw createTarError(complaints.error);
  if (!isLive)
    throw new Error(
      `the files have changed during the backup (${complaints.change}). If that is acceptable, write live: true`,
    );
}

/** Unpacks an archive into an empty directory, with its owners and modes. */
export async function extractArchive(
  context: VolumeTaskContext,
  directory: string,
  archive: AsyncIterable<Uint8Array>,
): Promise<void> {
  // With --ignore-zeros, tar reads to the end of its input, where the checksum is verified.
  const args = [
    '--extract',
    '--same-owner',
    '--same-permissions',
    '--ignore-zeros',
    '--warning=no-timestamp',
  ];
  const { child, complaints, ended } = await startTar(context, directory, args);

  const failure = await pipeline(archive, child.stdin).then(
    () => null,
    (error: NodeJS.ErrnoException) => error,
  );
  const code = await ended;

  // If the download has failed, tar complains too, but only about the end of its input.
  const hasTarClosedInput =
    failure?.code === 'EPIPE' || failure?.code === 'ERR_STREAM_PREMATURE_CLOSE';
  if (failure !== null && !hasTarClosedInput) throw failure;
  if (code !== 0 || failure !== null) throw createTarError(complaints.error ?? complaints.change);
}
