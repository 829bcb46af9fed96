/*
 * The node registry: the commands that register, drain, lose and remove a node. An *incarnation*
 * identifies one run of a worker's process, and a *session* is the number of one registration.
 */

import type { Command, CommandOf, LocalAttempt, Outcome } from '../../../model/command.ts';
import { parseBootId, parseWorkerId, session } from '../../../model/ids.ts';
import { NODE_SPEC, type Node, type NodeSpec } from '../../../model/node.ts';
import { addCrash } from '../../../model/nodes/crashes.ts';
import { sortedKeys } from '../../../model/options/types.ts';
import type { Json } from '../../../model/task.ts';
import { must } from '../../../model/util/invariant.ts';
import { hasRule } from '../../../model/versions.ts';
import { toVolumeRef } from '../../../model/volume.ts';
import { pickFields } from '../../codec/fields.ts';
import { sameJson, sortedStrings } from '../../codec/json.ts';
import { observeAll, survivesSilence } from '../../queries/services/services.ts';
import { markNodeRemoved } from '../../state/dirty-set.ts';
import { createNodeEntry } from '../../state/entries.ts';
import { rateDueAt } from '../../state/nodes/failure-rates.ts';
import { addLabels, removeLabels } from '../../state/nodes/label-index.ts';
import { recountHandlers } from '../../state/nodes/placement.ts';
import { linkServices } from '../../state/services/reserved-room.ts';
import { nodeBytes } from '../../state/sizes.ts';
import type { ApplyContext, ClusterState, NodeEntry, TaskEntry } from '../../state/state.ts';
import { checkNodeSpace } from '../../state/usage.ts';
import { onWorkerRegistered } from '../services/instance-workers.ts';
import { beginProbation } from '../services/probation.ts';
import { requestStop } from '../tasks/attempts.ts';
import { abandonAttempt, cancel } from '../tasks/finish.ts';
import { type LossCause, loseTasks } from '../tasks/quarantine.ts';
import { applyDeclaredVolumes } from '../volumes/worker-copies.ts';
import { markChanged } from './changes.ts';
import { advanceRates, removeRates } from './circuit-breaker.ts';
import { admitWorker, ownsNode, releaseName } from './owners.ts';

type RegisterCommand = Extract<Command, { type: 'registerNode' }>;

/**
 * Registers a worker for a node, with the attempts that the worker holds. Every registration gets a
 * new session. If the state has an attempt on the node that the worker does not hold, the attempt
 * is lost, unless it may still be on its way to the same incarnation.
 *
 * A worker that has just started takes over the node. A worker that reconnects (`session` is set)
 * cannot take the node back from a newer worker. Otherwise two workers with the same node id would
 * take the node from each other forever.
 */
export function registerNode(context: ApplyContext, command: RegisterCommand): Outcome {
  const { state, index } = context;
  const existing = state.nodes.get(command.nodeId);
  const isSuperseded =
    command.session !== undefined &&
    existing !== undefined &&
    existing.incarnation !== command.incarnation &&
    !isFromLostTimeline(existing, command.session);
  if (isSuperseded) return { code: 'sessionSuperseded', nodeId: command.nodeId };

  const declared = normalizeSpec(command);
  const existingBytes = existing === undefined ? 0 : nodeBytes(existing);
  const expectedBytes = nodeBytes(withOwnerToken(state, command, declared));
  const spaceError = checkNodeSpace(state, expectedBytes - existingBytes);
  if (spaceError !== null) return spaceError;

  const rejection =
    command.credential === undefined
      ? null
      : admitWorker(state, command.nodeId, command.credential);
  if (rejection !== null) return rejection;

  // Apply the token again, because `admitWorker` may have changed the owner of the name.
  const spec = withOwnerToken(state, command, declared);
  state.usage.nodeBytes += nodeBytes(spec) - existingBytes;
  state.session = session(state.session + 1);
  const keep = existing === undefined ? [] : endMissingAttempts(context, existing, command);

  const node = existing ?? addNode(context, command);
  removeLabels(state.labels, node);
  Object.assign(node, spec);
  recountHandlers(node);
  applyDeclaredVolumes(context, node);
  addLabels(state.labels, node);

  if (node.state === 'lost' && hasRule(state, 'withdrawnReplacements'))
    withdrawReplacements(context, node);
  node.state = node.draining ? 'draining' : 'ready';
  // A restart may have repaired the worker.
  if (node.incarnation !== command.incarnation) removeRates(context, node);
  node.incarnation = command.incarnation;
  node.session = state.session;
  onWorkerRegistered(state, node, { isNewProcess: command.session === undefined });
  beginProbation(context, node);
  markChanged(context, node);
  context.placeable = true;
  return { code: 'registered', session: node.session, keep, revision: index };
}

/**
 * A lost node has returned with instances that still run. The scheduler could start their waiting
 * replacements beside them before the service controller has looked again. So every instance of
 * those services that could start on this node is withdrawn, and the next plan starts what is missing.
 */
function withdrawReplacements(context: ApplyContext, node: NodeEntry): void {
  const { state, index } = context;
  const serviceIds = [...node.assigned.values()].flatMap(({ options }) => options.serviceId ?? []);

  for (const id of [...new Set(serviceIds)].sort()) {
    // A new revision voids a plan that was made while the node was lost.
    state.services.put({
      ...must(state.services.byId.get(id), 'an instance has a service'),
      revision: index,
    });
    const waiting = observeAll(state, id).filter(
      (each) => each.state === 'pending' && (each.nodeId ?? node.id) === node.id,
    );
    for (const instanceId of waiting.map(({ instance }) => instance.id).sort())
      cancel(context, instanceId, `node ${node.id} has returned`);
  }
}

/** The join token limits the node's queues, and its labels override those of the worker. */
function withOwnerToken(
  state: ClusterState,
  command: RegisterCommand,
  declared: NodeSpec,
): NodeSpec & Pick<Node, 'queues'> {
  const token = state.access.nodeOwners.get(command.nodeId)?.token;
  const labels = sortedStrings(token?.labels ?? command.labels);
  return { ...declared, labels, queues: token?.queues };
}

/** If a registration would change nothing, returns its outcome with the old session; else null. */
export function resumeSession(
  state: ClusterState,
  command: RegisterCommand,
): Extract<Outcome, { code: 'registered' }> | null {
  const { nodeId, credential, held } = command;
  const node = state.nodes.get(nodeId);
  if (node === undefined || node.state === 'lost') return null;
  if (node.session !== command.session || node.incarnation !== command.incarnation) return null;
  if (credential !== undefined && !ownsNode(state, nodeId, credential)) return null;

  const spec = normalizeSpec(command);
  spec.labels = state.access.nodeOwners.get(nodeId)?.token.labels ?? command.labels;
  for (const field of Object.keys(NODE_SPEC) as (keyof NodeSpec)[]) {
    if (!sameJson(spec[field] as Json, node[field] as Json)) return null;
  }

  const keep = held.filter(
    ({ taskId, epoch }) => node.assigned.get(taskId)?.status.epoch === epoch,
  );
  const keptIds = new Set(keep.map(({ taskId }) => taskId));
  for (const task of node.assigned.values()) {
    // The worker has lost a running attempt, which only a real registration can record.
    if (task.status.state !== 'assigned' && !keptIds.has(task.id)) return null;
  }

  return { code: 'registered', session: node.session, keep, revision: state.revision };
}

function normalizeSpec(command: RegisterCommand): NodeSpec {
  const node = pickFields(NODE_SPEC, command);
  if (node.capabilities !== null)
    node.capabilities = {
      ...node.capabilities,
      handlers: [...new Set(node.capabilities.handlers)].sort(),
    };
  // Duplicates count once.
  node.devices = sortedKeys(
    Object.fromEntries(
      Object.entries(node.devices).map(([kind, ids]) => [kind, [...new Set(ids)]]),
    ),
  );
  node.secrets = [...new Set(node.secrets)].sort();
  node.volumes &&= node.volumes.map(toVolumeRef);
  return node;
}

function addNode(
  { state, index }: ApplyContext,
  { nodeId, incarnation }: RegisterCommand,
): NodeEntry {
  const { session, nowMs } = state;
  const registration = { incarnation, session, registeredAt: nowMs, updatedAt: nowMs };
  const node = createNodeEntry({ id: nodeId, ...registration, revision: index }, null);
  state.nodes.set(nodeId, node);
  linkServices(state, node);
  return node;
}

/** Returns the held attempts that are still valid, and ends those the worker has lost. */
function endMissingAttempts(
  context: ApplyContext,
  node: NodeEntry,
  command: RegisterCommand,
): LocalAttempt[] {
  const { incarnation, held } = command;
  const keep: LocalAttempt[] = [];
  const keptIds = new Set<string>();
  for (const { taskId, epoch } of held) {
    const task = node.assigned.get(taskId);
    if (task === undefined || task.status.epoch !== epoch || keptIds.has(taskId)) continue;
    keep.push({ taskId, epoch });
    keptIds.add(taskId);
  }

  const isSameProcess = node.incarnation === incarnation;
  const mayBeOnItsWay = (task: TaskEntry) => isSameProcess && task.status.state === 'assigned';
  const lost = [...node.assigned.values()].filter(
    (task) => !keptIds.has(task.id) && !mayBeOnItsWay(task),
  );

  if (!isSameProcess) {
    endPreviousProcess(context, node, lost, command);
  } else {
    for (const task of lost)
      abandonAttempt(context, task, 'lost', 'the worker does not have it any more');
  }
  return keep;
}

/** Ends the `lost` attempts of the node's previous worker process, and counts a crash. */
function endPreviousProcess(
  context: ApplyContext,
  node: NodeEntry,
  lost: readonly TaskEntry[],
  { incarnation, stoppedIncarnation, outageAt, isFirstSinceOutage }: RegisterCommand,
): void {
  const { state } = context;
  const hasShutDown = node.stopping || node.incarnation === stoppedIncarnation;
  const cause = hasShutDown ? 'stopping' : findLossCause(node.incarnation, incarnation);

  const isUnclean = cause === 'restarted' || cause === 'rebooted';
  // A worker that has ended together with all managers says nothing about the health of its node.
  const hasCrashed = isUnclean && isFirstSinceOutage !== true;
  if (hasCrashed) node.crashes = addCrash(node.crashes, state.nowMs);

  const restartReason = hasCrashed ? 'the worker crashed' : 'the worker was restarted';
  const reason = cause === 'rebooted' ? 'the machine was rebooted' : restartReason;
  loseTasks(context, lost, cause, reason, outageAt);
}

function findLossCause(previous: string, next: string): LossCause {
  const workerId = parseWorkerId(next);
  if (workerId === null || workerId !== parseWorkerId(previous)) return 'replaced';
  return parseBootId(next) === parseBootId(previous) ? 'restarted' : 'rebooted';
}

/**
 * A repeated drain can bring the deadline forward, but cannot postpone it. Otherwise the deadline
 * would never arrive while a script keeps repeating the drain.
 */
export function setDraining(
  context: ApplyContext,
  { nodeId: id, draining, deadlineMs }: CommandOf<'setDraining'>,
): Outcome {
  const node = context.state.nodes.get(id);
  if (node === undefined) return { code: 'nodeNotFound', nodeId: id };

  const { nowMs, health } = context.state;
  if (node.draining !== draining || deadlineMs !== undefined) {
    // A `drainDeadline` of 0 means that there is none.
    const latestAt = node.drainDeadline || Number.POSITIVE_INFINITY;
    node.drainDeadline =
      draining && deadlineMs !== undefined ? Math.min(nowMs + deadlineMs, latestAt) : 0;
    health.update(node);
    node.draining = draining;
    if (node.state !== 'lost') node.state = draining ? 'draining' : 'ready';
    markChanged(context, node);
    if (!draining) context.placeable = true;
  }
  return { code: 'ok', revision: context.index };
}

/** Applies the drain deadlines and the changes of failure rates that are due. */
export function advanceNodes(context: ApplyContext): void {
  const { nodes, health, nowMs } = context.state;
  if (health.dueAt > nowMs) return;

  const isDrainDue = ({ drainDeadline }: NodeEntry) => drainDeadline > 0 && drainDeadline <= nowMs;
  const due = [...nodes.values()].filter(
    (node) => isDrainDue(node) || node.failureRates.some((rate) => rateDueAt(rate) <= nowMs),
  );

  // Sort the nodes, because the order of the map differs after a restart.
  for (const node of due.sort((a, b) => a.session - b.session)) {
    advanceRates(context, node);
    if (!isDrainDue(node)) continue;
    node.drainDeadline = 0;
    markChanged(context, node);
    for (const task of node.assigned.values()) requestStop(context, task, { evicted: true });
  }

  // Compute the next due time afresh. Each `update` can only bring it forward.
  health.dueAt = Number.POSITIVE_INFINITY;
  for (const node of nodes.values()) health.update(node);
}

/**
 * Marks a node as lost, unless it has registered again since the leader decided it. Its running
 * instances stay on it until they are replaced, unless `endsInstances` is set.
 */
export function loseNode(
  context: ApplyContext,
  { nodeId: id, session: expectedSession, reason, endsInstances }: CommandOf<'loseNode'>,
): Outcome {
  const node = context.state.nodes.get(id);
  if (node === undefined) return { code: 'nodeNotFound', nodeId: id };
  if (node.session !== expectedSession)
    return {
      code: 'stale',
      reason: `node ${id} registered again: session ${node.session}, not ${expectedSession}`,
    };
  if (node.state === 'lost') return { code: 'stale', reason: `node ${id} is lost already` };

  node.state = 'lost';
  loseTasks(
    context,
    [...node.assigned.values()].filter(
      (task) => endsInstances || !survivesSilence(context.state, node, task),
    ),
    node.stopping ? 'stopping' : 'silent',
    `node ${id} was lost: ${reason}`,
  );
  markChanged(context, node);
  return { code: 'ok', revision: context.index };
}

/**
 * Removes a node and frees its name. With `lostSession`, the node is removed only if it is still
 * lost under that session, and its name keeps its owner.
 */
export function removeNode(
  context: ApplyContext,
  { nodeId: id, session: lostSession }: CommandOf<'removeNode'>,
): Outcome {
  const { state } = context;
  const node = state.nodes.get(id);
  const wasReleased = lostSession === undefined && releaseName(state, id);
  if (node === undefined)
    return wasReleased
      ? { code: 'ok', revision: context.index }
      : { code: 'nodeNotFound', nodeId: id };

  if (lostSession !== undefined && (node.session !== lostSession || node.state !== 'lost'))
    return {
      code: 'stale',
      reason: `node ${id} is not lost under session ${lostSession} any more`,
    };

  for (const task of [...node.assigned.values()])
    abandonAttempt(context, task, 'lost', `node ${id} was removed`);
  removeLabels(state.labels, node);
  removeRates(context, node);

  state.nodes.delete(id);
  state.health.candidates.clear();
  state.usage.nodeBytes -= nodeBytes(node);
  markNodeRemoved(state, node);
  context.events.push({ type: 'nodeRemoved', nodeId: id });
  return { code: 'ok', revision: context.index };
}

/**
 * Whether the worker registered after the backup from which this state was restored. The state then
 * knows only the worker's predecessor, so the worker must not be refused as superseded.
 */
const isFromLostTimeline = (node: Node, workerSession: number): boolean =>
  node.state === 'lost' && workerSession > node.session;
