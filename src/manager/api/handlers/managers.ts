/**
 * The routes that list, add, change and remove managers. The managers are recorded in the address
 * book, which is part of Raft's configuration. membership/requests.ts decides which changes are
 * safe.
 *
 * A new cluster accepts no commands until the book's `minVoters` managers have joined. From then
 * on, `minVoters` is 0.
 */

import type { ServerId } from '../../../../raft/ids.ts';
import type { RaftStatus } from '../../../../raft/raft-types.ts';
import type { ManagerAction } from '../../../model/event-types.ts';
import { formatTimeline } from '../../../protocol/cluster-timeline.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { ManagerView } from '../../../protocol/schemas/managers.ts';
import {
  type AddressBook,
  findManagerByName,
  hasJoined,
  type ManagerEntry,
  parseAddressBook,
} from '../../membership/address-book.ts';
import {
  checkOkToStop,
  join,
  type MemberChangeRequest,
  moveDisconnected,
  type ProbedHealth,
  remove,
  setVotes,
} from '../../membership/requests.ts';
import { probeVoters } from '../../replica/readiness.ts';
import type { Replica } from '../../replica/replica.ts';
import { type CallContext, implement } from '../api.ts';
import type { HandlersOptions } from './options.ts';
import { proposeOrThrow } from './propose.ts';

export function managerHandlers({ replica, version, clock }: HandlersOptions) {
  const { config, members, membership } = replica;
  const book = (): AddressBook => parseAddressBook(replica.status().configuration);

  /**
   * Writes the audit record of a membership request. Membership is not part of the state, so the
   * record needs a command of its own.
   */
  const audit = async (
    action: ManagerAction,
    id: string,
    { caller }: CallContext,
  ): Promise<void> => {
    const acceptsCommands = book().minVoters === 0;
    if (acceptsCommands)
      await proposeOrThrow(replica, { type: 'note', action, kind: 'manager', id }, caller);
  };

  const changeMembership = async (
    action: ManagerAction,
    id: string,
    request: MemberChangeRequest<ProbedHealth>,
    context: CallContext,
  ): Promise<ManagerView> => {
    await audit(action, id, context);
    // Find out which voters are working right now. The probe ends as soon as enough voters have
    // responded for the change to be safe.
    const facts = await probeVoters(
      replica,
      clock,
      (probed) => request(replica.status().configuration, probed).code !== 'rejected',
    );

    const before = replica.status();
    const entry = await membership.request((configuration) => request(configuration, facts));
    // A removed manager has no role any more, so it is shown as it was.
    const status = action === 'removeManager' ? before : replica.status();
    return toView(replica, status, entry);
  };

  const requireManager = (name: string): ManagerEntry => {
    const entry = findManagerByName(book(), name);
    if (entry !== null) return entry;

    const names = book().managers.map((manager) => manager.name);
    throw new QuorateError(
      'managerNotFound',
      `there is no manager ${name}; there are ${names.join(', ')}`,
    );
  };

  return implement({
    getManager: async () => ({
      name: config.name,
      clusterId: config.clusterId,
      serverId: config.serverId,
      timeline: formatTimeline(members.book.timeline),
      ...config.at,
      bootstrapper: null,
      initialCluster: [],
      waitsFor: null,
      version,
    }),

    listManagers: async () => {
      const status = replica.status();
      const { timeline, minVoters, managers } = book();
      // Whoever sees two followers may conclude that the cluster can spare its leader.
      const hideUnfinishedPromotion = (view: ManagerView): ManagerView =>
        view.role === 'follower' && !membership.isEstablishedVoter(view.serverId as ServerId)
          ? { ...view, role: 'learner' }
          : view;

      return {
        clusterId: config.clusterId,
        timeline: formatTimeline(timeline),
        open: minVoters === 0,
        managers: managers.map((entry) => hideUnfinishedPromotion(toView(replica, status, entry))),
      };
    },

    joinCluster: async ({ body: { clusterId, maxVersion = 0, ...request } }, context) => {
      if (clusterId !== config.clusterId)
        throw new QuorateError(
          'wrongCluster',
          `this is cluster ${config.clusterId}, not ${clusterId}`,
        );
      if (config.isAlone === true)
        throw new QuorateError(
          'invalidRequest',
          `agent ${config.name} has no TLS, so it runs alone: restart it with --initial-cluster`,
        );

      // A build that cannot read the log must not take over the name of a member.
      const versionError = members.versions.checkSupported(maxVersion);
      if (versionError !== null) throw new QuorateError('invalidRequest', versionError);

      // Only a founding manager may join without a token: its name is in the book already, and it
      // either has not joined yet, or is repeating its request with the same key.
      const holder = findManagerByName(book(), request.name);
      const isAnonymous = context.caller?.role === null;
      const isExpected = holder !== null && (!hasJoined(holder) || holder.key === request.key);
      if (isAnonymous && !isExpected)
        throw new QuorateError(
          'tokenMissing',
          `${request.name} is not one of the expected managers: it needs a token with the role manager (--token-file)`,
        );

      const { id } = await membership.request(join(request, config.replaceAfterMs));
      // Recorded afterwards, because a manager that waits for a name repeats its request.
      await audit('joinCluster', request.name, context);
      const { configuration, configurationIndex } = replica.status();
      return { serverId: id, book: { index: configurationIndex, text: configuration.book } };
    },

    removeManager: ({ params: { id } }, context) =>
      changeMembership('removeManager', id, remove(id), context),
    promoteManager: ({ params: { id } }, context) =>
      changeMembership('promoteManager', id, setVotes(id, true), context),
    demoteManager: ({ params: { id } }, context) =>
      changeMembership('demoteManager', id, setVotes(id, false), context),
    moveManager: ({ params: { id }, body }, context) =>
      changeMembership('moveManager', id, moveDisconnected(id, body), context),

    transferLeadership: async ({ params }, context) => {
      const entry = requireManager(params.id);
      await audit('transferLeadership', params.id, context);
      if (!(await replica.transferTo(entry.id)))
        throw new QuorateError(
          'membershipChangeInProgress',
          `leadership could not be handed to ${entry.name}: it is not a voter, cannot be reached, or has not caught up`,
          1000,
        );
      return { ...toView(replica, replica.status(), entry), role: 'leader' };
    },

    okToStopManager: async ({ params }) => {
      requireManager(params.id);
      const decide = (facts: ProbedHealth) =>
        checkOkToStop(replica.status().configuration, params.id, facts);
      const rejection = decide(
        await probeVoters(replica, clock, (facts) => decide(facts) === null),
      );
      return rejection === null
        ? { ok: true, code: null, reason: null }
        : { ok: false, code: rejection.reason, reason: rejection.text };
    },
  });
}

function toView(replica: Replica, status: RaftStatus, entry: ManagerEntry): ManagerView {
  const { id, name, peer, api, labels } = entry;
  return {
    name,
    serverId: id,
    peer,
    api,
    labels,
    role: getRole(status, entry),
    lag: getLag(status, entry),
    silentMs: Math.round(replica.membership.health.silentMs(id)),
  };
}

/** How many log entries the manager is missing, or null if the leader does not know. */
function getLag(status: RaftStatus, { id }: ManagerEntry): number | null {
  if (id === status.id) return 0;
  const progress = status.progress.find(({ server }) => server === id);
  // A new leader begins with a `match` of 0, which stays until the manager has responded.
  if (progress === undefined || progress.match === 0) return null;
  return Math.max(0, status.lastIndex - progress.match);
}

function getRole(
  { id: self, configuration }: RaftStatus,
  entry: ManagerEntry,
): ManagerView['role'] {
  const { managers } = parseAddressBook(configuration);
  if (!hasJoined(entry)) return 'expected';
  if (managers.some(({ replaces }) => replaces === entry.id)) return 'replaced';
  // A leader that demotes itself leads until the change is complete.
  if (!configuration.voters.includes(entry.id)) return 'learner';
  return entry.id === self ? 'leader' : 'follower';
}
