import { hasRule } from '../../model/versions.ts';
import type { ApplyContext } from '../state/state.ts';
import { PackBudget } from '../state/tasks/pack-budget.ts';

/**
 * Does one kind of due work in a batch, and leaves the rest to later batches. Repeats `step` while
 * `isDue`, until the steps have cost `maxUnits` or have spent a PackBudget. `step` receives the
 * units that are left, and returns its cost. Each kind of work has its own limits, so that no kind
 * can starve another.
 */
export function doBoundedWork(
  context: ApplyContext,
  maxUnits: number,
  isDue: () => boolean,
  step: (unitsLeft: number) => number,
): void {
  if (!isDue()) return;
  const { state } = context;

  // A PackBudget limits how many records (packs) of tasks the steps may touch. The steps charge it
  // through the context.
  const budget = new PackBudget(state.tasks, {
    countsLargeTasks: hasRule(state, 'boundedTaskBytes'),
  });
  context.packBudget = budget;
  let unitsLeft = maxUnits;
  while (unitsLeft > 0 && !budget.isSpent && isDue()) unitsLeft -= step(unitsLeft);
  context.packBudget = null;
}
