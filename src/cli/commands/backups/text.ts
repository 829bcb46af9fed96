import { formatStore } from '../../../model/backups/store.js';
import type { BackupStoreView } from '../../../protocol/backups/store-schemas.js';
import { formatDuration } from '../../../terminal/output.js';
import { clusterNowMs } from '../../lib/date.js';

/** The time of a backup has whole seconds, so its age has whole seconds too. */
export const formatAge = (createdAt: number): string =>
  `${formatDuration(Math.max(1, Math.round((clusterNowMs() - createdAt) / 1000)) * 1000)} ago`;

/** The age and the place of the last backup, in one line. */
export function formatLastBackup(store: BackupStoreView): string {
  if (store.isReadOnly) return `none: this independent copy only reads ${formatStore(store)}`;
  return `${store.last === null ? 'none yet' : formatAge(store.last.createdAt)}, in ${formatStore(store)}`;
}
