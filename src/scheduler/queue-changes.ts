import { fairSlots } from '../cluster/state/queues/queue-table.js';
import type { TaskId } from '../model/ids.js';
import type { TaskSpec } from '../model/model.js';
import type { GroupEntry, TaskEntry } from '../cluster/state/entries.js';
import { schedulingQueueOf } from '../model/queue.js';

/** The attempts of a queue or group that batches in flight start and end. */
export interface UsageChange {
  starts: number;
  ends: number;
  slots: number;
  /** The number of its last start among all starts, from 1; 0 if it has none. */
  lastStart: number;
  /** A task that succeeds, and so lets the next task of an ordered group start. */
  succeeded: TaskId | null;
}

const noChange = (): UsageChange => ({
  starts: 0,
  ends: 0,
  slots: 0,
  lastStart: 0,
  succeeded: null,
});

/** What one batch in flight will change for the limits and turns of queues and groups. */
export class QueueChanges {
  starts = 0;
  /** The groups in which attempts end. */
  readonly endedGroups: GroupEntry[] = [];
  /** Tasks without a group are under the group ''. */
  readonly byQueue = new Map<string, { total: UsageChange; groups: Map<string, UsageChange> }>();

  start(spec: TaskSpec): void {
    this.starts++;
    for (const change of this.#changesOf(spec)) {
      change.starts++;
      change.slots += fairSlots(spec.options.resources);
      change.lastStart = this.starts;
    }
  }

  succeed(task: TaskEntry): void {
    const { lane } = task;
    if (lane !== null) this.endedGroups.push(lane.group);
    for (const change of this.#changesOf(task)) {
      change.ends++;
      change.slots -= fairSlots(task.options.resources);
      change.succeeded = task.id;
    }
  }

  #changesOf(spec: TaskSpec): readonly UsageChange[] {
    const name = schedulingQueueOf(spec);
    let queue = this.byQueue.get(name);
    if (queue === undefined) {
      queue = { total: noChange(), groups: new Map() };
      this.byQueue.set(name, queue);
    }
    let group = queue.groups.get(spec.own.group);
    if (group === undefined) {
      group = noChange();
      queue.groups.set(spec.own.group, group);
    }
    return [queue.total, group];
  }
}

/** The change of a queue, or of one of its groups, by all these batches in order. */
export function sumChanges(
  batches: readonly QueueChanges[],
  queue: string,
  group: string | null,
): UsageChange {
  const sum = noChange();
  let earlierStarts = 0;
  for (const { byQueue, starts } of batches) {
    const changes = byQueue.get(queue);
    const change = group === null ? changes?.total : changes?.groups.get(group);
    if (change !== undefined) {
      sum.starts += change.starts;
      sum.ends += change.ends;
      sum.slots += change.slots;
      sum.succeeded ??= change.succeeded;
      if (change.starts > 0) sum.lastStart = earlierStarts + change.lastStart;
    }
    earlierStarts += starts;
  }
  return sum;
}
