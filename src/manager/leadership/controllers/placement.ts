/**
 * Assigns pending tasks to nodes. A *pass* of the scheduler returns *pairs* of a task and a node,
 * which reach the log in one of two ways: `complete` adds them to a batch that is about to be
 * proposed anyway, or `reconcile` proposes them after an event has woken this controller. Some
 * obstacles end without an event, so a *sweep* also asks for a pass every second.
 */
import { anyPlaceable } from '../../../cluster/state/queues/waiting-tasks.ts';
import type { ClusterEvent, ClusterState, NodeEntry } from '../../../cluster/state/state.ts';
import type { AssignedPair, Command, CommandBatch } from '../../../model/command.ts';
import type { NodeId } from '../../../model/ids.ts';
import type { ClusterTime, MonotonicTime } from '../../../model/time.ts';
import { findLoneWokenTask, planWokenTask } from '../../../scheduler/lone-wake.ts';
import { Scheduler } from '../../../scheduler/scheduler.ts';
import { isAtLeast } from '../../shared/disk-space.ts';
import { MAX_BATCH_BYTES, weighPackReads } from '../../shared/pack-reads.ts';
import type { Controller, ControllerContext, Decision, Now } from './controller.ts';

const MAX_PAIRS = 2048;
const PAIR_BYTES = 96;
/** Placement is tried again after this time, even without an event. */
const REPLAN_MS = 1000;
/** Each sweep offers this many nodes to the waiting tasks again. */
const SWEPT_NODES = 256;

interface Pass {
  readonly pairs: ReturnType<Scheduler['plan']>;
  /** Whether the pass has placed every task that could start. */
  readonly isComplete: boolean;
}

export class PlacementController implements Controller {
  readonly trigger = 'iteration';
  readonly scheduler: Scheduler;
  readonly #context: ControllerContext;
  readonly #iterateSoon: () => void;
  /** Whether something has happened since the last pass that may let a task start. */
  #isWoken = true;
  /** The number of calls of `holdDuring` in progress. */
  #holds = 0;
  #sweepAt: MonotonicTime = Number.NEGATIVE_INFINITY;
  /** Where the next sweep continues among the nodes. Null if it begins with the first node. */
  #unswept: Iterator<NodeEntry> | null = null;

  constructor(context: ControllerContext, iterateSoon: () => void) {
    this.#context = context;
    this.#iterateSoon = iterateSoon;
    const isConnected = (nodeId: NodeId): boolean => context.watches.get(nodeId) !== undefined;
    this.scheduler = new Scheduler(context.host.state, { isConnected }).attach();
  }

  /** False during `holdDuring`, and while the managers' disks are out of space. */
  get mayAssign(): boolean {
    return this.#holds === 0 && !isAtLeast(this.#context.diskLevel, 'out');
  }

  /** Asks for a pass. `nodeId` names a node that may take tasks that it could not take before. */
  wake(nodeId?: NodeId): void {
    this.#isWoken = true;
    const node = nodeId && this.#context.host.state.nodes.get(nodeId);
    if (node) this.scheduler.reopen(node);
  }

  /** Assigns nothing until `work` has ended. So `work` must not wait for a client or a worker. */
  async holdDuring(work: () => Promise<void>): Promise<void> {
    this.#holds++;
    try {
      await work();
    } finally {
      this.#holds--;
      this.wake();
    }
  }

  onEvent(event: ClusterEvent): void {
    if (event.type === 'placeable') this.wake();
    else if (event.type === 'nodeChanged' || event.type === 'nodeRemoved') this.wake(event.nodeId);
  }

  *reconcile(state: ClusterState, now: Now): Iterable<Decision> {
    if (isAtLeast(this.#context.diskLevel, 'out')) return;
    if (now.monotonic >= this.#sweepAt) this.#sweep(state, now.monotonic);
    if (!this.#isWoken) return;

    this.#isWoken = false;
    const { pairs } = this.#runPass(MAX_PAIRS, now.cluster);
    if (pairs.length === 0) return;

    yield {
      commands: [{ type: 'assign', pairs }],
      bytes: pairs.length * PAIR_BYTES,
      settled: (outcomes) => {
        // More tasks may be waiting. If no assignment was accepted, plan and state disagree: then
        // wait for an event, or for REPLAN_MS.
        const outcome = outcomes?.[0];
        const isAnyAccepted =
          // A rejected pair gets the epoch 0.
          outcome?.code === 'assigned' && outcome.epochs.some((epoch) => epoch > 0);
        if (isAnyAccepted) this.wake();
      },
    };
  }

  /**
   * Returns the assignments to add to a batch that is about to be proposed, or null. These are the
   * assignments that the next pass would make after the batch is applied, if that can be predicted.
   * The tasks then wait for one commit instead of two.
   */
  complete({ at, commands }: CommandBatch, maxBytes: number): Command | null {
    const { host, diskLevel } = this.#context;
    const { state } = host;
    // `inFlight` predicts the effects of the batches that are proposed but not applied. It must
    // learn of every batch, and of every pair that is added below.
    const mayPlace = this.scheduler.inFlight.add(state, commands, at);
    if (isAtLeast(diskLevel, 'out')) return null;
    if (!mayPlace) return maxBytes < PAIR_BYTES ? null : this.#assignWoken(at);

    const maxPairs = Math.min(MAX_PAIRS, Math.floor(maxBytes / PAIR_BYTES));
    const { pairs, isComplete } = this.#runPass(maxPairs, at);
    const { inFlight, prefetcher } = this.scheduler;
    inFlight.addAssignments(state, pairs);

    // Prefetching sends tasks to workers that have no free slot yet. It needs a complete pass,
    // because until then a remaining task may still find a free slot elsewhere.
    const prefetched = isComplete
      ? prefetcher.plan(commands, pairs, maxPairs - pairs.length, at)
      : [];
    this.#cutToBudget(prefetched, pairs);
    inFlight.addAssignments(state, prefetched);

    if (pairs.length + prefetched.length === 0) return null;
    return { type: 'assign', pairs: [...pairs, ...prefetched] };
  }

  /** If the batch wakes a single task, and no other task waits, returns that task's assignment. */
  #assignWoken(at: ClusterTime): Command | null {
    const { scheduler } = this;
    const task = findLoneWokenTask(scheduler, at);
    if (task === null) return null;

    // No task waits, so this pass only brings the scheduler's index of the nodes up to date.
    const { isComplete } = this.#runPass(0, at);
    const pairs = isComplete ? planWokenTask(scheduler, task) : [];
    if (pairs.length === 0) return null;

    scheduler.inFlight.addAssignments(scheduler.state, pairs);
    return { type: 'assign', pairs };
  }

  /** Called when a batch that went through `complete` was applied. */
  applied(commands: readonly Command[]): void {
    this.scheduler.inFlight.remove(commands);
    // A reservation keeps room free for a waiting task. That task may have been cancelled or
    // paused, which causes no event.
    const { reservations } = this.scheduler;
    if (reservations.all.length > 0 || !reservations.firm.isEmpty) this.wake();
    // Nor is there an event when a task may return to a failing node that it had to avoid.
    if (this.scheduler.exclusionEndsAt <= this.scheduler.state.nowMs) this.wake();
  }

  /** If work is left, asks for another pass soon. */
  #runPass(maxPairs: number, nowMs: ClusterTime): Pass {
    if (this.#holds > 0) return { pairs: [], isComplete: false };

    const pairs = this.scheduler.plan(maxPairs, nowMs);
    const isCut = this.#cutToBudget(pairs, []);
    const isComplete = !isCut && !this.scheduler.hasMore;

    if (!isComplete) {
      this.wake();
      this.#iterateSoon();
    }
    return { pairs, isComplete };
  }

  /**
   * Assigning a task can require reading the task's texts from disk, and each batch has a budget
   * for such reads. Removes the pairs that exceed the budget, counting the `earlier` pairs of the
   * same batch too. Returns whether any pairs were removed. Their tasks are planned again later.
   */
  #cutToBudget(pairs: AssignedPair[], earlier: readonly AssignedPair[]): boolean {
    if (pairs.length === 0) return false;

    const weigh = weighPackReads(this.#context.host.state);
    let count = 0;
    let bytes = 0;
    for (const { taskId } of earlier) bytes += weigh(taskId);
    for (const { taskId } of pairs) {
      if (bytes >= MAX_BATCH_BYTES) break;
      bytes += weigh(taskId);
      count += 1;
    }

    const removed = pairs.splice(count);
    return removed.length > 0;
  }

  #sweep(state: ClusterState, nowMs: MonotonicTime): void {
    this.#sweepAt = nowMs + REPLAN_MS;
    this.wake();
    if (!anyPlaceable(state.queues)) return;

    this.#unswept ??= state.nodes.values();
    for (let i = 0; i < SWEPT_NODES && this.#unswept !== null; i++) {
      const next = this.#unswept.next();
      if (next.done === true) this.#unswept = null;
      else this.scheduler.reopen(next.value);
    }
  }
}
