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
} from '../../../raft/index.js';
import { entry, ix, OPTIONS, sid, tm, voters } from './network.js';

/** A single Raft core. The test plays its peers, its disk and its state machine. */

type Plain<M extends Message> = Omit<M, 'from' | 'to' | 'type'>;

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
  eager?: boolean;
}

export function initOf(start: SoloStart): RaftInit {
  const base = start.base ?? { index: 0, term: 0 };
  const entries = (start.log ?? []).map((term, at) => entry(base.index + 1 + at, term));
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
  readonly orders: WriteRequest[] = [];
  readonly applied: Entry[] = [];
  readonly reads: ReadGrant[] = [];
  readonly fetches: FetchRequest[] = [];
  readonly rejected: RejectedProposal[] = [];
  readonly snapshots: { to: number; term: number }[] = [];
  readonly id: number;
  readonly eager: boolean;

  constructor(start: SoloStart = {}, init: RaftInit = initOf(start)) {
    this.id = init.id;
    this.eager = start.eager ?? false;
    this.raft = new Raft(init, { ...OPTIONS, ...start.options });
    this.drain();
  }

  static from(init: RaftInit, eager = false): Solo {
    return new Solo({ eager }, init);
  }

  /** Creates a leader with no writes in flight. Its noop is committed, unless `open` is set. */
  static leading(start: SoloStart = {}, open = false): Solo {
    const solo = new Solo(start);
    solo.step({ type: 'campaign' });
    const count = start.count ?? 3;
    for (let peer = 1; peer <= count; peer += 1) {
      if (peer === solo.id) continue;
      solo.receive(peer, { type: 'preVoteResponse', term: solo.raft.term, granted: true });
    }
    solo.persist();
    for (let peer = 1; peer <= count; peer += 1)
      if (peer !== solo.id)
        solo.receive(peer, { type: 'voteResponse', term: solo.raft.term, granted: true });
    if (!solo.raft.isLeader) throw new Error('it does not lead');
    solo.persist();
    if (!open)
      for (let peer = 1; peer <= count; peer += 1)
        if (peer !== solo.id) solo.accept(peer, solo.raft.lastIndex);
    solo.persist();
    solo.sent.length = 0;
    return solo;
  }

  step(event: RaftEvent): StepResult {
    const outcome = this.raft.step(event);
    this.drain();
    return outcome;
  }

  drain(): void {
    const { effects } = this;
    while (this.raft.drain(effects)) {
      this.sent.push(...effects.send);
      this.orders.push(...effects.writes);
      this.applied.push(...effects.apply);
      this.reads.push(...effects.reads);
      this.fetches.push(...effects.fetch);
      this.rejected.push(...effects.rejected);
      this.snapshots.push(...effects.snapshots);
      const last = effects.apply[effects.apply.length - 1];
      if (last !== undefined) this.raft.step({ type: 'applied', index: last.index });
    }
    if (this.eager && this.orders.length > 0) this.persist();
  }

  /** Completes the first `count` writes. */
  persist(count = Number.MAX_SAFE_INTEGER): void {
    const newest = this.orders.splice(0, count).pop();
    if (newest !== undefined) this.step({ type: 'persisted', seq: newest.seq });
  }

  tick(count = 1): void {
    for (let at = 0; at < count; at += 1) this.step({ type: 'tick' });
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
  append(
    from: number,
    term: number,
    prevIndex: number,
    prevTerm: number,
    terms: number[],
    commit = 0,
  ): StepResult {
    const entries = terms.map((one, at) => entry(prevIndex + 1 + at, one));
    return this.receive(from, {
      type: 'appendRequest',
      term,
      prevIndex,
      prevTerm,
      commit,
      entries,
    } satisfies Record<keyof Plain<AppendRequest>, unknown> & {
      type: 'appendRequest';
      term: number;
    });
  }

  heartbeat(from: number, term: number, commit = 0, round = 1): StepResult {
    return this.receive(from, { type: 'heartbeat', term, commit, commitTerm: 0, round });
  }

  accept(from: number, matchIndex: number): StepResult {
    return this.receive(from, {
      type: 'appendResponse',
      term: this.raft.term,
      accepted: true,
      matchIndex,
      rejectedIndex: 0,
      hintIndex: 0,
      hintTerm: 0,
    } satisfies Record<keyof Plain<AppendResponse>, unknown> & {
      type: 'appendResponse';
      term: number;
    });
  }

  refuse(from: number, rejectedIndex: number, hintIndex: number, hintTerm: number): StepResult {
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

  askVote(
    from: number,
    term: number,
    lastIndex: number,
    lastTerm: number,
    transfer = false,
  ): StepResult {
    return this.receive(from, {
      type: 'voteRequest',
      term,
      lastIndex,
      lastTerm,
      transfer,
    } satisfies Record<keyof Plain<VoteRequest>, unknown> & {
      type: 'voteRequest';
      term: number;
    });
  }

  askPreVote(from: number, term: number, lastIndex: number, lastTerm: number): StepResult {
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
    return Array.from({ length: lastIndex - firstIndex + 1 }, (_, at) =>
      this.raft.termAt(ix(firstIndex + at)),
    );
  }
}
