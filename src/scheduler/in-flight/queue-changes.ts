/*
 * Predicts how the batches *in flight*, which are proposed but not yet applied, will change the
 * counters of queues and groups. For example, if a queue may run 5 tasks, runs 3, and a batch in
 * flight starts 2 more, the next plan must start none. Groups are served in rotation, so each start
 * also changes whose *turn* is next.
 */

import type { GroupEntry, GroupTurn, QueueEntry, TaskEntry } from '../../cluster/state/entries.ts';
import { countDue, takeGroupTurn } from '../../cluster/state/queues/groups.ts';
import { fairSlots } from '../../cluster/state/queues/table.ts';
import type { TaskId } from '../../model/ids.ts';
import { schedulingQueueOf } from '../../model/queue.ts';
import type { TaskSpec } from '../../model/task.ts';
import type { ClusterTime } from '../../model/time.ts';

/** The attempts of a queue or group that batches in flight start and end. */
export interface UsageChange {
  /** The time of each start, at which it is charged to a rate limit. */
  readonly starts: ClusterTime[];
  ends: number;
  /** The slots that the starts take, minus those that the ends free. */
  slots: number;
  /**
   * The position of this queue's or group's last start among all starts in flight, counted from 1.
   * It is 0 if the queue or group starts nothing.
   */
  lastStart: number;
  /** A task that succeeds, and so lets the next task of an ordered group start. */
  succeeded: TaskId | null;
}

const noChange = (): UsageChange => ({
  starts: [],
  ends: 0,
  slots: 0,
  lastStart: 0,
  succeeded: null,
});

interface QueueChange {
  readonly total: UsageChange;
  /** Tasks without a group are under the group ''. */
  readonly groups: Map<string, UsageChange>;
  /** Each task that becomes due (1) or starts (-1). `position` orders them within the batch. */
  readonly due: {
    readonly group: string;
    readonly priority: number;
    readonly sign: 1 | -1;
    readonly position: number;
  }[];
}

/** What one batch in flight will change for the limits and turns of queues and groups. */
export class QueueChanges {
  /** How many tasks the batch starts, in all queues together. */
  starts = 0;
  /** The groups in which attempts end. */
  readonly endedGroups: GroupEntry[] = [];
  readonly byQueue = new Map<string, QueueChange>();
  /** The time of the batch. */
  readonly at: ClusterTime;

  constructor(at: ClusterTime) {
    this.at = at;
  }

  /** Records that the task becomes due after the first `starts` starts of the batch. */
  arrive(spec: TaskSpec, starts: number): void {
    // Starts have whole positions, so the half sorts the arrival between two of them.
    this.#getQueue(spec).due.push({
      group: spec.own.group,
      priority: spec.options.priority,
      sign: 1,
      position: starts + 0.5,
    });
  }

  start(spec: TaskSpec): void {
    this.starts++;
    this.#getQueue(spec).due.push({
      group: spec.own.group,
      priority: spec.options.priority,
      sign: -1,
      position: this.starts,
    });
    for (const change of this.#changesOf(spec)) {
      change.starts.push(this.at);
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

  #getQueue(spec: TaskSpec): QueueChange {
    const create = (): QueueChange => ({ total: noChange(), groups: new Map(), due: [] });
    return this.byQueue.getOrInsertComputed(schedulingQueueOf(spec), create);
  }

  /** The two sums in which the task counts: that of its queue, and that of its group. */
  #changesOf(spec: TaskSpec): readonly UsageChange[] {
    const queue = this.#getQueue(spec);
    return [queue.total, queue.groups.getOrInsertComputed(spec.own.group, noChange)];
  }
}

/**
 * Predicts the turns of the groups that these batches change, by running the rules of `apply` on
 * copies of the groups.
 */
export function foreseeTurns(
  batches: readonly QueueChanges[],
  name: string,
  queue: QueueEntry | undefined,
): Map<string, GroupTurn> {
  // A copy of the state of the queue's rotation. The zeros apply if the queue does not exist yet.
  const round = { turn: 0, newTurn: 0, busyGroups: 0, ...queue?.round };
  const copies = new Map<string, GroupTurn>();
  for (const { byQueue } of batches) {
    const changes = byQueue.get(name)?.due.sort((a, b) => a.position - b.position) ?? [];
    for (const { group, sign } of changes) {
      const copy = copies.getOrInsertComputed(group, () => {
        const applied = queue?.groups.get(group) ?? (group === '' ? queue?.ungrouped : undefined);
        const { turn = 0, due = 0, isBusy = false } = applied ?? {};
        return { turn, due, isBusy };
      });

      countDue(round, copy, sign);
      if (sign === -1) takeGroupTurn(round, copy);
    }
  }
  return copies;
}

/**
 * Adds up, in order, what these batches change for one group of a queue, or for the whole queue if
 * `group` is null.
 */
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
      sum.starts.push(...change.starts);
      sum.ends += change.ends;
      sum.slots += change.slots;
      sum.succeeded ??= change.succeeded;
      if (change.starts.length > 0) sum.lastStart = earlierStarts + change.lastStart;
    }
    earlierStarts += starts;
  }
  return sum;
}
