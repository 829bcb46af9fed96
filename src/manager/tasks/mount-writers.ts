/*
 * A new job may write to a directory that a service writes to only if the job's mount says `shared`
 * (docs/decisions/services.md#jobs-and-mounts).
 */
import { isWithin } from '../../cluster/queries/services/services.ts';
import type { ClusterState } from '../../cluster/state/state.ts';
import { canSee, inScope, type Scope } from '../../model/access/scope.ts';
import type { ManifestPart } from '../../model/command.ts';
import { getVersion } from '../../model/service.ts';
import type { TaskSpec } from '../../model/task.ts';
import { workflowOf } from '../../model/workflow.ts';

/** A task as it is requested or stored. */
interface Mounter {
  readonly run: {
    readonly type: string;
    readonly mounts?: readonly { source: string; readOnly?: boolean; shared?: boolean }[];
  };
}

/** The paths of the mounts that are neither `readOnly` nor `shared`, by service or schedule. */
type Writers = Map<string, readonly string[]>;

const listUnsharedWrites = ({ run: { mounts = [] } }: Mounter): string[] =>
  mounts.flatMap(({ source, readOnly, shared }) => (readOnly || shared ? [] : source));

function listScheduleWrites(task: TaskSpec): string[] {
  const { template, members } = workflowOf(task) ?? {};
  return [task, ...(template ? [template] : []), ...(members ?? [])].flatMap(listUnsharedWrites);
}

/**
 * Lists the paths that each service writes to. Services of other teams are left out, because
 * otherwise any team could get the jobs of all other teams rejected.
 */
function listServiceWriters({ services }: ClusterState, scope: Scope): Writers {
  const writers: Writers = new Map();
  for (const service of services.byId.values()) {
    const isActive = !service.isRemoving && service.replicas !== 0;
    if (isActive && inScope(scope, service.queue))
      writers.set(service.id, listUnsharedWrites(getVersion(service).template.task));
  }
  return writers;
}

/** Returns an error message if one of `paths` overlaps a path of the `others`, or else null. */
function describeOverlap(paths: readonly string[], kind: string, others: Writers): string | null {
  for (const path of paths) {
    for (const [id, theirs] of others) {
      const found = theirs.find((other) => isWithin(path, other) || isWithin(other, path));
      if (found !== undefined)
        return `${kind} ${id} writes to ${found} too: give the task's mount readOnly: true (:ro), or shared: true (:shared) if it may write beside the service`;
    }
  }
  return null;
}

/** Says why a job may not have its mounts, and what to do; or returns null. */
export function findMountConflict(state: ClusterState, job: Mounter, scope: Scope): string | null {
  const paths = listUnsharedWrites(job);
  return paths.length === 0
    ? null
    : describeOverlap(paths, 'service', listServiceWriters(state, scope));
}

/** The writers as they will be once all `parts` of a file are stored. */
function listFutureWriters(state: ClusterState, parts: readonly ManifestPart[], scope: Scope) {
  const services = listServiceWriters(state, scope);
  const schedules: Writers = new Map();
  // Only services are checked against the stored schedules.
  if (parts.some(({ type }) => type === 'upsertService')) {
    for (const { id, task } of state.schedules.values()) {
      if (canSee(scope, task)) schedules.set(id, listScheduleWrites(task));
    }
  }

  for (const part of parts) {
    if (part.type === 'removeService') services.delete(part.id);
    else if (part.type === 'removeSchedule') schedules.delete(part.id);
    else if (part.type === 'upsertService')
      services.set(
        part.settings.id,
        part.settings.replicas === 0 ? [] : listUnsharedWrites(part.template.task),
      );
    else if (part.type === 'upsertSchedule')
      schedules.set(part.schedule.id, listScheduleWrites(part.schedule.task));
  }

  return { services, schedules };
}

/**
 * Returns a check like `findMountConflict` for each schedule or service among `parts`. Only new
 * mounts are checked, so a mount that is already stored is accepted.
 */
export function createMountCheck(
  state: ClusterState,
  parts: readonly ManifestPart[],
  scope: Scope,
): (part: ManifestPart) => string | null {
  const { services, schedules } = listFutureWriters(state, parts, scope);
  const without = (paths: readonly string[], stored: readonly string[] = []): string[] =>
    paths.filter((path) => !stored.includes(path));
  return (part) => {
    if (part.type === 'upsertSchedule') {
      const stored = state.schedules.get(part.schedule.id)?.task;
      const added = without(
        listScheduleWrites(part.schedule.task),
        stored && listScheduleWrites(stored),
      );
      return describeOverlap(added, 'service', services);
    }

    if (part.type !== 'upsertService') return null;
    const stored = state.services.byId.get(part.settings.id);
    const added = without(
      listUnsharedWrites(part.template.task),
      stored && listUnsharedWrites(getVersion(stored).template.task),
    );
    return describeOverlap(added, 'schedule', schedules);
  };
}
