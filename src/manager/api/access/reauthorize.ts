import { atNextPeriod, type Clock, type Timer } from '../../../shared/clock.ts';

const INTERVAL_MS = 1000;
const BATCH_SIZE = 500;
const BATCH_PAUSE_MS = 50;

/**
 * Calls `check` about once a second for each open stream or connection, until the returned timer is
 * cancelled. `check` authorizes its item like a new request, ends it if that fails, and never
 * rejects. An item has at most one check in progress. Between batches of BATCH_SIZE checks, the
 * sweep pauses.
 */
export function reauthorizePeriodically<Item>(
  clock: Clock,
  open: ReadonlySet<Item>,
  check: (item: Item) => Promise<void>,
): Timer {
  const inProgress = new Set<Item>();
  let remaining: Item[] = [];
  const sweep = (): void => {
    if (remaining.length === 0) remaining = [...open];
    for (const item of remaining.splice(-BATCH_SIZE)) {
      if (!open.has(item) || inProgress.has(item)) continue;
      inProgress.add(item);
      void check(item).then(() => inProgress.delete(item));
    }

    timer =
      remaining.length === 0
        ? atNextPeriod(clock, INTERVAL_MS, sweep)
        : clock.after(BATCH_PAUSE_MS, sweep);
  };

  let timer = atNextPeriod(clock, INTERVAL_MS, sweep);
  return { cancel: () => timer.cancel() };
}
