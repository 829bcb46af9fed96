/*
 * Starts and stops this node's attempts, and puts their outcomes into the outbox. An attempt is
 * identified by its *epoch*, a number that is unique in the cluster. It takes these steps, and
 * usually passes the first four without waiting:
 *
 *   start         wait until an older attempt of the same task has ended
 *   #begin        wait for a slot if it is prefetched, or for its lease if it is exclusive
 *   #reserve      wait for a thread or process of its executor
 *   DeviceQueue   wait for its devices
 *   #launch       hand it to the executor, and start its timeout
 *   #onFinished   wait for any code that has outlived the stop timeout
 *   #end          free its resources, queue its outcome, and begin its successor
 *
 * - No attempt starts twice, and each task has only one attempt beyond the first step.
 * - An attempt can be stopped at any step. Its outcome is queued unless it is *superseded*, which
 *   means that the cluster has given the attempt up.
 */

import { type ErrorReport, formatErrorChain } from '../../model/tasks/error-text.ts';
import { HANDED_BACK } from '../../model/tasks/prefetch.ts';
import type { Assignment, StopRequest } from '../../protocol/schemas/workers.ts';
import type { Clock } from '../../shared/clock.ts';
import type { Logger } from '../../shared/logger.ts';
import {
  type AdoptedAttempt,
  asUnstarted,
  createOutcome,
  type ExecutionOutcome,
  type StopReason,
  stoppedBeforeStart,
  stoppedOutcome,
  stoppedState,
  toReportedResult,
} from '../executors/executor.ts';
import { NO_ATTEMPT_RESOURCES } from '../resources/attempt-resources.ts';
import type { Devices } from '../resources/devices.ts';
import { InstanceAttempt } from '../services/instance.ts';
import type { ReplacementWait } from '../services/replacements.ts';
import { Attempt } from './attempt.ts';
import { AttemptCounts } from './attempt-counts.ts';
import { DeviceQueue } from './device-queue.ts';
import type { WorkerEmitter } from './events.ts';
import {
  executorFailure,
  type LaunchOptions,
  launch,
  openHistory,
  StartingAttempt,
} from './launch.ts';
import { Lease } from './leases.ts';
import { blameLease, LEASE_EXPIRED, maskSecrets, toOutcomeItem } from './outcomes.ts';
import { PrefetchedAttempts } from './prefetched.ts';
import { RateGuard } from './rate-guard.ts';
import type { Outbox, OutcomeItem } from './reports.ts';
import { ResultCache } from './result-cache.ts';
import { SentFiles } from './sent-files.ts';
import { Shutdown } from './shutdown.ts';
import { Timeouts } from './timeouts.ts';

export interface AttemptsOptions
  extends Omit<LaunchOptions, 'rateGuard' | 'resetTimeout' | 'resultCache' | 'sentFiles'> {
  readonly events: WorkerEmitter;
  readonly clock: Clock;
  readonly logger: Logger;
  readonly devices: Devices;
  readonly replacements: ReplacementWait;
  /** Called when the set of devices that the worker offers has changed. */
  readonly onDevicesChanged: () => void;
  /** Returns the worker's slots. It is missing if the worker does not accept prefetched tasks. */
  readonly getSlots?: (() => number) | undefined;
}

/** A task's code sees a drain as a shutdown. */
const toStopReason = (cause: StopReason | 'drain'): StopReason =>
  cause === 'drain' ? 'shutdown' : cause;

export class Attempts {
  readonly counts = new AttemptCounts();
  readonly resultCache = new ResultCache();
  readonly prefetched: PrefetchedAttempts;
  readonly shutdown: Shutdown;
  /** The slots that all attempts take up, including the attempts that are waiting to start. */
  #usedSlots = 0;
  readonly #options: AttemptsOptions & LaunchOptions;
  readonly #outbox: Outbox;
  readonly #clock: Clock;
  readonly #byEpoch = new Map<number, Attempt>();
  /** The current attempt of each task. A newer attempt waits as its `successor`. */
  readonly #byTask = new Map<string, Attempt>();
  readonly #rateGuard = new RateGuard();
  /**
   * Checks rate limits a second time, when an attempt gets its thread or process. Attempts that
   * arrived far apart can get their processes at the same moment.
   */
  readonly #reservedRateGuard = new RateGuard();
  readonly #deviceQueue: DeviceQueue;
  readonly #timeouts: Timeouts;

  constructor(options: AttemptsOptions) {
    this.#options = {
      ...options,
      resultCache: this.resultCache,
      sentFiles: new SentFiles(options.resultSource),
      rateGuard: this.#rateGuard,
      resetTimeout: (epoch, next) => this.#timeouts.reset(this.#byEpoch.get(epoch), next),
    };
    this.#outbox = options.outbox;
    this.#clock = options.clock;

    this.#deviceQueue = new DeviceQueue({
      ...options,
      launch: (attempt) => this.#launch(attempt),
      refuse: (attempt, error) => this.#releaseUnstarted(attempt, error),
    });
    this.prefetched = new PrefetchedAttempts({
      ...options,
      getConnection: () => options.resultSource().connection,
      countFreeSlots: () => (options.getSlots?.() ?? 0) - this.#usedSlots,
      admit: (attempt) => this.#reserve(attempt),
      handBack: (attempt) => {
        // Set a stop reason, so that the attempt does not start if its reservation becomes ready.
        attempt.stopReason = 'shutdown';
        this.#releaseUnstarted(attempt, HANDED_BACK);
        this.shutdown.wakeIfIdle();
      },
    });
    this.#timeouts = new Timeouts(options.clock, (epoch, cause) => this.stop(epoch, cause));
    this.shutdown = new Shutdown(this.#byEpoch, {
      ...this.#options,
      deviceQueue: this.#deviceQueue,
      prefetched: this.prefetched,
      stop: (epoch, reason) => this.stop(epoch, reason),
    });
  }

  /** The number of attempts, not counting prefetched attempts that are waiting for a slot. */
  get size(): number {
    return this.#byEpoch.size - this.prefetched.queued;
  }

  /** The longest time that an attempt here may take to stop, plus the wait for replacements. */
  get stopTimeoutMs(): number {
    let longest = 0;
    for (const { assignment, run } of this.#byEpoch.values())
      longest = Math.max(
        longest,
        run instanceof InstanceAttempt ? run.maxStopWaitMs + run.stopMs : assignment.stopTimeout,
      );
    return longest + this.#options.replacements.longestMs;
  }

  has(epoch: number): boolean {
    return this.#byEpoch.has(epoch);
  }

  /**
   * Returns the instance in which to run a command, or null if the attempt is no running instance.
   */
  findExecTarget(epoch: number): InstanceAttempt['execTarget'] {
    const run = this.#byEpoch.get(epoch)?.run;
    return run instanceof InstanceAttempt ? run.execTarget : null;
  }

  list(): Iterable<Attempt> {
    return this.#byEpoch.values();
  }

  epochs(): Iterable<number> {
    return this.#byEpoch.keys();
  }

  /** Lists the attempts that have not been superseded. */
  held(): { taskId: string; epoch: number }[] {
    const held: { taskId: string; epoch: number }[] = [];
    for (const { assignment, isSuperseded } of this.#byEpoch.values()) {
      if (!isSuperseded) held.push({ taskId: assignment.taskId, epoch: assignment.epoch });
    }
    return held;
  }

  /** Whether some attempt could outlive this process. */
  get hasAdoptable(): boolean {
    return [...this.#byEpoch.values()].some(({ isAdoptable }) => isAdoptable);
  }

  /** `adopted` is given if an earlier process of the worker has started the attempt's container. */
  start(assignment: Assignment, adopted: AdoptedAttempt | null = null): void {
    if (this.#byEpoch.has(assignment.epoch)) return;
    if (this.shutdown.hasBegun) {
      const outcome = stoppedOutcome('shutdown', 0);
      this.#report(assignment, adopted === null ? asUnstarted(outcome) : outcome);
      return;
    }

    if (adopted === null && !this.#tryChargeStart(assignment, this.#rateGuard)) {
      const error = 'it reached its worker late, and would have exceeded the rate limit';
      this.#report(assignment, asUnstarted(createOutcome('released', { error })));
      return;
    }

    const attempt = new Attempt(assignment, adopted);
    this.#byEpoch.set(assignment.epoch, attempt);
    this.#usedSlots += attempt.slots;

    const earlier = this.#byTask.get(assignment.taskId);
    if (earlier === undefined) {
      this.#begin(attempt);
      return;
    }
    // Only the newest attempt of a task counts, so it replaces any successor that is waiting.
    if (earlier.successor !== null) this.#remove(earlier.successor);
    earlier.successor = attempt;
    this.stop(earlier.assignment.epoch, 'superseded');
  }

  /**
   * Tells an attempt to stop. The first reason counts, except that `superseded` overrides any
   * other. The cause `drain` releases the task like `shutdown`, but the worker stays, and so it
   * still waits for code that outlives the stop timeout.
   */
  stop(epoch: number, cause: StopReason | 'drain', maxGraceMs = this.shutdown.maxGraceMs): void {
    const reason = toStopReason(cause);
    const attempt = this.#byEpoch.get(epoch);
    if (attempt === undefined) return;

    const { assignment, run } = attempt;
    if (reason === 'superseded') {
      attempt.stopReason = reason;
      this.#outbox.drop(epoch);
    } else {
      attempt.stopReason ??= reason;
    }
    if (cause === 'superseded' || cause === 'shutdown') attempt.abandon();

    if (run === null) {
      this.#stopWaitingAttempt(attempt, reason);
      return;
    }

    const graceMs = Math.min(assignment.stopTimeout, maxGraceMs);
    if (run instanceof InstanceAttempt)
      run.unlistAndStop(reason, graceMs, this.shutdown.maxShutdownDelayMs);
    else run.stop(reason, graceMs, this.shutdown.hasBegun);
    attempt.resultRequests?.abort();
  }

  /** Ends an attempt that has not been launched. */
  #stopWaitingAttempt(attempt: Attempt, reason: StopReason): void {
    const { assignment } = attempt;
    this.#remove(attempt);
    const current = this.#byTask.get(assignment.taskId);
    if (current?.successor === attempt) current.successor = null;

    const outcome = attempt.isLeaseLost
      ? asUnstarted(createOutcome(stoppedState(reason), { error: LEASE_EXPIRED }))
      : stoppedBeforeStart(reason, assignment.timeout);
    // `rejected` says that no code has run, but an adopted attempt ran under the earlier process.
    if (reason !== 'superseded')
      this.#report(assignment, attempt.isAdopted ? { ...outcome, rejected: false } : outcome);

    if (current === attempt) {
      this.#byTask.delete(assignment.taskId);
      this.#deviceQueue.delete(attempt);
      if (attempt.successor !== null) this.#begin(attempt.successor);
      this.#deviceQueue.serve();
    }
    this.shutdown.wakeIfIdle();
  }

  /** Returns a prefetched attempt to the cluster. An attempt that has started keeps running. */
  handBack(epoch: number): void {
    const attempt = this.#byEpoch.get(epoch);
    if (attempt !== undefined) this.prefetched.handBack(attempt);
  }

  /** Updates a running attempt with the fields of its assignment that can change. */
  refresh({ epoch, instance }: Assignment): void {
    const attempt = this.#byEpoch.get(epoch);
    if (attempt === undefined) return;
    const { run } = attempt;
    if (run instanceof InstanceAttempt) run.dependsOn = instance?.dependsOn ?? [];
  }

  /** Called when the managers have appended to the history of this attempt's task. */
  onHistoryGrown(epoch: number, length: number): void {
    const attempt = this.#byEpoch.get(epoch);
    if (attempt !== undefined) openHistory(attempt, this.#options).onGrown(length);
  }

  /**
   * Reports an attempt that was stopped before its assignment reached this worker. The attempt
   * never ran, but the cluster is waiting to hear that it has ended.
   */
  neverStarted({ taskId, epoch, reason }: StopRequest): void {
    const { state, result, bytes } = createOutcome(stoppedState(toStopReason(reason)), {
      error: `${reason === 'cancelled' ? reason : 'stopped'} before it was started`,
    });
    const hints = state === 'released' && { rejected: true };
    this.#outbox.end({ taskId, epoch, state, result: toReportedResult(result), ...hints }, bytes);
  }

  /** Lists the names of the volumes that the attempts use. */
  listVolumes(): string[] {
    return [...this.#byEpoch.values()]
      .flatMap(({ assignment }) => assignment.volumes ?? [])
      .map(({ name }) => name);
  }

  /** Stops watching the attempts that the shutdown has left running. */
  detach(): void {
    for (const { run, assignment } of this.#byEpoch.values()) {
      run?.detach?.();
      this.#options.logs.end(assignment, false);
    }
  }

  /**
   * Reports the attempts because the process is about to exit. `owner` has caused the exit, and
   * ends with the given state and error. The other attempts are released.
   */
  onProcessExit(
    owner: { readonly taskId: string; readonly epoch: number },
    state: 'failed' | 'timedOut',
    error: ErrorReport,
  ): void {
    this.prefetched.handBackAll();
    for (const attempt of this.#byEpoch.values()) {
      if (attempt.isAdoptable) continue;
      const { assignment, mask, stopReason, lease } = attempt;
      const { taskId, epoch, timeout } = assignment;
      const output = this.#options.logs.end(assignment, false)?.result();
      if (attempt.isSuperseded) continue;

      const isOwner = epoch === owner.epoch && taskId === owner.taskId;
      const holdsLease = lease !== null;
      if (isOwner) {
        const maskedError = mask?.error(error) ?? error;
        this.#report(assignment, createOutcome(state, { ...output, ...maskedError }));
      } else if (stopReason !== null) {
        this.#report(assignment, stoppedOutcome(stopReason, timeout, output), holdsLease);
      } else {
        const outcome = createOutcome('released', {
          error: `task ${owner.taskId} ended the worker`,
        });
        this.#report(assignment, outcome, holdsLease);
      }
    }
  }

  #begin(attempt: Attempt): void {
    const { assignment } = attempt;
    this.#byTask.set(assignment.taskId, attempt);
    if (assignment.prefetched) {
      this.prefetched.add(attempt);
      return;
    }
    if (assignment.leaseDuration === undefined) {
      this.#reserve(attempt);
      return;
    }

    const lease = new Lease(assignment, assignment.leaseDuration, {
      connection: this.#options.resultSource().connection,
      clock: this.#clock,
      onAcquired: () => this.#reserve(attempt),
      onExpiring: (graceMs) => this.#onLeaseExpiring(attempt, graceMs),
    });
    attempt.lease = lease;
    attempt.resources = { ...NO_ATTEMPT_RESOURCES, lease: lease.shared };
  }

  /**
   * Stops an exclusive attempt whose lease is about to expire. The task's code sees a shutdown, so
   * if it completes its work during the grace period, the result counts.
   */
  #onLeaseExpiring(attempt: Attempt, graceMs: number): void {
    const { taskId, epoch } = attempt.assignment;
    this.#options.logger.log('warn', 'an exclusive attempt is stopped: its lease was not renewed', {
      taskId,
      epoch,
    });

    attempt.isLeaseLost = !attempt.isStopping;
    if (attempt.run === null) {
      this.stop(epoch, 'drain');
    } else {
      attempt.stopReason ??= 'shutdown';
      attempt.run.stop(attempt.stopReason, graceMs);
    }
  }

  #remove(attempt: Attempt): void {
    const { assignment, lease, history, reservation } = attempt;
    reservation?.release();
    history?.close();
    if (this.#byEpoch.has(assignment.epoch)) this.#usedSlots -= attempt.slots;
    this.#byEpoch.delete(assignment.epoch);
    this.prefetched.delete(attempt);
    lease?.close();
  }

  #reserve(attempt: Attempt): void {
    const { assignment } = attempt;
    const executor = this.#options.executors[assignment.run.type];
    attempt.reservation = executor?.reserve?.(assignment) ?? null;
    if (attempt.reservation === null) this.#deviceQueue.add(attempt);
    else void attempt.reservation.ready.then((refusal) => this.#onReserved(attempt, refusal));
  }

  #onReserved(attempt: Attempt, refusal: string | null): void {
    if (attempt.isStopping) return;

    // The items of a batch were charged as they arrived, and are meant to start together.
    const isInBatch = attempt.reservation?.startsWithBatch === true;
    if (refusal !== null) {
      this.#releaseUnstarted(attempt, refusal);
    } else if (isInBatch || this.#tryChargeStart(attempt.assignment, this.#reservedRateGuard)) {
      this.#deviceQueue.add(attempt);
    } else {
      const error = 'it got its thread or process late, and would have exceeded the rate limit';
      this.#releaseUnstarted(attempt, error);
    }
  }

  /** Charges a start to the task's rate limits. Returns false if the start would exceed a limit. */
  #tryChargeStart({ rateLimits }: Assignment, guard: RateGuard): boolean {
    return !rateLimits || guard.admit(rateLimits, this.#clock.nowMs());
  }

  /** Returns a task whose code has not run to the cluster, without costing it an attempt. */
  #releaseUnstarted(attempt: Attempt, error: string): void {
    const { assignment, successor } = attempt;
    this.#remove(attempt);
    this.#byTask.delete(assignment.taskId);
    this.#report(assignment, asUnstarted(createOutcome('released', { error })));
    if (successor !== null) this.#begin(successor);
  }

  #launch(attempt: Attempt): void {
    const { taskId, epoch, timeout, prefetched } = attempt.assignment;
    if (prefetched && !this.prefetched.claim(attempt)) return;

    this.counts.stats.started++;
    attempt.startedAt = this.#clock.nowMs() - attempt.ranBeforeMs;
    // Report `running` before the attempt starts. Otherwise this report could overwrite progress
    // that a handler reports straight away.
    const isReplay = (attempt.assignment.history?.length ?? 0) > 0;
    // The leader would recall a prefetched task whose start it hears of too late.
    if (isReplay && !prefetched) this.#outbox.resumed(taskId, epoch);
    else this.#outbox.running(taskId, epoch, null);

    // A handler runs up to its first `await` inside `launch`, and may close its own worker there.
    // The attempt must already count as started, or it would be released while its code runs on.
    const starting = new StartingAttempt();
    attempt.run = starting;
    attempt.run = launch(attempt, this.#options);
    starting.handOver(attempt.run);

    // PERF: most tasks have no timeout, and need no timer.
    if (timeout > 0) this.#timeouts.start(attempt, timeout - attempt.ranBeforeMs);
    void attempt.run.done.then(
      (outcome) => this.#onFinished(attempt, outcome),
      (error) => this.#onFinished(attempt, executorFailure(attempt, error)),
    );
  }

  #onFinished(attempt: Attempt, unmasked: ExecutionOutcome): void {
    const { assignment } = attempt;
    const outcome = blameLease(attempt, maskSecrets(attempt, unmasked));

    attempt.timeoutTimer?.cancel();
    attempt.resultRequests?.abort();
    const hasSucceeded = outcome.state === 'succeeded' && !attempt.isSuperseded;
    this.#options.logs.end(assignment, hasSucceeded);

    const leftover = attempt.run?.leftover?.() ?? null;
    if (leftover === null || attempt.isAbandoned) this.#end(attempt, outcome, leftover);
    else void this.#endWhenStopped(attempt, outcome, leftover);
  }

  /**
   * Delays the outcome until the attempt's leftover code has ended. The task keeps its slots and
   * its unique key, and counts towards limits, for as long as any of its code runs.
   */
  async #endWhenStopped(
    attempt: Attempt,
    outcome: ExecutionOutcome,
    leftover: Promise<void>,
  ): Promise<void> {
    const { taskId, epoch } = attempt.assignment;
    this.#outbox.stuck(taskId, epoch, toReportedResult(outcome.result), outcome.bytes);
    await attempt.waitForLeftover(leftover);
    this.#end(attempt, outcome, attempt.isAbandoned ? leftover : null);
  }

  /**
   * `leftover` is null unless some of the attempt's code still runs. It resolves when that ends.
   */
  #end(attempt: Attempt, outcome: ExecutionOutcome, leftover: Promise<void> | null): void {
    const { assignment, successor } = attempt;
    if (assignment.devices !== undefined) this.#deviceQueue.release(attempt, leftover);
    this.#remove(attempt);
    this.#byTask.delete(assignment.taskId);

    if (attempt.isSuperseded) {
      this.counts.stats.superseded++;
      this.#options.logger.log('info', 'a superseded attempt has ended', {
        taskId: assignment.taskId,
        epoch: assignment.epoch,
      });
    } else {
      const { startedAt = attempt.startedAt } = outcome;
      const ranMs = Math.max(0, this.#clock.nowMs() - startedAt);
      this.counts.countOutcome(attempt, outcome, ranMs);
      this.#logHandlerFailure(assignment, outcome);

      const reported = attempt.history?.toReported(outcome) ?? outcome;
      const holdsLease = attempt.lease !== null && leftover !== null;
      const item = this.#report(assignment, reported, holdsLease, ranMs);
      const acceptsPrefetched = this.#options.getSlots !== undefined;
      if (acceptsPrefetched) this.prefetched.onOutcome(attempt, item, reported.bytes);
    }

    if (successor !== null) this.#begin(successor);
    this.#deviceQueue.serve();
    this.shutdown.wakeIfIdle();
  }

  #logHandlerFailure(assignment: Assignment, { state, result }: ExecutionOutcome): void {
    const { taskId, epoch, attempt, run } = assignment;
    if (state !== 'failed' || run.type !== 'handler') return;
    const fields = { taskId, epoch, attempt, handler: run.name, error: formatErrorChain(result) };
    this.#options.logger.log('warn', 'a handler failed', fields);
  }

  /** `holdsLease` means that the attempt is exclusive, and that its code may still be running. */
  #report(
    assignment: Assignment,
    outcome: ExecutionOutcome,
    holdsLease = false,
    ranMs?: number,
  ): OutcomeItem {
    const item = toOutcomeItem(assignment, outcome, holdsLease, ranMs);
    this.#outbox.end(item, outcome.bytes, this.#options.events.prepare(assignment, outcome));
    return item;
  }
}
