/** Gives a container the files and the stdin that were sent with its task. */
import { addAbortSignal, Readable } from 'node:stream';
import { finished, pipeline } from 'node:stream/promises';
import type { ContainerRun } from '../../../model/task.ts';
import { hasSentStdin, STDIN_ENTRY } from '../../../model/tasks/archive.ts';
import { type Clock, pause } from '../../../shared/clock.ts';
import {
  type FolderEntries,
  type FolderEntry,
  getEntryTime,
  packFolder,
  withParents,
} from '../../../shared/folder-archive.ts';
import { isCovered } from '../file-selection.ts';
import { CONTAINER_WORK_DIRECTORY, MISSING_STDIN, SENT_MODE_BITS } from '../work-directory.ts';
import type { DockerClient } from './client.ts';
import { findUser } from './results-archive.ts';

/** An engine reports whole seconds, so a rewrite shows only if the sent file is older than this. */
const MIN_AGE_MS = 2000;
/** We do not wait for a file that is dated further ahead, because its sender's clock is wrong. */
const MAX_WAIT_MS = 5000;

/** Creates the working directory in a created container, for the container's user. */
export async function putWorkDirectory(
  { docker, clock }: { readonly docker: DockerClient; readonly clock: Clock },
  id: string,
  run: ContainerRun,
  sent: FolderEntries,
  signal: AbortSignal,
): Promise<void> {
  const top = CONTAINER_WORK_DIRECTORY.slice(1);
  let waitMs = 0;
  async function* listEntries(): AsyncGenerator<FolderEntry> {
    yield { path: top, type: 'directory', mtime: new Date(clock.wallMs()) };
    for await (const entry of withParents(sent)) {
      if (entry.path === STDIN_ENTRY && hasSentStdin(run)) continue;

      const path = `${top}/${entry.path}`;
      const mayBeCollected = entry.type === 'file' && isCovered(entry.path, run.collect ?? []);
      yield mayBeCollected ? { ...entry, path, modeBits: SENT_MODE_BITS } : { ...entry, path };

      const untilOldMs = getEntryTime(entry).getTime() + MIN_AGE_MS - clock.wallMs();
      if (mayBeCollected && untilOldMs <= MAX_WAIT_MS) waitMs = Math.max(waitMs, untilOldMs);
    }
  }

  const archive = await packFolder(listEntries(), await findUser(docker, id));
  // The engine's request would report a bad archive as an outage of the engine, if at all.
  await Promise.all([finished(archive), docker.archives.extractUntil(id, archive, '/', signal)]);
  if (waitMs > 0) await pause(clock, waitMs, signal);
}

/**
 * Connects the sent stdin to a container that is about to start. The container sees the end of its
 * input when the connection ends, for whatever reason.
 */
export async function attachStdin(
  docker: DockerClient,
  id: string,
  sent: AsyncIterable<FolderEntry>,
  signal: AbortSignal,
): Promise<void> {
  const content = await findStdin(sent);
  const socket = await docker.containers.attachInput(id);
  // The writes fail if the program exits without having read everything, which is its right.
  pipeline(content, addAbortSignal(signal, socket).resume()).catch(() => {});
}

async function findStdin(sent: AsyncIterable<FolderEntry>): Promise<Readable> {
  // Leaving a `for await` would close the archive before the content has been read.
  const entries = sent[Symbol.asyncIterator]();
  for (;;) {
    const { done, value: entry } = await entries.next();
    if (done) throw new Error(MISSING_STDIN);
    if (entry.path === STDIN_ENTRY && entry.type === 'file') return Readable.from(entry.content);
  }
}
