import { type Counts, listCounts } from './stages.js';

const FILLED = ['succeeded', 'skipped', 'cancelled', 'failed', 'running'] as const;

/** A bar of tasks by state. Screen readers skip the bar, so show the counts as text beside it. */
export function Progress({ counts }: { readonly counts: Counts }) {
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
