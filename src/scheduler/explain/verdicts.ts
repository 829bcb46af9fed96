/*
 * A *verdict* lists all the reasons why one node cannot run a pending task now. The summary and the
 * advice look for patterns in the verdicts. For example, `verdicts.every(has('handlerMissing'))`
 * means that no worker has the task's handler.
 */

import { excludesNode, isPaced, keepsLastAttempt } from '../../cluster/queries/nodes/avoidance.ts';
import {
  findRolloutExclusion,
  type RolloutExclusion,
} from '../../cluster/queries/services/probation.ts';
import { findNeededRelease, needsNewerWorker } from '../../cluster/queries/steps/needed-release.ts';
import type { Requirements } from '../../cluster/state/entries.ts';
import { listMissingFiles } from '../../cluster/state/nodes/placement.ts';
import type { ClusterState, NodeEntry, TaskEntry } from '../../cluster/state/state.ts';
import { listReservedAgainst } from '../capacity/reserved-capacity.ts';
import type { ExplainContext } from './context.ts';
import {
  describeReservedCapacity,
  findObstacles,
  findQuarantineObstacle,
  hasNoCapacity,
  type Reason,
  type ReasonCode,
} from './filters.ts';

export interface Verdict {
  readonly node: NodeEntry;
  readonly reasons: Reason[];
}

/** An explanation shows the verdicts of at most this many nodes. */
export const MAX_LISTED_NODES = 100;

const NOT_CONNECTED: Reason = {
  code: 'nodeNotConnected',
  detail:
    'its worker is not connected: unless the worker reconnects before its lease runs out, the node will be declared lost',
};

const SLOWED: Reason = {
  code: 'nodeSlowed',
  detail:
    'the node is slowed: tasks of this kind fail there more often than on other nodes, so they are only started at intervals',
};
const KEEPS_LAST_ATTEMPT: Reason = {
  code: 'nodeSlowed',
  detail: 'the node fails most such tasks, so this task keeps its last attempt for another node',
};
const AVOIDED: Reason = {
  code: 'nodeAvoided',
  detail:
    'this node or a similar node rejected the task, so the task is waiting for a more suitable node',
};

const ROLLOUT_DETAILS: Record<RolloutExclusion['cause'], string> = {
  awaitsNewVersion:
    'its version has rejected the task, so the task is waiting for the version that is being rolled out',
  retry:
    'its version is on probation and the task has already failed, so the task is waiting for a worker of the old version',
  abandoned:
    'its version has not passed its probation and is being replaced, so the task is waiting for another worker',
  standby:
    'its version is being rolled back, so it gets only the tasks that the restored version cannot run',
  oneAttempt:
    'its version is on probation and the task has maxAttempts: 1, so the task is waiting for a worker of the old version',
  limited:
    'its version is on probation and has failed a task of this handler, so it gets one task at a time, with a pause after each failure',
};

const describeOutdated = (state: ClusterState, task: TaskEntry): Reason => ({
  code: 'workerOutdated',
  detail: `the steps or checkpoints of the task or its parent need a worker of ${findNeededRelease(state, task)} or later: upgrade that worker`,
});

/** Returns a verdict for every node, beginning with the nodes that have the fewest obstacles. */
export function judgeNodes(
  state: ClusterState,
  task: TaskEntry,
  context: ExplainContext,
): Verdict[] {
  const verdicts = Array.from(state.nodes.values(), (node) => judge(state, task, node, context));
  return verdicts.sort(
    (a, b) => a.reasons.length - b.reasons.length || (a.node.id < b.node.id ? -1 : 1),
  );
}

function judge(
  state: ClusterState,
  task: TaskEntry,
  node: NodeEntry,
  { scheduler, nowMs, canSee }: ExplainContext,
): Verdict {
  // Leave out the room that is kept for replicas. It is described below, with other reservations.
  const reasons = findObstacles(node, task).filter(({ code }) => code !== 'roomKept');
  if (node.state !== 'lost' && scheduler?.isConnected(node.id) === false)
    reasons.unshift(NOT_CONNECTED);

  const service = (id: string): boolean => canSee(state.services.byId.get(id)?.queue ?? '');
  const reservations = scheduler?.reservations ?? null;
  for (const reserved of listReservedAgainst(task, node, reservations, nowMs))
    reasons.push(...describeReservedCapacity(reserved, node, task, { queue: canSee, service }));

  const obstacle = findQuarantineObstacle(node, task, nowMs);
  if (obstacle !== null) reasons.push(obstacle);

  const exclusion = findRolloutExclusion(state, task, node);
  if (needsNewerWorker(state, task, node)) reasons.push(describeOutdated(state, task));
  else if (exclusion !== null)
    reasons.push({ code: 'rolloutInProgress', detail: ROLLOUT_DETAILS[exclusion.cause] });
  else if (keepsLastAttempt(state, task, node)) reasons.push(KEEPS_LAST_ATTEMPT);
  else if (excludesNode(state, task, node))
    reasons.push(isPaced(state, task, node) ? SLOWED : AVOIDED);
  return { node, reasons };
}

/** The reasons that go away when other tasks end. */
const BUSY: ReadonlySet<ReasonCode> = new Set([
  'cpuBusy',
  'memoryBusy',
  'slotsBusy',
  'handlerBusy',
  'devicesBusy',
  'volumeBusy',
  'roomKept',
  'nodeNotEmpty',
  'nodeReserved',
]);

export const isOnlyBusy = ({ reasons }: Verdict): boolean =>
  reasons.length > 0 && reasons.every((reason) => BUSY.has(reason.code));

export const fitsNow = ({ reasons }: Verdict): boolean => reasons.length === 0;

export const has =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.some((reason) => reason.code === code);

export const hasOnly =
  (code: ReasonCode) =>
  ({ reasons }: Verdict): boolean =>
    reasons.length > 0 && reasons.every((reason) => reason.code === code);

/** Whether the capacity of the node is unknown, because its worker was stopped. */
export const hasUnknownSize = ({ node }: Verdict): boolean =>
  node.state === 'lost' && hasNoCapacity(node);

/** The secrets of the task that are missing on any of the workers. */
export const listMissingSecrets = (
  needed: Requirements,
  verdicts: readonly Verdict[],
): string[] => [...new Set(verdicts.flatMap(({ node }) => listMissingFiles(node, needed)))];
