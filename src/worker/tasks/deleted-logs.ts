/*
 * Deletes the stored logs of the tasks that users have deleted. The worker asks instead of being
 * told, so it also catches up after it was down, and a failover loses nothing. It sends the list of
 * its logs only if the revision of the cluster's latest deletion has changed.
 */

import { MAX_LOGS_PER_QUESTION } from '../../model/tasks/removals.ts';
import type { StoredLogRef } from '../../protocol/schemas/logs.ts';
import { type Clock, pause } from '../../shared/clock.ts';
import type { LogStore } from './log-store.ts';

/** The leader may read a record for each log, so a worker with many logs asks less often. */
const INTERVAL_MS = { min: 60_000, perLog: 1000, max: 3_600_000 };

export type AskLeader = (
  logs: readonly StoredLogRef[],
) => Promise<{ readonly deletedRevision: number; readonly epochs: readonly number[] }>;

/** Runs until `signal` aborts. Never rejects. */
export async function removeDeletedLogs(
  store: Pick<LogStore, 'size' | 'list' | 'removeFinished'>,
  ask: AskLeader,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  let checkedRevision = 0;

  async function check(): Promise<void> {
    const { deletedRevision } = await ask([]);
    if (deletedRevision === checkedRevision) return;

    const logs = store.list();
    let isComplete = true;
    for (let from = 0; from < logs.length; from += MAX_LOGS_PER_QUESTION) {
      const { epochs } = await ask(logs.slice(from, from + MAX_LOGS_PER_QUESTION));
      // A task that was cancelled by force can be deleted while its attempt is still running.
      for (const epoch of epochs) if (!store.removeFinished(epoch)) isComplete = false;
    }
    if (isComplete) checkedRevision = deletedRevision;
  }

  while (!signal.aborted) {
    const { min, perLog, max } = INTERVAL_MS;
    await pause(clock, Math.min(Math.max(store.size * perLog, min), max), signal);
    // After a failure, as during a failover, the next check asks again.
    if (store.size > 0 && !signal.aborted) await check().catch(() => {});
  }
}
