import { PeerStore } from '../../storage/peer-book.ts';
import { readIdentity } from '../../storage/read-identity.ts';
import { findManager, parseAddressBook } from './membership/address-book.ts';
import type { ManagerOptions } from './options.ts';

/**
 * Adds the name that is stored on the manager's disk, if any. The default name is the host name,
 * which may have changed, and the manager must still find its address in --initial-cluster.
 */
export async function withMemberName(flags: ManagerOptions): Promise<ManagerOptions> {
  const { dataDir, initialCluster } = flags;
  if (!dataDir || initialCluster === undefined) return flags;

  // `inspectDirectory` will report a directory that cannot be read.
  const identity = await readIdentity(dataDir).catch(() => null);
  if (identity === null) return flags;

  const book = parseAddressBook({ book: new PeerStore(dataDir).book.text });
  return { ...flags, memberName: findManager(book, identity.serverId)?.name };
}
