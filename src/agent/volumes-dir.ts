/**
 * Where an agent keeps its volumes. For the data directory `data`, the preferred place is beside
 * it, in `data-volumes`, so that the volumes survive if somebody replaces the manager's data. If
 * that place is unusable or may not be durable, the volumes lie inside, in `data/volumes`.
 *
 * They stay inside only if the data directory is a mount point, or its parent is not writable:
 * beside it may be the file system of a container. A directory remembers that it was a mount point,
 * so that an agent on the host does not move them out of reach.
 */
import * as fs from 'node:fs';
import { dirname, join, resolve, sep } from 'node:path';
import { VOLUMES } from '../../storage/directory.ts';
import { syncPath } from '../../system/sync.ts';
import { ConfigError } from '../manager/shared/config.ts';
import type { Logger } from '../shared/logger.ts';
import { tryReadDirectory } from '../shared/try-read.ts';
import { readNodeId } from '../worker/identity.ts';
import { getAgentFolder } from './files.ts';
import { isMountPoint } from './mounts.ts';

const beside = (dataDir: string): string => `${dataDir}-${VOLUMES}`;

/** Whether there is a volume in this directory. False if it is missing or cannot be read. */
export function hasVolumes(directory: string): boolean {
  return tryReadDirectory(directory).some((name) => fs.existsSync(join(directory, name, 'id')));
}

/**
 * For an agent without `--volumes`, returns the directory that has its volumes, or else the
 * directory where they will be created. `dataDir` must exist. Changes nothing.
 */
export function findVolumesDir(dataDir: string): string {
  const realDataDir = fs.realpathSync(dataDir);
  const used = [join(realDataDir, VOLUMES), beside(resolve(dataDir)), beside(realDataDir)].find(
    hasVolumes,
  );
  return used ?? getPreferredDir(realDataDir);
}

/**
 * Like `findVolumesDir`, but first moves volumes out of the data directory if they can lie beside
 * it. The caller must hold the agent's lock.
 */
export async function prepareVolumesDir(dataDir: string, logger: Logger): Promise<string> {
  const realDataDir = fs.realpathSync(dataDir);
  const found = findVolumesDir(dataDir);
  const preferred = getPreferredDir(realDataDir);
  const liesInside = dirname(found) === realDataDir;
  if (found === preferred || !liesInside) return found;

  try {
    fs.renameSync(found, preferred);
  } catch (error) {
    logger.log('warn', `the volumes stay in ${found}: ${(error as Error).message}`);
    return found;
  }

  await syncPath(dirname(preferred));
  logger.log('info', `the volumes were moved from ${found} to ${preferred}`);
  return preferred;
}

/**
 * Throws ConfigError if `volumes` would be mistaken for files of the manager, and moved with them.
 */
export function checkVolumesOption(dataDir: string, volumes: string): void {
  const isIn = (parent: string) => (resolve(volumes) + sep).startsWith(resolve(parent) + sep);
  if (isIn(dataDir) && !isIn(join(dataDir, VOLUMES)))
    throw new ConfigError(
      `--volumes ${volumes}: this lies among the manager's files in ${dataDir}. Choose a directory outside of it`,
    );
}

const getMountMarker = (realDataDir: string): string =>
  join(getAgentFolder(realDataDir), 'mounted');

/**
 * Records that the data directory is a mount point with no directory for volumes beside it, as in a
 * container. Another agent may open the data directory at a different path, such as on the host,
 * and must not put the volumes where this agent cannot reach them.
 */
export function recordMount(realDataDir: string): void {
  try {
    if (isMountPoint(realDataDir) && !fs.existsSync(beside(realDataDir)))
      fs.writeFileSync(getMountMarker(realDataDir), '');
  } catch {
    // An agent must start on a full disk.
  }
}

/** Chooses between `data/volumes` and `data-volumes`, regardless of where the volumes are now. */
function getPreferredDir(realDataDir: string): string {
  const inside = join(realDataDir, VOLUMES);
  const sibling = beside(realDataDir);
  const isSiblingMounted = fs.existsSync(sibling) && isMountPoint(sibling);
  if (fs.existsSync(getMountMarker(realDataDir)) && !isSiblingMounted) return inside;

  // The operator may have linked or mounted a separate disk at `data/volumes`.
  const hasDiskInside =
    fs.existsSync(inside) && (fs.realpathSync(inside) !== inside || isMountPoint(inside));
  if (hasDiskInside) return inside;

  // The parent of a mount point may be on a temporary file system, such as that of a container.
  if (isMountPoint(realDataDir)) return isSiblingMounted ? sibling : inside;

  const canUseSibling = fs.existsSync(sibling) || isWritable(dirname(realDataDir));
  return canUseSibling ? sibling : inside;
}

function isWritable(path: string): boolean {
  try {
    fs.accessSync(path, fs.constants.W_OK);
    return true;
  } catch {
    return false;
  }
}

/**
 * Finds volumes that were left behind, for example by `mv data data.old`. If `dataDir` has no
 * volumes, this returns the volume directories of its siblings that belong to the same node. They
 * may be stale copies, so only a person can choose among them.
 */
export function findLeftVolumes(dataDir: string, nodeId: string): string[] {
  if (hasVolumes(findVolumesDir(dataDir))) return [];
  const parent = dirname(resolve(dataDir));
  try {
    return fs
      .readdirSync(parent)
      .map((name) => join(parent, name))
      .filter((other) => readNodeId(getAgentFolder(other)) === nodeId)
      .map(findVolumesDir)
      .filter(hasVolumes);
  } catch {
    return [];
  }
}
