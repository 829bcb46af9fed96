/*
 * Creates and updates services. This only stores what the user wants, as a numbered *version*. The
 * leader's controller then replaces the instances (reconcile.ts). rollouts.ts explains
 * rollouts, and the *gate* at which a new version may have to wait.
 *
 * An update does not always replace instances. The desired or the stable version is the update's
 * *twin* if it has the same template and the same values of secrets.
 *
 * - Without a twin, a new version is rolled out.
 * - If the twin has another route, a new version takes over the twin's instances.
 * - Otherwise the twin becomes or stays the desired version, and gets the new settings.
 */

import type { CommandOf, Outcome } from '../../../model/command.ts';
import {
  getVersion,
  MAX_SERVICES,
  type Service,
  type ServiceSettings,
  type ServiceVersion,
  stopsFirst,
  toInstanceSpec,
} from '../../../model/service.ts';
import { getStateLimit } from '../../../model/settings.ts';
import { findUnresolved } from '../../queries/services/addresses.ts';
import { findBeforeRollout, hasFailedAtGate } from '../../queries/services/rollout-gates.ts';
import { isUpToDate, pinSecrets } from '../../queries/services/secrets.ts';
import { findRollbackTarget, isSame, observeAll } from '../../queries/services/services.ts';
import { serviceBytes } from '../../state/services/services.ts';
import { specBytes } from '../../state/sizes.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { type CheckContext, checkSpace, mayOverdraw } from '../../state/usage.ts';
import {
  beginRollout,
  putService,
  settleRollback,
  switchVersion,
  withAwaitedTask,
} from './rollouts.ts';

type Upsert = CommandOf<'upsertService'>;
type VersionContents = Omit<ServiceVersion, 'number' | 'createdAt'>;

/**
 * How many versions a service keeps. Older ones stay if they are in use or a rollback needs them.
 */
const MAX_VERSIONS = 10;
/**
 * A version is kept for as long as it has instances. This limit bounds the size of the service's
 * record, which holds all versions.
 */
const MAX_VERSIONS_IN_USE = 64;
/**
 * Updates of services may exceed the state's size limit by this share. The state may exceed its
 * limit by a tenth in all, and the remainder of that tenth is left for instances.
 */
const RESERVED_SHARE = 0.05;
const MIN_RESERVED_BYTES = 32 << 10;

export const conflict = (id: string, reason: string): Outcome => ({
  code: 'serviceConflict',
  id,
  reason,
});

/**
 * Returns the settings as a service's record stores them. If a field is added to `ServiceSettings`,
 * this function will not compile until it handles that field.
 *
 * Managers of the previous release apply the same command, and must write the same record. So keep
 * the order of the fields, and leave a new field out while it is not set, as with `application`.
 */
export function pickSettings(service: ServiceSettings): ServiceSettings {
  const { application, ...alwaysStored } = {
    id: service.id,
    queue: service.queue,
    replicas: service.replicas,
    spreadBy: service.spreadBy,
    update: service.update,
    updateGroup: service.updateGroup ?? null,
    route: service.route,
    dependsOn: service.dependsOn ?? [],
    application: service.application,
  } satisfies Record<keyof ServiceSettings, unknown>;
  return { ...alwaysStored, ...(application && { application }) };
}

/** Returns the image digest to reuse when a version restarts, or null to resolve the tag again. */
export const getKeptDigest = ({
  template: { task },
  imageDigest,
}: ServiceVersion): string | null =>
  task.run.type === 'container' && task.run.pull === 'always' ? null : imageDigest;

/** Returns a conflict if too many versions are in use to add another, and otherwise null. */
export function checkVersionCount({ state }: CheckContext, id: string): Outcome | null {
  const instances = state.services.instancesOf(id).values();
  const inUse = new Set(Array.from(instances, ({ version }) => version));
  return inUse.size < MAX_VERSIONS_IN_USE
    ? null
    : conflict(
        id,
        `${MAX_VERSIONS_IN_USE} of its versions have instances: wait until the old ones have stopped`,
      );
}

/**
 * Returns why the service cannot be stored, or null. Adds what the service needs to
 * `context.planned`, for the checks of the other parts of its file.
 */
export function checkService(context: CheckContext, command: Upsert): Outcome | null {
  const { settings, template } = command;
  const { state, planned = { bytes: 0, services: 0 } } = context;
  const { id, queue, replicas } = settings;
  const existing = state.services.byId.get(id);

  if (existing === undefined && state.services.byId.size + planned.services >= MAX_SERVICES)
    return conflict(id, `the cluster has ${MAX_SERVICES} services, which is the limit: remove one`);
  if (existing !== undefined && existing.queue !== queue)
    return conflict(id, `its queue ${existing.queue} cannot change: remove the service first`);

  const isChanged = existing !== undefined && !isUpToDate(state, getVersion(existing), template);
  const tooMany = isChanged ? checkVersionCount(context, id) : null;
  if (tooMany !== null) return tooMany;

  // A global service has no number of replicas, and counts as one instance.
  const replicasBefore = existing === undefined ? 0 : (existing.replicas ?? 1);
  const addedReplicas = Math.max(0, (replicas ?? 1) - replicasBefore);
  const instanceBytes =
    addedReplicas * specBytes(toInstanceSpec(settings, { template, tokenId: '' }));
  const recordBytes = getRecordGrowth(existing, command);

  const usesReserve = existing !== undefined && fitsReserve(state, planned.bytes + recordBytes);
  const bytes = instanceBytes + (usesReserve ? 0 : recordBytes);
  const error = checkSpace(state, bytes, planned.bytes);

  if (existing === undefined) planned.services++;
  planned.bytes += instanceBytes + recordBytes;
  return error;
}

/**
 * Users must be able to update a service even if a backlog of tasks has filled the state, so some
 * space is reserved for the records of services.
 */
function fitsReserve(state: ClusterState, bytes: number): boolean {
  const reserveBytes = Math.max(MIN_RESERVED_BYTES, RESERVED_SHARE * getStateLimit(state.settings));
  return state.services.bytes + bytes <= reserveBytes || mayOverdraw(state, bytes, RESERVED_SHARE);
}

/** An upper bound on the bytes that a new version adds to the record of a service. */
function getRecordGrowth(existing: Service | undefined, command: Upsert): number {
  const { template, settings, origin, managers } = command;
  const versionBytes = serviceBytes([template, settings, origin, ...(managers ? [managers] : [])]);
  if (existing === undefined) return versionBytes + serviceBytes(settings);
  const current = getVersion(existing);
  return isSame([current.template, existing.route], [template, settings.route]) ? 0 : versionBytes;
}

/** Whether the command would change nothing. */
export function isServiceStored(state: ClusterState, command: Upsert): boolean {
  const existing = state.services.byId.get(command.settings.id);
  return (
    existing !== undefined &&
    isUpToDate(state, getVersion(existing), command.template) &&
    isSame(getVersion(existing).managers, command.managers) &&
    existing.rollout.state !== 'rolledBack' &&
    existing.rollout.state !== 'failed' &&
    !existing.isRemoving &&
    isSame(pickSettings(existing), pickSettings(command.settings))
  );
}

/**
 * Creates or changes a service. A change of the template, the route or the value of a secret
 * creates a new version.
 */
export function upsertService(context: ApplyContext, command: Upsert): Outcome {
  const existing = context.state.services.byId.get(command.settings.id);
  if (existing !== undefined && isServiceStored(context.state, command))
    return { code: 'ok', revision: existing.revision };
  return checkService(context, command) ?? storeService(context, command);
}

/**
 * Stores a service. The command must change something, and must have passed `checkService`. This
 * function never refuses a command. With `isHeld`, a new version always begins at a gate.
 */
export function storeService(
  context: ApplyContext,
  command: Upsert,
  { isHeld = false } = {},
): Outcome {
  const { state, index } = context;
  const { template } = command;
  const settings = pickSettings(command.settings);
  const existing = state.services.byId.get(settings.id);
  const isCurrent = existing !== undefined && isUpToDate(state, getVersion(existing), template);

  let service = withOrigin(existing ?? createService(context, settings), command);
  if (isCurrent) service = reapplyVersion(context, service);
  else if (service.isRemoving) {
    // A service that is recreated during its removal must not return to its old versions or nodes.
    service = { ...service, ...NO_HISTORY, isRemoving: false };
  }

  const alike = listVersionsWithTemplate(service, command);
  const twin = alike.find((version) => isUpToDate(state, version, template));
  const needsVersion = twin === undefined || !isSame(twin.settings.route, settings.route);
  if (needsVersion) {
    const contents = createContents(context, command, {
      gate: twin ? twin.hold : createGate(context, command, existing, isHeld),
      twin,
      imageSource: twin ?? alike[0],
    });
    service = addVersion(context, twin ? service : settleRollback(state, service), contents, twin);
  } else if (!isCurrent) service = switchVersion(context, service, twin);

  const isScale = isCurrent && settings.replicas !== existing.replicas;
  service = withManagersUse(service, command);
  putService(context, withSettings(context, service, settings, { isScale }));
  return { code: 'ok', revision: index };
}

/**
 * A service with volumes and without an application remembers which file has applied it, so that
 * another file cannot replace the service by accident (deployments/owners.ts).
 */
function withOrigin(service: Service, { origin, template, settings }: Upsert): Service {
  const needsOrigin = template.task.volumes && !settings.application;
  return origin && needsOrigin ? { ...service, origin } : service;
}

/**
 * The user has applied the desired version again. That ends a removal, retries a failed rollout,
 * and accepts the result of a rollback.
 */
function reapplyVersion(context: ApplyContext, before: Service): Service {
  const hasFailed = before.rollout.state === 'failed';
  let { rollout } = before;
  if (hasFailed) rollout = beginRollout(context, before.id);
  else if (rollout.state === 'rolledBack')
    rollout = { ...beginRollout(context, before.id), state: 'complete' };

  const service = { ...before, rollout, isRemoving: false };
  const wasStoppedAtGate = getVersion(before).hold && (hasFailed || before.isRemoving);
  return wasStoppedAtGate ? retryGate(context, service) : service;
}

/** The desired version and then the stable version, as far as they have the command's template. */
const listVersionsWithTemplate = (service: Service, { template }: Upsert): ServiceVersion[] =>
  [service.version, service.stableVersion]
    .flatMap((number) => service.versions.find((version) => version.number === number) ?? [])
    .filter((version) => isSame(version.template, template));

/** The gate of a new version, and what the version may inherit from. */
interface VersionSources {
  readonly gate: ServiceVersion['hold'];
  readonly twin: ServiceVersion | undefined;
  /** A version with the same template. If only secrets have changed, its image is kept. */
  readonly imageSource: ServiceVersion | undefined;
}

function createContents(
  context: ApplyContext,
  command: Upsert,
  { gate, twin, imageSource }: VersionSources,
): VersionContents {
  const { template, tokenId } = command;
  const keptDigest = imageSource ? getKeptDigest(imageSource) : null;
  return {
    template,
    settings: pickSettings(command.settings),
    imageDigest: twin?.imageDigest ?? keptDigest,
    tokenId,
    ...(gate && { hold: gate }),
    ...pinSecrets(context.state, template),
    ...(imageSource?.localImages && { localImages: imageSource.localImages }),
    ...(twin?.references && { references: twin.references }),
  };
}

/**
 * Records where the template has the managers' addresses. Earlier versions with the same template
 * get the record too, because a rollback may return to them.
 */
function withManagersUse(service: Service, { template, managers }: Upsert): Service {
  const versions = service.versions.map((version) => {
    if (isSame(version.managers, managers) || !isSame(version.template, template)) return version;
    const { managers: _, ...rest } = version;
    return { ...rest, ...(managers && { managers }) };
  });
  return { ...service, versions };
}

/**
 * Creates the rollout gate for a version with a new template. Returns undefined if the version has
 * nothing to wait for.
 */
function createGate(
  { state }: ApplyContext,
  { settings, template }: Upsert,
  existing: Service | undefined,
  isHeld: boolean,
): ServiceVersion['hold'] {
  const isMigrating = existing !== undefined && findBeforeRollout(state, existing) !== null;
  const mustWait = settings.dependsOn?.length || findUnresolved(state, { settings, template });
  const needsPreflight =
    existing !== undefined && stopsInstanceFirst(state, existing, { settings, template });

  const needsGate = isHeld || mustWait || template.beforeRollout || isMigrating || needsPreflight;
  if (!needsGate) return undefined;

  // `previous` is the version that keeps running while the new version waits.
  if (existing === undefined || existing.isRemoving) return { previous: null, taskId: null };
  const { hold: gate } = getVersion(existing);
  return { previous: gate ? gate.previous : existing.version, taskId: null };
}

/**
 * Whether an old instance must stop before its replacement starts. If so, a *preflight* task first
 * checks that the node can run the new version.
 */
function stopsInstanceFirst(
  state: ClusterState,
  service: Service,
  next: Pick<Upsert, 'settings' | 'template'>,
): boolean {
  return observeAll(state, service.id)
    .filter((observed) => observed.state !== 'pending' && observed.state !== 'failed')
    .some(({ instance }) => stopsFirst(next, getVersion(service, instance.version)));
}

/**
 * Restarts the rollout of a version that is held at its gate. If the `beforeRollout` task is still
 * under way, the rollout waits for that task instead of submitting another.
 */
function retryGate(context: ApplyContext, service: Service): Service {
  const isUnderWay = findBeforeRollout(context.state, service)?.status.cancelRequested === false;
  const rollout = beginRollout(context, service.id);
  return { ...(isUnderWay ? service : withAwaitedTask(service, null)), rollout };
}

/**
 * Returns the service with new settings. With `isScale`, the new number of replicas is written to
 * all versions, so that a rollback does not undo the scaling.
 */
export function withSettings(
  context: ApplyContext,
  service: Service,
  settings: ServiceSettings,
  { isScale }: { readonly isScale: boolean },
): Service {
  const { state } = context;
  const { id, replicas } = settings;
  const { rollout } = service;
  const versions = service.versions.map((version) => {
    if (version.number === service.version) return { ...version, settings };
    const isScaled = isScale && replicas !== null && version.settings.replicas !== null;
    return isScaled ? { ...version, settings: { ...version.settings, replicas } } : version;
  });

  // When a single-writer service is scaled down, it keeps the nodes whose instances are healthy.
  const isShrinking = (replicas ?? 0) < (service.replicas ?? 0);
  const dataNodeIds = isShrinking ? sortHealthyFirst(state, service) : service.dataNodeIds;

  // Scaling to zero clears a failed rollout, so that later instances get a new chance.
  const clearsFailure = rollout.state === 'failed' && replicas === 0 && !hasFailedAtGate(service);

  return {
    ...service,
    ...settings,
    versions,
    dataNodeIds,
    rollout: clearsFailure
      ? beginRollout(context, id)
      : { ...rollout, progressAt: Math.max(rollout.progressAt, state.nowMs) },
  };
}

function sortHealthyFirst(state: ClusterState, { id, dataNodeIds }: Service) {
  const healthy = observeAll(state, id).filter((observed) => observed.state === 'healthy');
  const serving = new Set(healthy.map(({ nodeId }) => nodeId));
  return dataNodeIds.toSorted((a, b) => Number(serving.has(b)) - Number(serving.has(a)));
}

const NO_HISTORY = {
  stableVersion: null,
  servedVersions: [],
  hasUnstableRun: false,
  dataNodeIds: [],
} satisfies Partial<Service>;

export const createService = (context: ApplyContext, settings: ServiceSettings): Service => ({
  ...settings,
  ...NO_HISTORY,
  version: 0,
  versions: [],
  rollout: beginRollout(context, settings.id),
  failures: [],
  failureCount: 0,
  requestIds: [],
  isRemoving: false,
  createdAt: context.state.nowMs,
  revision: context.index,
});

/**
 * Adds a version, makes it the desired version, and drops old versions that nothing needs. The new
 * version takes over the instances of `twin`.
 */
export function addVersion(
  context: ApplyContext,
  service: Service,
  { rotationOf: _, ...contents }: VersionContents,
  twin?: ServiceVersion,
): Service {
  const { services, nowMs } = context.state;
  const number = (service.versions.at(-1)?.number ?? 0) + 1;
  const { stableVersion, servedVersions, failedVersions } = service;

  const stable = stableVersion === null ? null : getVersion(service, stableVersion);
  // A *rotation* changes only the values of secrets, which makes a rollback safe (rollouts.ts).
  const isRotation =
    stable !== null &&
    !isSame(stable.secrets, contents.secrets) &&
    isSame(stable.template, contents.template);
  const added = {
    ...contents,
    number,
    createdAt: nowMs,
    ...(isRotation && { rotationOf: stable.number }),
  };

  const needed = new Set([stableVersion, servedVersions.at(-1), contents.hold?.previous]);
  needed.add(findRollbackTarget(service, added)?.number);
  if (service.version > 0) needed.add(findRollbackTarget(service)?.number);
  for (const { version } of services.instancesOf(service.id).values()) needed.add(version);
  for (const { version } of service.preflights ?? []) needed.add(version);
  const isKept = (candidate: number): boolean =>
    candidate > number - MAX_VERSIONS || needed.has(candidate);

  return {
    ...switchVersion(context, service, added, twin),
    versions: [...service.versions.filter((version) => isKept(version.number)), added],
    servedVersions: servedVersions.filter(isKept),
    ...(failedVersions && { failedVersions: failedVersions.filter(isKept) }),
  };
}
