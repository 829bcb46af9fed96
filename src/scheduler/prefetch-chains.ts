/*
 * Keeps prefetched tasks out of the way of chains. Suppose that a worker with one slot has a
 * backlog of mails, and a caller awaits one `run` after another in a second queue. Each of the
 * caller's tasks goes before the mails, but has to wait for the mails that the node has prefetched.
 * If the node were filled again after every link of that chain, the waits would add up.
 *
 * The leader cannot know whether a task will be followed by another. So it remembers each placed
 * task that may be a *link*: a task that was placed soon after its submit, or soon after it became
 * due while other work waits for it. A node that could run a link gets no prefetched task that the
 * link has overtaken.
 *
 * - The tasks of a backlog have waited too long to be links, and tasks that start in the order of
 *   their arrival overtake nothing. So a backlog does not hold back its own prefetching.
 * - A link counts for MAX_GAP_MS. A chain with longer gaps waits for prefetched tasks at each link,
 *   but then such a wait is shorter than the gap.
 * - A chain can alternate between handlers on different nodes. While the chain goes on, its earlier
 *   links therefore count for up to LINK_TTL_MS.
 * - A pipeline can have each stage on a node of its own, and would wait once on each of them. So if
 *   new kinds of links appear on two prefetching nodes in a row, the second link counts on all
 *   nodes.
 *
 * Reasons: docs/decisions/tasks.md#prefetching.
 */
import type { NodeEntry, Requirements, TaskEntry } from '../cluster/state/entries.ts';
import { canEverFit } from '../cluster/state/nodes/placement.ts';
import { findQueue } from '../cluster/state/queues/table.ts';
import { sameRequirements, waitsSinceMs } from '../cluster/state/queues/waiting-tasks.ts';
import type { ClusterState } from '../cluster/state/state.ts';
import type { NodeId, TaskId } from '../model/ids.ts';
import { schedulingQueueOf } from '../model/queue.ts';
import { isJob } from '../model/tasks/kind.ts';
import { MAX_PREFETCH_WAIT_MS, MAX_PREFETCHED_TASKS } from '../model/tasks/prefetch.ts';
import type { ClusterTime } from '../model/time.ts';
import { withResources } from './nodes/node-index.ts';
import type { NextTask } from './order/order.ts';

/** A chain counts as going on while its links follow each other within this time. */
const MAX_GAP_MS = MAX_PREFETCH_WAIT_MS;
const LINK_TTL_MS = 1000;
/** If a task has waited for longer than this, prefetched tasks were not the main cause. */
const MAX_LINK_WAIT_MS = 2 * MAX_PREFETCH_WAIT_MS;
const MAX_LINKS = 32;

/** The latest link with these requirements, this group and this priority. */
interface Link {
  readonly requirements: Requirements;
  readonly queue: string;
  readonly group: string;
  readonly priority: number;
  dueAt: ClusterTime;
  placedAt: ClusterTime;
  /**
   * Until this time the link counts on all nodes, because its successor could go to any of them.
   */
  countsEverywhereUntil: ClusterTime;
}

const createLink = ({ task, requirements }: NextTask): Link => ({
  // `requirements` may be the task itself. A copy does not keep its input in memory.
  requirements: withResources(requirements, requirements.options.resources),
  queue: schedulingQueueOf(requirements),
  group: task.own.group,
  priority: task.options.priority,
  dueAt: 0,
  placedAt: 0,
  countsEverywhereUntil: 0,
});

export class Chains {
  readonly #state: ClusterState;
  /** The link that was placed last is at the end. */
  #links: Link[] = [];
  /** The time of the latest placement of a link that is known to have overtaken a task. */
  #overtakenAt: ClusterTime = Number.NEGATIVE_INFINITY;
  /** Placements after this time are not recorded. Each call of `watch` extends it. */
  #watchedUntil: ClusterTime = Number.NEGATIVE_INFINITY;
  /** When each node was last a candidate for prefetching. */
  readonly #candidateAt = new WeakMap<NodeEntry, ClusterTime>();
  /**
   * Where and when a link with new requirements was last placed on a node that was a candidate for
   * prefetching.
   */
  #latestStage: { readonly nodeId: NodeId; readonly at: ClusterTime } | null = null;

  constructor(state: ClusterState) {
    this.#state = state;
  }

  /**
   * Called whenever some nodes could prefetch. Remembers those nodes, and forgets expired links.
   * PERF: links are recorded only for a while after this call, so in a cluster that never
   * prefetches, `onPlaced` returns immediately.
   */
  watch(candidates: Iterable<{ readonly node: NodeEntry }>, nowMs: ClusterTime): void {
    for (const { node } of candidates) this.#candidateAt.set(node, nowMs);
    this.#watchedUntil = nowMs + LINK_TTL_MS;

    const isChainActive = this.#overtakenAt > nowMs - MAX_GAP_MS;
    const ttlMs = isChainActive ? LINK_TTL_MS : MAX_GAP_MS;
    this.#links = this.#links.filter(({ placedAt }) => placedAt > nowMs - ttlMs);
  }

  /** Called for each task that a plan places or prefetches. */
  onPlaced(next: NextTask, node: NodeEntry, nowMs: ClusterTime): void {
    const { task, requirements } = next;
    if (nowMs > this.#watchedUntil || !isJob(task.options)) return;
    const dueAt = this.#getDueAt(next, nowMs);
    if (dueAt < nowMs - MAX_LINK_WAIT_MS || !this.#mayContinue(next, nowMs)) return;

    const previous = this.#removeLink(next);
    const link = previous ?? createLink(next);
    if (previous === undefined) {
      const isPipelineStage = this.#recordStage(requirements, node, nowMs);
      if (isPipelineStage) link.countsEverywhereUntil = nowMs + MAX_GAP_MS;
    }

    link.dueAt = dueAt;
    link.placedAt = nowMs;
    this.#links.push(link);
    if (this.#links.length > MAX_LINKS) this.#links.shift();
  }

  /** Removes and returns the link with the task's requirements, group and priority, if any. */
  #removeLink({ task, requirements }: NextTask): Link | undefined {
    const { group } = task.own;
    const { priority } = task.options;
    const index = this.#links.findLastIndex(
      (link) =>
        link.group === group &&
        link.priority === priority &&
        sameRequirements(link.requirements, requirements),
    );
    return index < 0 ? undefined : this.#links.splice(index, 1)[0];
  }

  /**
   * Sets `#latestStage` if these requirements are new, and the node could recently prefetch.
   * Returns true if the stage before was placed on another node a moment ago, as in a pipeline.
   */
  #recordStage(requirements: Requirements, node: NodeEntry, nowMs: ClusterTime): boolean {
    const sinceMs = nowMs - MAX_LINK_WAIT_MS;
    if ((this.#candidateAt.get(node) ?? Number.NEGATIVE_INFINITY) < sinceMs) return false;
    if (this.#links.some((link) => sameRequirements(link.requirements, requirements))) return false;

    const before = this.#latestStage;
    this.#latestStage = { nodeId: node.id, at: nowMs };
    return before !== null && before.nodeId !== node.id && before.at >= sinceMs;
  }

  /**
   * Returns a test of whether a node should be kept free for a chain. The test is true if the node
   * may get the successor of a link, and that successor would go before the waiting task `next`.
   * Such a link shows that its chain goes on, so this call also makes `watch` keep older links.
   */
  createKeepFreeTest(next: NextTask, nowMs: ClusterTime): (node: NodeEntry) => boolean {
    if (this.#links.length === 0) return () => false;
    const dueAt = this.#getDueAt(next, nowMs);
    const links = this.#links.filter((link) => this.#overtakes(link, next, dueAt));
    const latest = links.at(-1);
    if (latest !== undefined) this.#overtakenAt = Math.max(this.#overtakenAt, latest.placedAt);

    return (node) =>
      links.some(
        (link) => link.countsEverywhereUntil > nowMs || canEverFit(node, link.requirements),
      );
  }

  /** Whether the link's successor would go before this task, which has been due since `dueAt`. */
  #overtakes(link: Link, { task, requirements }: NextTask, dueAt: ClusterTime): boolean {
    if (link.priority !== task.options.priority) return link.priority > task.options.priority;
    const queue = schedulingQueueOf(requirements);
    const isSameQueue = link.queue === queue;
    if (isSameQueue && link.group === task.own.group) return dueAt < link.dueAt;

    // Queues and groups take turns, so the next link goes first unless it has a backlog of its own.
    const own = this.#countTasks(link.queue, isSameQueue ? link.group : null);
    if (own.due >= MAX_PREFETCHED_TASKS) return false;
    if (dueAt < link.dueAt - MAX_PREFETCH_WAIT_MS) return true;

    // A short backlog can be prefetched as fast as it arrives, so its tasks are never old. It is
    // recognized by its size instead: more than twice as many tasks as the link's side has.
    const other = this.#countTasks(queue, isSameQueue ? task.own.group : null);
    return other.due + other.active > 2 * Math.max(1, own.due + own.active);
  }

  /** The due and the assigned tasks of a queue, or of one of its groups. */
  #countTasks(name: string, group: string | null): { due: number; active: number } {
    const queue = findQueue(this.#state.queues, name);
    if (queue === undefined) return { due: 0, active: 0 };
    // Tasks without a group have no counters of their own, so those of the queue stand in.
    if (group === null || (group === '' && queue.groups.size === 0))
      return { due: queue.due.size, active: queue.active };

    const entry = queue.groups.get(group);
    let due = 0;
    for (const lane of entry?.lanes.values() ?? []) due += lane.due.items.length;
    return { due, active: entry?.active ?? 0 };
  }

  /**
   * Since when the task could have started. A task without a class is only now being submitted or
   * released, by a batch that has not been applied yet.
   */
  #getDueAt({ task, schedulingClass }: NextTask, nowMs: ClusterTime): ClusterTime {
    if (schedulingClass === null) return nowMs;
    return Math.max(waitsSinceMs(task as TaskEntry), this.#state.graph.getReadyAt(task));
  }

  /**
   * Whether a caller, another task or the task's own next step may be waiting for this run. That is
   * unlikely for a retry, or for the last task of a workflow that was submitted long ago.
   */
  #mayContinue({ task }: NextTask, nowMs: ClusterTime): boolean {
    const { tasks, graph } = this.#state;
    const submittedAt = tasks.get(task.id)?.submitted.at ?? nowMs;
    const hasDependents = (id: TaskId | undefined): boolean =>
      id !== undefined && (graph.targets.get(id)?.edges.size ?? 0) > 0;
    return (
      submittedAt >= nowMs - MAX_LINK_WAIT_MS ||
      task.status.history !== null ||
      hasDependents(task.id) ||
      hasDependents(task.own.links?.parent)
    );
  }
}
