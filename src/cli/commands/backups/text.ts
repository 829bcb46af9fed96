import { formatStore } from '../../../model/backups/store.ts';
import type { BackupStoreView } from '../../../protocol/backups/store-schemas.ts';
import { formatAge } from '../../../protocol/text/volumes.ts';
import { clusterNowMs } from '../../lib/cluster-clock.ts';

/** The age and the place of the last backup, in one line. */
export function formatLastBackup(store: BackupStoreView): string {
  if (store.isReadOnly) return `none: this independent copy only reads ${formatStore(store)}`;
  const age = store.last === null ? 'none yet' : formatAge(store.last.createdAt, clusterNowMs());
  return `${age}, in ${formatStore(store)}`;
}
