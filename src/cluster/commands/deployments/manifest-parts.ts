/*
 * The file of `quorate apply` is called a *manifest*. Its *parts* are ordinary commands that store
 * a queue, service or schedule, or that remove a service or schedule.
 */

import type { CommandOf, ManifestPart } from '../../../model/command.ts';
import { sameJson } from '../../codec/json.ts';
import { listServiceVolumes, listTaskVolumes } from '../../queries/deployments/applications.ts';
import { isSame } from '../../queries/services/services.ts';
import { getQueueSettings, getQueueUpdates } from '../../state/queues/table.ts';
import type { CheckContext } from '../../state/usage.ts';
import { resolveSettings, resolveUpdates } from '../queues/settings.ts';
import { isScheduleStored } from '../schedules/schedules.ts';
import { isServiceStored } from '../services/services.ts';

export type Manifest = CommandOf<'applyManifest'>;

export const listParts = <Type extends ManifestPart['type']>({ parts }: Manifest, type: Type) =>
  parts.filter(
    (part): part is Extract<ManifestPart, { readonly type: Type }> => part.type === type,
  );

/** Whether the part defines something that is already stored in just this form. */
export function isAlreadyStored(context: CheckContext, part: ManifestPart): boolean {
  const { state } = context;
  switch (part.type) {
    case 'upsertQueue':
      return (
        sameJson(getQueueSettings(state.queues, part.name), resolveSettings(state, part)) &&
        isSame(getQueueUpdates(state.queues, part.name), resolveUpdates(state, part))
      );
    case 'upsertService':
      return isServiceStored(state, part);
    case 'upsertSchedule':
      return isScheduleStored(context, part.schedule);
    case 'removeService':
    case 'removeSchedule':
      return false;
  }
}

/** The names of the volumes that a part mounts. */
export function listVolumes(part: ManifestPart): string[] {
  if (part.type === 'upsertService') return listServiceVolumes(part.template);
  return part.type === 'upsertSchedule' ? listTaskVolumes(part.schedule.task) : [];
}
