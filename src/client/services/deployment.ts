/*
 * Waits for the deployment of an application, by polling the application's history. Ending the wait
 * never affects the deployment itself.
 */

import type { Duration } from '../../model/text/durations.ts';
import { shareAcrossCopies } from '../../model/util/instanceof.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { DeploymentView } from '../../protocol/schemas/deployments.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { parseDurationOption } from '../duration.ts';
import { POLL_MS, refresh } from './rollout.ts';

/**
 * The options of `applications.waitFor`.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface DeploymentOptions {
  /** The number of the deployment, as `apply` returned it. Default: the latest deployment. */
  readonly deployment?: number | undefined;
  /** How long to wait (`'10m'`, or milliseconds). Default: no limit. */
  readonly timeout?: Duration | undefined;
  /** When the signal aborts, the wait rejects with its reason. The deployment continues. */
  readonly signal?: AbortSignal | undefined;
  /** Called with each state that was read. If it returns a promise, the next read waits for it. */
  readonly onProgress?: ((deployment: DeploymentView) => unknown) | undefined;
}

/**
 * A deployment has failed, was superseded by another, or did not end in time.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export class DeploymentError extends QuorateError {
  /** The deployment at that time. `failure` has the cause, and `changes` says what runs now. */
  readonly deployment: DeploymentView;

  /** The client creates this error. Its message names the deployment, followed by `text`. */
  constructor(
    code: 'rolloutFailed' | 'rolloutIncomplete',
    deployment: DeploymentView,
    text: string,
  ) {
    super(code, `deployment ${deployment.number} of ${deployment.application} ${text}`);
    this.deployment = deployment;
  }
}
shareAcrossCopies(DeploymentError, 'DeploymentError');

/** `getDeployment` returns the deployment with this number, or without a number the latest. */
export async function waitForDeployment(
  getDeployment: (number: number | undefined) => Promise<DeploymentView>,
  clock: Clock,
  options: DeploymentOptions,
): Promise<DeploymentView> {
  const { timeout = Number.POSITIVE_INFINITY, signal, onProgress } = options;
  const deadlineAt = clock.nowMs() + parseDurationOption('timeout', timeout);

  let deployment = await getDeployment(options.deployment);
  const { number } = deployment;
  for (;;) {
    signal?.throwIfAborted();
    await onProgress?.(deployment);

    if (deployment.state === 'succeeded') return deployment;
    if (deployment.finishedAt !== null || clock.nowMs() >= deadlineAt) throw toError(deployment);

    await sleep(clock, POLL_MS);
    deployment = await refresh(() => getDeployment(number), deployment);
  }
}

function toError(deployment: DeploymentView): DeploymentError {
  const { state, failure } = deployment;
  if (state === 'superseded')
    return new DeploymentError('rolloutFailed', deployment, 'was superseded by a later deployment');
  if (state === 'progressing') {
    const text = 'has not ended within the timeout, and the cluster continues with it';
    return new DeploymentError('rolloutIncomplete', deployment, text);
  }

  const outcome = state === 'rollingBack' ? 'has failed, and is being taken back' : 'has failed';
  // The cause is hidden if its service was outside the token's scope.
  if (failure === null) return new DeploymentError('rolloutFailed', deployment, outcome);

  const { serviceId, instanceId, reason } = failure;
  const subject = instanceId === null ? serviceId : `${serviceId} (task ${instanceId})`;
  const text = `${outcome}. Service ${subject}: ${reason}`;
  return new DeploymentError('rolloutFailed', deployment, text);
}
