/*
 * Finds the less urgent work that keeps a task from being prefetched. Suppose that the last urgent
 * mails are prefetched on one node. Another node then sees no pending mail, and starts a video that
 * takes an hour. If the mails were handed back now, they would have lost that node's slot.
 *
 * This can only happen if some node could run both the mail and the video. An object of this class
 * serves one plan. PERF: it never looks at single nodes, but asks `NodeIndex.shareNode`.
 *
 * A *class* consists of the tasks of one queue with the same requirements, and its *scope* is the
 * nodes that suit them. *Arrivals* are tasks whose submit or release has not been applied yet.
 */
import type { QueueEntry, Requirements, SchedulingClass } from '../cluster/state/entries.ts';
import type { TaskGroup, WaitingTask } from './in-flight/new-tasks.ts';
import type { Scope } from './nodes/node-index.ts';
import type { NextTask } from './order/order.ts';
import type { PassContext } from './pass-context.ts';

/**
 * To find the lowest priority, a plan reads at most this many groups and grouped tasks of a queue.
 */
const MAX_PRIORITY_READS = 256;

export class LessUrgentWork {
  readonly #context: PassContext;
  /** The lowest priority among the due tasks of each class. Tasks in groups are only sampled. */
  readonly #lowest = new Map<Requirements, number>();
  readonly #classes: ReadonlySet<Requirements>;
  /**
   * The latest result of `blocks` for each class. The following tasks of a class usually have the
   * same priority, and so get the same result.
   */
  readonly #answers = new Map<Requirements, { priority: number; isBlocked: boolean }>();

  /** `classes` and `arrivals` have the due tasks that could start at any moment. */
  constructor(
    context: PassContext,
    classes: readonly SchedulingClass[],
    arrivals: readonly TaskGroup[],
  ) {
    this.#context = context;
    this.#classes = new Set(classes);

    for (const { requirements, tasks } of arrivals) {
      for (const { options } of tasks) this.#recordPriority(requirements, options.priority);
    }
    for (const schedulingClass of classes) {
      // The tasks without a group are in one list for each priority, with the lowest priority last.
      const last = schedulingClass.priorityQueues.at(-1);
      if (last === undefined) continue;
      const hasDueTasks = last.first !== null || last.requeued.items.length > 0;
      if (hasDueTasks) this.#recordPriority(schedulingClass, last.priority);
    }
    for (const queue of new Set(classes.map(({ queueEntry }) => queueEntry)))
      this.#addGroups(queue);
  }

  /** Whether a less urgent task could take a slot that this task could use. */
  blocks({ task, requirements }: NextTask): boolean {
    const { priority } = task.options;
    const known = this.#answers.get(requirements);
    if (known?.priority === priority) return known.isBlocked;

    const isBlocked = [...this.#lowest].some(
      ([other, lowest]) => lowest < priority && this.#compete(requirements, other),
    );
    this.#answers.set(requirements, { priority, isBlocked });
    return isBlocked;
  }

  #compete(urgent: Requirements, other: Requirements): boolean {
    const { nodes } = this.#context;
    const scope = this.#getScope(other);
    if (!nodes.shareNode(this.#getScope(urgent), scope)) return false;
    // A scope ignores CPU and memory, so the other task may still be too large for every node.
    return this.#classes.has(other)
      ? this.#context.isFeasible(other as SchedulingClass)
      : nodes.isFeasible(scope, other);
  }

  #getScope(requirements: Requirements): Scope {
    const { classes, nodes } = this.#context;
    return classes.get(requirements as SchedulingClass)?.scope ?? nodes.scopeOf(requirements);
  }

  /**
   * Samples the priorities of a queue's grouped tasks. A *lane* has one group's tasks of a class.
   */
  #addGroups({ groups }: QueueEntry): void {
    let reads = MAX_PRIORITY_READS;
    for (const { lanes } of groups.values()) {
      reads--;
      if (reads <= 0) break;
      for (const { due, schedulingClass } of lanes.values()) {
        if (!this.#classes.has(schedulingClass)) continue;
        // `due` is a heap, so the least urgent tasks tend to be at its end.
        for (let n = due.items.length - 1; n >= 0 && reads > 0; n--, reads--)
          this.#recordPriority(schedulingClass, (due.items[n] as WaitingTask).options.priority);
      }
    }
  }

  #recordPriority(requirements: Requirements, priority: number): void {
    this.#lowest.set(requirements, Math.min(priority, this.#lowest.get(requirements) ?? priority));
  }
}
