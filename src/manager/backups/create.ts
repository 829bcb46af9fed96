/*
 * Makes a backup of the cluster's state from a snapshot of a manager's storage. file.ts has the
 * format.
 */
import type { LocalSnapshot, SnapshotOptions, Storage } from '../../../storage/storage.ts';
import {
  ACCESS_KEY,
  decodeAccess,
  decodeMeta,
  encodeAccess,
  META_KEY,
  RECORD_VERSION,
} from '../../cluster/codec/records.ts';
import { createState } from '../../cluster/state/state.ts';
import { formatTimeline } from '../../protocol/cluster-timeline.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Clock } from '../../shared/clock.ts';
import { encryptFor } from '../keys/recovery-key.ts';
import { parseAddressBook } from '../membership/address-book.ts';
import type { Replica } from '../replica/replica.ts';
import { packBackup } from './file.ts';
import { BACKUP_FORMAT, type BackupHeader } from './header.ts';
import {
  isChannelKey,
  isSecretKey,
  sealSecrets,
  withCredentials,
  withoutTarget,
  withoutValues,
} from './secrets.ts';

/**
 * While a backup's snapshot is open, deleted records keep their disk space. So a backup is stopped
 * if it reads less than `MIN_BYTES_PER_PERIOD` in one period. A limit on the total time would make
 * it impossible to back up a large state.
 */
export const PROGRESS_PERIOD_MS = 600_000;
export const MIN_BYTES_PER_PERIOD = 16 << 20;

export interface BackupContext {
  readonly replica: Replica;
  readonly clock: Clock;
  readonly version: string;
}

/**
 * Returns the bytes of a backup with everything that was acknowledged before the call. The cluster
 * keeps working meanwhile. The caller must read to the end or stop the iterator. Rejects with a
 * QuorateError.
 */
export async function createBackup({
  replica,
  clock,
  version,
}: BackupContext): Promise<AsyncIterable<Uint8Array>> {
  // Wait until all committed entries are applied, and then until their changes are on disk.
  await replica.read();
  await replica.flush();
  const { clusterId, name } = replica.config;
  return packStorage(replica.storagePort, { clusterId, name, clock, version });
}

/** The manager whose storage is backed up. */
interface BackupOrigin extends Omit<BackupContext, 'replica'> {
  readonly clusterId: string;
  readonly name: string;
}

/**
 * Returns the bytes of a backup of the stored state. `overlay` adds changes that exist only in
 * memory, such as the replayed log of a stopped manager.
 */
export async function packStorage(
  storage: Storage,
  { clusterId, name, clock, version }: BackupOrigin,
  options: Pick<SnapshotOptions, 'overlay'> = {},
): Promise<AsyncIterable<Uint8Array>> {
  const snapshot = await storage.openSnapshot({ ...options, mapValue: withoutSecrets });
  try {
    return packBackup(
      await createHeader(snapshot, {
        clusterId,
        createdBy: name,
        createdAt: clock.wallMs(),
        version,
      }),
      closeAfter(snapshot, clock),
    );
  } catch (error) {
    await snapshot.close();
    throw error;
  }
}

async function createHeader(
  snapshot: LocalSnapshot,
  origin: Pick<BackupHeader, 'clusterId' | 'createdBy' | 'createdAt' | 'version'>,
): Promise<BackupHeader> {
  const { meta } = snapshot;
  // A new cluster may not have stored these records yet. They then have their initial values.
  const counters = snapshot.get(META_KEY);
  const record = snapshot.get(ACCESS_KEY);
  const { counts, version } = counters === undefined ? createState() : decodeMeta(counters);
  const { cas, recoveryKey } = record === undefined ? createState().access : decodeAccess(record);
  const canSealCas = cas.length > 0 && recoveryKey !== null;

  return {
    format: BACKUP_FORMAT,
    recordVersion: RECORD_VERSION,
    ...origin,
    timeline: formatTimeline(parseAddressBook(meta.configuration).timeline),
    meta,
    tasks: counts,
    clusterVersion: version.number,
    tls: cas.length > 0,
    cas: canSealCas ? encryptFor(recoveryKey, JSON.stringify(cas)) : null,
    ...(await sealSecrets(snapshot, recoveryKey)),
  };
}

/**
 * Removes the CAs, the store's credentials, the values of secrets and the URLs of channels. The
 * header has them encrypted.
 */
function withoutSecrets(key: string, value: Uint8Array): Uint8Array {
  if (key === ACCESS_KEY)
    return encodeAccess({ ...withCredentials(decodeAccess(value), null), cas: [] });
  if (isChannelKey(key)) return withoutTarget(value);
  return isSecretKey(key) ? withoutValues(value) : value;
}

/** Yields the chunks. Closes the snapshot after the last, or when the reader has stalled. */
function closeAfter(snapshot: LocalSnapshot, clock: Clock): AsyncIterable<Uint8Array> {
  const chunks = snapshot.chunks()[Symbol.asyncIterator]();
  let isReading = false;
  let hasStalled = false;

  const close = async (): Promise<void> => {
    // End the iterator first, because it keeps the snapshot open.
    await chunks.return?.();
    await snapshot.close();
  };

  let bytesInPeriod = 0;
  const checkProgress = (): void => {
    hasStalled = bytesInPeriod < MIN_BYTES_PER_PERIOD;
    bytesInPeriod = 0;
    if (!hasStalled) timer = clock.after(PROGRESS_PERIOD_MS, checkProgress);
    // During a read, the generator below closes the snapshot instead.
    else if (!isReading) close().catch(() => undefined);
  };
  let timer = clock.after(PROGRESS_PERIOD_MS, checkProgress);

  return (async function* () {
    try {
      for (;;) {
        if (hasStalled)
          throw new QuorateError(
            'overloaded',
            `the backup was stopped after ${PROGRESS_PERIOD_MS / 60_000} minutes with almost no progress: write it to a faster disk or network`,
          );

        isReading = true;
        const { done, value } = await chunks.next();
        isReading = false;
        if (done === true) return;
        bytesInPeriod += value.length;
        yield value;
      }
    } finally {
      timer.cancel();
      await close();
    }
  })();
}
