import Denque from 'denque';
import type { LogIndex, Term } from '../../../raft/ids.js';
import type { Block, Command, Outcome } from '../../model/command.js';
import type { ClusterTime, MonotonicTime } from '../../model/time.js';
import { QuorateError } from '../../protocol/errors.js';

/** One call of propose(). Its commands are always in the same block. */
interface Proposal {
  readonly commands: readonly Command[];
  readonly bytes: number;
  readonly deadlineMs: MonotonicTime;
  readonly resolve: (outcomes: Outcome[]) => void;
  readonly reject: (error: QuorateError) => void;
  settled: boolean;
}

/** A block in this leader's log that is not applied yet. */
export interface InFlight {
  readonly index: LogIndex;
  readonly term: Term;
  readonly block: Block;
  readonly proposals: readonly Proposal[];
  dead: boolean;
}

export interface ProposalLimits {
  readonly commandsMax: number;
  readonly bytesMax: number;
  readonly timeoutMs: number;
}

/**
 *   client    ordinary work
 *   worker    reports and registrations: limits are twice as high, because they free capacity
 *   internal  the leader's own commands: no limits
 */
export type ProposalClass = 'client' | 'worker' | 'internal';

export interface ProposalStats {
  proposals: number;
  commands: number;
  blocks: number;
  blockBytes: number;
  refused: number;
  unknown: number;
  timedOut: number;
}

/** The limits of a block, which is one value on disk and one part of a message. */
const BLOCK_BYTES_MAX = 1 << 20;
const BLOCK_COMMANDS_MAX = 4096;

/**
 * The result of proposing a block: its position in the log, `busy` to try again later, or
 * `refused`.
 */
export type Placed = { readonly index: LogIndex; readonly term: Term } | 'busy' | 'refused';

/**
 * Returns a command that the leader adds to a block with these commands, of at most `bytesMax`, or
 * null.
 */
export type Complete = (commands: readonly Command[], bytesMax: number) => Command | null;

/**
 * Commands from their proposal until they are applied: first in a queue, then in blocks in the log.
 * Limits count both. Commands enter the log in order.
 */
export class Proposals {
  readonly stats: ProposalStats = {
    proposals: 0,
    commands: 0,
    blocks: 0,
    blockBytes: 0,
    refused: 0,
    unknown: 0,
    timedOut: 0,
  };
  pendingCommands = 0;
  pendingBytes = 0;
  readonly #limits: ProposalLimits;
  readonly #queue = new Denque<Proposal>();
  readonly #inFlight = new Denque<InFlight>();
  /** A block that the log was too busy for. It must be proposed before all others. */
  #deferred: { block: Block; data: Uint8Array; proposals: Proposal[] } | null = null;

  constructor(limits: ProposalLimits) {
    this.#limits = limits;
  }

  get queued(): number {
    return this.#queue.length + (this.#deferred === null ? 0 : 1);
  }

  /** Whether commands wait, and the log was not busy at the last attempt. */
  get ready(): boolean {
    return this.#deferred === null && this.#queue.length > 0;
  }

  get blocksInFlight(): number {
    return this.#inFlight.length;
  }

  /** PERF: one promise for each call, not for each command. */
  add(
    commands: readonly Command[],
    bytes: number,
    kind: ProposalClass,
    nowMs: MonotonicTime,
  ): Promise<Outcome[]> {
    const { commandsMax, bytesMax, timeoutMs } = this.#limits;
    if (kind !== 'internal') {
      const factor = kind === 'worker' ? 2 : 1;
      // A proposal above the limits is accepted if nothing else waits, or it could never be.
      if (
        this.pendingCommands > 0 &&
        (this.pendingCommands + commands.length > commandsMax * factor ||
          this.pendingBytes + bytes > bytesMax * factor)
      ) {
        this.stats.refused += 1;
        return Promise.reject(
          new QuorateError(
            'overloaded',
            `${this.pendingCommands} commands (${this.pendingBytes} bytes) are waiting for their commit, which is the limit of this manager. ` +
              'The request had no effect: send it again later',
            this.#retryAfterMs(),
          ),
        );
      }
    }
    this.stats.proposals += 1;
    this.stats.commands += commands.length;
    this.pendingCommands += commands.length;
    this.pendingBytes += bytes;
    return new Promise((resolve, reject) => {
      this.#queue.push({
        commands,
        bytes,
        deadlineMs: nowMs + timeoutMs,
        resolve,
        reject,
        settled: false,
      });
    });
  }

  /**
   * Packs queued commands into as few blocks as possible, and proposes them until the log is busy.
   * Returns whether any was proposed.
   */
  pack(
    atMs: () => ClusterTime,
    encode: (block: Block) => Uint8Array,
    place: (data: Uint8Array) => Placed,
    complete: Complete,
  ): boolean {
    let placedAny = false;
    for (;;) {
      const packed = this.#deferred ?? this.#nextBlock(atMs, encode, complete);
      this.#deferred = null;
      if (packed === null) return placedAny;
      const placed = place(packed.data);
      if (placed === 'busy') {
        this.#deferred = packed;
        return placedAny;
      }
      if (placed === 'refused') {
        for (const proposal of packed.proposals) this.#refuse(proposal, notProposed());
        return placedAny;
      }
      placedAny = true;
      this.stats.blocks += 1;
      this.stats.blockBytes += packed.data.length;
      this.#abandonFrom(placed.index);
      this.#inFlight.push({
        index: placed.index,
        term: placed.term,
        block: packed.block,
        proposals: packed.proposals,
        dead: false,
      });
    }
  }

  #nextBlock(
    atMs: () => ClusterTime,
    encode: (block: Block) => Uint8Array,
    complete: Complete,
  ): { block: Block; data: Uint8Array; proposals: Proposal[] } | null {
    const proposals: Proposal[] = [];
    let bytes = 0;
    let count = 0;
    for (let head = this.#queue.peekFront(); head !== undefined; head = this.#queue.peekFront()) {
      if (head.settled) {
        this.#queue.shift();
        continue;
      }
      if (
        proposals.length > 0 &&
        (bytes + head.bytes > BLOCK_BYTES_MAX || count + head.commands.length > BLOCK_COMMANDS_MAX)
      )
        break;
      this.#queue.shift();
      proposals.push(head);
      bytes += head.bytes;
      count += head.commands.length;
    }
    if (proposals.length === 0) return null;
    const commands: Command[] = [];
    for (const proposal of proposals)
      for (const command of proposal.commands) commands.push(command);
    const last = complete(commands, BLOCK_BYTES_MAX - bytes);
    if (last !== null) {
      commands.push(last);
      proposals.push(this.#leaderProposal(last));
    }
    const block: Block = { atMs: atMs(), commands };
    return { block, data: encode(block), proposals };
  }

  /** A command that the leader adds to a block. Nobody waits for its outcome. */
  #leaderProposal(command: Command): Proposal {
    this.stats.proposals += 1;
    this.stats.commands += 1;
    this.pendingCommands += 1;
    return {
      commands: [command],
      bytes: 0,
      deadlineMs: Number.POSITIVE_INFINITY,
      resolve: () => {},
      reject: () => {},
      settled: false,
    };
  }

  /**
   * Removes and returns the block of an entry that is being applied, or null if this manager did
   * not propose it. Abandons older blocks.
   */
  take(index: LogIndex, term: Term): InFlight | null {
    for (
      let head = this.#inFlight.peekFront();
      head !== undefined && head.index <= index;
      head = this.#inFlight.peekFront()
    ) {
      this.#inFlight.shift();
      if (head.index === index && head.term === term && !head.dead) return head;
      this.#abandon(head);
    }
    return null;
  }

  /** Answers the callers of an applied block. `outcomes` has one outcome for each command. */
  answer(inFlight: InFlight, outcomes: Outcome[]): void {
    let at = 0;
    const whole = inFlight.proposals.length === 1;
    for (const proposal of inFlight.proposals) {
      const count = proposal.commands.length;
      this.#release(proposal);
      if (!proposal.settled) {
        proposal.settled = true;
        proposal.resolve(whole ? outcomes : outcomes.slice(at, at + count));
      }
      at += count;
    }
  }

  /** The entry will never be committed. */
  rejected(index: LogIndex, term: Term): void {
    for (let at = 0; at < this.#inFlight.length; at += 1) {
      const candidate = this.#inFlight.peekAt(at) as InFlight;
      if (candidate.index > index) break;
      if (candidate.index === index && candidate.term === term) this.#abandon(candidate);
    }
    while (this.#inFlight.peekFront()?.dead === true) this.#inFlight.shift();
  }

  /**
   * A snapshot replaced the state up to `index`. The outcomes of blocks up to there are unknown.
   */
  skippedTo(index: LogIndex): void {
    for (
      let head = this.#inFlight.peekFront();
      head !== undefined && head.index <= index;
      head = this.#inFlight.peekFront()
    ) {
      this.#inFlight.shift();
      this.#abandon(head);
    }
  }

  /** Refuses commands that are not in the log yet, which certainly had no effect. */
  refuseQueued(error: QuorateError): void {
    if (this.#deferred !== null)
      for (const proposal of this.#deferred.proposals) this.#refuse(proposal, error);
    this.#deferred = null;
    for (let head = this.#queue.shift(); head !== undefined; head = this.#queue.shift())
      this.#refuse(head, error);
  }

  /** Answers all callers, because nothing more will be applied here. */
  refuseAll(error: QuorateError): void {
    this.refuseQueued(error);
    for (let head = this.#inFlight.shift(); head !== undefined; head = this.#inFlight.shift())
      this.#abandon(head);
  }

  /**
   * Answers callers whose deadline has passed. Deadlines are in the order of proposals, so each
   * loop ends at the first that has not passed.
   */
  expire(nowMs: MonotonicTime): void {
    for (
      let head = this.#queue.peekFront();
      head !== undefined && head.deadlineMs <= nowMs;
      head = this.#queue.peekFront()
    ) {
      this.#queue.shift();
      if (!head.settled) this.stats.timedOut += 1;
      this.#refuse(head, notProposed());
    }
    // The deferred block will still be proposed with all its commands, so their outcome is unknown.
    if (this.#deferred !== null) this.#expireIn(this.#deferred.proposals, nowMs);
    for (let at = 0; at < this.#inFlight.length; at += 1)
      if (!this.#expireIn((this.#inFlight.peekAt(at) as InFlight).proposals, nowMs)) break;
  }

  /** Returns false if the deadline of the first has not passed. */
  #expireIn(proposals: readonly Proposal[], nowMs: MonotonicTime): boolean {
    for (const proposal of proposals) {
      if (proposal.deadlineMs > nowMs) return proposal !== proposals[0];
      if (proposal.settled) continue;
      this.stats.timedOut += 1;
      this.#rejectUnknown(proposal);
    }
    return true;
  }

  /**
   * A new block was written at `index`, so older blocks from there on were truncated from the log.
   */
  #abandonFrom(index: LogIndex): void {
    for (
      let last = this.#inFlight.peekBack();
      last !== undefined && last.index >= index;
      last = this.#inFlight.peekBack()
    ) {
      this.#inFlight.pop();
      this.#abandon(last);
    }
  }

  #abandon(block: InFlight): void {
    if (block.dead) return;
    block.dead = true;
    for (const proposal of block.proposals) {
      this.#release(proposal);
      this.#rejectUnknown(proposal);
    }
  }

  #rejectUnknown(proposal: Proposal): void {
    if (proposal.settled) return;
    proposal.settled = true;
    this.stats.unknown += 1;
    proposal.reject(
      new QuorateError(
        'outcomeUnknown',
        'the write was proposed, but it is not known whether it was committed. ' +
          'Send the same request again with the same ids: it takes effect only once',
      ),
    );
  }

  #refuse(proposal: Proposal, error: QuorateError): void {
    this.#release(proposal);
    if (proposal.settled) return;
    proposal.settled = true;
    proposal.reject(error);
  }

  #release(proposal: Proposal): void {
    this.pendingCommands -= proposal.commands.length;
    this.pendingBytes -= proposal.bytes;
  }

  #retryAfterMs(): number {
    return 250;
  }
}

const notProposed = (): QuorateError =>
  new QuorateError(
    'noLeader',
    'this manager does not lead, so it could not propose the write. The request had no effect: send it again',
    200,
  );
