/* Which jobs of one node to stop, so that the least work is lost. */
import type { FutureNode } from '../../cluster/queries/tasks/preemption.ts';
import type { Requirements, TaskEntry } from '../../cluster/state/entries.ts';
import {
  addUsage,
  canPlace,
  copyLoad,
  getCapacity,
  toAmounts,
} from '../../cluster/state/nodes/placement.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { VOLUME_PREFIX } from '../../model/services/replica-places.ts';
import type { ClusterTime } from '../../model/time.ts';
import { startOf } from './reservation-size.ts';

/**
 * The search for a better set of victims ends after this many sets, which covers all subsets of
 * eight jobs.
 */
const MAX_TRIED_SETS = 256;

export interface Candidate {
  readonly task: TaskEntry;
  /** The work that would be lost if the task were stopped (`createLossMeter`). */
  readonly loss: number;
}

export const sumLoss = (victims: readonly Candidate[]): number =>
  victims.reduce((sum, { loss }) => sum + loss, 0);

/**
 * Measures the work that a stop would lose: the milliseconds since the job's start, last step or
 * last checkpoint, times its dominant share of the cluster (Ghodsi et al., NSDI 2011). A job that
 * uses 1 % of all CPU and 5 % of all memory has a dominant share of 5 %.
 */
export function createLossMeter({ nodes }: ClusterState, nowMs: ClusterTime) {
  const totals = new Map<string, number>();
  const shares = new Map<Requirements, number>();
  const sumCapacity = (key: string): number =>
    [...nodes.values()].reduce((sum, node) => sum + getCapacity(node, key), 0);
  const getTotal = (key: string): number =>
    totals.getOrInsertComputed(key, () => sumCapacity(key)) || 1;
  const computeShare = (task: Requirements): number =>
    Object.entries(toAmounts(task))
      .filter(([key]) => !key.startsWith(VOLUME_PREFIX))
      .reduce((max, [key, amount]) => Math.max(max, amount / getTotal(key)), Number.EPSILON);

  return (task: TaskEntry): number => {
    const share = shares.getOrInsertComputed(task.schedulingClass, () => computeShare(task));
    const lastSavedAt = Math.max(startOf(task), task.status.history?.savedAt ?? 0);
    return share * Math.max(1, nowMs - lastSavedAt);
  };
}

const cheaperFirst = (a: Candidate, b: Candidate): number =>
  a.loss - b.loss ||
  a.task.options.priority - b.task.options.priority ||
  b.task.status.epoch - a.task.status.epoch;

/**
 * Chooses the candidates to stop so that `needed` fits, or returns null if stopping all of them
 * would not be enough. The result has no victim that could be spared. This is a knapsack problem,
 * which we solve with a greedy choice that is then improved by branch and bound.
 */
export function chooseVictims(
  future: FutureNode,
  needed: Requirements,
  candidates: readonly Candidate[],
): Candidate[] | null {
  const sorted = candidates.toSorted(cheaperFirst);
  const greedy = spareMost(future, needed, sorted);
  if (greedy === null || greedy.length === 0) return greedy;

  const { node } = future;
  const load = copyLoad(node, future.load);
  let best = { victims: greedy, loss: sumLoss(greedy) };
  let tried = 0;

  /**
   * Tries each set that adds candidates from the index `from` onwards to `chosen`. `load` is always
   * the node's load without the chosen jobs: `addUsage` with -1 takes a job off, and with 1 puts
   * the job back.
   */
  const extend = (chosen: readonly Candidate[], chosenLoss: number, from: number): void => {
    // Of jobs with the same requirements, the cheapest is always the better choice.
    const seen = new Set<Requirements>();
    for (let i = from; i < sorted.length && tried < MAX_TRIED_SETS; i++) {
      const next = sorted[i] as Candidate;
      const loss = chosenLoss + next.loss;
      if (loss >= best.loss) return;
      if (seen.has(next.task.schedulingClass)) continue;
      seen.add(next.task.schedulingClass);
      tried++;

      addUsage(load, next.task, -1);
      if (canPlace(node, needed, load)) best = { victims: [...chosen, next], loss };
      else extend([...chosen, next], loss, i + 1);
      addUsage(load, next.task, 1);
    }
  };

  extend([], 0, 0);
  return best.victims === greedy ? greedy : spareMost(future, needed, best.victims);
}

/**
 * Takes the cheapest candidates until the task fits. Then it spares each taken candidate that turns
 * out not to be needed, beginning with the costliest.
 */
function spareMost(
  { node, load: before }: FutureNode,
  needed: Requirements,
  sorted: readonly Candidate[],
): Candidate[] | null {
  const load = copyLoad(node, before);
  const taken: Candidate[] = [];
  while (!canPlace(node, needed, load)) {
    const next = sorted[taken.length];
    if (next === undefined) return null;
    addUsage(load, next.task, -1);
    taken.push(next);
  }

  const victims: Candidate[] = [];
  for (const candidate of taken.reverse()) {
    addUsage(load, candidate.task, 1);
    const canBeSpared = canPlace(node, needed, load);
    if (canBeSpared) continue;
    addUsage(load, candidate.task, -1);
    victims.push(candidate);
  }
  return victims;
}
