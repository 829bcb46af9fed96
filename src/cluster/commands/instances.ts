import type { Task } from '../../model/model.js';
import type { InstanceFailure, InstanceStatus, Service } from '../../model/service.js';
import { wasStable } from '../queries/services.js';
import type { ApplyContext } from '../state/state.js';

/* What the tasks of instances do to their service. */

/** A service keeps this many failures, and the next step deletes the tasks of older ones. */
export const MAX_FAILURES = 10;
const MAX_REASON_CHARS = 512;
const MAX_OUTPUT_CHARS = 4096;

/** Stores a change of a service, with an event if its rollout has changed or a user asked. */
export function putService({ state, index }: ApplyContext, service: Service, isEvent = true): void {
  const before = state.services.byId.get(service.id)?.rollout.state ?? null;
  state.services.put({ ...service, revision: index });
  if (isEvent || before !== service.rollout.state)
    state.recorder.record('service', service.id, before, service.rollout.state, service.queue);
}

export function reportInstance({ state }: ApplyContext, task: Task, status: InstanceStatus): void {
  const { services, recorder, nowMs } = state;
  const instance = services.instances.get(task.id);
  if (instance === undefined || instance.failedAt > 0) return;
  const last = instance.status?.epoch === task.status.epoch ? instance.status : null;
  const { health, message, host, ports } = status;
  // A stopping instance keeps the time since which it was healthy.
  const since =
    last !== null && [last.health, 'stopping', 'restarting'].includes(health) ? last.since : nowMs;
  services.putInstance({
    ...instance,
    status: { health, message, host, ports, epoch: task.status.epoch, since },
  });
  const { queue } = services.byId.get(instance.serviceId) as Service;
  if (last?.health !== health)
    recorder.record(
      'instance',
      instance.id,
      last?.health ?? null,
      health,
      queue,
      task.status.nodeId,
    );
}

/** Called when the task of an instance finishes. */
export function onInstanceFinished(context: ApplyContext, task: Task): void {
  const { services, nowMs } = context.state;
  const instance = services.instances.get(task.id);
  if (instance === undefined) return;
  services.removeInstance(instance);
  if (
    instance.failure === null &&
    (task.status.cancelRequested || task.status.state === 'cancelled')
  )
    return;
  const service = services.byId.get(instance.serviceId) as Service;
  const attempt = task.status.attempts.at(-1);
  const reason = instance.failure ?? attempt?.reason ?? 'it ended with exit code 0';
  const failure: InstanceFailure = {
    instanceId: instance.id,
    version: instance.version,
    nodeId: attempt?.nodeId ?? null,
    at: nowMs,
    reason: reason.slice(0, MAX_REASON_CHARS),
  };
  const recorded: Service = {
    ...service,
    failures: [...service.failures, failure].slice(-2 * MAX_FAILURES),
    failureCount: service.failureCount + 1,
  };
  // A lost node says nothing about the version, so the instance is replaced without a backoff.
  if (instance.failure === null && attempt?.outcome === 'lost') {
    services.put(recorded);
    return;
  }
  const restarts = wasStable(instance, nowMs) ? 0 : instance.restarts;
  services.putInstance({ ...instance, nodeId: failure.nodeId, restarts, failedAt: nowMs });
  const { rollout, version, stableVersion, update } = service;
  if (rollout.state !== 'progressing' || instance.version !== version || service.isRemoving) {
    services.put(recorded);
    return;
  }
  const failures = rollout.failures + 1;
  if (failures <= update.maxFailures) {
    services.put({ ...recorded, rollout: { ...rollout, failures } });
    return;
  }
  const canRollBack = stableVersion !== null && stableVersion !== version;
  const output = (task.status.result?.output ?? '').slice(-MAX_OUTPUT_CHARS);
  putService(context, {
    ...recorded,
    version: canRollBack ? stableVersion : version,
    rollout: {
      ...rollout,
      state: canRollBack ? 'rollingBack' : 'failed',
      failures,
      failure: { ...failure, output },
    },
  });
}
