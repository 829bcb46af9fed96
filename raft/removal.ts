import type { StepResult } from './event.js';
import { isExcluded, newestConfiguration } from './history.js';
import { NO_SERVER, type ServerId } from './ids.js';
import { members } from './membership.js';
import type { MembershipRequest, RemovalNotice } from './message.js';
import { ignored, OK } from './outcome.js';
import { becomeFollower } from './roles.js';
import type { RaftState } from './state.js';

/**
 * How a removed server learns of its removal. Usually the leader sends it the committed
 * configuration without it (change.ts). A server that missed this hears from no leader any more.
 * After each election timeout it asks all members that it knows, until one responds with `removed`.
 */

/** Called when the election timer of a server expires that may not campaign. */
export function requestMembership(state: RaftState): StepResult {
  becomeFollower(state, state.term, NO_SERVER);
  if (state.removedAt !== 0) return OK;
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
 * which it is based, because the receiver may have a later configuration that includes it again.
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
  // A local configuration after `message.index` overrides the notice, unless its term is older than
  // the notice's: such an entry is going to be replaced.
  const isNewer =
    message.index >= index || message.indexTerm > (state.log.termAt(index) ?? message.indexTerm);
  if (!isNewer) return ignored('this server has a later configuration that includes it');
  becomeFollower(state, state.term, NO_SERVER);
  state.removedAt = message.index;
  return OK;
}
