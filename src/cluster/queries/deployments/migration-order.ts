/*
 * Decides which services of a deployment must not wait for its migrations. Suppose that a file adds
 * a database, and gives the web server a migration. If the database waited for that migration, the
 * file could never be deployed. The file has to say so, with `dependsOn` or a reference. If a
 * migration hangs or fails, the user is told which services were waiting for it.
 *
 * A migration also needs everything that those services need in turn, and a service whose update
 * frees the port, data or room without which the migration could not begin. In a first deployment,
 * no service waits for the migration of another service, unless `dependsOn` says so.
 */

import type { FormerService } from '../../../model/deployment.ts';
import {
  getVersion,
  isSingleWriter,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../../model/service.ts';
import {
  hasAmounts,
  scaleAmounts,
  subtractAmounts,
} from '../../../model/services/replica-places.ts';
import { formatNames } from '../../../model/text/counts.ts';
import { toAmounts } from '../../state/nodes/placement.ts';
import type { ClusterState } from '../../state/state.ts';
import { findFittingNodes } from '../services/preflights.ts';
import { isSame } from '../services/services.ts';
import { findLiveService, findPlan, writeSameData } from './deployments.ts';

const MAX_NAMED_SERVICES = 10;

/** A service that has its new version, together with what it was before. */
type ChangedService = FormerService & { readonly service: Service };

/** The ids of the services without which the migrations of `migrating` may be unable to succeed. */
export function findMigrationNeeds(
  state: ClusterState,
  changed: readonly ChangedService[],
  migrating: readonly Service[],
): Set<string> {
  if (migrating.length === 0) return new Set();

  const needed = withDependencies(state, migrating.flatMap(listDependencies));

  const starters = changed
    .map(({ service }) => service)
    .filter((service) => needed.has(service.id) || migrating.includes(service));
  const lacksNode = starters.some((service) => findFittingNodes(state, service).length === 0);
  const inTheWay = changed.filter(
    (candidate) => (lacksNode && freesRoom(candidate)) || handsOverData(candidate, starters),
  );
  return withDependencies(state, [...needed, ...inTheWay.map(({ id }) => id)]);
}

/**
 * The services whose new versions wait for the migration of this service, although that migration
 * might need them. A service whose own `dependsOn` puts it after the migration is not listed.
 */
export function listWaitingServices(state: ClusterState, migrating: Service): Service[] {
  const rollouts = findPlan(state, migrating.application)?.rollouts ?? [];
  return rollouts.flatMap(({ id, version }) => {
    const service = findLiveService(state, id);
    if (service === null) return [];

    const gate = service.versions.find(({ number }) => number === version)?.hold;
    if (gate?.scalesToZero || !gate?.migrations?.some((awaited) => awaited.id === migrating.id))
      return [];
    const earlier = withDependencies(state, [id], ({ dependsOn = [] }) => dependsOn);
    return earlier.has(migrating.id) ? [] : service;
  });
}

/** The sentences that tell a user how to let one of the waiting services start first. */
export function adviseOnWaiting(migratingId: string, waitingIds: readonly string[]): string[] {
  if (waitingIds.length === 0) return [];
  const waiting = formatNames('service', waitingIds, MAX_NAMED_SERVICES);
  return [
    `The migration has kept the new version of ${waiting} waiting`,
    `If the migration needs such a service, name that service in the dependsOn of ${migratingId} and apply the file again, which starts its new version before the migration`,
  ];
}

function listDependencies(service: Service): string[] {
  const references = getVersion(service).template.addresses ?? [];
  const ids = [...(service.dependsOn ?? []), ...references.map((target) => target.service)];
  return ids.filter((id) => id !== service.id);
}

function withDependencies(
  { services }: ClusterState,
  ids: readonly string[],
  listNext: (service: Service) => readonly string[] = listDependencies,
): Set<string> {
  // The loop also visits the ids that it adds.
  const reached = new Set(ids);
  for (const id of reached) {
    const service = services.byId.get(id);
    for (const next of service ? listNext(service) : []) reached.add(next);
  }
  return reached;
}

/** The room of a version includes its static ports. */
const getRoom = (version: ServiceVersion) =>
  scaleAmounts(
    toAmounts(toInstanceSpec(version.settings, version)),
    version.settings.replicas ?? 1,
  );

function freesRoom({ service, before }: ChangedService): boolean {
  if (before === null) return false;
  const next = getVersion(service);
  const mayMove = !isSame(before.template.task.constraints, next.template.task.constraints);
  return mayMove || hasAmounts(subtractAmounts(getRoom(before), getRoom(next)));
}

function handsOverData({ service, before }: ChangedService, starters: readonly Service[]): boolean {
  if (before === null || !isSingleWriter(before)) return false;
  return starters.some((starter) => {
    const { template } = getVersion(starter);
    const keepsData = writeSameData(getVersion(service).template, template);
    return writeSameData(before.template, template) && !keepsData;
  });
}
