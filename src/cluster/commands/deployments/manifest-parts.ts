/*
 * The file of `quorate apply` is called a *manifest*. Its *parts* are ordinary commands that store
 * a queue, service or schedule, or that remove a service or schedule.
 */

import type { CommandOf, ManifestPart } from '../../../model/command.js';
import { sameJson } from '../../codec/json.js';
import { listServiceVolumes, listTaskVolumes } from '../../queries/deployments/applications.js';
import { isSame } from '../../queries/services/services.js';
import { getQueueSettings, getQueueUpdates } from '../../state/queues/table.js';
import type { CheckContext } from '../../state/usage.js';
import { resolveSettings, resolveUpdates } from '../queues/settings.js';
import { isScheduleStored } from '../schedules/schedules.js';
import { isServiceStored } from '../services/services.js';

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
