import { TransientMap } from '../../cluster/state/transient-map.js';
import { OutcomeCounts } from '../../metrics/counts.js';
import type { Histogram } from '../../metrics/histogram.js';
import { pickHints } from '../../model/attempts.js';
import { type ErrorReport, formatErrorChain } from '../../model/error-text.js';
import { NO_DEVICES } from '../../model/model.js';
import { HANDED_BACK } from '../../model/prefetch.js';
import type { Assignment, StopRequest } from '../../protocol/schemas/workers.js';
import { type Clock, waitAtMost } from '../../shared/clock.js';
import type { Logger } from '../../shared/logger.js';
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
} from '../executors/executor.js';
import { NO_ATTEMPT_RESOURCES } from '../resources/attempt-resources.js';
import type { Devices } from '../resources/devices.js';
import { InstanceAttempt } from '../services/instance.js';
import type { ReplacementWait } from '../services/replacements.js';
import { type Attempt, blameLease, isAdoptable, LEASE_EXPIRED } from './attempt.js';
import type { WorkerEmitter } from './events.js';
import {
  executorFailure,
  type LaunchOptions,
  launch,
  openHistory,
  StartingAttempt,
} from './launch.js';
import { Lease } from './leases.js';
import type { TaskLogs } from './logs.js';
import { PrefetchedAttempts } from './prefetched.js';
import { RateGuard } from './rate-guard.js';
import type { Outbox, OutcomeItem } from './reports.js';
import type { ResultCache } from './result-cache.js';

/** Counters since the worker's start. */
export interface AttemptStats {
  started: number;
  succeeded: number;
  failed: number;
  timedOut: number;
  cancelled: number;
  released: number;
  superseded: number;
}

export interface AttemptsOptions extends Omit<LaunchOptions, 'rateGuard' | 'resetTimeout'> {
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

/** Starts and stops this node's attempts, and queues their outcomes. No attempt starts twice. */
export class Attempts {
  readonly stats: AttemptStats = {
    started: 0,
    succeeded: 0,
    failed: 0,
    timedOut: 0,
    cancelled: 0,
    released: 0,
    superseded: 0,
  };
  readonly ends = new OutcomeCounts({
    succeeded: 0,
    failed: 0,
    timedOut: 0,
    cancelled: 0,
    released: 0,
  });
  /** Null unless the worker serves metrics, so that other workers do not load prom-client. */
  runSeconds: Histogram | null = null;
  readonly resultCache: ResultCache;
  readonly prefetched: PrefetchedAttempts;
  /** The slots that all attempts take up, including the attempts that are waiting to start. */
  #usedSlots = 0;
  readonly #options: AttemptsOptions & LaunchOptions;
  readonly #outbox: Outbox;
  readonly #logs: TaskLogs;
  readonly #clock: Clock;
  readonly #logger: Logger;
  readonly #events: WorkerEmitter;
  readonly #byEpoch = new TransientMap<number, Attempt>();
  /** The running attempt of each task. */
  readonly #byTask = new TransientMap<string, Attempt>();
  readonly #rateGuard = new RateGuard();
  /**
   * Checks rate limits a second time, when an attempt gets its thread or process. Attempts that
   * arrived far apart can get their processes at the same moment.
   */
  readonly #reservedRateGuard = new RateGuard();
  readonly #devices: Devices;
  /** Attempts that wait for devices, oldest first. */
  #deviceQueue: Attempt[] = [];
  readonly #idleWaiters: (() => void)[] = [];
  #maxGraceMs = Number.POSITIVE_INFINITY;
  #closed = false;
  /** Whether close() leaves adoptable attempts running. */
  #keepsAdoptable = false;
  /** Whether close() is still draining tasks, and is not waiting for instances yet. */
  #drainsOnlyTasks = false;
  /** The upper limit of an instance's `shutdownDelay`. */
  #maxDelayMs = Number.POSITIVE_INFINITY;

  constructor(options: AttemptsOptions) {
    this.resultCache = options.resultCache;
    this.#options = {
      ...options,
      rateGuard: this.#rateGuard,
      resetTimeout: (epoch, isRunning) => this.#resetTimeout(epoch, isRunning),
    };
    this.#outbox = options.outbox;
    this.#logs = options.logs;
    this.#events = options.events;
    this.#clock = options.clock;
    this.#logger = options.logger;
    this.#devices = options.devices;
    this.prefetched = new PrefetchedAttempts({
      clock: options.clock,
      outbox: options.outbox,
      getConnection: () => options.resultSource().connection,
      countFreeSlots: () => (options.getSlots?.() ?? 0) - this.#usedSlots,
      admit: (attempt) => this.#reserve(attempt),
      handBack: (attempt) => {
        // Set a stop reason, so that the attempt does not start if its reservation becomes ready.
        attempt.reason = 'shutdown';
        this.#releaseUnstarted(attempt, HANDED_BACK);
        this.#wakeIfIdle();
      },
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
    for (const { assignment, reason } of this.#byEpoch.values())
      if (reason !== 'superseded')
        held.push({ taskId: assignment.taskId, epoch: assignment.epoch });
    return held;
  }

  /** Whether some attempt could outlive this process. */
  get hasAdoptable(): boolean {
    return [...this.#byEpoch.values()].some(isAdoptable);
  }

  start(assignment: Assignment, adopted: AdoptedAttempt | null = null): void {
    if (this.#byEpoch.has(assignment.epoch)) return;
    if (this.#closed) {
      const outcome = stoppedOutcome('shutdown', 0);
      this.#report(assignment, adopted === null ? asUnstarted(outcome) : outcome);
      return;
    }

    const { rateLimits } = assignment;
    if (rateLimits && adopted === null && !this.#rateGuard.admit(rateLimits, this.#clock.nowMs())) {
      const error = 'it reached its worker late, and would have exceeded the rate limit';
      this.#report(assignment, asUnstarted(createOutcome('released', { error })));
      return;
    }

    const attempt: Attempt = {
      assignment,
      run: null,
      slots: assignment.slots ?? 1,
      reservation: null,
      resources: adopted?.resources ?? NO_ATTEMPT_RESOURCES,
      isAdopted: adopted !== null,
      lease: null,
      isLeaseLost: false,
      mask: null,
      reason: null,
      startedAt: -(adopted?.ranMs ?? 0),
      timeout: null,
      next: null,
      abandoned: false,
      stopWaiting: null,
      reading: assignment.hasResults ? new AbortController() : null,
      history: null,
    };
    this.#byEpoch.set(assignment.epoch, attempt);
    this.#usedSlots += attempt.slots;

    const earlier = this.#byTask.get(assignment.taskId);
    if (earlier === undefined) {
      this.#begin(attempt);
      return;
    }
    if (earlier.next !== null) this.#remove(earlier.next);
    earlier.next = attempt;
    this.stop(earlier.assignment.epoch, 'superseded');
  }

  stop(epoch: number, cause: StopReason | 'drain', maxGraceMs = this.#maxGraceMs): void {
    const reason = toStopReason(cause);
    const attempt = this.#byEpoch.get(epoch);
    if (attempt === undefined) return;

    const { assignment, run } = attempt;
    if (reason === 'superseded') {
      attempt.reason = reason;
      this.#outbox.drop(epoch);
    } else attempt.reason ??= reason;
    if (cause === 'superseded' || cause === 'shutdown') {
      attempt.abandoned = true;
      attempt.stopWaiting?.();
    }

    if (run !== null) {
      const graceMs = Math.min(assignment.stopTimeout, maxGraceMs);
      if (run instanceof InstanceAttempt) run.unlistAndStop(reason, graceMs, this.#maxDelayMs);
      else run.stop(reason, graceMs, this.#closed);
      attempt.reading?.abort();
      return;
    }

    this.#remove(attempt);
    const before = this.#byTask.get(assignment.taskId);
    if (before?.next === attempt) before.next = null;

    const outcome = attempt.isLeaseLost
      ? asUnstarted(createOutcome(stoppedState(reason), { error: LEASE_EXPIRED }))
      : stoppedBeforeStart(reason, assignment.timeout);
    if (reason !== 'superseded')
      this.#report(assignment, attempt.isAdopted ? { ...outcome, rejected: false } : outcome);

    if (before === attempt) this.#leaveDeviceQueue(attempt);
    this.#wakeIfIdle();
  }

  /** Returns a prefetched attempt to the cluster. An attempt that has started keeps running. */
  handBack(epoch: number): void {
    const attempt = this.#byEpoch.get(epoch);
    if (attempt !== undefined) this.prefetched.handBack(attempt);
  }

  /** Updates a running attempt with the fields of its assignment that can change. */
  refresh({ epoch, instance, slots = 1 }: Assignment): void {
    const attempt = this.#byEpoch.get(epoch);
    if (attempt === undefined) return;
    // If a leader of an earlier release sent the assignment, it did not say how many slots it
    // takes.
    this.#usedSlots += slots - attempt.slots;
    attempt.slots = slots;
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

  /**
   * Stops starting attempts, and waits up to `drainMs` for the running attempts to finish. Those
   * that remain are then stopped, with a grace period of at most `graceMs`.
   *
   * With `keepsAdoptable`, the attempts that the next worker process can adopt keep running, and
   * the caller must call detach() at the end. WorkerCloseOptions describes `isLastNode`.
   */
  async close(
    reason: 'shutdown' | 'superseded',
    graceMs: number,
    drainMs = 0,
    keepsAdoptable = false,
    isLastNode = false,
  ): Promise<void> {
    this.#closed = true;
    this.#keepsAdoptable = keepsAdoptable;
    this.#drainsOnlyTasks = isLastNode;

    if (reason === 'shutdown') this.prefetched.handBackAll();
    for (const [epoch, { run }] of [...this.#byEpoch]) if (run === null) this.stop(epoch, reason);
    for (const attempt of this.#byEpoch.values())
      if (attempt.assignment.run.type === 'handler')
        openHistory(attempt, this.#options).onWorkerClosing();
    if (reason === 'shutdown') this.#options.executors.handler?.drain?.();

    if (drainMs > 0 && !this.#isIdle) await waitAtMost(this.#clock, drainMs, this.#idle());
    this.warnOfInterruption(this.#byEpoch.keys(), drainMs);

    this.#drainsOnlyTasks = false;
    this.#maxGraceMs = graceMs;
    this.#maxDelayMs = isLastNode ? 0 : graceMs;
    if (drainMs > 0 && !isLastNode) await this.#awaitReplacements(reason);
    for (const [epoch, attempt] of [...this.#byEpoch])
      if (!this.#isKept(attempt)) this.stop(epoch, reason);
    await this.#idle();
  }

  /** Warns that tasks will be interrupted. Call it after a drain, before stopping what is left. */
  warnOfInterruption(epochs: Iterable<number>, drainMs: number): void {
    const tasks = [...epochs]
      .flatMap((epoch) => this.#byEpoch.get(epoch) ?? [])
      .filter(({ assignment, reason }) => assignment.instance === undefined && reason === null);
    if (drainMs === 0 || tasks.length === 0) return;
    this.#options.logger.log(
      'warn',
      `tasks that did not finish within ${drainMs} ms are interrupted: to wait longer, raise the timeout of close(), or --drain-timeout`,
      { tasks: tasks.length },
    );
  }

  /**
   * Stops the tasks, and waits for the instances to be replaced on other nodes. All instances keep
   * running until then, because an instance that awaits its replacement may need the others.
   */
  async #awaitReplacements(reason: StopReason): Promise<void> {
    let hasInstance = false;
    for (const [epoch, attempt] of [...this.#byEpoch])
      if (attempt.assignment.instance === undefined) this.stop(epoch, reason);
      else hasInstance ||= attempt.reason === null && !this.#isKept(attempt);
    if (hasInstance) await this.#options.replacements.run(this.#idle());
  }

  /** Lists the names of the volumes that the attempts use. */
  listVolumes(): string[] {
    return [...this.#byEpoch.values()]
      .flatMap(({ assignment }) => assignment.volumes ?? [])
      .map(({ name }) => name);
  }

  /** Stops watching the attempts that close() has left running. */
  detach(): void {
    for (const { run, assignment } of this.#byEpoch.values()) {
      run?.detach?.();
      this.#logs.end(assignment, false);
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
      if (isAdoptable(attempt)) continue;
      const { assignment, mask, reason, lease } = attempt;
      const { taskId, epoch, timeout } = assignment;
      const output = this.#logs.end(assignment, false)?.result();
      if (reason === 'superseded') continue;

      if (epoch === owner.epoch && taskId === owner.taskId)
        this.#report(
          assignment,
          createOutcome(state, { ...output, ...(mask?.error(error) ?? error) }),
        );
      else if (reason !== null)
        this.#report(assignment, stoppedOutcome(reason, timeout, output), lease !== null);
      else
        this.#report(
          assignment,
          createOutcome('released', { error: `task ${owner.taskId} ended the worker` }),
          lease !== null,
        );
    }
  }

  #isKept(attempt: Attempt): boolean {
    return this.#keepsAdoptable && isAdoptable(attempt);
  }

  /** Whether close() has nothing to wait for. */
  get #isIdle(): boolean {
    for (const attempt of this.#byEpoch.values()) {
      if (this.#drainsOnlyTasks && attempt.run instanceof InstanceAttempt) continue;
      if (!this.#isKept(attempt)) return false;
    }
    return true;
  }

  #idle(): Promise<void> {
    if (this.#isIdle) return Promise.resolve();
    return new Promise((resolve) => {
      this.#idleWaiters.push(resolve);
    });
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
    this.#logger.log('warn', 'an exclusive attempt is stopped: its lease was not renewed', {
      taskId,
      epoch,
    });

    attempt.isLeaseLost = attempt.reason === null;
    if (attempt.run === null) this.stop(epoch, 'drain');
    else {
      attempt.reason ??= 'shutdown';
      attempt.run.stop(attempt.reason, graceMs);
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
    if (attempt.reservation === null) this.#launchWithDevices(attempt);
    else
      void attempt.reservation.ready.then((refusal) => {
        if (attempt.reason !== null) return;
        const { rateLimits } = assignment;
        if (refusal !== null) this.#releaseUnstarted(attempt, refusal);
        else if (rateLimits && !this.#reservedRateGuard.admit(rateLimits, this.#clock.nowMs()))
          this.#releaseUnstarted(
            attempt,
            'it got its thread or process late, and would have exceeded the rate limit',
          );
        else this.#launchWithDevices(attempt);
      });
  }

  #releaseUnstarted(attempt: Attempt, error: string): void {
    const { assignment, next } = attempt;
    this.#remove(attempt);
    this.#byTask.delete(assignment.taskId);
    this.#report(assignment, asUnstarted(createOutcome('released', { error })));
    if (next !== null) this.#begin(next);
  }

  #launchWithDevices(attempt: Attempt): void {
    // PERF: most tasks need no devices.
    if (attempt.assignment.devices === undefined || attempt.isAdopted) {
      if (attempt.isAdopted) this.#devices.mark(attempt.resources.devices, 'taken');
      this.#launch(attempt);
      return;
    }
    this.#deviceQueue.push(attempt);
    this.#serveDeviceQueue();
  }

  /** Starts queued attempts in FIFO order, so that one that needs many devices cannot starve. */
  #serveDeviceQueue(): void {
    if (this.#closed) return;
    for (
      let attempt = this.#deviceQueue[0];
      attempt !== undefined;
      attempt = this.#deviceQueue[0]
    ) {
      const { assignment } = attempt;
      const requested = assignment.devices ?? NO_DEVICES;
      const devices = this.#devices.allocate(requested);
      if (devices === null && this.#devices.canSatisfy(requested)) return;

      this.#deviceQueue.shift();
      if (devices !== null) {
        attempt.resources = { ...attempt.resources, devices };
        this.#launch(attempt);
        continue;
      }
      this.#releaseUnstarted(
        attempt,
        'the devices that it needs are still used by an attempt that could not be ended',
      );
    }
  }

  /**
   * Frees the devices of an attempt. If some of its code is left over, such as a handler that
   * ignores its signal or a process that hangs in a driver, the devices stay in use until that code
   * ends.
   */
  #releaseDevices(
    { assignment, resources: { devices } }: Attempt,
    leftover: Promise<void> | null,
  ): void {
    this.#devices.mark(devices, leftover === null ? 'free' : 'stuck');
    if (leftover === null) return;

    const names = { taskId: assignment.taskId, epoch: assignment.epoch, devices };
    this.#logger.log(
      'warn',
      'a part of an attempt could not be ended: its devices are not offered until that part is gone',
      names,
    );
    this.#options.onDevicesChanged();

    void leftover.then(() => {
      this.#logger.log('info', 'the devices of an attempt are free again', names);
      this.#devices.mark(devices, 'free');
      this.#options.onDevicesChanged();
      this.#serveDeviceQueue();
    });
  }

  /** Cleans up an attempt that was stopped while waiting for its lease, reservation or devices. */
  #leaveDeviceQueue(attempt: Attempt): void {
    this.#byTask.delete(attempt.assignment.taskId);
    this.#deviceQueue = this.#deviceQueue.filter((item) => item !== attempt);
    if (attempt.next !== null) this.#begin(attempt.next);
    this.#serveDeviceQueue();
  }

  #launch(attempt: Attempt): void {
    const { taskId, epoch, timeout, prefetched } = attempt.assignment;
    if (prefetched && !this.prefetched.claim(attempt)) return;

    this.stats.started++;
    const ranMs = -attempt.startedAt;
    attempt.startedAt += this.#clock.nowMs();
    // Report `running` before the attempt starts. Otherwise this report could overwrite progress
    // that a handler reports straight away.
    this.#outbox.running(taskId, epoch, null);

    // A handler runs up to its first `await` inside `launch`, and may close its own worker there.
    // The attempt must already count as started, or it would be released while its code runs on.
    const starting = new StartingAttempt();
    attempt.run = starting;
    attempt.run = launch(attempt, ranMs, this.#options);
    starting.handOver(attempt.run);

    // PERF: most tasks have no timeout, and need no timer.
    if (timeout > 0) this.#startTimeout(attempt, timeout - ranMs);
    void attempt.run.done.then(
      (outcome) => this.#onFinished(attempt, outcome),
      (error) => this.#onFinished(attempt, executorFailure(attempt, error)),
    );
  }

  #startTimeout(attempt: Attempt, ms: number): void {
    attempt.timeout = this.#clock.after(ms, () =>
      // If the task has had to wait because the cluster was full, the timeout is not its fault.
      // Release it, so that it does not lose an attempt.
      this.stop(attempt.assignment.epoch, attempt.history?.hasWaitedForRoom ? 'drain' : 'timeout'),
    );
  }

  #resetTimeout(epoch: number, isRunning: boolean): void {
    const attempt = this.#byEpoch.get(epoch);
    if (!attempt?.timeout || attempt.reason !== null) return;
    attempt.timeout.cancel();
    if (isRunning) this.#startTimeout(attempt, attempt.assignment.timeout);
  }

  #onFinished(attempt: Attempt, unmasked: ExecutionOutcome): void {
    const { assignment } = attempt;
    // Do not mask the image digest that a preflight reports. A short secret could appear in the
    // digest by chance, and masking it would corrupt the digest.
    const isDigest = assignment.preflight !== undefined && unmasked.state === 'succeeded';
    const masked = isDigest ? unmasked : (attempt.mask?.outcome(unmasked) ?? unmasked);
    const outcome = attempt.lease === null ? masked : blameLease(attempt, masked);

    attempt.timeout?.cancel();
    attempt.reading?.abort();
    this.#logs.end(assignment, outcome.state === 'succeeded' && attempt.reason !== 'superseded');

    const leftover = attempt.run?.leftover?.() ?? null;
    if (leftover === null || attempt.abandoned) this.#end(attempt, outcome, leftover);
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
    await new Promise<void>((resolve) => {
      attempt.stopWaiting = resolve;
      void leftover.then(resolve);
    });
    this.#end(attempt, outcome, attempt.abandoned ? leftover : null);
  }

  #end(attempt: Attempt, outcome: ExecutionOutcome, leftover: Promise<void> | null): void {
    const { assignment, next } = attempt;
    if (assignment.devices !== undefined) this.#releaseDevices(attempt, leftover);
    this.#remove(attempt);
    this.#byTask.delete(assignment.taskId);

    if (attempt.reason === 'superseded') {
      this.stats.superseded++;
      this.#logger.log('info', 'a superseded attempt has ended', {
        taskId: assignment.taskId,
        epoch: assignment.epoch,
      });
    } else {
      this.stats[outcome.state]++;
      // These metrics only cover jobs, and leave out instances and preflights.
      if (assignment.instance === undefined && assignment.preflight === undefined) {
        this.ends.count(
          outcome.state,
          assignment.run.type === 'handler' ? assignment.run.name : null,
        );
        this.runSeconds?.observe((this.#clock.nowMs() - attempt.startedAt) / 1000);
      }
      if (outcome.state === 'failed' && assignment.run.type === 'handler')
        this.#logger.log('warn', 'a handler failed', {
          taskId: assignment.taskId,
          epoch: assignment.epoch,
          attempt: assignment.attempt,
          handler: assignment.run.name,
          error: formatErrorChain(outcome.result),
        });

      const reported = attempt.history?.toReported(outcome) ?? outcome;
      const item = this.#report(assignment, reported, attempt.lease !== null && leftover !== null);
      if (this.#options.getSlots) this.prefetched.onOutcome(attempt, item, reported.bytes);
    }

    if (next !== null) this.#begin(next);
    if (this.#deviceQueue.length > 0) this.#serveDeviceQueue();
    this.#wakeIfIdle();
  }

  /** `holdsLease` means that the attempt is exclusive, and that its code may still be running. */
  #report(assignment: Assignment, outcome: ExecutionOutcome, holdsLease = false): OutcomeItem {
    const result = toReportedResult(outcome.result);
    // Report an instance that never started as rejected. It has written no data, so it must not tie
    // its service to this node.
    const isUnused =
      assignment.instance !== undefined &&
      outcome.state === 'released' &&
      (result.exitCode ?? result.signal ?? null) === null;
    const hints = isUnused ? { ...outcome, rejected: true } : outcome;

    const item: OutcomeItem = {
      taskId: assignment.taskId,
      epoch: assignment.epoch,
      state: outcome.state,
      result,
      ...pickHints(holdsLease ? { lease: 'held' } : hints),
      ...(outcome.suspend && { suspend: outcome.suspend }),
    };
    this.#outbox.end(item, outcome.bytes, this.#events.prepare(assignment, outcome));
    return item;
  }

  #wakeIfIdle(): void {
    if (this.#idleWaiters.length > 0 && this.#isIdle)
      for (const resolve of this.#idleWaiters.splice(0)) resolve();
  }
}
