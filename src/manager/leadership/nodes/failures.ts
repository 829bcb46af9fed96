import { MIXED_WORK } from '../../../cluster/state/nodes/failure-rates.ts';
import type { ClusterEvent, ClusterState } from '../../../cluster/state/state.ts';
import type { NodeId, TaskId } from '../../../model/ids.ts';
import type { FailureRate } from '../../../model/node.ts';
import { summarizeError } from '../../../model/tasks/error-text.ts';
import type { ClusterTime } from '../../../model/time.ts';

const INTERVAL_MS = 60_000;
/** A quarter of an hour, of which the last minute is incomplete. */
const INTERVALS = 15;
const MAX_KEPT_FAILURES = 10;

type AttemptFailed = Extract<ClusterEvent, { type: 'attemptFailed' }>;

export interface NodeFailure extends Pick<AttemptFailed, 'taskId' | 'queue' | 'outcome'> {
  readonly at: ClusterTime;
  /** Null if there was none, or if a user has deleted the task. */
  error: string | null;
}

interface History {
  /** Oldest first, without the intervals in which nothing failed. */
  readonly intervals: { readonly interval: number; count: number }[];
  /** Newest first. */
  readonly last: NodeFailure[];
}

/**
 * The attempts that failed on each node during this leadership. A list of failed tasks would miss
 * most failures of a broken node, because the tasks are retried and succeed on other nodes.
 */
export class NodeFailures {
  readonly #byNode = new Map<NodeId, History>();
  readonly #rateErrors = new WeakMap<FailureRate, NodeFailure>();

  add(
    { nodeId, taskId, queue, work, outcome, reason }: AttemptFailed,
    { nodes, nowMs }: Pick<ClusterState, 'nodes' | 'nowMs'>,
  ): void {
    const node = nodes.get(nodeId);
    // An exclusive attempt can end after its node was removed.
    if (node === undefined) return;

    const history = this.#byNode.get(nodeId) ?? { intervals: [], last: [] };
    this.#byNode.set(nodeId, history);
    const { intervals, last } = history;

    const interval = Math.floor(nowMs / INTERVAL_MS);
    const current = intervals.at(-1);
    if (current?.interval === interval) current.count++;
    else intervals.push({ interval, count: 1 });
    if (intervals.length > INTERVALS) intervals.shift();

    // Copied, because a slice would keep the whole stack trace in memory.
    const error = reason === null ? null : Buffer.from(summarizeError(reason)).toString();
    const failure = { taskId, queue, outcome, error, at: nowMs };
    last.unshift(failure);
    if (last.length > MAX_KEPT_FAILURES) last.pop();

    if (error === null) return;
    // The state has a failure rate for each kind of *work* on the node, such as a handler. The rate
    // for MIXED_WORK pools the kinds that have too few failures to be judged alone.
    for (const rate of node.failureRates) {
      if (rate.work === work || rate.work === MIXED_WORK) this.#rateErrors.set(rate, failure);
    }
  }

  /** How many attempts failed on the node in the last quarter of an hour. */
  count(nodeId: NodeId, nowMs: ClusterTime): number {
    const oldest = Math.floor(nowMs / INTERVAL_MS) - INTERVALS + 1;
    let sum = 0;
    for (const { interval, count } of this.#byNode.get(nodeId)?.intervals ?? []) {
      if (interval >= oldest) sum += count;
    }
    return sum;
  }

  /** The latest failures of any age, newest first. */
  last(nodeId: NodeId): readonly NodeFailure[] {
    return this.#byNode.get(nodeId)?.last ?? [];
  }

  /**
   * The last error of the kind of work that `rate` measures, even if other work has failed since.
   */
  lastError(rate: FailureRate): string | null {
    return this.#rateErrors.get(rate)?.error ?? null;
  }

  /** Call this when a user deletes tasks, because an error may quote a task's input. */
  forgetErrors(taskIds: ReadonlySet<TaskId>, { nodes }: Pick<ClusterState, 'nodes'>): void {
    for (const [nodeId, { last }] of this.#byNode) {
      const rates = nodes.get(nodeId)?.failureRates ?? [];
      const ofRates = rates.flatMap((rate) => this.#rateErrors.get(rate) ?? []);
      for (const failure of [...last, ...ofRates]) {
        if (taskIds.has(failure.taskId)) failure.error = null;
      }
    }
  }

  remove(nodeId: NodeId): void {
    this.#byNode.delete(nodeId);
  }
}
