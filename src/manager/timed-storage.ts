import type { Storage } from '../../storage/storage.js';
import { Histogram } from '../metrics/histogram.js';
import type { Clock } from '../shared/clock.js';

/** Wraps the storage to measure how long its synced writes take. */
export function timedStorage(storage: Storage, clock: Clock, seconds: Histogram): Storage {
  return {
    recovered: storage.recovered,
    write(batch) {
      const startedAt = clock.nowMs();
      return storage.write(batch).then(() => seconds.observe((clock.nowMs() - startedAt) / 1000));
    },
    readEntries: (from, to, maxBytes) => storage.readEntries(from, to, maxBytes),
    getState: (key) => storage.getState(key),
    scanState: (range) => storage.scanState(range),
    openSnapshot: (options) => storage.openSnapshot(options),
    stageSnapshot: (meta) => storage.stageSnapshot(meta),
    verifyDeferred: () => storage.verifyDeferred(),
    markSuspect: () => storage.markSuspect(),
    close: () => storage.close(),
  };
}

export const createWriteHistogram = (): Histogram =>
  new Histogram(
    'storage_write_duration_seconds',
    'How long synced writes to the data directory took',
    [0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10],
  );
