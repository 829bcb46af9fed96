/** Loads the stored state into memory, at the start and after a snapshot was installed. */
import type { Storage } from '../../../storage/storage.ts';
import { FINISHED_RANGE } from '../../cluster/codec/records.ts';
import { RESTORE_RANGES, StateRestorer } from '../../cluster/state/restore.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import type { FinishedTasks, RecordLookup } from '../../cluster/state/tasks/finished.ts';
import { getNewestVersion, VERSIONS, type Versions } from '../../model/versions.ts';
import { formatTooOld } from '../membership/versions.ts';
import { asTooOld, TooOldError } from '../shared/too-old-error.ts';

/** No limit: the maximum that LevelDB accepts. */
const SCAN_LIMIT = 0x7fff_ffff;

/** Gets the incomplete state after each record that has been loaded. */
export type OnLoadProgress = (state: ClusterState) => void;

/**
 * Loads the records into the new, empty `state`. Finished tasks are only indexed, and stay on disk.
 * Throws a TooOldError if a newer build wrote the records.
 */
export async function restoreState(
  storage: Pick<Storage, 'scanState'>,
  state: ClusterState,
  versions: Versions = VERSIONS,
  preloaded: { readonly finished: FinishedTasks; readonly lookup: RecordLookup } | null = null,
  onProgress?: OnLoadProgress,
): Promise<ClusterState> {
  const restore = new StateRestorer(state);
  try {
    for (const { gte, lt } of RESTORE_RANGES) {
      // At a start, the finished tasks were already indexed while the storage was being opened.
      if (preloaded !== null && gte === FINISHED_RANGE.gte) {
        restore.addFinished(preloaded.finished, preloaded.lookup);
        continue;
      }

      const range = { gte, lt, limit: SCAN_LIMIT, reverse: false };
      for await (const [key, value] of storage.scanState(range)) {
        restore.add(key, value);
        onProgress?.(state);
      }
      requireSupportedVersion(state, versions);
    }
  } catch (error) {
    throw asTooOld(error);
  }

  return restore.finish();
}

/** Throws TooOldError if this build does not support the cluster's version. */
export function requireSupportedVersion({ version }: ClusterState, versions: Versions): void {
  if (version.number > getNewestVersion(versions)) throw new TooOldError(formatTooOld(version));
}
