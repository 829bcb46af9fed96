import { isPreflightId } from '../model/kind.js';
import { shareAcrossCopies } from '../model/shared-class.js';
import { QuorateError } from '../protocol/errors.js';
import type { ServiceView } from '../protocol/schemas/services.js';
import { type Clock, sleep } from '../shared/clock.js';
import { parseDurationOption } from './duration.js';

/** The options of `services.waitFor`. */
export interface RolloutOptions {
  /** The version to wait for, as `apply` returned it. Default: that of the latest rollout. */
  readonly version?: number | undefined;
  /** How long to wait (`'10m'`, or milliseconds). Default: no limit. */
  readonly timeout?: number | string | undefined;
  /** When it aborts, the wait rejects with its reason. The rollout continues. */
  readonly signal?: AbortSignal | undefined;
  /** Called with each state that was read. */
  readonly onProgress?: ((service: ServiceView) => void) | undefined;
}

/** A rollout has failed, was replaced by another, or did not end in time. */
export class RolloutError extends QuorateError {
  /** The service at that time. `rollout.failure` has the output of the instance that failed. */
  readonly service: ServiceView;
  /** The instance or `beforeRollout` task whose failure has ended the wait, or null. */
  readonly instanceId: string | null;

  /** The client creates it. The message is `text`, after the id of the service. */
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

const POLL_MS = 250;
/** The rollout continues after a failover, so the wait does too. */
const TRANSIENT_CODES: readonly string[] = ['noLeader', 'overloaded'];

export async function waitForRollout(
  getService: () => Promise<ServiceView>,
  clock: Clock,
  { version: given, timeout, signal, onProgress }: RolloutOptions,
): Promise<ServiceView> {
  const deadline =
    clock.nowMs() +
    (timeout === undefined ? Number.POSITIVE_INFINITY : parseDurationOption('timeout', timeout));
  let service = await getService();
  const version = given ?? service.rollout.failure?.version ?? service.version;
  const { failureCount } = service;

  for (;;) {
    signal?.throwIfAborted();
    onProgress?.(service);
    if (hasEnded(service, version)) return service;
    if (service.failureCount > failureCount) rejectCrashLoop(service);
    if (clock.nowMs() >= deadline) {
      const { counts, blocked } = service;
      const text = `${counts.updated} of ${counts.desired} instances of version ${service.version} are healthy after the timeout, and the cluster keeps trying`;
      throw new RolloutError('rolloutIncomplete', service, blocked ? `${text}; ${blocked}` : text);
    }

    await sleep(clock, POLL_MS);
    const last = service;
    service = await getService().catch((error: unknown) => {
      if (error instanceof QuorateError && TRANSIENT_CODES.includes(error.code)) return last;
      throw error;
    });
  }
}

/** Whether the rollout of `version` is complete. Throws RolloutError if it has failed. */
function hasEnded(service: ServiceView, version: number): boolean {
  const { rollout, counts, state } = service;
  const { failure } = rollout;
  if (state === 'removing') throw new RolloutError('rolloutFailed', service, 'it is being removed');

  if (failure?.version === version) {
    const isBack = rollout.state === 'rolledBack';
    // A rollback that is itself in trouble is not waited for.
    const isStuck =
      service.blocked !== null ||
      service.instances.some((each) => each.state === 'failed' && each.version === service.version);
    if (rollout.state === 'rollingBack' && !isStuck) return false;

    const isTask = failure.instanceId === service.beforeRolloutTaskId;
    const hasOnlyWaited =
      failure.instanceId === null &&
      Boolean(service.definition.dependsOn?.length) &&
      service.instances.every((each) => each.version !== version);
    const isPreflight = isPreflightId(failure.instanceId);
    const stays =
      isTask || isPreflight || hasOnlyWaited
        ? 'you can retry the rollout by applying the service again'
        : `the cluster keeps starting it${version === 1 ? '' : ': there is no rollback, because no earlier version has served, or because this version may have changed the data that an earlier version needs'}`;
    const outcome =
      rollout.state === 'failed'
        ? stays
        : `it ${isBack ? 'was' : 'is being'} rolled back to version ${service.version}`;

    const subject = isPreflight
      ? `Its preflight on node ${failure.nodeId}:`
      : `${isTask ? 'Task' : 'Instance'} ${failure.instanceId}:`;
    const cause = failure.instanceId === null ? 'There was' : subject;
    const text = `version ${version} has failed, and ${outcome}. ${cause} ${failure.reason}`;
    throw new RolloutError('rolloutFailed', service, text, failure.instanceId);
  }

  if (service.version !== version) {
    const text = `version ${service.version} has replaced version ${version} meanwhile`;
    throw new RolloutError('rolloutFailed', service, text);
  }
  return state === 'ready' && counts.total === counts.desired && counts.available === counts.total;
}

/** Outside of a rollout no `maxFailures` applies, so two failures in a row end the wait. */
function rejectCrashLoop(service: ServiceView): void {
  if (service.state !== 'degraded') return;
  const failure = service.failures.findLast(({ instanceId }) =>
    service.instances.some(
      ({ id, state, restarts }) => id === instanceId && state === 'failed' && restarts > 0,
    ),
  );
  if (failure === undefined) return;

  const { instanceId, reason } = failure;
  const text = `its instances keep failing, and the cluster keeps starting them. Instance ${instanceId}: ${reason}; quorate logs ${instanceId} has its output`;
  throw new RolloutError('rolloutFailed', service, text, instanceId);
}

/** The options of `client.apply` (docs/guides/applications.md). */
export interface ApplyOptions {
  /** Only returns what would change. */
  readonly dryRun?: boolean | undefined;
  /**
   * Removes the services and schedules that are no longer in the application's manifest. Volumes
   * are never removed.
   */
  readonly prune?: boolean | undefined;
  /**
   * What to do if something with the same name already exists and belongs to no application. With
   * true, the application takes it over. With false, the application creates its own beside it. By
   * default, the manifest is refused.
   */
  readonly adopt?: boolean | undefined;
  /**
   * Allows changing a service that has a volume, even if the service was applied from another
   * manifest without a name.
   */
  readonly replace?: boolean | undefined;
  /**
   * Identifies this manifest among the manifests without a name, so that it can change its own
   * services with volumes without `replace`. `quorate apply` passes the path of the file.
   */
  readonly source?: string | undefined;
}
