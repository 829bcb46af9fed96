/** A worker caches the history of a task (its stored steps), and fetches only the new entries. */
import type { HistoryEntry } from '../../../../src/model/steps/history.ts';
import { ResultCache } from '../../../../src/worker/tasks/result-cache.ts';
import t from '../../../support/exact-tap.ts';

t.test('a worker fetches each entry of a history once, until it registers again', async (t) => {
  const cache = new ResultCache();
  const stored: HistoryEntry[] = [];
  const fetchedFrom: number[] = [];

  /** Stores further steps, and reads the history as a worker does when it resumes the task. */
  async function resume(...names: string[]): Promise<void> {
    for (const name of names) stored.push({ kind: 'step', name });
    const { entries } = await cache.getHistory('task', 0, async (from) => {
      fetchedFrom.push(from);
      return { length: stored.length, entries: stored.slice(from), valueCount: 0, values: [] };
    });
    t.same(entries, stored);
  }

  await resume('a', 'b');
  await resume();
  await resume('c');
  await resume('d');

  // A worker clears its cache when it registers again.
  cache.clear();
  await resume();

  // Each fetch begins at the number of entries that were already cached.
  t.same(fetchedFrom, [0, 2, 2, 3, 0]);
});
