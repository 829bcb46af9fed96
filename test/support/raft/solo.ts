/** A single Raft core. The test plays its peers, its disk and its state machine. */

import {
  type AppendRequest,
  type AppendResponse,
  type Configuration,
  createEffects,
  type Effects,
  type Entry,
  type FetchRequest,
  type Message,
  Raft,
  type RaftEvent,
  type RaftInit,
  type RaftOptions,
  type ReadGrant,
  type RejectedProposal,
  type SnapshotMeta,
  type StepResult,
  type VoteRequest,
  type WriteRequest,
} from '../../../raft/index.ts';
import { entry, ix, OPTIONS, sid, tm, voters } from './network.ts';

/** Requires every field of a message. The core would ignore an incomplete one as malformed. */
type AllFields<M extends Message> = Pick<M, 'type'> & Record<Exclude<keyof M, Address>, unknown>;
type Address = 'from' | 'to';

export interface AppendHeader {
  from: number;
  term: number;
  prevIndex: number;
  prevTerm: number;
  commit?: number;
}

interface Candidate {
  from: number;
  term: number;
  lastIndex: number;
  lastTerm: number;
}

interface Refusal {
  from: number;
  rejectedIndex: number;
  hintIndex: number;
  hintTerm: number;
}

/** The state in which the core starts. By default it is server 1 of three, with an empty log. */
export interface SoloStart {
  id?: number;
  count?: number;
  configuration?: Configuration;
  term?: number;
  vote?: number;
  commit?: number;
  /** The terms of the entries after the base. */
  log?: number[];
  base?: { index: number; term: number };
  applied?: number;
  /** How many of the newest entries it starts with in memory. */
  tail?: number;
  options?: Partial<RaftOptions>;
  seed?: number;
  /** Writes complete immediately. */
  instantDisk?: boolean;
}

export function initOf(start: SoloStart): RaftInit {
  const base = start.base ?? { index: 0, term: 0 };
  const entries = (start.log ?? []).map((term, i) => entry(base.index + 1 + i, term));
  const last = entries[entries.length - 1];
  const lastTerm = last?.term ?? tm(base.term);
  const snapshot: SnapshotMeta = {
    index: ix(base.index),
    term: tm(base.term),
    configuration: start.configuration ?? voters(start.count ?? 3),
  };
  return {
    id: sid(start.id ?? 1),
    hardState: {
      term: tm(start.term ?? lastTerm),
      vote: sid(start.vote ?? 0),
      commit: ix(start.commit ?? base.index),
    },
    snapshot,
    lastIndex: last?.index ?? ix(base.index),
    lastTerm,
    configurations: [],
    tail: start.tail === undefined ? entries : entries.slice(entries.length - start.tail),
    applied: ix(start.applied ?? base.index),
    seed: start.seed ?? 42,
  };
}

export class Solo {
  readonly raft: Raft;
  readonly effects: Effects = createEffects();
  readonly sent: Message[] = [];

  /** The writes that the core has issued, and `persist` has not completed. */
  readonly pendingWrites: WriteRequest[] = [];
  readonly applied: Entry[] = [];
  readonly reads: ReadGrant[] = [];
  readonly fetches: FetchRequest[] = [];
  readonly rejected: RejectedProposal[] = [];
  readonly snapshots: { to: number; term: number }[] = [];
  readonly id: number;
  readonly instantDisk: boolean;

  constructor(start: SoloStart = {}, init: RaftInit = initOf(start)) {
    this.id = init.id;
    this.instantDisk = start.instantDisk ?? false;
    this.raft = new Raft(init, { ...OPTIONS, ...start.options });
    this.drain();
  }

  static from(init: RaftInit, { instantDisk = false } = {}): Solo {
    return new Solo({ instantDisk }, init);
  }

  /**
   * Creates a leader with no writes in flight. By default, its peers have acknowledged its noop.
   */
  static leading(start: SoloStart = {}, { noopAcknowledged = true } = {}): Solo {
    const solo = new Solo(start);
    const peers = voters(start.count ?? 3).voters.filter((id) => id !== solo.id);

    solo.step({ type: 'campaign' });
    for (const peer of peers)
      solo.receive(peer, { type: 'preVoteResponse', term: solo.raft.term, granted: true });
    solo.persist();

    for (const peer of peers)
      solo.receive(peer, { type: 'voteResponse', term: solo.raft.term, granted: true });
    if (!solo.raft.isLeader) throw new Error('the server did not win its election');
    solo.persist();

    if (noopAcknowledged) {
      for (const peer of peers) solo.accept({ from: peer, matchIndex: solo.raft.lastIndex });
    }
    solo.persist();
    solo.sent.length = 0;
    return solo;
  }

  step(event: RaftEvent): StepResult {
    const outcome = this.raft.step(event);
    this.drain();
    return outcome;
  }

  /** Records the core's effects, and reports committed entries as applied. */
  drain(): void {
    const { effects } = this;
    while (this.raft.drain(effects)) {
      this.sent.push(...effects.send);
      this.pendingWrites.push(...effects.writes);
      this.applied.push(...effects.apply);
      this.reads.push(...effects.reads);
      this.fetches.push(...effects.fetch);
      this.rejected.push(...effects.rejected);
      this.snapshots.push(...effects.snapshots);
      const last = effects.apply[effects.apply.length - 1];
      if (last !== undefined) this.raft.step({ type: 'applied', index: last.index });
    }
    if (this.instantDisk && this.pendingWrites.length > 0) this.persist();
  }

  /** Completes the first `count` writes. */
  persist(count = Number.MAX_SAFE_INTEGER): void {
    const newest = this.pendingWrites.splice(0, count).pop();
    if (newest !== undefined) this.step({ type: 'persisted', seq: newest.seq });
  }

  tick(count = 1): void {
    for (let i = 0; i < count; i += 1) this.step({ type: 'tick' });
  }

  receive(
    from: number,
    message: { type: Message['type']; term: number } & Record<string, unknown>,
  ): StepResult {
    return this.step({
      type: 'message',
      message: { from: sid(from), to: sid(this.id), ...message } as unknown as Message,
    });
  }

  /**
   * Receives an append from `from`, with one entry for each of `terms` after (prevIndex, prevTerm).
   */
  append({ from, terms, commit = 0, ...header }: AppendHeader & { terms: number[] }): StepResult {
    const entries = terms.map((term, offset) => entry(header.prevIndex + 1 + offset, term));
    return this.receive(from, {
      type: 'appendRequest',
      ...header,
      commit,
      entries,
    } satisfies AllFields<AppendRequest>);
  }

  /** Receives a heartbeat. */
  heartbeat(heartbeat: {
    from: number;
    term: number;
    commit?: number;
    round?: number;
  }): StepResult {
    const { from, term, commit = 0, round = 1 } = heartbeat;
    return this.receive(from, { type: 'heartbeat', term, commit, commitTerm: 0, round });
  }

  /** Receives a follower's acknowledgement of the log up to `matchIndex`. */
  accept({ from, matchIndex }: { from: number; matchIndex: number }): StepResult {
    return this.receive(from, {
      type: 'appendResponse',
      term: this.raft.term,
      accepted: true,
      matchIndex,
      rejectedIndex: 0,
      hintIndex: 0,
      hintTerm: 0,
    } satisfies AllFields<AppendResponse>);
  }

  /** Receives a follower's rejection of an append. */
  refuse({ from, rejectedIndex, hintIndex, hintTerm }: Refusal): StepResult {
    return this.receive(from, {
      type: 'appendResponse',
      term: this.raft.term,
      accepted: false,
      matchIndex: 0,
      rejectedIndex,
      hintIndex,
      hintTerm,
    });
  }

  /** Receives a vote request. */
  askVote({ from, transfer = false, ...request }: Candidate & { transfer?: boolean }): StepResult {
    return this.receive(from, {
      type: 'voteRequest',
      ...request,
      transfer,
    } satisfies AllFields<VoteRequest>);
  }

  /** Receives a pre-vote request. */
  askPreVote({ from, term, lastIndex, lastTerm }: Candidate): StepResult {
    return this.receive(from, { type: 'preVoteRequest', term, lastIndex, lastTerm });
  }

  /** Removes and returns the sent messages of one type, optionally only those to one server. */
  take<T extends Message['type']>(type: T, to?: number): Extract<Message, { type: T }>[] {
    const found = this.sent.filter(
      (message): message is Extract<Message, { type: T }> =>
        message.type === type && (to === undefined || message.to === to),
    );
    for (const message of found) this.sent.splice(this.sent.indexOf(message), 1);
    return found;
  }

  get role(): string {
    return this.raft.status().role;
  }

  /** The terms of the entries after the base, as the core reports them. */
  get terms(): (number | null)[] {
    const { firstIndex, lastIndex } = this.raft.status();
    return Array.from({ length: lastIndex - firstIndex + 1 }, (_, i) =>
      this.raft.termAt(ix(firstIndex + i)),
    );
  }
}
