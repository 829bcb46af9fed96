/*
 * This file lets a removed server learn of its removal. Usually the leader sends the server the
 * committed configuration that excludes it (membership-change.ts). If the server misses that
 * configuration, it will never hear from a leader again. So after each election timeout, the server
 * asks all members that it knows, until a member responds with `removed`.
 */

import type { StepResult } from './event.ts';
import { NO_INDEX, NO_SERVER, type ServerId } from './ids.ts';
import { members } from './membership.ts';
import { isExcluded, newestConfiguration } from './membership-history.ts';
import type { MembershipRequest, RemovalNotice } from './message.ts';
import { ignored, OK } from './outcome.ts';
import { becomeFollower } from './roles.ts';
import type { RaftState } from './state.ts';

/** Called when the election timer expires on a server that may not campaign. */
export function requestMembership(state: RaftState): StepResult {
  becomeFollower(state, state.term, NO_SERVER);
  if (state.removedAt !== NO_INDEX) return OK;
  for (const to of members(state.configuration)) {
    if (to !== state.id)
      state.outbox.push({ type: 'membershipRequest', from: state.id, to, term: state.term });
  }
  return OK;
}

export function onMembershipRequest(state: RaftState, message: MembershipRequest): StepResult {
  notifyIfRemoved(state, message.from);
  return OK;
}

/**
 * Sends `removed` to a server that is no longer a member. The notice includes the commit index on
 * which it is based, because the receiver may have a later configuration in which the receiver is a
 * member again.
 */
export function notifyIfRemoved(state: RaftState, server: ServerId): void {
  const { id, term, commit, log } = state;
  const indexTerm = log.termAt(commit);
  if (indexTerm === null || !isExcluded(state, server)) return;
  state.outbox.push({ type: 'removed', from: id, to: server, term, index: commit, indexTerm });
}

export function onRemoved(state: RaftState, message: RemovalNotice): StepResult {
  const { index, configuration } = newestConfiguration(state);
  if (!members(configuration).includes(state.id))
    return ignored('already known, or this server has not been added yet');

  // If this server has a configuration after `message.index`, that configuration overrides the
  // notice. The exception is a configuration from an older term than the notice's, because such an
  // entry is going to be replaced.
  const ownTerm = state.log.termAt(index);
  const willBeReplaced = ownTerm !== null && ownTerm < message.indexTerm;
  const isNewer = message.index >= index || willBeReplaced;
  if (!isNewer) return ignored('this server has a later configuration that includes it');

  becomeFollower(state, state.term, NO_SERVER);
  state.removedAt = message.index;
  return OK;
}
