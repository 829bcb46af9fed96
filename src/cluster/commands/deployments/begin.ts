/*
 * Turns the services and schedules of an application's file into a deployment
 * (model/deployment.ts). The services get their new versions at once, and wait at their rollout
 * gates. The schedules and the removals go into the plan, which advance.ts carries out later.
 */

import type { CommandOf } from '../../../model/command.ts';
import {
  type DeploymentChange,
  type DeploymentHistory,
  type DeploymentPlan,
  type FormerService,
  isResumedRollback,
  type PendingSchedule,
} from '../../../model/deployment.ts';
import { ANONYMOUS_ACTOR } from '../../../model/event.ts';
import { completeSchedule } from '../../../model/schedule.ts';
import { getVersion, needsMigration, type Service } from '../../../model/service.ts';
import { must } from '../../../model/util/invariant.ts';
import {
  findLiveService,
  findPlan,
  hasSucceeded,
  isRolledOut,
} from '../../queries/deployments/deployments.ts';
import { findMigrationNeeds } from '../../queries/deployments/migration-order.ts';
import { isUpToDate, listServicesOf } from '../../queries/services/secrets.ts';
import { isSame } from '../../queries/services/services.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { isScheduleStored, sameSchedule } from '../schedules/schedules.ts';
import { putService, withGate } from '../services/rollouts.ts';
import { isServiceStored, pickSettings, storeService } from '../services/services.ts';
import { completeDeployment } from './advance.ts';
import { addDeployment, createHistory, listChanges, putHistory } from './history.ts';
import { listParts, type Manifest } from './manifest-parts.ts';
import { listExclusive, withFormer } from './revert-services.ts';

type Upsert = CommandOf<'upsertService'>;

/** Whether the file's services and schedules are stored by `beginDeployment`, and not at once. */
export function isDeployed(state: ClusterState, manifest: Manifest): boolean {
  const { application, parts } = manifest;
  if (application === '' || removesApplication(state, manifest)) return false;

  // A token that may only change schedules must not be able to end a deployment of services.
  const hasServices = parts.some(
    ({ type }) => type === 'upsertService' || type === 'removeService',
  );
  return hasServices || findPlan(state, application) === null;
}

function removesApplication(state: ClusterState, manifest: Manifest): boolean {
  const { application, parts } = manifest;
  const removed = new Set(listParts(manifest, 'removeService').map(({ id }) => id));
  return (
    parts.length > 0 &&
    parts.every(({ type }) => type === 'removeService' || type === 'removeSchedule') &&
    listServicesOf(state, application).every(({ id, isRemoving }) => isRemoving || removed.has(id))
  );
}

/** Keeps an unfinished deployment from overwriting a file whose parts were stored at once. */
export function overrideDeployment(context: ApplyContext, manifest: Manifest): void {
  const { state } = context;
  const history = state.deployments.byApplication.get(manifest.application);
  if (history === undefined) return;

  if (removesApplication(state, manifest)) {
    // A schedule that the caller cannot see is not removed, and must not stay held back.
    putHistory(context, { ...history, plan: null });
    state.deployments.remove(manifest.application);
  } else if (history.plan !== null) {
    const ids = new Set(listParts(manifest, 'upsertSchedule').map(({ schedule }) => schedule.id));
    const schedules = history.plan.schedules.filter(({ schedule }) => !ids.has(schedule.id));
    const prunedSchedules = history.plan.prunedSchedules.filter((id) => !ids.has(id));
    putHistory(context, { ...history, plan: { ...history.plan, schedules, prunedSchedules } });
  }
}

/** Stores the file's services. If the file changes anything, this also begins a deployment. */
export function beginDeployment(context: ApplyContext, manifest: Manifest): void {
  const { state } = context;
  const { application } = manifest;
  const stored = state.deployments.byApplication.get(application);
  const running = stored?.deployments.at(-1)?.state === 'progressing' ? stored.plan : null;

  // These steps need the services as they were before the file.
  const deferred = listDeferred(context, manifest, running);
  const memberIds = listMembers(state, manifest, running, deferred);
  const former = withFormer(state, application, running?.former ?? [], memberIds);
  const hasRun = hasRunBefore(state, application, former);
  const isFirst = isFirstDeployment(state, application, former, deferred);
  const changesServices = storeServices(context, manifest, deferred, isFirst);

  const rollouts = memberIds.map((id) => ({ id, version: getService(state, id).version }));
  const plan: DeploymentPlan = { rollouts, ...deferred, former, isFirst };
  const isRepeated = running !== null && !changesServices && isSamePlan(context, running, plan);
  const isEmpty = rollouts.length === 0 && !hasDeferred(deferred) && !stored?.plan;
  if (isRepeated || isEmpty) return;

  setGates(context, plan);
  const before = stored ?? createHistory(state, application, hasRun);
  const author = manifest.parts[0]?.actor ?? ANONYMOUS_ACTOR;
  const subject = { kind: 'deployment', id: application };
  state.recorder.beginCommand({ type: 'note', action: 'deploy', ...subject, actor: author });

  const changes = describeChanges(state, manifest, plan, running && before);
  const details = { author, changes, rollbackTo: null, requestId: null };
  const history = addDeployment(context, before, plan, details);
  if (hasSucceeded(state, plan)) completeDeployment(context, history, plan);
}

const getService = ({ services }: ClusterState, id: string): Service =>
  must(services.byId.get(id), 'a service of the file has been stored');

/** The parts of a file that take effect when its deployment has succeeded. */
type Deferred = Pick<DeploymentPlan, 'schedules' | 'prunedServices' | 'prunedSchedules'>;

const hasDeferred = ({ schedules, prunedServices, prunedSchedules }: Deferred): boolean =>
  schedules.length + prunedServices.length + prunedSchedules.length > 0;

function listDeferred(
  context: ApplyContext,
  manifest: Manifest,
  running: DeploymentPlan | null,
): Deferred {
  const { state } = context;
  const schedules = listParts(manifest, 'upsertSchedule')
    .filter(({ schedule }) => !isScheduleStored(context, schedule))
    .map(({ schedule, dueAt }): PendingSchedule => {
      const adopts = manifest.adopts.includes(`schedule ${schedule.id}`);
      return { schedule, dueAt, adopts, isPaused: false };
    });

  // The file cannot prune a service again that the running deployment has already stopped.
  const declared = new Set(listParts(manifest, 'upsertService').map(({ settings }) => settings.id));
  const stopped = (running?.prunedServices ?? []).filter(
    (id) => findLiveService(state, id) === null && !declared.has(id),
  );
  const pruned = listParts(manifest, 'removeService').map(({ id }) => id);

  return {
    schedules,
    prunedServices: [...new Set([...stopped, ...pruned])].sort(),
    prunedSchedules: listParts(manifest, 'removeSchedule').map(({ id }) => id),
  };
}

function isChanged(state: ClusterState, { settings, template }: Upsert): boolean {
  const service = findLiveService(state, settings.id);
  if (service === null || !isUpToDate(state, getVersion(service), template)) return true;
  return !isSame(pickSettings(service), pickSettings(settings));
}

/** The ids of the services on whose rollouts the deployment's outcome depends. */
function listMembers(
  state: ClusterState,
  manifest: Manifest,
  running: DeploymentPlan | null,
  deferred: Deferred,
): string[] {
  const parts = listParts(manifest, 'upsertService');
  const changed = new Set(parts.filter((part) => isChanged(state, part)));
  const inherited = new Set(running?.rollouts.map(({ id }) => id));

  // A service that was already broken must not take other changes back. So its retry counts only
  // if nothing that works is at stake. The schedules of a failed first deployment are a retry too.
  const hasFailedFirst = findPlan(state, manifest.application) !== running;
  const onlyRepairs = [...changed].every(
    ({ settings }) => findLiveService(state, settings.id)?.servedVersions.length === 0,
  );
  const isRetry =
    running === null &&
    (hasFailedFirst ? onlyRepairs : changed.size === 0 && !hasDeferred(deferred));

  const culpritId = findRetriedCulprit(state, manifest.application, [...changed], deferred);

  const isMember = (part: Upsert): boolean => {
    if (changed.has(part)) return true;

    const service = getService(state, part.settings.id);
    if (inherited.has(service.id)) return true;
    if (isRolledOut(state, service)) return false;

    const version = getVersion(service);
    if (service.rollout.state !== 'failed') return version.hold !== undefined;
    if (service.id === culpritId) return true;
    // The other services must wait for a migration, and a closed gate was not this service's fault.
    return isRetry || needsMigration(version) || version.hold?.isClosed === true;
  };
  return parts.filter(isMember).map(({ settings }) => settings.id);
}

/**
 * If the file repeats the changes of the latest deployment, and that deployment has failed, returns
 * the service that was at fault. A single writer keeps its bad version, so it looks unchanged in
 * the second try, which would otherwise succeed without that service.
 */
function findRetriedCulprit(
  state: ClusterState,
  application: string,
  changed: readonly Upsert[],
  { schedules }: Deferred,
) {
  const deployments = state.deployments.byApplication.get(application)?.deployments;
  const latest = deployments?.findLast((deployment) => !isResumedRollback(deployment));
  if (!latest?.failure) return null;

  const wasTried = ({ settings, template }: Upsert): boolean => {
    const change = latest.changes.find(({ kind, id }) => kind === 'service' && id === settings.id);
    const service = findLiveService(state, settings.id);
    if (service === null) return change !== undefined;
    const tried = service.versions.find(({ number }) => number === change?.version);
    return tried?.number !== service.version && isSame(tried?.template, template);
  };
  const hasOtherSchedule = schedules.some(
    ({ schedule }) => !latest.changes.some(({ id }) => id === schedule.id),
  );
  return changed.every(wasTried) && !hasOtherSchedule ? latest.failure.serviceId : null;
}

/** PERF: O(services + schedules), but only for an application without a history. */
function hasRunBefore(state: ClusterState, application: string, former: FormerService[]): boolean {
  if (state.deployments.byApplication.has(application)) return true;
  return (
    former.some(({ before }) => before !== null) ||
    listServicesOf(state, application).some(hasServed) ||
    [...state.schedules.values()].some(({ task }) => task.options.application === application)
  );
}

const hasServed = ({ servedVersions, isRemoving }: Service): boolean =>
  servedVersions.length > 0 && !isRemoving;

/** Whether this is the application's first deployment, or another try at that deployment. */
function isFirstDeployment(
  state: ClusterState,
  application: string,
  former: readonly FormerService[],
  { prunedServices, prunedSchedules }: Deferred,
): boolean {
  const prunes = prunedServices.length + prunedSchedules.length > 0;
  if (prunes || former.some(({ before }) => before !== null)) return false;

  const created = new Set(former.flatMap(({ id, isNew }) => (isNew ? id : [])));
  const others = listServicesOf(state, application).filter(({ id }) => !created.has(id));
  return created.size === 0 || !others.some(hasServed);
}

/** Returns whether any service has a new definition. */
function storeServices(
  context: ApplyContext,
  manifest: Manifest,
  deferred: Deferred,
  isFirst: boolean,
): boolean {
  const { state } = context;
  const parts = listParts(manifest, 'upsertService');
  const hasChanges = parts.some((part) => isChanged(state, part));
  const mayWait =
    parts.some(({ template }) => template.beforeRollout !== undefined) ||
    listExclusivePruned(state, deferred).length > 0;

  for (const part of parts) {
    state.recorder.beginCommand(part);
    if (!isServiceStored(state, part)) storeService(context, part, { isHeld: mayWait && !isFirst });
  }
  return hasChanges;
}

const listExclusivePruned = ({ services }: ClusterState, { prunedServices }: Deferred): string[] =>
  listExclusive(prunedServices.flatMap((id) => services.byId.get(id) ?? []));

function isSamePlan(context: ApplyContext, a: DeploymentPlan, b: DeploymentPlan): boolean {
  const outline = ({ rollouts, schedules, prunedServices, prunedSchedules }: DeploymentPlan) => [
    rollouts,
    schedules.map(({ schedule }) => schedule.id),
    prunedServices,
    prunedSchedules,
  ];
  if (!isSame(outline(a), outline(b))) return false;

  return a.schedules.every(({ schedule }, position) => {
    const other = must(b.schedules[position], 'both plans have the same schedules').schedule;
    return sameSchedule(context, completeSchedule(schedule), completeSchedule(other));
  });
}

/** Tells each held version which migrations and which removals it has to wait for. */
function setGates(context: ApplyContext, plan: DeploymentPlan): void {
  const { state } = context;
  const ids = new Set(plan.rollouts.map(({ id }) => id));
  const members = plan.former
    .filter(({ id }) => ids.has(id))
    .map((former) => ({ ...former, service: getService(state, former.id) }));
  const migrating = members
    .map(({ service }) => service)
    .filter((service) => needsMigration(getVersion(service)));
  const needed = plan.isFirst ? ids : findMigrationNeeds(state, members, migrating);
  const exclusive = listExclusivePruned(state, plan);

  for (const { service, isNew } of members) {
    const { hold, template } = getVersion(service);
    if (hold === undefined) continue;

    const isNeeded = needed.has(service.id);
    const awaited = isNeeded ? [] : migrating.filter((other) => other !== service);
    const migrations = awaited.map(({ id, version }) => ({ id, version }));
    // An update of the database must not stop an exclusive service before the migrations have run.
    const mayTakeOver = !isNeeded || isNew || template.task.exclusive;
    const scalesToZero = service.replicas === 0;
    const gate = {
      migrations,
      removals: mayTakeOver ? exclusive : [],
      isClosed: false,
      ...(scalesToZero && { scalesToZero }),
    };
    putService(context, withGate(service, gate), { isQuiet: true });
  }
}

/** The changes of the plan with their fields, and those that it inherits from `superseded`. */
function describeChanges(
  state: ClusterState,
  { changedFields = {} }: Manifest,
  plan: DeploymentPlan,
  superseded: DeploymentHistory | null,
): DeploymentChange[] {
  const toKey = ({ kind, id }: DeploymentChange): string => `${kind} ${id}`;
  const formerIds = new Set(plan.former.map(({ id }) => id));
  const inherited = (superseded?.deployments.at(-1)?.changes ?? []).filter(
    ({ kind, id }) => kind === 'service' && formerIds.has(id),
  );

  const byKey = new Map(inherited.map((change) => [toKey(change), change]));
  for (const change of listChanges(state, plan)) {
    const key = toKey(change);
    byKey.set(key, { ...change, fields: changedFields[key] ?? byKey.get(key)?.fields ?? [] });
  }
  return [...byKey.values()];
}
