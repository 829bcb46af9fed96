/**
 * The simulator's disk completes its work only when the clock moves. These helpers move the clock.
 */

import type { Storage } from '../../../storage/storage.ts';
import type { ManualClock } from '../manual-clock.ts';
import type { SimDisk } from '../simulated/disk.ts';
import { batch, OPTIONS } from './builders.ts';

export const settled = (): Promise<void> =>
  new Promise((done) => {
    setImmediate(done);
  });

/** Runs the clock until the promise settles. */
export async function runClock<T>(clock: ManualClock, work: Promise<T>): Promise<T> {
  let isOver = false;
  const done = work.finally(() => {
    isOver = true;
  });
  done.catch(() => undefined);
  for (let steps = 0; ; steps += 1) {
    await settled();
    if (isOver) return done;
    if (!(await clock.step()) && !isOver && steps > 10)
      throw new Error('nothing is due, and the work is not done');
  }
}

export const openStorage = (clock: ManualClock, disk: SimDisk): Promise<Storage> =>
  runClock(clock, disk.open(OPTIONS));

export const writeBatch = (
  clock: ManualClock,
  storage: Storage,
  parts: Parameters<typeof batch>[0],
) => runClock(clock, storage.write(batch(parts)));
