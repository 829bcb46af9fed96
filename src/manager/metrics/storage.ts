import type { MetricsPage } from '../../metrics/page.ts';
import type { Replica } from '../replica/replica.ts';
import type { DiskWatch } from '../shared/disk-watch.ts';

/** Adds the writes to the data directory, and the space that is left there. */
export function addStorageMetrics(
  { counter, gauge, register }: MetricsPage,
  replica: Replica,
  disk: DiskWatch,
): void {
  register(replica.writeSeconds);
  counter(
    'storage_write_bytes_total',
    'Bytes of log entries written',
    () => replica.stats.storage.entryBytes,
  );
  counter('storage_entries_total', 'Log entries written', () => replica.stats.storage.entries);
  gauge(
    'storage_free_bytes',
    'Free space on the file system of the data directory',
    () => disk.space?.freeBytes ?? [],
  );
  gauge(
    'storage_size_bytes',
    'The total size of the file system of the data directory',
    () => disk.space?.sizeBytes ?? [],
  );
  gauge('storage_used_bytes', 'The size of the data directory, without the reserve file', () =>
    disk.usedBytes(),
  );
  gauge(
    'state_dirty_records',
    'Changed records that are in the log, but not yet in the persisted state',
    () => replica.stats.dirtyRecords,
  );
}
