/**
 * The routes that workers call. The leader handles all of them.
 *
 * 1. `registerNode` gives the worker a session, which is the number of its registration.
 * 2. `watchAssignments` streams the attempts that the worker must start and stop.
 * 3. `reportNode` stores the progress and results of attempts, and counts as a heartbeat.
 * 4. `leaveNode` ends the session when the worker stops.
 *
 * If the node was lost, or was registered again meanwhile, a call with the old session is rejected,
 * and the worker must register again.
 */

import { resetGatedFields } from '../../../../cluster/commands/cluster-version.ts';
import { ownsNode } from '../../../../cluster/commands/nodes/owners.ts';
import { getReplacementWait } from '../../../../cluster/queries/services/start-deadlines.ts';
import { readHistory } from '../../../../cluster/queries/steps/history.ts';
import type { NodeEntry, TaskEntry } from '../../../../cluster/state/state.ts';
import type {
  Command,
  LocalAttempt,
  Outcome,
  ReportDecision,
  WriteReceipt,
} from '../../../../model/command.ts';
import { formatWorkerActor } from '../../../../model/event.ts';
import {
  epoch,
  nodeId as toNodeId,
  session as toSession,
  taskId as toTaskId,
} from '../../../../model/ids.ts';
import { NODE_SPEC } from '../../../../model/node.ts';
import { USAGE_INTERVAL_MS } from '../../../../model/nodes/usage.ts';
import { type AttemptResult, MAX_JSON_DEPTH, NO_RESULT } from '../../../../model/task.ts';
import { hasRule, OLDEST_PEER_VERSION } from '../../../../model/versions.ts';
import { toVolumeRef } from '../../../../model/volume.ts';
import { isWorkerTooOld } from '../../../../model/worker-features.ts';
import { QuorateError } from '../../../../protocol/errors.ts';
import type { ReportsBody, ReportsResponse } from '../../../../protocol/schemas/workers.ts';
import type { Leadership } from '../../../leadership/leadership.ts';
import { stoppingError } from '../../../replica/errors.ts';
import type { Replica } from '../../../replica/replica.ts';
import { superseded, tooManyCalls } from '../../../shared/errors.ts';
import { measureJson } from '../../../shared/json-size.ts';
import { weighPackReads } from '../../../shared/pack-reads.ts';
import { type Caller, requireOwnNode } from '../../../shared/roles.ts';
import { dropGatedZstd } from '../../../tasks/compression.ts';
import { TaskIds } from '../../../tasks/ids.ts';
import {
  ownershipError,
  refuseAgentNode,
  toClaim,
  toWorkerCredential,
} from '../../access/node-owners.ts';
import { implement } from '../../api.ts';
import type { HandlersOptions } from '../options.ts';
import { COMMAND_BYTES, requireSuccess, unexpected } from '../propose.ts';
import { requireLeadership, requireNode } from '../read-consistency.ts';
import {
  type PreparedItem,
  prepareItems,
  type RefusedWrite,
  usesHistory,
} from '../steps/writes.ts';
import { ArchivePages } from './archives.ts';
import { checkWorkerCluster } from './check-cluster.ts';
import {
  describeOutage,
  recordNodeFacts,
  requireClaimable,
  requireOnlyMachine,
  resumeWithoutWrite,
  takeOverNode,
  toNodeSpec,
  toRegisterResponse,
} from './registration.ts';
import { splitReport } from './reports.ts';

/**
 * The usage interval grows by this much per node, so the leader gets about 200 reports a second at
 * most.
 */
const USAGE_MS_PER_NODE = 5;
const HISTORY_PAGE_BYTES = 1 << 20;

/** The code is `invalidRequest`, because an old worker would keep trying after an unknown code. */
const workerTooOldError = (ownRelease: string): QuorateError =>
  new QuorateError(
    'invalidRequest',
    `this worker is older than Quorate ${OLDEST_PEER_VERSION.release}, and managers of ${ownRelease} do not support it. Upgrade Quorate on this machine, or in the image of this application. See docs/operations/upgrade.md#skip-releases`,
  );

export function workerHandlers(options: HandlersOptions) {
  const { replica, config, clock, random } = options;
  const { maxTaskBytes } = config.limits;
  const archivePages = new ArchivePages(replica);
  const submitDeps = { replica, ids: new TaskIds(clock, random), maxTaskBytes };
  const versions = replica.members.versions.own;

  /** Resets the fields that managers of the previous release could not read during an upgrade. */
  const allowedResult = (reported: AttemptResult): AttemptResult => {
    const { state } = replica;
    let result = dropGatedZstd(state, reported);
    if (result.dateRuns !== undefined && !hasRule(state, 'resultDates')) {
      const { dateRuns: _, ...withoutDates } = result;
      result = withoutDates;
    }
    return resetGatedFields(NO_RESULT, result, versions.results, state.version.number);
  };

  return implement({
    registerNode: async ({ body }, { caller }) => {
      requireOwnNode(caller, body.id);
      checkWorkerCluster(options, body.cluster);
      if (isWorkerTooOld(body.capabilities?.features)) throw workerTooOldError(options.version);

      // The attempts that the worker still has. An epoch identifies one run of a task.
      const held: LocalAttempt[] = body.held.map((attempt) => ({
        taskId: toTaskId(attempt.taskId),
        epoch: epoch(attempt.epoch),
      }));

      // Volumes are checked against `originId`, which a restore of the cluster sets. A manager that
      // has only just been elected may not have applied that restore yet. The same goes for the
      // keys with which the proof of an instance is checked. And only a manager that has begun to
      // lead knows whether the predecessor of a new worker has ended in an outage of all managers.
      const isNewProcess = body.session === undefined;
      const needsLatestState = Boolean(body.volumes?.length || body.instance || isNewProcess);
      if (needsLatestState && replica.leadership === null) await replica.read('worker');
      const spec = toNodeSpec(replica.state, body, replica.state.originId ?? config.clusterId);

      refuseAgentNode(replica.state, body, caller);
      const credential = toClaim(replica.state, body, caller);
      const command: Command = {
        type: 'registerNode',
        nodeId: toNodeId(body.id),
        ...resetGatedFields(NODE_SPEC, spec, versions.nodeSpecs, replica.state.version.number),
        incarnation: body.incarnation,
        ...(body.stoppedIncarnation && { stoppedIncarnation: body.stoppedIncarnation }),
        held,
        ...describeOutage(replica, body.id),
        ...(credential === null ? {} : { credential }),
        ...(body.session === undefined ? {} : { session: toSession(body.session) }),
      };

      requireClaimable(replica, command);
      if (isNewProcess) requireOnlyMachine(options, body);
      const releases = isNewProcess ? takeOverNode(options, command) : [];

      let reply = isNewProcess ? undefined : await resumeWithoutWrite(replica, command);
      if (reply === undefined) {
        const bytes = measureJson(command, MAX_JSON_DEPTH);
        reply = (await replica.propose([...releases, command], bytes, 'worker')).at(-1);
      }
      const outcome = requireSuccess(reply, { replica, command, caller });
      if (outcome.code !== 'registered') throw unexpected(outcome);

      recordNodeFacts(replica, body);
      return toRegisterResponse(options, body.id, outcome);
    },

    getRegistration: async ({ params }, { caller }) => {
      requireOwnNode(caller, params.id);
      await replica.read('worker');
      const node = requireNodeOfToken(replica, params.id, caller);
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

      // A report without items changes only the leader's memory, and writes nothing to the log.
      const isHeartbeat = body.items.length === 0;
      if (isHeartbeat) {
        const { revision, nodes } = replica.state;
        if (body.usage === undefined) return { verdicts: [], revision };

        leadership.usage.set(node.id, body.usage);
        leadership.taskUsage.record(node, body.taskUsage, Math.round(clock.wallMs()));
        leadership.stalls.recordUsage(node, body.taskUsage ?? [], leadership.time.nowMs());
        return {
          verdicts: [],
          usageIntervalMs: Math.max(USAGE_INTERVAL_MS, nodes.size * USAGE_MS_PER_NODE),
          // Tell the worker which of its container images are no longer needed.
          ...(await leadership.images.judge(body.images ?? [])),
          revision,
        };
      }

      recordActivity(leadership, node, body);

      const volumes = body.volumes && { volumes: body.volumes.map(toVolumeRef) };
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
          const command: Command = { type: 'report', nodeId: node.id, session, items, ...volumes };
          const [outcome] = await replica.propose([command], bytes, 'worker');
          return requireSuccess(outcome, { replica, command, caller });
        }),
      );

      return toReportResponse(replica, outcomes, refused);
    },

    readArchive: async ({ params, query }, { caller }) => {
      requireOwnNode(caller, params.id);
      if (replica.leadership === null) await replica.read('worker');
      return archivePages.read(requireAttempt(replica, params.id, query, caller), query.page);
    },

    readHistory: async ({ params, query }, { caller }) => {
      requireOwnNode(caller, params.id);
      if (replica.leadership === null) await replica.read('worker');
      const task = requireAttempt(replica, params.id, query, caller);
      const reader = { state: replica.state, lookup: replica.finished };
      return readHistory(reader, task, query, HISTORY_PAGE_BYTES);
    },

    // An exclusive attempt may run only for as long as its worker keeps renewing its lease.
    renewLeases: async ({ params, body }, { caller }) => {
      requireOwnNode(caller, params.id);
      // Only a linearizable read proves that no lease was revoked before this request was sent.
      await replica.read('control');
      const leadership = requireLeadership(replica);
      const node = requireNodeOfToken(replica, params.id, caller);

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
      const leadership = requireLeadership(replica);
      const commands: Command[] = [...leadership.releaseUnsent(nodeId), lost];
      // A drained node is kept, so that it is still drained when its worker returns. A node is also
      // kept while a clone of its machine waits, or the clone would get the node during a restart.
      const isKept = draining || leadership.waitingMachines.has(nodeId, clock.nowMs());
      if (!isKept) commands.push({ type: 'removeNode', nodeId, session, actor });

      const outcome = (await replica.propose(commands, COMMAND_BYTES, 'worker')).at(-1);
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
        throw tooManyCalls(`${config.limits.maxWorkers} workers are connected already`);

      const node = requireSession(replica, params.id, query.session, context.caller);
      const watch = leadership.watch(node.id, node.session);
      // A caller without a worker's credential is an admin, who may serve any node.
      watch.isOfAdmin = toWorkerCredential(context.caller) === null;
      if (context.signal.aborted) watch.close();
      else context.signal.addEventListener('abort', () => watch.close(), { once: true });
      return watch;
    },
  });
}

/** Tells the leader which attempts are making progress, and how long handlers take on the node. */
function recordActivity(
  leadership: Leadership,
  node: NodeEntry,
  { items, runTimes }: ReportsBody,
): void {
  for (const item of items) {
    const showsProgress = item.state === 'running' && (item.progress ?? item.write) != null;
    if (showsProgress) leadership.stalls.recordProgress(node, item, leadership.time.nowMs());
  }
  if (runTimes !== undefined)
    leadership.placement.scheduler.prefetcher.record(node, runTimes, leadership.time.nowMs());
}

/**
 * Joins the outcomes of a report's commands. The `refused` items were in no command, so their
 * verdicts are put back at the positions that those items had in the report.
 */
function toReportResponse(
  replica: Replica,
  outcomes: readonly Outcome[],
  refused: readonly RefusedWrite[],
): ReportsResponse {
  const verdicts: ReportsResponse['verdicts'] = [];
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
}

/** Returns the node. Throws if the session is stale, so that the worker registers again. */
function requireSession(
  replica: Replica,
  id: string,
  session: number,
  caller: Caller | null,
): NodeEntry {
  const node = requireNodeOfToken(replica, id, caller);
  if (node.session !== session || node.state === 'lost') throw superseded(id, session, node);
  return node;
}

/** The task of an attempt that the caller's node is running. */
export function requireAttempt(
  replica: Replica,
  nodeId: string,
  query: { readonly task: string; readonly epoch: number },
  caller: Caller | null,
): TaskEntry {
  const node = requireNodeOfToken(replica, nodeId, caller);
  const task = node.assigned.get(toTaskId(query.task));
  if (task?.status.epoch !== query.epoch)
    throw new QuorateError(
      'taskNotFound',
      `node ${node.id} does not run task ${query.task} under epoch ${query.epoch}: the attempt is over`,
    );
  return task;
}

/** Returns the node. Throws if the caller is a worker, and another token owns the node. */
export function requireNodeOfToken(replica: Replica, id: string, caller: Caller | null): NodeEntry {
  const node = requireNode(replica, id);
  const credential = toWorkerCredential(caller);
  if (credential !== null && !ownsNode(replica.state, node.id, credential))
    throw ownershipError(replica, { code: 'nodeOwned', nodeId: node.id, reason: 'otherToken' });
  return node;
}
