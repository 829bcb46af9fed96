import { closeSync, constants, openSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';

const RULES = '\n# The data and keys of Quorate must not be committed.\n*\n!/.gitkeep\n';

/**
 * Keeps `git add` from taking the files in a directory that belongs to Quorate alone. It never
 * throws, because a process must also start on a full disk. The next start tries again.
 */
export function ignoreInGit(directory: string): void {
  const { O_RDWR, O_APPEND, O_CREAT, O_NOFOLLOW } = constants;
  try {
    const file = openSync(
      join(directory, '.gitignore'),
      O_RDWR | O_APPEND | O_CREAT | O_NOFOLLOW,
      0o600,
    );
    try {
      if (!/^\*$/m.test(readFileSync(file, 'utf8'))) writeSync(file, RULES);
    } finally {
      closeSync(file);
    }
  } catch {
    // If the directory cannot be written at all, its first real write reports that.
  }
}
