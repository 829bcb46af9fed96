/* What all parts of a backup or a restore share on the worker, and how they call the leader. */

import { OUTAGE_PAUSES_MS } from '../../backups/object-store.ts';
import { isRequestAtFault } from '../../client/transport/response.ts';
import type { VolumeStep } from '../../protocol/backups/volume-schemas.ts';
import type { RestoredVolume, StepResults } from '../../protocol/backups/volume-steps.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { Assignment } from '../../protocol/schemas/workers.ts';
import { pause } from '../../shared/clock.ts';
import { callLeader, type LeaderAccess } from '../connection/call-leader.ts';
import { CALL_TIMEOUT_MS } from '../connection/port.ts';
import type { Executor, ExecutorHooks } from '../executors/executor.ts';
import type { AttemptOutput } from '../executors/output.ts';
import type { AttemptResources } from '../resources/attempt-resources.ts';
import type { InstanceHost } from '../services/instance.ts';
import type { StagedVolumes } from '../volumes/staged-volumes.ts';
import type { Volumes } from '../volumes/volumes.ts';

/** A step that takes longer is sent again, and then waits for the work that is under way. */
const STEP_TIMEOUT_MS = 6 * CALL_TIMEOUT_MS;

/** What the worker gives to an attempt that backs up or restores volumes. */
export interface VolumeTaskHost {
  readonly volumes: Volumes;
  readonly instanceHost: InstanceHost;
  readonly leader: LeaderAccess;
  findExecutor(assignment: Assignment): Executor | undefined;
  /** Throws if a secret is missing. */
  readSecrets(assignment: Assignment): Pick<AttemptResources, 'secrets' | 'files'>;
}

export interface VolumeTaskContext extends VolumeTaskHost {
  readonly assignment: Assignment;
  /**
   * A `read` token can see the output and errors that go to these hooks. They must therefore never
   * quote what a program has printed, which may contain the volume's data.
   */
  readonly hooks: ExecutorHooks;
  /**
   * Receives everything that programs print, except for the data itself. It never leaves the node.
   */
  readonly privateOutput: AttemptOutput;
  /** Aborts when the attempt must stop. */
  readonly signal: AbortSignal;
}

export interface RestoreContext extends VolumeTaskContext {
  /** Whether the restore is only a test, during which the old volumes keep serving. */
  readonly isTest: boolean;
  /** Whether the restore must fail if a program could reach old data, or be checked online. */
  readonly mustHideOldData: boolean;
  /** Creates and removes the new directories, which exist beside the old volumes. */
  readonly staging: StagedVolumes;
  readonly restored: readonly RestoredVolume[];
  /** The new directory of each volume, by the volume's name. */
  readonly paths: ReadonlyMap<string, string>;
}

/** An error whose `advice` becomes the last line of the task's error. */
export class AdvisedError extends Error {
  readonly advice: string;

  constructor(message: string, advice: string) {
    super(message);
    this.advice = advice;
  }
}

/** Says what the attempt does now, in its progress and in its log. */
export function announce({ hooks }: VolumeTaskContext, text: string): void {
  hooks.progress(null, text);
  hooks.output.write('stdout', Buffer.from(`${text}\n`));
}

/** Throws `error` instead if the retries are used up, or if the attempt is being stopped. */
export async function waitToRetry(
  { leader, signal }: VolumeTaskContext,
  failures: number,
  error: unknown,
): Promise<void> {
  const pauseMs = OUTAGE_PAUSES_MS[failures];
  if (pauseMs === undefined || signal.aborted) throw error;
  await pause(leader.clock, pauseMs, signal);
}

/**
 * Asks the leader to do its part of one step, such as signing the URL for an upload. Waits for a
 * leader if there is none, and outlasts a short outage of the store. Rejects if the leader or the
 * store refuses the step.
 */
export async function takeStep<Step extends VolumeStep>(
  context: VolumeTaskContext,
  step: Step,
): Promise<StepResults[Step['type']]> {
  const { leader, assignment, signal } = context;
  const body = { task: assignment.taskId, epoch: assignment.epoch, step };

  for (let failures = 0; ; failures++) {
    try {
      const response = await callLeader(leader, 'takeVolumeStep', { query: {}, body }, signal, {
        timeoutMs: STEP_TIMEOUT_MS,
        isFinal: (code) =>
          isRequestAtFault(code) || code.startsWith('store') || code === 'internal',
      });
      return response as StepResults[Step['type']];
    } catch (error) {
      const isOutage = error instanceof QuorateError && error.code === 'storeUnreachable';
      // An abort only tidies up after a failure, and must not delay the report of that failure.
      if (!isOutage || step.type === 'abortBackup') throw error;
      await waitToRetry(context, failures, error);
    }
  }
}
