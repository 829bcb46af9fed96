/*
 * Returns services to what they were before a deployment. A failed deployment and the rollback of
 * an application both do this. `planReturn` decides what is safe, without changing anything, and
 * `restoreService` then changes one service. No migration runs.
 */

import type { FormerService, KeptReason } from '../../../model/deployment.ts';
import type { NodeId } from '../../../model/ids.ts';
import {
  asRunning,
  findFallback,
  getVersion,
  isSingleWriter,
  type RolloutFailure,
  type Service,
  type ServiceVersion,
} from '../../../model/service.ts';
import { findLiveService, writeSameData } from '../../queries/deployments/deployments.ts';
import {
  getServingPins,
  listLostPins,
  listServicesOf,
  pinSecrets,
} from '../../queries/services/secrets.ts';
import { isSame, mayHaveRunUnstable, runsTheSame } from '../../queries/services/services.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { returnToVersion } from '../services/change.ts';
import {
  asRollback,
  beginRollout,
  failRollout,
  putService,
  withGate,
} from '../services/rollouts.ts';
import { addVersion, createService, withSettings } from '../services/services.ts';

/** Notes what a service of the application is now, before a deployment changes it. */
export function toFormer(state: ClusterState, application: string, id: string): FormerService {
  const service = findLiveService(state, id);
  if (service === null) return { id, isNew: true, before: null, dataNodeIds: [] };

  const version = findWorkingVersion(service);
  // An adopted service stays in its application, even if it returns to its old version.
  const before = version && { ...version, settings: { ...version.settings, application } };
  return { id, isNew: false, before, dataNodeIds: service.dataNodeIds };
}

/** Adds the services that `inherited` lacks, as they are now. */
export function withFormer(
  state: ClusterState,
  application: string,
  inherited: readonly FormerService[],
  ids: readonly string[],
): FormerService[] {
  const known = new Set(inherited.map(({ id }) => id));
  const added = ids.filter((id) => !known.has(id)).map((id) => toFormer(state, application, id));
  return [...inherited, ...added];
}

/** The version that the service runs, or its predecessor while the version is still unproven. */
function findWorkingVersion(service: Service): ServiceVersion | null {
  const running = getVersion(asRunning(service));
  if (running.hold !== undefined) return null;

  const { rollout, servedVersions, stableVersion } = service;
  const isUnproven = rollout.state === 'progressing' || rollout.state === 'failed';
  const isOlderThanStable = running.number <= (stableVersion ?? 0);
  if (!isUnproven || isOlderThanStable || running.settings.replicas === 0) return running;
  return findFallback(service) ?? (servedVersions.includes(running.number) ? running : null);
}

/** Whether other code than that of `target` may have written to the service's data. */
export function mayHaveChangedData(
  state: ClusterState,
  service: Service,
  target: ServiceVersion,
): boolean {
  const running = getVersion(asRunning(service));
  if (!isSingleWriter(running) && !isSingleWriter(target)) return false;
  if (runsTheSame(running, target)) return false;
  if (mayHaveRunUnstable(state, service)) return true;

  const { stableVersion } = service;
  return stableVersion === null || !runsTheSame(getVersion(service, stableVersion), target);
}

/** A service that has a version to return to. */
export type ReturningService = FormerService & { readonly before: ServiceVersion };

export interface ReturnPlan {
  readonly restored: readonly ReturningService[];
  /** The services that did not exist before. */
  readonly removed: readonly Service[];
  readonly kept: ReadonlyMap<string, KeptReason>;
}

/** `newestFirst` has the entries of all deployments that are taken back, if there are several. */
export function planReturn(
  state: ClusterState,
  application: string,
  former: readonly FormerService[],
  newestFirst = former,
): ReturnPlan {
  const kept = new Map<string, KeptReason>();
  const returning: ReturningService[] = [];
  const added: Service[] = [];
  for (const entry of former) {
    const { id, isNew, before } = entry;
    const service = state.services.byId.get(id);
    if (service && service.application !== application) kept.set(id, 'changedByUser');
    else if (isNew) added.push(...(service && !service.isRemoving ? [service] : []));
    else if (before === null) kept.set(id, 'noEarlierVersion');
    else if (service && mayHaveChangedData(state, service, before)) kept.set(id, 'singleWriter');
    else if (!service && !mayRecreate({ ...entry, before }, newestFirst))
      kept.set(id, 'singleWriter');
    else returning.push({ ...entry, before });
  }

  for (const service of added) {
    if (mustKeepNewWriter(state, service, returning)) kept.set(service.id, 'singleWriter');
  }

  // A writer that an earlier failure or rollback has left alone is not among the former services.
  const formerIds = new Set(former.map(({ id }) => id));
  const staying = listServicesOf(state, application).filter(
    ({ id, isRemoving }) => !isRemoving && (kept.has(id) || !formerIds.has(id)),
  );
  for (const entry of returning) {
    if (staying.some((service) => hasTakenData(state, service, entry)))
      kept.set(entry.id, 'dataTakenOver');
  }

  const isAffected = ({ id }: { readonly id: string }): boolean => !kept.has(id);
  return { restored: returning.filter(isAffected), removed: added.filter(isAffected), kept };
}

/**
 * A single writer that is gone may return only with the code that has last written its data. That
 * code is unknown if a user has removed the service, because its versions were removed with it.
 */
function mayRecreate(entry: ReturningService, newestFirst: readonly FormerService[]): boolean {
  if (!isSingleWriter(entry.before)) return true;

  const lastWriter = newestFirst.find(({ isPrunedWriter, before, dataNodeIds }) => {
    if (!isPrunedWriter || before === null || areApart(dataNodeIds, entry.dataNodeIds))
      return false;
    return writeSameData(before.template, entry.before.template);
  })?.before;
  return lastWriter != null && runsTheSame(lastWriter, entry.before);
}

/** Whether two services have the data of their mounts on different nodes. */
const areApart = (a: readonly NodeId[], b: readonly NodeId[]): boolean =>
  a.length > 0 && b.length > 0 && !a.some((nodeId) => b.includes(nodeId));

/** Whether `taker` writes to data that the other service has given up. */
function hasTakenData(
  state: ClusterState,
  taker: Service,
  { id, before, dataNodeIds }: ReturningService,
) {
  if (areApart(taker.dataNodeIds, dataNodeIds)) return false;

  const { template } = getVersion(taker);
  const giver = findLiveService(state, id);
  // The members of a cluster such as etcd may use the same path, each on its own node.
  const stillHasData = giver !== null && writeSameData(getVersion(giver).template, template);
  return writeSameData(before.template, template) && !stillHasData;
}

const mayHaveRun = (state: ClusterState, service: Service): boolean =>
  service.stableVersion !== null || mayHaveRunUnstable(state, service);

/** Whether `taker` may have written to the former service's data with other code. */
export function mayHaveOverwritten(state: ClusterState, taker: Service, former: FormerService) {
  const { before } = former;
  if (before === null || runsTheSame(before, getVersion(taker))) return false;
  return mayHaveRun(state, taker) && hasTakenData(state, taker, { ...former, before });
}

function mustKeepNewWriter(
  state: ClusterState,
  service: Service,
  returning: readonly ReturningService[],
): boolean {
  const version = getVersion(service);
  if (!isSingleWriter(version) || !mayHaveRun(state, service)) return false;

  // A database that was only renamed can go back, because both names stand for the same code.
  const predecessors = returning.filter((entry) => hasTakenData(state, service, entry));
  if (predecessors.length > 0)
    return !predecessors.every(({ before }) => runsTheSame(before, version));

  // A pruned service that returns may need the port or the room of the new service.
  return returning.every(({ id }) => findLiveService(state, id) !== null);
}

/**
 * Returns the service with its former version as the desired version, for the caller to store. A
 * service that has to be created again starts after the exclusive services in `removed` have ended.
 */
export function restoreService(
  context: ApplyContext,
  former: ReturningService,
  removed: readonly Service[],
): Service {
  const { state } = context;
  const existing = state.services.byId.get(former.id);
  if (existing === undefined) return recreateService(context, former, removed);

  const { before } = former;
  // A service whose removal has begun needs new instances, even if its version stays the same.
  const rollout = existing.isRemoving ? beginRollout(context, existing.id) : existing.rollout;
  const service = { ...existing, rollout, isRemoving: false };
  const settings = { ...before.settings, queue: service.queue };
  const current = getVersion(service);
  const pins = pinSecrets(state, before.template, getServingPins(service));

  const needsOnlySettings =
    current.hold === undefined &&
    runsTheSame(current, before) &&
    isSame([current.secrets, service.route], [pins.secrets, settings.route]);
  if (needsOnlySettings) return withSettings(context, service, settings, { isScale: false });

  const stored = service.versions.find(
    ({ number, createdAt }) => number === before.number && createdAt === before.createdAt,
  );
  if (stored !== undefined) {
    const scaled = { ...service, replicas: settings.replicas };
    return returnToVersion(context, scaled, { ...stored, settings });
  }
  const withCopy = asRollback(addVersion(context, service, { ...before, ...pins }));
  return withSettings(context, withCopy, settings, { isScale: false });
}

function recreateService(
  context: ApplyContext,
  { before, dataNodeIds }: ReturningService,
  removed: readonly Service[],
): Service {
  const { state } = context;
  const keptPins = listLostPins(state, before).length === 0 ? before.secrets : {};
  const removals = listExclusive(removed);
  const hold = { previous: null, taskId: null, hasMigrated: true, removals } as const;
  const applicationNodeId = state.services.applicationNodes.get(before.settings.application ?? '');

  const service = {
    ...createService(context, before.settings),
    dataNodeIds,
    ...(applicationNodeId !== undefined && { applicationNodeId }),
  };
  return addVersion(context, service, {
    ...before,
    ...pinSecrets(state, before.template, keptPins),
    ...(removals.length > 0 && { hold }),
  });
}

export const listExclusive = (services: readonly Service[]): string[] =>
  services.filter((service) => getVersion(service).template.task.exclusive).map(({ id }) => id);

/** The failure of a rollout that was not at fault. `reason` continues the words "There was". */
export const toSharedFailure = (
  { nowMs }: ClusterState,
  { version }: Service,
  reason: string,
): RolloutFailure => ({ instanceId: null, version, nodeId: null, at: nowMs, reason, output: '' });

/** A service that cannot go back must at least not start a version that is still at its gate. */
export function closeGates(context: ApplyContext, { kept }: ReturnPlan, reason: string): void {
  const { state } = context;
  for (const [id, why] of kept) {
    const service = findLiveService(state, id);
    if (why === 'changedByUser' || service === null || !getVersion(service).hold) continue;

    const closed = withGate(service, { isClosed: true });
    if (service.rollout.state === 'failed') putService(context, closed, { isQuiet: true });
    else failRollout(context, closed, toSharedFailure(state, service, reason));
  }
}
