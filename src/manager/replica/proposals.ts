/*
 * Tracks proposed commands until they are applied, and answers their callers. A proposal passes
 * through these stages, in the order of arrival:
 *
 * 1. Queued: `add` has accepted the proposal. If it is rejected now, it has had no effect.
 * 2. Deferred: `pack` has put the proposal into a batch, but the log was busy. Most skip this
 *    stage.
 * 3. In flight: The batch is in the log. When it is applied, `resolve` returns the outcomes.
 *
 * If a batch in flight times out or is overwritten, another leader may still commit it. Its callers
 * are then told that the outcome is unknown.
 */
import Denque from 'denque';
import type { LogIndex, Term } from '../../../raft/ids.ts';
import type { Command, CommandBatch, Outcome } from '../../model/command.ts';
import type { ClusterTime, MonotonicTime } from '../../model/time.ts';
import { type ErrorCode, QuorateError } from '../../protocol/errors.ts';
import { MAX_BATCH_BYTES } from '../shared/pack-reads.ts';
import { NO_LEADER_RETRY_MS } from './errors.ts';

/** One call of propose(). Its commands are always in the same batch. */
interface Proposal {
  readonly commands: readonly Command[];
  readonly bytes: number;
  readonly kind: ProposalClass;
  readonly deadline: MonotonicTime;
  readonly resolve: (outcomes: Outcome[]) => void;
  readonly reject: (error: QuorateError) => void;
  /**
   * Whether the caller has its answer. A proposal that times out in a batch is settled, but counts
   * towards the limits until that batch is applied or abandoned.
   */
  settled: boolean;
}

/** An encoded batch that is ready to be appended to the log. */
interface PackedBatch {
  readonly batch: CommandBatch;
  readonly data: Uint8Array;
  readonly proposals: Proposal[];
}

type BatchEncoder = (batch: CommandBatch) => Uint8Array;

/** A batch in this leader's log that is not applied yet. */
export interface InFlightBatch {
  readonly index: LogIndex;
  readonly term: Term;
  readonly batch: CommandBatch;
  readonly proposals: readonly Proposal[];
  /** Whether the callers were told that the outcome is unknown. */
  abandoned: boolean;
}

export interface ProposalLimits {
  readonly maxCommands: number;
  readonly maxBytes: number;
  readonly timeoutMs: number;
}

/**
 * Who has proposed the commands, which decides how the limits apply:
 *
 *   client    ordinary work
 *   worker    reports and registrations: limits are twice as high, because they free capacity
 *   internal  the leader's own commands: no limits
 */
export type ProposalClass = 'client' | 'worker' | 'internal';

/** A batch is closed when it reaches this many commands, or MAX_BATCH_BYTES. */
const MAX_BATCH_COMMANDS = 4096;
/**
 * The maximum size of an encoded entry, regardless of the sizes that callers have estimated. The
 * limit is half of a frame between peers, so that a task's record still fits into a frame after its
 * attempts have added their data.
 */
export const MAX_ENTRY_BYTES = 32 << 20;
const RETRY_AFTER_MS = 250;
/** Only the command that a `BatchCompleter` adds has no deadline, because it has no caller. */
const NO_DEADLINE = Number.POSITIVE_INFINITY;

/** A proposed batch's position in the log, `busy` to retry later, or `rejected`. */
export type AppendResult = { readonly index: LogIndex; readonly term: Term } | 'busy' | 'rejected';

/** Returns a command of at most `maxBytes` for the leader to append to a batch, or null. */
export type BatchCompleter = (batch: CommandBatch, maxBytes: number) => Command | null;

/** The limits count all commands that are queued, deferred or in flight. */
export class Proposals {
  readonly stats = {
    proposals: 0,
    commands: 0,
    rejected: 0,
    unknown: 0,
  };
  pendingCommands = 0;
  pendingBytes = 0;
  /** The numbers of pending proposals of the classes `client` and `worker`. */
  pendingOfClients = 0;
  pendingOfWorkers = 0;
  readonly #limits: ProposalLimits;
  readonly #onUnencodable: (error: QuorateError) => void;
  readonly #queue = new Denque<Proposal>();
  readonly #inFlight = new Denque<InFlightBatch>();
  /** A batch that the log was too busy for. It must be proposed before all others. */
  #deferred: PackedBatch | null = null;

  /**
   * `onUnencodable` is called whenever a proposal is rejected because it is too large or cannot be
   * encoded.
   */
  constructor(limits: ProposalLimits, onUnencodable: (error: QuorateError) => void = () => {}) {
    this.#limits = limits;
    this.#onUnencodable = onUnencodable;
  }

  /** The number of proposals that are not in the log yet. A deferred batch counts as one. */
  get queued(): number {
    return this.#queue.length + (this.#deferred === null ? 0 : 1);
  }

  /** Whether commands wait, and the log was not busy at the last attempt. */
  get ready(): boolean {
    return this.#deferred === null && this.#queue.length > 0;
  }

  get batchesInFlight(): number {
    return this.#inFlight.length;
  }

  /** The commands that are in no batch yet, oldest first. */
  *listQueued(): Iterable<Command> {
    for (let i = 0; i < this.#queue.length; i += 1)
      yield* (this.#queue.peekAt(i) as Proposal).commands;
  }

  /** PERF: one promise for each call, not for each command. */
  add(
    commands: readonly Command[],
    bytes: number,
    kind: ProposalClass,
    nowMs: MonotonicTime,
  ): Promise<Outcome[]> {
    if (!this.#hasRoom(commands.length, bytes, kind)) {
      this.stats.rejected += 1;
      return Promise.reject(overloaded(this.pendingCommands, this.pendingBytes));
    }

    this.stats.proposals += 1;
    this.stats.commands += commands.length;
    this.pendingCommands += commands.length;
    this.pendingBytes += bytes;
    if (kind === 'client') this.pendingOfClients += 1;
    if (kind === 'worker') this.pendingOfWorkers += 1;

    return new Promise((resolve, reject) => {
      this.#queue.push({
        commands,
        bytes,
        kind,
        deadline: nowMs + this.#limits.timeoutMs,
        resolve,
        reject,
        settled: false,
      });
    });
  }

  /** Queues a small command of the leader ahead of all others. Nobody waits for its outcome. */
  addFirst(command: Command, nowMs: MonotonicTime): void {
    const deadline = nowMs + this.#limits.timeoutMs;
    this.#queue.unshift({ ...this.#leaderProposal(command), deadline });
  }

  #hasRoom(commandCount: number, bytes: number, kind: ProposalClass): boolean {
    if (kind === 'internal') return true;
    // A proposal that exceeds the limits is accepted if nothing else is waiting. Otherwise such a
    // proposal could never be accepted.
    if (this.pendingCommands <= 0) return true;

    const { maxCommands, maxBytes } = this.#limits;
    const factor = kind === 'worker' ? 2 : 1;
    const exceedsLimits =
      this.pendingCommands + commandCount > maxCommands * factor ||
      this.pendingBytes + bytes > maxBytes * factor;
    return !exceedsLimits;
  }

  /**
   * Proposes the queued commands in batches until the log is busy. Returns whether any batch was
   * appended.
   */
  pack(
    now: () => ClusterTime,
    encode: BatchEncoder,
    append: (data: Uint8Array) => AppendResult,
    complete: BatchCompleter,
  ): boolean {
    let appendedAny = false;
    for (;;) {
      const packed = this.#deferred ?? this.#nextBatch(now, encode, complete);
      this.#deferred = null;
      if (packed === null) return appendedAny;

      const appended = append(packed.data);
      if (appended === 'busy') {
        this.#deferred = packed;
        return appendedAny;
      }
      if (appended === 'rejected') {
        for (const proposal of packed.proposals) this.#reject(proposal, notProposed());
        return appendedAny;
      }

      appendedAny = true;
      this.#abandonFrom(appended.index);
      this.#inFlight.push({
        index: appended.index,
        term: appended.term,
        batch: packed.batch,
        proposals: packed.proposals,
        abandoned: false,
      });
    }
  }

  /** Moves as many queued proposals as fit into the empty `proposals`, and returns their bytes. */
  #fillFromQueue(proposals: Proposal[]): number {
    let bytes = 0;
    let count = 0;
    for (let head = this.#queue.peekFront(); head !== undefined; head = this.#queue.peekFront()) {
      if (head.settled) {
        this.#queue.shift();
        continue;
      }
      const isFull =
        bytes + head.bytes > MAX_BATCH_BYTES || count + head.commands.length > MAX_BATCH_COMMANDS;
      if (isFull && proposals.length > 0) break;

      this.#queue.shift();
      proposals.push(head);
      bytes += head.bytes;
      count += head.commands.length;
    }
    return bytes;
  }

  /** Builds and encodes the next batch. Returns null if no proposal is waiting. */
  #nextBatch(
    now: () => ClusterTime,
    encode: BatchEncoder,
    complete: BatchCompleter,
  ): PackedBatch | null {
    const proposals: Proposal[] = [];
    const bytes = this.#fillFromQueue(proposals);
    if (proposals.length === 0) return null;

    const commands: Command[] = [];
    appendCommands(commands, proposals);
    const batch: CommandBatch = { at: now(), commands };
    const leaderCommand = complete(batch, MAX_BATCH_BYTES - bytes);
    if (leaderCommand !== null) {
      commands.push(leaderCommand);
      proposals.push(this.#leaderProposal(leaderCommand));
    }

    const data = encodeEntry(batch, encode);
    if (!(data instanceof QuorateError)) return { batch, data, proposals };

    // The batch is too large, or one of its commands cannot be encoded.
    const rest = this.#keepStorable(proposals, batch.at, encode);
    // Change the array in place, because the scheduler identifies the batch by it. An assignment
    // that relied on a removed command is harmless, as `apply` checks it again.
    commands.length = 0;
    appendCommands(commands, rest);
    return { batch, data: encode(batch), proposals: rest };
  }

  /**
   * Returns the proposals that fit into one entry. A proposal that cannot be stored even on its own
   * is rejected, and the proposals that no longer fit go back to the front of the queue.
   */
  #keepStorable(proposals: readonly Proposal[], at: ClusterTime, encode: BatchEncoder): Proposal[] {
    const kept: Proposal[] = [];
    const later: Proposal[] = [];
    let bytes = 0;
    for (const proposal of proposals) {
      const data = encodeEntry({ at, commands: proposal.commands }, encode);
      if (data instanceof QuorateError) {
        this.#onUnencodable(data);
        this.#reject(proposal, data);
        continue;
      }

      bytes += data.length;
      // The command that the leader has added belongs to this batch, and is small.
      const isAddedByLeader = proposal.deadline === NO_DEADLINE;
      if (bytes <= MAX_ENTRY_BYTES || isAddedByLeader) kept.push(proposal);
      else later.push(proposal);
    }

    for (const proposal of later.reverse()) this.#queue.unshift(proposal);
    return kept;
  }

  /** A command that the leader adds to a batch. Nobody waits for its outcome. */
  #leaderProposal(command: Command): Proposal {
    this.stats.proposals += 1;
    this.stats.commands += 1;
    this.pendingCommands += 1;
    return {
      commands: [command],
      bytes: 0,
      kind: 'internal',
      deadline: NO_DEADLINE,
      resolve: () => {},
      reject: () => {},
      settled: false,
    };
  }

  /**
   * Called when an entry is about to be applied. Removes and returns the entry's batch, or null if
   * this manager did not propose the entry. Older batches are abandoned.
   */
  take(index: LogIndex, term: Term): InFlightBatch | null {
    for (
      let head = this.#inFlight.peekFront();
      head !== undefined && head.index <= index;
      head = this.#inFlight.peekFront()
    ) {
      this.#inFlight.shift();
      if (head.index === index && head.term === term && !head.abandoned) return head;
      this.#abandon(head);
    }
    return null;
  }

  /** Settles the callers of an applied batch. `outcomes` has one outcome for each command. */
  resolve(inFlight: InFlightBatch, outcomes: Outcome[]): void {
    let offset = 0;
    const isOnlyProposal = inFlight.proposals.length === 1;
    for (const proposal of inFlight.proposals) {
      const count = proposal.commands.length;
      this.#release(proposal);
      if (!proposal.settled) {
        proposal.settled = true;
        proposal.resolve(isOnlyProposal ? outcomes : outcomes.slice(offset, offset + count));
      }
      offset += count;
    }
  }

  /**
   * Called when the core will not report the outcome of an entry. The entry's callers are told that
   * the outcome is unknown.
   */
  abandonEntry(index: LogIndex, term: Term): void {
    for (let i = 0; i < this.#inFlight.length; i += 1) {
      const candidate = this.#inFlight.peekAt(i) as InFlightBatch;
      if (candidate.index > index) break;
      if (candidate.index === index && candidate.term === term) this.#abandon(candidate);
    }
    while (this.#inFlight.peekFront()?.abandoned === true) this.#inFlight.shift();
  }

  /** A snapshot replaced the state up to `index`, so outcomes up to there are unknown. */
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

  /** Rejects commands that are not in the log yet, which certainly had no effect. */
  rejectQueued(error: QuorateError): void {
    if (this.#deferred !== null) {
      for (const proposal of this.#deferred.proposals) this.#reject(proposal, error);
    }
    this.#deferred = null;
    for (let head = this.#queue.shift(); head !== undefined; head = this.#queue.shift())
      this.#reject(head, error);
  }

  /** Settles all callers, because nothing more will be applied here. */
  rejectAll(error: QuorateError): void {
    this.rejectQueued(error);
    for (let head = this.#inFlight.shift(); head !== undefined; head = this.#inFlight.shift())
      this.#abandon(head);
  }

  /**
   * Rejects expired proposals. The proposals are in the order of their deadlines, so each loop
   * stops at the first deadline that has not passed.
   */
  expire(nowMs: MonotonicTime): void {
    for (
      let head = this.#queue.peekFront();
      head !== undefined && head.deadline <= nowMs;
      head = this.#queue.peekFront()
    ) {
      this.#queue.shift();
      this.#reject(head, notProposed());
    }

    // The deferred batch will still be proposed with all its commands, so their outcome is unknown.
    if (this.#deferred !== null) this.#expireIn(this.#deferred.proposals, nowMs);
    for (let i = 0; i < this.#inFlight.length; i += 1) {
      const { proposals } = this.#inFlight.peekAt(i) as InFlightBatch;
      const oldest = proposals[0];
      if (oldest !== undefined && oldest.deadline > nowMs) break;
      this.#expireIn(proposals, nowMs);
    }
  }

  /** Tells the callers of a batch's expired proposals that the outcome is unknown. */
  #expireIn(proposals: readonly Proposal[], nowMs: MonotonicTime): void {
    for (const proposal of proposals) {
      if (proposal.deadline > nowMs) return;
      if (proposal.settled) continue;
      this.#rejectUnknown(proposal);
    }
  }

  /** A new batch was written at `index`, so older batches from there on were truncated. */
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

  #abandon(batch: InFlightBatch): void {
    if (batch.abandoned) return;
    batch.abandoned = true;
    for (const proposal of batch.proposals) {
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

  #reject(proposal: Proposal, error: QuorateError): void {
    this.#release(proposal);
    if (proposal.settled) return;
    proposal.settled = true;
    proposal.reject(error);
  }

  /**
   * Stops counting a proposal towards the limits. Must be called exactly once for each proposal.
   */
  #release(proposal: Proposal): void {
    this.pendingCommands -= proposal.commands.length;
    this.pendingBytes -= proposal.bytes;
    if (proposal.kind === 'client') this.pendingOfClients -= 1;
    if (proposal.kind === 'worker') this.pendingOfWorkers -= 1;
  }
}

function appendCommands(target: Command[], proposals: readonly Proposal[]): void {
  for (const proposal of proposals) {
    for (const command of proposal.commands) target.push(command);
  }
}

/**
 * Encodes a batch as the data of a log entry, or returns an error that says why it cannot be
 * stored.
 */
function encodeEntry(batch: CommandBatch, encode: BatchEncoder): Uint8Array | QuorateError {
  const refuse = (code: ErrorCode, reason: string) =>
    new QuorateError(
      code,
      `a ${batch.commands[0]?.type} command cannot be stored, and had no effect: ${reason}`,
    );

  try {
    const data = encode(batch);
    return data.length <= MAX_ENTRY_BYTES
      ? data
      : refuse(
          'bodyTooLarge',
          `it has ${data.length} bytes, and at most ${MAX_ENTRY_BYTES} are allowed: split it`,
        );
  } catch (cause) {
    return refuse('invalidRequest', (cause as Error).message);
  }
}

const overloaded = (pendingCommands: number, pendingBytes: number): QuorateError =>
  new QuorateError(
    'overloaded',
    `${pendingCommands} commands (${pendingBytes} bytes) are waiting for their commit, which is the limit of this manager. ` +
      'The request had no effect: send it again later',
    RETRY_AFTER_MS,
  );

const notProposed = (): QuorateError =>
  new QuorateError(
    'noLeader',
    'this manager does not lead, so it could not propose the write. The request had no effect: send it again',
    NO_LEADER_RETRY_MS,
  );
