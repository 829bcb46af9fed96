/**
 * Sets the store for backups (an S3 bucket) that cluster.yaml names. The setting is kept in the
 * cluster, so nothing restarts. Backups are encrypted for the `recipient`, which is the public half
 * of the recovery key. A drill is a restore that makes an independent copy of a cluster.
 */
import { existsSync } from 'node:fs';
import { readStoreCredentials } from '../backups/credentials.ts';
import { toPublicKey, toRecipient } from '../backups/keys.ts';
import { formatStore } from '../model/backups/store.ts';
import type { BackupStoreResponse } from '../protocol/backups/store-schemas.ts';
import { QuorateError } from '../protocol/errors.ts';
import { print } from '../terminal/output.ts';
import type { ClusterApi } from './api.ts';
import type { BackupsSection } from './cluster-file.ts';
import { describeStoreChange, planStore, type StoreChange } from './plan/backup-store.ts';
import type { ClusterFacts, LedCluster } from './plan/facts.ts';
import { addRecoveryKey, getKeyFolder, readGivenOrSavedKeys } from './recovery-keys.ts';

export interface StoreContext {
  readonly backups: BackupsSection | null;
  readonly api: ClusterApi;
  readonly recoveryKeyFiles: readonly string[];
  /** Whether the credentials in this shell replace those that the cluster has. */
  readonly replacesCredentials: boolean;
}

const NO_STORE: BackupStoreResponse = { store: null, recipient: null };

export const getShellRegion = (): string | undefined =>
  process.env['AWS_REGION'] || process.env['AWS_DEFAULT_REGION'] || undefined;

async function readChange(context: StoreContext, cluster: ClusterFacts) {
  const { backups, api, replacesCredentials } = context;
  const current = cluster.kind === 'led' ? await api.call('getBackupStore') : NO_STORE;
  const shell = { replacesCredentials, region: getShellRegion() };
  return { ...current, change: planStore(backups, current.store, shell) };
}

/**
 * Returns the step for the printed plan, or null if the store stays as it is. It rejects if the
 * credentials or the recovery key are missing, so that the run ends before it has changed a
 * machine.
 */
export async function checkStore(
  context: StoreContext,
  cluster: ClusterFacts,
  isDrill: boolean,
): Promise<string | null> {
  const { change, recipient } = await readChange(context, cluster);
  if (change === null) return null;

  // Both calls are made only because they throw if something is missing.
  if (change.takesCredentials) readStoreCredentials();
  if (change.needsKey && recipient !== null && !isDrill) requireKey(context, recipient);
  return isDrill ? `Let the copy read ${formatStore(change)}.` : describeStoreChange(change);
}

/** Returns the public half of the cluster's recovery key, if the user has the whole key. */
function requireKey({ recoveryKeyFiles }: StoreContext, recipient: string): string {
  const publicKeys = readGivenOrSavedKeys(recoveryKeyFiles).map(toPublicKey);
  const found = publicKeys.find((publicKey) => toRecipient(publicKey) === recipient);
  if (found !== undefined) return found;
  throw new QuorateError(
    'recoveryKeyWrong',
    `Backups in a store are useless without the cluster's recovery key, so you must show that you have the key. It is not in ${recoveryKeyFiles.join(' or ') || getKeyFolder()}. Name its file with --recovery-key-file. If the key is lost, create a new key with quorate backup key. The public half of the current key is ${recipient}`,
  );
}

/**
 * Provides a recovery key for a cluster that has none, and returns its public half. The key is on
 * the user's disk before the cluster uses it.
 */
async function createKey({ recoveryKeyFiles: [file] }: StoreContext, clusterId: string) {
  const [given] = file !== undefined && existsSync(file) ? readGivenOrSavedKeys([file]) : [];
  if (given !== undefined) return toPublicKey(given);

  const { publicKey, advice } = await addRecoveryKey(clusterId, file);
  print(`The cluster had no recovery key, so it gets one: ${advice}.`);
  return publicKey;
}

/**
 * Makes the store match the file, and tells the user where backups go. Resolves with true if it has
 * changed the store. A drill needs no key, because it will only read the store.
 */
export async function applyStore(
  context: StoreContext,
  cluster: LedCluster,
  isDrill: boolean,
): Promise<boolean> {
  const { store, recipient, change } = await readChange(context, cluster);
  if (change === null) {
    if (store === null && !isDrill) print(NO_BACKUPS_LEAVE);
    else if (store?.error)
      print(`The last backup to ${formatStore(store)} has failed: ${store.error}`);
    return false;
  }

  let publicKey: string | null = null;
  if (change.needsKey && !isDrill)
    publicKey =
      recipient === null ? await createKey(context, cluster.id) : requireKey(context, recipient);

  const result = await context.api.call('setBackupStore', { body: toBody(change, publicKey) });
  for (const warning of result.warnings) print(`Note: ${warning}.`);
  if (result.store?.isReadOnly === false)
    print(`Backups go to ${formatStore(change)}. To see them, run quorate backup list.`);
  return true;
}

const NO_BACKUPS_LEAVE =
  'No backups leave these machines, so the cluster would be lost together with its managers. To upload backups to a bucket, add backups to the file: docs/operations/install.md#backups.';

const toBody = (
  { to, endpoint, region, everyMs, keep, takesCredentials }: StoreChange,
  publicKey: string | null,
) => ({
  to,
  endpoint,
  region,
  every: everyMs,
  keep,
  ...(takesCredentials && { credentials: readStoreCredentials() }),
  ...(publicKey !== null && { recoveryPublicKey: publicKey }),
});
