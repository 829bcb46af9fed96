import type { Raft, RaftInit } from '../../../raft/index.ts';
import type { RaftLog } from '../../../raft/log.ts';
import type { FollowerProgress, InflightWindow } from '../../../raft/progress.ts';
import type { RaftState, RoleState, WriteQueue } from '../../../raft/state.ts';

/**
 * Returns an independent copy of a core. Entries and messages are immutable and shared. Uses the
 * original's classes, because a core with a planted bug has its own.
 */
export function cloneRaft(raft: Raft): Raft {
  const { state } = raft;
  return new (raft.constructor as new (state: RaftInit, options: RaftState['options']) => Raft)(
    cloneState(state) as unknown as RaftInit,
    state.options,
  );
}

/**
 * PERF: every field by name, in the order of newState: copies have the shape of the original. A
 * spread costs twice as much.
 */
function cloneState(state: RaftState): RaftState {
  return {
    id: state.id,
    options: state.options,
    configuration: state.configuration,
    configurations: copy(state.configurations),
    term: state.term,
    vote: state.vote,
    role: cloneRole(state.role),
    log: cloneLog(state.log),
    writes: cloneWriteQueue(state.writes),
    commit: state.commit,
    applied: state.applied,
    delivered: state.delivered,
    installing: state.installing,
    repair: state.repair,
    removedAt: state.removedAt,
    tick: state.tick,
    timerAt: state.timerAt,
    timerTicks: state.timerTicks,
    random: state.random,
    proposed:
      state.proposed.length === 0
        ? []
        : state.proposed.map((range) => ({
            term: range.term,
            first: range.first,
            last: range.last,
          })),
    nextFetchId: state.nextFetchId,
    applyFetch: state.applyFetch,
    applyReady: state.applyReady,
    gapFetch: state.gapFetch,
    lastRequestId: state.lastRequestId,
    halted: state.halted,
    outbox: copy(state.outbox),
    grants: copy(state.grants),
    fetches: copy(state.fetches),
    rejected: copy(state.rejected),
    snapshots: copy(state.snapshots),
  };
}

/** PERF: most lists are empty most of the time, and an empty one costs a tenth of a copy. */
const copy = <Item>(list: readonly Item[]): Item[] => (list.length === 0 ? [] : list.slice());

function cloneRole(role: RoleState): RoleState {
  switch (role.name) {
    case 'follower':
      return {
        name: 'follower',
        leader: role.leader,
        reads: role.reads.length === 0 ? [] : role.reads.map((read) => ({ ...read })),
      };
    case 'preCandidate':
      return {
        name: 'preCandidate',
        yes: role.yes.slice(),
        no: role.no.slice(),
        electionVotes: role.electionVotes?.slice() ?? null,
      };
    case 'candidate':
      return { name: 'candidate', yes: role.yes.slice(), no: role.no.slice() };
    case 'leader':
      return {
        name: 'leader',
        peers: role.peers.map(cloneProgress),
        noopIndex: role.noopIndex,
        uncommittedBytes: role.uncommittedBytes,
        round: role.round,
        heartbeatAt: role.heartbeatAt,
        changing: role.changing,
        reads: role.reads.length === 0 ? [] : role.reads.map((read) => ({ ...read })),
        transferTo: role.transferTo,
        transferDeadline: role.transferDeadline,
        transferRound: role.transferRound,
      };
  }
}

function cloneLog(log: RaftLog): RaftLog {
  const tail = log.first > log.last ? [] : log.slice(log.first, log.last, Number.POSITIVE_INFINITY);
  const copy = new (log.constructor as typeof RaftLog)(
    log.baseIndex,
    log.baseTerm,
    log.last,
    log.lastTerm,
    tail,
  );
  copy.beforeTerm = log.beforeTerm;
  return copy;
}

/** PERF: by name and in the order of newWriteQueue, see cloneState. */
function cloneWriteQueue(writes: WriteQueue): WriteQueue {
  return {
    nextSeq: writes.nextSeq,
    persistedSeq: writes.persistedSeq,
    hardSeq: writes.hardSeq,
    dirty: writes.dirty,
    hardDirty: writes.hardDirty,
    truncateFrom: writes.truncateFrom,
    entries: writes.entries.length === 0 ? [] : writes.entries.slice(),
    snapshot: writes.snapshot,
    commitWritten: writes.commitWritten,
    durableIndex: writes.durableIndex,
    issued:
      writes.issued.length === 0
        ? []
        : writes.issued.map((order) => ({ seq: order.seq, last: order.last, tick: order.tick })),
    held:
      writes.held.length === 0
        ? []
        : writes.held.map((held) => ({ seq: held.seq, message: held.message })),
  };
}

/** PERF: by name and in the order of newProgress, see cloneState. */
function cloneProgress(peer: FollowerProgress): FollowerProgress {
  return {
    server: peer.server,
    state: peer.state,
    match: peer.match,
    next: peer.next,
    probeSent: peer.probeSent,
    commitSent: peer.commitSent,
    lastContactAt: peer.lastContactAt,
    roundAcked: peer.roundAcked,
    matchAtHeartbeat: peer.matchAtHeartbeat,
    snapshotAt: peer.snapshotAt,
    fetchId: peer.fetchId,
    fetchNext: peer.fetchNext,
    knownIndex: peer.knownIndex,
    knownTerm: peer.knownTerm,
    catchUpIndex: peer.catchUpIndex,
    catchUpStartedAt: peer.catchUpStartedAt,
    roundTicks: peer.roundTicks,
    window: cloneWindow(peer.window),
  };
}

/** The capacity of an empty window does not matter. */
const cloneWindow = ({ last, cost, head, count, bytes }: InflightWindow): InflightWindow =>
  count === 0
    ? { last: [], cost: [], head: 0, count: 0, bytes: 0 }
    : { last: last.slice(), cost: cost.slice(), head, count, bytes };
