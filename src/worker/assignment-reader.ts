/*
 * Reads the leader's stream of assignments, and starts and stops attempts accordingly. The stream
 * begins with a `set`, which lists everything that the node should run. After that, a `change`
 * lists only what to start and what to stop. The leader may send another `set` at any time.
 * session.ts runs the reader for as long as the worker is registered.
 *
 * An *epoch* is the unique number of an attempt. A *prefetched* attempt was sent ahead of time and
 * waits for a slot, so the worker can still *hand it back* to the leader.
 */

import type { ApplicationHosts } from '../model/services/addresses.ts';
import type { AssignmentUpdate, RegisterResponse } from '../protocol/schemas/workers.ts';
import type { CallFailure } from '../protocol/transport.ts';
import { pause } from '../shared/clock.ts';
import { jitter } from '../shared/random.ts';
import { CALL_TIMEOUT_MS, describeFailure } from './connection/port.ts';
import {
  type FinishedEpochs,
  isOlder,
  type ReconcilePlan,
  reconcile,
  type StateUpdate,
  type StateVersion,
} from './tasks/reconcile.ts';
import type { ReportsEnd, SessionParts } from './tasks/report-sender.ts';

/** What the reader shares with its session. */
export interface ReaderSession {
  readonly finishedEpochs: FinishedEpochs;
  readonly stats: { updates: number };
  sendHeartbeats(leader: string, registered: RegisterResponse, silenceMs: number): void;
  /**
   * Called before the attempts in the same update start. `isComplete` is true if `hosts` is the
   * complete list, and false if it holds only changes.
   */
  onHosts(hosts: ApplicationHosts, isComplete: boolean): void;
  onSetApplied(): void;
}

/** Why the stream is over. The top of session.ts describes each reason. */
export type AssignmentsEnd = ReportsEnd | 'removed';

type SetUpdate = Extract<StateUpdate, { readonly type: 'set' }>;

const RETRY_MS = 100;
const STREAM_BROKEN = 'the assignment stream ended unexpectedly';

export class AssignmentReader {
  readonly #parts: SessionParts;
  readonly #session: ReaderSession;
  /** The term and revision of the newest assignment update that this session has received. */
  #latestVersion: StateVersion = { term: 0, revision: 0 };
  /** The epochs of assignments that the last complete set has announced for later updates. */
  #laterEpochs = new Set<number>();

  constructor(parts: SessionParts, session: ReaderSession) {
    this.#parts = parts;
    this.#session = session;
  }

  /**
   * Accepts any version again. That is safe because only a leader with a quorum can register a
   * node, and the worker no longer reads the updates of earlier sessions.
   */
  onRegistered(): void {
    this.#latestVersion = { term: 0, revision: 0 };
  }

  /** Runs until `signal` is aborted, or until this manager sends no more assignments. */
  async run(
    leader: string,
    registered: RegisterResponse,
    signal: AbortSignal,
  ): Promise<AssignmentsEnd> {
    const { nodeId, clock, random, logger } = this.#parts;
    const { session } = registered;
    const open = () =>
      this.#parts.connection.watch(
        leader,
        { params: { id: nodeId }, query: { session }, body: null },
        { silenceMs: CALL_TIMEOUT_MS, signal },
      );

    let opened = await open();
    while (opened.kind === 'rejected' && opened.problem.code === 'overloaded') {
      if (signal.aborted) return 'lost';
      await pause(clock, jitter(random, 2 * (opened.problem.retryAfterMs ?? RETRY_MS)), signal);
      if (signal.aborted) return 'lost';
      opened = await open();
    }
    if (signal.aborted) return 'lost';
    if (opened.kind !== 'ok') return this.#onNotOpened(leader, opened);

    for await (const update of opened.lines) {
      if (signal.aborted) return 'lost';
      if (update.type === 'set') {
        // From now on, a silent connection counts as failed, unless the leader has said that it
        // sends no heartbeats on this stream.
        const silenceMs = update.quiet ? Number.POSITIVE_INFINITY : registered.leaseMs;
        this.#session.sendHeartbeats(leader, registered, silenceMs);
      }
      const endReason = this.#onUpdate(leader, update);
      if (endReason !== null) return endReason;
    }

    if (!signal.aborted) {
      this.#parts.connection.markFailed(leader, STREAM_BROKEN);
      logger.log('info', STREAM_BROKEN, { leader, session });
    }
    return 'lost';
  }

  #onNotOpened(leader: string, failure: CallFailure): AssignmentsEnd {
    const code = failure.kind === 'rejected' ? failure.problem.code : null;
    if (code === 'sessionSuperseded') return 'superseded';
    if (code === 'nodeNotFound') return 'unregistered';

    this.#parts.connection.markFailed(leader, describeFailure(failure));
    return 'lost';
  }

  /** Returns why the session is over, or null if it continues. */
  #onUpdate(leader: string, update: AssignmentUpdate): AssignmentsEnd | null {
    this.#session.stats.updates++;
    switch (update.type) {
      case 'heartbeat':
        return update.term < this.#latestVersion.term ? this.#leaveDeposed(leader) : null;
      case 'end':
        if (update.reason === 'sessionSuperseded') return 'superseded';
        if (update.reason === 'nodeRemoved') return 'removed';
        this.#parts.connection.markFailed(leader, update.reason, update.leader);
        return 'lost';
      case 'set':
      case 'change':
        if (update.term < this.#latestVersion.term) return this.#leaveDeposed(leader);
        if (!isOlder(update, this.#latestVersion)) this.#apply(update);
        return null;
    }
  }

  /** A leader with a stale term has been deposed, even if it does not know yet. */
  #leaveDeposed(leader: string): AssignmentsEnd {
    this.#parts.connection.markFailed(leader, 'its term is older than one already seen');
    return 'lost';
  }

  #apply(update: StateUpdate): void {
    const { attempts, outbox } = this.#parts;
    const { finishedEpochs } = this.#session;
    this.#latestVersion = { term: update.term, revision: update.revision };
    const plan = reconcile(update, {
      running: attempts.epochs(),
      isKnown: (epoch) =>
        attempts.has(epoch) || outbox.hasOutcome(epoch) || finishedEpochs.has(epoch),
    });

    if (update.hosts) this.#session.onHosts(update.hosts, update.type === 'set');
    if (update.type === 'set') this.#carryOutSet(update, plan);
    else this.#carryOut(plan);

    for (const { epoch, length } of update.histories ?? []) attempts.onHistoryGrown(epoch, length);
    finishedEpochs.pruneThrough(update.revision);

    if (update.type === 'set') {
      this.#updateVolumes(update);
      this.#session.onSetApplied();
    }
  }

  #carryOutSet(update: SetUpdate, plan: ReconcilePlan): void {
    const { attempts } = this.#parts;
    for (const assignment of update.assignments) attempts.refresh(assignment);
    this.#carryOut(plan);

    // A complete set replaces any changes that the worker has missed. One of those changes may have
    // recalled a prefetched attempt, so return all prefetched attempts.
    attempts.prefetched.handBackAll();
    this.#laterEpochs = new Set(update.later);
  }

  #carryOut(plan: ReconcilePlan): void {
    const { attempts } = this.#parts;
    for (const { epoch, reason } of plan.stop) {
      if (reason === 'handBack') attempts.handBack(epoch);
      else attempts.stop(epoch, reason);
    }
    for (const request of plan.neverStarted) attempts.neverStarted(request);

    for (const assignment of plan.start) {
      attempts.start(assignment);
      // If this attempt is prefetched, it is returned like the others of its set.
      const isRestOfSet = this.#laterEpochs.delete(assignment.epoch);
      if (isRestOfSet) attempts.handBack(assignment.epoch);
    }
  }

  #updateVolumes(update: SetUpdate): void {
    const { volumes, attempts } = this.#parts;
    if (update.volumes) volumes.change(update.volumes);

    const listLiveEpochs = () => [
      ...update.assignments.map(({ epoch }) => epoch),
      ...(update.later ?? []),
      ...attempts.epochs(),
    ];
    volumes.removeAbandoned(listLiveEpochs, update.volumes?.install);
  }
}
