/** Where an agent keeps its volumes: docs/decisions/services.md#where-an-agent-keeps-volumes. */
import * as fs from 'node:fs';
import { dirname, join, resolve, sep } from 'node:path';
import { VOLUMES } from '../../storage/directory.js';
import { syncPath } from '../../system/sync.js';
import { ConfigError } from '../manager/shared/config.js';
import type { Logger } from '../shared/logger.js';
import { readNodeId } from '../worker/identity.js';
import { getAgentFolder } from './files.js';

const beside = (dataDir: string): string => `${dataDir}-${VOLUMES}`;

/** Whether there is a volume in this directory. False if it is missing or cannot be read. */
export function hasVolumes(directory: string): boolean {
  try {
    return fs.readdirSync(directory).some((name) => fs.existsSync(join(directory, name, 'id')));
  } catch {
    return false;
  }
}

/**
 * For an agent without `--volumes`, returns the directory that has its volumes, or else the
 * directory where they will be created. `dataDir` must exist. Changes nothing.
 */
export function findVolumesDir(dataDir: string): string {
  const real = fs.realpathSync(dataDir);
  const used = [join(real, VOLUMES), beside(resolve(dataDir)), beside(real)].find(hasVolumes);
  return used ?? getPreferredDir(real);
}

/**
 * Like `findVolumesDir`, but first moves volumes out of the data directory if they can lie beside
 * it. The caller must hold the agent's lock.
 */
export async function prepareVolumesDir(dataDir: string, logger: Logger): Promise<string> {
  const real = fs.realpathSync(dataDir);
  const found = findVolumesDir(dataDir);
  const preferred = getPreferredDir(real);
  if (found === preferred || dirname(found) !== real) return found;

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

/** Throws ConfigError if `volumes` would be mistaken for files of the manager, and moved with them. */
export function checkVolumesOption(dataDir: string, volumes: string): void {
  const isIn = (parent: string) => (resolve(volumes) + sep).startsWith(resolve(parent) + sep);
  if (isIn(dataDir) && !isIn(join(dataDir, VOLUMES)))
    throw new ConfigError(
      `--volumes ${volumes}: this lies among the manager's files in ${dataDir}. Choose a directory outside of it`,
    );
}

const getMountMarker = (real: string): string => join(getAgentFolder(real), 'mounted');

/**
 * Records that the data directory is a mount point with no directory for volumes beside it, as in a
 * container. Another agent may open the data directory at a different path, such as on the host,
 * and must not put the volumes where this agent cannot reach them.
 */
export function recordMount(real: string): void {
  try {
    if (isMountPoint(real) && !fs.existsSync(beside(real)))
      fs.writeFileSync(getMountMarker(real), '');
  } catch {
    // An agent must start on a full disk.
  }
}

function getPreferredDir(real: string): string {
  const inside = join(real, VOLUMES);
  const hasOwnMount = fs.existsSync(beside(real)) && isMountPoint(beside(real));
  if (fs.existsSync(getMountMarker(real)) && !hasOwnMount) return inside;

  // An operator has mounted or linked another disk at the inner path.
  if (fs.existsSync(inside) && (fs.realpathSync(inside) !== inside || isMountPoint(inside)))
    return inside;

  // The parent of a mount point may be on a temporary file system, such as that of a container.
  const canLieBeside = fs.existsSync(beside(real))
    ? !isMountPoint(real) || isMountPoint(beside(real))
    : !isMountPoint(real) && isWritable(dirname(real));
  return canLieBeside ? beside(real) : inside;
}

function isMountPoint(path: string): boolean {
  if (fs.statSync(path).dev !== fs.statSync(dirname(path)).dev) return true;

  // A bind mount may have the device of its parent. See proc_pid_mountinfo(5) for the format.
  const table = '/proc/self/mountinfo';
  const escaped = path.replace(
    /[ \t\n\\]/g,
    (character) => `\\${character.charCodeAt(0).toString(8).padStart(3, '0')}`,
  );
  const mounts = fs.existsSync(table) ? fs.readFileSync(table, 'utf8').split('\n') : [];
  return mounts.some((line) => line.split(' ')[4] === escaped);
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
