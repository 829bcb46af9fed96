/** Finds what joins or leaves an application implicitly, such as a service that left the file. */
import { listVolumes } from '../../cluster/commands/deployments/manifest-parts.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { canSee, inScope, type Scope, scopeOf } from '../../model/access/scope.ts';
import type { ManifestPart } from '../../model/command.ts';
import type { Caller } from '../shared/roles.ts';
import type { Change } from './diff.ts';

const byId = (a: { readonly id: string }, b: { readonly id: string }) => (a.id < b.id ? -1 : 1);

/** The commands that remove the application's services which are not among `kept`. */
export const planServiceRemovals = (
  { services }: ClusterState,
  application: string,
  kept: ReadonlySet<string>,
) =>
  [...services.byId.values()]
    .filter(
      (service) =>
        service.application === application && !service.isRemoving && !kept.has(service.id),
    )
    .map(({ id }) => ({ type: 'removeService', id }) as const)
    .sort(byId);

/** The commands that remove the application's visible schedules which are not among `kept`. */
export const planScheduleRemovals = (
  { schedules }: ClusterState,
  application: string,
  kept: ReadonlySet<string>,
  caller: Caller | null,
) =>
  [...(application === '' ? [] : schedules.values())]
    .filter(({ id, task }) => task.options.application === application && !kept.has(id))
    .filter(({ task }) => canSee(scopeOf(caller), task))
    .map(({ id }) => ({ type: 'removeSchedule', id }) as const)
    .sort(byId);

/**
 * The volumes that the file creates or adopts, and those that it no longer mounts. `written` has
 * the ids of the volumes that new or changed parts write to. `application` is empty for a file
 * without a name, which owns nothing.
 */
export function listVolumeChanges(
  { volumes, settings }: ClusterState,
  application: string,
  parts: readonly ManifestPart[],
  written: ReadonlySet<string>,
  scope: Scope,
): Change[] {
  const mounted = new Set(parts.flatMap(listVolumes));
  const changes: Change[] = [];

  if (settings.autoCreateVolumes) {
    for (const id of written) {
      if (!volumes.byName.has(id))
        changes.push({ kind: 'volume', id, action: 'create', fields: [] });
    }
  }

  if (application === '') return changes.sort(byId);

  const fields = [{ field: 'application', before: null, after: application }];
  for (const { name: id, application: owner } of volumes.byName.values()) {
    if (mounted.has(id) && owner === undefined)
      changes.push({ kind: 'volume', id, action: 'update', fields });
    else if (!mounted.has(id) && owner === application && inScope(scope, id))
      changes.push({ kind: 'volume', id, action: 'keep', fields: [] });
  }
  return changes.sort(byId);
}
