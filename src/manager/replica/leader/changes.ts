import type { RaftEvent } from '../../../../raft/event.ts';
import { NO_SERVER, type ServerId } from '../../../../raft/ids.ts';
import type { Raft } from '../../../../raft/raft.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import type { PartsContext } from '../context.ts';
import { RecentDurations } from '../recent-durations.ts';

/**
 * The reasons why a manager campaigns, which say how it lost its last leader.
 *
 *   startup            It has found no leader since it started.
 *   electionTimeout    The leader was connected but silent, so it stalled or packets were lost.
 *   connectionLost     The leader was silent, and the connection to it was down.
 *   connectionRefused  The leader's port was closed, so its process has ended.
 *   transfer           The leader handed over the leadership.
 *   higherTerm         Another manager began an election, which produced no leader.
 *   steppedDown        This manager was itself the last leader.
 */
export const CAMPAIGN_REASONS = [
  'startup',
  'electionTimeout',
  'connectionLost',
  'connectionRefused',
  'transfer',
  'higherTerm',
  'steppedDown',
] as const;
export type CampaignReason = (typeof CAMPAIGN_REASONS)[number];

/**
 * The reasons why a leader hands leadership over voluntarily. `transfer` means that an operator has
 * asked for it.
 */
const HANDOVER_REASONS = ['transfer', 'shutdown', 'removal', 'clockWrong', 'diskFull'] as const;
export type HandoverReason = (typeof HANDOVER_REASONS)[number];

/**
 * The reasons why a manager stops leading. These are the involuntary ones:
 *
 *   quorumLost   It did not hear from a majority for a whole election timeout.
 *   diskStalled  A write to its disk hung for 5 s or more.
 *   higherTerm   The other managers held an election without it.
 *   diverged     Its state differed from that of the majority.
 *   fatalError   It failed, and has logged the error before.
 */
export const STEP_DOWN_REASONS = [
  ...HANDOVER_REASONS,
  'quorumLost',
  'diskStalled',
  'higherTerm',
  'diverged',
  'fatalError',
] as const;
export type StepDownReason = (typeof STEP_DOWN_REASONS)[number];

const zeros = <Name extends string>(names: readonly Name[]): Record<Name, number> =>
  Object.fromEntries(names.map((name) => [name, 0])) as Record<Name, number>;

/** Logs and counts why this manager campaigns, wins and steps down. It decides nothing. */
export class LeaderChanges {
  /**
   * The counts since the process started. All rounds of voting until a leader is known count as one
   * campaign.
   */
  readonly counts = {
    campaigns: zeros(CAMPAIGN_REASONS),
    electionsWon: zeros(CAMPAIGN_REASONS),
    stepDowns: zeros(STEP_DOWN_REASONS),
  };
  /**
   * The reason for the current or next campaign. On a leader, this is the reason for the campaign
   * that it won.
   */
  campaignReason: CampaignReason = 'startup';
  /** The durations of synced writes. */
  readonly writes: RecentDurations;
  readonly #context: PartsContext;
  /** How late the ticks were. */
  readonly #tickDelays: RecentDurations;
  /** The leader after the previous event, or NO_SERVER if none was known then. */
  #leader: ServerId = NO_SERVER;
  /** Like `#leader`, but keeps its value while no leader is known. */
  #lastKnownLeader: ServerId = NO_SERVER;
  /** When `#leader` last changed, or else when the process started. */
  #changedAt: MonotonicTime;
  /** Whether a campaign has been counted since the last leader became known. */
  #hasCampaigned = false;
  #isHandingOver = false;
  #handoverReason: HandoverReason = 'transfer';
  /** When the last message of each manager arrived. */
  readonly #heardAt = new Map<ServerId, MonotonicTime>();

  constructor(context: PartsContext, tickDelays: RecentDurations) {
    this.#context = context;
    this.#tickDelays = tickDelays;
    this.writes = new RecentDurations(context.clock);
    this.#changedAt = context.clock.nowMs();
  }

  /** For how long this manager has known no leader, or null if it knows a leader. */
  get leaderlessMs(): number | null {
    return this.#leader === NO_SERVER ? this.#context.clock.nowMs() - this.#changedAt : null;
  }

  /** How long ago the last message of a manager arrived. Infinite if none has arrived. */
  getSilentMs(server: ServerId): number {
    return this.#context.clock.nowMs() - (this.#heardAt.get(server) ?? Number.NEGATIVE_INFINITY);
  }

  /** Called before a `transferLeadership` event. A transfer in progress keeps its reason. */
  expectHandover(reason: HandoverReason): void {
    if (!this.#isHandingOver) this.#handoverReason = reason;
  }

  /** Called after the core has handled the event. */
  observe(raft: Raft, event: RaftEvent): void {
    const { clock, members } = this.#context;
    // The order matters: a step-down is explained by `#isHandingOver` as it was before the event.
    this.#observeLeader(raft, event);
    this.#observeHandover(raft, event);
    if (event.type === 'message' && members.entry(event.message.from) !== null)
      this.#heardAt.set(event.message.from, clock.nowMs());
  }

  #observeLeader(raft: Raft, event: RaftEvent): void {
    const { self } = this.#context;
    const { leader } = raft;
    if (leader === this.#leader) {
      if (raft.isCampaigning) this.#recordCampaignOnce(raft);
      return;
    }

    if (this.#leader === self)
      this.#recordStepDown(raft, this.#explainStepDown(raft, event), event);
    else if (this.#leader !== NO_SERVER) this.campaignReason = this.#explainLoss(event);

    const hasWon = leader === self;
    // A single voter wins within one event, and is never seen campaigning.
    if (raft.isCampaigning || hasWon) this.#recordCampaignOnce(raft);
    if (hasWon) this.counts.electionsWon[this.campaignReason] += 1;

    if (leader !== NO_SERVER) {
      this.#lastKnownLeader = leader;
      this.#hasCampaigned = false;
    }
    this.#leader = leader;
    this.#changedAt = this.#context.clock.nowMs();
  }

  #observeHandover(raft: Raft, event: RaftEvent): void {
    const isHandingOver = raft.transferringTo !== NO_SERVER;
    // The core starts a transfer by itself only if its leader is no longer a voter.
    if (isHandingOver && !this.#isHandingOver && event.type !== 'transferLeadership')
      this.#handoverReason = 'removal';
    this.#isHandingOver = isHandingOver;
  }

  /**
   * Called when this manager stops taking part in Raft. The core has no event for that, so
   * `observe` would not notice it.
   */
  leave(raft: Raft, reason: StepDownReason): void {
    if (this.#leader === this.#context.self) this.#recordStepDown(raft, reason, null);
    if (this.#leader !== NO_SERVER) this.#changedAt = this.#context.clock.nowMs();
    this.#leader = NO_SERVER;
  }

  #explainStepDown(raft: Raft, event: RaftEvent): StepDownReason {
    if (event.type !== 'message') return raft.hasHungDisk ? 'diskStalled' : 'quorumLost';
    const { message } = event;
    if (message.type === 'removed') return 'removal';
    // A slow successor may campaign after the transfer has expired.
    const isFromSuccessor = message.type === 'voteRequest' && message.transfer;
    return this.#isHandingOver || isFromSuccessor ? this.#handoverReason : 'higherTerm';
  }

  /** Why this follower has lost its leader. */
  #explainLoss(event: RaftEvent): CampaignReason {
    if (event.type === 'down') return 'connectionRefused';
    if (event.type === 'message')
      return event.message.type === 'timeoutNow' ? 'transfer' : 'higherTerm';
    const isDisconnected = this.#context.transport.silentMs(this.#leader) > 0;
    return isDisconnected ? 'connectionLost' : 'electionTimeout';
  }

  #recordCampaignOnce({ term }: Raft): void {
    if (this.#hasCampaigned) return;
    const { logger, members } = this.#context;
    const reason = this.campaignReason;
    this.#hasCampaigned = true;
    this.counts.campaigns[reason] += 1;

    const isPlanned = reason === 'startup' || reason === 'transfer';
    logger.log(isPlanned ? 'info' : 'warn', 'this manager campaigns to become the leader', {
      reason,
      term,
      lastLeader: members.entry(this.#lastKnownLeader)?.name ?? null,
      leaderSilentMs: this.#getSilentMs(this.#lastKnownLeader),
      ...this.#getStalls(),
    });
  }

  #recordStepDown({ term }: Raft, reason: StepDownReason, event: RaftEvent | null): void {
    const { logger, members, self } = this.#context;
    this.campaignReason = 'steppedDown';
    this.counts.stepDowns[reason] += 1;

    const others = members.managers.filter(({ id }) => id !== self);
    const isPlanned = reason === 'transfer' || reason === 'shutdown' || reason === 'removal';
    logger.log(isPlanned ? 'info' : 'warn', 'this manager is no longer the leader', {
      reason,
      term,
      ...(event?.type === 'message' && { learnedFrom: members.getName(event.message.from) }),
      silentMs: Object.fromEntries(others.map(({ id, name }) => [name, this.#getSilentMs(id)])),
      ...this.#getStalls(),
    });
  }

  /** Returns null if no message of the server has arrived. */
  #getSilentMs(server: ServerId): number | null {
    const heardAt = this.#heardAt.get(server);
    return heardAt === undefined ? null : Math.round(this.#context.clock.nowMs() - heardAt);
  }

  /** The longest recent delays on this machine, which may explain a change of leader. */
  #getStalls(): { eventLoopDelayMs: number; diskWriteMs: number } {
    return {
      eventLoopDelayMs: Math.round(this.#tickDelays.longestMs),
      diskWriteMs: Math.round(this.writes.longestMs),
    };
  }
}
