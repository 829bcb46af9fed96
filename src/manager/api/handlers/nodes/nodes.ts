/** The routes with which users inspect, drain and remove nodes. */

import { nodeWithDates } from '../../../../cluster/queries/dates.ts';
import { listBoundServices } from '../../../../cluster/queries/services/bound-services.ts';
import { hasDataOnNode, observeAll } from '../../../../cluster/queries/services/services.ts';
import { nodeView } from '../../../../cluster/queries/views.ts';
import { failedShare } from '../../../../cluster/state/nodes/failure-rates.ts';
import type { ClusterState, NodeEntry } from '../../../../cluster/state/state.ts';
import { EVERYTHING } from '../../../../model/access/scope.ts';
import type { Command, CommandOf } from '../../../../model/command.ts';
import { toWallTime } from '../../../../model/dates.ts';
import { type NodeId, nodeId as toNodeId } from '../../../../model/ids.ts';
import { isCrashLooping, type NodeCrashes } from '../../../../model/nodes/crashes.ts';
import type { Duration } from '../../../../model/text/durations.ts';
import { must } from '../../../../model/util/invariant.ts';
import type { NodeView } from '../../../../protocol/schemas/nodes.ts';
import { listReservedCapacity } from '../../../../scheduler/capacity/reserved-capacity.ts';
import { findObstacle } from '../../../../scheduler/services/obstacles.ts';
import type { Replica } from '../../../replica/replica.ts';
import { takePage } from '../../../shared/page-size.ts';
import { type Caller, getActor } from '../../../shared/roles.ts';
import { requireDuration } from '../../../tasks/options.ts';
import { implement } from '../../api.ts';
import { formatCursor, parseCursor } from '../cursors.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, requireSuccess, withCaller } from '../propose.ts';
import {
  DEFAULT_PAGE_SIZE,
  requireLeadership,
  requireNode,
  untilConsistent,
} from '../read-consistency.ts';
import { formatNodePosition, selectNodes } from './list.ts';

const MAX_LISTED_RUN_TIMES = 100;

export function nodeHandlers({ replica, clock }: HandlersOptions) {
  const countFailures = ({ id }: NodeEntry): number | undefined =>
    replica.leadership?.nodeFailures.count(id, replica.leadership.time.nowMs());

  const isAlive = (id: NodeId) => (replica.state.nodes.get(id)?.state ?? 'lost') !== 'lost';
  const compareRunTimes = ({ id }: NodeEntry) =>
    replica.recorder.nodeTimes.compare(id, replica.clusterMs(), isAlive);
  const listSlowHandlers = (node: NodeEntry): string[] =>
    compareRunTimes(node)
      .filter(({ isSlow }) => isSlow)
      .map(({ handler }) => handler);

  /** Only the leader knows which workers are busy, and what has failed. */
  const toView = (node: NodeEntry): NodeView => {
    const { leadership } = replica;
    const token = replica.state.access.nodeOwners.get(node.id)?.token;
    const recentFailures = countFailures(node);
    const usage = leadership?.usage.get(node.id);
    const slowHandlers = listSlowHandlers(node);
    return {
      ...nodeWithDates(nodeView(node), replica.state.clockSegments),
      ...(node.queues && { queues: node.queues }),
      ...(recentFailures !== undefined && { recentFailures }),
      ...(usage && { usage }),
      ...(slowHandlers.length > 0 && { slowHandlers }),
      ...(node.crashes && { crashes: describeCrashes(replica, node.crashes) }),
      failureRates: listFailureRates(replica, node),
      joinToken: token === undefined ? null : { id: token.id, name: token.name },
      busyMs:
        leadership === null ? null : leadership.busy.busyMs(node.id, node.session, clock.nowMs()),
    };
  };

  /** The commands share a batch, so no task is assigned between them. */
  const setDraining = async (
    commands: readonly CommandOf<'setDraining'>[],
    caller: Caller | null,
  ): Promise<NodeView> => {
    const withCallers = commands.map((command) => withCaller(command, caller));
    const outcomes = await replica.propose(withCallers, commands.length * COMMAND_BYTES);
    const command = must(commands.at(-1), 'there is a command');
    requireSuccess(outcomes.at(-1), { replica, command, caller });
    return toView(requireNode(replica, command.nodeId));
  };

  return implement({
    listNodes: async ({ query }) => {
      await untilConsistent(replica, query.consistency);

      const { state } = replica;
      const limit = query.limit ?? DEFAULT_PAGE_SIZE;
      const { rows, total } = selectNodes(
        state.nodes.values(),
        { ...query, after: parseCursor(replica, query.cursor) },
        (node) => countFailures(node) ?? 0,
        replica.clusterMs(),
        (node) => listSlowHandlers(node).length > 0,
      );

      const nodes = takePage(rows, limit, ({ node }) => toView(node));
      const last = rows.length > nodes.length ? rows[nodes.length - 1] : undefined;
      return {
        nodes,
        total,
        cursor: formatCursor(replica, last === undefined ? null : formatNodePosition(last)),
        revision: state.revision,
      };
    },

    getNode: async ({ params, query }) => {
      await untilConsistent(replica, query.consistency);
      const node = requireNode(replica, params.id);
      const lastFailures = replica.leadership?.nodeFailures.last(node.id).map((failure) => ({
        ...failure,
        at: toWallTime(replica.state.clockSegments, failure.at),
      }));
      const quarantine = findQuarantine(replica, node);
      const boundServices = node.state === 'ready' ? [] : describeBoundServices(replica, node);
      const blockedServices = node.state === 'draining' ? listBlockedServices(replica, node) : [];
      return {
        ...toView(node),
        ...(lastFailures && { lastFailures }),
        ...(quarantine && { quarantine }),
        ...(boundServices.length > 0 && { boundServices }),
        ...(blockedServices.length > 0 && { blockedServices }),
        runTimes: compareRunTimes(node).slice(0, MAX_LISTED_RUN_TIMES),
      };
    },

    drainNode: ({ params, query: { deadline, postpone } }, { caller }) => {
      const drain = toDrain(params.id, deadline);
      // An undrain drops the earlier deadline.
      return setDraining(postpone === true ? [toUndrain(params.id), drain] : [drain], caller);
    },
    undrainNode: ({ params }, { caller }) => setDraining([toUndrain(params.id)], caller),

    removeNode: async ({ params }, { caller }) => {
      const nodeId = toNodeId(params.id);
      const command: Command = { type: 'removeNode', nodeId, actor: getActor(caller) };
      // First release the attempts that the worker never received, so that they do not count as
      // lost.
      const releases = requireLeadership(replica).releaseUnsent(nodeId);
      const outcome = (await replica.propose([...releases, command], COMMAND_BYTES)).at(-1);
      return { revision: requireSuccess(outcome, { replica, command, caller }).revision };
    },
  });
}

const toUndrain = (id: string): CommandOf<'setDraining'> => ({
  type: 'setDraining',
  nodeId: toNodeId(id),
  draining: false,
});

const toDrain = (id: string, deadline: Duration | undefined): CommandOf<'setDraining'> => ({
  type: 'setDraining',
  nodeId: toNodeId(id),
  draining: true,
  ...(deadline !== undefined && { deadlineMs: requireDuration('deadline', deadline) }),
});

const listRunning = (state: ClusterState, serviceId: string, node: NodeEntry) =>
  observeAll(state, serviceId).filter(
    ({ state: phase, nodeId }) =>
      nodeId === node.id && ['starting', 'healthy', 'unhealthy'].includes(phase),
  );

const describeBoundServices = ({ state }: Replica, node: NodeEntry) =>
  listBoundServices(state, new Set([node.id])).map(({ service: { id }, data }) => ({
    id,
    data,
    isRunning: listRunning(state, id, node).length > 0,
  }));

/** A global service's instance is stopped without a replacement, so it holds no drain up. */
function listBlockedServices(replica: Replica, node: NodeEntry) {
  const { state } = replica;
  return [...state.services.byId.values()]
    .filter(
      (service) =>
        service.replicas !== null &&
        listRunning(state, service.id, node).some((each) => !hasDataOnNode(service, each)),
    )
    .flatMap((service) => {
      const reason = findObstacle(state, service, replica.clusterMs(), EVERYTHING);
      return reason === null ? [] : { id: service.id, reason };
    });
}

const describeCrashes = (replica: Replica, crashes: NodeCrashes) => ({
  count: crashes.count,
  lastAt: toWallTime(replica.state.clockSegments, Math.max(...crashes.latest)),
  isLooping: isCrashLooping(crashes, replica.clusterMs()),
});

function listFailureRates(
  { state, leadership }: Replica,
  node: NodeEntry,
): NonNullable<NodeView['failureRates']> {
  return node.failureRates
    .filter(({ isOutlier }) => isOutlier)
    .map((rate) => ({
      work: rate.work,
      share: failedShare(rate),
      peerShare: rate.peerSuccesses > 0 ? rate.peerShare : null,
      lastFailedAt: toWallTime(state.clockSegments, rate.lastFailedAt),
      lastError: leadership?.nodeFailures.lastError(rate) ?? null,
    }));
}

/**
 * A quarantined task must run alone on a node. Finds such a task that keeps slots of this node
 * idle. Only the leader knows that a node is still being emptied for the task.
 */
function findQuarantine({ state, leadership }: Replica, node: NodeEntry): NodeView['quarantine'] {
  const nowMs = leadership?.time.nowMs() ?? state.nowMs;
  const idleSlots = node.capacity.slots - node.used.slots;
  if (idleSlots <= 0) return undefined;

  const reservations = leadership?.placement.scheduler.reservations ?? null;
  for (const reserved of listReservedCapacity(node, reservations, nowMs)) {
    if (reserved.reason !== 'runsAlone' && reserved.reason !== 'quarantine') continue;

    const taskId = reserved.holder.id;
    const endsAt = state.tasks.get(taskId)?.status.quarantinedUntil ?? 0;
    if (endsAt <= nowMs) continue;
    const until = toWallTime(state.clockSegments, endsAt);
    return { taskId, running: reserved.reason === 'runsAlone', until, idleSlots };
  }
  return undefined;
}
