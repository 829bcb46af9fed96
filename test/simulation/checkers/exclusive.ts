import { fail } from '../../support/simulated/failure.ts';

export interface ExclusiveRun {
  readonly taskId: string;
  readonly epoch: number;
  readonly nodeId: string;
  /** Its task's unique key, or its id. */
  readonly key: string;
}

/** Checks, in true time, that the programs of an exclusive task or of its key never overlap. */
export class ExclusiveChecker {
  /** `killed`: by a watchdog, because its worker was frozen or dead. */
  readonly stats = { runs: 0, killed: 0 };
  readonly running = new Set<ExclusiveRun>();

  started(run: ExclusiveRun): void {
    for (const other of this.running)
      if (other.taskId === run.taskId || other.key === run.key)
        fail(
          'exclusive attempts never overlap',
          `${run.nodeId} starts epoch ${run.epoch} of ${run.taskId} while epoch ${other.epoch} of ${other.taskId} runs on ${other.nodeId}`,
        );
    this.stats.runs++;
    this.running.add(run);
  }
}
