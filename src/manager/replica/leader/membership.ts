import type { Configuration } from '../../../../raft/entry.ts';
import type { LogIndex, ServerId } from '../../../../raft/ids.ts';
import type { RaftStatus } from '../../../../raft/index.ts';
import type { MonotonicTime } from '../../../model/time.ts';
import { QuorateError } from '../../../protocol/errors.ts';
import type { ManagerEntry } from '../../membership/address-book.ts';
import { reconcile } from '../../membership/reconcile.ts';
import {
  type MemberChangeRequest,
  type MembershipDecision,
  move,
  type PeerHealth,
} from '../../membership/requests.ts';
import type { PeerTransport } from '../../peers/transport.ts';
import { LimitedLog } from '../../shared/log-limit.ts';
import type { PartsContext } from '../context.ts';
import { ReplicationLag } from './follower-lag.ts';

export interface MembershipHost
  extends Pick<PartsContext, 'self' | 'clock' | 'logger' | 'members' | 'step'> {
  readonly transport: Pick<PeerTransport, 'silentMs' | 'connectedMs'>;
  /** Null while this manager does not lead. */
  status(): RaftStatus | null;
  /** The newest configuration that this manager knows to be committed. */
  committedConfiguration(): Configuration | null;
  requestTick(): void;
  /** A manager that has diverged is still connected, but takes no part in Raft. */
  hasDiverged(server: ServerId): boolean;
}

interface PendingRequest {
  /** Computes the membership to change to (the `target`) from the current configuration. */
  readonly request: MemberChangeRequest;
  readonly deadline: number;
  readonly resolve: (entry: ManagerEntry) => void;
  readonly reject: (error: QuorateError) => void;
  /**
   * The log index of the configuration that was proposed for this request, and the manager that it
   * concerns. Null until the configuration has been proposed.
   */
  proposed: { readonly index: LogIndex; readonly manager: ManagerEntry } | null;
}

/** The interval at which the membership is reconciled and blocked requests are retried. */
const CHECK_MS = 200;
const REQUEST_TIMEOUT_MS = 10_000;
const RETRY_AFTER_MS = 1000;
const REPEAT_REFUSAL_MS = 300_000;

/**
 * Changes the membership on the leader. Requests are carried out one at a time. When no request is
 * waiting, `reconcile` decides whether the membership needs another change.
 */
export class Membership {
  readonly lag = new ReplicationLag();
  readonly #host: MembershipHost;
  readonly #pending: PendingRequest[] = [];
  readonly #refusedMoves: LimitedLog;
  readonly #startedAt: MonotonicTime;
  #checkedAt: MonotonicTime = Number.NEGATIVE_INFINITY;

  constructor(host: MembershipHost) {
    this.#host = host;
    this.#refusedMoves = new LimitedLog(host.logger, host.clock, REPEAT_REFUSAL_MS);
    this.#startedAt = host.clock.nowMs();
  }

  /**
   * Resolves with the changed entry when the first phase of the change is committed; further phases
   * follow by themselves. Rejects with a QuorateError: the reason of the rejection, or noLeader and
   * outcomeUnknown as for every write.
   */
  request(request: MemberChangeRequest): Promise<ManagerEntry> {
    return new Promise((resolve, reject) => {
      this.#pending.push({
        request,
        deadline: this.#host.clock.nowMs() + REQUEST_TIMEOUT_MS,
        resolve,
        reject,
        proposed: null,
      });
      // Let the next tick handle the request without waiting for CHECK_MS.
      this.#checkedAt = Number.NEGATIVE_INFINITY;
      this.#host.requestTick();
    });
  }

  get isBusy(): boolean {
    return this.#pending.length > 0;
  }

  /**
   * Whether the server was a voter after the last complete change. A new voter already votes during
   * its promotion, but the old voters cannot be spared before the promotion's last entry is committed.
   */
  isEstablishedVoter(server: ServerId): boolean {
    const committed = this.#host.committedConfiguration();
    return committed === null || (committed.outgoing ?? committed.voters).includes(server);
  }

  get health(): PeerHealth {
    const { self, clock, transport } = this.#host;
    const silentMs = (server: ServerId): number =>
      server === self ? 0 : transport.silentMs(server);
    return {
      silentMs,
      connectedMs: (server) =>
        server === self ? clock.nowMs() - this.#startedAt : transport.connectedMs(server),
      isReachable: (server) => silentMs(server) === 0 && !this.#host.hasDiverged(server),
    };
  }

  tick(): void {
    const nowMs = this.#host.clock.nowMs();
    if (nowMs - this.#checkedAt < CHECK_MS) return;
    this.#checkedAt = nowMs;

    const status = this.#host.status();
    this.lag.observe(status, nowMs);
    if (status === null) {
      this.#rejectAll();
      return;
    }

    this.#settleCommittedOrExpired(status, nowMs);
    const hasUncommittedChange = status.configurationIndex > status.commit;
    if (hasUncommittedChange) return;

    const next = this.#pending.find(({ proposed }) => proposed === null);
    if (next === undefined) this.#reconcile(status.configuration);
    else this.#execute(next, status.configuration);
  }

  #execute(pending: PendingRequest, configuration: Configuration): void {
    const decision = pending.request(configuration, this.health);
    if (decision.code !== 'target') {
      this.#settle(pending, decision);
      return;
    }

    const outcome = this.#host.step({ type: 'changeMembership', target: decision.target });
    if (outcome.code === 'proposed')
      pending.proposed = { index: outcome.first, manager: decision.manager };
    else if (outcome.code === 'rejected' && outcome.reason === 'unchanged')
      this.#settle(pending, { code: 'done', manager: decision.manager });
    else if (outcome.code === 'rejected' && outcome.reason === 'invalidTarget')
      this.#settle(pending, {
        code: 'rejected',
        reason: 'invalidRequest',
        text: outcome.text,
        isTemporary: false,
      });
    // Other rejections are temporary: a change or transfer in progress, or a new leader.
  }

  #settle(
    pending: PendingRequest,
    decision: Exclude<MembershipDecision, { code: 'target' }>,
  ): void {
    this.#pending.splice(this.#pending.indexOf(pending), 1);
    if (decision.code === 'done') pending.resolve(decision.manager);
    else
      pending.reject(
        new QuorateError(
          decision.reason,
          decision.text,
          decision.isTemporary ? RETRY_AFTER_MS : null,
        ),
      );
  }

  /**
   * Proposes at most one change that nobody has requested: the new address of a manager that has
   * moved, or else a change of who votes.
   */
  #reconcile(configuration: Configuration): void {
    const { members, logger, step } = this.#host;
    for (const [id, addresses] of members.moved) {
      const decision = move(id, addresses, members.moved)(configuration, this.health);
      const fields = { name: members.getName(id), server: id, ...addresses };
      if (decision.code === 'rejected') {
        const text = `the new address of manager ${fields.name} cannot be recorded: ${decision.text}`;
        this.#refusedMoves.log(fields.name, 'warn', text, { ...fields, code: decision.reason });
      }
      if (decision.code !== 'target') continue;

      const outcome = step({ type: 'changeMembership', target: decision.target });
      if (outcome.code === 'proposed')
        logger.log('info', 'a manager has moved to another address', fields);
      return;
    }

    const target = reconcile(configuration, this.health);
    if (target === null) return;
    const outcome = step({ type: 'changeMembership', target });
    if (outcome.code === 'proposed')
      logger.log('info', 'the membership changes', {
        voters: target.voters,
        learners: target.learners,
      });
  }

  #settleCommittedOrExpired({ commit }: RaftStatus, nowMs: MonotonicTime): void {
    for (const pending of [...this.#pending]) {
      if (pending.proposed !== null && pending.proposed.index <= commit)
        this.#settle(pending, { code: 'done', manager: pending.proposed.manager });
      else if (nowMs > pending.deadline) {
        const text =
          'the membership could not be changed in time, because another change is in progress or too few managers can be reached: try again';
        this.#settle(pending, {
          code: 'rejected',
          reason: pending.proposed === null ? 'membershipChangeInProgress' : 'outcomeUnknown',
          text,
          isTemporary: true,
        });
      }
    }
  }

  #rejectAll(): void {
    for (const pending of [...this.#pending]) {
      const text = 'this manager is no longer the leader: send the request again';
      this.#settle(pending, {
        code: 'rejected',
        reason: pending.proposed === null ? 'noLeader' : 'outcomeUnknown',
        text,
        isTemporary: true,
      });
    }
  }
}
