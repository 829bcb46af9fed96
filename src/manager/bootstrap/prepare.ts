/**
 * `quorate init` and `quorate join` record in an empty directory which cluster it is for. That
 * record is the *intent*, which the manager carries out at its first start (enter-cluster.ts).
 */
import { existsSync } from 'node:fs';
import * as fsp from 'node:fs/promises';
import { join, resolve } from 'node:path';
import {
  createDirectory,
  isIgnored,
  JOINING,
  KEYS,
  openFailed,
  PEERS,
  RETIRED,
  START,
} from '../../../storage/directory.ts';
import { requireUnlocked } from '../../../storage/level-storage.ts';
import { readIdentity } from '../../../storage/read-identity.ts';
import { StorageError } from '../../../storage/storage.ts';
import { ignoreInGit } from '../../shared/git-ignore.ts';
import { type Random, randomString, systemRandom } from '../../shared/random.ts';
import { ConfigError } from '../shared/config.ts';
import { type BootstrapIntent, CLUSTER_ID_LENGTH, createEmptyIntent } from './bootstrapper.ts';
import { requireOwner, requireOwnerOfEmpty } from './directory-owner.ts';
import { readIntent, writeIntent } from './enter-cluster.ts';
import { requireLocalDisk } from './local-disk.ts';

/** The intent of a disk to bootstrap a new cluster alone. */
export const createInitIntent = (random: Random): BootstrapIntent => ({
  ...createEmptyIntent(random),
  newClusterId: randomString(random, CLUSTER_ID_LENGTH),
});

/** Writes the intent to an empty directory. On ConfigError or StorageError nothing is changed. */
export async function prepareDirectory(path: string, intent: BootstrapIntent): Promise<string> {
  if (intent.joinTarget !== null) await discardRefusedInit(resolve(path));
  const directory = await ensureEmptyDirectory(path);
  writeIntent(directory, intent);
  return directory;
}

/**
 * Removes the CA and the first token that `quorate init` left behind, if the new cluster was
 * refused because another cluster already existed.
 */
async function discardRefusedInit(directory: string): Promise<void> {
  if (!existsSync(directory) || (await readIdentity(directory)) !== null) return;
  if (readIntent(directory)?.existing === undefined) return;
  requireOwnerOfEmpty(directory);
  // The file that records the refusal is removed last, so the refusal survives an interruption.
  await fsp.rm(join(directory, KEYS), { recursive: true, force: true });
  await fsp.rm(join(directory, JOINING));
}

/**
 * Creates the directory if needed, and returns its absolute path. Rejects with ConfigError or
 * StorageError if the directory is in use, or is on a network file system.
 */
export async function ensureEmptyDirectory(path: string): Promise<string> {
  const directory = resolve(path);
  const identity = await readIdentity(directory);
  if (identity !== null)
    throw new ConfigError(
      `${directory} belongs to a manager of cluster ${identity.clusterId}: start that manager. If it was removed, \`quorate join ADDRESS --rejoin\` moves its data aside, and so does \`quorate restore --replace\``,
    );
  if (existsSync(directory) && readIntent(directory) !== null)
    throw new ConfigError(
      `${directory} was prepared before: start its manager, or remove ${JOINING} and ${KEYS} in it to start over`,
    );

  await createDirectory(directory).catch((error: unknown) => {
    throw openFailed(directory, error);
  });
  requireOwnerOfEmpty(directory);
  requireLocalDisk(directory);
  ignoreInGit(directory);
  return directory;
}

/** If the server id cannot be read, the name of the subfolder for retired data gives the reason. */
const UNREADABLE: Partial<Record<StorageError['code'], string>> = {
  storageDamaged: 'damaged',
  dataTooOld: 'old-release',
  formatVersion: 'other-version',
};

/**
 * Moves a server's data and keys to a subfolder. Returns the subfolder's path, or null if there is
 * no data. The worker and the volumes of an agent stay in place.
 */
export async function retireDirectory(path: string): Promise<string | null> {
  const directory = resolve(path);
  requireOwner(directory);
  const identity = await readIdentity(directory).catch((error: unknown) => {
    // Without a readable position file, the history of starts shows that this is a manager's data.
    const reason = error instanceof StorageError ? UNREADABLE[error.code] : undefined;
    if (reason === undefined || !existsSync(join(directory, START))) throw error;
    return { serverId: `${reason}-${randomString(systemRandom, 6)}` };
  });
  if (identity === null) return null;

  // The new manager would be refused there, so the old manager's data must stay in place.
  requireLocalDisk(directory);
  await requireUnlocked(directory);
  let retiredPath = join(directory, `${RETIRED}${identity.serverId}`);
  // Each restore of one backup gets the same server id.
  if (existsSync(retiredPath)) retiredPath += `-${randomString(systemRandom, 6)}`;
  await fsp.mkdir(retiredPath);

  // The storage ignores the files that are not its own. Of those, the address book, the history of
  // starts and the keys belong to the server too.
  const names = (await fsp.readdir(directory)).filter(
    (name) => !isIgnored(name) || [PEERS, START, KEYS].includes(name),
  );
  // Move the position file last, so that the directory keeps its identity if this is interrupted.
  names.sort((a, b) => Number(a === 'position') - Number(b === 'position'));
  for (const name of names) await fsp.rename(join(directory, name), join(retiredPath, name));
  return retiredPath;
}
