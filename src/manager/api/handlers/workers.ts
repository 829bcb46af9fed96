import { pickFields } from '../../../cluster/codec/fields.js';
import { checkClaim, ownsNode } from '../../../cluster/commands/node-owners.js';
import { resumeSession } from '../../../cluster/commands/nodes.js';
import { resetGatedFields } from '../../../cluster/commands/versions.js';
import { readHistory } from '../../../cluster/queries/history.js';
import { getReplacementWait } from '../../../cluster/queries/start-deadlines.js';
import type { NodeEntry, TaskEntry } from '../../../cluster/state/state.js';
import type {
  Command,
  LocalAttempt,
  Outcome,
  ReportDecision,
  WriteReceipt,
} from '../../../model/command.js';
import { formatWorkerActor } from '../../../model/event.js';
import {
  epoch,
  parseWorkerId,
  nodeId as toNodeId,
  session as toSession,
  taskId as toTaskId,
} from '../../../model/ids.js';
import { type AttemptResult, MAX_JSON_DEPTH, NO_RESULT, NODE_SPEC } from '../../../model/model.js';
import { USAGE_INTERVAL_MS } from '../../../model/node-usage.js';
import { FOREIGN_ID, toVolumeRef } from '../../../model/volume.js';
import { QuorateError } from '../../../protocol/errors.js';
import type { ResponseOf } from '../../../protocol/http.js';
import { signTimeline } from '../../keys/timeline-proof.js';
import { stoppingError } from '../../replica/errors.js';
import type { Replica } from '../../replica/replica.js';
import { measureJson, requireSize } from '../../shared/json-size.js';
import { weighPackReads } from '../../shared/pack-reads.js';
import { getTrustedCas } from '../access/client-certificate.js';
import {
  ownershipError,
  refuseAgentNode,
  toClaim,
  toWorkerCredential,
} from '../access/node-owners.js';
import { type Caller, requireOwnNode } from '../access/roles.js';
import { implement } from '../api.js';
import { checkWorkerCluster } from './check-cluster.js';
import { superseded } from './errors.js';
import type { HandlersOptions } from './options.js';
import { requireSuccess, unexpected } from './outcomes.js';
import { getClusterRef, requireLeadership, requireNode } from './reads.js';
import { splitReport } from './reports.js';
import { TaskIds } from './task-ids.js';
import { type PreparedItem, prepareItems, usesHistory } from './workflows/history.js';

/**
 * The usage interval grows by this much per node, so the leader gets about 200 reports a second at
 * most.
 */
const USAGE_MS_PER_NODE = 5;
const HISTORY_PAGE_BYTES = 1 << 20;

/** The limit for what a worker declares about its node. */
const MAX_NODE_BYTES = 4 << 20;

/** The routes for workers. The leader handles them. */
export function workerHandlers(options: HandlersOptions) {
  const { replica, config, clock, random } = options;
  const { maxTaskBytes } = config.limits;
  const submitDeps = { replica, ids: new TaskIds(clock, random), maxTaskBytes };
  const versions = replica.members.versions.own;

  const allowedResult = (reported: AttemptResult): AttemptResult =>
    resetGatedFields(NO_RESULT, reported, versions.results, replica.state.version.number);

  return implement({
    registerNode: async ({ body }, { caller }) => {
      requireOwnNode(caller, body.id);
      checkWorkerCluster(options, body.cluster);

      const held: LocalAttempt[] = body.held.map((attempt) => ({
        taskId: toTaskId(attempt.taskId),
        epoch: epoch(attempt.epoch),
      }));

      // A manager that has only just been elected may not have applied the restore yet.
      if (body.volumes?.length && replica.leadership === null) await replica.read('worker');
      const originId = replica.state.originId ?? config.clusterId;
      const spec = pickFields(NODE_SPEC, body);
      spec.volumes =
        body.volumes?.map((each) =>
          (each.cluster ?? originId) === originId
            ? toVolumeRef(each)
            : { name: each.name, id: FOREIGN_ID },
        ) ?? null;
      requireSize(
        spec,
        MAX_NODE_BYTES,
        `node ${body.id}`,
        'declare fewer handlers, devices or mounts',
      );

      refuseAgentNode(replica.state, body, caller);
      const credential = toClaim(replica.state, body, caller);
      const outageAt = replica.leadership?.time.outageAt ?? null;
      const command: Command = {
        type: 'registerNode',
        nodeId: toNodeId(body.id),
        ...resetGatedFields(NODE_SPEC, spec, versions.nodeSpecs, replica.state.version.number),
        incarnation: body.incarnation,
        held,
        ...(outageAt !== null && { outageAt }),
        ...(credential === null ? {} : { credential }),
        ...(body.session === undefined ? {} : { session: toSession(body.session) }),
      };

      // `apply` checks this too, but another token must not release the owner's assignments below.
      const rejection =
        credential?.key === null
          ? checkClaim(replica.state, command.nodeId, credential, replica.state.nowMs)
          : null;
      if (rejection?.code === 'nodeOwned') throw ownershipError(replica, rejection);

      const holder = replica.state.nodes.get(command.nodeId);
      if (
        body.session === undefined &&
        holder !== undefined &&
        isOtherWorker(holder, body.incarnation) &&
        requireLeadership(replica).watches.get(holder.id) !== undefined
      )
        throw new QuorateError(
          'nodeConflict',
          `another connected worker serves node ${body.id}: register under another id`,
        );

      // After a worker restart, assignments that it never received must not cost an attempt.
      const releases =
        holder === undefined ||
        holder.incarnation === body.incarnation ||
        body.session !== undefined
          ? []
          : requireLeadership(replica).releaseUnsent(holder.id);
      const reply =
        (body.session === undefined ? null : await resume(replica, command)) ??
        (
          await replica.propose(
            [...releases, command],
            measureJson(command, MAX_JSON_DEPTH),
            'worker',
          )
        ).at(-1);
      const outcome = requireSuccess(reply, { replica, command, caller });
      if (outcome.code !== 'registered') throw unexpected(outcome);

      replica.leadership?.bindAddresses.set(command.nodeId, body.bindAddress);
      const {
        volumeLeftovers,
        silentEngine,
        imageWithoutSpace,
        limitsContainerMemory = true,
      } = body;
      replica.leadership?.nodeProblems.set(command.nodeId, {
        limitsContainerMemory,
        ...(volumeLeftovers && { volumeLeftovers }),
        ...(silentEngine && { silentEngine }),
        ...(imageWithoutSpace && { imageWithoutSpace }),
      });
      if (body.usage) replica.leadership?.usage.set(command.nodeId, body.usage);

      return {
        ...(replica.state.originId !== null && { originId: replica.state.originId }),
        cluster: signTimeline(
          getClusterRef(replica),
          options.ring == null ? [] : getTrustedCas(replica, options.ring),
        ),
        id: body.id,
        session: outcome.session,
        heartbeatMs: config.timing.workerHeartbeatMs,
        leaseMs: config.timing.leaseMs,
        managers: replica.members.managers.map(({ api }) => api),
        keep: outcome.keep.map((attempt) => ({ taskId: attempt.taskId, epoch: attempt.epoch })),
      };
    },

    getRegistration: async ({ params }, { caller }) => {
      requireOwnNode(caller, params.id);
      await replica.read('worker');
      const node = requireOwnedNode(replica, params.id, caller);
      const { id, session, incarnation, stopping } = node;
      const wait = stopping && { replacementWaitMs: getReplacementWait(replica.state, node) };
      return { id, session, incarnation, ...wait };
    },

    reportNode: async ({ params, body }, { caller }) => {
      requireOwnNode(caller, params.id);
      // After a pause of its event loop, the leader must confirm that it still leads.
      if (!replica.leadershipConfirmed) await replica.read('worker');
      const leadership = requireLeadership(replica);
      const node = requireSession(replica, params.id, body.session, caller);
      leadership.recordHeartbeat(node.id, node.session);

      if (body.items.length === 0) {
        const { revision, nodes } = replica.state;
        if (body.usage === undefined) return { verdicts: [], revision };
        leadership.usage.set(node.id, body.usage);
        leadership.taskUsage.record(node, body.taskUsage, Math.round(clock.wallMs()));
        leadership.stalls.recordUsage(node, body.taskUsage ?? [], leadership.time.nowMs());
        return {
          verdicts: [],
          usageIntervalMs: Math.max(USAGE_INTERVAL_MS, nodes.size * USAGE_MS_PER_NODE),
          ...(await leadership.images.judge(body.images ?? [])),
          revision,
        };
      }

      for (const item of body.items) {
        const showsProgress = item.state === 'running' && (item.progress ?? item.write) != null;
        if (showsProgress) leadership.stalls.recordProgress(node, item, leadership.time.nowMs());
      }
      if (body.runTimes !== undefined)
        leadership.placement.scheduler.prefetcher.record(
          node,
          body.runTimes,
          leadership.time.nowMs(),
        );

      const written = body.volumes && { volumes: body.volumes.map(toVolumeRef) };
      const { prepared, refused } = body.items.some(usesHistory)
        ? await prepareItems(submitDeps, node, body.items)
        : { prepared: body.items as PreparedItem[], refused: [] };
      const batches = splitReport(
        prepared,
        maxTaskBytes,
        allowedResult,
        weighPackReads(replica.state),
      );

      const outcomes = await Promise.all(
        batches.map(async ({ items, bytes }) => {
          const session = toSession(body.session);
          const command: Command = { type: 'report', nodeId: node.id, session, items, ...written };
          const [outcome] = await replica.propose([command], bytes, 'worker');
          return requireSuccess(outcome, { replica, command, caller });
        }),
      );

      const verdicts: ResponseOf<'reportNode'>['verdicts'] = [];
      const decisions: ReportDecision[] = [];
      const writes: WriteReceipt[] = [];
      let { revision } = replica.state;
      for (const outcome of outcomes) {
        if (outcome.code !== 'reported') throw unexpected(outcome);
        for (const verdict of outcome.verdicts) verdicts.push(verdict);
        if (outcome.decisions !== undefined) decisions.push(...outcome.decisions);
        if (outcome.writes !== undefined) writes.push(...outcome.writes);
        revision = outcome.revision;
      }
      for (const { position, verdict, ...receipt } of refused) {
        verdicts.splice(position, 0, verdict);
        writes.push(receipt);
      }

      const response =
        decisions.length === 0 ? { verdicts, revision } : { verdicts, decisions, revision };
      return writes.length === 0 ? response : { ...response, writes };
    },

    readHistory: async ({ params, query }, { caller }) => {
      requireOwnNode(caller, params.id);
      if (replica.leadership === null) await replica.read('worker');
      const task = requireAttempt(replica, params.id, query, caller);
      const reader = { state: replica.state, lookup: replica.finished };
      return readHistory(reader, task, query, HISTORY_PAGE_BYTES);
    },

    renewLeases: async ({ params, body }, { caller }) => {
      requireOwnNode(caller, params.id);
      // Only a linearizable read proves that no lease was revoked before this request was sent.
      await replica.read('control');
      const leadership = requireLeadership(replica);
      const node = requireOwnedNode(replica, params.id, caller);

      const renewable = body.attempts.filter((attempt) => {
        const task = node.assigned.get(toTaskId(attempt.taskId));
        return task?.status.epoch === attempt.epoch && leadership.mayGrantLease(task);
      });
      return { renewed: renewable.map((attempt) => attempt.epoch) };
    },

    leaveNode: async ({ params, body }, { caller }) => {
      requireOwnNode(caller, params.id);
      const {
        id: nodeId,
        session,
        draining,
      } = requireSession(replica, params.id, body.session, caller);

      const actor = formatWorkerActor(nodeId);
      const lost: Command = {
        type: 'loseNode',
        nodeId,
        session,
        reason: 'its worker was stopped',
        endsInstances: true,
        actor,
      };
      const commands: Command[] = [...requireLeadership(replica).releaseUnsent(nodeId), lost];
      if (!draining) commands.push({ type: 'removeNode', nodeId, session, actor });

      const outcome = (await replica.propose(commands, 256, 'worker')).at(-1);
      if (outcome?.code !== 'ok')
        throw superseded(params.id, body.session, replica.state.nodes.get(nodeId));
      return { revision: outcome.revision };
    },

    watchAssignments: async ({ params, query }, context) => {
      requireOwnNode(context.caller, params.id);
      if (!replica.isLeader) throw replica.isStopping ? stoppingError() : replica.noLeader();
      if (!replica.leadershipConfirmed) await replica.read('control');
      const leadership = requireLeadership(replica);
      if (leadership.watches.size >= config.limits.maxWorkers)
        throw new QuorateError(
          'overloaded',
          `${config.limits.maxWorkers} workers are connected already`,
          1000,
        );

      const node = requireSession(replica, params.id, query.session, context.caller);
      const watch = leadership.watch(node.id, node.session);
      watch.isOfAdmin = toWorkerCredential(context.caller) === null;
      if (context.signal.aborted) watch.close();
      else context.signal.addEventListener('abort', () => watch.close(), { once: true });
      return watch;
    },
  });
}

/** Continues the worker's session without a write. Null if the registration changes something. */
async function resume(
  replica: Replica,
  command: Extract<Command, { type: 'registerNode' }>,
): Promise<Outcome | null> {
  if (resumeSession(replica.state, command) === null) return null;

  // A deposed leader must not tell the worker which attempts to stop.
  await replica.read('control');
  const leadership = requireLeadership(replica);
  const outcome = resumeSession(replica.state, command);
  if (outcome === null || !leadership.liveness.has(command.nodeId)) return null;

  leadership.recordHeartbeat(command.nodeId, outcome.session);
  return outcome;
}

/** Returns the node. Throws if the session is stale, so that the worker registers again. */
function requireSession(
  replica: Replica,
  id: string,
  session: number,
  caller: Caller | null | undefined,
): NodeEntry {
  const node = requireOwnedNode(replica, id, caller);
  if (node.session !== session || node.state === 'lost') throw superseded(id, session, node);
  return node;
}

/** The task of an attempt that the caller's node is running. */
export function requireAttempt(
  replica: Replica,
  nodeId: string,
  query: { readonly task: string; readonly epoch: number },
  caller: Caller | null | undefined,
): TaskEntry {
  const node = requireOwnedNode(replica, nodeId, caller);
  const task = node.assigned.get(toTaskId(query.task));
  if (task?.status.epoch !== query.epoch)
    throw new QuorateError(
      'taskNotFound',
      `node ${node.id} does not run task ${query.task} under epoch ${query.epoch}: the attempt is over`,
    );
  return task;
}

export function requireOwnedNode(
  replica: Replica,
  id: string,
  caller: Caller | null | undefined,
): NodeEntry {
  const node = requireNode(replica, id);
  const credential = toWorkerCredential(caller);
  if (credential !== null && !ownsNode(replica.state, node.id, credential))
    throw ownershipError(replica, { code: 'nodeOwned', nodeId: node.id, reason: 'otherToken' });
  return node;
}

/** Whether both incarnations have a worker key, and the keys differ. */
function isOtherWorker(holder: NodeEntry, incarnation: string): boolean {
  const mine = parseWorkerId(incarnation);
  const theirs = parseWorkerId(holder.incarnation);
  return holder.state !== 'lost' && mine !== null && theirs !== null && mine !== theirs;
}
