import { type Alert, compareAlerts } from '../../model/alert.js';
import { inScope, type Scope } from '../../model/scope.js';
import type { QueueSummary } from '../../protocol/schemas/overview.js';
import { summarizeQueues } from '../summaries/queues.js';
import { getServiceStatus } from '../summaries/services.js';
import { countTasks } from '../summaries/tasks.js';
import { computeBackupAlerts, computeSecretAlerts, computeStoreAlerts } from './backups.js';
import { computeManagerDiskAlerts, computeStateLimitAlerts } from './capacity.js';
import { computeChannelAlerts } from './channels.js';
import { computeCrashLoopAlerts } from './crash-loops.js';
import { computeImageVolumeAlerts } from './image-volumes.js';
import {
  computeClockAlerts,
  computeControllerAlerts,
  computeDivergenceAlerts,
  computeFlagAlerts,
  computeQuorumAlerts,
  computeSilentManagerAlerts,
} from './managers.js';
import {
  computeFirewallAlerts,
  computeLostNodeAlerts,
  computeNodeDiskAlerts,
  computeNodeProblemAlerts,
  computeSilentNodeAlerts,
} from './nodes.js';
import { computeProxyAlerts } from './proxy.js';
import { computeFailingQueueAlerts, computeQueueAlerts } from './queues.js';
import { computeScheduleAlerts } from './schedules.js';
import { computeMemoryAlerts, computeServiceAlerts } from './services.js';
import type { AlertSources } from './sources.js';
import { computeSpreadAlerts } from './spread.js';
import { computeFailureAlerts, computeNoNodeAlerts, computeUnschedulableAlerts } from './tasks.js';
import { listTrouble } from './trouble.js';
import { computeVolumeBackupAlerts } from './volume-backups.js';
import { computeWorkflowAlerts } from './workflows.js';

export interface AlertOptions {
  /** The queues that the reader may see. Default: the whole cluster. */
  readonly scope?: Scope;
  /**
   * How many nodes, services, queues or schedules with the same problem get an alert of their own.
   * By default only a few do, so that a person can read the list.
   */
  readonly maxNamed?: number;
  /** The summary of the scope's queues, if the caller has already computed it. */
  readonly queues?: QueueSummary;
}

/** Lists all problems that this manager knows and the scope may see, worst first. */
export function computeAlerts(sources: AlertSources, options: AlertOptions = {}): Alert[] {
  const { replica } = sources;
  const { state, verifier, recorder } = replica;
  // The other alerts of a diverged manager would come from a wrong state.
  if (verifier.divergence !== null) return computeDivergenceAlerts(replica);
  const { scope, maxNamed, queues = summarizeQueues(replica, scope, maxNamed) } = options;
  const nowMs = replica.clusterMs();
  const services = [...state.services.byId.values()]
    .filter(({ queue }) => inScope(scope, queue))
    .map((service) => getServiceStatus(replica, service, scope));
  const lastWrite = scope === undefined && sources.lastWriteAlert?.();
  const hasReadyNode = [...state.nodes.values()].some((node) => node.state === 'ready');
  return [
    ...computeQuorumAlerts(sources),
    ...(lastWrite ? [lastWrite] : []),
    ...computeDivergenceAlerts(replica),
    ...computeSilentManagerAlerts(replica),
    ...(scope === undefined ? computeOperatorAlerts(sources, maxNamed) : []),
    ...computeLostNodeAlerts(state, scope, maxNamed),
    ...computeFirewallAlerts(state, scope, maxNamed),
    ...computeNodeProblemAlerts(replica, scope, maxNamed),
    ...listTrouble(state, scope, maxNamed),
    ...computeScheduleAlerts(state, scope, maxNamed),
    ...computeWorkflowAlerts(state, replica.finished, scope, nowMs),
    ...computeServiceAlerts(services, replica.dateMs(), maxNamed),
    ...computeCrashLoopAlerts(state, services, nowMs, maxNamed),
    ...computeProxyAlerts(replica, scope),
    ...computeMemoryAlerts(replica, scope, maxNamed),
    ...computeSpreadAlerts(state, services, maxNamed),
    ...computeVolumeBackupAlerts(replica, scope, maxNamed),
    ...computeImageVolumeAlerts(state, scope, nowMs, maxNamed),
    ...(hasReadyNode
      ? computeUnschedulableAlerts(state, scope)
      : computeNoNodeAlerts(countTasks(state, scope).pending)),
    ...computeFailingQueueAlerts(replica, scope, maxNamed),
    ...computeQueueAlerts(replica, queues, scope, maxNamed),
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
    ...computeControllerAlerts(leadership),
    ...computeSilentNodeAlerts(leadership),
    ...computeManagerDiskAlerts(leadership),
    ...computeClockAlerts(leadership),
    ...computeNodeDiskAlerts(leadership, maxNamed),
    ...computeStateLimitAlerts(leadership),
    ...computeBackupAlerts(sources),
    ...computeStoreAlerts(sources),
    ...computeSecretAlerts(sources),
    ...computeChannelAlerts(sources.replica),
    ...computeFlagAlerts(sources.replica),
  ];
}
