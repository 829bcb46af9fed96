import type { ClusterEvent } from '../../cluster/state/state.ts';
import { OutcomeCounts } from '../../metrics/counts.ts';
import { Histogram, TASK_BUCKETS } from '../../metrics/histogram.ts';
import { MAX_HANDLERS } from '../../metrics/named-series.ts';
import { SKIP_REASONS, type SkipReason } from '../../model/schedule.ts';
import type { Preemptor } from '../../model/tasks/preemption.ts';

type Finished = Extract<ClusterEvent, { type: 'finished' }>;

export const MAX_NAMED_PREEMPTORS = 100;
/** Further queues share one label in the metrics. */
export const MAX_QUEUE_LABELS = 100;

/**
 * Counts over all leaderships of this process. A finished task is counted by the manager that led
 * when that was committed, so the sum over all managers is right, and no counter jumps when a
 * manager catches up.
 */
export class LeaderCounts {
  /** Finished jobs, by handler. */
  readonly ends = new OutcomeCounts({ succeeded: 0, failed: 0, cancelled: 0 });
  /** By queue: attempts and tries of steps (cluster/commands/queues/failure-rate.ts). */
  readonly attempts = new OutcomeCounts({ succeeded: 0, failed: 0 }, MAX_QUEUE_LABELS);
  readonly waitSeconds = new Histogram(
    'task_wait_duration_seconds',
    `Time from when a task could run until it was assigned to a node, for each attempt; queues beyond ${MAX_QUEUE_LABELS} are counted as (others)`,
    TASK_BUCKETS,
    'queue',
    MAX_QUEUE_LABELS,
  );
  readonly runSeconds = new Histogram(
    'task_run_duration_seconds',
    `How long the final attempt of each finished task ran; handlers beyond ${MAX_HANDLERS} are counted as (others)`,
    TASK_BUCKETS,
    'handler',
    MAX_HANDLERS,
  );
  readonly workflows = { succeeded: 0, failed: 0, cancelled: 0 };
  nodesLost = 0;
  /** Tasks that were sent to a worker before it had a free slot. */
  prefetched = 0;
  /** Prefetched tasks that their workers returned without starting them. */
  handedBack = 0;
  readonly skippedRuns = Object.fromEntries(SKIP_REASONS.map((reason) => [reason, 0])) as Record<
    SkipReason,
    number
  >;

  /** Preempted jobs, by the queue of the task or replica that needed their room. */
  readonly preemptions = new Map<string, number>();

  preempted({ queue }: Preemptor, count: number): void {
    const { preemptions } = this;
    const name =
      preemptions.has(queue) || preemptions.size < MAX_NAMED_PREEMPTORS ? queue : '(others)';
    preemptions.set(name, (preemptions.get(name) ?? 0) + count);
  }

  assigned(queue: string, waitedMs: number): void {
    this.waitSeconds.observe(waitedMs / 1000, queue);
  }

  /** Called once for each task. */
  finished({
    kind,
    outcome,
    handler,
    ranMs,
  }: Pick<Finished, 'kind' | 'outcome' | 'handler' | 'ranMs'>): void {
    if (kind === 'workflow') this.workflows[outcome]++;
    if (kind !== 'job') return;
    this.ends.count(outcome, handler);
    if (ranMs !== null) this.runSeconds.observe(ranMs / 1000, handler);
  }
}
