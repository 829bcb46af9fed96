/*
 * Applies the file of `quorate apply`, which is called a *manifest*. Its *parts* are ordinary
 * commands that store or remove a queue, service or schedule. All parts are checked before the
 * first is stored. A file with a name is an *application*, and owns what it declares, so that no
 * other file can change that. For a file without a name, `application` is the empty string.
 */

import type { OwnedKind } from '../../model/application.js';
import type { CommandOf, ManifestPart, Outcome, Rejection } from '../../model/command.js';
import { getVersion, type Service } from '../../model/service.js';
import { sameJson } from '../codec/json.js';
import { getVolumeOwners, listServiceVolumes, listTaskVolumes } from '../queries/applications.js';
import { isSame } from '../queries/services.js';
import { getQueueSettings } from '../state/queues/queue-table.js';
import type { ApplyContext, ClusterState } from '../state/state.js';
import type { CheckContext } from '../state/usage.js';
import { setApplicationNode } from './application-node.js';
import { storePolicies } from './backups/volumes.js';
import { changeService } from './change-service.js';
import { putVolume } from './declared-volumes.js';
import { checkQueueSettings, resolveSettings, storeQueue } from './queues.js';
import { linkVersions } from './rollouts.js';
import {
  checkScheduleUpsert,
  isScheduleStored,
  removeSchedule,
  storeSchedule,
} from './schedules.js';
import { checkSecrets, storeLogins } from './secrets.js';
import { checkService, isServiceStored, storeService } from './services.js';

type Manifest = CommandOf<'applyManifest'>;
type Upsert = CommandOf<'upsertQueue' | 'upsertService' | 'upsertSchedule'>;
/** `checkPermission` of table.ts, which imports this file. */
type Permit = (context: CheckContext, part: ManifestPart) => Rejection | null;

/**
 * Tells `setApplicationNode` that the services may run on any nodes. In contrast, null means that
 * they must share one node, which has yet to be chosen.
 */
const ANY_NODE = undefined;

/** Stores all parts of a file, or none. */
export function applyManifest(context: ApplyContext, command: Manifest, permit: Permit): Outcome {
  const { state, index } = context;
  const { application, parts } = command;

  const unset = checkSecrets(state, command.secrets ?? []);
  if (unset !== null) return unset;
  const check = createPartCheck(context, command, permit);
  for (const [position, part] of parts.entries()) {
    const rejection = check(part);
    if (rejection !== null) return { code: 'manifestRejected', position, rejection };
  }

  // The node of a `singleNode` application, as it was before the parts change its services.
  const nodeId = state.services.applicationNodes.get(application) ?? null;
  storeLogins(context, command);
  for (const part of parts) {
    state.recorder.beginCommand(part);
    // Removing a service or schedule that is already gone changes nothing.
    if (part.type === 'removeService') changeService(context, part);
    else if (part.type === 'removeSchedule') removeSchedule(context, part);
    else if (!isStored(context, part)) store(context, part);
    if (application !== '') adoptVolumes(context, application, part);
  }

  storePolicies(context, command);
  linkVersions(
    context,
    parts.flatMap((part) => (part.type === 'upsertService' ? part.settings.id : [])),
  );
  setApplicationNode(context, application, command.singleNode ? nodeId : ANY_NODE);
  return { code: 'ok', revision: index };
}

/** Gives the application those volumes of a part that have no owner yet. */
function adoptVolumes(context: ApplyContext, application: string, part: ManifestPart): void {
  for (const name of listVolumes(part)) {
    const volume = context.state.volumes.byName.get(name);
    if (volume && !volume.application) putVolume(context, { ...volume, application });
  }
}

/** Returns a function that checks the parts in their order. It adds up the space that they need. */
export function createPartCheck(
  reader: CheckContext,
  command: Manifest,
  permit: Permit,
): (part: ManifestPart) => Rejection | null {
  const context = { ...reader, planned: { bytes: 0, queues: 0, services: 0 } };
  const volumeOwners = getVolumeOwners(reader.state);
  return (part) =>
    permit(context, part) ??
    checkOwners(context.state, command, part, volumeOwners) ??
    (isRemoval(part) || isStored(context, part)
      ? null
      : (checkChange(context, command, part) as Rejection | null));
}

/** Only removals have an `id` of their own. An upsert names its target in another field. */
const isRemoval = (part: ManifestPart): part is Exclude<ManifestPart, Upsert> => 'id' in part;

/** Whether the part would change nothing. */
function isStored(context: CheckContext, part: Upsert): boolean {
  const { state } = context;
  switch (part.type) {
    case 'upsertQueue':
      return sameJson(getQueueSettings(state.queues, part.name), resolveSettings(state, part));
    case 'upsertService':
      return isServiceStored(state, part);
    case 'upsertSchedule':
      return isScheduleStored(context, part.schedule);
  }
}

function checkChange(context: CheckContext, command: Manifest, part: Upsert): Outcome | null {
  if (part.type === 'upsertQueue') return checkQueueSettings(context, part);
  if (part.type === 'upsertSchedule') return checkScheduleUpsert(context, part);

  const existing = context.state.services.byId.get(part.settings.id);
  // Files without a name own nothing, so two of them could share a service's data by accident.
  const isGuarded = existing !== undefined && !existing.application && !command.replace;
  if (isGuarded && mayBeFromAnotherFile(existing, part)) {
    const file = existing.origin?.path ?? 'a file without a known path';
    const reason = `it has a volume, and ${file} has applied it: give each file a name, or replace it with --replace`;
    return { code: 'ownerConflict', kind: 'service', id: existing.id, reason };
  }
  return checkService(context, part);
}

function store(context: ApplyContext, part: Upsert): void {
  if (part.type === 'upsertService') storeService(context, part);
  else if (part.type === 'upsertSchedule') storeSchedule(context, part);
  else {
    storeQueue(context.state, part);
    // Services and schedules record their own events. A queue relies on `endCommand` for its event,
    // and apply.ts does not call that for the parts of a manifest.
    context.state.recorder.endCommand({ kind: 'queue', id: part.name });
  }
}

/** The names of the volumes that a part mounts. */
export function listVolumes(part: ManifestPart): string[] {
  if (part.type === 'upsertService') return listServiceVolumes(part.template);
  return part.type === 'upsertSchedule' ? listTaskVolumes(part.schedule.task) : [];
}

/** The stored service or schedule that a part changes, if there is one. */
function findTarget({ services, schedules }: ClusterState, part: ManifestPart) {
  if (part.type === 'upsertQueue') return undefined;
  if (part.type === 'upsertService' || part.type === 'removeService') {
    const service = services.byId.get(isRemoval(part) ? part.id : part.settings.id);
    if (service === undefined) return undefined;
    const volumes = listServiceVolumes(getVersion(service).template);
    return { kind: 'service', id: service.id, owner: service.application ?? '', volumes } as const;
  }

  const schedule = schedules.get(isRemoval(part) ? part.id : part.schedule.id);
  if (schedule === undefined) return undefined;
  const { id, task } = schedule;
  const owner = task.options.application;
  return { kind: 'schedule', id, owner, volumes: listTaskVolumes(task) } as const;
}

/**
 * Checks that the file may change the part's service or schedule, and mount its volumes. The owner
 * of each of these is one of the following:
 *
 * - An application's name: Only that application's file may use the thing.
 * - The empty string: The thing exists outside of any application. A file without a name may use
 *   it, but an application must adopt it.
 * - Undefined: The thing neither exists nor is claimed, so any file may create it.
 */
function checkOwners(
  state: ClusterState,
  command: Manifest,
  part: ManifestPart,
  volumeOwners: ReadonlyMap<string, string>,
): Rejection | null {
  const target = findTarget(state, part);
  let rejection = target ? checkOwner(command, target.kind, target.id, target.owner) : null;

  for (const name of listVolumes(part)) {
    const owner = volumeOwners.get(name);
    // A service or schedule that mounted a volume before an application adopted the volume may keep
    // its mount.
    if (owner === undefined || (owner !== '' && target?.volumes.includes(name))) continue;
    rejection ??= checkOwner(command, 'volume', name, owner);
  }
  return rejection;
}

function checkOwner(
  { application, adopts }: Manifest,
  kind: OwnedKind,
  id: string,
  owner: string,
): Rejection | null {
  const isAdopted = owner === '' && adopts.includes(`${kind} ${id}`);
  if (owner === application || isAdopted) return null;

  const other = id.startsWith(`${application}.`)
    ? 'use another name'
    : `create ${application}.${id} beside it with --no-adopt`;
  const reason =
    owner === ''
      ? `it exists outside of application ${application}: take it over with --adopt, or ${other}`
      : `it belongs to application ${owner}: apply the file that has name: ${owner}, or give this file a name of its own`;
  return { code: 'ownerConflict', kind, id, reason };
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
