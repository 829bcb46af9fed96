/*
 * Applies the file of `quorate apply`, whose *parts* each store or remove one queue, service or
 * schedule. A file is stored completely or not at all, and nothing can be undone. So everything
 * that can reject a part belongs in check-manifest.ts, and storing a part must never fail.
 *
 * The services and schedules of an application are stored by a deployment (../deployments/).
 */

import type { ManifestPart, Outcome } from '../../../model/command.ts';
import type { AppliedChange, Call, RecordedCall } from '../../../model/repeated-call.ts';
import { unreachable } from '../../../model/util/invariant.ts';
import type { ApplyContext, ClusterState } from '../../state/state.ts';
import { storePolicies } from '../backups/volumes.ts';
import { storeQueue } from '../queues/settings.ts';
import { removeSchedule, storeSchedule } from '../schedules/schedules.ts';
import { changeService } from '../services/change.ts';
import { linkVersions } from '../services/rollouts.ts';
import { checkSecrets, storeLogins } from '../services/secrets.ts';
import { storeService } from '../services/services.ts';
import { beginDeployment, isDeployed, overrideDeployment } from './begin.ts';
import { createPartCheck, type PermissionCheck } from './check-manifest.ts';
import { isAlreadyStored, type Manifest } from './manifest-parts.ts';
import { adoptVolumes } from './owners.ts';
import { setApplicationNode } from './single-node.ts';

/** The services of the application may run on any nodes. */
const ANY_NODE = undefined;
/** The services must share one node, which has yet to be chosen. */
const UNCHOSEN_NODE = null;

export function applyManifest(
  context: ApplyContext,
  manifest: Manifest,
  checkPermission: PermissionCheck,
): Outcome {
  const missingSecrets = checkSecrets(context.state, manifest.secrets ?? []);
  if (missingSecrets !== null) return missingSecrets;

  const checkPart = createPartCheck(context, manifest, checkPermission);
  for (const [position, part] of manifest.parts.entries()) {
    const rejection = checkPart(part);
    if (rejection !== null) return { code: 'manifestRejected', position, rejection };
  }

  storeManifest(context, manifest);
  return { code: 'ok', revision: context.index };
}

function storeManifest(context: ApplyContext, manifest: Manifest): void {
  const { state } = context;
  const { application, parts, singleNode } = manifest;
  // An application's node is stored in its services, so read the node before the parts change them.
  const previousNode = state.services.applicationNodes.get(application) ?? UNCHOSEN_NODE;

  const isDeployment = isDeployed(state, manifest);
  if (!isDeployment) overrideDeployment(context, manifest);

  storeLogins(context, manifest);
  for (const part of parts) {
    // The event log shows each part as a command of its own.
    state.recorder.beginCommand(part);
    const isStoredAtOnce = !isDeployment || part.type === 'upsertQueue';
    if (isStoredAtOnce && !isAlreadyStored(context, part)) applyPart(context, part);
    adoptVolumes(context, application, part);
  }
  if (isDeployment) beginDeployment(context, manifest);

  // The backup policies, the order of rollouts and the node refer to what the parts have stored.
  const serviceIds = parts.flatMap((part) =>
    part.type === 'upsertService' ? part.settings.id : [],
  );
  storePolicies(context, manifest);
  linkVersions(context, serviceIds);
  setApplicationNode(context, application, singleNode ? previousNode : ANY_NODE);
}

/** The outcome of a removal is ignored, because the service or schedule may be gone already. */
function applyPart(context: ApplyContext, part: ManifestPart): void {
  switch (part.type) {
    case 'upsertQueue':
      storeQueue(context.state, part);
      // Services and schedules record their own events, but a queue relies on `endCommand`.
      context.state.recorder.endCommand({ kind: 'queue', id: part.name });
      break;
    case 'upsertService':
      storeService(context, part);
      break;
    case 'upsertSchedule':
      storeSchedule(context, part);
      break;
    case 'removeService':
      changeService(context, part);
      break;
    case 'removeSchedule':
      removeSchedule(context, part);
      break;
    default:
      unreachable(part);
  }
}

/** The deployment that the file has begun at `revision`, or that the same file had begun before. */
export function findDeployment(state: ClusterState, manifest: Manifest, revision: number) {
  const { deployments = [] } = state.deployments.byApplication.get(manifest.application) ?? {};
  const latest = deployments.findLast((deployment) => deployment.revision <= revision);
  const isJoined = latest?.state === 'progressing' && isDeployed(state, manifest);
  return latest?.revision === revision || isJoined ? latest : undefined;
}

/** Adds the current version to the change of a service that the file defines. */
export function withVersion<Change extends AppliedChange>(
  { services }: ClusterState,
  change: Change,
): Change {
  const { kind, id, action } = change;
  const isDefined = kind === 'service' && action !== 'remove' && action !== 'keep';
  const service = isDefined ? services.byId.get(id) : undefined;
  return service === undefined ? change : { ...change, version: service.version };
}

/**
 * What a caller must know in order to wait for the file that has just been stored. By the time that
 * the call is repeated, the services may have gone back to other versions.
 */
export function describeApplied(
  state: ClusterState,
  manifest: Manifest,
  { changes = [] }: Call,
): Pick<RecordedCall, 'changes' | 'deployment'> {
  const deployment = findDeployment(state, manifest, state.revision);
  return {
    changes: changes.map((change) => withVersion(state, change)),
    ...(deployment && { deployment: deployment.number }),
  };
}
