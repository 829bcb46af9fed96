/*
 * Removes the tasks that users have deleted from this manager's files, within a day. The state has
 * the revision of the latest deletion, and the database records which revision it has erased. So a
 * manager needs no leader for this, and catches up after a restart or a snapshot. An erasure takes
 * these steps:
 *
 * 1. Write the state, which no longer has the tasks, and note its position in the log.
 * 2. Wait some minutes, so that a follower that lags does not need a snapshot.
 * 3. Compact the log up to that position, because the log has the inputs and results too.
 * 4. Rewrite the database (storage/erase.ts).
 *
 * Workers ask the leader which of their logs belong to deleted tasks. The state lists the last 256
 * deleted tasks with a `logRetention`. Any other log counts as deleted if its task is gone, and so
 * does every log once that list is full.
 *
 * The reasons are in docs/decisions/cluster.md#erasing-deleted-tasks.
 */

import type { SnapshotMeta } from '../../../raft/entry.ts';
import type { Erasable, Erasure } from '../../../storage/erase.ts';
import { StorageError } from '../../../storage/storage.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';

const CHECK_INTERVAL_MS = 60_000;
const FOLLOWER_GRACE_MS = 300_000;
/** An erasure rewrites the whole database, so one erasure covers the deletions of many hours. */
const MIN_INTERVAL_MS = 18 * 3_600_000;
const RETRY_MS = 3_600_000;

export interface EraserOptions {
  readonly replica: {
    readonly state: ClusterState;
    readonly isReplacing: boolean;
    readonly isStopping: boolean;
    flushToPosition(): Promise<SnapshotMeta>;
    requestCompaction(position: SnapshotMeta): boolean;
  };
  readonly storage: Erasable;
  /** The paths of the folders with the data from before a rejoin, restore or recovery. */
  listRetired(): string[];
  readonly clock: Clock;
  readonly logger: Logger;
  /** A disk that fills up during a compaction would end the process. */
  hasSpace(): boolean;
  onDamage(error: Error): void;
}

/** Runs until `signal` aborts. Never rejects. */
export async function runEraser(options: EraserOptions, signal: AbortSignal): Promise<void> {
  const { replica, storage, clock, logger } = options;
  let last = await storage.readLast();

  while (!signal.aborted) {
    await pause(clock, CHECK_INTERVAL_MS, signal);
    if (signal.aborted || !isDue(options, last)) continue;

    try {
      last = await erase(options, signal);
      logErasure(options);
    } catch (cause) {
      const error = cause as Error;
      if (signal.aborted || replica.isStopping) return;
      if (error instanceof StorageError && error.code === 'storageDamaged')
        return options.onDamage(error);

      logger.log('warn', `deleted tasks cannot be erased from the files yet: ${error.message}`);
      await pause(clock, RETRY_MS, signal);
    }
  }
}

/** A retired folder can have the only copy of work that a restore has lost, so it is never deleted. */
function logErasure({ listRetired, logger }: EraserOptions): void {
  logger.log('info', 'deleted tasks have been erased from the database of this manager');

  const retired = listRetired();
  if (retired.length > 0)
    logger.log(
      'warn',
      `the data from before a rejoin, restore or recovery is not erased, and can include deleted tasks. If you no longer need that data, delete ${retired.join(', ')}`,
    );
}

function isDue({ replica, clock }: EraserOptions, last: Erasure | null): boolean {
  const { removals, histories } = replica.state;
  // A restore can lower the revision, and the clock can be set back.
  const hasNews = removals.deletedRevision !== (last?.revision ?? 0);
  const isTooSoon = last !== null && Math.abs(clock.wallMs() - last.at) < MIN_INTERVAL_MS;
  // The records of a long history are deleted over several batches.
  const isDeleting = histories.dropped.first !== undefined;
  return hasNews && !isTooSoon && !isDeleting && !replica.isReplacing;
}

async function erase(options: EraserOptions, signal: AbortSignal): Promise<Erasure> {
  const { replica, storage, clock } = options;
  const erasure = { revision: replica.state.removals.deletedRevision, at: clock.wallMs() };
  const position = await replica.flushToPosition();

  await pause(clock, FOLLOWER_GRACE_MS, signal);
  while (!signal.aborted && !replica.requestCompaction(position))
    await pause(clock, CHECK_INTERVAL_MS, signal);
  signal.throwIfAborted();

  if (!options.hasSpace()) throw new Error('the disk has too little free space');
  await storage.erase(erasure);
  signal.throwIfAborted();
  return erasure;
}
