/**
 * The agent that holds the lock of a directory runs its manager. Embedded agents that find it
 * locked stay connected to the lock's socket: the holder tells them how to reach the manager, and
 * the end of the connection tells them to try the lock again. Only the directory's owner can reach
 * that socket.
 */
import { statSync } from 'node:fs';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { createDirectory, openFailed } from '../../storage/directory.ts';
import { readIdentity } from '../../storage/read-identity.ts';
import { StorageError } from '../../storage/storage.ts';
import { connectToHolder, lockFolder } from '../../system/folder-lock.ts';
import { createOwnDirectory } from '../../system/root-directory.ts';
import { releaseReserveForStartup } from '../manager/shared/reserve-file.ts';
import { LineSplitter } from '../protocol/ndjson.ts';
import { sleep, systemClock } from '../shared/clock.ts';
import { ignoreInGit } from '../shared/git-ignore.ts';
import { getAgentFolder, getNodeFolder, toRealPath } from './files.ts';
import type { ManagerInfo, ManagerSetup, VolumePlan } from './messages.ts';

/** A file watcher may start the next process while the previous one is still ending. */
const LOCK_WAIT_MS = 2000;
const RETRY_MS = 100;
const MAX_LINE_BYTES = 64 << 20;

/** A line from the holder. Any byte in the other direction requests `metrics`. */
export type HolderMessage =
  /** Sent when the manager serves, and again with each new token. */
  | {
      readonly type: 'ready';
      readonly info: ManagerInfo;
      readonly flags: ManagerSetup['flags'];
      readonly volumes: string | undefined;
    }
  | { readonly type: 'volumes'; readonly plan: VolumePlan }
  | { readonly type: 'metrics'; readonly text: string };

export interface Sharing {
  /** Receives each agent that joins, once this agent holds the lock. */
  accept(joiner: Socket): void;
  /** Receives each holder's messages until this agent gets the lock. A rejection ends the wait. */
  onMessage(message: HolderMessage, holder: Socket): Promise<void>;
  /** Called before each attempt to take over from a holder. An exception also ends the wait. */
  beforeTakeover(): void;
}

export const sendToJoiner = (joiner: Socket, message: HolderMessage): void =>
  void joiner.write(`${JSON.stringify(message)}\n`);

/**
 * Resolves when this thread holds the lock, which is released when the thread ends. With `sharing`,
 * the call waits for as long as another embedded agent holds the lock. Rejects with a StorageError
 * if this is not a data directory, or if the directory is in use and cannot be shared.
 */
export async function lockDirectory(directory: string, sharing: Sharing | null): Promise<void> {
  const realPath = toRealPath(directory);
  const path = join(getAgentFolder(realPath), 'lock');
  let hasJoined = false;

  // Each round follows the current holder, if there is one, and then tries the lock. The time limit
  // ends once this agent has joined a holder: it will either take over or join the next holder.
  for (let waitedMs = 0; hasJoined || waitedMs < LOCK_WAIT_MS; waitedMs += RETRY_MS) {
    if (sharing !== null) {
      // This call lasts for as long as the holder serves this agent, which may be days.
      const wasServed = await followHolder(path, realPath, sharing);
      if (wasServed) hasJoined = true;
    }

    // In a takeover, the previous holder has already prepared the folder.
    if (hasJoined) sharing?.beforeTakeover();
    else await prepareFolder(directory);

    const lock = await lockFolder(path, sharing?.accept).catch((error: unknown) => {
      throw openFailed(directory, error);
    });
    if (lock !== null) return;
    await sleep(systemClock, RETRY_MS);
  }

  throw new StorageError(
    'storageLocked',
    `The data directory ${directory} is in use by another agent. Stop that one first, or give this one a directory of its own.`,
  );
}

/**
 * Passes the holder's messages on until the holder closes the connection or dies. Resolves with
 * false if there is no holder, or if the holder sent nothing.
 */
async function followHolder(
  lockPath: string,
  directory: string,
  sharing: Sharing,
): Promise<boolean> {
  const holder = await connectToHolder(lockPath);
  if (holder === null) return false;
  requireOwner(directory);

  let wasServed = false;
  for await (const message of readMessages(holder)) {
    wasServed = true;
    await sharing.onMessage(message, holder);
  }
  return wasServed;
}

/** Locks the first node of the directory that no process serves, and returns its number. */
export async function lockNode(directory: string): Promise<number> {
  try {
    for (let number = 1; ; number++) {
      const lock = await lockFolder(join(getNodeFolder(directory, number), 'node-lock'));
      if (lock !== null) return number;
    }
  } catch (error) {
    throw openFailed(directory, error);
  }
}

async function prepareFolder(directory: string): Promise<void> {
  // Check the directory first, so that nothing is created among another program's files.
  await readIdentity(directory);
  try {
    // The first call creates the directory so that it survives a power cut. If this process is
    // root, the second call makes sure that no other user can write to the directory.
    await createDirectory(directory);
    createOwnDirectory(directory, 0o700);
    // The lock needs a block of the disk.
    await releaseReserveForStartup(directory);
    ignoreInGit(directory);
    createOwnDirectory(getAgentFolder(directory), 0o700);
  } catch (error) {
    throw openFailed(directory, error);
  }
}

/**
 * Only the owner may join. Root could enter the folder, but would leave files that the owner cannot
 * use.
 */
function requireOwner(directory: string): void {
  const { uid } = statSync(getAgentFolder(directory));
  const isOwner = process.geteuid === undefined || process.geteuid() === uid;
  if (!isOwner)
    throw new StorageError(
      'storageLocked',
      `The data directory ${directory} is in use by an agent of user ${uid}, and only that user can join it.`,
    );
}

async function* readMessages(holder: Socket): AsyncGenerator<HolderMessage> {
  const splitter = new LineSplitter(MAX_LINE_BYTES);
  try {
    for await (const chunk of holder) {
      for (const { text } of splitter.push(chunk)) yield JSON.parse(text ?? '');
    }
  } catch {
    // The holder was killed.
  }
}
