/**
 * The routes about the cluster as a whole: its leader, its settings, its upgrade, its targets for
 * Prometheus, and verifications, in which the managers compare their states.
 */

import { NO_SERVER } from '../../../../raft/ids.ts';
import type { RaftStatus } from '../../../../raft/raft-types.ts';
import { raiseVersion } from '../../../cluster/commands/cluster-version.ts';
import type { ClusterState } from '../../../cluster/state/state.ts';
import { payloadStorageBytes, stateBytes } from '../../../cluster/state/usage.ts';
import { EVERYTHING, type Scope, scopeOf } from '../../../model/access/scope.ts';
import type { Command } from '../../../model/command.ts';
import { toWallTime } from '../../../model/dates.ts';
import { getStateLimit } from '../../../model/settings.ts';
import { fieldError, QuorateError } from '../../../protocol/errors.ts';
import type { ResponseOf } from '../../../protocol/http.ts';
import type {
  ClusterVersionView,
  ClusterView,
  SettingsView,
} from '../../../protocol/schemas/cluster.ts';
import type { Verification } from '../../../protocol/schemas/managers.ts';
import { heapCapacityFor } from '../../leadership/controllers/state-limit.ts';
import { hasJoined } from '../../membership/address-book.ts';
import { listScrapeTargets } from '../../membership/scrape-targets.ts';
import type { Replica } from '../../replica/replica.ts';
import { getFailureTolerance } from '../../summaries/failure-tolerance.ts';
import { listPauses } from '../../summaries/pauses.ts';
import { countTasks } from '../../summaries/queues.ts';
import { implement } from '../api.ts';
import { toStoreView } from './backups/store.ts';
import type { HandlersOptions } from './options.ts';
import { proposeOrThrow } from './propose.ts';
import { getClusterRef, requireLeadership } from './read-consistency.ts';

export function clusterHandlers(options: HandlersOptions) {
  const { replica } = options;
  return implement({
    getLeader: async () => {
      const { leader } = replica;
      const { leaderlessMs } = replica.contact;
      const cluster = getClusterRef(replica);
      // A restored manager learns its origin from the log, which it applies once there is a leader.
      const knowsOrigin = replica.isLeader ? replica.leadership !== null : leader !== null;
      return {
        leader: leader === null ? null : { serverId: leader.id, address: leader.api },
        ...(leaderlessMs !== null && { leaderlessMs: Math.round(leaderlessMs) }),
        term: replica.status().term,
        cluster,
        ...(knowsOrigin && { originId: replica.state.originId ?? cluster.id }),
        retryWindowMs: options.config.limits.retryWindowMs,
      };
    },

    getCluster: async (_input, { caller }) => ({
      ...clusterView(options, scopeOf(caller)),
      serverTime: Math.round(options.clock.wallMs()),
    }),

    startVerification: async (_input, { caller }) => {
      const outcome = await proposeOrThrow(replica, { type: 'verify' }, caller);
      return requireVerification(replica, String(outcome.revision));
    },

    getVerification: async ({ params }) => {
      await replica.read();
      return requireVerification(replica, params.id);
    },

    getSettings: async () => {
      await replica.read();
      return settingsView(replica.state);
    },

    updateSettings: async ({ body }, { caller }) => {
      if (Object.keys(body).length === 0)
        throw fieldError(
          [],
          'give name, maxStateBytes, maxPayloadStorageBytes or autoCreateVolumes',
        );

      const { maxStateBytes = replica.state.settings.maxStateBytes } = body;
      const settings = {
        ...body,
        heapCapacityBytes: heapCapacityFor(requireLeadership(replica).host, maxStateBytes),
      };
      await proposeOrThrow(replica, { type: 'updateSettings', settings }, caller);
      return settingsView(replica.state);
    },

    finishUpgrade: async (_input, { caller }) => {
      const newest = requireAgreedVersion(replica);
      const { number } = replica.state.version;
      // Without a newer version, only audit the request.
      const note: Command = {
        type: 'note',
        action: 'setVersion',
        kind: 'version',
        id: String(number),
      };
      await proposeOrThrow(
        replica,
        number < newest ? raiseVersion(newest, replica.members.versions.own) : note,
        caller,
      );
      return versionView(replica.state);
    },
  });
}

/** The newest cluster version that any manager supports. Throws unless all managers support it. */
function requireAgreedVersion(replica: Replica): number {
  const managers = replica.role.versionsKnown;
  const newest = Math.max(...managers.map(({ version }) => version ?? 0));
  const refuse = (name: string, reason: string) =>
    new QuorateError(
      'upgradeUnfinished',
      `manager ${name} ${reason}, or remove it, then ask again. Nothing was changed`,
    );

  for (const { name, version, isConnected } of managers) {
    if (!isConnected || version === null) throw refuse(name, 'cannot be reached: start it');
    if (version < newest)
      throw refuse(
        name,
        `runs a release that knows version ${version}, and others know ${newest}: upgrade it`,
      );
  }
  return newest;
}

function requireVerification({ verifier }: Replica, id: string): Verification {
  const verification = verifier.describe(Number(id));
  if (verification !== null) return verification;
  throw new QuorateError(
    'verificationNotFound',
    `the leader knows no verification at revision ${id}: it keeps only the latest ones, and none across a restart. Start a new one`,
  );
}

const settingsView = (state: ClusterState): SettingsView => ({
  name: state.settings.name,
  maxStateBytes: state.settings.maxStateBytes,
  stateLimitBytes: getStateLimit(state.settings),
  stateBytes: stateBytes(state),
  maxPayloadStorageBytes: state.settings.maxPayloadStorageBytes,
  payloadStorageBytes: payloadStorageBytes(state),
  autoCreateVolumes: state.settings.autoCreateVolumes,
});

const versionView = ({
  version: { number, release, next },
  clockSegments,
}: ClusterState): ClusterVersionView => ({
  number,
  release,
  next: next === null ? null : { number: next.number, at: toWallTime(clockSegments, next.at) },
});

/** This manager's role. `repairing` means a follower that does not vote until it is repaired. */
function getRole(replica: Replica, status: RaftStatus): string {
  if (replica.verifier.divergence !== null) return 'diverged';
  if (replica.repair !== null) return 'repairing';
  return status.role === 'follower' ? getFollowerRole(status, status.id) : status.role;
}

const getFollowerRole = ({ configuration }: RaftStatus, id: RaftStatus['id']): string =>
  configuration.voters.includes(id) ? 'follower' : 'learner';

/** The role of another manager, as far as this manager knows. */
function getPeerRole(status: RaftStatus, id: RaftStatus['id']): string {
  if (status.leader === NO_SERVER) return 'unknown';
  return id === status.leader ? 'leader' : getFollowerRole(status, id);
}

/** Without a leader, voters that reach each other exchange messages at least once in this time. */
const SILENT_ELECTION_TIMEOUTS = 4;

function listSilentVoters({ replica, config }: HandlersOptions, status: RaftStatus): string[] {
  const { tickMs, electionTicks } = config.timing;
  const maxSilentMs = SILENT_ELECTION_TIMEOUTS * electionTicks * tickMs;
  return status.configuration.voters
    .filter((id) => id !== status.id && replica.contact.getSilentMs(id) > maxSilentMs)
    .map((id) => replica.members.getName(id));
}

export function clusterView(options: HandlersOptions, scope: Scope): ClusterView {
  const { replica, config, version } = options;
  // The store is hidden from a caller who is limited to some queues.
  const backupStore = scope === EVERYTHING && toStoreView(options);
  const status = replica.status();
  const tolerance = getFailureTolerance(replica);
  const { state } = replica;

  const nodes = { ready: 0, draining: 0, lost: 0 };
  for (const node of state.nodes.values()) nodes[node.state] += 1;

  const managers = replica.members.managers.filter(hasJoined).map((member) => {
    const progress = status.progress.find(({ server }) => server === member.id);
    const isSelf = member.id === config.serverId;
    const role = isSelf ? getRole(replica, status) : getPeerRole(status, member.id);

    return {
      serverId: member.id,
      name: member.name,
      address: member.api,
      role,
      // The last log index that the manager is known to have. Only the leader tracks this.
      match: progress?.match ?? null,
      active: progress?.recentlyActive ?? (isSelf ? true : null),
    };
  });

  return {
    clusterId: config.clusterId,
    ...(replica.state.settings.name === '' ? null : { clusterName: replica.state.settings.name }),
    serverId: config.serverId,
    role: getRole(replica, status),
    term: status.term,
    leader: status.leader === NO_SERVER ? null : status.leader,
    commit: status.commit,
    revision: state.revision,
    managers,
    ...(status.leader === NO_SERVER && { silentManagers: listSilentVoters(options, status) }),
    ...(tolerance && { failureTolerance: tolerance.count }),
    tasks: countTasks(state, scope),
    nodes,
    paused: listPauses(state, scope),
    ...(backupStore && { backupStore }),
    disk: replica.monitor.disk(),
    version,
    clusterVersion: versionView(state),
  };
}

type Target = ResponseOf<'listTargets'>[number];

/** Only the leader responds, because Prometheus drops all targets after an empty list. */
export function prometheusHandlers({ replica, config }: HandlersOptions) {
  return implement({
    listTargets: async () => {
      requireLeadership(replica);
      await replica.read();
      return listScrapeTargets(replica.members.managers, replica.state).map(
        ({ address, component, name, labels }) =>
          toTarget(address, { cluster: config.clusterId, component, name }, labels),
      );
    },
  });
}

/** Sanitizes `userLabels`, because Prometheus rejects the whole response for one invalid name. */
function toTarget(
  address: string,
  labels: { readonly [name: string]: string },
  userLabels: { readonly [name: string]: string },
): Target {
  const [scheme, hostPort] = address.split('://') as [string, string];
  const prefixed = Object.entries(userLabels).map(([name, value]) => [
    `label_${name.replace(/[^A-Za-z0-9_]/g, '_')}`,
    value,
  ]);
  return {
    targets: [hostPort],
    labels: { __scheme__: scheme, ...labels, ...Object.fromEntries(prefixed) },
  };
}
