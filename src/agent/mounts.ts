/** What is mounted where. proc_pid_mountinfo(5) has the format of the table. */
import * as fs from 'node:fs';
import { dirname } from 'node:path';

const TABLE = '/proc/self/mountinfo';

/** A bind mount may have the device of its parent, so the table is asked too. */
export const isMountPoint = (path: string): boolean =>
  fs.statSync(path).dev !== fs.statSync(dirname(path)).dev || findMountedDirectory(path) !== null;

/**
 * The directory that is mounted at this path, from the root of that directory's own file system,
 * such as `/var/lib/docker/volumes/jobs/_data`. Null if the table has no mount at this path.
 */
export function findMountedDirectory(path: string): string | null {
  // The table has white space and backslashes in octal, such as \040.
  const escaped = path.replace(
    /[ \t\n\\]/g,
    (character) => `\\${character.charCodeAt(0).toString(8).padStart(3, '0')}`,
  );

  const lines = fs.existsSync(TABLE) ? fs.readFileSync(TABLE, 'utf8').split('\n') : [];
  const mounts = lines.map((line) => line.split(' '));
  // The fourth field is the mounted directory, and the fifth is the mount point.
  return mounts.findLast((fields) => fields[4] === escaped)?.[3] ?? null;
}
