/*
 * Decides whether a part of a manifest (manifest-parts.ts) may be stored, without changing the
 * state. The API runs these checks before it proposes the manifest, and `applyManifest` runs them
 * again.
 */

import type { ManifestPart, Outcome, Rejection } from '../../../model/command.ts';
import { getVolumeOwners } from '../../queries/deployments/applications.ts';
import type { CheckContext } from '../../state/usage.ts';
import { checkQueueSettings, resolveSettings } from '../queues/settings.ts';
import type { PlannedLimiters } from '../queues/shared-limits.ts';
import { checkScheduleUpsert } from '../schedules/schedules.ts';
import { checkService } from '../services/services.ts';
import { isAlreadyStored, listParts, type Manifest } from './manifest-parts.ts';
import { checkOwners, checkSameFile } from './owners.ts';

/** `checkPermission` of table.ts. It is passed in, because importing it would create a cycle. */
export type PermissionCheck = (context: CheckContext, part: ManifestPart) => Rejection | null;

/**
 * Returns a function that must be called once for each part, in order. The function adds up what
 * the parts need, so if the state has room for one more service, it will reject the second.
 */
export function createPartCheck(
  reader: CheckContext,
  manifest: Manifest,
  checkPermission: PermissionCheck,
): (part: ManifestPart) => Rejection | null {
  const context = { ...reader, planned: { bytes: 0, queues: 0, services: 0 } };
  const volumeOwners = getVolumeOwners(reader.state);
  const limiters = new Map(
    listParts(manifest, 'upsertQueue').map((part) => [
      part.name,
      resolveSettings(reader.state, part).limitedBy,
    ]),
  );

  return (part) =>
    checkPermission(context, part) ??
    checkOwners(context.state, manifest, part, volumeOwners) ??
    (checkDefinition(context, manifest, part, limiters) as Rejection | null);
}

/** Returns why a new or changed definition cannot be stored, or null. */
function checkDefinition(
  context: CheckContext,
  manifest: Manifest,
  part: ManifestPart,
  limiters: PlannedLimiters,
): Outcome | null {
  if (isAlreadyStored(context, part)) return null;

  switch (part.type) {
    case 'upsertQueue':
      return checkQueueSettings(context, part, limiters);
    case 'upsertService':
      return checkSameFile(context.state, manifest, part) ?? checkService(context, part);
    case 'upsertSchedule':
      return checkScheduleUpsert(context, part);
    case 'removeService':
    case 'removeSchedule':
      return null;
  }
}
