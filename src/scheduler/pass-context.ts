import type { SchedulingClass } from '../cluster/state/entries.ts';
import type { ClusterState } from '../cluster/state/state.ts';
import type { ClusterTime } from '../model/time.ts';
import type { FirstWriters } from './capacity/new-volume-jobs.ts';
import type { Reservations } from './capacity/reservations.ts';
import type { InFlight } from './in-flight/in-flight.ts';
import type { WaitingTask } from './in-flight/new-tasks.ts';
import type { NodeIndex } from './nodes/node-index.ts';
import type { ClassIndex } from './order/class-index.ts';
import type { Chains } from './prefetch-chains.ts';

/** The parts of the scheduler that a pass (pass.ts) uses, and that live longer than one pass. */
export interface PassContext {
  readonly state: ClusterState;
  readonly inFlight: InFlight;
  readonly nodes: NodeIndex;
  readonly classes: ClassIndex;
  readonly reservations: Reservations;
  readonly firstWriters: FirstWriters;
  readonly chains: Chains;
  /**
   * A retried task may *exclude* nodes, such as a node that has rejected it. These tasks exclude
   * every node that has room for them. Each has the NodeIndex.clock at which that was found.
   */
  readonly parkedTasks: WeakMap<WaitingTask, number>;
  /** The classes of tasks that exclude nodes. A change of any node can change what they exclude. */
  readonly excluding: Set<SchedulingClass>;
  /** Tasks that were parked before this clock must be checked against all nodes again. */
  readonly exclusionsChangedAt: number;
  /** The earliest time at which an exclusion ends by itself. */
  exclusionEndsAt: ClusterTime;
  /** Limits the work of one pass (SchedulerOptions.budget). */
  readonly budget: number;
  /** Whether any node could run a task of the class if that node were empty. */
  isFeasible(schedulingClass: SchedulingClass): boolean;
}
