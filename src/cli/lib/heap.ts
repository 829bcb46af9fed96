import { constants, type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';
import { getHeapStatistics, setFlagsFromString } from 'node:v8';

/** How much garbage may collect between two major collections. */
const SLACK_BYTES = 192 << 20;
/** For larger heaps the default of V8 is good enough. */
const LARGE_BYTES = 512 << 20;

/**
 * Tunes the garbage collection of V8 for a manager. PERF, both (docs/decisions/0009 has the
 * measurements):
 * - Pretenuring is off. V8 learns which objects live long, and allocates later ones of the same
 *   kind in the old generation. Tasks live long only while the backlog is short. In a long backlog
 *   TaskStore drops them at once, and pretenured ones would keep their inputs alive until the next
 *   major collection.
 * - Small heaps may grow more. V8 starts a major collection when the heap and its external buffers
 *   have grown by a share of the heap. A manager has a small heap and many buffers, and would
 *   collect several times per second. So a heap of 50 MiB may grow to five times its size, and one
 *   of 400 MiB by half.
 */
export function tuneHeap(): void {
  setFlagsFromString('--no-allocation-site-pretenuring');
  let before = 0;
  const adjust = (): void => {
    const percent = growingPercent(getHeapStatistics().used_heap_size);
    if (percent !== before) setFlagsFromString(`--heap-growing-percent=${percent}`);
    before = percent;
  };
  adjust();
  // Right after a major collection the heap has only live objects.
  new PerformanceObserver((list) => {
    for (const entry of list.getEntries())
      if (getGcKind(entry) === constants.NODE_PERFORMANCE_GC_MAJOR) adjust();
  }).observe({ entryTypes: ['gc'] });
}

const getGcKind = (entry: PerformanceEntry): number | undefined =>
  (entry as PerformanceEntry & { readonly detail?: { readonly kind?: number } }).detail?.kind;

/** The value for --heap-growing-percent, in steps. 0 leaves it to V8. */
export function growingPercent(liveBytes: number): number {
  if (liveBytes >= LARGE_BYTES) return 0;
  return Math.min(400, Math.max(30, Math.round((10 * SLACK_BYTES) / liveBytes) * 10));
}
