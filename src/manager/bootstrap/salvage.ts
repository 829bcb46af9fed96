/**
 * The last resort for a damaged data directory that no peer can repair. A salvage builds a state
 * from whatever is still readable (salvage-state.ts), and restores that state into a new directory
 * as if it were a backup.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { logIndex, term } from '../../../raft/ids.ts';
import { plainConfiguration } from '../../../raft/membership.ts';
import { DATABASE } from '../../../storage/directory.ts';
import { probeLock } from '../../../storage/level-storage.ts';
import { PeerStore } from '../../../storage/peer-book.ts';
import { type Remains, readRemains, toChunks } from '../../../storage/salvage.ts';
import {
  ACCESS_KEY,
  decodeAccess,
  encodeAccess,
  RECORD_VERSION,
} from '../../cluster/codec/records.ts';
import type { CertificateAuthority } from '../../model/access/credentials.ts';
import { formatTimeline } from '../../protocol/cluster-timeline.ts';
import { packageVersion } from '../../shared/package.ts';
import { BACKUP_FORMAT, type BackupHeader } from '../backups/header.ts';
import { readKeyring } from '../keys/keyring.ts';
import { findManager, hasJoined, parseAddressBook } from '../membership/address-book.ts';
import { ConfigError } from '../shared/config.ts';
import { requireNoQuorum } from './live-cluster.ts';
import { type RestoreOptions, restore } from './restore.ts';
import { type SalvagedState, salvageState } from './salvage-state.ts';

/** What can be saved of a damaged data directory, for the operator who decides on it. */
export interface SalvageReport extends Omit<SalvagedState, 'records' | 'state'> {
  readonly clusterId: string;
  readonly name: string;
  /** The numbers of unfinished and finished jobs. */
  readonly tasks: number;
  readonly finished: number;
  /** The names of the other managers, whose disks may have more. */
  readonly others: readonly string[];
}

export interface Salvage {
  readonly report: SalvageReport;
  /** Fills an empty directory as `restore --take-over` does, and rejects as `restore` does. */
  save(
    options: Pick<RestoreOptions, 'directory' | 'random' | 'wallMs'>,
  ): ReturnType<typeof restore>;
}

/**
 * Reads the directory of a stopped manager, and never changes it. Rejects with ConfigError,
 * ClusterRunningError, TooOldError or StorageError (if locked, or of another format).
 */
export async function openSalvage(directory: string): Promise<Salvage> {
  if (!existsSync(join(directory, DATABASE)))
    throw new ConfigError(
      `${directory} has no database: give the data directory of a stopped manager, or restore a backup`,
    );
  await probeLock(directory);

  const remains = readRemains(directory);
  const { identity } = remains;
  const text = readNewestBook(directory, remains);
  const book = parseAddressBook({ book: text });
  const self = identity && findManager(book, identity.serverId);
  if (identity === null || self === null)
    throw new ConfigError(
      `nothing readable in ${directory} says which manager it is: restore a backup`,
    );

  const { clusterId } = identity;
  const voters = book.managers.filter(({ votes }) => votes).map(({ id }) => id);
  const configuration = { ...plainConfiguration(voters), book: text };
  await requireNoQuorum(clusterId, configuration);

  const { records, state, ...summary } = await salvageState(remains);
  const { counts, access, version } = state;
  const meta = { index: logIndex(summary.lastIndex), term: term(remains.term), configuration };

  const tls = self.api.startsWith('https:');
  // Tokens are revoked if changes of the access record may be lost. That record has the CAs too.
  const cas = chooseCas(directory, access.cas, summary.hasRevokedTokens);
  // As in a backup, the CAs are passed beside the records.
  const record = records.get(ACCESS_KEY);
  if (record !== undefined)
    records.set(ACCESS_KEY, encodeAccess({ ...decodeAccess(record), cas: [] }));

  return {
    report: {
      clusterId,
      name: self.name,
      tasks: counts.pending + counts.assigned + counts.running,
      finished: counts.succeeded + counts.failed + counts.cancelled,
      others: book.managers
        .filter((entry) => entry !== self && hasJoined(entry))
        .map(({ name }) => name),
      ...summary,
    },
    save(options) {
      const header: BackupHeader = {
        format: BACKUP_FORMAT,
        clusterId,
        timeline: formatTimeline(book.timeline),
        createdAt: options.wallMs,
        createdBy: self.name,
        version: packageVersion(),
        recordVersion: RECORD_VERSION,
        clusterVersion: version.number,
        meta,
        tasks: counts,
        tls,
        cas: null,
      };
      const chunks = () => toChunks(records.readers, clusterId, meta);
      // An agent without TLS keeps its CA out of the state.
      const needsCas = tls || access.cas.length > 0;
      return restore(
        { header, bytes: 0, chunks },
        {
          ...options,
          name: self.name,
          takeOver: { cas: needsCas ? cas : null },
        },
      );
    },
  };
}

/** The address book as JSON, from the database or from the file of peers, whichever is newer. */
function readNewestBook(directory: string, remains: Remains): string {
  // Each write to the database has a *head*, which names the last applied entry. Take the newest.
  const { head } = remains.batches.at(-1) ?? remains;
  const stored = head?.applied;
  const known = new PeerStore(directory).book;
  const isStoredNewer = stored !== undefined && (known.text === '' || stored.index > known.index);
  return isStoredNewer ? stored.configuration.book : known.text;
}

/** The keyring has a second copy of the CAs. Returns a copy that can sign, or null. */
function chooseCas(
  directory: string,
  ofState: readonly CertificateAuthority[],
  mayStateBeOutdated: boolean,
): readonly CertificateAuthority[] | null {
  const ofKeyring = readKeyring(directory)?.cas ?? [];
  const bestFirst = mayStateBeOutdated ? [ofKeyring, ofState] : [ofState, ofKeyring];
  return bestFirst.find((cas) => cas.at(-1)?.key) ?? null;
}
