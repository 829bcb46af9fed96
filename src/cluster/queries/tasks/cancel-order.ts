/*
 * Orders the tasks of a bulk cancel, so that cancelling one task does not let another of them
 * start. Suppose that B waits behind A in an ordered group. If A were cancelled first, B could
 * start before its own cancel. We call B a *waiter* of A.
 *
 * A depth-first search reaches each task's waiters before the task, and divides the selected tasks
 * into three phases:
 *
 * 1. Pending tasks whose cancel frees no slot. Each comes after its waiters.
 * 2. `together`: the workflows and parents whose cancel frees slots, and the pending tasks that
 *    must follow them or that wait in a cycle. No order is safe for these, so the caller must
 *    cancel them while nothing starts.
 * 3. The tasks that hold slots, and the children that their parent's cancel has already stopped.
 *
 * A *parent* here is a handler that has started children. In a task's links, however, `parent`
 * names the task's workflow, and that workflow's `owner` is the handler.
 */

import type { TaskId } from '../../../model/ids.ts';
import { isInOrderedGroup } from '../../state/queues/table.ts';
import type { ClusterState, TaskEntry } from '../../state/state.ts';
import { scopedKey } from '../../state/tasks/unique-keys.ts';
import type { WorkflowEntry } from '../../state/workflows/graph-node.ts';
import { listOpenChildren } from '../steps/history.ts';

/** Ranks beyond those of all priorities. */
const FIRST = Number.MIN_SAFE_INTEGER;
const LAST = Number.MAX_SAFE_INTEGER;

/** A task on the path of the search, with the index of the waiter to visit next. */
interface Frame {
  /** Null in the first frame, whose `waiters` are the tasks at which the search starts. */
  readonly task: TaskEntry | null;
  readonly waiters: readonly TaskEntry[];
  nextIndex: number;
}

/** What one `walk` has found so far. */
interface Search {
  /** The workflows and parents that have a descendant which holds a slot. */
  readonly busy: ReadonlySet<TaskId>;
  readonly visited: Set<TaskEntry>;
  /** A waiter on the path closes a cycle, as when members of two workflows wait for each other. */
  readonly onPath: Set<TaskEntry>;
  /** The tasks that must not end in the first phase, including tasks that are not selected. */
  readonly deferred: Set<TaskEntry>;
  /** The tasks of the third phase. */
  readonly last: TaskEntry[];
}

/** Select the unfinished tasks with `add`, and then cancel them in the order of `walk`. */
export class CancelOrder {
  /** The tasks of the second phase. `walk` fills this set, and yields its tasks in a row. */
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
    this.#byRank.getOrInsertComputed(this.#getRank(task), () => []).push(task);
    return true;
  }

  /**
   * Yields each task once, even if it has finished meanwhile. The state may change at every yield.
   * Null is yielded after each step of the search, so that the caller can pause.
   */
  *walk(): Generator<TaskEntry | null, void> {
    const busy = yield* this.#findBusy();
    const search: Search = {
      busy,
      visited: new Set(),
      onPath: new Set(),
      deferred: new Set(),
      last: [],
    };

    const lowestRankFirst = [...this.#byRank].sort(([a], [b]) => a - b);
    for (const [, roots] of lowestRankFirst) yield* this.#searchFrom(roots, search);
    yield* this.together;
    yield* search.last;
  }

  /**
   * Yields the tasks of the first phase. The search uses no recursion, because a chain can be very
   * long. It passes through tasks that are not selected, since a cancel may end those tasks too.
   */
  *#searchFrom(roots: readonly TaskEntry[], search: Search): Generator<TaskEntry | null, void> {
    const { visited, onPath } = search;
    const path: Frame[] = [{ task: null, waiters: roots, nextIndex: 0 }];
    while (path.length > 0) {
      yield null;
      const frame = path.at(-1) as Frame;
      const { task, waiters } = frame;
      const waiter = waiters[frame.nextIndex];
      frame.nextIndex++;

      if (waiter === undefined) {
        path.pop();
        if (task === null) return;
        onPath.delete(task);
        const isInFirstPhase = this.#assignPhase(task, waiters, search);
        if (isInFirstPhase) yield task;
      } else if (!visited.has(waiter)) {
        path.push({ task: waiter, waiters: this.#listWaiters(waiter), nextIndex: 0 });
        onPath.add(waiter);
        visited.add(waiter);
      }
    }
  }

  /** Called when all waiters of a task were visited. Returns whether to cancel the task now. */
  #assignPhase(task: TaskEntry, waiters: readonly TaskEntry[], search: Search): boolean {
    const { busy, onPath, deferred, last } = search;
    const hasWaiterLeft = waiters.some((waiter) => deferred.has(waiter) || onPath.has(waiter));
    if (hasWaiterLeft) deferred.add(task);
    if (!this.#selected.has(task)) return false;

    const isPending = task.status.state === 'pending';
    const freesSlots = !isPending || busy.has(task.id);
    const endsWithParent = this.#endsWithParent(task);
    const mustWait = hasWaiterLeft || freesSlots || endsWithParent;
    if (!mustWait) return true;

    deferred.add(task);
    const couldStillStart = isPending && !endsWithParent;
    if (couldStillStart || this.#stopsOthers(task)) this.together.add(task);
    else last.push(task);
    return false;
  }

  /** Computes `Search.busy`. */
  *#findBusy(): Generator<null, Set<TaskId>> {
    const { nodes, tasks } = this.#state;
    const busy = new Set<TaskId>();
    const getAbove = (id: TaskId): TaskId | undefined => {
      const links = tasks.get(id)?.own.links;
      return links?.parent ?? links?.owner;
    };

    for (const node of nodes.values()) {
      for (const running of [...node.assigned.keys()]) {
        for (let id = getAbove(running); id && !busy.has(id); id = getAbove(id)) busy.add(id);
        yield null;
      }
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
    const workflowId = links?.parent;
    const parentId = workflowId && tasks.get(workflowId)?.own.links?.owner;
    const parent = parentId && tasks.get(parentId);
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
    const waitsForMaxParallel = node !== undefined && node.waitingIndex >= 0;
    return waitsForMaxParallel ? FIRST : task.options.priority;
  }

  /** The tasks that may start or end when this task is cancelled, the newest first. */
  #listWaiters(task: TaskEntry): TaskEntry[] {
    const { tasks, graph } = this.#state;
    const hasFinished = tasks.get(task.id) !== task;
    if (hasFinished) return [];

    const node = graph.nodes.get(task.id);
    const ids = [...this.#listDirectWaiterIds(task)];
    for (const { id } of node?.workflow?.members ?? []) ids.push(id);
    for (const id of this.#takeWorkflowWaiterIds(task)) ids.push(id);
    const waiters = ids.flatMap((id) => tasks.get(id) ?? []);

    // A waiter that is not selected will end with its selected workflow or parent. So that ancestor
    // must be cancelled before this task too.
    const ownLineage = [task, ...this.#listAncestors(task)];
    const ancestors = waiters
      .filter((waiter) => !this.#selected.has(waiter))
      .flatMap((waiter) => this.#listAncestors(waiter))
      .filter((ancestor) => this.#selected.has(ancestor) && !ownLineage.includes(ancestor));
    return [...waiters, ...ancestors].sort((a, b) => b.queuedSeq - a.queuedSeq);
  }

  /**
   * A workflow ends with its last member, so the workflow's waiters wait for its members too. Only
   * the first member that asks gets them, because the search needs to visit them only once.
   */
  *#takeWorkflowWaiterIds(member: TaskEntry): Generator<TaskId> {
    const { tasks, graph } = this.#state;
    let workflow = graph.nodes.get(member.id)?.parent;
    while (workflow && !this.#listed.has(workflow)) {
      this.#listed.add(workflow);
      yield* this.#listDirectWaiterIds(tasks.get(workflow.record.id) as TaskEntry);
      workflow = workflow.node?.parent;
    }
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
  *#listDirectWaiterIds(task: TaskEntry): Generator<TaskId> {
    const { queues, uniqueKeys, graph } = this.#state;
    const { unique, links } = task.own;
    if (task.next !== null && isInOrderedGroup(queues, task)) yield task.next.id;
    const waiter = unique && !links?.lacksKey && uniqueKeys.getWaiter(scopedKey(task, unique.key));
    if (waiter) yield waiter;
    for (const { node } of graph.targets.get(task.id)?.edges ?? []) yield node.id;
    if (links?.owner !== undefined) yield links.owner;
  }
}
