import type { Task } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';
import type { Explanation } from '../../protocol/schemas/explanation.ts';
import type { Scheduler } from '../scheduler.ts';

/** The information that an explanation needs in addition to the cluster state. */
export interface ExplainContext {
  /**
   * The leader's scheduler. Without it, connections, reservations and competing work are unknown.
   */
  readonly scheduler: Scheduler | null;
  getRecentWaits(queue: string): Explanation['recentWaits'];
  /** Whether the caller may learn about the tasks of this queue. */
  canSee(queue: string): boolean;
  /** Reads from disk how many unused signals of each name a task has. */
  listUnusedSignals(task: Task): readonly (readonly [name: string, count: number])[];
  /** Formats a cluster time. */
  time(at: ClusterTime): string;
  readonly nowMs: ClusterTime;
}

export const DEFAULT_CONTEXT: Omit<ExplainContext, 'nowMs'> = {
  scheduler: null,
  getRecentWaits: () => null,
  canSee: () => true,
  listUnusedSignals: () => [],
  time: String,
};
