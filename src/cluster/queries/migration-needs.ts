/*
 * Decides which services of a deployment must not wait for its migrations. Suppose that a file adds
 * a database, and gives the web server a migration. If the database waited for that migration, the
 * file could never be deployed. The file may say so with `dependsOn`, but the database's address
 * can also be hidden in a secret or an image. So migration-servers.ts has to guess
 * (docs/reference/deployment-rules.md#what-a-migration-needs).
 */

import { hasAmounts, scaleAmounts, subtractAmounts } from '../../model/places.js';
import {
  getVersion,
  isSingleWriter,
  type Service,
  type ServiceVersion,
  toInstanceSpec,
} from '../../model/service.js';
import { toAmounts } from '../state/fit.js';
import type { ClusterState } from '../state/state.js';
import { writeSameData } from './deployments.js';
import { type ChangedService, gatherClues, mayServeMigration } from './migration-servers.js';
import { findFittingNodes } from './preflights.js';
import { isSame } from './services.js';

/** The ids of the services without which the migrations of `migrating` may be unable to succeed. */
export function findMigrationNeeds(
  state: ClusterState,
  changed: readonly ChangedService[],
  migrating: readonly Service[],
): Set<string> {
  if (migrating.length === 0) return new Set();

  const migrations = migrating.map(gatherClues);
  const servers = changed.filter((candidate) => {
    // A proxy in front of the web server starts after that server, so it cannot help its migration.
    const earlier = withDependencies(state, [candidate.id]);
    const clients = migrations.filter(({ serviceId }) => !earlier.has(serviceId));
    return mayServeMigration(state, candidate, clients);
  });
  const needed = withDependencies(state, [
    ...migrating.flatMap(listDependencies),
    ...servers.map(({ id }) => id),
  ]);

  const starters = changed
    .map(({ service }) => service)
    .filter((service) => needed.has(service.id) || migrating.includes(service));
  const lacksNode = starters.some((service) => findFittingNodes(state, service).length === 0);
  const inTheWay = changed.filter(
    (candidate) => (lacksNode && freesRoom(candidate)) || handsOverData(candidate, starters),
  );
  return withDependencies(state, [...needed, ...inTheWay.map(({ id }) => id)]);
}

function listDependencies(service: Service): string[] {
  const references = getVersion(service).template.addresses ?? [];
  const ids = [...(service.dependsOn ?? []), ...references.map((target) => target.service)];
  return ids.filter((id) => id !== service.id);
}

function withDependencies({ services }: ClusterState, ids: readonly string[]): Set<string> {
  // The loop also visits the ids that it adds.
  const reached = new Set(ids);
  for (const id of reached) {
    const service = services.byId.get(id);
    for (const next of service ? listDependencies(service) : []) reached.add(next);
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
