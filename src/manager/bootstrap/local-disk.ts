/*
 * A manager relies on a lock to keep a second process out of its data directory, and on `fsync` to
 * make a write durable. A network file system guarantees neither, so no manager is set up on one.
 */
import { statfsSync } from 'node:fs';
import { isLinux } from '../../../system/platform.ts';
import { ConfigError } from '../shared/config.ts';

/** By their types in statfs(2). Linux has had three clients for SMB. */
const NETWORK_FILE_SYSTEMS = new Map([
  [0x6969, 'NFS'],
  [0x517b, 'SMB'],
  [0xff534d42, 'SMB'],
  [0xfe534d42, 'SMB'],
]);

/** Throws ConfigError if this existing directory is on a network file system. */
export function requireLocalDisk(directory: string): void {
  if (!isLinux || process.env['QUORATE_VOLATILE'] === '1') return;

  const fileSystem = NETWORK_FILE_SYSTEMS.get(statfsSync(directory).type);
  if (fileSystem !== undefined)
    throw new ConfigError(
      `${directory} is on ${fileSystem}, where locks and syncs are not reliable, so no manager was set up there. Put the data directory on a local disk or a block device. If the tasks may be lost, set QUORATE_VOLATILE=1`,
    );
}
