/* What all parts of a backup or a restore share on the worker, and how they call the leader. */

import { isRequestAtFault } from '../../client/transport/response.js';
import type { VolumeStep } from '../../protocol/backups/volume-schemas.js';
import type { RestoredVolume, StepResults } from '../../protocol/backups/volume-steps.js';
import type { Assignment } from '../../protocol/schemas/workers.js';
import { callLeader, type LeaderAccess } from '../connection/call-leader.js';
import { CALL_TIMEOUT_MS } from '../connection/port.js';
import type { Executor, ExecutorHooks } from '../executors/executor.js';
import type { AttemptOutput } from '../executors/output.js';
import type { AttemptResources } from '../resources/attempt-resources.js';
import type { InstanceHost } from '../services/instance.js';
import type { StagedVolumes } from '../volumes/staged-volumes.js';
import type { Volumes } from '../volumes/volumes.js';

/** A store may take this long to join the parts of a large object. */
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
  /** Whether the restore must fail if a program could reach the old directory of a volume. */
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

/**
 * Asks the leader to do its part of one step, such as signing the URL for an upload. Waits for a
 * leader if there is none. Rejects if the leader or the store refuses the step.
 */
export async function takeStep<Step extends VolumeStep>(
  { leader, assignment, signal }: VolumeTaskContext,
  step: Step,
): Promise<StepResults[Step['type']]> {
  const body = { task: assignment.taskId, epoch: assignment.epoch, step };
  const response = await callLeader(leader, 'takeVolumeStep', { query: {}, body }, signal, {
    timeoutMs: STEP_TIMEOUT_MS,
    isFinal: (code) => isRequestAtFault(code) || code.startsWith('store') || code === 'internal',
  });
  return response as StepResults[Step['type']];
}
