import { formatStore } from '../../../model/backups/store.js';
import type { BackupStoreView } from '../../../protocol/backups/store-schemas.js';
import { formatAge } from '../../../protocol/text/volumes.js';
import { clusterNowMs } from '../../lib/cluster-clock.js';

/** The age and the place of the last backup, in one line. */
export function formatLastBackup(store: BackupStoreView): string {
  if (store.isReadOnly) return `none: this independent copy only reads ${formatStore(store)}`;
  const age = store.last === null ? 'none yet' : formatAge(store.last.createdAt, clusterNowMs());
  return `${age}, in ${formatStore(store)}`;
}
