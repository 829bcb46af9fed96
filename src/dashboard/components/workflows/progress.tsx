import { type Counts, listCounts } from './stages.ts';

const FILLED = ['succeeded', 'skipped', 'cancelled', 'failed', 'running'] as const;

/** A bar of tasks by state. Screen readers skip the bar, so show the counts as text beside it. */
export function Progress({
  counts: given,
  notRun = 0,
}: {
  readonly counts: Counts;
  readonly notRun?: number;
}) {
  // Tasks that have not run are grey like cancelled tasks, as they are in the graph.
  const { failed = 0, cancelled = 0 } = given;
  const grey = Math.min(notRun, failed);
  const counts = { ...given, failed: failed - grey, cancelled: cancelled + grey };

  const total = listCounts(counts).reduce((sum, [, tasks]) => sum + tasks, 0);
  return (
    <span class="flow-progress" aria-hidden="true">
      {FILLED.filter((state) => counts[state]).map((state) => (
        <i
          key={state}
          class={state}
          style={{ width: `${((counts[state] ?? 0) / total) * 100}%` }}
        />
      ))}
    </span>
  );
}
