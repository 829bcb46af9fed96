/** Chooses the backup of a restore, and checks all of it before any machine is changed. */

import { createReadStream, createWriteStream } from 'node:fs';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { finished, pipeline } from 'node:stream/promises';
import {
  chooseBackup,
  describeBackup,
  describeLaterBackup,
  listBackups,
} from '../../backups/catalog.ts';
import { decryptBackup, readBackup, readEncrypted } from '../../backups/download.ts';
import { findKey } from '../../backups/keys.ts';
import type { ObjectStore } from '../../backups/object-store.ts';
import { openBackup, readBackupHeader } from '../../manager/backups/file.ts';
import { BackupError, type BackupHeader } from '../../manager/backups/header.ts';
import { openPlainFile } from '../../manager/backups/plain-file.ts';
import { decrypt } from '../../manager/keys/recovery-key.ts';
import type { BackupRef } from '../../model/backups/store.ts';
import { QuorateError } from '../../protocol/errors.ts';
import { formatTime, print, printStderr } from '../../terminal/output.ts';
import type { RestoreRequest } from './plan.ts';

/** A backup that is complete, and that one of the user's keys opens. */
export interface RestoreSource {
  /** The id of the backup in the store, or the path of its file. */
  readonly name: string;
  readonly header: BackupHeader;
  readonly recoveryKey: string;
  /** Reads the backup file from this computer. */
  read(): Readable;
}

/**
 * `folder` gets a copy of the backup. That copy stays encrypted, in case this process is killed.
 */
export async function fetchFromStore(
  store: ObjectStore,
  { backup: id, clusterId }: RestoreRequest,
  keys: readonly string[],
  folder: string,
): Promise<RestoreSource> {
  // The list begins with the newest backup. A backup without a volume is of the cluster itself.
  const all = (await listBackups(store, clusterId)).filter(({ source }) => source.volume === null);
  const ref = chooseBackup(all, { id, clusterId });
  const ofSameCluster = all.filter(({ source }) => source.clusterId === ref.source.clusterId);

  const warning = id == null ? describeLaterBackup(all, ref) : null;
  if (warning !== null) printStderr(`warning: ${warning}`);
  print(`Downloading the backup ${ref.id}, which was made at ${formatTime(ref.createdAt)}.`);

  try {
    const backup = await describeBackup(store, ref);
    const recoveryKey = findKey(backup, keys);
    const path = join(folder, 'backup.age');
    await pipeline(readEncrypted(store, backup), createWriteStream(path, { mode: 0o600 }));
    const read = () => Readable.from(decryptBackup(backup, createReadStream(path), keys));

    // Decrypting the backup to its end proves that it is intact.
    await finished(read().resume());
    const header = await readBackupHeader(ref.id, read());
    return { name: ref.id, header, recoveryKey, read };
  } catch (error) {
    throw withOlderBackup(error, ofSameCluster[ofSameCluster.indexOf(ref) + 1]);
  }
}

/**
 * The time of a cluster's newest backup, and its header, which has the last addresses of the
 * managers. The header is null if it cannot be read, for example because that backup is damaged.
 */
export async function findNewest(store: ObjectStore, clusterId: string, keys: readonly string[]) {
  const ref = (await listBackups(store, clusterId)).find(({ source }) => source.volume === null);
  if (ref === undefined) return null;
  const header = await describeBackup(store, ref)
    .then((backup) => readBackupHeader(ref.id, readBackup(store, backup, keys)))
    .catch(() => null);
  return { createdAt: ref.createdAt, header };
}

/** An older backup loses more data, so only the user may decide to restore one. */
function withOlderBackup(error: unknown, older: BackupRef | undefined): unknown {
  const isDamaged = error instanceof QuorateError && error.code === 'backupDamaged';
  if (!isDamaged || older === undefined) return error;
  return new QuorateError(
    error.code,
    `${error.message}. To restore the backup before it, which was made at ${formatTime(older.createdAt)}, add --backup ${older.id}`,
  );
}

/**
 * For a file that `quorate backup` has written, such as the backup that is saved before an upgrade.
 */
export async function openFromFile(path: string, keys: readonly string[]): Promise<RestoreSource> {
  const { header } = await openBackup(path, undefined, keys);
  // The header has the cluster's certificate authorities, which only the right key decrypts.
  const { cas } = header;
  const recoveryKey = keys.find((key) => cas !== null && decrypt(key, cas) !== null);
  if (recoveryKey === undefined)
    throw new BackupError(
      'recoveryKeyWrong',
      cas === null
        ? `${path} was made without a recovery key, so it lacks the cluster's CA. Restore it by hand with quorate restore, as docs/operations/restore.md describes`
        : `none of your recovery keys opens ${path}. Name the right key with --recovery-key-file. Nothing was changed`,
    );

  const file = await openPlainFile(path, keys);
  return { name: path, header, recoveryKey, read: () => Readable.from(file.read()) };
}
