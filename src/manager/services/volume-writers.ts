/*
 * Finds services and schedules that would write to the volume of another service. A service holds
 * its volumes even between two instances, so a second writer would wait for ever.
 *
 * A part is the command for one service, schedule or queue of the file that is being applied.
 */
import type { ClusterState } from '../../cluster/state/state.ts';
import { inScope, type Scope } from '../../model/access/scope.ts';
import type { ManifestPart } from '../../model/command.ts';
import { getVersion } from '../../model/service.ts';
import type { TaskSpec } from '../../model/task.ts';
import { areRivals, type VolumeUse, volumesOf } from '../../model/volume.ts';
import { workflowOf } from '../../model/workflow.ts';

interface Writer {
  readonly queue: string;
  readonly uses: readonly VolumeUse[];
}

function listScheduledUses(task: TaskSpec): VolumeUse[] {
  const workflow = workflowOf(task);
  return [task.options, workflow?.template ?? {}, ...(workflow?.members ?? [])].flatMap(volumesOf);
}

function listUses(part: ManifestPart): readonly VolumeUse[] {
  if (part.type === 'upsertSchedule') return listScheduledUses(part.schedule.task);
  const runs = part.type === 'upsertService' && part.settings.replicas !== 0;
  return runs ? volumesOf(part.template.task) : [];
}

/**
 * Returns a check of whether a part could write to its volumes once all `parts` are stored. The
 * check returns the reason why not, with advice, or null if there is no conflict.
 */
export function createWriterCheck(
  { services }: ClusterState,
  parts: readonly ManifestPart[],
  scope: Scope,
): (part: ManifestPart) => string | null {
  const writers = new Map<string, Writer>();
  for (const service of services.byId.values()) {
    if (!service.isRemoving && service.replicas !== 0)
      writers.set(service.id, {
        queue: service.queue,
        uses: volumesOf(getVersion(service).template.task),
      });
  }

  for (const part of parts) {
    if (part.type === 'removeService') writers.delete(part.id);
    else if (part.type === 'upsertService')
      writers.set(part.settings.id, { queue: part.settings.queue, uses: listUses(part) });
  }

  return (part) => {
    const ownId = part.type === 'upsertService' ? part.settings.id : null;
    for (const use of listUses(part)) {
      for (const [id, { queue, uses }] of writers) {
        if (id === ownId || !uses.some((other) => areRivals(use, other))) continue;
        // Reveal nothing about a volume outside the caller's scope. Its use is denied elsewhere.
        if (!inScope(scope, use.name)) continue;
        const who = inScope(scope, queue) ? `service ${id}` : 'another service';
        return `${who} writes to volume ${use.name} too: give one readOnly: true, or both shared: true`;
      }
    }
    return null;
  };
}
