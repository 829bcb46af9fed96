import { createReadStream } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { decrypt } from '../keys/recovery-key.ts';
import { readBackupHeader } from './file.ts';
import type { BackupHeader } from './header.ts';

/**
 * Does for the files beside a backup what backups/replaced-key.ts does for a store. Returns the path
 * of the cluster's newest backup there if `recoveryKey` does not open that backup, or else null.
 */
export async function findFileWithOtherKey(
  path: string,
  { clusterId, createdAt }: BackupHeader,
  recoveryKey: string,
): Promise<string | null> {
  const directory = dirname(path);
  // The directory can be unreadable, and can have any other files. Neither must prevent a restore.
  const entries = await readdir(directory, { withFileTypes: true }).catch(() => []);

  let newest = { createdAt, pathWithOtherKey: null as string | null };
  for (const entry of entries) {
    if (!entry.isFile() || !entry.name.endsWith('.backup')) continue;
    const file = join(directory, entry.name);
    const header = await readBackupHeader(file, createReadStream(file)).catch(() => null);
    if (header?.clusterId !== clusterId || header.createdAt <= newest.createdAt) continue;

    const box = header.cas ?? header.secrets;
    if (box == null) continue;
    const hasOtherKey = decrypt(recoveryKey, box) === null;
    newest = { createdAt: header.createdAt, pathWithOtherKey: hasOtherKey ? file : null };
  }
  return newest.pathWithOtherKey;
}
