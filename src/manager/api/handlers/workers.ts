import { formatWorkerActor } from '../../../model/event.js';
import type { Command, HeldAttempt } from '../../../model/command.js';
import {
  epoch,
  nodeId as toNodeId,
  session as toSession,
  taskId as toTaskId,
  parseWorkerId,
} from '../../../model/ids.js';
import { type AttemptResult, NO_RESULT, NODE_SPEC } from '../../../model/model.js';
import { checkClaim, ownsNode } from '../../../cluster/commands/node-owners.js';
import { resetGatedFields } from '../../../cluster/commands/versions.js';
import { pickFields } from '../../../cluster/codec/fields.js';
import type { NodeEntry } from '../../../cluster/state/state.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { ResponseOf } from '../../../protocol/http.js';
import { stoppingError } from '../../replica/errors.js';
import type { Replica } from '../../replica/replica.js';
import { measureJson } from '../../shared/json-size.js';
import { type Caller, refuseOtherNode } from '../access/roles.js';
import type { Handlers } from '../api.js';
import { meetWorker } from './check-cluster.js';
import { credentialOf, ownershipError } from '../access/node-owners.js';
import type { HandlersOptions } from './options.js';
import { unexpected } from './outcomes.js';
import { clusterMarkOf, leadershipOf, nodeOf } from './reads.js';
import { nodeNotFound, stateFullError, superseded } from './errors.js';
import { reportPieces } from './reports.js';

type WorkerHandlers = Pick<
  Handlers,
  'registerNode' | 'reportNode' | 'leaveNode' | 'heartbeatNodes' | 'watchAssignments'
>;

/** The routes for workers. The leader answers them. */
export function workerHandlers(options: HandlersOptions): WorkerHandlers {
  const { replica, config, clock } = options;
  const versions = replica.members.versions.own;
  const allowedResult = (result: AttemptResult): AttemptResult =>
    resetGatedFields(NO_RESULT, result, versions.results, replica.state.version.number);
  return {
    registerNode: async ({ body }, { caller }) => {
      refuseOtherNode(caller, body.id);
      meetWorker(options, body.cluster);
      const held: HeldAttempt[] = body.held.map((attempt) => ({
        taskId: toTaskId(attempt.taskId),
        epoch: epoch(attempt.epoch),
      }));
      const credential = credentialOf(caller);
      const command: Command = {
        type: 'registerNode',
        nodeId: toNodeId(body.id),
        ...resetGatedFields(
          NODE_SPEC,
          pickFields(NODE_SPEC, body),
          versions.nodeSpecs,
          replica.state.version.number,
        ),
        incarnation: body.incarnation,
        held,
        ...(credential === null ? {} : { credential }),
        ...(body.session === undefined ? {} : { session: toSession(body.session) }),
      };
      // Checked here too, so that a stranger's request does not return the owner's assignments
      // below.
      const rejection =
        credential?.key === null
          ? checkClaim(replica.state, command.nodeId, credential, replica.state.nowMs)
          : null;
      if (rejection?.code === 'nodeOwned') throw ownershipError(replica, rejection);
      const holder = replica.state.nodes.get(command.nodeId);
      if (
        body.session === undefined &&
        holder !== undefined &&
        isAnother(holder, body.incarnation) &&
        leadershipOf(replica).watches.get(holder.id) !== undefined
      )
        throw new QuorateError(
          'nodeConflict',
          `another connected worker serves node ${body.id}: register under another id`,
        );
      // The worker has restarted. Assignments that its earlier process never received must not cost
      // a try.
      const back =
        holder === undefined ||
        holder.incarnation === body.incarnation ||
        body.session !== undefined
          ? []
          : leadershipOf(replica).releaseUnsent(holder.id);
      const outcome = (
        await replica.propose([...back, command], measureJson(body, 4), 'worker')
      ).at(-1);
      if (outcome?.code === 'sessionSuperseded')
        throw superseded(body.id, body.session ?? 0, replica.state.nodes.get(command.nodeId));
      if (outcome?.code === 'nodeOwned' || outcome?.code === 'credentialRevoked')
        throw ownershipError(replica, outcome);
      if (outcome?.code === 'stateFull') throw stateFullError(`node ${body.id}`, outcome);
      if (outcome?.code !== 'registered') throw unexpected(outcome);
      return {
        cluster: clusterMarkOf(replica),
        id: body.id,
        session: outcome.session,
        heartbeatMs: config.timing.workerHeartbeatMs,
        leaseMs: config.timing.leaseMs,
        managers: replica.members.managers.map(({ api }) => api),
        keep: outcome.keep.map((attempt) => ({ taskId: attempt.taskId, epoch: attempt.epoch })),
      };
    },

    reportNode: async ({ params, body }, { caller }) => {
      refuseOtherNode(caller, params.id);
      // After a pause of its event loop, the leader must confirm that it still leads.
      if (!replica.leadershipConfirmed) await replica.read();
      const leading = leadershipOf(replica);
      const node = sessionOf(replica, params.id, body.session, caller);
      leading.recordHeartbeat(node.id, node.session);
      if (body.items.length === 0) return { verdicts: [], revision: replica.state.revision };
      const outcomes = await Promise.all(
        reportPieces(body.items, config.limits.maxTaskBytes, allowedResult).map(
          ({ items, bytes }) =>
            replica.propose(
              [{ type: 'report', nodeId: node.id, session: toSession(body.session), items }],
              bytes,
              'worker',
            ),
        ),
      );
      const verdicts: ResponseOf<'reportNode'>['verdicts'] = [];
      let revision = 0;
      for (const [outcome] of outcomes) {
        if (outcome?.code === 'nodeNotFound') throw nodeNotFound(params.id);
        if (outcome?.code === 'sessionSuperseded')
          throw superseded(params.id, body.session, replica.state.nodes.get(node.id));
        if (outcome?.code !== 'reported') throw unexpected(outcome);
        for (const verdict of outcome.verdicts) verdicts.push(verdict);
        revision = outcome.revision;
      }
      return { verdicts, revision };
    },

    leaveNode: async ({ params, body }, { caller }) => {
      refuseOtherNode(caller, params.id);
      const { id: nodeId, session, draining } = sessionOf(replica, params.id, body.session, caller);
      const actor = formatWorkerActor(nodeId);
      const lost: Command = {
        type: 'loseNode',
        nodeId,
        session,
        reason: 'its worker was stopped',
        actor,
      };
      const commands: Command[] = [...leadershipOf(replica).releaseUnsent(nodeId), lost];
      if (!draining) commands.push({ type: 'removeNode', nodeId, session, actor });
      const outcome = (await replica.propose(commands, 256, 'worker')).at(-1);
      if (outcome?.code !== 'ok')
        throw superseded(params.id, body.session, replica.state.nodes.get(nodeId));
      return { revision: outcome.revision };
    },

    heartbeatNodes: async ({ body }, { caller }) => {
      for (const { nodeId } of body.heartbeats) refuseOtherNode(caller, nodeId);
      const leading = leadershipOf(replica);
      const nowMs = clock.nowMs();
      for (const { nodeId, session, blockedMs } of body.heartbeats) {
        leading.recordHeartbeat(toNodeId(nodeId), toSession(session));
        leading.busy.recordHeartbeat(toNodeId(nodeId), toSession(session), blockedMs, nowMs);
      }
      return { revision: replica.state.revision };
    },

    watchAssignments: async ({ params, query }, context) => {
      refuseOtherNode(context.caller, params.id);
      if (!replica.isLeader) throw replica.isStopping ? stoppingError() : replica.noLeader();
      if (!replica.leadershipConfirmed) await replica.read();
      const leading = leadershipOf(replica);
      if (leading.watches.size >= config.limits.maxWorkers)
        throw new QuorateError(
          'overloaded',
          `${config.limits.maxWorkers} workers are connected already`,
          1000,
        );
      const node = sessionOf(replica, params.id, query.session, context.caller);
      const watch = leading.watch(node.id, node.session);
      if (context.signal.aborted) watch.close();
      else context.signal.addEventListener('abort', () => watch.close(), { once: true });
      return watch;
    },
  };
}

/**
 * Returns the node if the session is current. Otherwise throws, so that the worker registers again.
 */
function sessionOf(
  replica: Replica,
  id: string,
  session: number,
  caller: Caller | null | undefined,
): NodeEntry {
  const node = nodeOf(replica, id);
  const credential = credentialOf(caller);
  if (credential !== null && !ownsNode(replica.state, node.id, credential))
    throw ownershipError(replica, { code: 'nodeOwned', nodeId: node.id, reason: 'otherToken' });
  if (node.session !== session || node.state === 'lost') throw superseded(id, session, node);
  return node;
}

/** Whether both incarnations have a worker key, and the keys differ. */
function isAnother(holder: NodeEntry, incarnation: string): boolean {
  const mine = parseWorkerId(incarnation);
  const theirs = parseWorkerId(holder.incarnation);
  return holder.state !== 'lost' && mine !== null && theirs !== null && mine !== theirs;
}
