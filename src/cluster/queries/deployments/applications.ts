/* What belongs to an *application*: a named file that owns its services, schedules and volumes. */

import { inScope, partsOf, type Scope } from '../../../model/access/scope.ts';
import type { Rejection } from '../../../model/command.ts';
import { getVersion, type InstanceTemplate } from '../../../model/service.ts';
import type { TaskSpec } from '../../../model/task.ts';
import { volumesOf } from '../../../model/volume.ts';
import type { ClusterState } from '../../state/state.ts';
import { listPendingSchedules } from './deployments.ts';

/** The application of an unfinished task, or empty. A member has that of its workflow or array. */
export function getApplication(state: ClusterState, { options, own }: TaskSpec): string {
  const parent = own.links?.parent && state.tasks.get(own.links.parent);
  return parent ? getApplication(state, parent) : options.application;
}

/**
 * Returns null if the scope may change the application. The scope must cover the names `NAME.*`. It
 * must also cover all of the application's services, because a new service could reach their
 * private ports. PERF: O(services).
 */
export function checkApplication(
  state: ClusterState,
  scope: Scope,
  name: string,
): Extract<Rejection, { code: 'outOfScope' }> | null {
  const isAllowed =
    inScope(scope, `${name}.*`) &&
    [...state.services.byId.values()].every(
      ({ application, queue }) => application !== name || inScope(scope, queue),
    );
  const subject = `application ${name}, which needs ${name}.* and the queues of its services`;
  return isAllowed ? null : { code: 'outOfScope', subject };
}

export const listServiceVolumes = ({ task }: InstanceTemplate): string[] =>
  volumesOf(task).map(({ name }) => name);

export const listTaskVolumes = (task: TaskSpec): string[] =>
  partsOf(task).flatMap(({ volumes }) => volumes ?? []);

/**
 * The volumes that services and schedules mount, whether the volumes exist or not. Each name maps
 * to the application that mounts the volume, or to an empty string. PERF: O(services + schedules).
 */
export function getVolumeClaims(state: ClusterState): Map<string, string> {
  const { services, schedules } = state;
  const claims = new Map<string, string>();
  const add = (names: readonly string[], application = ''): void => {
    // The comparison makes the result independent of the order of the maps.
    for (const name of names) {
      if (application >= (claims.get(name) ?? '')) claims.set(name, application);
    }
  };

  for (const service of services.byId.values())
    add(listServiceVolumes(getVersion(service).template), service.application);
  for (const { task } of [...schedules.values(), ...listPendingSchedules(state)])
    add(listTaskVolumes(task), task.options.application);
  return claims;
}

/** The application of each volume that exists or is claimed, or empty if it has none. */
export function getVolumeOwners(state: ClusterState): Map<string, string> {
  const owners = getVolumeClaims(state);
  for (const { name, application = '' } of state.volumes.byName.values())
    owners.set(name, application);
  return owners;
}
