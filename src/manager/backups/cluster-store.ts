import type { ObjectStore, StoreOptions } from '../../backups/object-store.ts';
import { openStore } from '../../backups/store.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { BackupStore } from '../../model/backups/store.ts';
import { QuorateError } from '../../protocol/errors.ts';

export const storeNotSet = (): QuorateError =>
  new QuorateError(
    'storeNotSet',
    'this cluster has no store for backups. Set a store with quorate backup store set s3://BUCKET/PREFIX',
  );

/** Throws a QuorateError with the code storeNotSet if the cluster has no store. */
export function requireStore({ access: { backupStore } }: ClusterState): BackupStore {
  if (backupStore === undefined) throw storeNotSet();
  return backupStore;
}

/**
 * Opens the cluster's store. If the store is read-only for this cluster, every change will be
 * rejected.
 */
export async function openClusterStore(
  state: ClusterState,
  options: Omit<StoreOptions, 'readOnly'> = {},
  open = openStore,
): Promise<ObjectStore> {
  const store = requireStore(state);
  if (store.credentials === null)
    throw new QuorateError(
      'storeNotSet',
      'the store for backups has no credentials, because the cluster was restored without its recovery key. Set the AWS_* variables, and run quorate backup store set --update-credentials',
    );
  return open(store, store.credentials, { ...options, readOnly: store.isReadOnly });
}

/**
 * If this cluster is an independent copy, returns the ids of the clusters that it descends from:
 * the original cluster, and the cluster from which the latest copy was made.
 */
export const listOrigins = ({ originId, access }: ClusterState): string[] =>
  [...new Set([originId, access.copyOf])].filter((id) => id != null);
