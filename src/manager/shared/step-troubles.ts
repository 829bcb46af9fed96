/*
 * What the alerts about steps need to know, and cannot find without reading the records of many tasks.
 * Like the figures of queues, this is in the memory of every manager, and so survives a failover.
 */
import type { ClusterEvent } from '../../cluster/state/state.ts';
import type { TaskId } from '../../model/ids.ts';
import type { ClusterTime } from '../../model/time.ts';

/** How long a skipped cleanup is reported. */
const REPORTED_MS = 3_600_000;

type HeldStep = Extract<ClusterEvent, { type: 'stepHeld' }> & { readonly at: ClusterTime };

export class StepTroubles {
  /** The last warning of each unfinished task. It is outdated once the task's history has grown. */
  readonly heldSteps = new Map<TaskId, HeldStep>();
  /** By queue, when a cleanup was last skipped. */
  readonly #skippedAt = new Map<string, ClusterTime>();

  record(event: ClusterEvent, nowMs: ClusterTime): void {
    if (event.type === 'finished') {
      this.heldSteps.delete(event.taskId);
    } else if (event.type === 'stepHeld') {
      this.heldSteps.set(event.taskId, { ...event, at: nowMs });
    } else if (event.type === 'cleanupSkipped') {
      this.#forgetOldSkips(nowMs);
      this.#skippedAt.set(event.queue, nowMs);
    }
  }

  /** The queues in which a task has skipped its cleanup in the last hour. */
  listQueuesWithSkips(nowMs: ClusterTime): Set<string> {
    this.#forgetOldSkips(nowMs);
    return new Set(this.#skippedAt.keys());
  }

  #forgetOldSkips(nowMs: ClusterTime): void {
    for (const [queue, at] of this.#skippedAt) {
      if (nowMs - at > REPORTED_MS) this.#skippedAt.delete(queue);
    }
  }
}
