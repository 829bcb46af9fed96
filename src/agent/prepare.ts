/** What an agent does without being asked, and `quorate manager` leaves to its operator. */
import { join } from 'node:path';
import { createDirectory, openFailed } from '../../storage/directory.js';
import { readIdentity } from '../../storage/peek.js';
import { StorageError } from '../../storage/storage.js';
import { sleep, systemClock } from '../shared/clock.js';
import { readIntent, writeIntent } from '../manager/bootstrap/enter.js';
import { createInitialCa } from '../manager/bootstrap/keyring.js';
import { createInitIntent } from '../manager/bootstrap/prepare.js';
import { ConfigError } from '../manager/shared/config.js';
import { parseToken } from '../protocol/token.js';
import { systemRandom } from '../shared/random.js';
import { type FolderLock, lockFolder } from '../worker/shared/folder-lock.js';
import { createOwnDirectory } from '../worker/shared/root-directory.js';
import { getAgentFolder } from './files.js';
import { ignoreInGit } from '../shared/git-ignore.js';
import { releaseReserveForStartup } from '../manager/disk-watch.js';

/** A file watcher may start the next process while the previous one is still ending. */
const LOCK_WAIT_MS = 2000;
const RETRY_MS = 100;

/** Rejects with a StorageError if this is not a data directory, or if another agent uses it. */
export async function lockDirectory(directory: string): Promise<FolderLock> {
  // First, so that nothing is created among another program's files.
  await readIdentity(directory);
  const folder = getAgentFolder(directory);
  try {
    await createDirectory(directory);
    createOwnDirectory(directory, 0o700);
    // The lock needs a block of the disk.
    await releaseReserveForStartup(directory);
    ignoreInGit(directory);
    createOwnDirectory(folder, 0o700);
    for (let waitedMs = 0; waitedMs < LOCK_WAIT_MS; waitedMs += RETRY_MS) {
      const lock = await lockFolder(join(folder, 'lock'));
      if (lock !== null) return lock;
      await sleep(systemClock, RETRY_MS);
    }
  } catch (error) {
    throw openFailed(directory, error);
  }
  throw new StorageError(
    'storageLocked',
    `The data directory ${directory} is in use by another agent. Stop that one first, or give this one a directory of its own.`,
  );
}

/**
 * Makes an empty directory bootstrap a cluster, unless it has peers: it may be a wiped disk, which
 * must join them. Throws ConfigError if `token` does not fit.
 */
export async function prepareEmptyDirectory(
  directory: string,
  hasPeers: boolean,
  token: string | undefined,
): Promise<void> {
  if ((await readIdentity(directory)) !== null) return;
  if (token !== undefined && parseToken(token)?.role !== 'admin')
    throw new ConfigError(
      'an agent joins with a token of the role admin, because it is a manager, a worker and a client: quorate tokens create NAME --role admin',
    );
  if (readIntent(directory) !== null || hasPeers) return;
  if (token !== undefined)
    throw new ConfigError(
      `${directory} is empty: to join the cluster of the token, give --initial-cluster. To bootstrap a new cluster, give no token`,
    );
  const intent = createInitIntent(systemRandom);
  // The CA is needed only when the agent gets peers, but cannot be added then.
  createInitialCa(systemRandom, directory, intent.newClusterId as string, systemClock.wallMs());
  writeIntent(directory, intent);
}
