/*
 * The entry point of the Raft *core*, which passes each event to the file that handles it. The
 * *shell* is the code that runs the core, and provides the disk, the network and the clock.
 *
 * A *trap* is a known mistake in implementing Raft, numbered in docs/internals/raft-traps.md. The
 * rules R1 to R6 are in README.md.
 */

import {
  campaign,
  countVotes,
  onPreVoteResponse,
  onTimeoutNow,
  onVoteResponse,
} from './candidate.ts';
import { advanceLeaderCommit, deliverCommitted, onApplied, onApplyFetched } from './commit.ts';
import type { Effects } from './effects.ts';
import type { Configuration, Entry, SnapshotMeta } from './entry.ts';
import type { RaftEvent, StepResult } from './event.ts';
import {
  onAppendRequest,
  onDown,
  onHeartbeat,
  onInstallSnapshot,
  onReceiving,
} from './follower.ts';
import { getLastContact } from './heartbeat.ts';
import {
  type LogIndex,
  minIndex,
  NO_INDEX,
  NO_SERVER,
  NO_TERM,
  type ServerId,
  type Term,
  type WriteSeq,
} from './ids.ts';
import { invariant, unreachable } from './invariant.ts';
import {
  hasHungDisk,
  leaderTick,
  onAppendResponse,
  onHeartbeatResponse,
  onPeerFetched,
  onSnapshotSent,
  onTailLost,
  onUnreachable,
  propose,
  replicateAll,
} from './leader.ts';
import { reachedByQuorum } from './membership.ts';
import { changeMembership } from './membership-change.ts';
import { configurationAt, mayCampaign, rebaseConfigurations } from './membership-history.ts';
import type { Message } from './message.ts';
import { HALTED, ignored, OK } from './outcome.ts';
import { NO_FETCH } from './progress.ts';
import type { RaftInit, RaftOptions, RaftStatus } from './raft-types.ts';
import {
  expireReads,
  onRead,
  onReadIndexRequest,
  onReadIndexResponse,
  respondToRead,
  startReads,
} from './reads.ts';
import { onMembershipRequest, onRemoved, requestMembership } from './removal.ts';
import { onRepairRequest, onRepairResponse } from './repair.ts';
import { becomeFollower, restartTimer } from './roles.ts';
import { createState } from './start.ts';
import { findPeer, getLeader, MAX_TERM_OR_INDEX, type RaftState } from './state.ts';
import { getStatus } from './status.ts';
import { advanceTransfer, expireTransfer, onTransferLeadership } from './transfer.ts';
import { validateMessage } from './validate.ts';
import { hasRecentLeader, onPreVoteRequest, onVoteRequest } from './vote.ts';
import { hardStateDurable, issueWrite, markPersisted, sendWhenDurable } from './write-queue.ts';

/**
 * One server of a Raft cluster, without I/O: it takes events and returns effects. README.md says
 * what its shell must do.
 *
 *     raft.step(event)              // for each event
 *     while (raft.drain(effects))   // then carry out the effects
 */
export class Raft {
  readonly #state: RaftState;
  /** True while a call is running. If a call throws, this stays true permanently. */
  #entered = false;

  /** Throws a RangeError for invalid options, or incomplete or inconsistent recovered state. */
  constructor(init: RaftInit, options: RaftOptions);
  constructor(init: RaftInit | RaftState, options: RaftOptions) {
    // The model checker copies a core by its state (test/simulation/model-check/clone.ts).
    const isCopy = (init as RaftState | undefined)?.writes !== undefined;
    this.#state = isCopy ? (init as RaftState) : createState(init as RaftInit, { ...options });
  }

  /**
   * Handles one event. A message from a peer never causes an exception: if the message is
   * malformed, the result is `ignored`. Throws an InvariantError if the shell or the core breaks a
   * rule.
   */
  step(event: RaftEvent): StepResult {
    this.#enter();
    const outcome = this.#state.halted ? HALTED : handle(this.#state, event);
    this.#entered = false;
    return outcome;
  }

  /**
   * Refills `effects`. Returns false if there is nothing to do until the next event. If the shell
   * has not yet applied the committed entries that it got last, it passes false for `canApply`, and
   * will get no further entries to apply.
   */
  drain(effects: Effects, canApply = true): boolean {
    this.#enter();
    const filled = fill(this.#state, effects, canApply);
    this.#entered = false;
    return filled;
  }

  /**
   * The internal state, for the model checker (test/simulation/model-check). Read it only between
   * calls, and never change it.
   */
  get state(): RaftState {
    return this.#state;
  }

  status(): RaftStatus {
    return getStatus(this.#state);
  }

  /** The term of an entry, or null if it is not in memory. */
  termAt(index: LogIndex): Term | null {
    return this.#state.log.termAt(index);
  }

  /**
   * Returns the configuration at `index`, or null if that index has been compacted. A snapshot at
   * that index must have this configuration.
   */
  configurationAt(index: LogIndex): Configuration | null {
    return configurationAt(this.#state, index);
  }

  get id(): ServerId {
    return this.#state.id;
  }
  get isLeader(): boolean {
    return this.#state.role.name === 'leader';
  }
  /** Whether this server is asking for pre-votes or votes. */
  get isCampaigning(): boolean {
    const { name } = this.#state.role;
    return name === 'preCandidate' || name === 'candidate';
  }
  /**
   * The number of ticks until the first tick in which this server may send heartbeats, step down or
   * campaign. An idle shell may deliver the earlier ticks late, as long as it delivers them before
   * the next message. For a leader without peers, the number is Infinity.
   */
  get idleTicks(): number {
    return getIdleTicks(this.#state);
  }
  /** Whether a write has been pending for so long that a leader steps down. */
  get hasHungDisk(): boolean {
    return hasHungDisk(this.#state);
  }
  get term(): Term {
    return this.#state.term;
  }
  /** The current leader, or 0 if unknown. */
  get leader(): ServerId {
    return getLeader(this.#state);
  }
  /** The server to which this leader is handing over, or 0. */
  get transferringTo(): ServerId {
    const { role } = this.#state;
    return role.name === 'leader' ? role.transferTo : NO_SERVER;
  }
  get commit(): LogIndex {
    return this.#state.commit;
  }
  /** The last index of the log that is durable on this server's disk. */
  get durableIndex(): LogIndex {
    return this.#state.writes.durableIndex;
  }
  get lastIndex(): LogIndex {
    return this.#state.log.last;
  }
  /**
   * Whether this server is the leader and has committed an entry in its own term, which means that
   * its commit index is current.
   */
  get hasCommitInTerm(): boolean {
    const { role, commit } = this.#state;
    return role.name === 'leader' && commit >= role.noopIndex;
  }

  /** Not 0 if this server was removed from the cluster (see RaftStatus). */
  get removedAt(): LogIndex {
    return this.#state.removedAt;
  }

  /** Whether acknowledged entries may still be missing (repair.ts). */
  get isRepairing(): boolean {
    return this.#state.repair !== null;
  }

  /** Rejects a call into the core that is made while another call is still running (trap A52). */
  #enter(): void {
    if (this.#entered)
      throw new Error(
        'raft: called from within its own call, or after a call has thrown. Step it from the loop only, and never continue after an error',
      );
    this.#entered = true;
  }
}

function handle(state: RaftState, event: RaftEvent): StepResult {
  switch (event.type) {
    case 'tick':
      return onTick(state, event.stalled === true, event.graceTicks ?? 0);
    case 'message':
      return onMessage(state, event.message);
    case 'propose':
      return propose(state, event.commands);
    case 'changeMembership':
      return changeMembership(state, event.target);
    case 'read':
      return onRead(state, event.context);
    case 'campaign':
      return campaign(state);
    case 'transferLeadership':
      return onTransferLeadership(state, event.to);
    case 'persisted':
      return onPersisted(state, event.seq);
    case 'writeFailed':
      // The core halts permanently (R4). Nobody knows what has reached the disk, and a second fsync
      // could succeed without writing the data.
      state.halted = true;
      return HALTED;
    case 'applied':
      return onApplied(state, event.index);
    case 'fetched':
      return onFetched(state, event.id, event.entries);
    case 'compacted':
      return onCompacted(state, event.meta);
    case 'snapshotSent':
      return onSnapshotSent(state, event.to, event.ok);
    case 'down':
      return onDown(state, event.server);
    case 'receiving':
      return onReceiving(state, event.server);
    case 'unreachable':
      return onUnreachable(state, event.server);
    default:
      return unreachable(event);
  }
}

function onTick(state: RaftState, stalled: boolean, graceTicks: number): StepResult {
  state.tick += 1;
  expireReads(state);

  if (state.role.name === 'leader') {
    expireTransfer(state, state.role);
    return leaderTick(state, state.role, stalled, graceTicks);
  }

  // The election timer does not run while this server's own term and vote are being written.
  if (!hardStateDurable(state.writes)) restartTimer(state);
  const timeout = state.timerTicks + (getLeader(state) === NO_SERVER ? 0 : graceTicks);
  if (state.tick - state.timerAt < timeout) return OK;

  const couldLead = state.repair === null && mayCampaign(state);
  return couldLead ? campaign(state) : requestMembership(state);
}

function getIdleTicks(state: RaftState): number {
  const { role, options, tick } = state;
  if (role.name !== 'leader') return state.timerAt + options.electionTicks - tick;
  if (role.peers.length === 0) return Number.POSITIVE_INFINITY;
  if (role.transferTo !== NO_SERVER) return 1;

  const quorumAt = reachedByQuorum(state.configuration, state, getLastContact);
  return (
    Math.min(role.heartbeatAt + options.heartbeatTicks, quorumAt + options.electionTicks) - tick
  );
}

/**
 * Compares terms (paper section 5.1; figure 2, rules for all servers), then dispatches. A response
 * to a pre-vote counts even with an older term, because the request did not raise the voter's term.
 */
function onMessage(state: RaftState, message: Message): StepResult {
  const error = validateMessage(message);
  if (error !== null) return ignored(`it is malformed: ${error}`);
  if (message.to !== state.id || message.from === state.id)
    return ignored('it is not for this server');
  if (message.term > MAX_TERM_OR_INDEX) return ignored('its term is too large');

  // These messages do not raise the term: a pre-vote names a term that may never begin, and the
  // others are handled by their own rules.
  if (message.type === 'preVoteRequest') return onPreVoteRequest(state, message);
  if (message.type === 'timeoutNow') return onTimeoutNow(state, message);
  if (message.type === 'membershipRequest') return onMembershipRequest(state, message);
  if (message.type === 'removed') return onRemoved(state, message);

  if (message.term > state.term) {
    if (message.type === 'voteRequest' && !message.transfer && hasRecentLeader(state))
      return ignored('a leader is alive');
    const isResponseOfStranger =
      state.role.name === 'leader' &&
      isResponse(message.type) &&
      findPeer(state.role, message.from) === null;
    if (isResponseOfStranger) return ignored('the sender is not a member');
    becomeFollower(state, message.term, NO_SERVER);
  } else if (message.term < state.term && message.type !== 'preVoteResponse') {
    return onStale(state, message);
  }

  switch (message.type) {
    case 'preVoteResponse':
      return onPreVoteResponse(state, message);
    case 'voteRequest':
      return onVoteRequest(state, message);
    case 'voteResponse':
      return onVoteResponse(state, message);
    case 'appendRequest':
      return onAppendRequest(state, message);
    case 'appendResponse':
      return onAppendResponse(state, message);
    case 'heartbeat':
      return onHeartbeat(state, message);
    case 'heartbeatResponse':
      return onHeartbeatResponse(state, message);
    case 'installSnapshot':
      return onInstallSnapshot(state, message);
    case 'readIndexRequest':
      return onReadIndexRequest(state, message);
    case 'readIndexResponse':
      return onReadIndexResponse(state, message);
    case 'tailLost':
      return onTailLost(state, message);
    case 'repairRequest':
      return onRepairRequest(state, message);
    case 'repairResponse':
      return onRepairResponse(state, message);
    default:
      return unreachable(message);
  }
}

/**
 * A response from a server that is not a member must not depose a leader by having a higher term
 * (trap A21). A request may do so, because it can come from a newer leader.
 */
const isResponse = (type: Message['type']): boolean =>
  type === 'appendResponse' ||
  type === 'heartbeatResponse' ||
  type === 'voteResponse' ||
  type === 'preVoteResponse' ||
  type === 'readIndexResponse';

/**
 * Rejects a message from an old term. The rejection makes the sender step down (paper section 5.1,
 * trap A16).
 */
function onStale(state: RaftState, message: Message): StepResult {
  const { id, term } = state;
  const to = message.from;
  if (message.type === 'voteRequest')
    sendWhenDurable(state, { type: 'voteResponse', from: id, to, term, granted: false });
  else if (message.type === 'heartbeat')
    sendWhenDurable(state, { type: 'heartbeatResponse', from: id, to, term, round: message.round });
  else if (message.type === 'readIndexRequest')
    respondToRead(state, to, message.context, false, NO_INDEX);
  else if (message.type === 'appendRequest' || message.type === 'installSnapshot') {
    const rejectedIndex =
      message.type === 'appendRequest' ? message.prevIndex : message.snapshot.index;
    sendWhenDurable(state, {
      type: 'appendResponse',
      from: id,
      to,
      term,
      accepted: false,
      matchIndex: NO_INDEX,
      rejectedIndex,
      hintIndex: NO_INDEX,
      hintTerm: NO_TERM,
    });
  }
  return ignored('its term is old');
}

/**
 * Continues everything that has waited for the disk: messages, a snapshot, the votes of a
 * candidate, the commit index of a leader.
 */
function onPersisted(state: RaftState, seq: WriteSeq): StepResult {
  if (!markPersisted(state, seq)) return ignored('already known to be durable');

  if (state.installing !== null && state.installing.seq <= seq) {
    const { index } = state.installing;
    state.installing = null;
    if (state.writes.durableIndex < index) state.writes.durableIndex = index;
    state.delivered = index;
    state.applied = index;
  }

  countVotes(state);
  if (state.role.name === 'leader') advanceLeaderCommit(state, state.role);
  return OK;
}

/**
 * Entries are read from storage for three purposes: to load the uncommitted entries after a start
 * (`gapFetch`), to apply them, or to send them to a peer.
 */
function onFetched(state: RaftState, id: number, entries: readonly Entry[]): StepResult {
  if (id < 1) return ignored('no such fetch');
  if (id === state.gapFetch) {
    state.gapFetch = NO_FETCH;
    state.log.prepend(entries);
    return OK;
  }
  if (id === state.applyFetch) return onApplyFetched(state, entries);
  if (state.role.name === 'leader') {
    for (const peer of state.role.peers) {
      if (peer.fetchId === id) return onPeerFetched(state, peer, entries);
    }
  }
  return ignored('the fetch is no longer needed');
}

function onCompacted(state: RaftState, meta: SnapshotMeta): StepResult {
  const { log } = state;
  if (meta.index <= log.baseIndex) return ignored('already compacted further');

  invariant(
    meta.index <= state.applied && state.installing === null,
    'only what is applied is compacted: compacted, applied',
    meta.index,
    state.applied,
  );
  const known = log.termAt(meta.index);
  invariant(
    known === null || known === meta.term,
    "the snapshot carries the term of its entry: index, its term, the log's",
    meta.index,
    meta.term,
    known ?? 0,
  );

  rebaseConfigurations(state, meta, true);
  log.compact(meta);
  return OK;
}

/** Drops old entries from memory. They stay in storage, from where they can be fetched again. */
function trimTail(state: RaftState, canApply: boolean): void {
  const { log, options, role, writes } = state;
  // If the shell cannot apply now, undelivered entries may be evicted too, and fetched later.
  const evictable = canApply ? state.delivered : state.commit;
  log.trim(minIndex(evictable, writes.durableIndex), options.maxTailBytes);

  // A lower limit applies to the entries that neither the shell nor any peer still needs.
  let spare = minIndex(state.delivered, writes.durableIndex);
  if (role.name === 'leader') {
    for (const peer of role.peers) spare = minIndex(spare, peer.match);
  }
  log.trim(spare, options.spareTailBytes);
}

function fill(state: RaftState, effects: Effects, canApply: boolean): boolean {
  clear(effects.writes);
  clear(effects.send);
  clear(effects.apply);
  clear(effects.reads);
  clear(effects.fetch);
  clear(effects.rejected);
  clear(effects.snapshots);
  if (state.halted) return false;

  startReads(state);
  if (state.role.name === 'leader') {
    replicateAll(state, state.role);
    advanceTransfer(state, state.role);
  }

  const write = issueWrite(state);
  if (write !== null) effects.writes.push(write);
  if (canApply) deliverCommitted(state, effects);

  move(state.outbox, effects.send);
  move(state.grants, effects.reads);
  move(state.fetches, effects.fetch);
  move(state.rejected, effects.rejected);
  move(state.snapshots, effects.snapshots);
  trimTail(state, canApply);

  return (
    write !== null ||
    effects.send.length > 0 ||
    effects.apply.length > 0 ||
    effects.reads.length > 0 ||
    effects.fetch.length > 0 ||
    effects.rejected.length > 0 ||
    effects.snapshots.length > 0
  );
}

function move<Item>(from: Item[], to: Item[]): void {
  for (let i = 0; i < from.length; i += 1) to.push(from[i] as Item);
  clear(from);
}

/** PERF: assigning a length is slow even if it changes nothing. */
function clear(list: unknown[]): void {
  if (list.length > 0) list.length = 0;
}
