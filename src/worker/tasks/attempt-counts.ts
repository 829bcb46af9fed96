import { OutcomeCounts } from '../../metrics/counts.ts';
import type { Histogram } from '../../metrics/histogram.ts';
import type { ExecutionOutcome } from '../executors/executor.ts';
import type { Attempt } from './attempt.ts';

/** Counters since the worker's start. */
export type AttemptStats = AttemptCounts['stats'];

/** Counts how the attempts of a worker end, for `worker.stats` and for the metrics. */
export class AttemptCounts {
  readonly stats = {
    started: 0,
    succeeded: 0,
    failed: 0,
    timedOut: 0,
    cancelled: 0,
    released: 0,
    superseded: 0,
  };
  readonly jobOutcomes = new OutcomeCounts({
    succeeded: 0,
    failed: 0,
    timedOut: 0,
    cancelled: 0,
    released: 0,
  });
  /** Null unless the worker serves metrics, so that other workers do not load prom-client. */
  runSeconds: Histogram | null = null;

  countOutcome({ assignment }: Attempt, { state }: ExecutionOutcome, ranMs: number): void {
    this.stats[state]++;

    const { run, instance, preflight } = assignment;
    const isJob = instance === undefined && preflight === undefined;
    if (!isJob) return;
    const handler = run.type === 'handler' ? run.name : null;
    this.jobOutcomes.count(state, handler);
    this.runSeconds?.observe(ranMs / 1000, handler);
  }
}
