/**
 * The steps of `registerNode` (workers.ts). A worker registers in two situations:
 *
 * - Its process has just started, and has no session. The worker takes the node over from its
 *   predecessor. The `incarnation` in the request identifies both the worker and this process.
 * - It already has a session, as after a change of the leader. If nothing else has changed, the
 *   session resumes without a write to the log.
 */

import { pickFields } from '../../../../cluster/codec/fields.ts';
import { checkClaim } from '../../../../cluster/commands/nodes/owners.ts';
import { resumeSession } from '../../../../cluster/commands/nodes/registry.ts';
import { isSame } from '../../../../cluster/queries/services/services.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import type { Command, Outcome } from '../../../../model/command.ts';
import {
  epoch,
  parseBootId,
  parseWorkerId,
  taskId,
  nodeId as toNodeId,
} from '../../../../model/ids.ts';
import { NODE_SPEC } from '../../../../model/node.ts';
import { FOREIGN_ID, toVolumeRef } from '../../../../model/volume.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { RegisterBody, RegisterResponse } from '../../../../protocol/schemas/workers.ts';
import { verifyInstanceProof } from '../../../keys/instance-proof.ts';
import { signTimeline } from '../../../keys/recovery-signature.ts';
import type { Replica } from '../../../replica/replica.ts';
import { requireSize } from '../../../shared/json-size.ts';
import { getTrustedCas } from '../../access/client-certificate.ts';
import { ownershipError } from '../../access/node-owners.ts';
import type { HandlersOptions } from '../options.ts';
import { getClusterRef, requireLeadership } from '../read-consistency.ts';

/** The limit for what a worker declares about its node. */
const MAX_NODE_BYTES = 4 << 20;

/** After this share of a lease without a heartbeat, a node's machine counts as rebooted. */
const REBOOT_SILENCE = 0.9;
/** A worker that must wait asks again after one or two times this pause. */
const MAX_RETRY_AFTER_MS = 1000;
const ARRIVAL_RETRY_AFTER_MS = 100;

type RegisterCommand = Extract<Command, { type: 'registerNode' }>;

/** What the state stores about the node. `originId` is the mark of this cluster's own volumes. */
export function toNodeSpec(state: ClusterState, body: RegisterBody, originId: string) {
  const spec = pickFields(NODE_SPEC, { ...body, instance: checkInstance(state, body) });
  const volumes = body.volumes?.map((volume) => {
    // A volume of another cluster loses its id, so that it cannot pass for a volume of this one.
    const isForeign = volume.cluster != null && volume.cluster !== originId;
    return isForeign ? { name: volume.name, id: FOREIGN_ID } : toVolumeRef(volume);
  });
  spec.volumes = volumes ?? null;

  requireSize(spec, MAX_NODE_BYTES, `node ${body.id}`, 'declare fewer handlers, devices or mounts');
  return spec;
}

/**
 * A false claim does not fail the registration, because the worker may run in an instance of
 * another cluster.
 */
function checkInstance(state: ClusterState, { id, instance, incarnation }: RegisterBody) {
  if (instance === undefined) return undefined;
  const claim = { taskId: taskId(instance.taskId), epoch: epoch(instance.epoch) };

  // The key of the proof may have been rotated since the worker's first registration.
  const node = state.nodes.get(toNodeId(id));
  const wasAccepted = node?.incarnation === incarnation && isSame(node.instance, claim);
  return wasAccepted || verifyInstanceProof(state, claim, instance.proof) ? claim : null;
}

/**
 * Throws if the worker has only a token, and the node belongs to another owner. `apply` checks this
 * too, but by then `takeOverNode` would have released the owner's assignments.
 */
export function requireClaimable(replica: Replica, { nodeId, credential }: RegisterCommand): void {
  if (credential === undefined || credential.key !== null) return;
  const rejection = checkClaim(replica.state, nodeId, credential, replica.state.nowMs);
  if (rejection?.code === 'nodeOwned') throw ownershipError(replica, rejection);
}

/**
 * Prepares the first registration of a worker process. Throws if another worker is connected for
 * the node, or is about to connect. Returns the commands that release the assignments which the
 * previous process never received, so that those tasks do not lose an attempt.
 */
export function takeOverNode(
  { replica, clock }: HandlersOptions,
  { nodeId, incarnation }: RegisterCommand,
): readonly Command[] {
  const node = replica.state.nodes.get(nodeId);
  if (node?.incarnation === incarnation) return [];

  const leadership = requireLeadership(replica);
  // The leader has a watch (a stream of assignments) for each connected worker.
  const isConnected = node !== undefined && leadership.watches.get(nodeId) !== undefined;
  if (isConnected && hasOtherWorker(node, incarnation))
    throw new QuorateError(
      'nodeConflict',
      `another connected worker serves node ${nodeId}: register under another id`,
    );

  if (!leadership.arrivals.begin(nodeId, incarnation, clock.nowMs()))
    throw new QuorateError(
      'nodeConflict',
      `another worker is just registering as node ${nodeId}: try again in a moment`,
      ARRIVAL_RETRY_AFTER_MS,
    );

  return node === undefined ? [] : leadership.releaseUnsent(nodeId);
}

/** Whether a different worker serves the node, as opposed to an earlier process of this worker. */
function hasOtherWorker(node: NodeEntry, incarnation: string): boolean {
  const newId = parseWorkerId(incarnation);
  const currentId = parseWorkerId(node.incarnation);
  if (newId === null || currentId === null) return false;
  return node.state !== 'lost' && newId !== currentId;
}

/**
 * The fields of a registration that tell `apply` of an outage of all managers. Only the first leader
 * after such an outage knows of it. A worker that has survived the outage has registered with this
 * leader, so a later end of that worker has nothing to do with the outage.
 */
export function describeOutage(
  { leadership }: Replica,
  id: string,
): Pick<RegisterCommand, 'outageAt' | 'isFirstSinceOutage'> {
  if (leadership === null || leadership.time.outageAt === null) return {};

  const isFirst = !leadership.registeredNodes.has(toNodeId(id));
  return { outageAt: leadership.time.outageAt, ...(isFirst && { isFirstSinceOutage: true }) };
}

/**
 * Throws if the worker has the key of the node's worker, but runs under another boot, and the node
 * may still be working (leadership/nodes/cloned-workers.ts).
 */
export function requireOnlyMachine(options: HandlersOptions, body: RegisterBody): void {
  const { replica } = options;
  const node = replica.state.nodes.get(toNodeId(body.id));
  if (node === undefined || !isOtherBoot(node.incarnation, body.incarnation)) return;
  // The copy of a sole agent would have a manager of its own, so this agent has rebooted.
  if (body.agent === true && replica.members.managers.length === 1) return;

  const waitMs = getTakeoverWaitMs(options, node);
  if (waitMs <= 0) {
    requireLeadership(replica).waitingMachines.delete(node.id);
    return;
  }

  throw new QuorateError(
    'nodeConflict',
    `node ${node.id} is served by a worker with the same data directory, but on another machine or from before a reboot. This worker waits until that worker is lost, which takes a few seconds after a reboot. If this machine is a clone, stop this worker, and start it with an empty data directory and a name of its own`,
    Math.ceil(Math.min(MAX_RETRY_AFTER_MS, waitMs / 2)),
  );
}

/** Whether both incarnations have the same worker's key, and boot ids that differ. */
function isOtherBoot(current: string, next: string): boolean {
  const [currentBoot, nextBoot] = [parseBootId(current), parseBootId(next)];
  if (currentBoot === null || nextBoot === null) return false;
  return parseWorkerId(current) === parseWorkerId(next) && currentBoot !== nextBoot;
}

/** For how much longer another machine must wait for the node, unless the node is heard again. */
function getTakeoverWaitMs({ replica, config, clock }: HandlersOptions, node: NodeEntry): number {
  const { liveness, waitingMachines } = requireLeadership(replica);
  const nowMs = clock.nowMs();
  const rebootSilenceMs = REBOOT_SILENCE * config.timing.leaseMs;
  const { isCopy } = waitingMachines.recordRequest(node.id, nowMs);

  // A worker that has stopped in order may be restarting, so its machine keeps the node for a while.
  if (node.state === 'lost')
    return node.stopping ? node.updatedAt + rebootSilenceMs - replica.clusterMs() : 0;

  const silentMs = liveness.getSilentMs(node.id, nowMs);
  const isBeingLost = silentMs === null;
  if (isBeingLost) return 0;
  return isCopy ? Number.POSITIVE_INFINITY : rebootSilenceMs - silentMs;
}

/** Continues the worker's session. Returns undefined if the command must go through the log. */
export async function resumeWithoutWrite(
  replica: Replica,
  command: RegisterCommand,
): Promise<Outcome | undefined> {
  if (resumeSession(replica.state, command) === null) return undefined;

  // A deposed leader must not tell the worker which attempts to stop.
  await replica.read('control');
  const leadership = requireLeadership(replica);
  // Check again, because the state may have changed during the read.
  const outcome = resumeSession(replica.state, command);
  if (outcome === null || !leadership.liveness.has(command.nodeId)) return undefined;

  leadership.recordHeartbeat(command.nodeId, outcome.session);
  return outcome;
}

/** Records the parts of a registration that stay in the leader's memory, outside of the state. */
export function recordNodeFacts({ leadership }: Replica, body: RegisterBody): void {
  if (leadership === null) return;

  const nodeId = toNodeId(body.id);
  const { volumeLeftovers, silentEngine, imageWithoutSpace, limitsContainerMemory = true } = body;
  leadership.registeredNodes.add(nodeId);
  leadership.bindAddresses.set(nodeId, body.bindAddress);
  leadership.nodeProblems.set(nodeId, {
    limitsContainerMemory,
    ...(volumeLeftovers && { volumeLeftovers }),
    ...(silentEngine && { silentEngine }),
    ...(imageWithoutSpace && { imageWithoutSpace }),
  });
  if (body.usage) leadership.usage.set(nodeId, body.usage);
}

export function toRegisterResponse(
  { replica, config, ring }: HandlersOptions,
  id: string,
  { session, keep }: Extract<Outcome, { code: 'registered' }>,
): RegisterResponse {
  const { originId } = replica.state;
  const cas = ring == null ? [] : getTrustedCas(replica, ring);
  return {
    ...(originId !== null && { originId }),
    cluster: signTimeline(getClusterRef(replica), cas),
    id,
    session,
    heartbeatMs: config.timing.workerHeartbeatMs,
    leaseMs: config.timing.leaseMs,
    managers: replica.members.managers.map(({ api }) => api),
    // The worker must stop every attempt that is not listed here.
    keep: keep.map((attempt) => ({ taskId: attempt.taskId, epoch: attempt.epoch })),
  };
}
