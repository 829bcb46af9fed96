/*
 * Keeps one file of `quorate apply` from changing what another file has declared. A file with a
 * name is an *application*, and owns its services, schedules and volumes. Queues have no owners.
 *
 *     The resource               A file without a name     The application `shop`
 *     is new                     may create it             may create it
 *     has no application         may use it                must *adopt* it, with --adopt
 *     belongs to `shop`          is rejected               may use it
 *     belongs to `blog`          is rejected               is rejected
 *
 * There is one exception. A service or schedule that already mounts a volume may keep that mount,
 * even if the volume now belongs to another application.
 */

import type { OwnedKind } from '../../../model/application.ts';
import type { CommandOf, ManifestPart, Rejection } from '../../../model/command.ts';
import type { ScheduleId } from '../../../model/ids.ts';
import { getVersion, type Service } from '../../../model/service.ts';
import { listServiceVolumes, listTaskVolumes } from '../../queries/deployments/applications.ts';
import { findPendingSchedule } from '../../queries/deployments/deployments.ts';
import { isSame } from '../../queries/services/services.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { putVolume } from '../volumes/worker-copies.ts';
import { listVolumes, type Manifest } from './manifest-parts.ts';

/** The `application` of a file without a name, and the owner of what no application owns. */
const NO_APPLICATION = '';

interface Resource {
  readonly kind: OwnedKind;
  readonly id: string;
  readonly owner: string;
}

/** The stored service or schedule that a part will change or remove. */
interface Target extends Resource {
  readonly mountedVolumes: readonly string[];
}

/** Checks that the file may change the part's service or schedule, and mount the part's volumes. */
export function checkOwners(
  state: ClusterState,
  manifest: Manifest,
  part: ManifestPart,
  volumeOwners: ReadonlyMap<string, string>,
): Rejection | null {
  const target = findTarget(state, part);
  if (target !== null) {
    const rejection = checkOwner(manifest, target);
    if (rejection !== null) return rejection;
  }

  for (const name of listVolumes(part)) {
    const owner = volumeOwners.get(name);
    const isNewVolume = owner === undefined;
    // The target may have mounted the volume before an application adopted the volume.
    const mayKeepMount = owner !== NO_APPLICATION && target?.mountedVolumes.includes(name);
    if (isNewVolume || mayKeepMount) continue;

    const rejection = checkOwner(manifest, { kind: 'volume', id: name, owner });
    if (rejection !== null) return rejection;
  }
  return null;
}

function checkOwner({ application, adopts }: Manifest, resource: Resource): Rejection | null {
  const { kind, id, owner } = resource;
  const isAdopted = owner === NO_APPLICATION && adopts.includes(`${kind} ${id}`);
  if (owner === application || isAdopted) return null;

  const reason = describeConflict(application, resource);
  return { code: 'ownerConflict', kind, id, reason };
}

function describeConflict(application: string, { id, owner }: Resource): string {
  if (owner !== NO_APPLICATION)
    return `it belongs to application ${owner}: apply the file that has name: ${owner}, or give this file a name of its own`;

  const alternative = id.startsWith(`${application}.`)
    ? 'use another name'
    : `create ${application}.${id} beside it with --no-adopt`;
  return `it exists outside of application ${application}: take it over with --adopt, or ${alternative}`;
}

function findTarget(state: ClusterState, part: ManifestPart): Target | null {
  switch (part.type) {
    case 'upsertQueue':
      return null;
    case 'upsertService':
      return findServiceTarget(state, part.settings.id);
    case 'upsertSchedule':
      return findScheduleTarget(state, part.schedule.id);
    case 'removeService':
      return findServiceTarget(state, part.id);
    case 'removeSchedule':
      return findScheduleTarget(state, part.id);
  }
}

function findServiceTarget({ services }: ClusterState, id: string): Target | null {
  const service = services.byId.get(id);
  if (service === undefined) return null;

  const mountedVolumes = listServiceVolumes(getVersion(service).template);
  return { kind: 'service', id, owner: service.application ?? NO_APPLICATION, mountedVolumes };
}

function findScheduleTarget(state: ClusterState, id: ScheduleId): Target | null {
  const stored = state.schedules.get(id);
  const schedule = stored?.task.options.application
    ? stored
    : (findPendingSchedule(state, id) ?? stored);
  if (schedule === undefined) return null;

  const mountedVolumes = listTaskVolumes(schedule.task);
  return { kind: 'schedule', id, owner: schedule.task.options.application, mountedVolumes };
}

/**
 * Files without a name own nothing. If two of them declared a service `db` with a volume, the
 * second file would get the first file's data by accident. So the second file needs --replace.
 */
export function checkSameFile(
  state: ClusterState,
  manifest: Manifest,
  part: CommandOf<'upsertService'>,
): Rejection | null {
  const existing = state.services.byId.get(part.settings.id);
  const needsSameFile = existing !== undefined && !existing.application && !manifest.replace;
  if (needsSameFile && mayBeFromAnotherFile(existing, part)) {
    const file = existing.origin?.path ?? 'a file without a known path';
    const reason = `it has a volume, and ${file} has applied it: give each file a name, or replace it with --replace`;
    return { code: 'ownerConflict', kind: 'service', id: existing.id, reason };
  }
  return null;
}

/** Whether the service has a volume, and may have been applied from a different file. */
function mayBeFromAnotherFile(
  existing: Service,
  { origin, template }: CommandOf<'upsertService'>,
): boolean {
  const current = getVersion(existing).template;
  const volumes = listServiceVolumes(current);
  if (volumes.length === 0 || existing.isRemoving) return false;

  // No file is recorded, as in an old record that has survived upgrades. Assume another file if the
  // new definition keeps none of the service's volumes.
  if (existing.origin === undefined)
    return !listServiceVolumes(template).some((name) => volumes.includes(name));

  const { path } = existing.origin;
  // If the last file had no path, as on stdin, any change of the template may come from another
  // file. Otherwise the paths tell the files apart.
  return path === null ? !isSame(current, template) : path !== origin?.path;
}

/** Gives the application those volumes of a part that have no owner yet. */
export function adoptVolumes(context: ApplyContext, application: string, part: ManifestPart): void {
  if (application === NO_APPLICATION) return;

  for (const name of listVolumes(part)) {
    const volume = context.state.volumes.byName.get(name);
    if (volume && !volume.application) putVolume(context, { ...volume, application });
  }
}
