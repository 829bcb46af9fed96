/**
 * An alert is a problem that needs a person. Alerts are computed afresh for each request, by the
 * other files of this folder. A *scope* is the list of queues that a token may see, and is
 * undefined for a token that sees the whole cluster.
 */
import type { ClusterState } from '../../cluster/state/state.ts';
import { EVERYTHING, inScope } from '../../model/access/scope.ts';
import { type Alert, compareAlerts, type DetailedAlert, withoutFacts } from '../../model/alert.ts';
import type { QueueSummary } from '../../protocol/schemas/overview.ts';
import { summarizeQueues } from '../summaries/queues.ts';
import { getServiceStatus } from '../summaries/services.ts';
import { computeBackupAlerts, computeSecretAlerts, computeStoreAlerts } from './backups.ts';
import {
  computeKeptAlerts,
  computeManagerDiskAlerts,
  computeStateLimitAlerts,
} from './capacity.ts';
import { computeChannelAlerts } from './channels.ts';
import {
  computeClockAlerts,
  computeControllerAlerts,
  computeDivergenceAlerts,
  computeFlagAlerts,
  computeLinkAlerts,
  computeQuorumAlerts,
  computeSilentManagerAlerts,
  computeToleranceAlerts,
} from './managers.ts';
import {
  computeFirewallAlerts,
  computeLostNodeAlerts,
  computeNodeCrashAlerts,
  computeNodeDiskAlerts,
  computeNodeProblemAlerts,
  computeSilentNodeAlerts,
  listTrouble,
} from './nodes.ts';
import { computeProxyAlerts } from './proxy.ts';
import { computeFailingQueueAlerts, computeQueueAlerts, computeUndoAlerts } from './queues.ts';
import { computeRestorePauseAlerts } from './restore.ts';
import { computeScheduleAlerts } from './schedules.ts';
import { findCause } from './service-causes.ts';
import {
  computeCrashLoopAlerts,
  computeImageVolumeAlerts,
  computeMemoryAlerts,
  computeServiceAlerts,
  computeSpreadAlerts,
} from './services.ts';
import type { AlertQuery, AlertSources } from './sources.ts';
import { computeBlockAlerts, computeStallAlerts } from './stalls.ts';
import { computeHeldStepAlerts, computeMismatchAlerts } from './steps.ts';
import { computeFailureAlerts, computeNoNodeAlerts, computeUnschedulableAlerts } from './tasks.ts';
import { computeVolumeBackupAlerts } from './volume-backups.ts';
import { computeWorkflowAlerts, computeWorkflowAlertsByQueue } from './workflows.ts';

/** Notifications track up to this many nodes, services or queues with the same alert separately. */
const MAX_TRACKED = 1000;

export interface AlertOptions extends Pick<AlertQuery, 'scope' | 'maxNamed'> {
  /** The summary of the scope's queues, if the caller has already computed it. */
  readonly queues?: QueueSummary;
}

/** Lists all problems that this manager knows and the scope may see, worst first. */
export function computeAlerts(sources: AlertSources, options: AlertOptions): Alert[] {
  return collectAlerts(sources, options).map(withoutFacts);
}

/**
 * Lists the problems of the whole cluster for notifications and metrics, which tell all subjects
 * apart.
 */
export function computeDetailedAlerts(sources: AlertSources): DetailedAlert[] {
  return collectAlerts(sources, { scope: EVERYTHING, maxNamed: MAX_TRACKED }).map((alert) =>
    withLostVolumeNode(sources.replica.state, alert),
  );
}

/**
 * Names the lost node, if any, that is the cause of an overdue volume backup. The backup becomes
 * overdue hours after the node has died, and notifications must not take that for a new outage.
 */
function withLostVolumeNode({ volumes, nodes }: ClusterState, alert: DetailedAlert): DetailedAlert {
  if (alert.code !== 'volumeBackupOverdue') return alert;

  const volume = volumes.byName.get(alert.subject ?? '');
  const node = volume && nodes.get(volume.nodeId);
  return node?.state === 'lost' ? { ...alert, facts: { lostNode: node.id } } : alert;
}

function collectAlerts(sources: AlertSources, options: AlertOptions): DetailedAlert[] {
  const { replica } = sources;
  const { state, verifier, recorder } = replica;
  // The other alerts of a diverged manager would come from a wrong state.
  if (verifier.divergence !== null) return computeDivergenceAlerts(replica);

  const { scope, maxNamed, queues = summarizeQueues(replica, scope, maxNamed) } = options;
  const nowMs = replica.clusterMs();
  const query = { state, nowMs, scope, maxNamed };
  const services = [...state.services.byId.values()]
    .filter(({ queue }) => inScope(scope, queue))
    .map((service) => {
      const status = getServiceStatus(replica, service, scope);
      return { ...status, cause: findCause(state, service, status, nowMs) };
    });
  const lastWrite = scope === EVERYTHING && sources.lastWriteAlert?.();
  const hasReadyNode = [...state.nodes.values()].some((node) => node.state === 'ready');
  const isForPerson = maxNamed === undefined;

  return [
    ...computeQuorumAlerts(sources),
    ...(lastWrite ? [lastWrite] : []),
    // This manager's state is sound, but the states of other managers may have diverged.
    ...computeDivergenceAlerts(replica),
    ...computeSilentManagerAlerts(replica),
    ...(scope === EVERYTHING ? computeOperatorAlerts(sources, maxNamed) : []),
    ...computeLostNodeAlerts(query),
    ...computeNodeCrashAlerts(query),
    ...computeFirewallAlerts(query),
    ...computeNodeProblemAlerts(replica, query),
    ...listTrouble(query),
    ...computeBlockAlerts(replica, query),
    ...computeHeldStepAlerts(replica.recorder.stepTroubles, query),
    ...computeUndoAlerts(query),
    ...computeMismatchAlerts(replica.recorder.stepTroubles, query),
    ...computeScheduleAlerts(query),
    ...(isForPerson
      ? computeWorkflowAlerts(replica.finished, query)
      : computeWorkflowAlertsByQueue(replica.finished, query)),
    ...computeServiceAlerts(services, replica.dateMs(), maxNamed),
    ...computeCrashLoopAlerts(services, query),
    ...computeProxyAlerts(replica, scope),
    ...computeMemoryAlerts(replica, query),
    ...computeSpreadAlerts(services, query),
    ...computeVolumeBackupAlerts(replica, query),
    ...computeImageVolumeAlerts(query),
    ...(hasReadyNode ? computeUnschedulableAlerts(query) : computeNoNodeAlerts(state, scope)),
    ...computeRestorePauseAlerts(state, nowMs),
    ...computeStallAlerts(replica, query),
    ...computeFailingQueueAlerts(replica, query),
    ...computeQueueAlerts(replica, queues, query),
    ...computeFailureAlerts(recorder.readThroughput(state, scope, '1h', nowMs)),
  ].sort(compareAlerts);
}

/**
 * These alerts concern the machines and limits of the whole cluster, which a team does not operate.
 * Only the leader knows them.
 */
function computeOperatorAlerts(sources: AlertSources, maxNamed?: number): Alert[] {
  const { leadership } = sources.replica;
  if (leadership === null) return [];
  return [
    ...computeLinkAlerts(leadership, sources.replica),
    ...computeToleranceAlerts(sources.replica),
    ...computeControllerAlerts(leadership),
    ...computeSilentNodeAlerts(leadership),
    ...computeManagerDiskAlerts(leadership, sources.replica.members.managers),
    ...computeClockAlerts(leadership),
    ...computeNodeDiskAlerts(leadership, maxNamed),
    ...computeStateLimitAlerts(leadership),
    ...computeKeptAlerts(leadership),
    ...computeBackupAlerts(sources),
    ...computeStoreAlerts(sources),
    ...computeSecretAlerts(sources),
    ...computeChannelAlerts(sources.replica),
    ...computeFlagAlerts(sources.replica),
  ];
}
