import { PeerStore } from '../../../storage/peer-book.ts';
import { systemClock } from '../../shared/clock.ts';
import { packageVersion } from '../../shared/package.ts';
import { packStorage } from '../backups/create.ts';
import { saveBackup } from '../backups/file.ts';
import { readUnapplied, replayLog } from './replay.ts';
import { openStopped } from './stopped-manager.ts';

/**
 * Writes a backup of a stopped manager. The backup holds the stored state with the log applied, up
 * to the first entry that fails. The directory keeps its content. Returns the size of the file, and
 * warnings about what the backup lacks. Rejects like `openStopped` and `saveBackup`.
 */
export async function backUpStopped(
  directory: string,
  file: string,
  onProgress: (bytes: number) => void,
): Promise<{ readonly bytes: number; readonly warnings: readonly string[] }> {
  const { storage, self } = await openStopped(directory);
  try {
    const { changes, applied, failure } = await replayLog(storage, await readUnapplied(storage));
    const { clusterId } = storage.recovered.identity;
    const source = { clusterId, name: self.name, clock: systemClock, version: packageVersion() };
    const content = await packStorage(storage, source, { overlay: { changes, applied } });

    const { rejection, divergence } = new PeerStore(directory);
    const warnings: string[] = [];
    if (failure !== null)
      warnings.push(
        `the backup lacks log entries ${failure.index} to ${storage.recovered.lastIndex}, because ${failure.error.message}`,
      );
    if (rejection !== null || divergence !== null)
      warnings.push(
        `${directory} was rejected as an old copy, or its state has diverged: prefer a backup of another manager`,
      );

    return { bytes: await saveBackup(file, content, onProgress), warnings };
  } finally {
    await storage.close();
  }
}
