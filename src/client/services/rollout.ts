/*
 * Waits for a rollout, in which the cluster replaces the instances of a service with those of a new
 * version. The client polls the service until all instances of that version are healthy. If the
 * rollout fails, the error says why, and what the cluster does next. Ending the wait never affects
 * the rollout itself.
 */

import { isPreflightId } from '../../model/tasks/kind.ts';
import type { Duration } from '../../model/text/durations.ts';
import { shell } from '../../model/text/shell.ts';
import { shareAcrossCopies } from '../../model/util/instanceof.ts';
import { QuorateError } from '../../protocol/errors.ts';
import type { ServiceView } from '../../protocol/schemas/services.ts';
import { describeProblem, formatHealthy } from '../../protocol/text/instances.ts';
import { type Clock, sleep } from '../../shared/clock.ts';
import { parseDurationOption } from '../duration.ts';

/**
 * The options of `services.waitFor`.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export interface RolloutOptions {
  /** The version to wait for, as `apply` returned it. Default: that of the latest rollout. */
  readonly version?: number | undefined;
  /** How long to wait (`'10m'`, or milliseconds). Default: no limit. */
  readonly timeout?: Duration | undefined;
  /** When the signal aborts, the wait rejects with its reason. The rollout continues. */
  readonly signal?: AbortSignal | undefined;
  /** Called with each state that was read. */
  readonly onProgress?: ((service: ServiceView) => void) | undefined;
}

/**
 * A rollout has failed, was replaced by another, or did not end in time.
 * @beta This is a preview, which is less proven than the rest of Quorate.
 */
export class RolloutError extends QuorateError {
  /** The service at that time. `rollout.failure` has the output of the instance that failed. */
  readonly service: ServiceView;
  /** The instance or `beforeRollout` task whose failure has ended the wait, or null. */
  readonly instanceId: string | null;

  /** The client creates this error. Its message is the id of the service, followed by `text`. */
  constructor(
    code: 'rolloutFailed' | 'rolloutIncomplete',
    service: ServiceView,
    text: string,
    instanceId: string | null = null,
  ) {
    super(code, `service ${service.id}: ${text}`);
    this.service = service;
    this.instanceId = instanceId;
  }
}
shareAcrossCopies(RolloutError, 'RolloutError');

export const POLL_MS = 250;
/** The rollout continues after a failover, so the wait does too. */
const TRANSIENT_CODES: readonly string[] = ['noLeader', 'overloaded'];

export async function waitForRollout(
  getService: () => Promise<ServiceView>,
  clock: Clock,
  options: RolloutOptions,
): Promise<ServiceView> {
  const { timeout = Number.POSITIVE_INFINITY, signal, onProgress } = options;
  const deadlineAt = clock.nowMs() + parseDurationOption('timeout', timeout);

  let service = await getService();
  // After a rollback, `service.version` is the old version, and not that of the latest rollout.
  const latestVersion = service.rollout.failure?.version ?? service.version;
  const version = options.version ?? latestVersion;
  const failuresAtStart = service.failureCount;

  for (;;) {
    signal?.throwIfAborted();
    onProgress?.(service);

    if (checkRollout(service, version) === 'complete') return service;
    // Only failures during this wait count. Earlier ones may have been repaired since.
    if (service.failureCount > failuresAtStart) throwIfCrashLooping(service);
    if (clock.nowMs() >= deadlineAt) throw toTimeoutError(service);

    await sleep(clock, POLL_MS);
    service = await refresh(getService, service);
  }
}

/** Reads a view again. Returns `lastSeen` while the cluster cannot respond. */
export function refresh<View>(read: () => Promise<View>, lastSeen: View): Promise<View> {
  return read().catch((error: unknown) => {
    if (error instanceof QuorateError && TRANSIENT_CODES.includes(error.code)) return lastSeen;
    throw error;
  });
}

type RolloutFailure = NonNullable<ServiceView['rollout']['failure']>;

/** Throws RolloutError if the rollout of `version` has failed, or can no longer complete. */
function checkRollout(service: ServiceView, version: number): 'complete' | 'inProgress' {
  const { rollout, counts, state } = service;
  const { failure } = rollout;
  if (state === 'removing') throw new RolloutError('rolloutFailed', service, 'it is being removed');

  if (failure?.version === version) {
    // Report the failure only after the rollback, unless the rollback is in trouble too.
    if (rollout.state === 'rollingBack' && !isStuck(service)) return 'inProgress';

    const text = `version ${version} has failed, and ${describeOutcome(service, failure)}. ${describeCause(service, failure)}`;
    throw new RolloutError('rolloutFailed', service, text, failure.instanceId);
  }

  if (service.version !== version) {
    const text = `version ${service.version} has replaced version ${version} meanwhile`;
    throw new RolloutError('rolloutFailed', service, text);
  }

  const staying = counts.total - (counts.draining ?? 0);
  const areAllAvailable = staying === counts.desired && counts.available === staying;
  return state === 'ready' && areAllAvailable ? 'complete' : 'inProgress';
}

function isStuck({ blocked, instances, version }: ServiceView): boolean {
  if (blocked !== null) return true;
  return instances.some((instance) => instance.state === 'failed' && instance.version === version);
}

/** Says what happens to the service after the failure. */
function describeOutcome(service: ServiceView, failure: RolloutFailure): string {
  const { state } = service.rollout;
  if (state === 'rolledBack') return `it was rolled back to version ${service.version}`;
  const hasRollback = state !== 'failed';
  if (hasRollback) return `it is being rolled back to version ${service.version}`;

  if (hasFailedBeforeInstances(service, failure))
    return 'you can retry the rollout by applying the service again';
  if (failure.version === 1) return 'the cluster keeps starting it';
  return 'the cluster keeps starting it: there is no rollback, because no earlier version has served, or because this version may have changed the data that an earlier version needs';
}

/**
 * Three things can fail before the first instance starts: the `beforeRollout` task, a preflight
 * (which tests that a node can run the version), and the wait for the service's dependencies.
 */
function hasFailedBeforeInstances(
  service: ServiceView,
  { instanceId, version }: RolloutFailure,
): boolean {
  if (instanceId === service.beforeRolloutTaskId || isPreflightId(instanceId)) return true;
  if (instanceId !== null) return false;

  const hasDependencies = Boolean(service.definition.dependsOn?.length);
  return hasDependencies && service.instances.every((instance) => instance.version !== version);
}

function describeCause(
  service: ServiceView,
  { instanceId, nodeId, reason }: RolloutFailure,
): string {
  if (instanceId === null) return `There was ${reason}`;
  if (isPreflightId(instanceId)) return `Its preflight on node ${nodeId}: ${reason}`;
  if (instanceId === service.beforeRolloutTaskId) return `Task ${instanceId}: ${reason}`;
  return `Instance ${instanceId}: ${reason}`;
}

function toTimeoutError(service: ServiceView): RolloutError {
  const { counts, blocked, problems = [] } = service;
  const text = `${formatHealthy(counts.updated, counts.desired)} instances of version ${service.version} are healthy after the timeout, and the cluster keeps trying`;
  const parts = [text, blocked ?? [], problems.map(describeProblem)].flat();
  return new RolloutError('rolloutIncomplete', service, parts.join('; '));
}

/**
 * Outside of a rollout, the cluster restarts a failing instance forever, because `maxFailures` does
 * not apply. So the wait ends when an instance fails again after a restart.
 */
function throwIfCrashLooping(service: ServiceView): void {
  if (service.state !== 'degraded') return;
  const looping = service.instances.filter(
    ({ state, restarts }) => state === 'failed' && restarts > 0,
  );
  const failure = service.failures.findLast(({ instanceId }) =>
    looping.some(({ id }) => id === instanceId),
  );
  if (failure === undefined) return;

  const { instanceId, reason } = failure;
  const text = `its instances keep failing, and the cluster keeps starting them. Instance ${instanceId}: ${reason}; ${shell`quorate logs ${instanceId}`} has its output`;
  throw new RolloutError('rolloutFailed', service, text, instanceId);
}
