import type { NodeId } from '../../model/ids.js';
import {
  findFallback,
  getVersion,
  isSingleWriter,
  type Rollout,
  type RolloutFailure,
  type Service,
  type ServiceVersion,
} from '../../model/service.js';
import { isAvailable, observeAll, runsTheSame } from '../queries/services.js';
import type { ApplyContext } from '../state/state.js';

/* How a service goes from one version to another. */

/** Stores a change of a service, with an event if its rollout has changed or a user asked. */
export function putService({ state, index }: ApplyContext, service: Service, isEvent = true): void {
  const before = state.services.byId.get(service.id)?.rollout.state ?? null;
  state.services.put({ ...service, revision: index });
  if (isEvent || before !== service.rollout.state)
    state.recorder.record('service', service.id, before, service.rollout.state, service.queue);
}

export function beginRollout({ state }: ApplyContext, id: string): Rollout {
  const { nowMs, services } = state;
  const before = services.byId.get(id);
  const all = before?.replicas === null ? observeAll(state, id) : [];
  const broken = new Set(all.map(({ nodeId }) => nodeId as NodeId));
  // An instance in a crash loop can be healthy for a moment.
  for (const each of all)
    if (each.state === 'healthy')
      if (each.instance.restarts === 0 || isAvailable(before as Service, each, nowMs))
        broken.delete(each.nodeId as NodeId);
  return {
    state: 'progressing',
    startedAt: nowMs,
    failures: 0,
    failure: null,
    progressAt: nowMs,
    brokenNodeIds: [...broken].sort(),
  };
}

/** Makes `target` the desired version. The instances of `twin`, which runs the same, become its own. */
export function switchVersion(
  context: ApplyContext,
  service: Service,
  target: ServiceVersion,
  twin: ServiceVersion | undefined,
): Service {
  const { state } = context;
  const version = target.number;
  const isBound = isSingleWriter(target) && target.settings.replicas !== null;
  const dataNodeIds = new Set(service.dataNodeIds);
  const all = observeAll(state, service.id).sort((a, b) =>
    a.instance.id < b.instance.id ? -1 : 1,
  );
  for (const { instance, nodeId, state: current } of all) {
    // A mount that stops being shared has its data where it was used.
    const { run } = getVersion(service, instance.version).template.task;
    const hasMounts = run.type === 'container' && (run.mounts?.length ?? 0) > 0;
    if (isBound && hasMounts && current === 'healthy') dataNodeIds.add(nodeId as NodeId);
    if (instance.version === twin?.number) state.services.putInstance({ ...instance, version });
  }
  const isProven = twin?.number === service.stableVersion;
  const isAtRest = isProven && twin.number === service.version;
  return {
    ...service,
    version,
    stableVersion: isProven ? version : service.stableVersion,
    dataNodeIds: [...dataNodeIds],
    rollout: { ...beginRollout(context, service.id), ...(isAtRest && { state: 'complete' }) },
  };
}

/** Returns to an earlier version with its settings, and with no fewer replicas than either has. */
export function restoreVersion(
  context: ApplyContext,
  service: Service,
  target: ServiceVersion,
): Service {
  const { settings, template, number } = target;
  const limit = template.task.exclusive ? 1 : Number.POSITIVE_INFINITY;
  const replicas =
    settings.replicas === null
      ? null
      : Math.min(Math.max(settings.replicas, service.replicas ?? 0), limit);
  const current = getVersion(service);
  const twin = runsTheSame(current, target) ? current : undefined;
  const { servedVersions } = service;
  return {
    ...switchVersion(context, service, target, twin),
    ...settings,
    replicas,
    versions: withVersion(service, { ...target, settings: { ...settings, replicas } }),
    servedVersions: servedVersions.includes(number)
      ? servedVersions.slice(0, servedVersions.indexOf(number) + 1)
      : servedVersions.filter((each) => each !== service.version),
  };
}

export const withVersion = ({ versions }: Service, changed: ServiceVersion): ServiceVersion[] =>
  versions.map((each) => (each.number === changed.number ? changed : each));

/** Ends the rollout, and begins its rollback if that is safe. */
export function failRollout(
  context: ApplyContext,
  service: Service,
  failure: RolloutFailure,
): void {
  // An instance that is on a node may have started before its report arrives.
  const mayHaveRun = observeAll(context.state, service.id).some(
    ({ instance, state }) =>
      instance.version !== service.stableVersion && state !== 'pending' && state !== 'failed',
  );
  const target = findFallback(mayHaveRun ? { ...service, hasUnstableRun: true } : service);
  putService(context, {
    ...(target === null ? service : restoreVersion(context, service, target)),
    rollout: { ...service.rollout, state: target === null ? 'failed' : 'rollingBack', failure },
  });
}

export function completeRollout(service: Service): Service {
  const { rollout, version } = service;
  return {
    ...service,
    rollout:
      rollout.state === 'rollingBack'
        ? { ...rollout, state: 'rolledBack' }
        : { ...rollout, state: 'complete', failure: null },
    stableVersion: version,
    hasUnstableRun: false,
  };
}
