import { listTrouble } from '../../../../cluster/queries/trouble.js';
import type { ClusterState } from '../../../../cluster/state/state.js';
import { joinsNetwork } from '../../../../model/addresses.js';
import { type Alert, compareAlerts, createAlert } from '../../../../model/alert.js';
import { inScope, isWithin, type Scope } from '../../../../model/scope.js';
import type { Overview, Throughput } from '../../../../protocol/schemas/overview.js';
import type { Replica } from '../../../replica/replica.js';
import { findDifferences } from '../../../shared/cluster-flags.js';
import type { HandlersOptions } from '../options.js';
import { toSummary } from '../services/views.js';
import { computeImageVolumeAlerts } from './image-volume-alerts.js';
import { computeMemoryAlerts } from './memory-alerts.js';
import { computeNodeProblemAlerts } from './node-alerts.js';
import { computeProxyAlerts } from './proxy-alerts.js';
import { computeFailingQueueAlerts, computeQueueAlerts } from './queue-alerts.js';
import { computeScheduleAlerts } from './schedule-alerts.js';
import { computeSecretAlerts } from './secret-alerts.js';
import { computeServiceAlerts } from './service-alerts.js';
import { computeSpreadAlerts } from './spread-alerts.js';
import { computeUnschedulableAlerts } from './unschedulable-alerts.js';
import { computeWorkflowAlerts } from './workflow-alerts.js';

const MAX_NAMED_NODES = 5;

/** Lists all problems that this manager knows and the scope may see, worst first. */
export function computeAlerts(
  options: HandlersOptions,
  scope: Scope,
  { at, cluster, finished, queues }: Pick<Overview, 'at' | 'cluster' | 'finished' | 'queues'>,
): Alert[] {
  const { replica } = options;
  const { state, verifier, leadership } = replica;
  // The other alerts of a diverged manager would come from a wrong state.
  if (verifier.divergence !== null) return verifier.alerts();
  const services = [...state.services.byId.values()]
    .filter(({ queue }) => inScope(scope, queue))
    .map((service) => toSummary(replica, service, scope));
  const lastWrite = scope === undefined && options.lastWriteAlert?.();
  return [
    ...computeQuorumAlerts(options),
    ...(lastWrite ? [lastWrite] : []),
    ...verifier.alerts(),
    ...computeSilentManagerAlerts(replica),
    // These concern the machines and limits of the whole cluster, which a team does not operate.
    ...(leadership === null || scope !== undefined
      ? []
      : [
          ...leadership.alerts(),
          ...computeBackupAlerts(options),
          ...computeSecretAlerts(options),
          ...computeFlagAlerts(replica),
        ]),
    ...computeLostNodeAlerts(state, scope),
    ...computeFirewallAlerts(state, scope),
    ...computeNodeProblemAlerts(replica, scope),
    ...listTrouble(state, scope),
    ...computeScheduleAlerts(state, scope),
    ...computeWorkflowAlerts(state, replica.finished, scope, replica.clusterMs()),
    ...computeServiceAlerts(services, at),
    ...computeProxyAlerts(replica, scope),
    ...computeMemoryAlerts(replica, scope),
    ...computeSpreadAlerts(state, services),
    ...computeImageVolumeAlerts(state, scope, replica.clusterMs()),
    ...(cluster.nodes.ready > 0
      ? computeUnschedulableAlerts(state, scope)
      : computeNoNodeAlerts(cluster.tasks.pending)),
    ...computeFailingQueueAlerts(replica, scope),
    ...computeQueueAlerts(replica, queues, cluster.paused),
    ...computeFailureAlerts(finished),
  ].sort(compareAlerts);
}

function* computeQuorumAlerts({ replica, config: { name } }: HandlersOptions): Iterable<Alert> {
  const { leader, commit } = replica.status();
  if (leader === 0)
    yield createAlert(
      'noLeader',
      null,
      `Manager ${name} knows no leader. An election normally takes about a second. If this alert lasts longer, a majority of the managers cannot be reached.`,
    );
  const { minVoters } = replica.members.book;
  if (minVoters > 0)
    yield createAlert(
      'bootstrapping',
      null,
      `The cluster is bootstrapping: it will not accept tasks until ${minVoters} managers have joined as voters.`,
    );
  const { repair } = replica;
  if (repair !== null)
    yield createAlert(
      'managerRepairing',
      name,
      `Manager ${name} does not vote until the others have restored its log up to entry ${repair.until}. So far the log has been restored up to entry ${commit}. ${repair.damage}`,
    );
}

const computeFlagAlerts = ({ monitor }: Replica): Alert[] =>
  findDifferences(monitor.listFlags()).map(({ flag, text }) =>
    createAlert('flagsDiffer', flag, text),
  );

function computeBackupAlerts({ replica, backups, config: { name } }: HandlersOptions): Alert[] {
  if (!backups) return computeFollowerBackupAlerts(replica);
  const { error } = backups.stats;
  if (error === null) return [];
  const text = `The automatic backup of manager ${name} fails: ${error}. Check that the manager can write to the directory given in --backup-to. Under systemd, add that directory to ReadWritePaths.`;
  return [createAlert('backupFailing', name, text)];
}

/** A leader without flags for backups depends on a follower that has them. */
function computeFollowerBackupAlerts({ monitor }: Replica): Alert[] {
  const active = monitor.findBackupManager();
  const name = (active ?? monitor.listFlags().find(({ flags }) => flags?.backupEveryMs))?.name;
  if (name === undefined || active?.isFailing === false) return [];
  const text = active
    ? `The automatic backup of manager ${name} fails. Look in the log of that manager for the reason.`
    : `No backups are made, because no manager with --backup-every is in service: start manager ${name}, or start the other managers with the backup flags too.`;
  return [createAlert('backupFailing', name, text)];
}

/** The managers that have no connection to this leader, or do not respond on it. */
function computeSilentManagerAlerts(replica: Replica): Alert[] {
  if (!replica.isLeader) return [];
  const { progress } = replica.status();
  // A manager and its replacement have the same name.
  const byName = new Map<string, Alert>();
  for (const { id, name } of replica.members.managers) {
    const silentMs = replica.membership.health.silentMs(id);
    const isInactive = progress.some((each) => each.server === id && !each.recentlyActive);
    if (silentMs === 0 && !isInactive) continue;
    const text =
      silentMs > 0
        ? `Manager ${name} has been silent for ${Math.ceil(silentMs / 1000)} s: start it again, or replace its disk.`
        : `Manager ${name} does not respond to the leader.`;
    byName.set(name, createAlert('managerSilent', name, text));
  }
  return [...byName.values()];
}

/** A missing firewall matters only where an application has a network. */
function computeFirewallAlerts({ nodes }: ClusterState, scope: Scope): Alert[] {
  return [...nodes.values()]
    .filter(
      ({ capabilities, queues }) => capabilities?.firewall === false && isWithin(queues, scope),
    )
    .filter(({ assigned }) =>
      [...assigned.values()].some(({ options, run }) => options.application && joinsNetwork(run)),
    )
    .slice(0, MAX_NAMED_NODES)
    .map(({ id }) => {
      const text = `The container engine of node ${id} seems to run without its firewall, so any container there can reach the private ports of applications: start dockerd with its defaults for iptables, ip-masq and bridge, or give Podman the firewall_driver nftables or iptables.`;
      return createAlert('firewallMissing', id, text, `nodes/${encodeURIComponent(id)}`);
    });
}

function computeLostNodeAlerts({ nodes }: ClusterState, scope: Scope): Alert[] {
  const lost = [...nodes.values()]
    .filter(({ state, queues }) => state === 'lost' && isWithin(queues, scope))
    .map(({ id }) => id)
    .sort();
  if (lost.length === 0) return [];
  const more = lost.length > MAX_NAMED_NODES ? ` and ${lost.length - MAX_NAMED_NODES} more` : '';
  const names = `${lost.slice(0, MAX_NAMED_NODES).join(', ')}${more}`;
  const text = `${lost.length === 1 ? 'A node is' : `${lost.length} nodes are`} lost: ${names}. Work from a lost node is moved to other nodes.`;
  return lost.length === 1
    ? [createAlert('nodeLost', names, text, `nodes/${encodeURIComponent(names)}`)]
    : [createAlert('nodeLost', null, text, 'nodes?text=lost')];
}

function computeNoNodeAlerts(pending: number): Alert[] {
  if (pending === 0) return [];
  const tasks = pending === 1 ? 'A task is' : `${pending} tasks are`;
  return [
    createAlert('noNodeReady', null, `${tasks} pending, and no node is ready: start a worker.`),
  ];
}

export function computeFailureAlerts(lastHour: Throughput): Alert[] {
  const failed = lastHour.failed.reduce((sum, count) => sum + count, 0);
  if (failed === 0) return [];
  const orMore = lastHour.completeSince > lastHour.startAt ? ' or more' : '';
  const text = `${failed === 1 ? 'A task' : `${failed} tasks`}${orMore} failed in the last hour.`;
  return [createAlert('tasksFailed', null, text, 'failures?since=1h')];
}
