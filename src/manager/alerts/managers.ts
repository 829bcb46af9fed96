/** The alerts about the managers themselves: their quorum, flags, states and clocks. */

import { NO_SERVER, type ServerId } from '../../../raft/ids.ts';
import { majority } from '../../../raft/quorum.ts';
import { type Alert, createAlert } from '../../model/alert.ts';
import { describeSkew } from '../leadership/controllers/clocks.ts';
import type { Leadership } from '../leadership/leadership.ts';
import { formatBrokenLinks } from '../membership/connectivity.ts';
import type { Replica } from '../replica/replica.ts';
import { findDifferences } from '../shared/cluster-flags.ts';
import { getFailureTolerance } from '../summaries/failure-tolerance.ts';
import type { AlertSources } from './sources.ts';

/** A manager that has restarted or stalled needs a moment before it reports all its links again. */
const MIN_BROKEN_LINK_MS = 5000;

export function* computeQuorumAlerts({ replica, config: { name } }: AlertSources): Iterable<Alert> {
  const { leader, commit } = replica.status();
  if (leader === NO_SERVER) {
    const reasons = replica.members.managers.flatMap(
      ({ id }) => replica.explainDisconnection(id) ?? [],
    );
    const explanation =
      reasons.length > 0
        ? reasons.join(' ')
        : 'An election normally takes about a second. If this alert lasts longer, a majority of the managers cannot reach each other.';
    yield createAlert('noLeader', null, `Manager ${name} knows no leader. ${explanation}`);
  }

  // `minVoters` drops to 0 once the cluster has been bootstrapped.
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

export const computeFlagAlerts = ({ monitor }: Replica): Alert[] =>
  findDifferences(monitor.listFlags()).map(({ flag, text }) =>
    createAlert('flagsDiffer', flag, text),
  );

/** The managers that have no connection to this leader, or are connected but do not respond. */
export function computeSilentManagerAlerts(replica: Replica): Alert[] {
  if (!replica.isLeader) return [];
  const { progress } = replica.status();
  // This alert takes the place of `noFailureTolerance`.
  const risk = getFailureTolerance(replica)?.count === 0 ? ' No further manager may fail.' : '';
  // A manager and its replacement have the same name.
  const byName = new Map<string, Alert>();
  for (const { id, name } of replica.members.managers) {
    const silentMs = replica.membership.health.silentMs(id);
    const isInactive = progress.some((peer) => peer.server === id && !peer.recentlyActive);
    const isConnected = silentMs === 0;
    if (isConnected && !isInactive) continue;

    const text = isConnected
      ? `Manager ${name} is unreachable: it does not respond to the leader.`
      : `Manager ${name} has been unreachable for ${Math.ceil(silentMs / 1000)} s: check its network, start it again, or replace its disk.`;
    const reason = replica.explainDisconnection(id);
    const detail = reason === null ? '' : ` ${reason}`;
    byName.set(name, createAlert('managerSilent', name, text + detail + risk));
  }
  return [...byName.values()];
}

/** The broken links between other managers. `managerSilent` covers the leader's own links. */
export function computeLinkAlerts({ host }: Leadership, replica: Replica): Alert[] {
  const { config, members, membership, monitor } = replica;
  const isRunningFollower = (id: ServerId): boolean =>
    id !== config.serverId && membership.health.connectedMs(id) >= MIN_BROKEN_LINK_MS;
  const links = monitor.brokenLinks
    .filter(({ since }) => host.clock.nowMs() - since >= MIN_BROKEN_LINK_MS)
    .map(({ link }) => link)
    .filter((link) => link.every(isRunningFollower));
  if (links.length === 0) return [];

  const text = `The cluster may be unable to elect its next leader, because ${formatBrokenLinks(members.book, links)}. Check the network and the firewall between their peer ports.`;
  return [createAlert('managerLinkBroken', null, text)];
}

/**
 * Warns if the next failure will stop the cluster, unless `managerSilent` or `managerLinkBroken`
 * is the alert for the cause. Whoever runs a single manager needs no warning.
 */
export function computeToleranceAlerts(replica: Replica): Alert[] {
  const tolerance = getFailureTolerance(replica);
  const isBootstrapping = replica.members.book.minVoters > 0;
  if (tolerance === null || isBootstrapping) return [];

  const { voterCount, unhealthy } = tolerance;
  const healthyCount = voterCount - unhealthy.length;
  if (healthyCount > majority(voterCount) || voterCount === 1) return [];
  if (computeSilentManagerAlerts(replica).length > 0) return [];

  const advice =
    unhealthy.length === 0
      ? 'Run three or five voting managers'
      : `Bring back or replace ${unhealthy.join(' and ')}`;
  const text = `${healthyCount} of ${voterCount} voting managers are healthy, so the next failure of a manager will stop the cluster. ${advice}.`;
  // With a subject, the steps of a rolling restart do not add up to one long alert.
  return [createAlert('noFailureTolerance', unhealthy[0] ?? null, text)];
}

/** The managers whose copies of the state differ. */
export function computeDivergenceAlerts({ verifier }: Replica): Alert[] {
  const alerts = verifier.listDiverged().map((name) => {
    const text = `The state of manager ${name} differs from that of the majority, so it is out of service. Replace that manager.`;
    return createAlert('stateDiverged', name, text);
  });
  if (verifier.hasMismatch) {
    const text = `The managers' states differed at revision ${verifier.comparedRevision}, and no majority shows which is right.`;
    alerts.push(createAlert('stateMismatch', null, text));
  }
  return alerts;
}

export function computeControllerAlerts({ host }: Leadership): Alert[] {
  const { name, disabledControllers = [] } = host.config;
  return disabledControllers.map((disabled) => {
    const text = `The controller ${disabled} is disabled on the leader, ${name}, so its work is not done. Restart the manager without --disable-controller.`;
    return createAlert('controllerDisabled', disabled, text);
  });
}

export function computeClockAlerts({ host }: Leadership): Alert[] {
  const { clocks } = host.machines;
  const nowMs = host.clock.nowMs();
  const apartMs = clocks.findDisagreementMs(host.voters(), nowMs);
  // `apartMs` is set only if no majority agrees on the time, so that no clock can be blamed.
  if (apartMs === null)
    return clocks.findSkewed(host.voters(), nowMs).map(({ server, skewMs }) => {
      const name = host.members.getName(server);
      return createAlert('clockSkewed', name, describeSkew(name, skewMs));
    });

  const text = `The clocks of the managers are up to ${Math.round(apartMs / 1000)} s apart, and no majority agrees, so schedules may run at the wrong time: synchronize the clocks with NTP.`;
  return [createAlert('clockSkewed', null, text)];
}
