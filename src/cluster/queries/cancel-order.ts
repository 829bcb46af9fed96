import type { TaskId } from '../../model/ids.js';
import type { WorkflowEntry } from '../state/graph.js';
import { isInOrderedGroup } from '../state/queues/queue-table.js';
import type { ClusterState, TaskEntry } from '../state/state.js';
import { scopedKey } from '../state/unique-keys.js';
import { listOpenChildren } from './history.js';

/** Ranks beyond those of all priorities. */
const FIRST = Number.MIN_SAFE_INTEGER;
const LAST = Number.MAX_SAFE_INTEGER;

/**
 * Orders unfinished tasks for a bulk cancel, so that cancelling one task does not let another of
 * them start. Suppose that B waits behind A in an ordered group. If A were cancelled first, B could
 * start before its own cancel. So each task comes after the tasks that wait for it, and tasks that
 * hold slots come last.
 */
export class CancelOrder {
  /**
   * The workflows and parents whose cancel frees slots, and the pending tasks that must follow
   * them. No order is safe for these, so `walk` yields them in a row, to be cancelled while nothing
   * starts.
   */
  readonly together = new Set<TaskEntry>();
  readonly #state: ClusterState;
  readonly #selected = new Set<TaskEntry>();
  readonly #byRank = new Map<number, TaskEntry[]>();
  /** The workflows whose waiters were listed, so that their other members need not repeat that. */
  readonly #listed = new Set<WorkflowEntry>();

  constructor(state: ClusterState) {
    this.#state = state;
  }

  /** Adds a task, and returns false if it was added before. Add the newest first. */
  add(task: TaskEntry): boolean {
    if (this.#selected.has(task)) return false;
    this.#selected.add(task);
    const rank = this.#getRank(task);
    if (this.#byRank.get(rank)?.push(task) === undefined) this.#byRank.set(rank, [task]);
    return true;
  }

  /**
   * Yields each task once, even if it has finished meanwhile. The state may change at every yield.
   * It yields null for other work, so that the caller can bound its time.
   */
  *walk(): Generator<TaskEntry | null, void> {
    const busy = yield* this.#findBusy();
    const visited = new Set<TaskEntry>();
    /** The tasks of `path`. Workflows whose members wait for each other form a cycle. */
    const open = new Set<TaskEntry>();
    /** The tasks of `together`, and other tasks whose end could let one of those start. */
    const deferred = new Set<TaskEntry>();
    const last: TaskEntry[] = [];

    for (const [, roots] of [...this.#byRank].sort(([a], [b]) => a - b)) {
      // The search is depth-first, without recursion because a chain can be very long. It passes
      // through tasks that are not selected, since those may end because of a selected one.
      const path = [{ task: null as TaskEntry | null, waiters: roots, next: 0 }];
      for (let top = path.at(-1); top !== undefined; top = path.at(-1)) {
        yield null;
        const next = top.waiters[top.next++];
        if (next !== undefined) {
          if (visited.has(next)) continue;
          path.push({ task: next, waiters: this.#listWaiters(next), next: 0 });
          open.add(next);
          visited.add(next);
          continue;
        }

        path.pop();
        const { task, waiters } = top;
        if (task === null) continue;
        open.delete(task);
        if (waiters.some((each) => deferred.has(each) || open.has(each))) deferred.add(task);
        if (!this.#selected.has(task)) continue;

        const isPending = task.status.state === 'pending';
        const stopsOthers = this.#stopsOthers(task);
        if (!isPending || busy.has(task.id) || this.#endsWithParent(task)) deferred.add(task);
        if (!deferred.has(task)) yield task;
        else if (stopsOthers || (isPending && !this.#endsWithParent(task))) this.together.add(task);
        else last.push(task);
      }
    }

    yield* this.together;
    yield* last;
  }

  /** The ids of the workflows and parents that have a descendant which holds a slot. */
  *#findBusy(): Generator<null, Set<TaskId>> {
    const { nodes, tasks } = this.#state;
    const busy = new Set<TaskId>();
    const getAbove = (id: TaskId): TaskId | undefined => {
      const links = tasks.get(id)?.own.links;
      return links?.parent ?? links?.owner;
    };

    for (const node of nodes.values())
      for (const running of [...node.assigned.keys()]) {
        for (let id = getAbove(running); id && !busy.has(id); id = getAbove(id)) busy.add(id);
        yield null;
      }
    return busy;
  }

  #stopsOthers(task: TaskEntry): boolean {
    return task.options.kind === 'workflow' || listOpenChildren(this.#state, task).length > 0;
  }

  /**
   * Whether the task's parent is in `together`. The parent's cancel keeps the child from starting.
   */
  #endsWithParent({ own: { links } }: TaskEntry): boolean {
    const { tasks } = this.#state;
    const owner = links?.parent && tasks.get(links.parent)?.own.links?.owner;
    const parent = owner && tasks.get(owner);
    return !!parent && this.together.has(parent) && !parent.status.cancelRequested;
  }

  /**
   * Low priorities are cancelled first. A task with a higher priority may have reserved their node,
   * so cancelling that task first would let them start.
   */
  #getRank(task: TaskEntry): number {
    const state = this.#state;
    const node = state.graph.nodes.get(task.id);
    const workflow = node?.parent && state.tasks.get(node.parent.record.id);
    // Cancelling a workflow or a parent ends tasks of any priority. A child goes last too, because
    // the search visits its parent before it.
    if (this.#stopsOthers(task) || workflow?.own.links?.owner !== undefined) return LAST;
    const waitsForPlace = node !== undefined && node.waitingIndex >= 0;
    return waitsForPlace ? FIRST : task.options.priority;
  }

  /** The tasks that may start or end when this task is cancelled, the newest first. */
  #listWaiters(task: TaskEntry): TaskEntry[] {
    const { tasks, graph } = this.#state;
    if (tasks.get(task.id) !== task) return [];

    const node = graph.nodes.get(task.id);
    const ids = [...this.#awaitEndOf(task)];
    for (const { id } of node?.workflow?.members ?? []) ids.push(id);
    // A workflow ends with its last member.
    for (let entry = node?.parent; entry && !this.#listed.has(entry); entry = entry.node?.parent) {
      this.#listed.add(entry);
      for (const id of this.#awaitEndOf(tasks.get(entry.record.id) as TaskEntry)) ids.push(id);
    }
    const waiters = ids.flatMap((id) => tasks.get(id) ?? []);

    // A waiter that is not selected will end with its selected workflow or parent. So that ancestor
    // must be cancelled before this task too.
    const own = this.#listAncestors(task);
    const ancestors = waiters
      .flatMap((each) => (this.#selected.has(each) ? [] : this.#listAncestors(each)))
      .filter((each) => this.#selected.has(each) && each !== task && !own.includes(each));
    return [...waiters, ...ancestors].sort((a, b) => b.queuedSeq - a.queuedSeq);
  }

  /** The workflows and parents above a task. */
  #listAncestors(task: TaskEntry): TaskEntry[] {
    const ancestors: TaskEntry[] = [];
    for (;;) {
      const { links } = (ancestors.at(-1) ?? task).own;
      const id = links?.parent ?? links?.owner;
      const above = id && this.#state.tasks.get(id);
      if (!above || ancestors.includes(above)) return ancestors;
      ancestors.push(above);
    }
  }

  /**
   * The tasks that wait for this task to end: the next in its group, the waiter for its key, its
   * dependents and its parent.
   */
  *#awaitEndOf(task: TaskEntry): Generator<TaskId> {
    const { queues, uniqueKeys, graph } = this.#state;
    const { unique, links } = task.own;
    if (task.next !== null && isInOrderedGroup(queues, task)) yield task.next.id;
    const waiter = unique && !links?.lacksKey && uniqueKeys.getWaiter(scopedKey(task, unique.key));
    if (waiter) yield waiter;
    for (const { node } of graph.targets.get(task.id)?.edges ?? []) yield node.id;
    if (links?.owner !== undefined) yield links.owner;
  }
}
