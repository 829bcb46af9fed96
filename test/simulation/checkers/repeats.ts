/*
 * No job of the mailer (../probation/mailers.ts) runs more often than its `maxAttempts` allows,
 * even during a probation. The checker counts the calls of the handler, and ignores how the cluster
 * has counted them.
 *
 * EXCUSE(repeats-after-a-fault): If a worker crashes before it has reported a failure, the job must
 * run again. So a failure counts only once its report is in the log, and only if its node was not
 * degraded. A job with one attempt has no such excuse.
 */

import type { ClusterState } from '../../../src/cluster/state/state.ts';
import type { CommandBatch, Outcome } from '../../../src/model/command.ts';
import { hasPassed } from '../../../src/model/services/probation.ts';
import { fail } from '../../support/simulated/failure.ts';

export interface MailRun {
  readonly epoch: number;
  /** Later releases have higher numbers. */
  readonly release: number;
  /** How the run will end, unless its worker dies first. */
  readonly outcome: 'succeeded' | 'failed' | 'nonRetryable';
}

const CHECKER = 'no job runs too often';

export class RepeatChecker {
  readonly stats = {
    lastAttemptsOnProbation: 0,
    singleAttemptsOnProbation: 0,
    finalErrorsOnProbation: 0,
  };
  readonly #runs = new Map<string, MailRun[]>();
  /** The epochs of the runs whose failure the cluster has accepted. */
  readonly #reported = new Set<number>();
  /** Those of the epochs whose node was degraded, so that their failure has cost no attempt. */
  readonly #excused = new Set<number>();
  readonly #maxAttempts = new Map<string, number>();

  /** Called when a handler begins to run. */
  started(taskId: string, maxAttempts: number, run: MailRun): void {
    const earlier = this.#runs.get(taskId) ?? [];
    const all = [...earlier, run];
    this.#runs.set(taskId, all);
    this.#maxAttempts.set(taskId, maxAttempts);

    const story = all.map(({ release, outcome }) => `${outcome} on ${release}`).join(', ');
    if (maxAttempts === 1 && earlier.length > 0)
      fail(CHECKER, `${taskId} has one attempt, but has ${story}`);

    // A worker that was paused can start a run late, after the runs that have replaced that run.
    const failures = earlier.filter(({ epoch }) => epoch < run.epoch && this.#reported.has(epoch));
    if (failures.some(({ outcome }) => outcome === 'nonRetryable'))
      fail(CHECKER, `${taskId} runs after a NonRetryableError: it has ${story}`);

    const counted = failures.filter(({ epoch }) => !this.#excused.has(epoch));
    if (counted.length >= maxAttempts)
      fail(CHECKER, `${taskId} has ${maxAttempts} attempts, but has ${story}`);
  }

  batch({ commands }: CommandBatch, outcomes: readonly Outcome[], state: ClusterState): void {
    for (const [index, command] of commands.entries()) {
      const outcome = outcomes[index];
      if (command.type !== 'report' || outcome?.code !== 'reported') continue;

      const rates = state.nodes.get(command.nodeId)?.failureRates ?? [];
      for (const [position, { taskId, epoch, state: reported }] of command.items.entries()) {
        if (reported !== 'failed' || outcome.verdicts[position] !== 'accepted') continue;
        const run = this.#runs.get(taskId)?.find((each) => each.epoch === epoch);
        if (run === undefined) continue;

        this.#reported.add(epoch);
        if (rates.some(({ isDegraded }) => isDegraded)) this.#excused.add(epoch);
        if (isOnProbation(state, command.nodeId)) this.#countTemptation(taskId, run);
      }
    }
  }

  /** Counts the failures that probation would like to repeat, to show that a seed had some. */
  #countTemptation(taskId: string, { outcome }: MailRun): void {
    const maxAttempts = this.#maxAttempts.get(taskId);
    if (maxAttempts === 1) this.stats.singleAttemptsOnProbation++;
    else if (maxAttempts === this.#runs.get(taskId)?.length) this.stats.lastAttemptsOnProbation++;
    if (outcome === 'nonRetryable') this.stats.finalErrorsOnProbation++;
  }
}

function isOnProbation({ services }: ClusterState, nodeId: string): boolean {
  const instance = [...services.instances.values()].find(({ workerIds = [] }) =>
    workerIds.some((id) => id === nodeId),
  );
  const probation = instance && services.onProbation.get(instance.serviceId)?.probation;
  if (instance === undefined || probation?.version !== instance.version) return false;
  return probation.hadOldWorker && !probation.tallies.some(hasPassed);
}
